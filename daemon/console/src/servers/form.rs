//! The form that adds or changes a server. `pasted` reads its texts, and `save` acts on it.

use super::{
    pasted::{self, PastedServer},
    target, url,
};
use crate::{
    Page, Reply, Section, Visit,
    resources::{self, Named},
    ui::{
        self, Icon, Tone,
        field::{Field, Problems, hidden, segments},
    },
};
use daemon_base::sys::privileges;
use maud::{Markup, html};
use proto::admin::control::{Put, Resource};
use proto_ledger::control::Kind;
use serde::Deserialize;
use serde_json::{Value, json};

/// What to do before a command can be added here.
pub(super) const ALLOW_COMMANDS: &str = "This gateway starts only the commands in its files, because a command can do anything on its machine. \
    To add them here, set `commands_from_cluster: true` in the section `cluster` of its configuration, and restart it.";

const SECRETS: [(&str, &str); 5] = [
    ("none", "None"),
    ("typed", "Enter it"),
    ("env", "From a variable"),
    ("file", "From a file"),
    ("oauth", "OAuth"),
];

#[derive(Deserialize)]
#[serde(default)]
pub(super) struct Form {
    pub name: String,
    /// `url`, `command` or `document`.
    pub kind: String,
    pub url: String,
    pub command: String,
    pub document: String,
    /// `none`, `typed`, `env`, `file` or `oauth`.
    pub secret: String,
    pub source: String,
    /// A secret that was typed. It is never shown again.
    pub value: String,
    /// What stands for that secret while the form is tested or corrected.
    pub sealed: String,
    pub same_user: bool,
    pub header: String,
    pub prefix: String,
    pub variable: String,
    /// The version that is changed, `file`, or empty for a new server.
    pub version: String,
    /// The document of that version as JSON, to tell this person's changes from somebody else's.
    pub opened: String,
    /// Whether the connection is only tried.
    pub test: bool,
}

impl Default for Form {
    fn default() -> Self {
        Self {
            name: String::new(),
            kind: "url".to_owned(),
            url: String::new(),
            command: String::new(),
            document: String::new(),
            secret: "none".to_owned(),
            source: String::new(),
            value: String::new(),
            sealed: String::new(),
            same_user: false,
            header: "Authorization".to_owned(),
            prefix: String::new(),
            variable: String::new(),
            version: String::new(),
            opened: String::new(),
            test: false,
        }
    }
}

impl Form {
    /// The field that says where the server is.
    pub(super) fn main_field(&self) -> &'static str {
        match self.kind.as_str() {
            "command" => "command",
            "document" => "document",
            _ => "url",
        }
    }

    /// Moves a command line or a block that was pasted into another field to its own.
    pub(super) fn sort_pasted(&mut self) {
        let text = std::mem::take(match self.main_field() {
            "command" => &mut self.command,
            "document" => &mut self.document,
            _ => &mut self.url,
        });
        if pasted::is_command(&text) && self.version.is_empty() {
            self.kind = "command".into();
        } else if text.trim_start().starts_with(['{', '"']) && text.contains("\":") {
            self.kind = "document".into();
        }
        match self.main_field() {
            "command" => self.command = text.replace("\\\r\n", " "),
            "document" => self.document = text,
            _ => self.url = text,
        }
    }

    pub(super) fn servers(&self, problems: &mut Problems) -> Option<Vec<PastedServer>> {
        match self.main_field() {
            "document" => problems.check("document", pasted::document(&self.document)),
            _ => {
                let server = self.read(problems)?;
                Some(vec![(pasted::suggested_name(&server), server)])
            }
        }
    }

    fn read(&self, problems: &mut Problems) -> Option<Value> {
        let field = self.main_field();
        let mut server = match field {
            "command" => problems.check(field, pasted::command(&self.command)),
            _ => problems.check(field, read_url(self.url.trim())),
        };
        if self.secret == "none" {
            return server;
        }
        if self.secret == "oauth" {
            server.as_mut()?["oauth"] = "shared".into();
            return server;
        }
        let (source, is_url) = (self.source.trim(), field == "url");
        let is_variable = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let mut reference = match self.secret.as_str() {
            "typed" if self.sealed.is_empty() => {
                problems.check("value", Err("Enter the secret."))?
            }
            "typed" => json!({ "sealed": self.sealed }),
            "file" if source.starts_with('/') => json!({ "file": source }),
            "env" if is_variable(source) => json!({ "env": source }),
            "file" => problems.check(
                "source",
                Err("Give the file's whole path, such as `/run/secrets/crm`."),
            )?,
            _ => problems.check(
                "source",
                Err("Give the variable's name, such as `CRM_TOKEN`, and not the secret itself."),
            )?,
        };
        if is_url && !self.prefix.trim().is_empty() {
            reference["prefix"] = format!("{} ", self.prefix.trim()).into();
        }
        let (section, field, name) = match is_url {
            true => ("headers", "header", self.header.trim()),
            false => ("env", "variable", self.variable.trim()),
        };
        if name.parse::<http::HeaderName>().is_err() {
            problems.add(
                field,
                "Give the name under which the server expects the secret.",
            );
        }
        server.as_mut()?[section][name] = reference;
        server
    }
}

fn read_url(text: &str) -> Result<Value, &'static str> {
    match ::url::Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(json!({ "url": text })),
        _ => Err("Give the whole URL, such as `https://crm.example.com/mcp`."),
    }
}

