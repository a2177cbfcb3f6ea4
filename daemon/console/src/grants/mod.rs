//! Grants: who may use which server under which policy, and how full their limits are.

mod clients;
mod exception;
mod form;
mod people;
mod person;
mod sign_ins;
mod terms;
mod token;
mod trial;
mod trial_fields;

pub(super) use person::person_link;

use super::{
    Page, Reply, Section, Visit, activity, limits, marks, policy_url,
    resources::{self, Named},
    servers, stops,
    ui::{
        self, Confirm, Icon, Tone,
        field::hidden,
        list::{Listing, table},
        words::{self, count},
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use daemon_config::documents::StoredGrant;
use maud::{Markup, html};
use proto::admin::{
    Binding, GetGrant,
    control::{Put, Resource, Revoke},
    stop::{GetStops, StopScope},
    trail::{GetUsage, UsageRow},
};
use proto_ledger::control::Kind;

/// Characters of a grant's servers, or of its claims, in the list.
const SUMMARY_CHARS: usize = 120;
/// Counters and people on a grant's page.
const ITEMS_MAX: usize = 20;

pub(super) fn router() -> Router {
    Router::new()
        .route("/grants", get(list))
        .route("/grants/show", get(show))
        .route("/grants/new", get(form::new))
        .route("/grants/change", get(form::change))
        .route("/grants/save", post(form::save))
        .route("/grants/rotate", get(token::ask).post(token::rotate))
        .route("/grants/revoke", post(revoke))
        .route("/grants/people", get(people::list).post(people::revoke))
        .route("/grants/person", get(person::show))
        .route("/grants/sign-out", post(sign_ins::sign_out))
        .route("/grants/offboard", post(sign_ins::offboard))
        .route(
            "/grants/exception",
            get(exception::new).post(exception::save),
        )
        .route("/grants/try", get(trial::show).post(trial::submit))
        .route("/grants/delete", post(delete))
}

pub(super) fn url(visit: &Visit, id: &str) -> String {
    visit.url_with("grants/show", &[("name", id)])
}

/// A grant's name, which leads to its page if there is one.
pub(super) fn link(visit: &Visit, id: &str) -> Markup {
    html! { @if visit.api.has_gateway() { a href=(url(visit, id)) { (ui::text(id)) } } @else { (ui::text(id)) } }
}

/// Whether only an edit of its file can change a grant.
fn is_fixed(origin: &str, label: Option<&str>) -> bool {
    origin == "file" && !proto::grant::is_imported(label)
}

fn state(grant: &Resource, is_stopped: bool) -> Markup {
    match grant.state.as_str() {
        "active" if is_stopped => ui::state(Tone::Bad, "stopped"),
        "active" => ui::state(Tone::Good, "active"),
        word @ ("revoked" | "expired") => ui::state(Tone::Plain, word),
        word => ui::state(Tone::Bad, word),
    }
}

fn end(grant: &Resource) -> Markup {
    grant
        .expires
        .as_deref()
        .map_or_else(|| html! { "never" }, words::relative_text)
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(SUMMARY_CHARS) {
        Some((end, _)) => format!("{}…", ui::text(&text[..end])),
        None => ui::text(text).into_owned(),
    }
}

/// Whom a grant is for, and what it does to them if it gives them no access.
fn audience(grant: &Resource) -> Markup {
    let Some(terms) = &grant.grant else {
        return html! {};
    };
    html! {
        @if let Some(who) = &terms.who {
            code { (shortened(who)) }
            div.muted.small {
                @if grant.state == "revoked" { "are locked out" }
                @else if terms.restricts { "are restricted" }
                @else if let Some(extended) = &terms.extends { "has an exception to " (ui::text(extended)) }
            }
        } @else { span.muted { "whoever has its token" } }
    }
}

/// Why no call passes with a grant in this state, and what to do. `None`: the grant is active.
fn why_unusable(state: &str) -> Option<&'static str> {
    match state {
        "active" => None,
        "revoked" => Some("This grant has been revoked, and that is final."),
        "expired" => Some("This grant has expired. To use it again, change when it expires."),
        _ => Some("This grant is not active on this node. Its page says why."),
    }
}

async fn list(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let found = resources::search(&visit, Kind::Grant, &listing).await?;
    let stops = visit.call(GetStops {}).await.unwrap_or_default().stops;
    let rows = html! {
        @for grant in &found.resources {
            @let terms = grant.grant.as_ref();
            @let budget = terms.and_then(|terms| terms.budget.as_ref());
            tr {
                td {
                    a.name href=(url(&visit, &grant.name)) { (ui::text(&grant.name)) } " " (ui::origin(&grant.origin))
                    @if let Some(label) = &grant.label { div.muted.small { (ui::text(label)) } }
                    div.narrow-only.small { (audience(grant)) @if let Some(budget) = budget { div.muted { "Budget: " (budget) } } }
                }
                td.wide.audience { (audience(grant)) }
                td { (state(grant, stops::covers(&stops, StopScope::Grant, &grant.name))) }
                td.wider.fill.less { span.clip.muted { @if let Some(terms) = terms { (shortened(&terms.servers)) } } }
                td.wide { @if let Some(budget) = budget { (budget) } @else { span.muted { "none" } } }
                td.num.muted { (end(grant)) }
            }
        }
    };
    let columns = [
        ("Grant", ""),
        ("For", "wide"),
        ("State", ""),
        ("Servers and policies", "wider"),
        ("Budget", "wide"),
        ("Expires", "num"),
    ];
    let add = html! { @if visit.may::<Put>() { (ui::primary_link(&visit.url("grants/new"), Icon::Plus, "Create grant")) } };
    let is_empty = found.total == 0 && listing.q.is_empty();
    let body = html! {
        @if is_empty {
            div.card { (ui::empty(Icon::Key, "No grants yet", "A grant gives an agent or a team access to servers. Create one for each, so that each has its own limits and records.", add.clone())) }
        } @else {
            (listing.search("Search ids and labels", html! {}))
            div.card #list {
                @if found.total == 0 { (ui::nothing("No grant has this in its id or label.")) } @else { (table(&columns, rows)) }
                (listing.pager(&visit, found.total))
            }
        }
    };
    let page = Page::new(Section::Grants, "Grants", body).about(
        html! { "A grant gives access to servers, each under a policy. It is for an agent with a token, or for people who sign in." },
    );
    Ok(if is_empty {
        page
    } else {
        page.actions(html! { (marks::link(&visit, "")) (add) })
    }
    .live(10_000)
    .into())
}

