//! The table of the MCP clients whose files can be imported. A row says where a client keeps its files, how it runs its
//! servers, and how it names an endpoint. `placeholders` has what `${…}` means to each.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum App {
    AmazonQ,
    ClaudeCode,
    ClaudeDesktop,
    ClaudePlugin,
    Cline,
    Codex,
    Copilot,
    Cursor,
    Gemini,
    GeminiExtension,
    Goose,
    Kiro,
    Opencode,
    Roo,
    Vscode,
    Windsurf,
    Zed,
}

pub struct Client {
    pub name: &'static str,
    pub format: Format,
    /// Its files below a project. A last part of `*` alone is any file in that folder, which is
    /// read only if the user names it.
    pub project_files: &'static [&'static str],
    /// The ends of the paths of its files that belong to no project. Those with `~/` are whole paths.
    pub user_files: &'static [&'static str],
    /// More of those, below `~/.config` on Linux, `~/Library/Application Support` on macOS and
    /// `%APPDATA%` on Windows.
    pub desktop_files: &'static [&'static str],
    /// Those that only Windows has, below `%APPDATA%`.
    pub windows_files: &'static [&'static str],
    /// Whether it combines the keys of entries that have one name in several files. Otherwise one entry wins.
    pub merges_entries: bool,
    /// Its own names for keys of an entry, each with the name that most clients use.
    pub own_keys: &'static [(&'static str, &'static str)],
    /// The `type` of an entry for streamable HTTP, if it needs one.
    pub http_type: Option<&'static str>,
    /// The keys for the URL and the headers of such an entry. Without them its file can only have commands.
    pub http_keys: Option<(&'static str, &'static str)>,
    pub transports: Transports,
    /// The key for the timeout of a call, and how many of its units make a second.
    pub timeout_key: Option<(&'static str, f64)>,
    /// How long it waits for a silent server without that key, where that is known to be longer than the gateway does.
    pub timeout_seconds: Option<u64>,
    /// Whether its commands may get its whole environment. The others pass on a few variables, as the gateway does.
    pub passes_environment: bool,
    /// False if it is known to tell servers no roots.
    pub may_send_roots: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Format {
    Json,
    Toml,
    Yaml,
}

/// Which transports a client tries at a URL.
pub enum Transports {
    Declared,
    StreamableHttp,
    Both,
}

const TIMEOUT_IN_SECONDS: Option<(&str, f64)> = Some(("timeout", 1.0));
const TIMEOUT_IN_MS: Option<(&str, f64)> = Some(("timeout", 1000.0));

const USUAL: Client = Client {
    name: "",
    format: Format::Json,
    project_files: &[],
    user_files: &[],
    desktop_files: &[],
    windows_files: &[],
    merges_entries: false,
    own_keys: &[],
    http_type: None,
    http_keys: Some(("url", "headers")),
    transports: Transports::Declared,
    timeout_key: None,
    timeout_seconds: None,
    passes_environment: true,
    may_send_roots: true,
};

impl App {
    /// The client that starts the servers of such a file.
    pub fn host(self) -> Self {
        match self {
            Self::ClaudePlugin => Self::ClaudeCode,
            Self::GeminiExtension => Self::Gemini,
            app => app,
        }
    }

    pub fn client(self) -> Client {
        match self {
            // aws/amazon-q-developer-cli, in crates/chat-cli/src: util/paths.rs, mcp_client/client.rs and
            // cli/chat/tools/custom_tool.rs
            Self::AmazonQ => Client {
                name: "Amazon Q",
                project_files: &[
                    ".amazonq/mcp.json",
                    ".amazonq/*",
                    ".amazonq/cli-agents/*.json",
                    ".amazonq/cli-agents/*",
                ],
                user_files: &[
                    "~/.aws/amazonq/mcp.json",
                    "~/.aws/amazonq/cli-agents/*.json",
                    ".aws/amazonq/*",
                    ".aws/amazonq/cli-agents/*",
                ],
                http_type: Some("http"),
                timeout_key: TIMEOUT_IN_MS,
                may_send_roots: false,
                ..USUAL
            },
            // code.claude.com/docs/en/mcp
            Self::ClaudeCode => Client {
                name: "Claude Code",
                project_files: &[".mcp.json"],
                user_files: &["~/.claude.json"],
                http_type: Some("http"),
                timeout_key: TIMEOUT_IN_MS,
                timeout_seconds: Some(1800),
                ..USUAL
            },
            Self::ClaudeDesktop => Client {
                name: "Claude Desktop",
                user_files: &["claude_desktop_config.json"],
                desktop_files: &["Claude/claude_desktop_config.json"],
                http_keys: None,
                passes_environment: false,
                ..USUAL
            },
            // anthropics/claude-code: plugins/plugin-dev/skills/mcp-integration/SKILL.md
            Self::ClaudePlugin => Client {
                project_files: &[],
                user_files: &[".claude-plugin/*"],
                ..Self::ClaudeCode.client()
            },
            // cline/cline, in apps/vscode/src/services/mcp: schemas.ts and McpHub.ts
            Self::Cline => Client {
                name: "Cline",
                user_files: &[
                    "~/.cline/data/settings/cline_mcp_settings.json",
                    "cline_mcp_settings.json",
                ],
                desktop_files: &[
                    "Code/User/globalStorage/saoudrizwan.claude-dev/settings/cline_mcp_settings.json",
                ],
                http_type: Some("streamableHttp"),
                timeout_key: TIMEOUT_IN_SECONDS,
                passes_environment: false,
                may_send_roots: false,
                ..USUAL
            },
            Self::Codex => Client {
                name: "Codex",
                format: Format::Toml,
                project_files: &[".codex/config.toml"],
                user_files: &["~/.codex/config.toml", "~/.codex/*.config.toml"],
                merges_entries: true,
                http_keys: Some(("url", "http_headers")),
                transports: Transports::StreamableHttp,
                timeout_key: Some(("tool_timeout_sec", 1.0)),
                passes_environment: false,
                ..USUAL
            },
            // github/docs: content/copilot/how-tos/copilot-cli/customize-copilot/add-mcp-servers.md
            Self::Copilot => Client {
                name: "Copilot CLI",
                project_files: &[".github/mcp.json"],
                user_files: &["~/.copilot/mcp-config.json"],
                http_type: Some("http"),
                timeout_key: TIMEOUT_IN_MS,
                ..USUAL
            },
            Self::Cursor => Client {
                name: "Cursor",
                project_files: &[".cursor/mcp.json", ".cursor/*"],
                user_files: &["~/.cursor/mcp.json"],
                transports: Transports::Both,
                ..USUAL
            },
            // npm's @google/gemini-cli: MCP_DEFAULT_TIMEOUT_MSEC
            Self::Gemini => Client {
                name: "Gemini CLI",
                project_files: &[".gemini/settings.json", ".gemini/*"],
                user_files: &["~/.gemini/settings.json"],
                http_keys: Some(("httpUrl", "headers")),
                timeout_key: TIMEOUT_IN_MS,
                timeout_seconds: Some(600),
                ..USUAL
            },
            // npm's @google/gemini-cli: docs/extensions/reference.md
            Self::GeminiExtension => Client {
                project_files: &[],
                user_files: &["gemini-extension.json"],
                ..Self::Gemini.client()
            },
            // block/goose, in crates/goose/src/agents: extension.rs and extension_manager.rs
            Self::Goose => Client {
                name: "Goose",
                format: Format::Yaml,
                user_files: &[
                    "~/.config/goose/config.yaml",
                    "goose/config.yaml",
                    "goose/config/config.yaml",
                ],
                windows_files: &["Block/goose/config/config.yaml"],
                own_keys: &[("cmd", "command"), ("envs", "env"), ("uri", "url")],
                http_type: Some("streamable_http"),
                timeout_key: TIMEOUT_IN_SECONDS,
                ..USUAL
            },
            // kiro.dev/docs/mcp/configuration
            Self::Kiro => Client {
                name: "Kiro",
                project_files: &[".kiro/settings/mcp.json"],
                user_files: &["~/.kiro/settings/mcp.json"],
                timeout_key: TIMEOUT_IN_MS,
                ..USUAL
            },
            // anomalyco/opencode, in packages: opencode/src/mcp/index.ts and web/src/content/docs/config.mdx
            Self::Opencode => Client {
                name: "opencode",
                project_files: &[
                    "opencode.json",
                    "opencode.jsonc",
                    ".opencode/opencode.json",
                    ".opencode/opencode.jsonc",
                ],
                user_files: &[
                    "~/.config/opencode/opencode.json",
                    "~/.config/opencode/opencode.jsonc",
                ],
                merges_entries: true,
                own_keys: &[("environment", "env")],
                http_type: Some("remote"),
                transports: Transports::Both,
                timeout_key: TIMEOUT_IN_MS,
                ..USUAL
            },
            // RooCodeInc/Roo-Code: src/services/mcp/McpHub.ts
            Self::Roo => Client {
                name: "Roo Code",
                project_files: &[".roo/mcp.json"],
                user_files: &["rooveterinaryinc.roo-cline/settings/*"],
                desktop_files: &[
                    "Code/User/globalStorage/rooveterinaryinc.roo-cline/settings/mcp_settings.json",
                ],
                http_type: Some("streamable-http"),
                timeout_key: TIMEOUT_IN_SECONDS,
                passes_environment: false,
                may_send_roots: false,
                ..USUAL
            },
            Self::Vscode => Client {
                name: "VS Code",
                project_files: &[".vscode/mcp.json", ".vscode/settings.json", ".vscode/*"],
                user_files: &["~/.vscode-server/data/User/mcp.json"],
                desktop_files: &[
                    "Code/User/mcp.json",
                    "Code/User/profiles/*/mcp.json",
                    "Code/User/settings.json",
                ],
                http_type: Some("http"),
                transports: Transports::Both,
                ..USUAL
            },
            Self::Windsurf => Client {
                name: "Windsurf",
                project_files: &[".devin/mcp_config.json"],
                user_files: &[
                    "~/.codeium/windsurf/mcp_config.json",
                    "~/.config/devin/mcp_config.json",
                    "mcp_config.json",
                ],
                windows_files: &["devin/mcp_config.json"],
                http_keys: Some(("serverUrl", "headers")),
                transports: Transports::Both,
                ..USUAL
            },
            Self::Zed => Client {
                name: "Zed",
                project_files: &[".zed/settings.json", ".zed/*"],
                user_files: &["~/.config/zed/settings.json", "zed/settings.json"],
                windows_files: &["Zed/settings.json"],
                transports: Transports::StreamableHttp,
                timeout_key: TIMEOUT_IN_SECONDS,
                ..USUAL
            },
        }
    }
}
