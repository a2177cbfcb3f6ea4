//! What clients and servers say about themselves, in the form of either era.

use super::{META_CAPABILITIES, MODERN};
use crate::scan::{self, Envelope};
use serde_json::{Value, json};

pub(super) const META_SERVER: &str = "io.modelcontextprotocol/serverInfo";

/// The path of each bit. Session ids contain the bits, so their order is fixed.
const PATHS: [&[&str]; 8] = [
    &["sampling"],
    &["sampling", "context"],
    &["sampling", "tools"],
    &["elicitation"],
    &["elicitation", "form"],
    &["elicitation", "url"],
    &["roots"],
    &["roots", "listChanged"],
];

/// The requests of servers that a client can answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(pub u8);

impl Capabilities {
    /// Those of an `initialize` or of a Modern request.
    pub fn of(request: &Envelope<'_>) -> Self {
        let declared = match request.method {
            "initialize" => request.param("capabilities"),
            _ => (request.param("_meta")).and_then(|meta| meta.get(META_CAPABILITIES)),
        };
        let declared = declared.filter(|declared| declared.raw() != b"{}");
        let has = |path: &[&str]| {
            let found = path
                .iter()
                .try_fold(declared?, |value: scan::Value<'_>, key| value.get(key))?;
            Some(!matches!(found.raw(), b"null" | b"false"))
        };
        let bits = PATHS
            .iter()
            .enumerate()
            .filter(|(_, path)| has(path) == Some(true));
        Self(bits.map(|(bit, _)| 1 << bit).sum())
    }

    fn paths(self) -> impl Iterator<Item = &'static [&'static str]> {
        let paths = PATHS.into_iter().enumerate();
        paths.filter_map(move |(bit, path)| (self.0 >> bit & 1 == 1).then_some(path))
    }

    /// For a connection that several clients share: a server would keep the roots of one for all.
    pub fn without_roots(self) -> Self {
        Self(self.0 & 0b11_1111)
    }

    /// Whether the client answers requests with this method.
    pub fn answers(self, method: &str) -> bool {
        let needed = match method {
            "sampling/createMessage" => "sampling",
            "elicitation/create" => "elicitation",
            "roots/list" => "roots",
            _ => return false,
        };
        self.paths().any(|path| path == [needed])
    }

    pub fn to_json(self) -> Value {
        let mut declared = json!({});
        for path in self.paths() {
            *path
                .iter()
                .fold(&mut declared, |value, key| &mut value[key]) = match path {
                [_, "listChanged"] => json!(true),
                _ => json!({}),
            };
        }
        declared
    }
}

/// A server as it describes itself, without the capabilities that cannot be translated.
#[derive(Clone, Debug, PartialEq)]
pub struct Description {
    pub capabilities: Value,
    /// Its name and version.
    pub info: Value,
    pub instructions: Option<String>,
}

impl Description {
    /// From the result of `initialize` or `server/discover`.
    pub fn of(result: &Value) -> Self {
        let mut capabilities = json!({});
        for key in ["tools", "prompts", "resources", "completions", "logging"] {
            if result["capabilities"][key].is_object() {
                capabilities[key] = result["capabilities"][key].clone();
            }
        }
        let info = [&result["serverInfo"], &result["_meta"][META_SERVER]];
        let info = info.into_iter().find(|info| info.is_object());
        Self {
            capabilities,
            info: info.cloned().unwrap_or_else(own_info),
            instructions: result["instructions"].as_str().map(str::to_owned),
        }
    }

    /// The result of `initialize`, for a session that has no connection of its own and so no subscriptions.
    pub fn initialized(&self, version: &str) -> Value {
        let mut result =
            self.result(json!({ "protocolVersion": version, "serverInfo": self.info }));
        if let Some(Value::Object(resources)) = result["capabilities"].get_mut("resources") {
            resources.remove("subscribe");
        }
        result
    }

    /// The result of `server/discover`.
    pub fn discovered(&self) -> Value {
        self.result(json!({
            "resultType": "complete", "supportedVersions": MODERN, "ttlMs": 0, "cacheScope": "private",
            "_meta": { META_SERVER: self.info },
        }))
    }

    fn result(&self, mut result: Value) -> Value {
        result["capabilities"] = self.capabilities.clone();
        if let Some(instructions) = &self.instructions {
            result["instructions"] = json!(instructions);
        }
        result
    }
}

/// The gateway's name and version, as a client and as a server.
pub fn own_info() -> Value {
    json!({ "name": "tollgate", "version": env!("CARGO_PKG_VERSION") })
}
