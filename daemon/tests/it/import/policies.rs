//! The way from `allow-all` to a policy, for a server that was imported before.

use super::STRICT;
use daemon_tests_support::{
    Gate, eventually,
    setups::import::{Project, assert_says},
    tollgate_binary, upstream,
};
use serde_json::json;
use std::fs;

/// The file of each grant's policy, or the policy's name.
fn policies(project: &Project) -> Vec<String> {
    let config = project.json("tollgate.yaml");
    let grants = config["grants"].as_array().unwrap().iter();
    let names = grants.flat_map(|grant| grant["servers"].as_object().unwrap().values());
    let names = names.map(|name| name.as_str().unwrap());
    let files = names.map(|name| config["policies"][name]["file"].as_str().unwrap_or(name));
    files
        .map(|file| file.rsplit('/').next().unwrap().to_owned())
        .collect()
}

#[test]
fn the_printed_commands_attach_a_draft_at_a_running_gateway() {
    let upstream = upstream();
    let project = Project::of(
        ".mcp.json",
        json!({ "my images": { "url": upstream.url() }, "not this": { "command": "cat" } }),
    );
    let said = project
        .import(&["--write", "--skip", "not this", "--client", "cursor"])
        .unwrap();
    let (token, client) = (project.token("my images"), project.read(".mcp.json"));
    let (config, mut shell) = (project.read("tollgate.yaml"), project.command("sh"));
    let gate = Gate::start_in(project.0, &(config + "reload_interval: 100ms\n"));
    let images = gate.client("my-images", &token);
    let denial = || images.call("delete_account", json!({})).denial();
    assert_eq!(denial(), None);

    let advice = said
        .lines()
        .find(|line| line.contains("allow-all"))
        .unwrap();
    let commands = advice
        .split('`')
        .filter_map(|part| part.strip_prefix("tollgate "));
    let commands: Vec<_> = commands
        .map(|rest| format!("'{}' {rest}", tollgate_binary()))
        .collect();
    assert_eq!(commands.len(), 2, "{advice}");
    let output = shell.args(["-c", &commands.join(" && ")]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    eventually("the policy is in force", || {
        denial().as_deref() == Some("hidden")
    });
    assert_eq!(fs::read_to_string(gate.path(".mcp.json")).unwrap(), client);
}

#[test]
fn a_policy_reaches_every_grant_of_its_entry_and_no_other() {
    let cat = json!({ "command": "cat" });
    for file in [".mcp.json", "claude_desktop_config.json"] {
        let project = Project::of(file, json!({ "a": cat, "b": cat }));
        project.write("one.yaml", STRICT);
        project.write("two.yaml", STRICT);
        project.import(&[file]).unwrap();
        project.import(&[file, "--write"]).unwrap();
        // As an editor on Windows saves it.
        let edited = project
            .read("tollgate.yaml")
            .replace("a: allow-all", "a: 'allow-all' # é");
        project.write(
            "tollgate.yaml",
            &format!("\u{feff}{}", edited.replace('\n', "\r\n")),
        );
        for policy in ["one.yaml", "two.yaml", "one.yaml"] {
            project
                .import(&[file, "--write", "--policy", &format!("a={policy}")])
                .unwrap();
            assert_eq!(
                policies(&project),
                [policy, "allow-all", policy, "allow-all"]
            );
        }
        assert_eq!(project.read("tollgate.yaml").matches("# é").count(), 2);

        let before = project.contents();
        let again = project.import(&[file, "--policy", "a=one.yaml"]);
        assert_says(&again.unwrap(), "nothing new");
        let elsewhere = project.import(&[file, "--policy", "a=two.yaml", "--out", "other"]);
        assert_says(&elsewhere.unwrap_err(), "--out");
        assert_eq!(project.contents(), before);
    }
}

#[test]
fn a_grant_is_found_by_its_token_after_the_clients_file_has_moved() {
    let project = Project::of(".mcp.json", json!({ "a": { "command": "cat" } }));
    project.write("one.yaml", STRICT);
    project.import(&["--write"]).unwrap();
    project.write("moved/.mcp.json", &project.read(".mcp.json"));
    project
        .import(&["moved/.mcp.json", "--policy", "a=one.yaml"])
        .unwrap();
    assert_eq!(policies(&project), ["one.yaml"]);
}

#[test]
fn a_wrapped_entry_gets_another_policy_and_can_still_be_undone() {
    let entry = json!({ "command": "cat", "args": ["--policy", "its own"] });
    let project = Project::of(".mcp.json", json!({ "a": entry }));
    let original = project.read(".mcp.json");
    project.write("one.yaml", STRICT);
    project.import(&["--write", "--wrap"]).unwrap();
    project
        .import(&["--write", "--wrap", "--policy", "a=one.yaml"])
        .unwrap();
    assert_eq!(
        project.json(".mcp.json")["mcpServers"]["a"]["args"],
        json!([
            "wrap",
            "--policy",
            project.path("one.yaml"),
            "--",
            "cat",
            "--policy",
            "its own"
        ])
    );
    project.import(&["--undo"]).unwrap();
    assert_eq!(project.read(".mcp.json"), original);
}

#[test]
fn a_policy_without_a_mask_does_not_end_the_masking_unnoticed() {
    let project = Project::of(".mcp.json", json!({ "a": { "command": "cat" } }));
    project.write("strict.yaml", STRICT);
    project.import(&["--write"]).unwrap();
    // An earlier release wrote no baseline.
    let written = project.read("tollgate.yaml");
    let start = written.find("\nbaseline:").unwrap();
    let first = written[..start].to_owned() + &written[written.find("\nservers:").unwrap()..];
    project.write("tollgate.yaml", &first);
    let attach = || project.import(&["--policy", "a=strict.yaml"]).unwrap();
    assert_says(&attach(), "`baseline`");
    assert_eq!(
        project.json("tollgate.yaml")["baseline"]["mask"],
        json!([{ "find": ["secrets"] }])
    );

    project.write("tollgate.yaml", &(first + "baseline: { posture: ask }\n"));
    assert_says(&attach(), "agents can read the secrets");
}
