//! A person's sign-ins on their page, and the buttons that end those or offboard the person.

use crate::{
    Reply, Visit,
    ui::{self, Confirm, Tone, field::hidden, words::relative_text},
};
use maud::{Markup, html};
use proto::admin::{
    people::Person,
    sign_ins::{GetSignIns, Offboard, SignOut, SignedOut},
};
use serde::Deserialize;

#[derive(Deserialize)]
struct Form {
    person: String,
    id: Option<String>,
}

pub(super) async fn card(visit: &Visit, person: &Person) -> Markup {
    let request = GetSignIns {
        person: Some(person.key.clone()),
    };
    let body = match visit.call(request).await {
        Err(failure) => failure.part(),
        Ok(found) if found.sign_ins.is_empty() => ui::nothing(
            "No client is signed in with the gateway's own tokens, and no session of the dashboard is open.",
        ),
        Ok(found) => html! {
            table {
                thead { tr { th { "Client" } th.num.wide { "Since" } th.num { "Last used" } th {} } }
                tbody { @for sign_in in &found.sign_ins { tr {
                    td { (ui::text(&sign_in.described_client())) }
                    td.num.wide.muted { (relative_text(sign_in.since.as_deref().unwrap_or_default())) }
                    td.num.muted { (relative_text(&sign_in.last_used)) }
                    td.num { (sign_out_button(visit, person, Some(&sign_in.id))) }
                } } }
            }
        },
    };
    ui::card("Sign-ins", sign_out_button(visit, person, None), body)
}

fn fields(visit: &Visit, person: &Person, id: Option<&str>) -> Markup {
    html! { (visit.token()) (visit.return_here()) (hidden("person", &person.key)) @if let Some(id) = id { (hidden("id", id)) } }
}

fn sign_out_button(visit: &Visit, person: &Person, id: Option<&str>) -> Markup {
    let (verb, what) = id.map_or(("Sign out everywhere", "all sign-ins"), |_| {
        ("Sign out", "this sign-in")
    });
    html! {
        @if visit.may::<SignOut>() {
            (Confirm {
                id: &format!("sign-out-{}", id.unwrap_or("all")),
                verb,
                question: &format!("End {what} of {}?", person.described()),
                consequence: "The tokens stop working at once, on every node. The person can sign in again.",
                action: &visit.url("grants/sign-out"),
                fields: fields(visit, person, id),
            })
        }
    }
}

pub(super) fn offboard_button(visit: &Visit, person: &Person) -> Markup {
    html! {
        @if visit.may::<Offboard>() {
            (Confirm {
                id: "offboard",
                verb: "Offboard",
                question: &format!("Take all access from {}?", person.described()),
                consequence: "This revokes the person, ends their sign-ins and approvals, and deletes their connected accounts. The accounts cannot be brought back.",
                action: &visit.url("grants/offboard"),
                fields: fields(visit, person, None),
            })
        }
    }
}

pub(super) async fn sign_out(visit: Visit) -> Reply {
    let Form { person, id } = visit.form()?;
    let done = visit.call(SignOut { person, id }).await?;
    report(&visit, "is signed out", &done)
}

pub(super) async fn offboard(visit: Visit) -> Reply {
    let Form { person, .. } = visit.form()?;
    let done = visit.call(Offboard { person }).await?;
    report(&visit, "is offboarded", &done)
}

fn report(visit: &Visit, outcome: &str, done: &SignedOut) -> Reply {
    let mut text = format!(
        "{} {outcome}. Sign-ins ended: {}.",
        done.person.described(),
        done.sign_ins.len()
    );
    if done.revocation.is_some() {
        text += &format!(
            " Accounts removed: {}. Approvals closed: {}.",
            done.accounts.len(),
            done.approvals.len()
        );
    }
    if !done.nodes.unheard.is_empty() {
        text += &format!(" NOT confirmed by {}.", ui::names(&done.nodes.unheard));
    }
    let lists = [
        ("Not done, so try again", &done.failures),
        ("What remains", &done.remaining),
        ("Note", &done.nodes.remarks),
    ];
    for (heading, sentences) in lists
        .into_iter()
        .filter(|(_, sentences)| !sentences.is_empty())
    {
        text += &format!(" {heading}: {}.", sentences.join("; "));
    }
    // A warning stays on the screen until it has been read.
    let tone = if done.is_complete() && done.remaining.is_empty() {
        Tone::Good
    } else {
        Tone::Warn
    };
    visit.redirect(
        &visit.url_with("grants/person", &[("name", &done.person.key)]),
        tone,
        &text,
    )
}
