//! The era in which a command is spoken to (docs/src/protocol.md#the-bridge).

use daemon_tests_support::{
    Client, Gate, Token,
    calls::{askable, config, text},
    eventually, new_token,
};
use serde_json::json;

/// A server that keeps the era of its last greeting, and whose tool `who` answers with that era and the id of its process.
/// `$1` is what it does at `server/discover` or `initialize`, and `$2` is how long it takes to start.
const SERVER: &str = r#"
sleep "$2"
while read -r line; do
  error='"error":{"code":-32601,"message":"no"}'
  case $1:$line in
    exits:*'"server/discover"'*) exit 1 ;;
    ignores:*'"server/discover"'*) continue ;;
    declines:*'"server/discover"'* | modern:*'"initialize"'*) reply=$error ;;
    extended:*'"server/discover"'*) era=modern reply='"result":{"supportedVersions":["2026-07-28"],"capabilities":{"tools":{},"extensions":{"io.modelcontextprotocol/tasks":{}}}}' ;;
    *'"server/discover"'*) era=modern reply='"result":{"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}}}' ;;
    *'"initialize"'*) era=legacy reply='"result":{"protocolVersion":"2025-11-25","capabilities":{"tools":{}}}' ;;
    *'"tools/list"'*) reply='"result":{"tools":[{"name":"who","inputSchema":{"type":"object"}}]}' ;;
    *'"tools/call"'*) reply='"result":{"content":[{"type":"text","text":"'"$era $$"'"}]}' ;;
    *'"id"'*) reply=$error ;;
    *) continue ;;
  esac
  id=${line#*\"id\":}
  printf '{"jsonrpc":"2.0","id":%s,%s}\n' "${id%%[,\}]*}" "$reply"
done
"#;

fn gate(behaviour: &str, start_s: u32) -> (Gate, [Token; 3]) {
    let args = json!([
        "-c",
        SERVER.replace("${", "$${"),
        "sh",
        behaviour,
        start_s.to_string()
    ]);
    let servers = json!({ "s": { "command": "sh", "args": args, "same_user": true } });
    let tokens = [(); 3].map(|()| new_token());
    let config = config(&servers, &json!({}), &tokens.each_ref());
    (Gate::start(&config), tokens)
}

/// The era and the process that serve a client.
#[track_caller]
fn served(client: &Client) -> (String, u32) {
    let tool = if client.path == "/mcp/" {
        "s_who"
    } else {
        "who"
    };
    let reply = match client.session {
        Some(_) => client.legacy_call(tool, json!({})),
        None => client.call(tool, json!({})),
    };
    let answer = text(&reply.message());
    let (era, pid) = answer.split_once(' ').unwrap();
    (era.to_owned(), pid.parse().unwrap())
}

#[test]
fn a_command_of_both_eras_gets_each_clients_own_and_serves_one_grant() {
    for endpoint in ["s", ""] {
        let (gate, tokens) = gate("both", 0);
        let first = served(&gate.client(endpoint, &tokens[0]));
        let second = served(&gate.client(endpoint, &tokens[1]));
        let session = served(&askable(gate.client(endpoint, &tokens[2])));
        assert_eq!(
            [&first.0, &second.0, &session.0],
            ["modern", "modern", "legacy"]
        );
        assert_ne!(first.1, second.1);
        assert_eq!(served(&gate.client(endpoint, &tokens[0])), first);
        eventually("each has one process", || gate.commands().len() == 3);
    }
}

#[test]
fn a_session_does_not_take_over_a_process_on_which_a_modern_client_has_listed() {
    let (gate, tokens) = gate("both", 0);
    let mut client = gate.client("", &tokens[0]);
    let listed = client.modern("tools/list", json!({}));
    assert!(listed.text().contains("s_who"), "{}", listed.text());
    client.initialize("2025-11-25");
    assert_eq!(served(&client).0, "legacy");
}

#[test]
fn a_legacy_command_serves_modern_clients_whatever_it_does_at_an_unknown_request() {
    for behaviour in ["declines", "ignores", "exits"] {
        let (gate, tokens) = gate(behaviour, 0);
        for token in &tokens {
            assert_eq!(served(&gate.client("s", token)).0, "legacy", "{behaviour}");
        }
        let starts = 3 + usize::from(behaviour == "exits");
        eventually("only a command that exits is started once more", || {
            gate.log().matches("started a server process").count() == starts
        });
    }
}

#[test]
fn grants_share_a_modern_command_once_it_has_declined_a_session() {
    let (gate, tokens) = gate("modern", 0);
    served(&gate.client("s", &tokens[0]));
    let shared = served(&gate.client("s", &tokens[1]));
    for token in &tokens {
        assert_eq!(served(&gate.client("s", token)), shared);
    }
}

#[test]
fn a_command_that_is_slow_to_start_is_started_once() {
    for (behaviour, first_era) in [("both", "legacy"), ("modern", "modern")] {
        let (gate, tokens) = gate(behaviour, 3);
        assert_eq!(served(&gate.client("s", &tokens[0])).0, first_era);
        assert_eq!(gate.log().matches("started a server process").count(), 1);
        assert_eq!(served(&gate.client("s", &tokens[1])).0, "modern");
    }
}

#[test]
fn a_modern_client_keeps_the_extensions_of_a_command_that_is_slow_to_start() {
    let (gate, tokens) = gate("extended", 3);
    assert_eq!(served(&gate.client("s", &tokens[0])).0, "modern");
    assert_eq!(gate.commands().len(), 1);
}
