//! Tells from a file's path whose it is, and to which project it belongs.

use super::{clients::App, places};
use clap::ValueEnum as _;
use std::{
    env,
    path::{Path, PathBuf},
};

/// Whose file a document is, and where it applies.
#[derive(Clone, Debug)]
pub struct Origin {
    pub app: App,
    /// Whether nothing told the client, so that `app` is a guess.
    pub is_assumed: bool,
    /// Where the file's paths start: for `.vscode/mcp.json` and its like, above its folder.
    pub base: PathBuf,
    /// A file that belongs to no project counts in whichever project is open.
    pub is_of_project: bool,
}

impl Origin {
    /// `app` is the client, if the user, the path or the file's keys name one.
    pub fn new(file: &Path, app: Option<App>) -> Self {
        let is_assumed = app.is_none() && !is_claude_codes(file);
        let app = app.unwrap_or(App::ClaudeCode);
        let client = app.client();
        let folder = file.parent().unwrap_or(Path::new("/"));
        let apps = App::value_variants().iter();
        let patterns = apps
            .flat_map(|app| app.client().project_files)
            .chain(&[".claude-plugin/*", ".codex/*"]);
        let project = patterns.filter_map(|pattern| above(file, pattern)).min();
        let is_unlisted = !is_assumed && listed_client(file).is_none();
        let base = project
            .or(above_settings(file).filter(|_| is_unlisted))
            .unwrap_or(folder);
        let is_users = |pattern: &&str| {
            let is_projects_too = client
                .project_files
                .contains(&pattern.trim_start_matches("~/"));
            !is_projects_too && above(file, pattern).is_some()
        };
        let is_of_project = match app {
            App::Windsurf => folder.ends_with(".devin") && !is_home(base),
            _ if client.project_files.is_empty() || client.user_files.iter().any(is_users) => false,
            _ if user_files(app).iter().any(|own| is_same(own, file)) => false,
            _ if base != folder => !is_home(base),
            App::Vscode => !folder.iter().any(|name| name == "User"),
            App::Zed => !folder.ends_with("zed"),
            _ => true,
        };
        Self {
            app,
            is_assumed,
            base: base.to_owned(),
            is_of_project,
        }
    }

    /// Whether the commands of `file` may get their client's whole environment. Cline's command
    /// line passes it on, and its extension does not.
    pub fn passes_environment(&self, file: &Path) -> bool {
        self.app.client().passes_environment
            || self.app == App::Cline && file.iter().any(|name| name == ".cline")
    }
}

/// The client that a file's absolute path tells.
pub fn client_of(file: &Path) -> Option<App> {
    let folder = file.parent().and_then(Path::file_name).unwrap_or_default();
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_for = |word: &str| {
        folder.to_string_lossy().trim_start_matches('.') == word
            || name.split(['.', '-', '_']).any(|part| part == word)
    };
    let words = [
        ("cursor", App::Cursor),
        ("gemini", App::Gemini),
        ("vscode", App::Vscode),
        ("zed", App::Zed),
    ];
    match &*name {
        // Other clients read files of these names too, so their keys decide.
        _ if is_claude_codes(file) => None,
        "mcp_config.json" => Some(App::Windsurf),
        name if name.ends_with("claude_desktop_config.json") => Some(App::ClaudeDesktop),
        name if name.to_ascii_lowercase().ends_with(".toml") => Some(App::Codex),
        _ => listed_client(file)
            .or_else(|| words.iter().find(|(word, _)| is_for(word)).map(|row| row.1)),
    }
}

/// The client whose row in the table matches most of this path.
fn listed_client(file: &Path) -> Option<App> {
    let matches = App::value_variants().iter().flat_map(|&app| {
        let client = app.client();
        let patterns = client.project_files.iter().chain(client.user_files);
        patterns.filter_map(move |pattern| Some((above(file, pattern)?, app)))
    });
    matches.min_by_key(|(rest, _)| *rest).map(|(_, app)| app)
}

fn is_claude_codes(file: &Path) -> bool {
    file.ends_with(".mcp.json") || file.ends_with(".claude.json")
}

/// Whether a file is that of a plugin of Claude Code. A plugin's repository may have a project's `.mcp.json` too, so the
/// manifest beside a file decides only if the file lacks `mcpServers`.
pub(crate) fn is_of_plugin(file: &Path, text: &str, is_bare: bool) -> bool {
    !file.ends_with(".claude.json")
        && (text.contains("${CLAUDE_PLUGIN_ROOT}")
            || file
                .ancestors()
                .any(|folder| folder.ends_with(".claude/plugins"))
            || is_bare && file.with_file_name(".claude-plugin").is_dir())
}

/// The folder above the end of a path, if that end matches a pattern of the table.
fn above<'a>(file: &'a Path, pattern: &str) -> Option<&'a Path> {
    let mut parts = pattern.trim_start_matches("~/").rsplit('/');
    parts.try_fold(file, |path, part| {
        path.parent()
            .filter(|_| part == "*" || path.ends_with(part))
    })
}

/// The project or home above a file that seems to lie among a program's settings, as `.tool/mcp.json` and
/// `~/.config/tool/mcp.json` do. The folder in which the user works is a project, whatever its name.
pub fn above_settings(file: &Path) -> Option<&Path> {
    let is_hidden = |path: &Path| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
    };
    let folder = file
        .parent()
        .filter(|folder| !is_same(folder, Path::new(".")))?;
    let outer = folder.parent()?;
    match is_hidden(folder) {
        true => Some(outer),
        false => outer
            .parent()
            .filter(|home| is_hidden(outer) && is_home(home)),
    }
}

/// The files of a client that count in all of this user's projects, as far as their whole paths are known.
pub fn user_files(app: App) -> Vec<PathBuf> {
    let client = app.client();
    let whole = client
        .user_files
        .iter()
        .filter_map(|pattern| pattern.strip_prefix("~/"));
    let moved = places::path_in_env("CLAUDE_CONFIG_DIR").filter(|_| app == App::ClaudeCode);
    whole
        .flat_map(places::in_home)
        .chain(
            client
                .desktop_files
                .iter()
                .copied()
                .flat_map(places::of_desktop),
        )
        .chain(
            client
                .windows_files
                .iter()
                .copied()
                .flat_map(places::of_windows),
        )
        .chain(moved.map(|folder| folder.join(".claude.json")))
        .collect()
}

/// The files that a client would read in this project.
pub fn project_files(app: App, project: &Path) -> impl Iterator<Item = PathBuf> {
    let patterns = app.client().project_files.iter();
    patterns
        .filter(|pattern| !pattern.ends_with('*'))
        .flat_map(|pattern| places::below(project, pattern))
}

/// Joins a path that is written with `/`, and gives it this system's separators.
pub fn joined(folder: &Path, below: impl AsRef<Path>) -> PathBuf {
    folder.join(below).components().collect()
}

pub fn is_home(path: &Path) -> bool {
    env::home_dir().is_some_and(|home| is_same(&home, path))
}

pub fn is_same(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}
