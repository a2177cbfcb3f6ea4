//! The official TypeScript client and server use Events through a cluster and through `wrap`.

use crate::installed::{events_peer, node_site};
use daemon_tests_support::{
    REAL_PATIENCE, clock, free_port, new_token,
    nodes::voter_and_two_clients,
    piped::Piped,
    setups::{
        rules::{card, done, masks, policy},
        wrap::Home,
    },
    tollgate_binary, unix_ms,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::Command};

const EVENT: &str = "mail.received";
const MODES: [&str; 3] = ["poll", "push", "webhook"];
/// Clients that must get what the direct one gets.
const OPEN: [&str; 6] = ["first", "second", "third", "merged", "command", "wrap"];

/// All that `events.mjs` has printed, by its client and its mode.
struct Arrivals {
    clients: Piped,
    lines: BTreeMap<String, Vec<Value>>,
}

impl Arrivals {
    fn of(&self, label: &str, mode: &str) -> &[Value] {
        (self.lines.get(&format!("{label} {mode}"))).map_or(&[], Vec::as_slice)
    }

    /// The first error of this client in this mode, or its first event from after this time.
    fn first_after(&mut self, label: &str, mode: &str, unix_ms: u64) -> Value {
        let is_later = |line: &&Value| emitted_ms(line).is_none_or(|at| at > unix_ms);
        self.read_until(label, mode, |arrivals| {
            arrivals.of(label, mode).iter().find(is_later).cloned()
        })
    }

    /// An event as this client and the direct one have got it. The server drops a webhook's event
    /// when it is too busy, so that need not be the first.
    fn common_with_direct(&mut self, label: &str, mode: &str) -> (Value, Value) {
        self.read_until(label, mode, |arrivals| {
            arrivals.of(label, mode).iter().find_map(|own| {
                let at = emitted_ms(own)?;
                let mut direct = arrivals.of("direct", mode).iter();
                let direct = direct.find(|line| emitted_ms(line) == Some(at))?;
                Some((own.clone(), direct.clone()))
            })
        })
    }

    fn read_until<T>(&mut self, label: &str, mode: &str, look: impl Fn(&Self) -> Option<T>) -> T {
        let until = clock::instant() + REAL_PATIENCE;
        loop {
            if let Some(found) = look(self) {
                return found;
            }
            assert!(clock::instant() < until, "{label} gets nothing by {mode}");
            let line = self.clients.receive();
            let key = ["label", "mode"].map(|key| line[key].as_str().unwrap());
            self.lines.entry(key.join(" ")).or_default().push(line);
        }
    }
}

fn emitted_ms(line: &Value) -> Option<u64> {
    line["event"]["data"]["at"].as_u64()
}

