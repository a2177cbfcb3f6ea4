//! Finds the entries in an MCP client's file.

use super::{
    app,
    clients::{App, Format},
    origin::{self, Origin},
};
use anyhow::{Context as _, ensure};
use proto::doc::{self, Cause, Node, Pos, Problem};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// The keys that lead to servers, and whose they are where the file's name does not tell.
const SECTIONS: [(&[&str], Option<App>); 6] = [
    (&["mcpServers"], None),
    (&["servers"], Some(App::Vscode)),
    (&["mcp", "servers"], Some(App::Vscode)),
    (&["context_servers"], Some(App::Zed)),
    (&["mcp_servers"], None),
    (&["powers", "mcpServers"], Some(App::Kiro)),
];

/// Keys that lead to servers only in the files of one client, and the values of `type` that show it.
const TYPED_SECTIONS: [(&str, App, &[&str]); 2] = [
    ("mcp", App::Opencode, &["local", "remote"]),
    (
        "extensions",
        App::Goose,
        &["stdio", "sse", "streamable_http"],
    ),
];

/// A client's file.
#[derive(Debug)]
pub struct Document {
    pub origin: Origin,
    /// Absolute.
    pub path: PathBuf,
    pub text: String,
    pub entries: Vec<Entry>,
    /// The values that VS Code asks its user for.
    pub inputs: Vec<Value>,
    /// The folders of the projects that a user's file knows.
    pub projects: Vec<String>,
    /// How long Zed waits for a call of any server that has no timeout of its own.
    pub timeout: Option<Duration>,
}

/// A server as the client has it.
#[derive(Debug)]
pub struct Entry {
    pub name: String,
    /// The keys that lead to it, its name last.
    pub keys: Vec<String>,
    /// In the shape that most clients use.
    pub value: Value,
    /// Claude Code keeps servers of single projects in the user's file.
    pub project: Option<String>,
    /// Where its name stands, except in TOML.
    pub at: Option<Pos>,
}

/// A mapping of servers in a file.
struct Section<'a> {
    keys: Vec<&'a str>,
    node: &'a Node,
    /// The client that these keys tell.
    app: Option<App>,
    project: Option<&'a str>,
}

impl Document {
    /// A file as its client reads it. `None` if it has no section for servers.
    pub fn read(path: &Path, app: App) -> anyhow::Result<Option<Self>> {
        let text = daemon_base::file::document_to_edit(path)?;
        if text.trim_start_matches('\u{feff}').trim().is_empty() {
            return Ok(None);
        }
        Self::parse_if_any(unfenced(&text)?, path, Some(app))
    }

    pub fn parse(text: &str, path: &Path, app: Option<App>) -> anyhow::Result<Self> {
        let is_empty = text.trim_start_matches('\u{feff}').trim().is_empty();
        ensure!(!is_empty, "the file is empty");
        Self::parse_if_any(text, path, app)?.context(
            "there is neither `mcpServers` nor `servers` in it, nor Zed's `context_servers`, Codex's `mcp_servers`, \
             opencode's `mcp` or Goose's `extensions`",
        )
    }

    /// `None` if the file has no section for servers.
    pub(crate) fn parse_if_any(
        text: &str,
        path: &Path,
        app: Option<App>,
    ) -> anyhow::Result<Option<Self>> {
        let text = &*doc::without_fence(text);
        let format = app.map_or(Format::Json, |app| app.client().format);
        let root = match format {
            Format::Toml => tree(&toml_edit::de::from_str::<Value>(text)?.to_string())?,
            Format::Json if is_fragment(text) => tree(text).context(
                "it does not begin with `{`: put a part that was copied from a page between `{` and `}`",
            )?,
            _ => tree(text)?,
        };
        let sections = sections(&root, app);
        let Some(first) = sections.first() else {
            return Ok(None);
        };
        ensure!(
            !matches!(first.node.value, doc::Value::List(_)),
            "{}: `{}` is a list; a client has its servers by name",
            first.node.at,
            first.keys.join(".")
        );
        let plugin =
            origin::is_of_plugin(path, text, first.keys.is_empty()).then_some(App::ClaudePlugin);
        let origin = Origin::new(path, app.or(first.app).or(plugin));
        let mut entries = Vec::new();
        for section in &sections {
            for entry in section.node.entries() {
                // These extensions are parts of Goose itself.
                if origin.app == App::Goose && has_type(&entry.value, &["builtin", "platform"]) {
                    continue;
                }
                let keys = section.keys.iter().copied().chain([entry.key.as_str()]);
                let written: Value = doc::from_node(&entry.value).map_err(unreadable)?;
                entries.push(Entry {
                    name: entry.key.clone(),
                    keys: keys.map(str::to_owned).collect(),
                    value: origin.app.usual_shape(&written),
                    project: section.project.map(str::to_owned),
                    at: (format != Format::Toml).then_some(entry.key_at),
                });
            }
        }
        let inputs = below(&root, &["inputs"]).or(below(&root, &["mcp", "inputs"]));
        let inputs = inputs.and_then(|inputs| doc::from_node(inputs).ok());
        let seconds = root.child("context_server_timeout");
        let seconds = seconds.and_then(|seconds| doc::from_node(seconds).ok());
        Ok(Some(Self {
            timeout: seconds.map(Duration::from_secs),
            origin,
            path: path.to_owned(),
            text: text.to_owned(),
            entries,
            inputs: inputs.unwrap_or_default(),
            projects: projects(&root)
                .iter()
                .map(|project| project.key.clone())
                .collect(),
        }))
    }

