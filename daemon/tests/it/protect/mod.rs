//! `tollgate protect` (docs/src/protect.md).

mod as_direct;
mod commands;
mod dashboard;
mod exceptions;
mod files;
mod hook;
mod remote;
pub mod repositories;
mod running;
mod startup;
mod targets;
