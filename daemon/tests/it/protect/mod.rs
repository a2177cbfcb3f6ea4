//! `tollgate protect` (docs/src/protect.md).

mod dashboard;
mod files;
mod remote;
mod repositories;
mod running;
