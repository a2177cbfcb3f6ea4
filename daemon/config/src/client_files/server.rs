//! Translates a client's entry into a server of the gateway.

use super::{
    app::{TRANSPORT_KEYS, URL_KEYS},
    clients::App,
    command_line::CommandLine,
    document::{Document, Entry, members, scalar},
    environment::inherited,
    headers::{self, HeaderSource},
    obstacles::{self, Mediator},
    placeholders::{Field, Placeholders, Template, with_home},
};
use crate::{given_secrets::has_secret, inline_secrets, is_harmless};
use anyhow::{Context as _, bail, ensure};
use daemon_base::{bounds::Bounds, file::SECRET_BYTES};
use proto::mask::names_secret;
use serde_json::{Map, Value, json};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

/// A server of the gateway.
#[derive(Debug, Default)]
pub struct Server {
    /// Its keys in the configuration. Those of its secrets are `null`.
    pub keys: Map<String, Value>,
    pub secrets: Vec<Secret>,
    /// The file of the policy that it has had so far.
    pub policy: Option<String>,
    /// What could not be carried over as it was, for people.
    pub remarks: Vec<String>,
}

impl Server {
    /// Its keys with the values of its secrets, for a configuration that is not written.
    pub fn keys_with_secrets(&self) -> Map<String, Value> {
        let mut keys = self.keys.clone();
        for secret in &self.secrets {
            keys[secret.key][&secret.name] = secret.value.replace("${", "$${").into();
        }
        keys
    }
}

/// A header or variable that belongs into a file of its own.
#[derive(Debug)]
pub struct Secret {
    /// `headers` or `env`.
    pub key: &'static str,
    pub name: String,
    pub value: String,
}

/// An error says why the entry must stay with its client.
pub fn translate(file: &Document, entry: &Entry) -> anyhow::Result<Server> {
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
        obstacles::check(self.file.origin.app, self.entry, Mediator::Gateway)?;
        let client = self.file.origin.app.client();
        for (key, _) in members(entry) {
            let key = key.as_str();
            let is_timeout = client.timeout_key.is_some_and(|(own, _)| own == key);
            if !obstacles::is_unsupported(key)
                && !TRANSPORT_KEYS.contains(&key)
                && !obstacles::is_descriptive(key)
                && !is_timeout
            {
                self.values.remark(format!(
                    "`{key}` stays in the client's entry; the gateway does not enforce it"
                ));
            }
        }
        match URL_KEYS.iter().find(|key| !entry[**key].is_null()) {
            Some(key) => self.http(text(&entry[*key], key)?)?,
            None => self.command()?,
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
        let mut settings = Settings::new();
        for header in headers::of(&self.entry.value)? {
            let name = header.name;
            if header.is_of_protocol() {
                self.values
                    .remark(format!("`{name}` is left out: the gateway sets it itself"));
                continue;
            }
            let value = match header.source {
                HeaderSource::Written(text) => self.values.read(&text, Field::Header)?,
                HeaderSource::BearerVariable(variable) => self.values.bearer(variable)?,
                HeaderSource::Variable(variable) => {
                    let Some(value) = self.values.optional(variable)? else {
                        self.values.remark(format!(
                            "`{name}` is left out, because `{variable}` is not set"
                        ));
                        continue;
                    };
                    value
                }
            };
            settings.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
            settings.push((name.to_owned(), value));
        }
        Ok(settings)
    }

    fn command(&mut self) -> anyhow::Result<()> {
        let entry = &self.entry.value;
        let line = CommandLine::of(entry)?;
        let mut env = self.variables(&entry["env"])?;
        env.extend(self.variables(&entry["command"]["env"])?);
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
        let values = args
            .iter()
            .filter_map(Template::as_text)
            .map(path_in_argument);
        let program = Some(program).filter(|path| path.components().count() > 1);
        let relative = values.chain(program).filter(|path| path.is_relative());
        let (files, others): (Vec<_>, Vec<_>) =
            relative.partition(|path| base.join(path).is_file());
        let is_path = |path: &&Path| starts_at_working_directory(path) || Some(*path) == program;
        let cwd = Some(&*cwd).filter(|cwd| !cwd.as_os_str().is_empty());
        if let Some(path) = cwd.or(others.into_iter().find(is_path)) {
            bail!(
                "`{}` depends on where the client starts it, which the gateway does not know: write the whole path",
                path.display()
            );
        }
        Ok((!files.is_empty()).then(|| base.to_owned()))
    }

    fn variables(&mut self, env: &Value) -> anyhow::Result<Settings> {
        ensure!(
            env.is_null() || env.is_object(),
            "its `env` is not a mapping"
        );
        let mut settings = Settings::new();
        for (name, value) in members(env).filter(|(_, value)| !value.is_null()) {
            let value = match scalar(value) {
                Some(scalar) => Template::text(&scalar),
                None => self.values.read(text(value, name)?, Field::Variable)?,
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

/// An argument, or the value of an `--option=value`, read as a path.
fn path_in_argument(text: &str) -> &Path {
    let option = text.split_once('=').filter(|_| text.starts_with('-'));
    Path::new(option.map_or(text, |(_, value)| value))
}

fn starts_at_working_directory(path: &Path) -> bool {
    path.starts_with(".") || path.starts_with("..")
}