async fn show(visit: Visit) -> Reply {
    let (name, listing) = (visit.query::<Named>()?.name, visit.query::<Listing>()?);
    let (grant, document) = resources::one(&visit, Kind::Grant, &name).await?;
    let document = StoredGrant::read(document.unwrap_or_default().as_bytes()).unwrap_or_default();
    let people = GetUsage {
        by: "person".to_owned(),
        grant: Some(name.clone()),
        since: Some("1h".to_owned()),
        limit: Some(ITEMS_MAX as u32),
        ..GetUsage::default()
    };
    let active = visit.call(GetGrant { id: name.clone() }).await;
    let restricts = active.as_ref().is_ok_and(|active| active.restricts);
    let budget = active
        .as_ref()
        .ok()
        .and_then(|active| active.budget.clone());
    let active = active.map(|active| (token::facts(&active), active.servers, active.who));
    let (tokens, bindings, who) = active.unwrap_or_default();
    let (counters, shared, stops, people, recent) = tokio::join!(
        limits::own_by(&visit, &name, who.is_some()),
        limits::shared_by(&visit, &name),
        visit.call(GetStops {}),
        super::followed::counts(&visit, people),
        activity::recent(&visit, "grant", &name),
    );
    let is_stopped = stops::covers(&stops.unwrap_or_default().stops, StopScope::Grant, &name);
    let mut people = people.unwrap_or_default().rows;
    people.retain(|row| row.key.iter().any(|person| !person.is_empty()));
    let (counters, gap) = match counters {
        Ok(found) => (
            shared.map(|shared| [shared, found.counters].concat()),
            found.incomplete,
        ),
        Err(failure) => (Err(failure), None),
    };
    let names: Vec<_> = bindings
        .iter()
        .map(|binding| binding.server.as_str())
        .collect();
    let delayed = super::callers::delayed(&visit, |own| own.grant == name).await;
    let body = html! {
        (resources::why_not_active(&grant))
        (delayed)
        div.columns.aside #parts {
            div.stack {
                (ui::gaps(&[], gap.as_slice()))
                (ui::card("Limits", html! {}, match &counters {
                    Ok(own) if own.is_empty() => ui::nothing("None of its limits is in use."),
                    Ok(own) => limits::list(&visit, own),
                    Err(failure) => failure.part(),
                }))
                (binding_card(&visit, &listing, &bindings, restricts))
                @if !people.is_empty() { (people_card(&visit, &people)) }
            }
            (ui::card("Details", html! {}, html! {
                dl.facts.pad {
                    dt { "State" } dd { (state(&grant, is_stopped)) }
                    dt { "Expires" } dd { (end(&grant)) }
                    @if let Some(who) = &who { dt { "People" } dd { code { (ui::text(who)) } } }
                    @if restricts { dt { "Kind" } dd { "A restriction. It gives no access, and these people's calls must pass its policies too." } }
                    @else if who.is_some() && grant.origin != "file" {
                        dt { "Rank" } dd { @if let Some(rank) = &document.fields.rank { (rank.value) } @else { span.muted { "none, so ranked grants come first" } } }
                    }
                    @if let Some(budget) = &budget { dt { "Budget" } dd { (budget) } }
                    @if !restricts { dt { "Usage" } dd { a href=(visit.url_with("usage", &[("grant", &name), ("by", if who.is_some() { "person" } else { "server,tool" })])) { "Calls and cost this month" } } }
                    (tokens)
                    @if !restricts { dt { "Endpoint" } dd { code { (clients::endpoint(&visit, &names).0) } } }
                    dt { "Origin" } dd { (resources::provenance(&grant)) }
                }
            }))
        }
        @if restricts { p.muted { "Its denials are recorded under the grant that serves each person. " a href=(visit.url("activity?show=denied")) { "All denials" } } }
        @else { (recent) }
    };
    let page = Page::new(Section::Grants, &name, body).back(visit.url("grants"), "Grants");
    let page = match &grant.label {
        Some(label) => page.about(html! { (ui::text(label)) }),
        None => page,
    };
    Ok(page
        .actions(actions(
            &visit,
            &grant,
            is_stopped,
            who.is_some(),
            restricts,
        ))
        .live(3_000)
        .into())
}

