//! The people who have signed in, and their revocation.

use super::url;
use crate::{
    Failure, Page, Reply, Section, Visit, resources, stops,
    ui::{
        self, Confirm, Icon, Tone,
        field::{Field, hidden},
        list::{Listing, table},
        words,
    },
};
use daemon_config::documents::StoredGrant;
use http::StatusCode;
use maud::{Markup, html};
use proto::{
    admin::{
        access::GetGrantPeople,
        control::Put,
        people::{GetPeople, Person},
        stop::{GetStops, Stop},
    },
    identity::Who,
};
use proto_ledger::control::Kind;
use serde::Deserialize;

const PATH: &str = "grants/people";
const CONSEQUENCE: &str = "Their calls are rejected under every grant, and their stored keys and connections are deleted. The revocation can be lifted later.";

/// A button that leads to the people of one grant.
pub(super) fn link(visit: &Visit, grant: &str) -> Markup {
    let url = visit.url_with(PATH, &[("grant", grant)]);
    html! { @if visit.may::<GetGrantPeople>() { (ui::link_button(&url, Icon::Person, "People")) } }
}

fn row(visit: &Visit, person: &Person, stops: &[Stop]) -> Markup {
    let name = person.name.as_deref().unwrap_or(&person.subject);
    html! {
        tr id={ "person-" (person.key) } {
            td.caller {
                a.name href=(visit.url_with("grants/person", &[("name", &person.key)])) { (ui::text(name)) }
                @if stops::covers_person(stops, person) { " " (ui::badge(Tone::Bad, "stopped")) }
                @if name != person.subject {
                    div.muted.small { @if let Some(address) = person.email.as_ref().filter(|own| *own != name) { (ui::text(address)) " · " } (ui::text(&person.subject)) }
                }
                div.narrow-only.muted.small { "last seen " (words::relative_text(&person.last_seen)) }
            }
            td.wide { @if let Some(grant) = &person.grant { a href=(url(visit, grant)) { (ui::text(grant)) } } }
            td.num.wide.muted { (words::relative_text(&person.last_seen)) }
            td.num {
                @if let Some(revocation) = &person.revoked_by {
                    a href=(url(visit, revocation)) { (ui::badge(Tone::Bad, "revoked")) }
                } @else if visit.may::<Put>() {
                    (Confirm {
                        id: &format!("revoke-{}", person.key),
                        verb: "Revoke",
                        question: &format!("Revoke {}?", person.described()),
                        consequence: CONSEQUENCE,
                        action: &visit.url(PATH),
                        fields: html! {
                            (visit.token()) (visit.return_here())
                            (hidden("who", &format!("sub={}", person.subject)))
                            (hidden("who", &format!("iss={}", person.issuer)))
                        },
                    })
                }
            }
        }
    }
}

pub(super) async fn list(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Scope {
        grant: Option<String>,
    }
    let listing: Listing = visit.query()?;
    let Scope { grant } = visit.query()?;
    let filter = listing.text();
    let found = match grant.clone() {
        Some(grant) => visit.call(GetGrantPeople { grant, filter }).await?,
        None => {
            visit
                .call(GetPeople {
                    filter,
                    ..GetPeople::default()
                })
                .await?
        }
    };
    let stops = visit.call(GetStops {}).await.unwrap_or_default().stops;
    let columns = [
        ("Person", ""),
        ("Grant", "wide"),
        ("Last seen", "num wide"),
        ("", ""),
    ];
    let body = html! {
        (listing.search("Search people", html! { @if let Some(grant) = &grant { (hidden("grant", grant)) } }))
        (ui::gaps(&found.unheard, &[]))
        div.card #list {
            @if found.people.is_empty() && grant.is_some() {
                (ui::nothing("Nobody who has signed in matches."))
            } @else if found.people.is_empty() {
                (ui::nothing("Nobody was found. People appear here once they have signed in with your identity provider."))
            } @else {
                (table(&columns, html! { @for person in &found.people { (row(&visit, person, &stops)) } }))
            }
            @if found.total > found.people.len() { footer.pager { "Only the most recent callers are listed. Search to find others." } }
        }
    };
    if let Some(grant) = &grant {
        let page = Page::new(Section::People, &format!("People of {grant}"), body);
        let about = html! { "The people who had this grant when they last signed in or called, the most recent first." };
        return Ok(page.about(about).back(url(&visit, grant), grant).into());
    }
    let by_claim = Confirm {
        id: "by-claim",
        verb: "Revoke by a claim",
        question: "Revoke everybody who has this claim?",
        consequence: CONSEQUENCE,
        action: &visit.url(PATH),
        fields: html! { (visit.token()) (visit.return_here()) (Field::new("who", "Claim", "").placeholder("email=name@example.com")) },
    };
    let about = html! { "Everybody who has called in the last 400 days, the most recent first." };
    Ok(Page::new(Section::People, "People", body)
        .about(about)
        .actions(html! { @if visit.may::<Put>() { (by_claim) } })
        .into())
}

pub(super) async fn revoke(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Form {
        who: Vec<String>,
    }
    visit.require::<Put>()?;
    let pairs = visit.form::<Form>()?.who;
    let is_claim =
        |pair: &String| pair.contains('=') && proto::grant::without_tokens(pair) == *pair;
    let stored = async {
        let refused = |why: String| {
            Failure::new(
                StatusCode::BAD_REQUEST,
                format!("Nobody was revoked: {why}."),
            )
        };
        if !pairs.iter().all(is_claim) {
            return Err(refused(
                "write a claim and its value, such as `email=name@example.com`".into(),
            ));
        }
        let (name, document) =
            StoredGrant::revocation(&Who::from_pairs(&pairs).map_err(refused)?, &pairs);
        let written = visit
            .call_with(
                Put {
                    kind: Kind::Grant,
                    name: name.clone(),
                    if_version: None,
                    allow_shadow: false,
                },
                document.to_bytes(),
            )
            .await?;
        Ok((
            written,
            visit
                .call(GetPeople {
                    revoked_by: Some(name),
                    limit: Some(5),
                    ..GetPeople::default()
                })
                .await?,
        ))
    };
    match stored.await {
        Err(failure) => visit.go_back(Err(Failure::new(
            failure.status,
            resources::without_places(&failure.message),
        ))),
        Ok((written, matched)) if matched.total == 0 => {
            let remarks = resources::remarks(&written).unwrap_or_default();
            let sentence = format!(
                "The revocation is stored, but it matches nobody who has called lately. {remarks}"
            );
            visit.redirect(&visit.url(PATH), Tone::Warn, sentence)
        }
        Ok((written, matched)) => {
            let mut names: Vec<_> = matched
                .people
                .into_iter()
                .map(|person| person.subject)
                .collect();
            names.extend(
                (matched.total > names.len())
                    .then(|| format!("and {} more", matched.total - names.len())),
            );
            resources::report(
                &visit,
                &visit.url(PATH),
                format!("Revoked: {}.", names.join(", ")),
                &written,
            )
        }
    }
}
