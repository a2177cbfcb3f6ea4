//! The files that decide what a client starts, besides those with its entries. The readers take
//! their paths from here, and `protect` guards them.

pub(super) const CLAUDE_SETTINGS: &str = ".claude/settings.json";
pub(super) const CLAUDE_LOCAL_SETTINGS: &str = ".claude/settings.local.json";
pub(super) const CLAUDE_PLUGINS: &str = ".claude/plugins";
pub(super) const CLAUDE_MARKETPLACE: &str = ".claude-plugin/marketplace.json";
pub(super) const CLAUDE_EXTENSIONS: &str = "Claude/Claude Extensions";
pub(super) const CODEX_PLUGINS: &str = ".codex/plugins";
pub(super) const COPILOT_PLUGINS: &str = ".copilot/installed-plugins";
pub(super) const CURSOR_PLUGINS: &str = ".cursor/plugins";
pub(super) const GEMINI_SWITCHES: &str = ".gemini/mcp-server-enablement.json";
pub(super) const GEMINI_EXTENSIONS: &str = ".gemini/extensions";

/// Files and whole folders, below the home, a project or a plugin.
pub(super) const ALL: [&str; 10] = [
    CLAUDE_SETTINGS,
    CLAUDE_LOCAL_SETTINGS,
    CLAUDE_PLUGINS,
    CLAUDE_MARKETPLACE,
    CLAUDE_EXTENSIONS,
    CODEX_PLUGINS,
    COPILOT_PLUGINS,
    CURSOR_PLUGINS,
    GEMINI_SWITCHES,
    GEMINI_EXTENSIONS,
];