    /// Another text of the same file, such as its backup.
    pub fn with_text(&self, text: &str) -> anyhow::Result<Self> {
        let other = Self::parse(text, &self.path, Some(self.origin.app))?;
        Ok(Self {
            origin: self.origin.clone(),
            ..other
        })
    }

    /// The folder in which the client starts an entry's command, unless that is whichever project is open.
    pub fn project<'a>(&'a self, entry: &'a Entry) -> Option<&'a Path> {
        let own = entry.project.as_deref().map(Path::new);
        own.or(self.origin.is_of_project.then_some(&*self.origin.base))
    }

    pub fn imported(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_imported())
    }
}

impl Entry {
    pub fn is_imported(&self) -> bool {
        app::is_imported(&self.value)
    }

    /// What tells it from the file's other entries.
    pub fn title(&self) -> String {
        match &self.project {
            Some(project) => format!("{} of {project}", self.name),
            None => self.name.clone(),
        }
    }

    /// The sentence for an entry that is not changed.
    pub fn stays(&self, why: impl std::fmt::Display) -> String {
        let at = self.at.map(|at| format!("{at}: ")).unwrap_or_default();
        let of = self
            .project
            .as_ref()
            .map(|project| format!(" of {project}"));
        let (name, of) = (&self.name, of.unwrap_or_default());
        format!("{at}server `{name}`{of} stays as it is, without a policy: {why}")
    }
}

/// The text, unless it was pasted with the lines around a block of code.
pub fn unfenced(text: &str) -> anyhow::Result<&str> {
    ensure!(
        doc::without_fence(text) == text,
        "its first and its last line are a fence of Markdown: remove them"
    );
    Ok(text)
}

fn sections(root: &Node, named: Option<App>) -> Vec<Section<'_>> {
    let section = |keys: &[&'static str], app| {
        Some(Section {
            keys: keys.to_vec(),
            node: below(root, keys)?,
            app,
            project: None,
        })
    };
    let mut found: Vec<_> = SECTIONS
        .iter()
        .filter_map(|(keys, app)| section(keys, *app))
        .collect();
    found.extend(projects(root).iter().filter_map(|project| {
        Some(Section {
            keys: vec!["projects", &project.key, "mcpServers"],
            node: project.value.child("mcpServers")?,
            app: Some(App::ClaudeCode),
            project: Some(&project.key),
        })
    }));
    if !found.is_empty() {
        return found;
    }
    let typed = TYPED_SECTIONS.iter().find_map(|&(key, app, types)| {
        let mut entries = root.child(key)?.entries().iter();
        let is_meant = named.map_or_else(
            || entries.any(|entry| has_type(&entry.value, types)),
            |named| named == app,
        );
        section(&[key], Some(app)).filter(|_| is_meant)
    });
    // Plugins and Copilot CLI may have their servers at the top of the file.
    let is_server = |entry: &doc::Entry| {
        entry
            .value
            .child("command")
            .or(entry.value.child("url"))
            .is_some()
    };
    let is_bare = matches!(
        named,
        None | Some(App::ClaudeCode | App::ClaudePlugin | App::Copilot)
    ) && root.entries().iter().any(is_server)
        && root
            .entries()
            .iter()
            .all(|entry| is_server(entry) || entry.value.entries().is_empty());
    typed
        .or(section(&[], None).filter(|_| is_bare))
        .into_iter()
        .collect()
}

fn below<'a>(root: &'a Node, keys: &[&str]) -> Option<&'a Node> {
    keys.iter().try_fold(root, |node, key| node.child(key))
}

fn projects(root: &Node) -> &[doc::Entry] {
    root.child("projects").map_or(&[], Node::entries)
}

fn has_type(entry: &Node, types: &[&str]) -> bool {
    entry
        .child("type")
        .and_then(Node::as_str)
        .is_some_and(|name| types.contains(&name))
}

/// Whether a text begins with a key, as the examples of many servers do.
fn is_fragment(text: &str) -> bool {
    let mut lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '/']));
    first.is_some_and(|line| line.starts_with('"'))
}

pub(super) fn tree(json: &str) -> anyhow::Result<Node> {
    let doc::Document { root, doubts } = doc::read(json).map_err(unreadable)?;
    // No client reads such a file. A value with an invisible character in it is the client's own affair.
    let is_broken = |problem: &Problem| {
        let cause = doubts.at(problem.at).map(|doubt| doubt.cause);
        matches!(
            cause,
            Some(Cause::Quote(_) | Cause::Comment | Cause::Escape(_))
        )
    };
    let pasted: Vec<_> = doubts.problems().filter(is_broken).collect();
    match pasted.is_empty() {
        true => Ok(root),
        false => Err(unreadable(pasted)),
    }
}

pub fn unreadable(problems: Vec<Problem>) -> anyhow::Error {
    let lines = problems.iter().map(|p| format!("{}: {}", p.at, p.message));
    anyhow::anyhow!(lines.collect::<Vec<_>>().join("\n"))
}

/// A number or a truth value as a client passes it on: `8080.0` is `8080`.
pub(crate) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::Number(number) if number.is_f64() => Some(number.as_f64()?.to_string()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

pub fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
