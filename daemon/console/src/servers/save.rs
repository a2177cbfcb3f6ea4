//! Tests or stores the servers that the form describes, with their secrets sealed.

use super::{
    conflict,
    form::{ALLOW_COMMANDS, Form, file_text, page},
    url, verdict,
};
use crate::{
    Failure, Reply, Visit, resources,
    ui::{self, Tone, field::Problems},
};
use daemon_base::sys::privileges;
use daemon_config::{Surroundings, given_secrets::has_secret, inline_secrets, resource};
use http::StatusCode;
use maud::html;
use proto::{
    admin::{control::Put, editor::SealSecret, servers::TestServer},
    doc::ProblemKind,
};
use proto_ledger::control::Kind;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const NEEDS_SAME_USER: &str = "This gateway may not give a command a user of its own. Tick “Run commands as the gateway's own user”, or write `same_user: true`.";

async fn seal(visit: &Visit, secret: &str) -> Result<String, Failure> {
    Ok(visit
        .call_with(SealSecret {}, secret.to_owned())
        .await?
        .sealed)
}

/// Seals the values of variables and headers that have a secret, and the secrets in the URL and the
/// arguments.
async fn seal_secrets(visit: &Visit, server: &mut Value) -> Result<(), Failure> {
    for section in ["env", "headers"] {
        let Some(values) = server.get_mut(section).and_then(Value::as_object_mut) else {
            continue;
        };
        for (name, value) in values {
            if let Some(text) = value
                .as_str()
                .filter(|text| !text.contains("${") && has_secret(name, text))
            {
                *value = json!({ "sealed": seal(visit, text).await? });
            } else if let Some(text) = value["sealed"]
                .as_str()
                .filter(|text| !daemon_base::seal::secret::is_sealed(text))
            {
                // A new secret was written over the old one.
                value["sealed"] = seal(visit, text).await?.into();
            }
        }
    }
    let mut sealed = BTreeMap::new();
    inline_secrets::replace(&mut server.clone(), |_, secret| {
        sealed
            .entry(secret.to_owned())
            .or_insert_with(String::new)
            .clone()
    });
    for (secret, placeholder) in &mut sealed {
        *placeholder = format!("${{sealed:{}}}", seal(visit, secret).await?);
    }
    inline_secrets::replace(server, |_, secret| sealed[secret].clone());
    Ok(())
}

/// The servers by their names. They can be used only if no problem was added.
fn named_servers(visit: &Visit, form: &Form, problems: &mut Problems) -> Vec<(String, Value)> {
    let pasted = form.servers(problems).unwrap_or_default();
    let is_one = pasted.len() < 2;
    if !is_one && !form.version.is_empty() {
        problems.add(
            "document",
            "This form changes one server: paste only its entry.",
        );
    }
    let mut servers = Vec::new();
    if pasted.is_empty() && !form.name.is_empty() {
        problems.check("name", resources::checked_name(&form.name));
    }
    for (own_name, server) in pasted {
        // Secrets are found by the keys under which they stand.
        let respelled =
            daemon_config::documents::respelled(Kind::Server, server.to_string().as_bytes());
        let mut server = respelled.unwrap_or(server);
        let name = match own_name.filter(|_| !is_one || form.name.trim().is_empty()) {
            Some(own) => own
                .replace(
                    |c: char| !c.is_ascii_alphanumeric() && !"_.".contains(c),
                    "-",
                )
                .trim_matches('-')
                .to_owned(),
            None if form.test && form.name.is_empty() => "new".to_owned(),
            None => form.name.clone(),
        };
        if name.is_empty() {
            problems.add("name", "Give the server a name, such as `memory`.");
        }
        if server["timeout"].is_number() {
            problems.add(form.main_field(), format!("`{name}`: clients count `timeout` in different units. Write it with one, such as `60s`, or remove it."));
        }
        if server.to_string().contains("${input:") {
            problems.add(form.main_field(), format!("`{name}`: the gateway cannot ask for an input. Write the value in the place of each `${{input:` placeholder."));
        }
        if server.get("command").is_some() && form.version != "file" {
            if form.same_user {
                server["same_user"] = true.into();
            }
            if !visit.console.site.allows_commands {
                problems.add(form.main_field(), ALLOW_COMMANDS);
            } else if server["same_user"] != true && !privileges::may_change_users() {
                problems.add(form.main_field(), NEEDS_SAME_USER);
            }
        }
        servers.extend(
            problems
                .check("name", resources::checked_name(&name))
                .map(|name| (name.to_owned(), server)),
        );
    }
    servers
}

/// Tests or stores one server. Returns a sentence about that, and what the gateway remarks.
async fn act(
    visit: &Visit,
    form: &Form,
    name: &str,
    server: &mut Value,
) -> Result<(String, Option<String>), Failure> {
    seal_secrets(visit, server).await?;
    if form.test {
        let tested = visit
            .call_with(
                TestServer {
                    name: name.to_owned(),
                },
                server.to_string(),
            )
            .await?;
        return Ok((verdict(tested)?, None));
    }
    let put = Put {
        kind: Kind::Server,
        name: name.to_owned(),
        if_version: Some(form.version.parse().unwrap_or(0)),
        allow_shadow: false,
    };
    let written = visit.call_with(put, server.to_string()).await?;
    Ok((
        format!("The server `{name}` is saved."),
        resources::remarks(&written),
    ))
}

