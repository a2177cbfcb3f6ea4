//! An import writes all of its files or none, and keeps secrets private and out of git.

use daemon_tests_support::{
    setups::import::{Project, assert_says, with_secret},
    tollgate_binary,
};
use serde_json::{Value, json};

#[test]
fn a_failed_import_leaves_every_file_as_it_was() {
    // Each is found at another step: reading, checking, editing, writing beside a file, and moving one.
    for (obstacle, content, why) in [
        ("out/tollgate.yaml", "servers: [", "tollgate.yaml"),
        (
            "out/tollgate.yaml",
            "log: { level: 5, x: 1 }\n",
            "tollgate.yaml:1:",
        ),
        (
            "out/tollgate.yaml",
            "servers: &none {}\npolicies: *none\n",
            "nothing can be added",
        ),
        (
            ".mcp.json",
            "mcpServers: { a: { command: cat } }",
            "not JSON",
        ),
        (".mcp.json.tollgate-new/file", "", "nothing was changed"),
        (".mcp.json.tollgate-old/file", "", "nothing was changed"),
    ] {
        let project = Project::of(".mcp.json", json!({ "a": with_secret() }));
        project.write(obstacle, content);
        let before = project.contents();
        assert_says(
            &project.import(&["--write", "--out", "out"]).unwrap_err(),
            why,
        );
        assert_eq!(project.contents(), before, "{obstacle}");
    }
}

#[test]
fn a_working_configuration_comes_back_if_the_clients_file_cannot_be_replaced() {
    let project = Project::of("other.json", json!({ "a": with_secret() }));
    project.import(&["other.json", "--write"]).unwrap();
    project.write(
        ".mcp.json",
        &json!({ "mcpServers": { "b": with_secret() } }).to_string(),
    );
    project.write(".mcp.json.tollgate-old/file", "");
    let before = project.contents();
    project.import(&["--write"]).unwrap_err();
    assert_eq!(project.contents(), before);
}

#[test]
fn no_grant_is_added_whose_token_could_not_be_printed() {
    let project = Project::of(".mcp.json", json!({ "a": with_secret() }));
    let before = project.contents();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = project
        .command(tollgate_binary())
        .arg("import")
        .stdout(writer)
        .output();
    assert_eq!(output.unwrap().status.code(), Some(1));
    assert_eq!(project.contents(), before);
}

#[test]
fn an_entry_that_was_changed_since_its_import_is_named_and_can_be_taken_anew() {
    let entries = |argument: &str| json!({ "a": { "command": "cat", "args": [argument] } });
    let project = Project::of(".mcp.json", entries("-u"));
    project.import(&[]).unwrap();
    assert!(!project.import(&[]).unwrap().contains("differs"));
    project.write(
        ".mcp.json",
        &json!({ "mcpServers": entries("-n") }).to_string(),
    );
    assert_says(&project.import(&[]).unwrap(), "differs in `args`");
    let config = project.read("tollgate.yaml");
    let (start, end) = (
        config.find("\nservers:").unwrap(),
        config.find("\npolicies:").unwrap(),
    );
    project.write(
        "tollgate.yaml",
        &[&config[..start], &config[end..]].concat(),
    );
    project.import(&[]).unwrap();
    assert_eq!(
        project.json("tollgate.yaml")["servers"]["a"]["args"],
        json!(["-n"])
    );
}

#[test]
fn a_skipped_server_stays_with_its_client() {
    let project = Project::of(
        ".mcp.json",
        json!({ "a": with_secret(), "b": with_secret() }),
    );
    assert_says(
        &project.import(&["--write", "--skip", "b"]).unwrap(),
        "`b` stays as it is",
    );
    assert_eq!(project.json(".mcp.json")["mcpServers"]["b"], with_secret());
    assert!(project.json("tollgate.yaml")["servers"].get("b").is_none());
}

#[test]
fn four_hundred_servers_move_and_come_back() {
    let entries: Value = (0..400).map(|n| (format!("s{n}"), with_secret())).collect();
    let project = Project::of(".mcp.json", entries);
    let original = project.read(".mcp.json");
    project.import(&["--write"]).unwrap();
    let config = project.json("tollgate.yaml");
    assert_eq!(config["servers"].as_object().unwrap().len(), 400);
    assert_eq!(config["grants"].as_array().unwrap().len(), 400);
    project.import(&["--undo"]).unwrap();
    assert_eq!(project.read(".mcp.json"), original);
}