#[test]
fn events_arrive_as_they_do_directly_unless_a_policy_or_a_stop_says_otherwise() {
    let hooks = format!("http://127.0.0.1:{}", free_port());
    let (mut server, origin) = node_site("events.mjs", &json!({ "serve": "http", "hooks": hooks }));
    let local = events_peer(&json!({ "serve": "stdio", "hooks": hooks }));
    let [open, closed, masked] = [(); 3].map(|()| new_token());
    let grant = |id: &str, hash| json!({ "id": id, "token_sha256": hash, "servers": { "s": id, "local": id } });
    let inline = |keys| json!({ "inline": policy(keys) });
    let nodes = voter_and_two_clients(&format!(
        "servers: {}\npolicies: {}\ngrants: {}\n",
        json!({
            "s": { "url": format!("{origin}/mcp"), "webhook_origins": [hooks] },
            "local": { "command": local[0], "args": local[1..], "webhook_origins": [hooks] },
        }),
        json!({
            "open": inline(json!({})),
            "closed": inline(json!({ "default": "deny" })),
            "masked": inline(masks()),
        }),
        json!([
            grant("open", &open.sha256),
            grant("closed", &closed.sha256),
            grant("masked", &masked.sha256)
        ]),
    ));
    let client = |label: &str, path: &str, token: &str, first_node: usize| {
        let in_turn = nodes.iter().cycle().skip(first_node).take(nodes.len());
        let urls = in_turn.map(|node| format!("http://{}{path}", node.gate().address));
        let prefix = if path == "/mcp" { "s_" } else { "" };
        json!({ "label": label, "name": format!("{prefix}{EVENT}"), "modes": MODES, "token": token, "urls": Value::from_iter(urls) })
    };
    let home = Home::with(&json!({}));
    std::fs::write(home.path("policy.json"), policy(json!({})).to_string()).unwrap();
    let mut wrap = vec![tollgate_binary(), "wrap", "-c", "policy.json"];
    wrap.extend(["--webhook-origin", &hooks, "--"]);
    wrap.extend(local.iter().map(String::as_str));
    let clients = json!([
        { "label": "direct", "name": EVENT, "modes": MODES, "urls": [format!("{origin}/mcp")] },
        client("first", "/mcp/s", &open.text, 0),
        client("second", "/mcp/s", &open.text, 1),
        client("third", "/mcp/s", &open.text, 2),
        client("merged", "/mcp", &open.text, 0),
        client("command", "/mcp/local", &open.text, 0),
        client("closed", "/mcp/s", &closed.text, 0),
        client("masked", "/mcp/s", &masked.text, 0),
        { "label": "wrap", "name": EVENT, "modes": MODES, "command": wrap },
    ]);
    let script = events_peer(&json!({ "hooks": hooks, "clients": clients }));
    let mut command = Command::new(&script[0]);
    command.args(&script[1..]).current_dir(&home.0);
    for variable in ["HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"] {
        command.env(variable, home.0.path());
    }
    let mut arrivals = Arrivals {
        clients: Piped::start(&mut command),
        lines: BTreeMap::new(),
    };

    for mode in MODES {
        for label in OPEN {
            let event = arrivals.first_after(label, mode, 0);
            let text = &event["event"]["data"]["text"];
            assert_eq!(*text, format!("card {}", card()), "{event}");
            // A webhook does not pass the gateway, and so keeps the server's own name.
            let is_renamed = label == "merged" && mode != "webhook";
            let prefix = if is_renamed { "s_" } else { "" };
            assert_eq!(event["event"]["name"], format!("{prefix}{EVENT}"));
            if !matches!(label, "command" | "wrap") {
                let (mut event, direct) = arrivals.common_with_direct(label, mode);
                event["event"]["name"] = EVENT.into();
                for key in ["eventId", "name", "timestamp", "data"] {
                    assert_eq!(event["event"][key], direct["event"][key], "{label} {mode}");
                }
            }
        }
        let denied = arrivals.first_after("closed", mode, 0);
        assert_eq!(denied["error"], "Event type not found");
        let line = arrivals.first_after("masked", mode, 0).to_string();
        let expected = if mode == "webhook" {
            "No delivery mode fits"
        } else {
            "[masked card"
        };
        assert!(line.contains(expected) && !line.contains(&card()), "{line}");
    }

    let told = done(nodes[0].gate(), "stop grant open --reason Test");
    let stopped_ms = unix_ms();
    assert!(told.contains("can go on for up to 60 minutes"), "{told}");
    for mode in ["poll", "push"] {
        let control = arrivals.first_after("masked", mode, stopped_ms + 1_000);
        assert!(control["event"].is_object(), "{control}");
        for label in OPEN.into_iter().filter(|label| *label != "wrap") {
            let last_ms = arrivals.of(label, mode).iter().filter_map(emitted_ms).max();
            assert!(last_ms.unwrap() <= stopped_ms, "{label} {mode}");
        }
    }
    // The client has kept its cursor, and so gets what it has missed.
    done(nodes[0].gate(), "resume grant open");
    for mode in ["poll", "push"] {
        let next = arrivals.first_after("first", mode, stopped_ms);
        let direct = arrivals.first_after("direct", mode, stopped_ms);
        assert_eq!(next["event"]["eventId"], direct["event"]["eventId"]);
    }
    server.kill().unwrap();
    server.wait().unwrap();
}
