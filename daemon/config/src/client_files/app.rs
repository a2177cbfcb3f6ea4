//! The shape of an entry. Each client's own shape is read into the one that most clients use, with `command`, `args`, `env`
//! and `url`. The rest of the import works on that, and `App::own_shape` translates the result back.

use super::{
    LOCAL_ENDPOINTS,
    clients::{App, Transports},
    document::members,
};
use crate::environment;
use serde_json::{Map, Value, json};
use std::time::Duration;

/// How long Claude Code lets a call take in all, unless `MCP_TOOL_TIMEOUT` or the entry says otherwise.
const CLAUDE_CODE_CALL_MS: u64 = 100_000_000;

/// The keys of an entry that say how its server is reached. Others, such as tools that the user has switched off, are the
/// client's own and stay.
#[rustfmt::skip]
pub const TRANSPORT_KEYS: &[&str] = &[
    "type", "transport", "transportType", "source",
    "command", "args", "env", "env_vars", "env_keys", "cwd",
    "url", "serverUrl", "httpUrl", "headers", "http_headers", "env_http_headers", "bearer_token", "bearer_token_env_var",
];
/// Gemini CLI prefers the first where an entry has several.
pub const URL_KEYS: [&str; 3] = ["httpUrl", "serverUrl", "url"];

impl App {
    /// An entry of this client in the usual shape.
    pub(crate) fn usual_shape(self, written: &Value) -> Value {
        let Some(written) = written.as_object() else {
            return written.clone();
        };
        let mut entry = Map::new();
        for (key, value) in written {
            match (self, key.as_str(), value) {
                (Self::Opencode, "command", Value::Array(words)) if !words.is_empty() => {
                    entry.insert("command".into(), words[0].clone());
                    entry.insert("args".into(), words[1..].into());
                }
                (Self::Cline, "transport", Value::Object(inner)) => entry.extend(inner.clone()),
                // Amazon Q saves both keys, and leaves the unused one empty.
                (Self::AmazonQ, "command" | "url", _) if *value == "" => {}
                (_, key, _) => {
                    let names = self.client().own_keys.iter().find(|(own, _)| *own == key);
                    entry.insert(names.map_or(key, |names| names.1).into(), value.clone());
                }
            }
        }
        entry.into()
    }

    /// An entry of the usual shape as this client reads it.
    pub(crate) fn own_shape(self, entry: &Value) -> Value {
        let own = members(entry).filter_map(|(key, value)| match (self, key.as_str()) {
            (Self::Opencode, "args") => None,
            (Self::Opencode, "command") => {
                let arguments = entry["args"].as_array().into_iter().flatten();
                Some((
                    "command",
                    [value]
                        .into_iter()
                        .chain(arguments)
                        .cloned()
                        .collect::<Value>(),
                ))
            }
            (_, key) => {
                let names = self
                    .client()
                    .own_keys
                    .iter()
                    .find(|(_, usual)| *usual == key);
                Some((names.map_or(key, |names| names.0), value.clone()))
            }
        });
        own.collect()
    }

    /// The `transport` of an entry with a URL, if this client tries no other.
    pub fn transport(self, entry: &Value) -> Option<&'static str> {
        match (self.client().transports, declared_type(entry)) {
            (Transports::Both, _) => None,
            (Transports::StreamableHttp, _) => Some("http"),
            _ if entry["httpUrl"].is_string() => Some("http"),
            (_, Some("sse")) => Some("sse"),
            (_, Some(name)) if name.to_ascii_lowercase().ends_with("http") => Some("http"),
            _ => None,
        }
    }

    /// How long this client waits for a call, if that is known. The error is the key of a timeout that is no number.
    pub fn timeout(self, entry: &Value) -> Result<Option<Duration>, &'static str> {
        let client = self.client();
        let Some((key, in_a_second)) = client.timeout_key.filter(|(key, _)| !entry[key].is_null())
        else {
            return Ok(client.timeout_seconds.map(Duration::from_secs));
        };
        let number = entry[key]
            .as_f64()
            .or_else(|| entry[key].as_str()?.trim().parse().ok());
        let timeout =
            number.and_then(|number| Duration::try_from_secs_f64(number / in_a_second).ok());
        timeout.map(Some).ok_or(key)
    }

    /// The entry for a server of the gateway, with the client's own settings of the `former` one. `program` is this
    /// program's path.
    pub fn entry(
        self,
        is_assumed: bool,
        former: &Value,
        server: &str,
        token: &str,
        program: &str,
    ) -> Value {
        let client = self.client();
        let mut entry = client
            .http_type
            .map_or(json!({}), |name| json!({ "type": name }));
        match client.http_keys {
            Some((url, headers)) => {
                entry[url] = format!("{LOCAL_ENDPOINTS}/{server}").into();
                entry[headers] = json!({ "Authorization": format!("Bearer {token}") });
            }
            None => {
                let env = json!({ "TOLLGATE_TOKEN": token, "TOLLGATE_URL": LOCAL_ENDPOINTS });
                entry = json!({ "command": program, "args": ["connect", server], "env": env });
            }
        }
        match self {
            // Goose needs this key for a URL, and not for a command.
            Self::Goose => entry["description"] = "".into(),
            // Without this key Claude Code gives up far sooner at a URL than with a command. Another client may reject it.
            Self::ClaudeCode | Self::ClaudePlugin
                if !is_assumed && !former["command"].is_null() =>
            {
                let own = environment("MCP_TOOL_TIMEOUT").and_then(|text| text.parse().ok());
                entry["timeout"] = own.unwrap_or(CLAUDE_CODE_CALL_MS).into();
            }
            _ => {}
        }
        for (key, value) in
            members(former).filter(|(key, _)| !TRANSPORT_KEYS.contains(&key.as_str()))
        {
            entry[key] = value.clone();
        }
        entry
    }
}

