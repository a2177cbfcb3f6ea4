//! What `${…}` means to each client, and how the gateway's configuration says the same.

use super::{
    clients::App,
    document::{Document, Entry, scalar},
    names,
};
use crate::environment;
use anyhow::{Context as _, bail, ensure};
use std::path::{Path, PathBuf};

/// Variables of VS Code whose values only the running editor has.
#[rustfmt::skip]
const OF_THE_EDITOR: &[&str] = &[
    "command", "config", "cwd", "execPath", "extensionInstallFolder", "file", "fileBasename", "fileDirname",
    "relativeFile", "selectedText", "workspaceFolder",
];

/// A value of an entry, with all filled in that is known before the gateway starts.
#[derive(Debug, Default)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(String),
    /// An environment variable of the gateway.
    Variable {
        name: String,
        default: Option<String>,
    },
    /// The content of a file.
    File(PathBuf),
}

impl Template {
    pub fn text(text: &str) -> Self {
        Self(vec![Part::Text(text.to_owned())])
    }

    fn push(&mut self, part: Part) {
        match (self.0.last_mut(), part) {
            (Some(Part::Text(text)), Part::Text(more)) => *text += &more,
            (_, Part::Text(text)) if text.is_empty() => {}
            (_, part) => self.0.push(part),
        }
    }

    /// The value, if it has no placeholder.
    pub fn as_text(&self) -> Option<&str> {
        match &self.0[..] {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The text before a file, and the file, if that is all.
    pub(crate) fn as_file(&self) -> Option<(&str, &Path)> {
        match &self.0[..] {
            [Part::File(path)] => Some(("", path)),
            [Part::Text(prefix), Part::File(path)] => Some((prefix, path)),
            _ => None,
        }
    }

    /// The pieces that are written out, defaults included.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            Part::Text(text) => Some(text.as_str()),
            Part::Variable { default, .. } => default.as_deref(),
            Part::File(_) => None,
        })
    }

    /// The value in this process's environment.
    pub fn now(&self) -> anyhow::Result<String> {
        let each = self.0.iter().map(|part| match part {
            Part::Text(text) => Ok(text.clone()),
            Part::Variable { name, default } => {
                Ok(filled(name).or(default.clone()).unwrap_or_default())
            }
            Part::File(_) => bail!(FILE_ONLY_AT_THE_END),
        });
        each.collect()
    }

    /// As the gateway reads it. Without `env:` the gateway leaves a variable to a server that has it as its own.
    pub fn written(&self, is_own: impl Fn(&str) -> bool) -> anyhow::Result<String> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => out += &text.replace("${", "$${"),
                Part::Variable { name, default } => {
                    ensure!(
                        !out.ends_with('$'),
                        "the gateway cannot fill in a placeholder right after a `$`"
                    );
                    let from = if is_own(name) { "env:" } else { "" };
                    let default = default.as_ref().map(|default| format!(":-{default}"));
                    out += &format!("${{{from}{name}{}}}", default.unwrap_or_default());
                }
                Part::File(_) => bail!(FILE_ONLY_AT_THE_END),
            }
        }
        Ok(out)
    }
}

const FILE_ONLY_AT_THE_END: &str =
    "the gateway takes `${file:…}` only at the end of a header or variable";

/// Reads the values of one entry as its client does.
pub(crate) struct Placeholders<'a> {
    pub file: &'a Document,
    pub entry: &'a Entry,
    /// What the user should know, without the server's name.
    pub remarks: Vec<String>,
}

/// Where a value stands.
#[derive(Clone, Copy, PartialEq)]
pub enum Field {
    Variable,
    Header,
    /// A program or a folder.
    Path,
    Other,
}

/// What a client makes of a variable that is not set.
#[derive(Clone, Copy)]
enum Unset {
    Empty,
    /// The placeholder stays as it is written.
    Kept,
    /// The server cannot work without it.
    Needed,
}

