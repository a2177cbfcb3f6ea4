//! What `protect` and its undo do to the files of clients.

use daemon_tests_support::setups::{
    import::assert_says,
    protect::{BASELINE, Laptop, SHOP, demo_entry},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _};

/// Each file with the key of its servers.
const FILES: [(&str, &str); 14] = [
    (SHOP, "mcpServers"),
    ("home/shop/.cursor/mcp.json", "mcpServers"),
    ("home/shop/.vscode/mcp.json", "servers"),
    ("home/shop/.gemini/settings.json", "mcpServers"),
    ("home/shop/.kiro/settings/mcp.json", "mcpServers"),
    ("home/shop/.roo/mcp.json", "mcpServers"),
    ("home/shop/.zed/settings.json", "context_servers"),
    ("home/shop/.codex/config.toml", "mcp_servers"),
    ("home/.claude.json", "mcpServers"),
    ("home/.cursor/mcp.json", "mcpServers"),
    ("home/.codeium/windsurf/mcp_config.json", "mcpServers"),
    ("home/.copilot/mcp-config.json", "mcpServers"),
    (
        "home/.cline/data/settings/cline_mcp_settings.json",
        "mcpServers",
    ),
    ("home/.codex/config.toml", "mcp_servers"),
];
/// A client, a shell or `wrap` could give each of these a meaning.
const WORDS: [&str; 10] = [
    "--",
    "--policy",
    "--protected",
    "${PWD}",
    "${env:KEY}",
    "~/notes",
    "two words",
    "",
    "für \"mich\"",
    "a\\b",
];

/// The words of an entry's command, and its other keys.
fn parts(laptop: &Laptop, file: &str, key: &str, name: &str) -> (Vec<Value>, Value) {
    let mut whole = if key == "mcp_servers" {
        toml_edit::de::from_str(laptop.read(file).trim_start_matches('\u{feff}')).unwrap()
    } else {
        laptop.json(file)
    };
    let entry = whole[key][name].as_object_mut().unwrap();
    let mut words = vec![entry.remove("command").unwrap()];
    words.extend(entry["args"].as_array().unwrap().clone());
    entry.remove("args");
    (words, json!(entry))
}

#[test]
fn generated_entries_keep_their_commands_and_come_back_byte_for_byte() {
    for (seed, (file, key)) in (0..).zip(FILES.iter().cycle().take(3 * FILES.len())) {
        let words = (0..seed % 5).map(|place| WORDS[(seed * 7 + place * 3) % WORDS.len()]);
        let words = json!(Vec::from_iter(words));
        let mut text = if *key == "mcp_servers" {
            format!(
                "# mine\nmodel  = 'x'\n\n[mcp_servers.a]\ncommand = 'cat'\nargs = {words} # these\ncwd = 'tools'\n[mcp_servers.a.env]\nAPI_TOKEN = 'hunter2'\n"
            )
        } else {
            let entry = json!({ "command": "cat", "args": words, "cwd": "tools", "env": { "API_TOKEN": "hunter2" } });
            format!(
                "// mine\n{{\"size\":1.50,\n\t\"{key}\": {{ \"a\" : {entry:#}, /* later */ }}}}"
            )
        };
        if seed % 3 == 1 {
            text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        }
        let laptop = Laptop::with(file, &text);
        let (command, others) = parts(&laptop, file, key, "a");

        assert_says(&laptop.protect("--yes").unwrap(), "Restart your clients");
        let (wrapped, kept) = parts(&laptop, file, key, "a");
        assert_eq!(wrapped[8..], [&[json!("--")], &*command].concat(), "{file}");
        assert_eq!(kept, others, "{file}");
        let changed = laptop.read(file);
        assert_says(&changed, " mine");
        assert_eq!(
            changed.contains(&laptop.path("")),
            !file.contains("shop"),
            "{changed}"
        );

        let all = laptop.contents();
        assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], "protected");
        assert!(all == laptop.contents(), "{file}");
        laptop.protect("--undo --yes").unwrap();
        assert_eq!(laptop.read(file), text);
    }
}

