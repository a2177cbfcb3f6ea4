//! Reads an MCP client's configuration.

use super::{
    app::{App, TRANSPORT_KEYS, is_imported},
    command_line::CommandLine,
};
use crate::config::{is_harmless, is_name, is_secret};
use anyhow::{Context, bail, ensure};
use proto::doc::{self, Cause, Node, Problem, Value};
use std::path::Path;

/// A client's file.
#[derive(Debug)]
pub(super) struct Document {
    pub app: App,
    pub text: String,
    /// The key that holds the servers.
    pub key: &'static str,
    pub servers: serde_json::Value,
    /// The servers with their positions.
    node: Node,
}

/// The servers of a client that can be imported.
#[derive(Debug)]
pub(super) struct Client {
    pub servers: Vec<Found>,
    /// What could not be carried over as it was, for people.
    pub remarks: Vec<String>,
}

/// A server of the client.
#[derive(Debug, PartialEq)]
pub(super) struct Found {
    /// Its name as the gateway takes it.
    pub name: String,
    /// Its name as the client has it.
    pub written: String,
    pub target: Target,
}

#[derive(Debug, PartialEq)]
pub(super) enum Target {
    Http {
        url: String,
        headers: Vec<(String, Setting)>,
    },
    Stdio {
        command: String,
        args: Vec<String>,
        env: Vec<(String, Setting)>,
        dir: Option<String>,
        /// The file of the policy that it has had so far.
        policy: Option<String>,
    },
}

/// A header's or variable's value.
#[derive(Debug, PartialEq)]
pub(super) enum Setting {
    /// Harmless, or filled in from the environment: may be in the configuration.
    Plain(String),
    /// Belongs into a file of its own.
    Secret(String),
}

const KEYS: [&str; 4] = ["mcpServers", "servers", "context_servers", "mcp_servers"];
/// Keys that mean nothing to a gateway.
const DESCRIPTIVE: &[&str] = &[
    "disabled",
    "enabled",
    "description",
    "name",
    "gallery",
    "version",
];
/// Keys without which a server would not work, and which the gateway has nothing for.
const UNSUPPORTED: &[&str] = &[
    "envFile",
    "oauth",
    "auth",
    "authProviderType",
    "headersHelper",
];

impl Document {
    pub(super) fn parse(text: &str, app: App) -> anyhow::Result<Self> {
        let text = &*doc::without_fence(text);
        let json = match app == App::Codex {
            true => toml_edit::de::from_str::<serde_json::Value>(text)?.to_string(),
            false => text.to_owned(),
        };
        let doc::Document { root, doubts } = doc::read(&json).map_err(unreadable)?;
        // No client reads such a file. A value with an invisible character in it is the client's own affair.
        let is_broken = |problem: &Problem| {
            let cause = doubts.at(problem.at).map(|doubt| doubt.cause);
            matches!(
                cause,
                Some(Cause::Quote(_) | Cause::Comment | Cause::Escape(_))
            )
        };
        let pasted: Vec<_> = doubts.problems().filter(is_broken).collect();
        if !pasted.is_empty() {
            return Err(unreadable(pasted));
        }
        let Some((key, node)) = KEYS.iter().find_map(|key| Some((*key, root.child(key)?))) else {
            ensure!(root.value != Value::Null, "the file is empty");
            bail!(
                "there is neither `mcpServers` nor `servers` in it, nor Zed's `context_servers` or Codex's `mcp_servers`"
            );
        };
        Ok(Self {
            app,
            text: text.to_owned(),
            key,
            servers: doc::from_node(node).map_err(unreadable)?,
            node: node.clone(),
        })
    }
}

/// Reads the servers that do not lead through Tollgate yet; relative programs and directories start at `base`.
pub(super) fn read(file: &Document, base: &Path) -> anyhow::Result<Client> {
    let mut reader = Reader {
        app: file.app,
        base,
        remarks: Vec::new(),
    };
    let entries = file.node.entries().iter();
    let (imported, new): (Vec<_>, Vec<_>) =
        entries.partition(|entry| is_imported(&file.servers[&entry.key]));
    let mut found: Vec<Found> = Vec::new();
    for entry in new {
        match reader.target(&entry.key, &entry.value) {
            Ok(target) => found.push(Found {
                name: reader.name(&entry.key, &found),
                written: entry.key.clone(),
                target,
            }),
            Err(why) => {
                let at = match file.app == App::Codex {
                    true => String::new(),
                    false => format!("{}: ", entry.key_at),
                };
                let remark = format!(
                    "{at}server `{}` stays as it is, without a policy: {why}",
                    entry.key
                );
                reader.remarks.push(remark);
            }
        }
    }
    if found.is_empty() && imported.is_empty() {
        reader
            .remarks
            .insert(0, "there is no server in it that can be imported".into());
        bail!(reader.remarks.join("\n"));
    }
    Ok(Client {
        servers: found,
        remarks: reader.remarks,
    })
}