/// Whether this node cannot read a secret of the server from its file or variable.
async fn lacks_secret(visit: &Visit, name: &str, server: &Value) -> bool {
    let Some(files) = visit.api.gateway().and_then(|gateway| gateway.files()) else {
        return false;
    };
    let name = name.to_owned();
    let body = server.to_string();
    let read = move || resource::server(&name, body.as_bytes(), Surroundings::new(&files)).problems;
    let problems = tokio::task::spawn_blocking(read).await.unwrap_or_default();
    problems
        .iter()
        .any(|found| found.is_error() && found.problem.kind == ProblemKind::SecretSource)
}

/// The field that a failure is about.
async fn blamed(
    visit: &Visit,
    form: &Form,
    name: &str,
    server: &Value,
    failure: &Failure,
) -> &'static str {
    let has_source = ["env", "file"].contains(&&*form.secret) && form.main_field() != "document";
    match failure.status {
        StatusCode::CONFLICT if form.version.is_empty() && form.main_field() != "document" => {
            "name"
        }
        StatusCode::UNPROCESSABLE_ENTITY
            if has_source && lacks_secret(visit, name, server).await =>
        {
            "source"
        }
        StatusCode::UNPROCESSABLE_ENTITY | StatusCode::BAD_GATEWAY => form.main_field(),
        _ => "",
    }
}

pub(super) async fn save(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let mut form: Form = visit.form()?;
    form.sort_pasted();
    let mut problems = Problems::default();
    let typed = form
        .value
        .trim_matches(|c: char| c.is_whitespace() || proto::doc::is_invisible(c));
    if form.secret == "typed" && !typed.is_empty() {
        let without_prefix = typed
            .strip_prefix(&format!("{} ", form.prefix.trim()))
            .filter(|_| form.main_field() == "url");
        form.sealed = problems
            .check("value", seal(&visit, without_prefix.unwrap_or(typed)).await)
            .unwrap_or_default();
    }
    let servers = named_servers(&visit, &form, &mut problems);
    let next = match &servers[..] {
        _ if !problems.is_empty() => return Ok(page(&visit, &form, &problems, html! {}).into()),
        [(name, server)] if form.version == "file" => {
            let (present, _) = resources::one(&visit, Kind::Server, name).await?;
            return Ok(page(
                &visit,
                &form,
                &problems,
                file_text(&present, server.clone()),
            )
            .into());
        }
        [(name, _)] => url(&visit, name),
        _ => visit.url("servers"),
    };
    let is_one = servers.len() == 1;
    let mut said = Vec::new();
    let mut failures = Vec::new();
    let mut tone = Tone::Good;
    let mut unsaved = serde_json::Map::new();
    for (name, mut server) in servers {
        let of_server = |sentence: String| {
            if is_one {
                sentence
            } else {
                format!("`{name}`: {sentence}")
            }
        };
        let outcome = act(&visit, &form, &name, &mut server).await;
        if outcome.is_err()
            && !form.test
            && let Some(notice) = Box::pin(conflict::catch_up(&visit, &mut form, &server)).await
        {
            let page = page(&visit, &form, &problems, notice);
            return Ok(page.refused_if(true).into());
        }
        if form.test || outcome.is_err() {
            unsaved.insert(name.clone(), server.clone());
        }
        match outcome {
            Ok((sentence, remarks)) => {
                tone = if remarks.is_some() { Tone::Warn } else { tone };
                said.push(if form.test {
                    of_server(sentence)
                } else {
                    sentence
                });
                said.extend(remarks);
            }
            Err(failure) => failures.push((
                blamed(&visit, &form, &name, &server, &failure).await,
                of_server(resources::without_places(&failure.message)),
            )),
        }
    }
    match failures.first() {
        None if !form.test => return visit.redirect(&next, tone, said.join(" ")),
        None => {}
        Some((field, _)) => problems.add(
            field,
            failures
                .iter()
                .map(|(_, why)| &**why)
                .collect::<Vec<_>>()
                .join("\n"),
        ),
    }
    if let Some(url) = unsaved.values().find_map(|server| server["url"].as_str())
        && form.main_field() == "url"
    {
        form.url = url.to_owned();
    }
    // The form comes back without the servers that are saved, and with its secrets sealed.
    if form.main_field() == "document" && (!is_one || json!(unsaved).to_string().contains("sealed"))
    {
        form.document = match unsaved
            .iter()
            .next()
            .filter(|(name, _)| is_one && (*name == "new" || **name == form.name.trim()))
        {
            Some((_, only)) => daemon_config::yaml(only),
            None => {
                form.name.clear();
                daemon_config::yaml(&json!({ "servers": unsaved }))
            }
        };
    }
    let result = html! { @if !said.is_empty() { div tabindex="-1" data-focus { (ui::notice(tone, ui::message(&said.join(" ")))) } } };
    Ok(page(&visit, &form, &problems, result).into())
}
