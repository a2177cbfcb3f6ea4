//! The transcripts of the tutorials are what the commands print.

use daemon_tests_support::{program, told, tollgate_binary};
use std::path::Path;

#[test]
fn every_transcript_is_what_happens() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pages = std::fs::read_dir(root.join("../docs/src"))
        .unwrap()
        .map(Result::unwrap);
    let is_tutorial =
        |name: &str| ["start.md", "tutorial-team.md", "approvals.md", "marks.md"].contains(&name);
    let pages: Vec<_> = pages
        .filter(|page| is_tutorial(&page.file_name().to_string_lossy()))
        .collect();
    assert_eq!(pages.len(), 4);
    for page in pages {
        let output = program(root.join("tests/tutorials/run"))
            .arg(tollgate_binary())
            .arg(page.path())
            .output()
            .unwrap();

        assert!(output.status.success(), "{}", told(&output));
    }
}