pub(super) fn unreadable(problems: Vec<Problem>) -> anyhow::Error {
    let lines = problems.iter().map(|p| format!("{}: {}", p.at, p.message));
    anyhow::anyhow!(lines.collect::<Vec<_>>().join("\n"))
}

struct Reader<'a> {
    app: App,
    base: &'a Path,
    remarks: Vec<String>,
}

impl Reader<'_> {
    fn remark(&mut self, server: &str, what: impl std::fmt::Display) {
        self.remarks.push(format!("{server}: {what}"));
    }

    /// A name that the gateway takes and no other server has.
    fn name(&mut self, written: &str, found: &[Found]) -> String {
        let mut name = plain(written, "_.-", 60);
        if !is_name(&name) {
            name = "server".into();
        }
        let name = unused(name, |name| found.iter().any(|other| other.name == name));
        if name != written {
            self.remark(written, format!("is called `{name}` in the gateway"));
        }
        name
    }

    fn target(&mut self, server: &str, node: &Node) -> anyhow::Result<Target> {
        if !matches!(node.value, Value::Map(_)) {
            bail!("expected a mapping, found {}", node.kind());
        }
        let is = |key, value| {
            node.child(key)
                .is_some_and(|child| child.value == Value::Bool(value))
        };
        if is("disabled", true) || is("enabled", false) {
            bail!("it is disabled");
        }
        for key in node.entries().iter().map(|entry| entry.key.as_str()) {
            if UNSUPPORTED.contains(&key) {
                bail!("`{key}` is not supported");
            }
            if !TRANSPORT_KEYS.contains(&key) && !DESCRIPTIVE.contains(&key) {
                self.remark(
                    server,
                    format!("`{key}` stays in the client's entry; the gateway does not know it"),
                );
            }
        }
        let url = ["url", "serverUrl", "httpUrl"]
            .iter()
            .find_map(|key| node.child(key));
        match (text_of(node, "command")?, url) {
            (Some(command), None) => self.stdio(server, command, node),
            (None, Some(url)) => {
                let url = url.as_str().context("its URL is not text")?;
                self.http(server, url, node)
            }
            (Some(_), Some(_)) => bail!("it has a command and a URL"),
            (None, None) => bail!("it has neither a command nor a URL"),
        }
    }

    fn http(&mut self, server: &str, url: &str, node: &Node) -> anyhow::Result<Target> {
        let url = self.placeholders(server, url);
        if url
            .split_once('?')
            .is_some_and(|(_, query)| is_secret(query))
        {
            self.remark(
                server,
                "its URL seems to hold a secret, which is now in the configuration",
            );
        }
        let mut headers =
            self.settings(server, node.child("headers").or(node.child("http_headers")))?;
        if let Some(name) = text_of(node, "bearer_token_env_var")? {
            headers.push((
                "Authorization".into(),
                self.variable(server, "Bearer ", name),
            ));
        }
        for header in node
            .child("env_http_headers")
            .map_or(&[][..], Node::entries)
        {
            let name = header
                .value
                .as_str()
                .context("a variable's name is not text")?;
            headers.push((header.key.clone(), self.variable(server, "", name)));
        }
        Ok(Target::Http { url, headers })
    }

    /// Codex has keys that name variables, where other clients have placeholders.
    fn variable(&mut self, server: &str, before: &str, name: &str) -> Setting {
        Setting::Plain(self.placeholders(server, &format!("{before}${{{name}}}")))
    }

    fn stdio(&mut self, server: &str, command: &str, node: &Node) -> anyhow::Result<Target> {
        let args = match node.child("args").map(|args| &args.value) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::List(args)) => args
                .iter()
                .map(|arg| Some(self.placeholders(server, arg.as_str()?)))
                .collect::<Option<Vec<_>>>()
                .context("an argument is not text")?,
            Some(_) => bail!("its `args` are not a list"),
        };
        let line = CommandLine::read(&self.placeholders(server, command), args)?;
        let (command, args) = (line.program, line.args);
        for (i, arg) in args.iter().enumerate() {
            let flag = i.checked_sub(1).and_then(|before| args.get(before));
            let named =
                flag.is_some_and(|f| f.starts_with('-') && is_secret(f) && !arg.starts_with('-'));
            if named
                || arg
                    .split_once(['=', ':'])
                    .is_some_and(|(name, _)| is_secret(name))
            {
                let what = "an argument seems to hold a secret, which is now in the configuration and every user of the \
                            machine can see it; better an environment variable, if the server takes one";
                self.remark(server, what);
            }
        }
        let mut env = self.settings(server, node.child("env"))?;
        if let Some(Value::List(names)) = node.child("env_vars").map(|names| &names.value) {
            for name in names {
                let name = name.as_str().context("a variable's name is not text")?;
                env.push((name.to_owned(), self.variable(server, "", name)));
            }
        }
        for (name, value) in line.env {
            let setting = self.setting(server, &name, value);
            env.retain(|(known, _)| *known != name);
            env.push((name, setting));
        }
        let dir = text_of(node, "cwd")?.map(|dir| self.placeholders(server, dir));
        if dir.iter().chain([&command]).any(|path| path.contains("${")) {
            bail!("the gateway fills in no placeholders in `command` and `cwd`");
        }
        let place = |path: &str| self.base.join(path).display().to_string();
        let is_project_file = |arg: &String| !arg.starts_with('/') && self.base.join(arg).is_file();
        let dir = dir.or_else(|| args.iter().any(is_project_file).then(String::new));
        Ok(Target::Stdio {
            command: match command.contains('/') {
                true => place(&command),
                false => command,
            },
            args,
            policy: line.policy.map(|file| {
                place(
                    &Path::new(dir.as_deref().unwrap_or_default())
                        .join(file)
                        .to_string_lossy(),
                )
            }),
            dir: dir.as_deref().map(place),
            env,
        })
    }

    /// A text with placeholders as the gateway fills them in. What the client requests from its user comes from the
    /// environment instead.
    fn placeholders(&mut self, server: &str, text: &str) -> String {
        let mut text = text.replace("${input:", "${").replace("${env:", "${");
        if self.app == App::Gemini {
            text = with_braces(&text);
        }
        if matches!(self.app, App::Vscode | App::Cursor) {
            text = text.replace("${workspaceFolder}", &self.base.to_string_lossy());
        }
        for placeholder in text.split("${").skip(1) {
            let name = placeholder.split(['}', ':']).next().unwrap_or_default();
            self.remark(
                server,
                format!("`${{{name}}}` is the gateway's environment variable `{name}`"),
            );
        }
        text
    }

    fn settings(
        &mut self,
        server: &str,
        node: Option<&Node>,
    ) -> anyhow::Result<Vec<(String, Setting)>> {
        let Some(node) = node.filter(|node| node.value != Value::Null) else {
            return Ok(Vec::new());
        };
        if !matches!(node.value, Value::Map(_)) {
            bail!("{}: expected a mapping, found {}", node.at, node.kind());
        }
        let mut settings = Vec::new();
        for entry in node.entries() {
            let value = match &entry.value.value {
                Value::String(text) | Value::Number(text) => text.clone(),
                Value::Bool(value) => value.to_string(),
                Value::Null => continue,
                _ => bail!("{}: `{}` is not text", entry.value.at, entry.key),
            };
            let setting = self.setting(server, &entry.key, value);
            settings.push((entry.key.clone(), setting));
        }
        Ok(settings)
    }

    fn setting(&mut self, server: &str, name: &str, value: String) -> Setting {
        let value = self.placeholders(server, &value);
        let Some((before, rest)) = value.split_once("${") else {
            return match may_be_shown(name, &value) {
                true => Setting::Plain(value),
                false => Setting::Secret(value),
            };
        };
        let behind = rest.split_once('}').map_or("", |rest| rest.1);
        if ["", "Bearer ", "Basic "].contains(&before)
            && (behind.is_empty() || behind.starts_with('/'))
        {
            return Setting::Plain(value);
        }
        let what = format!(
            "`{name}` has a placeholder beside what may be a secret: it is in a file now, where nothing is filled in: edit it"
        );
        self.remark(server, what);
        Setting::Secret(value)
    }
}

