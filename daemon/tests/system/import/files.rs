//! An import keeps secrets private and out of git.

use daemon_tests_support::setups::import::{Project, assert_says, with_secret};
use serde_json::json;

#[test]
fn secrets_go_to_private_files_and_tokens_to_the_client_only() {
    let project = Project::of(".mcp.json", json!({ "my images": with_secret() }));
    let said = project.import(&["--write"]).unwrap();
    let shown = said + &project.read("tollgate.yaml");
    assert!(
        !shown.contains("hunter") && !shown.contains("tg_"),
        "{shown}"
    );
    assert!(!shown.contains("warning"), "{shown}");
    assert_eq!(project.read("secrets/my-images.API_TOKEN"), "hunter2\n");
    for file in [
        "secrets/my-images.API_TOKEN",
        "tollgate.yaml",
        ".mcp.json",
        ".mcp.json.before-tollgate",
    ] {
        assert_eq!(project.mode(file), 0o600, "{file}");
    }
    assert_eq!([project.mode("secrets"), project.mode("audit")], [0o700; 2]);
    assert!(project.token("my images").text.starts_with("tg_"));
    assert!(!project.read(".mcp.json").contains("hunter"));
}

#[test]
fn a_file_of_secrets_is_replaced_only_with_force() {
    let project = Project::of(".mcp.json", json!({ "a": with_secret() }));
    project.write("secrets/a.API_TOKEN", "mine");
    project.import(&[]).unwrap();
    assert_eq!(project.read("secrets/a.API_TOKEN"), "mine");
    assert_eq!(project.read("secrets/a.API_TOKEN-2"), "hunter2\n");
    project.import(&["--force"]).unwrap();
    assert_eq!(project.read("secrets/a.API_TOKEN"), "hunter2\n");
    assert_eq!(project.mode("secrets/a.API_TOKEN"), 0o600);
}

#[test]
fn git_sees_nothing_of_an_import_but_what_to_ignore() {
    let project = Project::of(".mcp.json", json!({ "a": with_secret() }));
    project.write(".gitignore", "/mine");
    project.write("mine", "");
    project.git(&["init", "--quiet"]);
    let status = || project.git(&["status", "--porcelain", "--untracked-files=all"]);
    let said = project.import(&["--write"]).unwrap();
    project.write("audit/audit.jsonl", "");
    assert_eq!(status(), "?? .gitignore\n");
    assert!(!said.contains("git tracks"), "{said}");
    project.import(&["--undo"]).unwrap();
    assert_eq!(status(), "?? .gitignore\n?? .mcp.json\n");

    project.git(&["add", ".mcp.json"]);
    let before = project.contents();
    assert_says(
        &project.import(&["--write"]).unwrap_err(),
        "git rm --cached",
    );
    assert_eq!(project.contents(), before);
    assert_eq!(project.read(".gitignore").matches("/secrets/").count(), 1);
}
