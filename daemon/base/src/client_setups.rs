//! What a person pastes into an MCP client so that it uses the gateway.

use serde_json::{Value, json};

pub struct ClientSetup {
    pub client: &'static str,
    /// The file or the screen into which it goes.
    pub place: &'static str,
    pub content: String,
}

/// `name` is that of the client's entry. Without a grant's `token`, the client signs its person in.
pub fn client_setups(url: &str, name: &str, token: Option<&str>) -> Vec<ClientSetup> {
    let file = |section: &str, mut entry: Value| {
        if let Some(token) = token {
            entry["headers"] = json!({ "Authorization": format!("Bearer {token}") });
        }
        format!("{:#}", json!({ section: { name: entry } }))
    };
    let typed = json!({ "type": "http", "url": url });
    let mut codex = format!("[mcp_servers.\"{name}\"]\nurl = \"{url}\"\n");
    let desktop = if let Some(token) = token {
        codex += &format!("http_headers = {{ Authorization = \"Bearer {token}\" }}");
        let env = json!({ "TOLLGATE_TOKEN": token, "TOLLGATE_URL": url });
        let command = json!({ "command": "tollgate", "args": ["connect", url], "env": env });
        let content = format!("{:#}", json!({ "mcpServers": { name: command } }));
        ("claude_desktop_config.json", content)
    } else {
        codex += &format!("# Then run: codex mcp login {name}");
        ("The address of a custom connector", url.to_owned())
    };
    let setups = [
        (
            "Claude Code",
            ".mcp.json",
            file("mcpServers", typed.clone()),
        ),
        ("Claude Desktop", desktop.0, desktop.1),
        ("Codex", "~/.codex/config.toml", codex),
        (
            "Cursor",
            ".cursor/mcp.json",
            file("mcpServers", json!({ "url": url })),
        ),
        (
            "Gemini CLI",
            ".gemini/settings.json",
            file("mcpServers", json!({ "httpUrl": url })),
        ),
        ("VS Code", ".vscode/mcp.json", file("servers", typed)),
        (
            "Windsurf",
            "mcp_config.json",
            file("mcpServers", json!({ "serverUrl": url })),
        ),
        (
            "Zed",
            ".zed/settings.json",
            file("context_servers", json!({ "url": url })),
        ),
    ];
    let setups = setups.into_iter();
    setups
        .map(|(client, place, content)| ClientSetup {
            client,
            place,
            content,
        })
        .collect()
}
