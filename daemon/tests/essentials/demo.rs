//! `tollgate demo` does what it prints.

use daemon_tests_support::{eventually, setups::demo::Demo};
use serde_json::json;
use std::{ffi::OsStr, os::unix::fs::PermissionsExt as _, path::Path};

#[test]
fn the_grants_file_holds_the_tokens_that_were_printed_for_its_owner_alone() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("grants");
    // What an earlier demo left behind, readable by others.
    std::fs::write(&file, "agent-a old\n").unwrap();
    let demo = Demo::start_with(&[OsStr::new("--grants-file"), file.as_os_str()]);
    let (a, b) = (demo.token("agent-a"), demo.token("agent-b"));
    let written = std::fs::read_to_string(&file).unwrap();
    assert_eq!(written, format!("agent-a {a}\nagent-b {b}\n"));
    let mode = std::fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "{mode:o}");
}

#[test]
fn the_31st_image_within_any_minute_is_denied() {
    let demo = Demo::start();
    let client = demo.client("rolling", "agent-a");
    for n in 1..=30 {
        let reply = client.call("generate_image", json!({ "prompt": n.to_string() }));
        assert_eq!(reply.denial(), None, "{n}: {}", reply.text());
    }
    let reply = client.call("generate_image", json!({ "prompt": "one more" }));
    assert_eq!(reply.status, 200);
    assert!(reply.header("retry-after").is_some());
    let result = &reply.message()["result"];
    let denial = &result["_meta"]["dev.tollgate/denial"];
    assert_eq!(
        (&denial["code"], &denial["max"], &denial["remaining"]),
        (&json!("limit"), &json!(30), &json!(0))
    );
    // A call counts from its report, which follows it by a few seconds.
    assert!(denial["retryAfterMs"].as_u64().unwrap() <= 65_000);
    assert_eq!(result["isError"], true);
    let text = result["content"][0]["text"].as_str().unwrap();
    assert!(
        text.starts_with("[POLICY DENIED] ") && text.ends_with(" s."),
        "{text}"
    );
    // The other grant is not touched.
    assert_eq!(
        demo.client("rolling", "agent-b")
            .call("generate_image", json!({ "prompt": "b" }))
            .denial(),
        None
    );
}

#[test]
fn every_endpoint_lists_what_its_policy_leaves() {
    let demo = Demo::start();
    let listed = |endpoint: &str| -> Vec<String> {
        let reply = demo
            .client(endpoint, "agent-a")
            .modern("tools/list", json!({}));
        let tools = reply.message()["result"]["tools"].clone();
        let tools = tools
            .as_array()
            .unwrap_or_else(|| panic!("{endpoint}: {}", reply.text()));
        tools
            .iter()
            .filter_map(|tool| tool["name"].as_str().map(str::to_owned))
            .collect()
    };
    assert!(listed("images").contains(&"generate_image".to_owned()));
    assert!(listed("flux").contains(&"flux_generate_image".to_owned()));
    assert!(listed("flux-edit").contains(&"flux_edit_image".to_owned()));
    assert_eq!(listed("img2img"), ["img2img"]);
    assert_eq!(listed("inpaint"), ["inpaint"]);
    assert!(listed("payments").contains(&"create_charge".to_owned()));
    assert!(!listed("payments").contains(&"delete_account".to_owned()));
}

#[test]
fn ctrl_c_ends_the_demo_and_removes_its_files() {
    let mut demo = Demo::start();
    let audit = demo
        .text
        .lines()
        .find_map(|line| line.strip_prefix("Every request leaves a line in "))
        .unwrap();
    let dir = Path::new(audit).parent().unwrap().to_owned();
    eventually("the admin socket", || dir.join("admin.sock").exists());
    demo.interrupt();
    let mut status = None;
    eventually("the demo ends", || {
        status = demo.child.try_wait().unwrap();
        status.is_some()
    });
    assert!(status.unwrap().success());
    assert!(!dir.exists());
}