#[test]
fn nothing_changes_without_consent() {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    let all = laptop.contents();
    assert_says(&laptop.protect("").unwrap_err(), "give --yes");
    assert_says(&laptop.protect("--json").unwrap_err(), "--yes or --dry-run");
    assert_says(&laptop.protect("--dry-run").unwrap(), "~/shop/.mcp.json");
    let refused = laptop.answering("", "").unwrap_err();
    assert_says(&refused, "dangerous calls ask you");
    assert_says(&refused, "Change 1 file? [y/N]");
    assert!(all == laptop.contents());
    laptop.answering("y", "").unwrap();
    assert_says(&laptop.read(SHOP), "--protected");
}

#[test]
fn after_an_error_every_file_is_as_it_was() {
    for (file, text, cause) in [
        (BASELINE, "posture: asks\n", "asks"),
        ("home/.local/state", "", ".local/state"),
        ("home/.config/tollgate/policies", "", "policies"),
    ] {
        let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
        laptop.write("home/.cursor/mcp.json", &laptop.read(SHOP));
        laptop.write(file, text);
        let all = laptop.contents();
        assert_says(&laptop.protect("--yes").unwrap_err(), cause);
        assert!(all == laptop.contents(), "{file}");
    }
}

#[test]
fn all_that_stays_is_named_with_its_reason() {
    let own = json!({ "command": "tollgate", "args": ["wrap", "-c", "own.yaml", "--", "cat"] });
    let entries = json!({
        "demo": demo_entry(),
        "linear": { "type": "http", "url": "https://mcp.example.com/mcp" },
        "own": own,
    });
    let laptop = Laptop::of(SHOP, &entries);
    laptop.write("home/.cursor/mcp.json", "{ \"mcpServers\": {");
    let said = laptop.protect("--yes").unwrap();
    for part in [
        "Not protected: linear (Claude Code)",
        "`tollgate login https://mcp.example.com/mcp`",
        "Not protected: own (Claude Code)",
        "Not protected: ~/.cursor/mcp.json (Cursor): it cannot be read",
    ] {
        assert_says(&said, part);
    }
    for name in ["linear", "own"] {
        assert_eq!(laptop.json(SHOP)["mcpServers"][name], entries[name]);
    }
}

#[test]
fn new_entries_join_and_an_undo_keeps_later_changes() {
    let laptop = Laptop::protected();
    let mut file = laptop.json(SHOP);
    let servers = &mut file["mcpServers"];
    servers["demo"]["env"] = json!({ "LOG": "debug" });
    servers["later"] = json!({ "command": "cat" });
    laptop.write(SHOP, &file.to_string());
    let rows = laptop.rows("home/shop", "--yes");
    assert_eq!([&rows[0]["state"], &rows[1]["state"]], ["protected", "new"]);

    laptop.protect("--undo --yes").unwrap();
    let mut demo = demo_entry();
    demo["env"] = json!({ "LOG": "debug" });
    assert_eq!(
        laptop.json(SHOP)["mcpServers"],
        json!({ "demo": demo, "later": { "command": "cat" } })
    );
}

#[test]
fn a_colleague_can_undo_without_the_copy() {
    let colleague = Laptop::with(SHOP, &Laptop::protected().read(SHOP));
    colleague.protect("--undo --yes").unwrap();
    assert_eq!(colleague.json(SHOP)["mcpServers"]["demo"], demo_entry());
}

#[test]
fn the_path_is_used_and_told_where_a_client_would_not_find_the_name() {
    let mut entry = demo_entry();
    entry["env"] = json!({ "PATH": "/opt/tools" });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    assert_says(&laptop.protect("--yes").unwrap(), "Before you commit");
    assert_eq!(
        laptop.json(SHOP)["mcpServers"]["demo"]["command"],
        laptop.path("bin/tollgate")
    );
}

