//! What all stages share about a request: its body, caller, headers and audit record, and the
//! replies that the gateway gives by itself.

pub mod access;
pub mod account;
pub mod callers;
pub mod context;
pub mod cut;
pub mod error;
pub mod headers;
pub mod hook_receipt;
pub mod life;
pub mod own_copies;
pub mod record;
pub mod scan;
pub mod scan_report;
mod scanner_checks;
pub mod sole_client;
pub mod state;
pub mod stopped;
pub mod sweep;
pub mod tenancy;
pub mod unconnected;
pub mod wakers;
