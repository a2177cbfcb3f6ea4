//! Runs the load tester against the recording server, and reads its result.

use loadtest::result::{Class, Document, Round};
use loadtest_server::{Options, Running, Upstream};
use std::process::{Command, Output};

pub fn start(options: Options) -> Running {
    Upstream::start(options).unwrap()
}

/// Runs the program and returns what it wrote to `--out -`.
pub fn run(arguments: &[&str]) -> (Output, Option<Document>) {
    let output = Command::new(env!("CARGO_BIN_EXE_tollgate-loadtest"))
        .args(["run", "--out", "-"])
        .args(arguments)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let document = (!text.is_empty()).then(|| Document::from_json(&text).unwrap());
    (output, document)
}

pub fn measured(server: &Running, arguments: &[&str]) -> Round {
    let url = server.url();
    let (output, document) = run(&[&[url.as_str(), "--warm-up", "0s"], arguments].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    let document = document.unwrap_or_else(|| panic!("{stderr}"));
    document.rounds.into_iter().next().unwrap()
}

/// Options as they are typed.
pub fn words(options: &str) -> Vec<&str> {
    options.split(' ').collect()
}

pub fn count(round: &Round, class: Class) -> u64 {
    let of_class = round.classes.iter().filter(|c| c.class == class);
    of_class.map(|c| c.count).sum()
}

pub fn refused(arguments: &[&str]) -> String {
    let (output, document) = run(arguments);
    assert_eq!(output.status.code(), Some(2));
    assert!(document.is_none());
    String::from_utf8_lossy(&output.stderr).into_owned()
}
