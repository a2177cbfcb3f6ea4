//! `tollgate wrap` with official clients and servers.

use crate::installed;
use daemon_tests_support::{
    piped::denial,
    setups::wrap::{Home, demo, limited},
    tollgate_binary, upstream,
};
use serde_json::json;

#[test]
fn official_clients_of_both_eras_use_wrapped_commands_and_urls() {
    let server = upstream();
    let url = server.url();
    for client in [
        installed::Client::TypeScript,
        installed::Client::TypeScriptModern,
    ] {
        for target in [&demo()[..], &["--upstream", &url]] {
            let home = Home::with(&json!({ "progress": limited(1) }));
            let (policy, state) = (home.path("policy.json"), home.path("state"));
            let command = [
                &[
                    tollgate_binary(),
                    "wrap",
                    "--policy",
                    &policy,
                    "--state",
                    &state,
                ],
                target,
            ]
            .concat();
            let call = json!({ "call": "progress", "arguments": { "steps": 3, "ms": 300 }, "progress": true });
            let steps = json!([{ "list": true }, call, call, { "call": "echo" }]);
            let replies = client.run(&json!(command).to_string(), "", &steps);
            assert_eq!(
                replies[0],
                json!({ "tools": ["progress"] }),
                "{client:?} {target:?}"
            );
            assert!(replies[1]["progress"][0].is_number(), "{}", replies[1]);
            let denials: Vec<_> = replies[1..].iter().map(denial).collect();
            assert_eq!(denials, [None, Some("limit"), Some("default")]);
        }
    }
}

#[test]
fn tools_lists_the_official_filesystem_server() {
    let server = installed::filesystem();
    let server: Vec<&str> = server.iter().map(String::as_str).collect();
    let table = Home::with(&json!({})).output(&[&["tools", "--"], &server[..], &["."]].concat());
    let table = table.split_whitespace().collect::<Vec<_>>().join(" ");
    for row in [
        "write_file write path*: string, content*: string",
        "read_text_file read path*: string, tail: number",
    ] {
        assert!(table.contains(row), "{table}");
    }
}
