//! The drafts of an earlier release decide as they did under it.

use daemon_tests_support::{program, tollgate_binary};
use std::{fs, path::Path};

#[test]
fn the_drafts_of_0_4_0_keep_their_decisions() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/drafts-a46603c");
    let decisions = fs::read_to_string(folder.join("decisions.txt")).unwrap();
    assert_eq!(decisions.lines().count(), 45);
    for arguments in decisions.lines() {
        let checked = program(tollgate_binary())
            .current_dir(&folder)
            .arg("check")
            .args(arguments.split(' '))
            .output()
            .unwrap();
        assert!(checked.status.success(), "{arguments}: {checked:?}");
    }
}
