//! What a client hears in the place of a server that its user has not connected: one tool, and the way to the link.

use proto::{
    mcp::{
        self, Capabilities, Description, Era,
        bridge::{self, ACKNOWLEDGED, LIST_CHANGES},
    },
    scan::{Bounds, Envelope, Object, Refusal, splice},
};
use serde_json::{Value, json};

/// The one tool, and the key of the question to a client of 2026-07-28.
pub const CONNECT: &str = "connect";
/// The `requestState` of that question. It proves nothing: it only says that the answer is not for the server.
const STATE: &str = "dev.tollgate/connect";
/// The error of 2025-11-25 that asks a client to open a URL.
const URL_ELICITATION_REQUIRED: i64 = -32042;
const NOT_CONNECTED: i64 = -32000;

/// What the user is asked to do.
pub struct Invitation {
    /// A sentence for the user, which does not contain the link.
    pub message: String,
    /// `None`: only an operator can do it.
    pub link: Option<String>,
}

impl Invitation {
    pub fn text(&self) -> String {
        match &self.link {
            Some(link) => format!(
                "[NOT CONNECTED] {} Nothing was executed. Ask the user to open this link, then call again: {link}",
                self.message
            ),
            None => format!("[NOT CONNECTED] {} Nothing was executed.", self.message),
        }
    }

    /// The response to any request but `initialize` and `subscriptions/listen`, and whether it refuses something.
    pub fn respond(
        &self,
        id: &[u8],
        method: &str,
        era: Era,
        client: &Capabilities,
    ) -> (Vec<u8>, bool) {
        let listed = |key: &str, entries: Value| {
            let mut list = json!({ key: entries });
            if era == Era::Modern {
                (list["ttlMs"], list["cacheScope"]) = (json!(0), json!("private"));
            }
            (result(id, list, era), false)
        };
        let opens_urls = client.to_json()["elicitation"]["url"].is_object();
        let response = match (method, self.link.as_ref().filter(|_| opens_urls), era) {
            ("server/discover", ..) => return (result(id, description().discovered(), era), false),
            ("ping" | "logging/setLevel", ..) => return (result(id, json!({}), era), false),
            ("tools/list", ..) => return listed("tools", json!([self.tool()])),
            _ if let Some(key) = mcp::Method::of(method).list_key() => {
                return listed(key, json!([]));
            }
            (_, Some(url), Era::Modern) if bridge::may_ask(method) => {
                let params = json!({ "mode": "url", "url": url, "message": self.message });
                let asking = json!({
                    "resultType": "input_required", "requestState": STATE,
                    "inputRequests": { CONNECT: { "method": "elicitation/create", "params": params } },
                });
                mcp::result(id, asking.to_string())
            }
            (_, Some(url), Era::Legacy) => {
                let name = daemon_base::clock::request_id().to_string();
                let one = json!({ "mode": "url", "elicitationId": name, "url": url, "message": self.message });
                let data = json!({ "elicitations": [one] }).to_string();
                mcp::error(
                    Some(id),
                    URL_ELICITATION_REQUIRED,
                    &self.text(),
                    Some(&data),
                )
            }
            ("tools/call", ..) => tool_result(id, &self.text(), true, era),
            _ => mcp::error(Some(id), NOT_CONNECTED, &self.text(), None),
        };
        (response, true)
    }

    /// The response to a call of the one tool once its work is done.
    pub fn connected(&self, id: &[u8], era: Era) -> Vec<u8> {
        let mut text = "Connected. List the tools again to see the server's own.".to_owned();
        if let Some(link) = &self.link {
            text += &format!(
                " If they do not appear, the server refuses the user, who can connect again at {link}"
            );
        }
        tool_result(id, &text, false, era)
    }

    fn tool(&self) -> Value {
        let description = format!(
            "{} Call this to get the link for the user. The server's own tools appear afterwards.",
            self.message
        );
        json!({
            "name": CONNECT, "description": description, "inputSchema": { "type": "object", "properties": {} },
            "annotations": { "readOnlyHint": true },
        })
    }
}

/// It announces every kind of list, since the server's own are not known yet.
pub fn description() -> Description {
    let changing = LIST_CHANGES.map(|(kind, ..)| (kind, json!({ "listChanged": true })));
    Description {
        capabilities: Value::from_iter(changing),
        info: mcp::own_info(),
        is_gateway: true,
        instructions: None,
    }
}

/// Whether the user has agreed to open the link; `None`: the request does not answer that question.
pub fn answer(request: &Envelope<'_>) -> Option<bool> {
    let state = request
        .request_state
        .then(|| request.param("requestState")?.as_str());
    let action = || {
        request
            .param("inputResponses")?
            .get(CONNECT)?
            .get("action")?
            .as_str()
    };
    (state?? == STATE).then(|| action().as_deref() == Some("accept"))
}

/// The request without that answer, which is not for the server; `None`: it has none.
pub fn without_answer(request: &Envelope<'_>, bounds: &Bounds) -> Option<Result<Vec<u8>, Refusal>> {
    answer(request)?;
    splice::without(request, &[&["requestState"], &["inputResponses"]], bounds)
}

/// The messages of a stream that waits for the connection.
pub struct Subscription {
    /// That of the request, JSON text.
    pub id: Option<Vec<u8>>,
    /// At the beginning.
    pub acknowledged: Option<Vec<u8>>,
    /// Once the server is connected.
    pub changed: Vec<Vec<u8>>,
}

impl Subscription {
    /// `request` is a `subscriptions/listen`; `None`: it is a session's stream.
    pub fn of(request: Option<&[u8]>) -> Self {
        let request = request.and_then(Object::read);
        let id = request.as_ref().and_then(|request| request.get("id"));
        let is_wanted = |key| {
            (request.as_ref()).is_none_or(|request| {
                request.child("params").child("notifications").get(key) == Some(b"true")
            })
        };
        let wanted: Vec<_> = LIST_CHANGES
            .into_iter()
            .filter(|(_, key, _)| is_wanted(key))
            .collect();
        let notification = |method: &str, params: Value| {
            bridge::for_subscription(&mcp::notification(method, &params), id)
        };
        let keys = Value::from_iter(wanted.iter().map(|(_, key, _)| (*key, true)));
        Self {
            acknowledged: id.map(|_| notification(ACKNOWLEDGED, json!({ "notifications": keys }))),
            changed: wanted
                .iter()
                .map(|(.., method)| notification(method, json!({})))
                .collect(),
            id: id.map(<[u8]>::to_vec),
        }
    }
}

fn tool_result(id: &[u8], text: &str, is_error: bool, era: Era) -> Vec<u8> {
    let content = json!({ "content": [{ "type": "text", "text": text }], "isError": is_error });
    result(id, content, era)
}

fn result(id: &[u8], mut result: Value, era: Era) -> Vec<u8> {
    if era == Era::Modern {
        result["resultType"] = "complete".into();
    }
    mcp::result(id, result.to_string())
}