fn set_mode(laptop: &Laptop, file: &str, mode: u32) {
    fs::set_permissions(laptop.path(file), fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn a_file_that_cannot_be_changed_is_named_and_the_others_are_protected() {
    let plain = json!({ "mcpServers": { "demo": demo_entry() } }).to_string();
    for (text, mode, why) in [
        (plain.clone(), 0o444, "is read-only"),
        (
            format!("```json\n{plain}\n```\n"),
            0o644,
            "fence of Markdown",
        ),
        (
            "mcpServers:\n  demo:\n    command: cat\n".to_owned(),
            0o644,
            "not JSON",
        ),
    ] {
        let file = "home/.cursor/mcp.json";
        let laptop = Laptop::with(SHOP, &plain);
        laptop.write(file, &text);
        set_mode(&laptop, file, mode);
        assert_says(&laptop.protect("--yes").unwrap(), why);
        assert_says(&laptop.read(SHOP), "--protected");
        assert_eq!(laptop.read(file), text);
    }
}

#[test]
fn a_tracked_file_is_named_before_the_question() {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    fs::remove_dir_all(laptop.path("home/shop/.git")).unwrap();
    for (words, is_tracked) in [(["init", "--quiet"], false), (["add", ".mcp.json"], true)] {
        assert!(
            laptop
                .program_in("home/shop", "git")
                .args(words)
                .status()
                .unwrap()
                .success()
        );
        let said = laptop.answering("n", "").unwrap_err();
        assert_eq!(
            said.contains("colleagues will need Tollgate"),
            is_tracked,
            "{said}"
        );
    }
}

#[test]
fn one_undo_covers_the_machine_and_fails_while_a_file_stays() {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    let original = laptop.read(SHOP);
    let others = [
        "home/blog/.cursor/mcp.json",
        "home/odd/servers.json",
        "home/.claude.json",
    ];
    others.iter().for_each(|file| laptop.write(file, &original));
    laptop.protect("--yes").unwrap();
    laptop.run_in("home/blog", "protect --yes").unwrap();
    laptop
        .run_in("home/odd", "protect --yes servers.json")
        .unwrap();

    let undo = || laptop.run_in("home", "protect --undo --all --yes");
    set_mode(&laptop, SHOP, 0o444);
    assert_says(&undo().unwrap_err(), "~/shop/.mcp.json stays protected");
    others
        .iter()
        .for_each(|file| assert_eq!(laptop.read(file), original));
    set_mode(&laptop, SHOP, 0o644);
    undo().unwrap();
    assert_eq!(laptop.read(SHOP), original);
}

#[test]
fn a_whole_command_line_is_split_behind_the_home_or_a_placeholder() {
    for program in ["~/bin/notes", "${workspaceFolder}/notes"] {
        let file = "home/shop/.cursor/mcp.json";
        let laptop = Laptop::of(
            file,
            &json!({ "a": { "command": format!("{program} --stdio") } }),
        );
        laptop.write("home/bin/notes", "");
        laptop.protect("--yes").unwrap();
        assert_eq!(
            parts(&laptop, file, "mcpServers", "a").0[9..],
            [program, "--stdio"]
        );
    }
}

#[test]
fn an_undo_keeps_the_comments_of_a_file_to_which_codex_has_added_settings() {
    let file = "home/.codex/config.toml";
    let original = "[mcp_servers.a]\n# Ours.\ncommand = \"cat\" # The program.\nargs = [\"-u\"] # Unbuffered.\n";
    let elsewhere = "\n[projects.shop]\ntrust_level = \"trusted\"\n";
    let in_entry = "\n[mcp_servers.a.tools.echo]\napproval_mode = \"approve\"\n";
    // Earlier releases dropped these comments when they protected the entry.
    for (added, has_lost_comments) in [
        (elsewhere, false),
        (in_entry, false),
        (elsewhere, true),
        ("", true),
    ] {
        let laptop = Laptop::with(file, original);
        laptop.protect("--yes").unwrap();
        let mut text = laptop.read(file);
        if has_lost_comments {
            for comment in ["# Ours.\n", " # The program.", " # Unbuffered."] {
                text = text.replace(comment, "");
            }
        }
        laptop.write(file, &(text + added));
        laptop.protect("--undo --yes").unwrap();
        assert_eq!(laptop.read(file), format!("{original}{added}"));
    }
}