/// Writes `$NAME` as `${NAME}`.
fn with_braces(text: &str) -> String {
    let mut parts = text.split('$');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        match &part[..part.len() - rest.len()] {
            "" => format!("{text}${rest}"),
            name => format!("{text}${{{name}}}{rest}"),
        }
    })
}

/// The text with `-` for whatever is neither a letter, a digit nor one of these, at most so long.
pub(super) fn plain(text: &str, others: &str, most: usize) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
    let mut name = text.replace(|c| !fits(c), "-");
    name.truncate(most);
    name
}

/// The name, or with a number behind it if it is taken.
pub(super) fn unused(plain: String, taken: impl Fn(&str) -> bool) -> String {
    let mut name = plain.clone();
    let mut n = 2;
    while taken(&name) {
        name = format!("{plain}-{n}");
        n += 1;
    }
    name
}

fn text_of<'a>(node: &'a Node, key: &str) -> anyhow::Result<Option<&'a str>> {
    match node.child(key) {
        None => Ok(None),
        Some(child) if child.value == Value::Null => Ok(None),
        Some(child) => child
            .as_str()
            .map(Some)
            .with_context(|| format!("its `{key}` is not text")),
    }
}

/// Whether a value is certainly no secret. Everything else goes into a file of its own.
fn may_be_shown(name: &str, value: &str) -> bool {
    let path = value.starts_with(['/', '~', '.']) && !value.contains(char::is_whitespace);
    !is_secret(name) && (path || is_harmless(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Client {
        try_read(text).unwrap()
    }

    fn try_read(text: &str) -> anyhow::Result<Client> {
        super::read(
            &Document::parse(text, App::ClaudeCode)?,
            Path::new("/home/ada"),
        )
    }

    #[test]
    fn servers_of_every_client_are_understood() {
        let claude = read(
            r#"{"mcpServers": {
                "file system": {"command": "npx", "args": ["-y", "x"], "env": {"API_KEY": "k", "LOG": "debug", "N": 5}},
                "file-system": {"command": "./run.sh", "cwd": "sub"},
                "web": {"type": "http", "url": "https://x.example/mcp", "headers": {"Authorization": "Bearer ${TOKEN}", "X-A": "b"}},
                "old": {"type": "sse", "url": "https://x.example/sse"},
                "off": {"command": "x", "disabled": true}
            }}"#,
        );
        let names: Vec<_> = claude.servers.iter().map(|s| s.name.as_str()).collect();
        assert_eq!(names, ["file-system", "file-system-2", "web", "old"]);
        let Target::Stdio { env, args, .. } = &claude.servers[0].target else {
            panic!("stdio")
        };
        assert_eq!(args, &["-y", "x"]);
        assert_eq!(env[0].1, Setting::Secret("k".into()));
        assert_eq!(env[1].1, Setting::Plain("debug".into()));
        assert_eq!(env[2].1, Setting::Plain("5".into()));
        let Target::Stdio { command, dir, .. } = &claude.servers[1].target else {
            panic!("stdio")
        };
        assert_eq!(
            (command.as_str(), dir.as_deref()),
            ("/home/ada/./run.sh", Some("/home/ada/sub"))
        );
        let Target::Http { headers, .. } = &claude.servers[2].target else {
            panic!("http")
        };
        let from_env = Setting::Plain("Bearer ${TOKEN}".into());
        assert_eq!(headers[0].1, from_env);
        assert_eq!(headers[1].1, Setting::Secret("b".into()));
        assert_eq!(claude.remarks.len(), 4, "{:#?}", claude.remarks);

        let vs_code = read(
            "{\n  // the team's\n  \"inputs\": [],\n  \"servers\": { /* one */\n    \"a\": {\"url\": \"https://x//y\", \
             \"headers\": {\"K\": \"${input:api-key}\"}, \"dev\": {}},\n  }\n}",
        );
        assert_eq!(vs_code.servers[0].name, "a");
        assert_eq!(vs_code.remarks.len(), 2, "{:#?}", vs_code.remarks);
    }

    #[test]
    fn what_cannot_be_understood_is_an_error_with_a_place() {
        for (text, why) in [
            ("{", "1:2"),
            (
                r#"{"mcpServers": {"a": {"command": "${HOME}/x"}}}"#,
                "no placeholders",
            ),
            ("{}", "neither `mcpServers` nor `servers`"),
            (r#"{"mcpServers": {}}"#, "no server"),
            (r#"{"mcpServers": {"a": 5}}"#, "1:17: server `a`"),
            (
                r#"{"mcpServers": {"a": {}}}"#,
                "neither a command nor a URL",
            ),
            (
                r#"{"mcpServers": {"a": {"command": "x", "url": "y"}}}"#,
                "a command and a URL",
            ),
            (
                r#"{"mcpServers": {"a": {"command": ["x"]}}}"#,
                "`command` is not text",
            ),
            (
                r#"{"mcpServers": {"a": {"command": "x", "args": "y"}}}"#,
                "`args` are not a list",
            ),
            (
                r#"{"mcpServers": {"a": {"command": "x"}, "a": {"command": "y"}}}"#,
                "already at",
            ),
        ] {
            let error = format!("{:#}", try_read(text).unwrap_err());
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn arguments_that_look_like_secrets_are_remarked() {
        for (args, remarks) in [
            (r#"["--api-key", "abc"]"#, 1),
            (r#"["--token=abc"]"#, 1),
            (r#"["--verbose", "abc", "${workspaceFolder}"]"#, 1),
            (r#"["-y", "server"]"#, 0),
        ] {
            let client = read(&format!(
                r#"{{"mcpServers": {{"a": {{"command": "x", "args": {args}}}}}}}"#
            ));
            assert_eq!(
                client.remarks.len(),
                remarks,
                "{args}: {:?}",
                client.remarks
            );
        }
    }
}
