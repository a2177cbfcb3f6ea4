//! The forms that change the rules of a protected server.

use super::{outlook, reach_of_changes};
use crate::console::{
    Failure, Page, Reply, Section, Visit,
    ui::{self, Icon, field::hidden},
};
use axum::{Router, routing::post};
use http::StatusCode;
use maud::html;
use proto::policy::outlook::{ExceptedCall, Exemption, Outcome, RuleChange};
use serde::Deserialize;

pub(in crate::console) fn router() -> Router {
    Router::new()
        .route("/servers/outcome", post(set_outcome))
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

async fn apply(visit: &Visit, change: RuleChange, mut done: String) -> Reply {
    let ServerForm {
        name,
        target,
        confirmed,
    } = visit.form()?;
    if !matches!(change, RuleChange::Remove { .. })
        && let Ok(outlook) = outlook(visit, &name, None).await
        && let Some(reach) = reach_of_changes(&outlook)
    {
        done = format!("{done} {reach}");
    }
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
    if outcome == Outcome::Passes && !confirmed {
        let tools = outlook(&visit, &name, None).await?.tools;
        if tools
            .iter()
            .any(|own| own.name == tool && own.runs_any_code)
        {
            return confirm_any_code(&visit, &name, &tool);
        }
    }
    let done = match outcome {
        Outcome::Passes => format!("`{tool}` now passes."),
        Outcome::Asks => format!("`{tool}` now asks you."),
        Outcome::Denied => format!("`{tool}` is now denied."),
    };
    apply(&visit, RuleChange::Set { tool, outcome }, done).await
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
pub(in crate::console) fn confirm_any_code(visit: &Visit, server: &str, tool: &str) -> Reply {
    let fields: Vec<(String, String)> = visit.form()?;
    let body = html! {
        form.card.narrow #any-code method="post" action=(visit.url(visit.parts().0)) data-in-place data-steady {
            @for (name, value) in fields.iter().filter(|(name, _)| name != "confirmed") { (hidden(name, value)) }
            div.pad.stack {
                (ui::notice(ui::Tone::Warn, html! {
                    b { (ui::text(tool)) " on " (ui::text(server)) " can run any code. " }
                    "An agent could then delete or send away whatever this server reaches, and you would not be asked."
                }))
                p { "To let only one command pass, approve it once, and choose " b { "Always allow" } " beside it on the server's page." }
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
