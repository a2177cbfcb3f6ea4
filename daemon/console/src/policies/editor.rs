//! The editor's requests: what they ask the gateway, and which page answers them.

use super::{
    aside,
    drafts::Draft,
    fields::{Sent, State},
    history, page, postures, review, tool_of,
    work::Work,
};
use crate::{Failure, Reply, Visit, laptop, ui::Tone};
use daemon_config::policy_form::{EMPTY, readable};
use http::StatusCode;
use proto::admin::{
    control::List,
    editor::{GetPolicy, PolicyText, Tried, TryCall},
    servers::{GetTools, Tool},
};
use proto_ledger::control::Kind;
use serde::Deserialize;
use std::time::Duration;

/// How long a page waits for a server's tools.
const TOOLS_WAIT: Duration = Duration::from_secs(15);

/// What the page needs besides the [`Work`].
pub(super) struct Surroundings {
    /// The policy as it is saved now, made [`readable`]; none if it is new or was deleted.
    pub saved: Option<PolicyText>,
    /// Whether the saved text has `\r\n`.
    pub has_returns: bool,
    pub servers: Vec<String>,
    pub tried: Option<Result<Tried, Failure>>,
    pub name_problem: Option<String>,
    /// Whether the person has asked to go on, which mistakes prevent.
    pub is_held_back: bool,
    /// Whether a row's button has chosen the call to try.
    pub shows_trial: bool,
}

impl Surroundings {
    pub(super) fn saved_text(&self) -> &str {
        self.saved.as_ref().map_or("", |saved| &saved.document)
    }

    /// The file into which a changed text has to be copied.
    pub(super) fn file(&self) -> maud::Markup {
        match self
            .saved
            .as_ref()
            .and_then(|saved| saved.policy.file.as_ref())
        {
            Some(file) => maud::html! { code { (crate::ui::text(file)) } },
            None => maud::html! { "its file" },
        }
    }