impl Placeholders<'_> {
    pub fn remark(&mut self, what: impl Into<String>) {
        let what = what.into();
        if !self.remarks.contains(&what) {
            self.remarks.push(what);
        }
    }

    pub fn read(&mut self, text: &str, field: Field) -> anyhow::Result<Template> {
        let app = self.file.origin.app;
        if app == App::Opencode {
            return self.read_opencode(text);
        }
        let needs_no_braces = matches!(
            app,
            App::Gemini | App::GeminiExtension | App::Copilot | App::Goose
        ) || app == App::AmazonQ && field == Field::Path;
        let (mut template, mut rest) = (Template::default(), text);
        let last_brace = text.rfind('}').map_or(0, |at| at + 1);
        while let Some((before, after)) = rest.split_once('$') {
            template.push(Part::Text(before.to_owned()));
            let is_closed = text.len() - after.len() < last_brace;
            let braced = after.strip_prefix('{').filter(|_| is_closed);
            let behind = after.trim_start_matches(is_word);
            let bare = after.split_at(after.len() - behind.len());
            let found = braced.and_then(|braced| braced.split_once('}'));
            let found = found.or(needs_no_braces.then_some(bare));
            let Some((inside, behind)) = found else {
                template.push(Part::Text("$".into()));
                rest = after;
                continue;
            };
            let as_written = &rest[before.len()..rest.len() - behind.len()];
            let part = self.placeholder(inside, field)?;
            if part.is_none() && is_name(inside) && !self.is_own(inside) {
                let client = app.client().name;
                self.remark(format!(
                    "`{as_written}` is passed on as text, as {client} does"
                ));
            }
            template.push(part.unwrap_or_else(|| Part::Text(as_written.to_owned())));
            rest = behind;
        }
        template.push(Part::Text(rest.to_owned()));
        Ok(template)
    }

    /// opencode writes `{env:NAME}` and `{file:PATH}`, without a `$`.
    fn read_opencode(&mut self, text: &str) -> anyhow::Result<Template> {
        let mut pieces = text.split('{');
        let mut template = Template::default();
        template.push(Part::Text(pieces.next().unwrap_or_default().to_owned()));
        for piece in pieces {
            let (inside, behind) = piece.split_once('}').unwrap_or_default();
            let part = match inside.split_once(':') {
                Some(("env", name)) => self.variable(name, None, Unset::Empty)?,
                Some(("file", path)) => {
                    Some(Part::File(self.file.path.with_file_name(with_home(path)?)))
                }
                _ => None,
            };
            match part {
                Some(part) => {
                    template.push(part);
                    template.push(Part::Text(behind.to_owned()));
                }
                None => template.push(Part::Text(format!("{{{piece}"))),
            }
        }
        Ok(template)
    }

    /// The value of one of Goose's `env_keys`.
    pub(crate) fn stored_secret(&mut self, name: &str) -> anyhow::Result<Template> {
        self.optional(name)?.with_context(|| {
            format!(
                "Goose keeps `{name}` among its own secrets: set that environment variable, for the gateway too, and \
                 import again"
            )
        })
    }

    /// Goose fills a header in from the entry's own variables alone.
    fn goose_variable(&mut self, name: &str) -> anyhow::Result<Option<Part>> {
        let entry = &self.entry.value;
        let own = &entry["env"][name];
        let is_stored = entry["env_keys"]
            .as_array()
            .is_some_and(|keys| keys.iter().any(|key| key == name));
        match own.as_str().map(str::to_owned).or(scalar(own)) {
            None if is_stored => Ok(self.stored_secret(name)?.0.pop()),
            own => Ok(own.map(Part::Text)),
        }
    }

    /// A bearer token from a variable, for clients that have a key for that.
    pub fn bearer(&mut self, name: &str) -> anyhow::Result<Template> {
        let mut template = Template::text("Bearer ");
        let variable = self.variable(name, None, Unset::Needed)?;
        template.push(variable.context("its token's variable has no name")?);
        Ok(template)
    }

    /// The value of a variable, if it has one.
    pub fn optional(&mut self, name: &str) -> anyhow::Result<Option<Template>> {
        let variable = self.variable(name, None, Unset::Kept)?;
        Ok(variable.map(|variable| Template(vec![variable])))
    }

    /// Whether the entry's `env` sets this variable.
    fn is_own(&self, name: &str) -> bool {
        let entry = &self.entry.value;
        !entry["env"][name].is_null() || !entry["command"]["env"][name].is_null()
    }

    /// What `${inside}` stands for; `None`: for itself.
    fn placeholder(&mut self, inside: &str, field: Field) -> anyhow::Result<Option<Part>> {
        use App::*;
        let origin = &self.file.origin;
        let is_setting = matches!(field, Field::Variable | Field::Header);
        let text = |text: &Path| Ok(Some(Part::Text(text.display().to_string())));
        let (name, default) = match inside.split_once(":-") {
            Some((name, default)) => (name, Some(default)),
            None => (inside, None),
        };
        let (kind, argument) = match name.split_once(':') {
            Some((kind, argument)) => (kind, Some(argument)),
            None => (name, None),
        };
        let app = match (origin.app, name) {
            (ClaudePlugin, "CLAUDE_PLUGIN_ROOT") | (GeminiExtension, "extensionPath") => {
                return text(&origin.base);
            }
            (GeminiExtension, "/" | "pathSeparator") => return text(Path::new("/")),
            (GeminiExtension, "workspacePath") => return text(self.project(name)?),
            (ClaudeCode | ClaudePlugin, _) if name.starts_with("user_config.") => {
                bail!("only Claude Code can fill in `${{{name}}}`: write its value there")
            }
            (app, _) => app.host(),
        };
        match (app, kind, argument) {
            (Goose, ..) if field == Field::Header => self.goose_variable(inside.trim()),
            (ClaudeDesktop | Codex | Goose | Zed, ..) => Ok(None),
            (AmazonQ, ..) if field == Field::Other => Ok(None),
            (AmazonQ, _, None) if field == Field::Path => {
                self.variable(name, default, Unset::Needed)
            }
            (_, "input", Some(id)) => self.input(id).map(Some),
            // These clients do not take a missing variable for empty, or lack this form, which can mean nothing else.
            (ClaudeCode | AmazonQ | Cline | Copilot | Kiro | Roo, "env", Some(name)) => {
                self.variable(name, default, Unset::Needed)
            }
            (_, "env", Some(name)) => self.variable(name, default, Unset::Empty),
            (Windsurf, "file", Some(path)) => Ok(Some(Part::File(with_home(path)?))),
            (Cursor | Vscode, "userHome", None) => text(&with_home("~")?),
            (Cursor | Vscode, "pathSeparator" | "/", None) => text(Path::new("/")),
            (Cursor | Vscode, "workspaceFolder" | "workspaceRoot", None)
            | (Roo, "workspaceFolder", None)
            | (ClaudeCode, "CLAUDE_PROJECT_DIR", None) => text(self.project(kind)?),
            (Cursor | Vscode, "workspaceFolderBasename", None) => {
                text(self.project(kind)?.file_name().unwrap_or_default().as_ref())
            }
            (Vscode, ..) if OF_THE_EDITOR.contains(&kind) => {
                bail!("only VS Code can fill in `${{{name}}}`: write its value there")
            }
            (ClaudeCode, "userHome" | "workspaceFolder", None) => {
                bail!("Claude Code has no `${{{name}}}`: say whose file it is with --client")
            }
            // The command fills in what its `env` sets, as mcp-remote does.
            (ClaudeCode | Kiro, _, None) if self.is_own(name) && !is_setting => {
                self.variable(name, default, Unset::Kept)
            }
            (ClaudeCode | Kiro, _, None) => self.variable(name, default, Unset::Needed),
            (Gemini, _, None) if is_setting => self.variable(name, default, Unset::Empty),
            (Gemini | Copilot, _, None) => self.variable(name, default, Unset::Kept),
            _ => Ok(None),
        }
    }

    fn project(&self, placeholder: &str) -> anyhow::Result<&Path> {
        self.file.project(self.entry).with_context(|| {
            format!(
                "`${{{placeholder}}}` is whichever project is open, which the gateway does not know: move the entry \
                 to a project's file"
            )
        })
    }

    fn variable(
        &mut self,
        name: &str,
        default: Option<&str>,
        unset: Unset,
    ) -> anyhow::Result<Option<Part>> {
        if !is_name(name) {
            return Ok(None);
        }
        // The gateway's own value would be the folder in which it was started.
        if name == "PWD" {
            return Ok(Some(Part::Text(self.project(name)?.display().to_string())));
        }
        let (default, state) = match (default, environment(name), unset) {
            (Some(default), ..) => (Some(default), "if it has one"),
            (None, Some(value), _) if !value.is_empty() => (None, "which must be set"),
            (None, Some(_), _) | (None, None, Unset::Empty) => (Some(""), "which is empty now"),
            (None, None, Unset::Kept) => return Ok(None),
            (None, None, Unset::Needed) => bail!(
                "the environment variable `{name}` is not set: set it, for the gateway too, and import again"
            ),
        };
        self.remark(format!(
            "takes the gateway's environment variable `{name}`, {state}"
        ));
        Ok(Some(Part::Variable {
            name: name.to_owned(),
            default: default.map(str::to_owned),
        }))
    }

    /// What the client asks its user for comes from a variable. Its prefix keeps an input such as `user` or `api-key`
    /// from getting a value that was meant for something else.
    fn input(&mut self, id: &str) -> anyhow::Result<Part> {
        let name = match is_name(id) && filled(id).is_some() {
            true => id.to_owned(),
            false => {
                format!("INPUT_{}", names::plain(id, "", 100).replace('-', "_")).to_uppercase()
            }
        };
        let input = self.file.inputs.iter().find(|input| input["id"] == id);
        let default = input.and_then(|input| input["default"].as_str());
        let default = default.filter(|text| !text.is_empty() && !text.contains(['$', '}']));
        let variable = self.variable(&name, default, Unset::Kept)?;
        variable.with_context(|| {
            format!(
                "the gateway cannot ask for `${{input:{id}}}`: set the environment variable `{name}`, for the gateway \
                 too, and import again"
            )
        })
    }
}

/// What these texts of an entry mean now. Those that cannot be filled in are left out.
pub fn filled_in(file: &Document, entry: &Entry, texts: &[String]) -> Vec<String> {
    let mut values = Placeholders {
        file,
        entry,
        remarks: Vec::new(),
    };
    let meant = texts
        .iter()
        .filter_map(|text| values.read(text, Field::Other).ok()?.now().ok());
    meant.collect()
}

/// The path with the home folder in the place of `~`.
pub fn with_home(path: &str) -> anyhow::Result<PathBuf> {
    let Ok(below) = Path::new(path).strip_prefix("~") else {
        return Ok(path.into());
    };
    let home = std::env::home_dir().context("there is no home folder: set HOME")?;
    Ok(home.components().chain(below.components()).collect())
}

fn filled(name: &str) -> Option<String> {
    environment(name).filter(|value| !value.is_empty())
}

pub(crate) fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Whether a shell can set a variable of this name.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_word)
}
