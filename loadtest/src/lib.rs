//! A load tester for MCP endpoints, and a test of whether their limits are exact. A run writes a [`result::Document`].

#![expect(
    clippy::disallowed_methods,
    reason = "the load tester measures real time"
)]

mod check;
pub mod cli;
pub mod compare;
pub mod drive;
mod file;
mod format;
pub mod limits;
pub mod live;
mod machine;
mod objective;
mod plan;
mod preflight;
pub mod progress;
mod ramp;
pub mod report;
pub mod result;
pub mod run;
mod sys;
mod target;
mod tls;
