//! What becomes of the sessions at servers when their grant or its token changes.

use daemon_tests_support::{
    calls::{command, config, text},
    nodes::RESTARTED,
    played::{played, tools},
    setups::room::session,
    *,
};
use serde_json::json;
use std::{sync::atomic::Ordering::Relaxed, time::Duration};

#[test]
fn the_sessions_of_a_grant_end_at_their_server_when_it_is_removed() {
    let _simulation = Simulation::beside_processes();
    let server = played(false, |asked| match asked.method {
        "GET" => asked.raw("405 No", ""),
        "tools/list" => asked.result(tools(["echo"])),
        _ => asked.text("done"),
    });
    let [kept, removed] = [(); 2].map(|()| new_token());
    let files = |tokens: &[&Token]| config(&json!({ "s": server.entry() }), &json!({}), tokens);
    let gate = Gate::start(&files(&[&kept, &removed]));
    for token in [&kept, &removed] {
        for (client, tool) in [
            (session(&gate, "s", token), "echo"),
            (session(&gate, "", token), "s_echo"),
            (gate.client("", token), "s_echo"),
        ] {
            let reply = client.begin_call(tool, json!({})).reply();
            assert_eq!(text(&reply.message()), "done");
        }
    }
    for (path, tool) in [("s", "echo"), ("", "s_echo")] {
        let ending = session(&gate, path, &removed);
        ending.legacy_call(tool, json!({}));
        ending.request("DELETE", &[], b"");
    }
    assert_eq!(server.ended.load(Relaxed), 2);
    gate.rewrite(&files(&[&kept]));
    eventually("they have ended", || server.ended.load(Relaxed) >= 5);
    pause(Duration::from_secs(10));
    assert_eq!(server.ended.load(Relaxed), 5);
}

#[test]
fn a_client_without_a_session_is_told_of_a_new_process_for_its_new_token_unless_it_is_new() {
    let _simulation = Simulation::beside_processes();
    for (path, tool) in [("s", "echo"), ("", "s_echo")] {
        let tokens = [(); 4].map(|()| new_token());
        let all = json!(tokens.each_ref().map(|token| &token.sha256));
        let files = config(&json!({ "s": command() }), &json!({}), &[&tokens[0]]);
        let files = files.replace(&json!(tokens[0].sha256).to_string(), &all.to_string());
        let gate = Gate::start(&files);
        for (token, (first, is_told)) in tokens.iter().zip([
            (Some("server/discover"), false),
            (Some("tools/list"), true),
            (None, true),
            (Some("server/discover"), false),
        ]) {
            let client = gate.client(path, token);
            if let Some(method) = first {
                assert_eq!(client.modern(method, json!({})).status, 200);
            }
            let call = || text(&client.call(tool, json!({})).message());
            assert_eq!(call().starts_with(RESTARTED), is_told, "{tool}, {first:?}");
            assert_eq!(call(), "{}");
            // The ledger hears of the call in the background.
            pause(Duration::from_secs(1));
        }
    }
}
