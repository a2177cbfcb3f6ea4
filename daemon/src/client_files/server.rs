//! Translates a client's entry into a server of the gateway.

use super::{
    app::{self, TRANSPORT_KEYS, URL_KEYS},
    clients::App,
    command_line::CommandLine,
    document::{Document, Entry, members, scalar},
    environment::inherited,
    placeholders::{Field, Placeholders, Template, with_home},
};
use crate::{
    bounds::Bounds,
    config::{given_secrets::has_secret, inline_secrets, is_harmless},
    file::SECRET_BYTES,
};
use anyhow::{Context as _, bail, ensure};
use proto::mask::names_secret;
use serde_json::{Map, Value, json};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

/// Keys that mean nothing to a gateway.
#[rustfmt::skip]
const DESCRIPTIVE: &[&str] = &["disabled", "enabled", "description", "name", "gallery", "version", "bundled"];

/// Keys that the gateway has nothing for, and without which a server would not work or would be less safe.
#[rustfmt::skip]
const UNSUPPORTED: [(&[&str], &str); 6] = [
    (&["oauth", "oauthClient", "oauthClientId", "oauthScopes", "auth", "authProviderType", "oauth_resource", "scopes"], "add it to the configuration yourself, with `oauth: shared` or `oauth: person`"),
    (&["oidc"], "only the client can get its token"),
    (&["envFile"], "put its variables under `env`"),
    (&["headersHelper"], "put the headers under `headers`"),
    (&["sandboxEnabled"], "the command would leave the client's sandbox"),
    (&["remote"], "the command would run on this machine"),
];

/// Headers that the gateway sets as a client does, whatever an entry says.
#[rustfmt::skip]
const PROTOCOL_HEADERS: &[&str] = &["accept", "connection", "content-length", "content-type", "mcp-protocol-version"];

/// A server of the gateway.
#[derive(Debug, Default)]
pub(crate) struct Server {
    /// Its keys in the configuration. Those of its secrets are `null`.
    pub keys: Map<String, Value>,
    pub secrets: Vec<Secret>,
    /// The file of the policy that it has had so far.
    pub policy: Option<String>,
    /// What could not be carried over as it was, for people.
    pub remarks: Vec<String>,
}

/// A header or variable that belongs into a file of its own.
#[derive(Debug)]
pub(crate) struct Secret {
    /// `headers` or `env`.
    pub key: &'static str,
    pub name: String,
    pub value: String,
}

/// An error says why the entry must stay with its client.
pub(crate) fn translate(file: &Document, entry: &Entry) -> anyhow::Result<Server> {
    let mut translator = Translator {
        file,
        entry,
        values: Placeholders {
            file,
            entry,
            remarks: Vec::new(),
        },
        server: Server::default(),
    };
    translator.server()?;
    Ok(Server {
        remarks: translator.values.remarks,
        ..translator.server
    })
}

struct Translator<'a> {
    file: &'a Document,
    entry: &'a Entry,
    values: Placeholders<'a>,
    server: Server,
}

type Settings = Vec<(String, Template)>;

