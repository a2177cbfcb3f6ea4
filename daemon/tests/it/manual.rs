//! What the program says about itself: its version and man pages.

use daemon_tests_support::{program, tollgate_binary};
use std::{fs, path::Path, process::Command};

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn printed(arguments: &[&str]) -> String {
    output(program(tollgate_binary()).args(arguments))
}

#[test]
fn only_a_release_names_its_commit() {
    let said = printed(&["--version"]);
    let version = concat!("tollgate ", env!("CARGO_PKG_VERSION"));
    let rest = said.trim().strip_prefix(version).unwrap();
    if let Some(named) = option_env!("TOLLGATE_COMMIT") {
        assert_eq!(rest, format!(" ({named})"));
    } else if !cfg!(debug_assertions) && Path::new("../.git").exists() {
        let commit = rest.trim_matches([' ', '(', ')']);
        let kind = output(program("git").args(["cat-file", "-t", commit]));
        assert_eq!(kind, "commit\n");
    } else {
        assert_eq!(rest, "");
    }
}

#[test]
fn every_command_has_a_man_page_with_its_flags() {
    let dir = tempfile::tempdir().unwrap();
    printed(&["manual", "--out", dir.path().to_str().unwrap()]);
    let page = |name: &str| fs::read_to_string(dir.path().join(name));
    assert!(page("tollgate.1").unwrap().contains(r"tollgate\-wrap"));
    assert!(page("tollgate-wrap.1").unwrap().contains(r"\-\-policy"));
    assert!(page("tollgate-grant-new.1").is_ok());
    assert!(page("tollgate-spawner.1").is_err());
}
