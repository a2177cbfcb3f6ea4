//! Keeps the ids of a server's questions and events apart from those of the session that it has lost.
//!
//! The gateway replaces a lost session without ending its client's. The new session numbers its questions and events from the
//! start again, so a late answer would be taken for that to another question. Ids therefore carry the [`Generation`] of the
//! session that chose them, and what comes back with another one is not passed on.

use crate::{scan::Object, tagged_id};
use proto_ledger::digest::Digest;

/// Begins the ids of events on a session's own stream. That stream outlasts a lost session, and the stream of a call does not.
pub const OWN_STREAM: &str = "own~";

/// Names one of the sessions that a server has had for the same client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Generation(pub u32);

impl Generation {
    /// That of a session at an HTTP server. Every node finds the same.
    pub fn of_session(id: &str) -> Self {
        Self(Digest::new("generation").bytes(id.as_bytes()).finish() as u32)
    }

    /// A request of the server, or its cancellation, as the client gets it. `None`: the message is neither.
    pub fn mark_question(self, message: &[u8], method: &str) -> Option<Vec<u8>> {
        let mark = |object: &mut Object<'_>, key: &str| {
            if let Some(id) = object.get(key).map(|id| tagged_id::tagged(id, self.0)) {
                object.set(key, id);
            }
        };
        match method {
            "notifications/cancelled" => Object::changed(message, |message| {
                message.edit("params", |params| mark(params, "requestId"))
            }),
            _ if crate::mcp::Method::of(method).is_notification() => None,
            _ => Object::changed(message, |message| mark(message, "id")),
        }
    }

    /// Whether a response with this id, as JSON text, answers a question of this session.
    pub fn has_asked(self, id: &[u8]) -> bool {
        tagged_id::untagged(id).is_some_and(|own| tagged_id::tagged(&own, self.0) == id)
    }

    /// The id of an event for the client. An empty id stays so: it tells the client to forget the last one.
    pub fn mark_event(self, id: &str) -> String {
        match id.is_empty() {
            true => String::new(),
            false => format!("{:08x}.{id}", self.0),
        }
    }

    /// The server's own id of an event. `None`: another session has sent that event.
    pub fn own_event(self, id: &str) -> Option<&str> {
        id.strip_prefix(&format!("{:08x}.", self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_the_session_that_has_asked_takes_the_answer() {
        for id in [json!(0), json!(-3), json!(1u64 << 40), json!("a\"é")] {
            let marked = |message: Value| -> Value {
                let marked = Generation(1).mark_question(
                    message.to_string().as_bytes(),
                    message["method"].as_str().unwrap(),
                );
                serde_json::from_slice(&marked.unwrap()).unwrap()
            };
            let asked = marked(json!({ "id": id, "method": "roots/list" }))["id"].to_string();
            let cancelled = marked(
                json!({ "method": "notifications/cancelled", "params": { "requestId": id } }),
            );
            assert_eq!(cancelled["params"]["requestId"].to_string(), asked);
            assert!(Generation(1).has_asked(asked.as_bytes()));
            assert!(!Generation(2).has_asked(asked.as_bytes()));
            assert!(!Generation(1).has_asked(id.to_string().as_bytes()));
        }
    }

    #[test]
    fn only_the_session_that_has_sent_an_event_resumes_after_it() {
        let id = Generation(1).mark_event("7.x");
        assert_eq!(Generation(1).own_event(&id), Some("7.x"));
        assert_eq!(Generation(2).own_event(&id), None);
        assert_eq!(Generation(1).own_event("7.x"), None);
    }
}
