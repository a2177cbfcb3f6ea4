//! A backup lies where no server works, and `--undo` finds it.

use daemon_tests_support::setups::import::{BACKUP, FILE, IMPORT, assert_says, serving};
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt as _};

#[test]
fn a_backup_is_kept_outside_the_folders_that_servers_are_given() {
    for (given, place) in [
        (".", "home/.local/state/tollgate/import"),
        ("~", "out/secrets"),
        ("/srv,~", "out/secrets"),
    ] {
        let project = serving(given);
        let original = project.read(FILE);
        project.import(IMPORT).unwrap();
        assert!(
            !project.holds("app", "hunter2") && project.holds(place, &original),
            "{given}"
        );
        assert_eq!(project.mode(BACKUP), 0o600);
        project.import(&[FILE, "--undo"]).unwrap();
        assert_eq!(project.read(FILE), original);
        assert!(
            !project.holds("app", "Bearer") && project.holds(place, "Bearer"),
            "{given}"
        );
    }
    assert_says(
        &serving("..").import(IMPORT).unwrap(),
        "no folder was found",
    );
}

#[test]
fn undo_brings_the_permissions_back_after_two_imports_and_a_move() {
    let project = serving(".");
    fs::set_permissions(project.path(FILE), fs::Permissions::from_mode(0o664)).unwrap();
    project.import(IMPORT).unwrap();
    let first = fs::read_link(project.path(BACKUP)).unwrap();
    let mut client = project.json(FILE);
    client["mcpServers"]["new"] = json!({ "command": "cat" });
    project.write(FILE, &client.to_string());
    project.import(IMPORT).unwrap();
    assert_eq!(fs::read_link(project.path(BACKUP)).unwrap(), first);
    assert_eq!(project.mode(FILE), 0o600);
    fs::rename(project.path("app"), project.path("moved")).unwrap();
    project.import(&["moved/.mcp.json", "--undo"]).unwrap();
    assert_says(&project.read("moved/.mcp.json"), "hunter2");
    assert_eq!(project.mode("moved/.mcp.json"), 0o664);
}