#[test]
fn a_file_that_is_no_clients_is_an_error_with_its_cause() {
    for (text, why) in [
        ("{", "1:2"),
        ("", "the file is empty"),
        (
            "# Add this\n\"mcpServers\": {\n  \"a\": {}\n}\n",
            "between `{` and `}`",
        ),
        ("{}", "neither `mcpServers` nor `servers`"),
        (r#"{"mcpServers": {}}"#, "no server"),
        (r#"{"mcpServers": [{"command": "x"}]}"#, "is a list"),
        (
            r#"{"mcpServers": {"a": {"command": "x"}, "a": {}}}"#,
            "already at",
        ),
    ] {
        assert_says(
            &Project::with(".mcp.json", text).import(&[]).unwrap_err(),
            why,
        );
    }
}

#[test]
fn a_gateway_that_gets_the_clients_file_says_what_to_do() {
    for text in [
        r#"{"mcpServers": {"a": {"command": "cat"}}}"#,
        r#"{"servers": {"a": {"type": "stdio", "command": "cat"}}}"#,
    ] {
        let problems = daemon_config::load_text(text, "/".as_ref(), 1).unwrap_err();
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert_says(&problems[0].problem.message, "`tollgate import`");
    }
}

#[test]
fn without_out_a_new_policy_goes_where_no_imported_server_can_write_it() {
    let serving = |folder: &str| {
        let entry = serde_json::json!({ "command": "cat", "args": [folder] });
        let project = Project::of("app/.mcp.json", serde_json::json!({ "s": entry }));
        project.write("home/file", "");
        project
    };
    let import = |project: &Project, options: &[&str]| {
        let mut command = project.command(daemon_tests_support::tollgate_binary());
        command.current_dir(project.path("app"));
        let output = command
            .args(["import", "--write"])
            .args(options)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    for (options, written) in [(&[][..], "tollgate.yaml"), (&["--wrap"], "wrap/app-")] {
        // Nothing shows that this server opens files, but an editor or the client itself may.
        let project = serving("--verbose");
        assert!(import(&project, options).0);
        assert!(!project.holds("app", "default"));
        assert!(project.holds("home/.config/tollgate", "default"));

        let project = serving(".");
        let (is_done, said) = import(&project, options);
        assert!(is_done && !said.contains("is given the folder"), "{said}");
        assert_says(
            &said,
            &project.path(&format!("home/.config/tollgate/{written}")),
        );
        assert!(!project.holds("app", "default"));

        // The import would make the last two folders.
        for given in ["..", "~/.config", "../home/.config/tollgate"] {
            let project = serving(given);
            let before = project.contents();
            let (is_done, said) = import(&project, options);
            assert!(!is_done && said.contains("--out"), "{given}: {said}");
            assert_eq!(project.contents(), before);
        }
    }
}

/// Runs `import --write` in this folder, and returns what it has printed.
fn import_in(project: &Project, folder: &str, options: &[&str]) -> Result<String, String> {
    let mut command = project.command(tollgate_binary());
    command.current_dir(project.path(folder)).arg("import");
    command.args((!options.contains(&"--undo")).then_some("--write"));
    let output = command.args(options).output().unwrap();
    let said = daemon_tests_support::told(&output);
    if output.status.success() {
        Ok(said)
    } else {
        Err(said)
    }
}

#[test]
fn projects_share_the_users_folder_and_none_overwrites_it_unasked() {
    let project = Project::of("app/.mcp.json", json!({ "a": with_secret() }));
    project.write("shop/.mcp.json", &project.read("app/.mcp.json"));
    let config = "home/.config/tollgate/tollgate.yaml";
    import_in(&project, "app", &[]).unwrap();
    assert!(project.holds("home/.config/tollgate/secrets", "hunter2"));
    assert!(!project.holds("app", "hunter2"));
    import_in(&project, "app", &["--undo"]).unwrap();
    import_in(&project, "app", &["--force"]).unwrap();

    let before = project.contents();
    let refusal = import_in(&project, "shop", &["--force"]).unwrap_err();
    assert_says(&refusal, "If that is meant, add --out");
    assert_eq!(project.contents(), before);
    import_in(&project, "shop", &[]).unwrap();
    assert_eq!(project.json(config)["grants"].as_array().unwrap().len(), 2);
    import_in(&project, "shop", &["--undo"]).unwrap();
    let grants = &project.json(config)["grants"];
    assert!(grants[0]["revoked"].is_null() && grants[1]["revoked"] == true);
}

#[test]
fn an_import_goes_on_using_a_configuration_or_a_policy_in_the_working_directory() {
    let entries = json!({ "a": with_secret(), "b": with_secret() });
    let project = Project::of("app/.mcp.json", entries.clone());
    import_in(&project, "app", &["--out", ".", "--skip", "b"]).unwrap();
    import_in(&project, "app", &[]).unwrap();
    assert!(project.json("app/tollgate.yaml")["servers"]["b"].is_object());
    assert!(!project.holds("home/.config", ""));

    let project = Project::of("app/.mcp.json", entries);
    project.write("app/policies/a.yaml", "{ version: '1', default: deny }");
    import_in(&project, "app", &["--wrap"]).unwrap();
    let entries = &project.json("app/.mcp.json")["mcpServers"];
    assert_eq!(entries["a"]["args"][2], project.path("app/policies/a.yaml"));
    let new = entries["b"]["args"][2].as_str().unwrap();
    assert!(new.starts_with(&project.path("home/.config/tollgate/wrap")));
}
