//! The MCP clients whose files can be imported, and how each names an endpoint.

use crate::cli::LOCAL_ENDPOINTS;
use serde_json::{Value, json};
use std::path::Path;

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
    "url", "serverUrl", "httpUrl", "headers", "http_headers", "env_http_headers", "bearer_token_env_var",
];

impl App {
    /// By the absolute path of its file.
    pub(super) fn of(path: &Path) -> Self {
        let folder = path.parent().and_then(Path::file_name).unwrap_or_default();
        let file = path.file_name().unwrap_or_default();
        match (&*folder.to_string_lossy(), &*file.to_string_lossy()) {
            (_, "claude_desktop_config.json") => Self::ClaudeDesktop,
            (_, "mcp_config.json") => Self::Windsurf,
            (_, file) if file.ends_with(".toml") => Self::Codex,
            (".cursor", _) => Self::Cursor,
            (".gemini", _) => Self::Gemini,
            (".vscode", _) => Self::Vscode,
            (".zed" | "zed", _) => Self::Zed,
            _ => Self::ClaudeCode,
        }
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

/// Whether an entry leads through Tollgate already.
pub(super) fn is_imported(entry: &Value) -> bool {
    let begins = |value: &Value, with| value.as_str().is_some_and(|text| text.starts_with(with));
    let program = entry["command"]
        .as_str()
        .and_then(|path| path.rsplit('/').next());
    let is_ours = program.is_some_and(|name| name.starts_with("tollgate"));
    is_ours && matches!(entry["args"][0].as_str(), Some("wrap" | "connect"))
        || ["url", "serverUrl", "httpUrl"]
            .iter()
            .any(|key| begins(&entry[key], LOCAL_ENDPOINTS))
        || ["headers", "http_headers"]
            .iter()
            .any(|key| begins(&entry[key]["Authorization"], "Bearer tg_"))
}
