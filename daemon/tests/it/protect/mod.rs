//! `tollgate protect` (docs/src/protect.md).

mod dashboard;
mod files;
mod remote;
mod running;
