//! Completion in a real Bash.

use daemon_tests_support::{program, told, tollgate};
use std::fs;

#[test]
fn bash_completes_commands_and_flags_but_no_hidden_command() {
    let script = told(&tollgate(&["completions", "bash"]));
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("script"), script).unwrap();
    let complete = |words: &[&str]| {
        let ask = r#". ./script; COMP_WORDS=(tollgate "$@"); COMP_CWORD=$#
            _tollgate tollgate "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
        let mut bash = program("bash");
        let output = bash
            .args(["-c", ask, "bash"])
            .args(words)
            .current_dir(&dir)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(complete(&["wr"]), "wrap\n");
    assert_eq!(complete(&["wrap", "--pol"]), "--policy\n");
    assert_eq!(complete(&["spaw"]), "\n");
}
