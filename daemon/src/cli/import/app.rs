//! The MCP clients whose files can be imported: where each starts its commands, and how it names an endpoint.

use crate::cli::LOCAL_ENDPOINTS;
use serde_json::{Value, json};
use std::{path::Path, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum App {
    ClaudeCode,
    ClaudeDesktop,
    Codex,
    Cursor,
    Gemini,
    Vscode,
    Windsurf,
    Zed,
}

/// The keys of an entry that say how its server is reached. Others, such as tools that the user has switched off, are the
/// client's own and stay.
#[rustfmt::skip]
pub(super) const TRANSPORT_KEYS: &[&str] = &[
    "type", "transport", "source",
    "command", "args", "env", "env_vars", "cwd",
    "url", "serverUrl", "httpUrl", "headers", "http_headers", "env_http_headers", "bearer_token", "bearer_token_env_var",
];
/// Gemini CLI prefers the first where an entry has several.
pub(super) const URL_KEYS: [&str; 3] = ["httpUrl", "serverUrl", "url"];
/// The folders in which clients keep their files, in a project and in the home folder.
const OWN_FOLDERS: [&str; 5] = [".vscode", ".cursor", ".gemini", ".zed", ".codex"];

impl App {
    /// By the absolute path of its file, if that tells.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let folder = path.parent().and_then(Path::file_name).unwrap_or_default();
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let is_for = |name: &str| {
            folder.to_string_lossy().trim_start_matches('.') == name
                || file.split(['.', '-', '_']).any(|word| word == name)
        };
        let named = [
            ("cursor", Self::Cursor),
            ("gemini", Self::Gemini),
            ("vscode", Self::Vscode),
            ("zed", Self::Zed),
        ];
        match &*file {
            // A project may have any name.
            ".mcp.json" | ".claude.json" => None,
            "mcp_config.json" => Some(Self::Windsurf),
            file if file.ends_with("claude_desktop_config.json") => Some(Self::ClaudeDesktop),
            file if file.to_ascii_lowercase().ends_with(".toml") => Some(Self::Codex),
            _ => named.iter().find(|(name, _)| is_for(name)).map(|row| row.1),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ClaudeCode => "Claude Code",
            Self::ClaudeDesktop => "Claude Desktop",
            Self::Codex => "Codex",
            Self::Cursor => "Cursor",
            Self::Gemini => "Gemini CLI",
            Self::Vscode => "VS Code",
            Self::Windsurf => "Windsurf",
            Self::Zed => "Zed",
        }
    }

    /// Whether this file belongs to one project. A user's own file counts in whichever project is open.
    pub(super) fn is_of_project(self, file: &Path) -> bool {
        let folder = file.parent().unwrap_or(file);
        let is_home = |path: &Path| {
            let home = std::env::home_dir().and_then(|home| home.canonicalize().ok());
            home.is_some() && home == path.canonicalize().ok()
        };
        match self {
            Self::ClaudeDesktop | Self::Windsurf => false,
            Self::ClaudeCode => !file.ends_with(".claude.json"),
            _ if base(file) != folder => !is_home(base(file)),
            Self::Vscode => !folder.iter().any(|name| name == "User"),
            Self::Zed => !folder.ends_with("zed"),
            Self::Codex | Self::Cursor | Self::Gemini => true,
        }
    }

    /// Whether its commands get its whole environment. The others pass on a few variables, as the gateway does.
    pub(super) fn passes_environment(self) -> bool {
        !matches!(self, Self::ClaudeDesktop | Self::Codex)
    }

    /// The `transport` of an entry with a URL, if this client tries no other.
    pub(super) fn transport(self, entry: &Value) -> Option<&'static str> {
        match (self, declared_type(entry)) {
            (Self::Cursor | Self::Vscode | Self::Windsurf, _) => None,
            (Self::Codex | Self::Zed, _) => Some("http"),
            _ if entry["httpUrl"].is_string() => Some("http"),
            (_, Some("sse")) => Some("sse"),
            (_, Some(name)) if name.to_ascii_lowercase().ends_with("http") => Some("http"),
            _ => None,
        }
    }

    /// How long this client waits for a call, if the entry says so.
    pub(super) fn timeout(self, entry: &Value) -> Option<Duration> {
        let number = |key: &str| {
            entry[key]
                .as_f64()
                .or_else(|| entry[key].as_str()?.trim().parse().ok())
        };
        let seconds = match self {
            Self::ClaudeCode | Self::Gemini => number("timeout")? / 1000.0,
            Self::Codex => number("tool_timeout_sec")?,
            Self::Zed => number("timeout")?,
            _ => return None,
        };
        Duration::try_from_secs_f64(seconds).ok()
    }

    /// The entry for a server of the gateway. `program` is this program's path.
    pub(super) fn entry(self, server: &str, token: &str, program: &str) -> Value {
        let url = format!("{LOCAL_ENDPOINTS}/{server}");
        let headers = json!({ "Authorization": format!("Bearer {token}") });
        match self {
            Self::ClaudeCode | Self::Vscode => {
                json!({ "type": "http", "url": url, "headers": headers })
            }
            // Its file has no entries with a URL.
            Self::ClaudeDesktop => {
                json!({ "command": program, "args": ["connect", server], "env": { "TOLLGATE_TOKEN": token } })
            }
            Self::Codex => json!({ "url": url, "http_headers": headers }),
            Self::Cursor | Self::Zed => json!({ "url": url, "headers": headers }),
            Self::Gemini => json!({ "httpUrl": url, "headers": headers }),
            Self::Windsurf => json!({ "serverUrl": url, "headers": headers }),
        }
    }
}

