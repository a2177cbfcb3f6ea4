//! Adding and changing a server. A secret is never typed here: the form names where each node reads it.

use super::{target, url, verdict};
use crate::{
    config,
    console::{
        Page, Reply, Section, Visit,
        resources::{self, Named},
        ui::{
            self, Icon, Tone,
            field::{Field, Problems, hidden, segments},
        },
    },
};
use http::StatusCode;
use maud::{Markup, html};
use proto::{
    admin::{
        control::{Put, Resource},
        servers::TestServer,
    },
    control::Kind,
    doc,
};
use serde::Deserialize;
use serde_json::{Value, json};

const SECRETS: [(&str, &str); 4] = [
    ("none", "None"),
    ("env", "From a variable"),
    ("file", "From a file"),
    ("oauth", "OAuth"),
];

#[derive(Deserialize)]
#[serde(default)]
struct Form {
    name: String,
    /// `url`, `command` or `document`.
    kind: String,
    url: String,
    command: String,
    document: String,
    /// `none`, `env`, `file` or `oauth`.
    secret: String,
    source: String,
    header: String,
    prefix: String,
    variable: String,
    /// The version that is changed, `file`, or empty for a new server.
    version: String,
    /// Whether the connection is only tried.
    test: bool,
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
            header: "Authorization".to_owned(),
            prefix: String::new(),
            variable: String::new(),
            version: String::new(),
            test: false,
        }
    }
}

impl Form {
    /// The field that says where the server is.
    fn main_field(&self) -> &'static str {
        match self.kind.as_str() {
            "command" => "command",
            "document" => "document",
            _ => "url",
        }
    }

    fn read(&self, problems: &mut Problems) -> Option<Value> {
        let field = self.main_field();
        let mut server = match field {
            "document" => return problems.check(field, read_document(&self.document)),
            "command" => problems.check(field, read_command(&self.command)),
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
        server.as_mut()?[section] = json!({ name: reference });
        server
    }
}

fn read_url(text: &str) -> Result<Value, &'static str> {
    match ::url::Url::parse(text) {
        Ok(url) if matches!(url.scheme(), "http" | "https") => Ok(json!({ "url": text })),
        _ => Err("Give the whole URL, such as `https://crm.example.com/mcp`."),
    }
}

fn read_command(text: &str) -> Result<Value, &'static str> {
    let words = shlex::split(text).ok_or("A quote is not closed.")?;
    let (command, args) = words
        .split_first()
        .ok_or("Give the command that starts the server.")?;
    Ok(json!({ "command": command, "args": args }))
}

fn read_document(text: &str) -> Result<Value, String> {
    if text.contains('…') {
        return Err("What may hold a key, such as the query of a URL, is not shown: write it again in the place of `…`.".to_owned());
    }
    let read = doc::parse(text).and_then(|node| doc::from_node::<Value>(&node));
    let document = read.map_err(|problems| {
        let lines = problems
            .iter()
            .map(|found| format!("{}: {}", found.at, found.message));
        lines.collect::<Vec<_>>().join("\n")
    })?;
    match document.is_object() {
        true => Ok(document),
        false => Err(
            "Write the keys of one server, such as `url: https://crm.example.com/mcp`.".to_owned(),
        ),
    }
}

fn page(visit: &Visit, form: &Form, problems: &Problems, result: Markup) -> Page {
    let (is_new, is_file) = (form.version.is_empty(), form.version == "file");
    let mut kinds = vec![
        ("url", "URL"),
        ("command", "Command"),
        ("document", "YAML or JSON"),
    ];
    kinds.retain(|(kind, _)| *kind != "command" || is_file || visit.console.site.allows_commands);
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
                (visit.token()) (hidden("version", &form.version)) (problems.general())
                @if is_file {
                    (resources::file_notice(Kind::Server))
                    p.muted { "The query of a URL and the arguments of a command may hold keys, and are not shown. Add them again to what you change." }
                }
                @if is_new {
                    (field("name", "Name", &form.name).placeholder("crm").hint("Clients reach it at `/mcp/NAME`."))
                } @else { (hidden("name", &form.name)) }
                (segments("kind", "How it is reached", &kinds, &form.kind))
                div.for-url { (field("url", "URL", &form.url).placeholder("https://crm.example.com/mcp").hint("Streamable HTTP or HTTP+SSE.")) }
                @if kinds.len() > 2 {
                    div.for-command { (field("command", "Command", &form.command).placeholder("npx -y @modelcontextprotocol/server-memory").hint("Every node starts it for itself.")) }
                }
                div.for-document { (field("document", "Document", &form.document).area(10).hint("What a configuration has under the server's name.")) }
                fieldset.field.not-for-document {
                    legend { "Secret" }
                    div.stack {
                        (segments("secret", "Where the secret is", &SECRETS, &form.secret))
                        div.stack.for-secret {
                            (field("source", "Variable or file on each node", &form.source).placeholder("CRM_TOKEN").hint("The cluster stores this reference, and never the secret."))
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
            let document = serde_json::from_str::<Value>(&document)
                .map_or(document, |read| config::yaml(&read));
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
fn file_text(present: &Resource, mut server: Value) -> Markup {
    if let Some(keys) = server.as_object_mut() {
        keys.retain(|key, value| match key.as_str() {
            "url" | "command" => *value != target(present),
            _ => *value != json!([]),
        });
    }
    if server == json!({}) {
        return ui::notice(Tone::Plain, html! { "Nothing is changed." });
    }
    let text = config::yaml(&json!({ "servers": { present.name.as_str(): server } }));
    ui::code(
        "text",
        "Set these keys in the file, and keep all others",
        &text,
    )
}

pub(super) async fn save(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let form: Form = visit.form()?;
    let mut problems = Problems::default();
    let name = if form.test && form.name.is_empty() {
        "new"
    } else {
        &form.name
    };
    let name = problems
        .check("name", resources::checked_name(name))
        .map(str::to_owned);
    let read = name
        .zip(form.read(&mut problems))
        .filter(|_| problems.is_empty());
    let Some((name, server)) = read else {
        return Ok(page(&visit, &form, &problems, html! {}).into());
    };
    if form.version == "file" {
        let (present, _) = resources::one(&visit, Kind::Server, &name).await?;
        let text = file_text(&present, server);
        return Ok(page(&visit, &form, &problems, text).into());
    }
    let failure = if form.test {
        match visit
            .call_with(TestServer { name }, server.to_string())
            .await
            .and_then(verdict)
        {
            Ok(sentence) => {
                let result = html! { div tabindex="-1" data-focus { (ui::notice(Tone::Good, html! { (sentence) })) } };
                return Ok(page(&visit, &form, &problems, result).into());
            }
            Err(failure) => failure,
        }
    } else {
        let put = Put {
            kind: Kind::Server,
            name: name.clone(),
            if_version: Some(form.version.parse().unwrap_or(0)),
        };
        match visit.call_with(put, server.to_string()).await {
            Ok(written) => {
                return resources::report(
                    &visit,
                    &url(&visit, &name),
                    format!("The server `{name}` is saved."),
                    &written,
                );
            }
            Err(failure) => failure,
        }
    };
    let has_secret = form.secret != "none" && form.main_field() != "document";
    let field = match failure.status {
        StatusCode::CONFLICT if form.version.is_empty() => "name",
        _ if has_secret && failure.message.contains(form.source.trim()) => "source",
        StatusCode::UNPROCESSABLE_ENTITY | StatusCode::BAD_GATEWAY => form.main_field(),
        _ => "",
    };
    problems.add(field, resources::without_places(&failure.message));
    Ok(page(&visit, &form, &problems, html! {}).into())
}
