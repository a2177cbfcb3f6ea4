//! `tollgate audit` and its admin calls (docs/src/audit.md).

mod files;
mod gateways;
mod whole;
mod wrap;

use serde_json::Value;
use std::process::{Command, Output};

const TOLLGATE: &str = env!("CARGO_BIN_EXE_tollgate");

fn audit(arguments: &[&str]) -> Command {
    let mut command = Command::new(TOLLGATE);
    command.arg("audit").args(arguments).env("TZ", "UTC");
    command
}

fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

fn records(output: &Output) -> Vec<Value> {
    let text = out(output);
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

/// One field of each record.
fn column(records: &[Value], field: &str) -> Vec<String> {
    let texts = records
        .iter()
        .map(|record| record[field].as_str().unwrap_or("-"));
    texts.map(str::to_owned).collect()
}
