//! A server that can lose its session.

use crate::{
    hang,
    played::{Played, played},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

const EVENTS: &str = "200 OK\r\ncontent-type: text/event-stream";

#[derive(Default)]
pub struct Seen {
    /// The session that has called last.
    pub session: Option<usize>,
    pub lost: Option<usize>,
    pub answers: Vec<Value>,
    pub last_events: Vec<Option<String>>,
}

/// Each call asks question 0 in event 7. The stream of the session that has called has event 8, a change of a resource.
pub fn server() -> (Played, Arc<Mutex<Seen>>) {
    let shared = Arc::new(Mutex::new(Seen::default()));
    let seen = shared.clone();
    let server = played(false, move |asked| {
        let mut seen = seen.lock().unwrap();
        match asked.method {
            _ if asked.session == seen.lost => asked.raw("404 Not Found", ""),
            "GET" if asked.head.starts_with("post") => {
                seen.answers
                    .push(json!([asked.message["id"], asked.message["result"]]));
                asked.raw("202 Accepted", "");
            }
            "GET" if asked.session == seen.session => {
                let last = asked
                    .head
                    .lines()
                    .find_map(|line| line.strip_prefix("last-event-id: "));
                seen.last_events.push(last.map(Into::into));
                let note = |method| json!({ "jsonrpc": "2.0", "method": method, "params": { "uri": "a:b" } });
                let (updated, other) = (
                    note("notifications/resources/updated"),
                    note("notifications/acme"),
                );
                asked.raw(
                    EVENTS,
                    &format!("data: {updated}\n\nid: 8\ndata: {other}\n\n"),
                );
            }
            "tools/call" if asked.params["name"] == "hang" => {
                drop(seen);
                hang();
            }
            "tools/call" => {
                seen.session = asked.session;
                let question = json!({ "jsonrpc": "2.0", "id": 0, "method": "elicitation/create", "params": { "message": "Sure?" } });
                asked.raw(EVENTS, &format!("id: 7\ndata: {question}\n\n"));
            }
            _ => asked.error(-32601),
        }
    });
    (server, shared)
}