/// Where the paths of a client's file start: for `.vscode/mcp.json` and its like, above its folder.
pub(super) fn base(file: &Path) -> &Path {
    let folder = file.parent().unwrap_or(Path::new("/"));
    let is_own = OWN_FOLDERS.iter().any(|own| folder.ends_with(own));
    folder.parent().filter(|_| is_own).unwrap_or(folder)
}

pub(super) fn declared_type(entry: &Value) -> Option<&str> {
    entry["type"].as_str().or(entry["transport"].as_str())
}

/// Whether an entry leads through Tollgate already.
pub(super) fn is_imported(entry: &Value) -> bool {
    let is_local = |url: &str| url.starts_with(LOCAL_ENDPOINTS);
    matches!(own_command(entry), Some("wrap" | "connect"))
        || url(entry).is_some_and(is_local)
        || bearer(entry).is_some_and(|token| token.starts_with("tg_"))
}

pub(super) fn is_wrapped(entry: &Value) -> bool {
    own_command(entry) == Some("wrap")
}

/// The gateway's name for the server of an imported entry.
pub(super) fn endpoint(entry: &Value) -> Option<&str> {
    let target = match own_command(entry) {
        Some("connect") => entry["args"][1].as_str(),
        _ => url(entry).filter(|_| is_imported(entry)),
    };
    target?.trim_end_matches('/').rsplit('/').next()
}

/// The token of an imported entry.
pub(super) fn token(entry: &Value) -> Option<&str> {
    bearer(entry).or(entry["env"]["TOLLGATE_TOKEN"].as_str())
}

fn url(entry: &Value) -> Option<&str> {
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
    let program = program.as_str()?.rsplit('/').next()?;
    let first = arguments[0].as_str();
    first.filter(|_| program.starts_with("tollgate"))
}

/// An entry's program and arguments. Earlier versions of Zed have them in a mapping of their own.
pub(super) fn command(entry: &Value) -> (&Value, &Value) {
    match &entry["command"] {
        inner @ Value::Object(_) => (&inner["path"], &inner["args"]),
        program => (program, &entry["args"]),
    }
}

pub(super) fn arguments_mut(entry: &mut Value) -> Option<&mut Vec<Value>> {
    let is_inner = entry["command"].is_object();
    let pointer = if is_inner { "/command/args" } else { "/args" };
    entry.pointer_mut(pointer)?.as_array_mut()
}
