//! `tollgate audit` and its admin calls (docs/src/audit.md).

mod files;
mod gateways;
mod whole;
mod wrap;

use daemon_tests_support::{program, tollgate_binary};
use std::process::Command;

fn audit(arguments: &[&str]) -> Command {
    let mut command = program(tollgate_binary());
    command.arg("audit").args(arguments).env("TZ", "UTC");
    command
}
