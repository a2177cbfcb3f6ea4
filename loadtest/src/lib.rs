//! A load tester for MCP endpoints, and a test of whether their limits are exact. A run writes a [`result::Document`].
//!
//! [`cli`] reads the command. For [`run`], `plan` turns the flags into what is sent, `preflight`
//! tries the target once, and [`drive`] sends the load and measures it. `ramp` searches for the
//! highest rate that meets an `objective`. [`limits`] tests whether a limit holds.
//!
//! [`report`] and [`compare`] only read documents, so they work for those of earlier runs too.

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
