//! `tollgate audit` and its admin calls (docs/src/audit.md).

mod files;
mod gateways;
mod whole;
mod wrap;

use std::process::Command;
use support::{program, tollgate_binary};

fn audit(arguments: &[&str]) -> Command {
    let mut command = program(tollgate_binary());
    command.arg("audit").args(arguments).env("TZ", "UTC");
    command
}
