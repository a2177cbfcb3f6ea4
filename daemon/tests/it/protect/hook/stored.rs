//! The files that the first build with the hook has written (daemon/tests/stored/hook-1), and
//! version 1 of its later formats, which were made from their descriptions and never change.

use super::PLUGIN;
use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, Verdict},
    import::assert_says,
    protect::{Laptop, SHOP, demo_entry},
};
use serde_json::json;
use std::{fs, path::Path};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/hook-1");
const FORMATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/hook-observed-1");
const STATE: &str = "home/.local/state/tollgate";

/// Copies the fixture into the laptop, with its paths in the place of the first ones.
fn copy(laptop: &Laptop, below: &Path) {
    for item in fs::read_dir(Path::new(FIXTURE).join(below)).unwrap() {
        let path = below.join(item.as_ref().unwrap().file_name());
        if item.unwrap().path().is_dir() {
            copy(laptop, &path);
            continue;
        }
        let text = fs::read_to_string(Path::new(FIXTURE).join(&path)).unwrap();
        let text = text
            .replace("/home/ana/bin", &laptop.path("bin"))
            .replace("/home/ana", &laptop.path("home"));
        // A copy of settings is named after their path.
        let [old, new] = [
            "/home/ana/.claude/settings.json",
            &laptop.path(CLAUDE_SETTINGS),
        ]
        .map(daemon_base::hash::fingerprint);
        laptop.write(&path.to_str().unwrap().replace(&old, &new), &text);
    }
}

#[test]
fn the_first_hook_keeps_its_exception_its_tools_its_call_in_flight_and_its_undo() {
    let laptop = Laptop::with("home/shop/README", "");
    copy(&laptop, Path::new("home"));
    assert_says(
        &laptop.run_in("home", "status").unwrap(),
        "Its hook has an earlier command, which loses every denial and mask if the wrapper in CLAUDE_CODE_SHELL_PREFIX",
    );
    assert_says(
        &laptop.run_in("home", "tools till").unwrap(),
        "delete_order  passes",
    );
    let call = |tool| {
        laptop
            .claude_call("home/shop", PLUGIN, tool)
            .with("tool_use_id", "later")
    };
    assert_eq!(call("delete_order").before(), Verdict::Runs);
    assert_says(
        &laptop.run_in("home", "status").unwrap(),
        "Claude Code: all its MCP tools are guarded.",
    );

    // The stored call is made to outlast this test.
    let in_flight = format!("{STATE}/wrap/till@user/in-flight.json");
    laptop.write(
        &in_flight,
        &laptop
            .read(&in_flight)
            .replace("\"until_ms\":", "\"until_ms\":9"),
    );
    for (ended, left) in [("other", 1), ("1", 0)] {
        call("list_orders")
            .with("tool_use_id", ended)
            .after(json!([]));
        assert_eq!(
            laptop.json(&in_flight)["calls"].as_array().unwrap().len(),
            left
        );
    }

    laptop.protect("--undo --yes --all").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), "{ \"model\": \"m\" }\n");
}

#[test]
fn the_first_observations_and_listed_definitions_are_read() {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    laptop.write(CLAUDE_SETTINGS, "{}");
    laptop.track(".mcp.json");
    laptop.answering("y", "--hooks --list-tools").unwrap();
    let stored = |name| fs::read_to_string(Path::new(FORMATS).join(name));
    let name = daemon_base::hash::fingerprint(&laptop.path(CLAUDE_SETTINGS));
    let observed = format!("{STATE}/protect/{name}.observed.json");
    laptop.write(&observed, &stored("observed.json").unwrap());
    let files = fs::read_dir(laptop.path(&format!("{STATE}/wrap/demo@shop"))).unwrap();
    let mut paths = files.map(|own| own.unwrap().path().display().to_string());
    let list = paths.find(|own| own.contains("/listed-") && own.ends_with(".json"));
    laptop.write(&list.unwrap(), &stored("listed.json").unwrap());

    let status = || laptop.run_in("home", "status").unwrap();
    assert_says(&status(), "Its hook last ran at 2025-03-03T00:00:00");
    let call = laptop.claude_call("home/shop", ("project", "demo"), "storage");
    assert_eq!(call.before(), Verdict::Runs);
    call.with("tool_use_id", "denied").after(json!([]));
    assert_says(&status(), "It ran `demo__storage`");
}
