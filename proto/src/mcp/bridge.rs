//! Translates single messages between the eras (docs/src/protocol.md#the-bridge). Messages, ids, tokens and answers are valid JSON text.
//! Arguments and the content of results keep their bytes.

use super::{
    Capabilities, Description, META_CAPABILITIES, META_VERSION, MODERN,
    capabilities::{META_SERVER, own_info},
};
use crate::scan::{self, Envelope, Object};
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::LazyLock};

/// What the keys of `_meta` begin with that MCP defines.
const META_PREFIX: &str = "io.modelcontextprotocol/";
const META_CLIENT: &str = "io.modelcontextprotocol/clientInfo";
const META_LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
pub const META_SUBSCRIPTION: &str = "io.modelcontextprotocol/subscriptionId";
pub const ACKNOWLEDGED: &str = "notifications/subscriptions/acknowledged";

/// A server's capability, the key by which a client listens for changes of that list, and the notification.
pub const LIST_CHANGES: [(&str, &str, &str); 3] = [
    (
        "tools",
        "toolsListChanged",
        "notifications/tools/list_changed",
    ),
    (
        "prompts",
        "promptsListChanged",
        "notifications/prompts/list_changed",
    ),
    (
        "resources",
        "resourcesListChanged",
        "notifications/resources/list_changed",
    ),
];

/// The key of a Legacy server's request in `inputRequests`.
pub const QUESTION: &str = "r1";

const ERROR_BYTES_MAX: usize = 64 << 10;

const LEVELS: [&str; 8] = [
    "debug",
    "info",
    "notice",
    "warning",
    "error",
    "critical",
    "alert",
    "emergency",
];

/// The severity of a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogLevel(usize);

impl LogLevel {
    pub const INFO: Self = Self(1);

    pub fn named(name: &str) -> Option<Self> {
        LEVELS.iter().position(|level| *level == name).map(Self)
    }

    /// The level from which a Modern request wants messages.
    pub fn of(request: &Envelope<'_>) -> Option<Self> {
        Self::named(&request.param("_meta")?.get(META_LOG_LEVEL)?.as_str()?)
    }
}

/// Whether a server may ask the client something before it answers a request with this method.
pub fn may_ask(method: &str) -> bool {
    matches!(
        method,
        "tools/call" | "prompts/get" | "resources/read" | "tasks/result"
    )
}

/// A request with translated parameters, under another id, which is also its progress token.
pub fn with_id(request: &[u8], id: &[u8], translate: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    Object::edited_valid(request, |request| {
        request.set("id", id);
        request.edit("params", |params| {
            params.edit("_meta", |meta| {
                if meta.get("progressToken").is_some() {
                    meta.set("progressToken", id);
                }
            });
            translate(params);
        });
    })
}

/// A message with other parameters.
pub fn with_params(message: &[u8], change: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
    Object::edited_valid(message, |message| message.edit("params", change))
}

/// Parameters for a Legacy server on a shared connection. `has_tasks`: their client can fetch the result of a task.
pub fn make_legacy(params: &mut Object<'_>, has_tasks: bool) {
    params.retain(|key| match key {
        "task" => has_tasks,
        key => !matches!(key, "inputResponses" | "requestState"),
    });
    params.edit("_meta", |meta| {
        meta.retain(|key| !key.starts_with(META_PREFIX))
    });
}

/// A Legacy request's parameters for a Modern server.
pub fn make_modern(params: &mut Object<'_>, capabilities: &Capabilities, level: Option<LogLevel>) {
    static CLIENT: LazyLock<String> = LazyLock::new(|| own_info().to_string());
    params.remove("task");
    params.edit("_meta", |meta| {
        meta.set_text(META_VERSION, MODERN[0]);
        meta.set(META_CAPABILITIES, capabilities.to_json().to_string());
        meta.set(META_CLIENT, CLIENT.as_bytes());
        if let Some(level) = level {
            meta.set_text(META_LOG_LEVEL, LEVELS[level.0]);
        }
    });
}

/// A Legacy request for a Modern server.
pub fn modern_request(
    request: &[u8],
    capabilities: Capabilities,
    level: Option<LogLevel>,
) -> Vec<u8> {
    with_params(request, |params| make_modern(params, &capabilities, level))
}