pub(crate) fn declared_type(entry: &Value) -> Option<&str> {
    entry["type"].as_str().or(entry["transport"].as_str())
}

/// Whether an entry leads through Tollgate already.
pub(crate) fn is_imported(entry: &Value) -> bool {
    let is_local = |url: &str| url.starts_with(LOCAL_ENDPOINTS);
    matches!(own_command(entry), Some("wrap" | "connect"))
        || url(entry).is_some_and(is_local)
        || bearer(entry).is_some_and(is_gateways_token)
}

/// Whether an entry starts `tollgate connect` with a URL that nothing shows to be a gateway's.
pub fn connects_elsewhere(entry: &Value) -> bool {
    let mut words = command(entry)
        .1
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    own_command(entry) == Some("connect")
        && words.any(|word| word.contains("://") && !word.starts_with(LOCAL_ENDPOINTS))
        && !token(entry).is_some_and(is_gateways_token)
}

/// The keys of other vendors begin with `tg_` too, so the whole form counts.
fn is_gateways_token(token: &str) -> bool {
    proto::grant::is_token_shaped(token.trim().as_bytes())
}

pub fn is_wrapped(entry: &Value) -> bool {
    own_command(entry) == Some("wrap")
}

/// The gateway's name for the server of an imported entry.
pub fn endpoint(entry: &Value) -> Option<&str> {
    let target = match own_command(entry) {
        Some("connect") => entry["args"][1].as_str(),
        _ => url(entry).filter(|_| is_imported(entry)),
    };
    target?.trim_end_matches('/').rsplit('/').next()
}

/// The token of an imported entry.
pub fn token(entry: &Value) -> Option<&str> {
    bearer(entry).or(entry["env"]["TOLLGATE_TOKEN"].as_str())
}

pub fn url(entry: &Value) -> Option<&str> {
    URL_KEYS.iter().find_map(|key| entry[key].as_str())
}

fn bearer(entry: &Value) -> Option<&str> {
    let mut keys = ["headers", "http_headers"].iter();
    let header = keys.find_map(|key| entry[key]["Authorization"].as_str());
    header?.strip_prefix("Bearer ")
}

/// The command of Tollgate that an entry starts.
fn own_command(entry: &Value) -> Option<&str> {
    let (program, arguments) = command(entry);
    let program = program.as_str()?.rsplit(['/', '\\']).next()?;
    let first = arguments[0].as_str();
    first.filter(|_| program.starts_with("tollgate"))
}

/// An entry's program and arguments. Earlier versions of Zed have them in a mapping of their own.
pub fn command(entry: &Value) -> (&Value, &Value) {
    match &entry["command"] {
        inner @ Value::Object(_) => (&inner["path"], &inner["args"]),
        program => (program, &entry["args"]),
    }
}

pub fn arguments_mut(entry: &mut Value) -> Option<&mut Vec<Value>> {
    let is_inner = entry["command"].is_object();
    let pointer = if is_inner { "/command/args" } else { "/args" };
    entry.pointer_mut(pointer)?.as_array_mut()
}
