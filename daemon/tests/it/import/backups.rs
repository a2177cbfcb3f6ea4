//! A backup lies where no server works, and `--undo` finds it.

use daemon_tests_support::setups::import::{BACKUP, FILE, IMPORT, Project, assert_says, serving};
use serde_json::json;
use std::os::unix::fs::symlink;

#[test]
fn both_stored_forms_of_a_backup_open_and_the_next_import_takes_them_out_of_the_project() {
    let original = r#"{"mcpServers":{"s":{"command":"cat","env":{"API_TOKEN":"hunter2"}},"new":{"command":"cat"}}}"#;
    for stored in [
        BACKUP,
        "state/0123456789abcdef.0123456789abcdef.644.backup-1",
    ] {
        let project = Project::of(
            FILE,
            json!({ "s": { "url": "http://127.0.0.1:7420/mcp/s" }, "new": { "command": "cat" } }),
        );
        project.write(stored, original);
        if stored != BACKUP {
            symlink(project.path(stored), project.path(BACKUP)).unwrap();
        }
        project.import(IMPORT).unwrap();
        assert!(!project.holds("app", "hunter2"));
        project.import(&[FILE, "--undo"]).unwrap();
        assert_eq!(project.read(FILE), original);
    }
}

#[test]
fn a_failed_import_leaves_neither_a_backup_nor_its_link() {
    let project = serving(".");
    project.write("app/.mcp.json.tollgate-old/file", "");
    let before = project.contents();
    project.import(IMPORT).unwrap_err();
    assert_eq!(project.contents(), before);
}

#[test]
fn a_backup_is_kept_from_the_servers_of_another_import_in_either_order() {
    const OTHER: &[&str] = &["other/.mcp.json", "--write", "--out", "out"];
    for order in [[IMPORT, OTHER], [OTHER, IMPORT]] {
        let project = serving(".");
        let original = project.read(FILE);
        project.write(
            OTHER[0],
            r#"{"mcpServers":{"files":{"command":"cat","args":["~"]}}}"#,
        );
        for import in order {
            project.import(import).unwrap();
        }
        assert!(!project.holds("home", "hunter2") && project.holds("out/secrets", &original));
        project.import(&[FILE, "--undo"]).unwrap();
        assert_eq!(project.read(FILE), original);
        assert!(!project.holds("home", "Bearer"));
    }
}

#[test]
fn the_backup_of_another_gateway_is_named_and_not_taken() {
    let project = serving(".");
    project.import(IMPORT).unwrap();
    project.write(
        "other/.mcp.json",
        r#"{"mcpServers":{"files":{"command":"cat","args":["~"]}}}"#,
    );
    assert_says(
        &project
            .import(&["other/.mcp.json", "--write", "--out", "second"])
            .unwrap(),
        "backup-1",
    );
    assert!(!project.holds("second", "hunter2"));
}
