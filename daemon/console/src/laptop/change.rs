//! The forms that change the rules of a protected server.

use super::{SHARED_EXCEPTIONS, outlook, reach_of_changes};
use crate::{
    Failure, Page, Reply, Section, Visit,
    ui::{self, Icon, field::hidden, words},
};
use axum::{Router, routing::post};
use http::StatusCode;
use maud::html;
use proto::{
    admin::{pins::SettleTool, servers::GetTools},
    policy::outlook::{ExceptedCall, Exemption, Outcome, RuleChange, ServerOutlook},
};
use serde::Deserialize;

/// For whom a doubt is settled.
const ANY_CLIENT: &str = "in every client that starts this server with the same command or URL";

pub(crate) fn router() -> Router {
    Router::new()
        .route("/servers/outcome", post(set_outcome))
        .route("/servers/settle-all", post(settle_all))
        .route("/servers/allow-call", post(allow_call))
        .route("/servers/unmask", post(unmask))
        .route("/servers/remove-exception", post(remove_exception))
}

/// What each of the forms has.
#[derive(Deserialize)]
struct ServerForm {
    name: String,
    /// The id of the target that the page has shown.
    target: Option<String>,
    #[serde(default)]
    confirmed: bool,
}

/// The outlook at the target that the form names.
async fn chosen_outlook(visit: &Visit) -> Result<ServerOutlook, Failure> {
    let ServerForm { name, target, .. } = visit.form()?;
    let first = outlook(visit, &name, None).await?;
    let mut others = first.targets.iter().skip(1);
    let chosen = others.find(|own| Some(&own.id) == target.as_ref());
    match chosen.map(|own| own.key.clone()) {
        Some(key) => outlook(visit, &name, Some(key)).await,
        None => Ok(first),
    }
}

/// Adds to a report how far its change reaches.
async fn with_reach(visit: &Visit, done: String) -> String {
    let outlook = chosen_outlook(visit).await.ok();
    match outlook.as_ref().and_then(reach_of_changes) {
        Some(reach) => format!("{done} {reach}"),
        None => done,
    }
}

async fn apply(visit: &Visit, change: RuleChange, done: String) -> Reply {
    let ServerForm {
        name,
        target,
        confirmed,
    } = visit.form()?;
    let changed =
        visit.local(move |local| local.change_rules(&name, target.as_deref(), &change, confirmed));
    visit.go_back(changed.await.map(|()| done))
}

async fn set_outcome(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        tool: String,
        outcome: Outcome,
    }
    let ServerForm {
        name, confirmed, ..
    } = visit.form()?;
    let Form { tool, outcome } = visit.form()?;
    if outcome == Outcome::Passes {
        let tools = chosen_outlook(&visit).await?.tools;
        let now = tools.into_iter().find(|own| own.name == tool);
        if !confirmed && now.as_ref().is_some_and(|own| own.runs_any_code) {
            return confirm_any_code(&visit, &name, &tool);
        }
        if now.is_some_and(|own| own.doubt.is_some()) {
            let done = format!("`{tool}` now passes until its definition changes, {ANY_CLIENT}.");
            return apply(&visit, RuleChange::Set { tool, outcome }, done).await;
        }
    }
    let done = match outcome {
        Outcome::Passes => format!("`{tool}` now passes."),
        Outcome::Asks => format!("`{tool}` now asks you."),
        Outcome::Denied => format!("`{tool}` is now denied."),
    };
    let done = with_reach(&visit, done).await;
    apply(&visit, RuleChange::Set { tool, outcome }, done).await
}

/// The form has the digests, so that it settles only the definitions that were shown.
async fn settle_all(visit: Visit) -> Reply {
    let ServerForm { name: server, .. } = visit.form()?;
    let fields: Vec<(String, String)> = visit.form()?;
    let request = GetTools {
        server: server.clone(),
        ..GetTools::default()
    };
    let tools = visit.call(request).await?.tools;
    let digests = fields.into_iter().filter(|(name, _)| name == "digest");
    let answers = digests.map(|(_, digest)| {
        let tool = tools
            .iter()
            .find(|own| own.digest.as_ref() == Some(&digest))?;
        Some(SettleTool {
            server: server.clone(),
            tool: tool.name.clone(),
            digest,
        })
    });
    let Some(answers) = answers.collect::<Option<Vec<_>>>() else {
        let why = "Nothing was changed, because a definition has changed meanwhile: look again.";
        return visit.go_back(Err(Failure::new(StatusCode::CONFLICT, why)));
    };
    let count = words::counted(answers.len(), "doubt");
    for answer in answers {
        if let Err(failure) = visit.call(answer).await {
            return visit.go_back(Err(failure));
        }
    }
    visit.go_back(Ok(format!("You have settled {count}, {ANY_CLIENT}.")))
}

async fn allow_call(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        tool: String,
        arguments: String,
    }
    let Form { tool, arguments } = visit.form()?;
    let call = ExceptedCall::of(&tool, &arguments).ok_or_else(|| {
        Failure::new(
            StatusCode::BAD_REQUEST,
            "The arguments must be a short JSON object without a secret.",
        )
    })?;
    let done = format!("`{tool}` no longer asks about exactly these arguments.");
    let done = with_reach(&visit, done).await;
    apply(&visit, RuleChange::Except(Exemption::Call(call)), done).await
}

async fn unmask(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        #[serde(default)]
        field: String,
    }
    let (exemption, done) = match visit.form::<Form>()?.field.trim() {
        "" => (
            Exemption::Mask,
            "The baseline no longer masks this server.".to_owned(),
        ),
        field => (
            Exemption::MaskOfField(field.to_owned()),
            format!("The baseline no longer masks `{field}`."),
        ),
    };
    let done = with_reach(&visit, done).await;
    apply(&visit, RuleChange::Except(exemption), done).await
}

async fn remove_exception(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        id: String,
    }
    let Form { id } = visit.form()?;
    apply(
        &visit,
        RuleChange::Remove { id },
        "The exception is removed.".to_owned(),
    )
    .await
}

/// The second step before a whole tool that runs any code passes. It sends the same form again,
/// with `confirmed`.
pub(crate) fn confirm_any_code(visit: &Visit, server: &str, tool: &str) -> Reply {
    let fields: Vec<(String, String)> = visit.form()?;
    let body = html! {
        form.card.narrow #any-code method="post" action=(visit.url(visit.parts().0)) data-in-place data-steady {
            @for (name, value) in fields.iter().filter(|(name, _)| name != "confirmed") { (hidden(name, value)) }
            div.pad.stack {
                (ui::notice(ui::Tone::Warn, html! {
                    b { (ui::text(tool)) " on " (ui::text(server)) " can run any code. " }
                    "An agent could then delete or send away whatever this server reaches, and you would not be asked."
                }))
                p { (SHARED_EXCEPTIONS) }
                p { "To let only one command pass, approve it twice, and choose " b { "Always allow" } " beside it on the server's page." }
            }
            footer {
                a.button href=(visit.return_url()) data-focus { (Icon::Back) "Leave it as it is" }
                button.button.danger.push name="confirmed" value="true" { "Allow any code" }
            }
        }
    };
    let page = Page::new(Section::None, "Let any code run without asking?", body);
    Ok(page.about(html! { "Nothing is changed yet." }).into())
}