/// A Legacy server's response to a request with this method, for a Modern client.
pub fn modern_response(response: &[u8], method: &str, server: &Description) -> Vec<u8> {
    Object::edited_valid(response, |response| {
        if response.get("result").is_some() {
            return response.edit("result", |result| {
                result.set_text("resultType", "complete");
                if method.ends_with("/list") || method == "resources/read" {
                    result.set("ttlMs", "0");
                    result.set_text("cacheScope", "private");
                }
                result.edit("_meta", |meta| {
                    meta.set(META_SERVER, server.info.to_string())
                });
            });
        }
        let error = error_of(response);
        match (
            error["code"].as_i64(),
            error["data"]["elicitations"].as_array(),
        ) {
            (Some(-32042), Some(pages)) if may_ask(method) && !pages.is_empty() => {
                let mut questions = Object::default();
                for (at, params) in pages.iter().take(QUESTIONS_MAX).enumerate() {
                    let request = json!({ "method": "elicitation/create", "params": params });
                    questions.set(
                        &format!("r{}", at + 1),
                        modern_question(request.to_string().as_bytes()),
                    );
                }
                response.remove("error");
                response.set("result", input_required(&questions, None));
            }
            (Some(-32002), _) => response.edit("error", |error| error.set("code", "-32602")),
            (Some(code @ -32099..=-32020), _) => as_internal_error(response, code),
            _ => {}
        }
    })
}

/// A Modern server's response for a Legacy client.
pub fn legacy_response(response: &[u8]) -> Vec<u8> {
    Object::edited_valid(response, |response| {
        response.edit("result", |result| {
            if result
                .get("structuredContent")
                .is_some_and(|json| !json.starts_with(b"{"))
            {
                result.remove("structuredContent");
            }
            if let Some(tools) = result.get("tools").filter(|json| json.starts_with(b"[")) {
                let mut list = vec![b'['];
                for (at, tool) in scan::Value::new(tools).elements().enumerate() {
                    list.extend(
                        (at > 0)
                            .then_some(b',')
                            .into_iter()
                            .chain(legacy_tool(tool.raw())),
                    );
                }
                list.push(b']');
                result.set("tools", list);
            }
        });
        if response.get("error").is_none() {
            return;
        }
        let error = error_of(response);
        if let Some(code @ -32022..=-32020) = error["code"].as_i64() {
            as_internal_error(response, code);
        }
        if let Some(lacking) = error["data"].get("requiredCapabilities") {
            let message =
                format!("The server needs capabilities that this client lacks: {lacking}");
            response.edit("error", |error| error.set_text("message", &message));
        }
    })
}

/// Of a large error only the code is read.
fn error_of(response: &Object<'_>) -> Value {
    let read = |json: Option<&[u8]>| {
        serde_json::from_slice::<Value>(json.filter(|json| json.len() <= ERROR_BYTES_MAX)?).ok()
    };
    read(response.get("error"))
        .unwrap_or_else(|| json!({ "code": read(response.child("error").get("code")) }))
}

/// A tool for a Legacy client, which would reject the whole list for an output that is no object.
pub fn legacy_tool(tool: &[u8]) -> Vec<u8> {
    Object::edited_valid(tool, |tool| {
        if tool.child("outputSchema").text("type").as_deref() != Some("object") {
            tool.remove("outputSchema");
        }
    })
}

/// For a code that means something else in the client's era.
fn as_internal_error(response: &mut Object<'_>, code: i64) {
    response.edit("error", |error| {
        error.set("code", "-32603");
        error.edit("data", |data| data.set("code", code.to_string()));
    });
}

/// Most questions that are translated of one response.
pub const QUESTIONS_MAX: usize = 64;

/// A Legacy server's request as an entry of `inputRequests`.
pub fn modern_question(request: &[u8]) -> Vec<u8> {
    Object::edited_valid(request, |request| {
        request.retain(|key| matches!(key, "method" | "params"));
        request.edit("params", |params| params.remove("elicitationId"));
    })
}

/// A server's request, or an entry of `inputRequests`, as a request to a Legacy client.
pub fn legacy_question(question: &[u8], id: &str) -> Vec<u8> {
    Object::edited_valid(question, |request| {
        request.retain(|key| matches!(key, "method" | "params"));
        request.set_text("jsonrpc", "2.0");
        request.set_text("id", id);
        request.edit("params", |params| {
            if params.get("url").is_some() && params.get("elicitationId").is_none() {
                params.set_text("elicitationId", id);
            }
        });
    })
}

/// The result that asks a Modern client.
pub fn input_required(questions: &Object<'_>, state: Option<&str>) -> Vec<u8> {
    let mut result = Object::default();
    result.set_text("resultType", "input_required");
    result.set("inputRequests", questions.to_json());
    if let Some(state) = state {
        result.set_text("requestState", state);
    }
    result.to_json()
}

/// Puts the server's name before the messages for people in a request or in the `inputRequests` of a response.
pub fn with_asker(message: &[u8], server: &str) -> Vec<u8> {
    let name = |question: &mut Object<'_>| {
        question.edit("params", |params| {
            if let Some(rest) = params
                .get("message")
                .and_then(|text| text.strip_prefix(b"\""))
            {
                // A server's name needs no escapes.
                params.set("message", [b"\"", server.as_bytes(), b": ", rest].concat());
            }
        });
    };
    Object::edited_valid(message, |message| {
        name(message);
        message.edit("result", |result| {
            result.edit("inputRequests", |questions| {
                let mut named = Object::default();
                for (key, question) in questions.members().take(QUESTIONS_MAX) {
                    named.set(key, Object::edited_valid(question, name));
                }
                *questions = named;
            });
        });
    })
}

