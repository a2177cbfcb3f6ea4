//! `tollgate audit` and its admin calls (docs/src/audit.md).

mod gateways;
mod whole;
