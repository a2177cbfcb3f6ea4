//! The files of `protect --hooks`, as the releases since aa4567e wrote them.

use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, Verdict},
    protect::{Laptop, SHOP, demo_entry},
    releases::{A46603C, AA4567E, Release},
    rules::code,
    stored::{Home, assert_has},
};
use serde_json::json;
use std::{fs, path::Path};

/// A machine with the files that `protect` of this release has written.
pub fn laptop_of(release: &Release) -> Laptop {
    laptop_with(&release.home("protect"))
}

pub fn laptop_with(fixture: &Home) -> Laptop {
    let laptop = Laptop::with("home/shop/README", "");
    move_in(&laptop, fixture, Path::new(""));
    laptop
}

/// Copies a folder of the fixture into the laptop's home, with the laptop's paths.
fn move_in(laptop: &Laptop, fixture: &Home, below: &Path) {
    for item in fs::read_dir(fixture.0.path().join(below)).unwrap() {
        let item = item.unwrap();
        let path = below.join(item.file_name());
        if item.path().is_dir() {
            move_in(laptop, fixture, &path);
            continue;
        }
        let mut name = format!("home/{}", path.display());
        // The copies of clients' files are named after their paths.
        for file in [CLAUDE_SETTINGS, SHOP, "home/.cursor/mcp.json"] {
            let paths = [file.replace("home", "/home/ana"), laptop.path(file)];
            let [old, new] = paths.map(|path| daemon_base::hash::fingerprint(&path));
            name = name.replace(&old, &new);
        }
        let Ok(text) = fs::read_to_string(item.path()) else {
            laptop.write(&name, "");
            fs::copy(item.path(), laptop.path(&name)).unwrap();
            continue;
        };
        let text = text.replace("/home/ana/bin", &laptop.path("bin"));
        laptop.write(&name, &text.replace("/home/ana", &laptop.path("home")));
    }
}

#[test]
fn the_hook_keeps_its_exception_its_call_in_flight_and_its_undo_beside_a_killed_wrap() {
    for release in [AA4567E, A46603C] {
        check_hook_and_wrap(&laptop_of(&release));
    }
}

fn check_hook_and_wrap(laptop: &Laptop) {
    let call = |tool, id: &str| {
        let call = laptop.claude_call("home/shop", ("plugin", "plugin:shop:till"), tool);
        call.with("tool_use_id", id)
    };
    assert_eq!(call("delete_order", "2").before(), Verdict::Runs);
    assert_has(
        laptop.run_in("home/shop", "status").unwrap(),
        &["Claude Code: all its MCP tools are guarded."],
    );

    // The stored call is made to outlast this test.
    let in_flight = "home/.local/state/tollgate/wrap/till@user/in-flight.json";
    let stored = laptop.read(in_flight);
    laptop.write(in_flight, &stored.replace("until_ms\":", "until_ms\":9"));
    for (ended, left) in [("3", 1), ("1", 0)] {
        call("list_orders", ended).after(json!([]));
        let notes = laptop.json(in_flight);
        assert_eq!(notes["calls"].as_array().unwrap().len(), left);
    }

    let mut wrap = laptop.start("home/shop").initialized();
    assert_eq!(code(&wrap.call("echo", &json!({}))), None);
    let reply = wrap.call("delete_customer", &json!({}));
    assert_eq!(code(&reply), Some("approval"));
    wrap.finish();

    laptop.protect("--undo --yes --all").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), "{ \"model\": \"m\" }\n");
    assert_eq!(laptop.json(SHOP)["mcpServers"]["demo"], demo_entry());
}