/// A notification for the subscription with this id; without one, for a session's stream.
pub fn for_subscription(notification: &[u8], id: Option<&[u8]>) -> Vec<u8> {
    with_params(notification, |params| {
        params.edit("_meta", |meta| match id {
            Some(id) => meta.set(META_SUBSCRIPTION, id),
            None => meta.remove(META_SUBSCRIPTION),
        });
    })
}

/// The URIs in `resourceSubscriptions` that the gateway listens for. The acknowledgement lists them.
pub fn resources(uris: Option<scan::Value<'_>>) -> BTreeSet<String> {
    const RESOURCES_MAX: usize = 256;
    const URI_BYTES_MAX: usize = 2 << 10;
    let uris = uris
        .iter()
        .flat_map(scan::Value::elements)
        .filter_map(|uri| uri.as_str());
    uris.filter(|uri| uri.len() <= URI_BYTES_MAX)
        .take(RESOURCES_MAX)
        .map(String::from)
        .collect()
}

/// Whether an update of this URI concerns a subscription. A server may name a part of the resource that was subscribed to.
pub fn is_within(updated: &str, subscribed: &str) -> bool {
    updated.strip_prefix(subscribed).is_some_and(|rest| {
        rest.is_empty() || subscribed.ends_with('/') || rest.starts_with(['/', '?', '#'])
    })
}

/// The parameters of `subscriptions/listen` for what a session's stream carries.
pub fn all_list_changes() -> Value {
    json!({ "notifications": Value::from_iter(LIST_CHANGES.map(|(_, key, _)| (key, true))) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(translate: impl Fn(&[u8]) -> Vec<u8>, before: Value, after: Value) {
        let translated = translate(before.to_string().as_bytes());
        assert_eq!(serde_json::from_slice::<Value>(&translated).unwrap(), after);
    }

    #[test]
    fn requests_lose_what_belongs_to_their_era_and_their_client() {
        let meta = json!({ META_VERSION: MODERN[0], "progressToken": 7, "trace": "t" });
        check(
            |request| with_id(request, b"\"own\"", |params| make_legacy(params, false)),
            json!({ "id": 1, "params": { "name": "a", "task": {}, "inputResponses": {}, "_meta": meta } }),
            json!({ "id": "own", "params": { "name": "a", "_meta": { "progressToken": "own", "trace": "t" } } }),
        );
        let meta = json!({
            META_VERSION: MODERN[0], META_CAPABILITIES: { "elicitation": { "url": {} } }, META_CLIENT: own_info(),
            META_LOG_LEVEL: "info",
        });
        check(
            |request| {
                modern_request(
                    request,
                    Capabilities {
                        bits: 0b10_1000,
                        extensions: None,
                    },
                    Some(LogLevel::INFO),
                )
            },
            json!({ "id": 1 }),
            json!({ "id": 1, "params": { "_meta": meta } }),
        );
    }

    #[test]
    fn responses_get_the_members_and_codes_of_the_clients_era() {
        let server = Description::of(&json!({ "serverInfo": { "name": "s" } }));
        let modern = |response: &[u8]| modern_response(response, "resources/read", &server);
        let error = |code: i64| json!({ "error": { "code": code } });
        let internal = |code: i64| json!({ "error": { "code": -32603, "data": { "code": code } } });
        let result = json!({
            "resultType": "complete", "ttlMs": 0, "cacheScope": "private", "_meta": { META_SERVER: { "name": "s" } },
        });
        check(modern, json!({ "result": {} }), json!({ "result": result }));
        check(modern, error(-32002), error(-32602));
        check(modern, error(-32021), internal(-32021));
        check(modern, error(-32001), error(-32001));
        check(legacy_response, error(-32020), internal(-32020));
        check(legacy_response, error(-32602), error(-32602));
        let tools = json!([{ "outputSchema": { "type": "array" } }, { "outputSchema": { "type": "object" } }]);
        check(
            legacy_response,
            json!({ "result": { "tools": tools, "structuredContent": [] } }),
            json!({ "result": { "tools": [{}, tools[1]] } }),
        );
        let twice = with_asker(br#"{"params":{"message":0,"message":"t: Token?"}}"#, "s");
        assert_eq!(twice, br#"{"params":{"message":"s: t: Token?"}}"#);
        let page = json!({ "mode": "url", "message": "Sign in", "elicitationId": "e" });
        let question = json!({ "method": "elicitation/create", "params": { "mode": "url", "message": "s: Sign in" } });
        check(
            |response| with_asker(&modern(response), "s"),
            json!({ "error": { "code": -32042, "data": { "elicitations": [page] } } }),
            json!({ "result": { "resultType": "input_required", "inputRequests": { "r1": question } } }),
        );
    }
}