fn binding_card(visit: &Visit, listing: &Listing, bindings: &[Binding], restricts: bool) -> Markup {
    let rows = html! {
        @for binding in listing.rows(bindings) {
            tr {
                td { a.name href=(servers::url(visit, &binding.server)) { (ui::text(&binding.server)) } }
                td { @match &binding.policy {
                    Some(policy) => a href=(policy_url(visit, policy, &binding.server, "")) { (ui::text(policy)) },
                    None => span.muted { "none: every call is denied" },
                } }
            }
        }
    };
    ui::card(
        if restricts {
            "Policies that calls must also pass"
        } else {
            "Access"
        },
        html! {},
        html! {
            @if bindings.is_empty() { (ui::nothing(if restricts { "It covers no server yet." } else { "It may use no server." })) } @else { (table(&[("Server", ""), ("Policy", "")], rows)) }
            (listing.pager(visit, bindings.len()))
        },
    )
}

fn people_card(visit: &Visit, people: &[UsageRow]) -> Markup {
    let rows = html! {
        @for row in people {
            @let person = row.key.concat();
            tr {
                td { (person_link(visit, &person, row.person_name.as_deref().unwrap_or(&person))) @if row.person_name.is_some() { " " span.muted.small { (ui::text(&person)) } } }
                td.num { (count(row.calls)) }
                td.num { (count(row.denied)) }
            }
        }
    };
    ui::card(
        "People in the last hour",
        html! {},
        table(&[("Person", ""), ("Calls", "num"), ("Denied", "num")], rows),
    )
}

fn actions(
    visit: &Visit,
    grant: &Resource,
    is_stopped: bool,
    is_for_people: bool,
    restricts: bool,
) -> Markup {
    let (name, is_revoked, is_file) = (
        grant.name.as_str(),
        grant.state == "revoked",
        is_fixed(&grant.origin, grant.label.as_deref()),
    );
    let confirm = |verb, consequence, path| {
        html! { (Confirm {
            id: "end",
            verb,
            question: &format!("{verb} {name}?"),
            consequence,
            action: &visit.url(path),
            fields: html! { (visit.token()) (visit.return_here()) (hidden("name", name)) },
        }) }
    };
    html! {
        @if !is_revoked { (ui::link_button(&visit.url_with("grants/try", &[("name", name)]), Icon::Play, "Try a call")) }
        @if is_for_people { (people::link(visit, name)) }
        (marks::link(visit, if is_for_people { "" } else { name }))
        @if visit.may::<Put>() && !is_revoked {
            (ui::link_button(&visit.url_with("grants/change", &[("name", name)]), Icon::Edit, "Change"))
            @if !is_for_people && grant.state != "expired" { (ui::link_button(&visit.url_with("grants/rotate", &[("name", name)]), Icon::Refresh, "Rotate")) }
        }
        @if !is_stopped && !is_revoked && !restricts { (stops::button(visit, StopScope::Grant, name, "Stop")) }
        @if visit.may::<Revoke>() && !is_file {
            @if is_revoked && is_for_people { (confirm("Lift", "This revocation is deleted, and the people whom it matches can call again.", "grants/delete")) }
            @else if is_revoked { (confirm("Delete", "Its id can then be used for a new grant. Its records stay in the audit trail.", "grants/delete")) }
            @else if restricts { (confirm("Delete", "The restriction ends, and these people can again do everything that their grants allow.", "grants/delete")) }
            @else if is_for_people { (confirm("Delete", "Its people lose this grant, and keep their others.", "grants/delete")) }
            @else { (confirm("Revoke", "Its token stops working on every node, and this cannot be undone. To pause the grant, use Stop instead.", "grants/revoke")) }
        }
    }
}

async fn revoke(visit: Visit) -> Reply {
    let Named { name } = visit.form()?;
    let sentence = format!("The grant `{name}` is revoked.");
    let page = url(&visit, &name);
    match visit
        .call(Revoke {
            name,
            skip_confirmation: false,
        })
        .await
    {
        Ok(written) if resources::remarks(&written).is_some() => {
            resources::report(&visit, &page, sentence, &written)
        }
        revoked => visit.go_back(revoked.map(|_| sentence)),
    }
}

async fn delete(visit: Visit) -> Reply {
    resources::delete(&visit, Kind::Grant, "grants").await
}
