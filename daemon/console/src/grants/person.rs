//! One person: their grants and restrictions, their limits, their accounts and their calls.

use super::{exception, link};
use crate::{
    Page, Reply, Section, Visit, activity, limits,
    resources::Named,
    servers, stops,
    ui::{self, Tone, words},
};
use maud::{Markup, html};
use proto::admin::{
    people::{GetPerson, PersonDetails},
    stop::{GetStops, StopScope},
};

/// A link to the page of the person with this subject, name or address.
pub(crate) fn person_link(visit: &Visit, person: &str, text: &str) -> Markup {
    let url = visit.url_with("grants/person", &[("name", person)]);
    html! { @if visit.may::<GetPerson>() { a href=(url) { (ui::text(text)) } } @else { (ui::text(text)) } }
}

pub(super) async fn show(visit: Visit) -> Reply {
    let Named { name } = visit.query()?;
    let found = visit.call(GetPerson { person: name }).await?;
    let person = &found.person;
    let grants: Vec<_> = found.grants.iter().chain(&found.restrictions).collect();
    let (sign_ins, exceptions, counters, stops, recent) = tokio::join!(
        super::sign_ins::card(&visit, person),
        exception::card(&visit, &found),
        limits::of_person(&visit, &person.key, &grants),
        visit.call(GetStops {}),
        activity::recent(&visit, "person", &person.subject),
    );
    let stops = stops.unwrap_or_default().stops;
    let is_stopped = stops::covers_person(&stops, person);
    let delayed =
        crate::callers::delayed(&visit, |own| own.person.as_ref() == Some(&person.subject)).await;
    let body = html! {
        (delayed)
        div.columns.aside #parts {
            div.stack {
                (ui::card("Limits", html! {}, match &counters {
                    Ok(all) if all.is_empty() => ui::nothing("None of their limits is in use."),
                    Ok(all) => limits::list_of_person(&visit, all),
                    Err(failure) => failure.part(),
                }))
                (sign_ins)
                (exceptions)
            }
            (ui::card("Details", html! {}, facts(&visit, &found, is_stopped)))
        }
        (recent)
    };
    let title = person.name.as_deref().unwrap_or(&person.subject);
    let actions = html! {
        @if !is_stopped { (stops::button(&visit, StopScope::Person, &person.subject, "Stop")) }
        (super::sign_ins::offboard_button(&visit, person))
    };
    Ok(Page::new(Section::People, title, body)
        .about(html! { (ui::text(&person.described())) })
        .back(visit.url("grants/people"), "People")
        .actions(actions)
        .live(5_000)
        .into())
}

fn facts(visit: &Visit, found: &PersonDetails, is_stopped: bool) -> Markup {
    let person = &found.person;
    let lists = [
        ("Grants", &found.grants),
        ("Restrictions", &found.restrictions),
    ];
    html! {
        dl.facts.pad {
            dt { "State" }
            dd {
                @if let Some(revocation) = &person.revoked_by { (ui::state(Tone::Bad, "revoked")) " by " (link(visit, revocation)) }
                @else if is_stopped { (ui::state(Tone::Bad, "stopped")) }
                @else { (ui::state(Tone::Good, "active")) }
            }
            @for (heading, ids) in lists {
                dt { (heading) }
                dd { @for id in ids { div { (link(visit, id)) } } @if ids.is_empty() { span.muted { "none" } } }
            }
            dt { "Accounts" }
            dd {
                @for server in &found.accounts { div { a href=(servers::url(visit, server)) { (ui::text(server)) } } }
                @if found.accounts.is_empty() { span.muted { "none connected" } }
            }
            dt { "Usage" } dd { a href=(visit.url_with("usage", &[("person", &person.subject), ("by", "server,tool")])) { "Calls and cost this month" } }
            dt { "Subject" } dd { code { (ui::text(&person.subject)) } }
            dt { "Issuer" } dd { (ui::text(&person.issuer)) }
            dt { "Last seen" } dd { (words::relative_text(&person.last_seen)) }
        }
    }
}