pub(super) fn page(visit: &Visit, form: &Form, problems: &Problems, result: Markup) -> Page {
    let (is_new, is_file) = (form.version.is_empty(), form.version == "file");
    let mut kinds = vec![
        ("url", "URL"),
        ("command", "Command"),
        ("document", "YAML or JSON"),
    ];
    let allows_commands = is_file || visit.console.site.allows_commands;
    let secrets: Vec<_> = SECRETS
        .into_iter()
        .filter(|(kind, _)| *kind != "typed" || !is_file)
        .collect();
    let secret_hint = if form.sealed.is_empty() {
        "It is stored encrypted, and never shown again."
    } else {
        "Leave this empty to keep what you entered."
    };
    let command_hint = if allows_commands {
        "The gateway starts it on its own machine, without a shell. Name files by their absolute paths."
    } else {
        ALLOW_COMMANDS
    };
    let document_hint = if is_new {
        "A client's `mcpServers` block, or the keys of one server. A secret that you write in it is stored encrypted."
    } else {
        "A secret that you write here is stored encrypted. Leave `?…` as it is to keep the hidden query of a URL. Prices also have fields on the server's page."
    };
    // The other forms would drop the keys that they have no field for.
    kinds.retain(|(kind, _)| *kind == "document" || is_new || is_file);
    let field = |name, label, value| Field::new(name, label, value).problems(problems);
    let back = if is_new {
        visit.url("servers")
    } else {
        url(visit, &form.name)
    };
    let body = html! {
        form.card.narrow #server method="post" action=(visit.url("servers/save")) data-in-place {
            div.stack.pad {
                (visit.token()) (hidden("version", &form.version)) (hidden("opened", &form.opened)) (problems.general())
                @if is_file {
                    (resources::file_notice(Kind::Server))
                    p.muted { "The query of a URL and the arguments of a command may hold keys, and are not shown. Add them again to what you change." }
                }
                @if is_new {
                    (field("name", "Name", &form.name).placeholder("crm").hint("Clients reach it at `/mcp/NAME`. Without one, it is named after its command or URL."))
                } @else { (hidden("name", &form.name)) }
                (segments("kind", "How it is reached", &kinds, &form.kind))
                div.for-url { (field("url", "URL", &form.url).placeholder("https://crm.example.com/mcp").hint("Streamable HTTP or HTTP+SSE.")) }
                @if kinds.len() > 2 {
                    div.for-command { (field("command", "Command", &form.command).placeholder("npx -y @modelcontextprotocol/server-memory").hint(command_hint)) }
                }
                div.for-document { (field("document", "Document", &form.document).area(10).hint(document_hint)) }
                @if allows_commands && is_new {
                    div.not-for-url { (ui::field::checkbox("same_user", "Run commands as the gateway's own user, who can read its files and secrets", form.same_user)) }
                }
                fieldset.field.not-for-document {
                    legend { "Secret" }
                    div.stack {
                        (segments("secret", "Where the secret is", &secrets, &form.secret))
                        div.stack.for-secret {
                            div.for-typed { (hidden("sealed", &form.sealed)) (field("value", "The secret", "").secret().hint(secret_hint)) }
                            div.not-for-typed { (field("source", "Variable or file on each node", &form.source).placeholder("CRM_TOKEN").hint("Only this reference is stored, and never the secret.")) }
                            div.columns.for-url {
                                (field("header", "Header", &form.header))
                                (field("prefix", "Word before the secret", &form.prefix).optional())
                            }
                            @if kinds.len() > 2 { div.for-command { (field("variable", "The server's variable", &form.variable).placeholder("API_TOKEN")) } }
                        }
                    }
                }
                (result)
            }
            footer.reversed {
                button.button.primary { @if is_new { "Add server" } @else if is_file { "Show the text" } @else { "Save" } }
                a.button href=(back) { "Cancel" }
                @if !is_file { button.button.apart name="test" value="true" { (Icon::Refresh) "Test the connection" } }
            }
        }
    };
    let page = match is_new {
        true => Page::new(Section::Servers, "Add a server", body).back(back, "Servers"),
        false => Page::new(Section::Servers, &format!("Change {}", form.name), body)
            .back(back, &form.name),
    };
    page.refused_if(!problems.is_empty())
}

pub(super) async fn new(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let form = Form {
        prefix: "Bearer".to_owned(),
        // Such a gateway has no other way to run a command.
        same_user: !privileges::may_change_users(),
        ..Form::default()
    };
    Ok(page(&visit, &form, &Problems::default(), html! {}).into())
}

pub(super) async fn change(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let Named { name } = visit.query()?;
    let (server, document) = resources::one(&visit, Kind::Server, &name).await?;
    let mut form = Form {
        name,
        prefix: "Bearer".to_owned(),
        version: "file".to_owned(),
        ..Form::default()
    };
    match server.version.zip(document) {
        Some((version, document)) => {
            form.opened.clone_from(&document);
            let document = serde_json::from_str::<Value>(&document)
                .map_or(document, |read| daemon_config::yaml(&read));
            (form.kind, form.document, form.version) =
                ("document".to_owned(), document, version.to_string());
        }
        None if server.summary.starts_with("stdio") => {
            (form.kind, form.command) = ("command".to_owned(), target(&server).to_owned())
        }
        None => form.url = target(&server).to_owned(),
    }
    Ok(page(&visit, &form, &Problems::default(), html! {}).into())
}

/// Only the keys that change: the form has never seen the query of the URL or the arguments of the command.
pub(super) fn file_text(present: &Resource, mut server: Value) -> Markup {
    if let Some(keys) = server.as_object_mut() {
        keys.retain(|key, value| match key.as_str() {
            "url" | "command" => *value != target(present),
            _ => *value != json!([]),
        });
    }
    if server == json!({}) {
        return ui::notice(Tone::Plain, html! { "Nothing is changed." });
    }
    let text = daemon_config::yaml(&json!({ "servers": { present.name.as_str(): server } }));
    ui::code(
        "text",
        "Set these keys in the file, and keep all others",
        &text,
    )
}