impl Translator<'_> {
    fn set(&mut self, key: &str, value: Value) {
        if ![Value::Null, json!([]), json!({})].contains(&value) {
            self.server.keys.insert(key.to_owned(), value);
        }
    }

    fn server(&mut self) -> anyhow::Result<()> {
        let entry = &self.entry.value;
        ensure!(entry.is_object(), "it is not a mapping");
        ensure!(
            entry["disabled"] != true && entry["enabled"] != false,
            "it is disabled"
        );
        ensure!(
            self.entry.keys[0] != "powers",
            "it belongs to a power, whose entries Kiro writes itself"
        );
        let client = self.file.origin.app.client();
        for (key, value) in members(entry) {
            let key = key.as_str();
            let is_timeout = client.timeout_key.is_some_and(|(own, _)| own == key);
            if let Some((_, why)) = UNSUPPORTED.iter().find(|(keys, _)| keys.contains(&key)) {
                ensure!(
                    value.is_null() || *value == false,
                    "`{key}` is not supported: {why}"
                );
            } else if !TRANSPORT_KEYS.contains(&key) && !DESCRIPTIVE.contains(&key) && !is_timeout {
                self.values.remark(format!(
                    "`{key}` stays in the client's entry; the gateway does not enforce it"
                ));
            }
        }
        if let Some(name @ ("ws" | "websocket" | "sdk")) = app::declared_type(entry) {
            bail!("the gateway has no transport `{name}`");
        }
        let url = URL_KEYS.iter().find(|key| !entry[**key].is_null());
        match (&entry["command"], url) {
            (Value::Null, None) => bail!("it has neither a command nor a URL"),
            (Value::Null, Some(key)) => self.http(text(&entry[*key], key)?)?,
            (_, None) => self.command()?,
            (_, Some(_)) => bail!("it has a command and a URL"),
        }
        let usual = Bounds::default().upstream_timeout;
        let timeout = self.file.origin.app.timeout(entry).unwrap_or_else(|key| {
            self.values.remark(format!(
                "its `{key}` is no number, so the gateway waits {} s for a call: the server's `timeout` changes that",
                usual.as_secs()
            ));
            None
        });
        let of_file = self.file.timeout.filter(|_| entry["timeout"].is_null());
        let longer = of_file.or(timeout).filter(|timeout| *timeout > usual);
        let seconds = longer.map(|timeout| format!("{}s", timeout.as_secs()));
        self.set("timeout", json!(seconds));
        self.set("state", json!("client"));
        self.set("roots", json!(client.may_send_roots.then_some("client")));
        Ok(())
    }

    fn http(&mut self, url: &str) -> anyhow::Result<()> {
        let url = self.values.read(url.trim(), Field::Other)?;
        let headers = self.headers()?;
        let now = url.now()?;
        // A placeholder may stand for a credential too.
        let has_credentials = url.as_text().is_none()
            || !inline_secrets::values_in(&[&now]).is_empty()
            || headers.iter().any(|(name, value)| {
                names_secret(name) || value.as_text().is_none_or(|value| has_secret(name, value))
            });
        let is_remote = !is_local(&now);
        if is_remote && !has_credentials {
            self.values.remark(
                "has no credentials. If your client signs in to it (OAuth), the gateway needs `oauth` for it: \
                 `tollgate check --live` tells, and --skip leaves it with the client",
            );
        }
        self.set("url", url.written(|_| false)?.into());
        self.set(
            "transport",
            json!(self.file.origin.app.transport(&self.entry.value)),
        );
        self.set("proxy", json!(is_remote.then_some("env")));
        self.settings("headers", &headers)
    }

    fn headers(&mut self) -> anyhow::Result<Settings> {
        let entry = &self.entry.value;
        let mut headers = self.read_settings(entry, "headers")?;
        headers.extend(self.read_settings(entry, "http_headers")?);
        // Codex has keys that name variables, where other clients have placeholders. They overrule its other headers.
        let mut named = Settings::new();
        for (header, variable) in members(&entry["env_http_headers"]) {
            let variable = text(variable, header)?;
            match self.values.optional(variable)? {
                Some(value) => named.push((header.clone(), value)),
                None => self.values.remark(format!(
                    "`{header}` is left out, because `{variable}` is not set"
                )),
            }
        }
        if let Some(token) = entry["bearer_token"].as_str() {
            let value = Template::text(&format!("Bearer {token}"));
            named.push(("Authorization".into(), value));
        }
        if let Some(variable) = entry["bearer_token_env_var"].as_str() {
            named.push(("Authorization".into(), self.values.bearer(variable)?));
        }
        for (name, value) in named {
            headers.retain(|(known, _)| !known.eq_ignore_ascii_case(&name));
            headers.push((name, value));
        }
        headers.retain(|(name, _)| {
            let is_own = PROTOCOL_HEADERS.contains(&&*name.to_ascii_lowercase());
            if is_own {
                self.values
                    .remark(format!("`{name}` is left out: the gateway sets it itself"));
            }
            !is_own
        });
        // Some clients send such a header and others drop it, so what it means is not known.
        anyhow::ensure!(
            !headers
                .iter()
                .any(|(name, _)| name.eq_ignore_ascii_case("host")),
            "a client usually sets `Host` itself: add it to the gateway's `headers` by hand if its server needs that"
        );
        Ok(headers)
    }

    fn command(&mut self) -> anyhow::Result<()> {
        let entry = &self.entry.value;
        let line = CommandLine::of(entry)?;
        let mut env = self.read_settings(entry, "env")?;
        env.extend(self.read_settings(&entry["command"], "env")?);
        for (name, value) in &line.env {
            env.retain(|(known, _)| known != name);
            env.push((name.clone(), self.values.read(value, Field::Other)?));
        }
        self.add_clients_variables(&mut env)?;
        let is_vscodes = self.file.origin.app == App::Vscode;
        let args = line.args.iter().map(|argument| {
            // VS Code replaces a leading `~` in every argument.
            let is_in_home = is_vscodes && (argument == "~" || argument.starts_with("~/"));
            let home = is_in_home.then(|| format!("${{userHome}}{}", &argument[1..]));
            self.values
                .read(home.as_ref().unwrap_or(argument), Field::Other)
        });
        let args = args.collect::<anyhow::Result<Vec<_>>>()?;
        let texts: Vec<String> = args.iter().map(|arg| arg.texts().collect()).collect();
        if !inline_secrets::values_in(&texts).is_empty() {
            self.values.remark(
                "an argument seems to hold a secret, and every user of the machine can see a command's arguments; \
                 better an environment variable, if the server takes one",
            );
        }
        let program = self.path(&line.program)?;
        let dir = self.directory(&program, &args)?;
        let start = dir.as_deref().unwrap_or(&self.file.origin.base);
        let place = |path: &Path| start.join(path).components().collect::<PathBuf>();
        let program = match program.to_string_lossy().contains('/') {
            true => place(&program),
            false => program,
        };
        if let Some(policy) = &line.policy {
            self.server.policy = Some(place(&self.path(policy)?).display().to_string());
        }
        let is_own = |name: &str| env.iter().any(|(own, _)| own == name);
        let written = args.iter().map(|argument| argument.written(is_own));
        let written = written.collect::<anyhow::Result<Vec<_>>>()?;
        let mut passed = self.named_variables()?;
        let passes_environment = self.file.origin.passes_environment(&self.file.path);
        passed.extend(inherited(passes_environment, &texts));
        // With `null`, an entry takes a variable away.
        passed.retain(|name| !is_own(name) && entry["env"].get(name).is_none());
        passed.sort();
        passed.dedup();
        self.set("command", program.to_string_lossy().into());
        self.set("args", written.into());
        self.settings("env", &env)?;
        self.set("pass_env", passed.into());
        self.set("dir", json!(dir.as_deref().map(Path::to_string_lossy)));
        self.set("same_user", true.into());
        Ok(())
    }

    /// Adds the variables that the client gives a command besides those of its `env`.
    fn add_clients_variables(&mut self, env: &mut Settings) -> anyhow::Result<()> {
        let lacks = |env: &Settings, name: &str| env.iter().all(|(own, _)| own != name);
        let origin = &self.file.origin;
        let folder = match origin.app {
            App::ClaudeCode => self
                .file
                .project(self.entry)
                .map(|project| ("CLAUDE_PROJECT_DIR", project)),
            App::ClaudePlugin => Some(("CLAUDE_PLUGIN_ROOT", &*origin.base)),
            _ => None,
        };
        if let Some((name, folder)) = folder.filter(|(name, _)| lacks(env, name)) {
            env.push((name.into(), Template::text(&folder.to_string_lossy())));
        }
        // VS Code appends an entry's `PATH` to its own.
        let path = env.iter_mut().find(|(name, _)| name == "PATH");
        if let Some((_, path)) = path.filter(|_| origin.app == App::Vscode) {
            let own = text(&self.entry.value["env"]["PATH"], "PATH").unwrap_or_default();
            if !own.is_empty() && !own.contains("${env:PATH}") {
                let both = format!("${{env:PATH}}:{own}");
                *path = self.values.read(&both, Field::Variable)?;
            }
        }
        let stored = self.entry.value["env_keys"]
            .as_array()
            .filter(|_| origin.app == App::Goose);
        for name in stored.into_iter().flatten() {
            let name = text(name, "env_keys")?;
            if lacks(env, name) {
                env.push((name.into(), self.values.stored_secret(name)?));
            }
        }
        Ok(())
    }

    /// The variables that Codex passes on if they are set.
    fn named_variables(&self) -> anyhow::Result<Vec<String>> {
        let names = self.entry.value["env_vars"]
            .as_array()
            .into_iter()
            .flatten();
        let names = names.map(|name| text(name.get("name").unwrap_or(name), "env_vars"));
        names.map(|name| name.map(str::to_owned)).collect()
    }

    /// A program or a folder. The gateway fills in no placeholders there, so they get today's values.
    fn path(&mut self, text: &str) -> anyhow::Result<PathBuf> {
        let said = self.values.remarks.len();
        let template = self.values.read(text, Field::Path)?;
        let now = template.now()?;
        if template.as_text().is_none() {
            self.values.remarks.truncate(said);
            self.values
                .remark(format!("`{text}` is written as `{now}`"));
        }
        with_home(&now)
    }

    /// Where a command starts; `None`: where the gateway does.
    fn directory(&mut self, program: &Path, args: &[Template]) -> anyhow::Result<Option<PathBuf>> {
        let project = self.file.project(self.entry);
        let cwd = match &self.entry.value["cwd"] {
            Value::Null => PathBuf::new(),
            cwd => self.path(text(cwd, "cwd")?)?,
        };
        if cwd.is_absolute() {
            return Ok(Some(cwd));
        }
        if let Some(project) = project {
            ensure!(project.is_dir(), "its project's folder does not exist");
            return Ok(Some(project.join(cwd).components().collect()));
        }
        // Without a project a relative path has a certain meaning only if it leads to a file beside the client's own.
        let base = &self.file.origin.base;
        let values = args.iter().filter_map(Template::as_text).map(|text| {
            let option = text.split_once('=').filter(|_| text.starts_with('-'));
            Path::new(option.map_or(text, |(_, value)| value))
        });
        let program = Some(program).filter(|path| path.components().count() > 1);
        let relative = values.chain(program).filter(|path| path.is_relative());
        let (files, others): (Vec<_>, Vec<_>) =
            relative.partition(|path| base.join(path).is_file());
        let is_path = |path: &&Path| {
            path.starts_with(".") || path.starts_with("..") || Some(*path) == program
        };
        let cwd = Some(&*cwd).filter(|cwd| !cwd.as_os_str().is_empty());
        if let Some(path) = cwd.or(others.into_iter().find(is_path)) {
            bail!(
                "`{}` depends on where the client starts it, which the gateway does not know: write the whole path",
                path.display()
            );
        }
        Ok((!files.is_empty()).then(|| base.to_owned()))
    }

    fn read_settings(&mut self, of: &Value, key: &str) -> anyhow::Result<Settings> {
        ensure!(
            of[key].is_null() || of[key].is_object(),
            "its `{key}` is not a mapping"
        );
        let field = if key == "env" {
            Field::Variable
        } else {
            Field::Header
        };
        let mut settings = Settings::new();
        for (name, value) in members(&of[key]).filter(|(_, value)| !value.is_null()) {
            let value = match scalar(value) {
                Some(scalar) => Template::text(&scalar),
                None => self.values.read(text(value, name)?, field)?,
            };
            settings.push((name.clone(), value));
        }
        Ok(settings)
    }

    /// Sets `headers` or `env`. A secret goes into a file of its own, unless it has a placeholder.
    fn settings(&mut self, key: &'static str, settings: &Settings) -> anyhow::Result<()> {
        let mut written = Map::new();
        for (name, template) in settings {
            let is_own = |other: &str| {
                key == "env" && other != name && settings.iter().any(|(own, _)| own == other)
            };
            let value = match (template.as_text(), template.as_file()) {
                (Some(value), _) if has_secret(name, value) => {
                    ensure!(
                        (value.len() as u64) < SECRET_BYTES,
                        "`{name}` is longer than {SECRET_BYTES} bytes"
                    );
                    let (name, value) = (name.clone(), value.to_owned());
                    self.server.secrets.push(Secret { key, name, value });
                    Value::Null
                }
                (_, Some(("", file))) => json!({ "file": file.to_string_lossy() }),
                (_, Some((prefix, file))) => {
                    json!({ "file": file.to_string_lossy(), "prefix": prefix })
                }
                (None, None) if !template.texts().all(is_framing) => {
                    self.values.remark(format!(
                        "`{name}` has a placeholder, so the rest of it is in the configuration, and not among the secrets"
                    ));
                    template.written(is_own)?.into()
                }
                _ => template.written(is_own)?.into(),
            };
            written.insert(name.clone(), value);
        }
        self.set(key, written.into());
        Ok(())
    }
}

fn text<'a>(value: &'a Value, key: &str) -> anyhow::Result<&'a str> {
    value
        .as_str()
        .with_context(|| format!("its `{key}` is not text"))
}

/// Whether a text beside a placeholder is certainly no secret.
fn is_framing(text: &str) -> bool {
    ["Bearer ", "Basic "].contains(&text) || text.starts_with('/') || is_harmless(text)
}

fn is_local(url: &str) -> bool {
    let uri = url.parse::<http::Uri>().unwrap_or_default();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_own = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_own)
}
