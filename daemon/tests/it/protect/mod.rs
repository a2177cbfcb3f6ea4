//! `tollgate protect` (docs/src/protect.md).

mod files;
mod remote;
mod running;