    pub(super) fn is_from_file(&self) -> bool {
        self.saved
            .as_ref()
            .is_some_and(|saved| saved.policy.version.is_none())
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Address {
    name: String,
    server: String,
    q: String,
    /// A rule to show, as audit lines name it.
    rule: String,
    /// An earlier version to begin with.
    from: Option<u64>,
}

pub(super) async fn new(visit: Visit) -> Reply {
    let address: Address = visit.query()?;
    let around = surroundings(&visit, None).await?;
    let only = around.servers.first().filter(|_| around.servers.len() == 1);
    let server = only.cloned().unwrap_or(address.server);
    let state = State {
        name: if address.name.is_empty() {
            server.clone()
        } else {
            address.name
        },
        is_new: true,
        text: EMPTY.to_owned(),
        server,
        ..State::default()
    };
    Box::pin(answer(
        &visit,
        Sent {
            state,
            ..Sent::default()
        },
        around,
        "",
    ))
    .await
}

pub(super) async fn open(visit: Visit) -> Reply {
    let Address {
        name,
        mut server,
        q,
        rule,
        from,
    } = visit.query()?;
    let saved = visit.call(GetPolicy { name: name.clone() }).await?;
    let (version, used_on) = (saved.policy.version, saved.policy.servers.first().cloned());
    let around = surroundings(&visit, Some(saved)).await?;
    if server.is_empty() {
        // A policy belongs to no server until a grant uses it, but is mostly named after one.
        let named = around
            .servers
            .iter()
            .filter(|server| name.starts_with(*server));
        let only = around.servers.first().filter(|_| around.servers.len() == 1);
        let guess = named.max_by_key(|server| server.len()).or(only);
        server = used_on.or(guess.cloned()).unwrap_or_default();
    }
    let text = match from {
        Some(from) => history::text(&visit, &name, from).await,
        None => Some(around.saved_text().to_owned()),
    };
    let state = State {
        text: text.ok_or_else(|| Failure::missing("That version is no longer kept."))?,
        version: version.unwrap_or(0),
        search: tool_of(&rule).filter(|tool| tool != "*").unwrap_or(q),
        name,
        server,
        ..State::default()
    };
    Box::pin(answer(
        &visit,
        Sent {
            state,
            ..Sent::default()
        },
        around,
        &rule,
    ))
    .await
}

pub(super) async fn submit(visit: Visit) -> Reply {
    let sent = Sent::read(&visit.form::<Vec<(String, String)>>()?);
    let saved = match sent.state.is_new {
        true => None,
        false => saved(&visit, &sent.state.name).await?,
    };
    let around = surroundings(&visit, saved).await?;
    Box::pin(answer(&visit, sent, around, "")).await
}

pub(super) async fn saved(visit: &Visit, name: &str) -> Result<Option<PolicyText>, Failure> {
    match visit
        .call(GetPolicy {
            name: name.to_owned(),
        })
        .await
    {
        Err(failure) if failure.status == StatusCode::NOT_FOUND => Ok(None),
        found => found.map(Some),
    }
}

pub(super) async fn surroundings(
    visit: &Visit,
    mut saved: Option<PolicyText>,
) -> Result<Surroundings, Failure> {
    let servers = visit.call(List { kind: Kind::Server }).await?.resources;
    let mut servers: Vec<String> = servers.into_iter().map(|server| server.name).collect();
    servers.sort();
    servers.dedup();
    let has_returns = saved
        .as_ref()
        .is_some_and(|saved| saved.document.contains("\r\n"));
    if let Some(saved) = &mut saved {
        saved.document = readable(&saved.document);
    }
    Ok(Surroundings {
        saved,
        has_returns,
        servers,
        tried: None,
        name_problem: None,
        is_held_back: false,
        shows_trial: false,
    })
}

async fn answer(visit: &Visit, mut sent: Sent, mut around: Surroundings, rule: &str) -> Reply {
    let button = sent.button.clone();
    around.shows_trial = sent.rows.iter().any(|row| row.button == "try");
    let tools = tools(visit, &mut sent.state, button == "retry").await;
    let draft = Box::pin(Draft::fetch(visit, &sent.state.server, &button)).await;
    let no_draft = draft.as_ref().err().cloned();
    let saved = around.saved_text().to_owned();
    let (baseline, except) = visit.api.baseline_at(&sent.state.server);
    let work = aside(move || {
        let mut work = Work::new(sent, tools, &saved, draft.ok().flatten().as_ref());
        postures::annotate(&mut work, baseline, &except);
        work
    });
    let mut work = work.await?;
    for shown in &mut work.rows {
        let names = shown
            .row
            .rules
            .iter()
            .flat_map(|rule| rule.by.split(','))
            .map(str::trim);
        let unknown = names.filter(|name| !name.is_empty() && !visit.api.can_answer(name));
        shown.standing.notes.extend(
            unknown
                .map(|name| format!("{name} is no approver in admin.people, and cannot answer.")),
        );
    }
    if let Some(failure) = no_draft {
        work.outcome = Some((Tone::Bad, format!("No draft: {failure}")));
    }
    if let Ok(form) = &work.form {
        let steps = form.loaded().policy.steps().map(|(_, step)| step);
        let steps = steps.filter(|step| rule.starts_with(&step.rule));
        let step = steps.max_by_key(|step| step.rule.len());
        let line = step
            .map(|step| step.place.at.line)
            .or_else(|| form.line_of(rule));
        work.line = work.line.or(line.map(|line| line as usize));
    }
    if matches!(&*button, "review" | "save") {
        if work.state.is_new {
            around.name_problem = review::name_problem(visit, &work.state.name).await;
        }
        if work.is_whole() && around.name_problem.is_none() {
            return Box::pin(review::answer(visit, work.state, around, button == "save")).await;
        }
        around.is_held_back = true;
    }
    if work.form.is_ok() && !work.state.tool.trim().is_empty() {
        let arguments = Some(work.state.arguments.clone()).filter(|text| !text.trim().is_empty());
        let tool = work.state.tool.trim().to_owned();
        let request = TryCall {
            tool,
            arguments,
            server: Some(work.state.server.clone()).filter(|server| !server.is_empty()),
        };
        around.tried = Some(visit.call_with(request, work.state.text.clone()).await);
    }
    let page = if visit.api.has_gateway() {
        page::show(visit, &work, &around)
    } else {
        let in_force = laptop::server::in_force(visit, &work.state.name).await;
        page::as_text(visit, &work, &around, in_force)
    };
    Ok(page.refused_if(around.is_held_back).into())
}

/// The server's tools; or none, and the reason in the state.
async fn tools(visit: &Visit, state: &mut State, refresh: bool) -> Option<Vec<Tool>> {
    if state.server.is_empty() || !state.unreached.is_empty() {
        return None;
    }
    let listed = visit.call(GetTools {
        server: state.server.clone(),
        refresh,
        ..GetTools::default()
    });
    state.unreached = match tokio::time::timeout(TOOLS_WAIT, listed).await {
        Ok(Ok(listed)) => return Some(listed.tools),
        Ok(Err(failure)) => failure.message,
        Err(_) => format!("no answer within {} s", TOOLS_WAIT.as_secs()),
    };
    None
}
