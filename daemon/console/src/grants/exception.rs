//! A person's exceptions: their list, and the form that makes one.

use super::link;
use crate::{
    Failure, Page, Reply, Section, Visit, resources,
    ui::{
        self, Icon,
        field::{Field, Problems, hidden},
        words,
    },
};
use daemon_base::clock;
use daemon_config::{
    documents::{
        StoredGrant,
        change::{GrantChange, LABEL_BYTES_MAX, NONE},
        unplaced,
    },
    raw,
    units::HumanDuration,
};
use maud::{Markup, html};
use proto::admin::{
    GetGrant, Grant,
    control::{Amend, BudgetChange, Put, Search},
    people::{GetPerson, PersonDetails},
};
use proto_ledger::{control::Kind, limit::Window, time::rfc3339};
use serde::Deserialize;
use serde_json::json;

const PATH: &str = "grants/exception";
/// Most exceptions on a person's page, and most servers and policies that the form offers.
const LISTED_MAX: usize = 20;
const NAMES_MAX: usize = 1_000;
const ENDS: [(&str, &str); 5] = [
    ("1d", "In a day"),
    ("7d", "In a week"),
    ("month", "At the end of this month"),
    ("30d", "In 30 days"),
    ("90d", "In 90 days"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Form {
    /// The person.
    name: String,
    extends: String,
    server: String,
    policy: String,
    per_person: String,
    lifts: String,
    ends: String,
    reason: String,
}

impl Form {
    /// The exception's document. It is of use only if no problem was added.
    fn document(&self, found: &PersonDetails, problems: &mut Problems) -> StoredGrant {
        let terms = self.terms(problems);
        let change = GrantChange::read(&terms).unwrap_or_else(|errors| {
            for mut error in errors {
                error.field = match error.field {
                    "label" => "reason",
                    "budget_per_person" => "per_person",
                    _ => "",
                };
                problems.add_error(error);
            }
            GrantChange::default()
        });
        let mut document = problems.check("", change.new_grant()).unwrap_or_default();
        let who = json!({ "sub": found.person.subject, "iss": found.person.issuer });
        document.fields.who = Some(raw::Who(unplaced(who)));
        document.fields.extends = Some(unplaced(self.extends.clone()));
        if !self.lifts.is_empty() {
            document.fields.lifts.0.push(unplaced(self.lifts.clone()));
        } else if self.server.is_empty() && matches!(self.per_person.trim(), "" | NONE) {
            problems.add("", "Choose a server, an amount or a restriction to lift.");
        }
        document
    }

    /// The reason is stored as the grant's label.
    fn terms(&self, problems: &mut Problems) -> Amend {
        let reason = self.reason.trim();
        if reason.is_empty() {
            let why = format!("Say why, in at most {LABEL_BYTES_MAX} bytes.");
            problems.add("reason", why);
        }
        let end_ms = self.end_ms(clock::now().unix_ms).ok_or("Choose an end.");
        let amount = self.per_person.trim();
        let mut terms = Amend {
            label: Some(reason.to_owned()),
            expires: problems.check("ends", end_ms).map(rfc3339),
            budget: BudgetChange {
                per_person: (!amount.is_empty()).then(|| amount.to_owned()),
                ..BudgetChange::default()
            },
            ..Amend::default()
        };
        match (self.server.is_empty(), self.policy.is_empty()) {
            (true, true) => {}
            (true, false) => problems.add("server", "Choose the server for this policy."),
            (false, true) => problems.add("policy", "Choose their policy at this server."),
            (false, false) => {
                terms.servers = [(self.server.clone(), Some(self.policy.clone()))].into()
            }
        }
        terms
    }

    fn end_ms(&self, now_ms: u64) -> Option<u64> {
        let (choice, _) = ENDS.iter().find(|(choice, _)| *choice == self.ends)?;
        Some(match choice.parse::<HumanDuration>() {
            Ok(from_now) => (now_ms / 1_000 + from_now.0.as_secs()) * 1_000,
            Err(_) => Window::Month.bounds_ms(Window::Month.id(now_ms)).1,
        })
    }
}

/// The card on a person's page.
pub(super) async fn card(visit: &Visit, found: &PersonDetails) -> Markup {
    let mut rows = Vec::new();
    for id in found.exceptions.iter().take(LISTED_MAX) {
        rows.push(match visit.call(GetGrant { id: id.clone() }).await {
            Ok(grant) => row(visit, &grant),
            Err(failure) => failure.part(),
        });
    }
    let more = found.exceptions.len() - rows.len();
    let url = visit.url_with(PATH, &[("name", &found.person.key)]);
    let may_make = visit.may::<Put>() && !found.grants.is_empty();
    let make = html! { @if may_make { (ui::link_button(&url, Icon::Plus, "Make an exception")) } };
    let body = html! {
        @if rows.is_empty() { (ui::nothing("They have no exception.")) }
        @else {
            div.stack.pad {
                @for row in rows { (row) }
                @if more > 0 { p.muted { "And " (more) " more, which the list of grants has." } }
            }
        }
    };
    ui::card("Exceptions", make, body)
}

fn row(visit: &Visit, grant: &Grant) -> Markup {
    let added = grant
        .servers
        .iter()
        .filter(|binding| !grant.inherited.contains(&binding.server));
    let servers = added.map(|binding| {
        let policy = binding.policy.as_deref().unwrap_or("no policy");
        format!("{}: {policy}", binding.server)
    });
    let budget = grant.budget.iter().map(|terms| format!("budget {terms}"));
    let lifts = grant.lifts.iter().map(|id| format!("lifts {id}"));
    let terms: Vec<_> = servers.chain(budget).chain(lifts).collect();
    html! {
        div {
            div { (link(visit, &grant.id)) @if let Some(reason) = &grant.label { " · " (ui::text(reason)) } }
            div.muted.small {
                @if let Some(extended) = &grant.extends { "Extends " (link(visit, extended)) " · " }
                @if grant.state != "active" { (ui::text(&grant.state)) }
                @else if let Some(end) = &grant.expires { "ends " (words::relative_text(end)) }
            }
            div.muted.small { (ui::text(&terms.join(" · "))) }
        }
    }
}

async fn names(visit: &Visit, kind: Kind) -> Result<Vec<String>, Failure> {
    let search = Search {
        kind,
        text: None,
        skip: 0,
        limit: NAMES_MAX,
    };
    let found = visit.call(search).await?.resources;
    Ok(found.into_iter().map(|resource| resource.name).collect())
}

/// The choices of a list, after one for none of them.
fn options<'n>(none: Option<&'n str>, names: &'n [String]) -> Vec<(&'n str, &'n str)> {
    let named = names.iter().map(|name| (name.as_str(), name.as_str()));
    none.map(|text| ("", text))
        .into_iter()
        .chain(named)
        .collect()
}

async fn page(visit: &Visit, found: &PersonDetails, form: &Form, problems: &Problems) -> Reply {
    let servers = names(visit, Kind::Server).await?;
    let policies = names(visit, Kind::Policy).await?;
    let mut grants = found.grants.clone();
    grants.retain(|id| !found.exceptions.contains(id));
    // Only a file can lift the restriction of a file.
    let mut liftable = Vec::new();
    for id in &found.restrictions {
        let restriction = visit.call(GetGrant { id: id.clone() }).await?;
        liftable.extend((restriction.origin != "file").then_some(restriction.id));
    }
    let person = &found.person;
    let back = person_url(visit, found);
    let field = |name, label, value| Field::new(name, label, value).problems(problems);
    let body = html! {
        form.card.narrow #exception method="post" action=(visit.url(PATH)) data-in-place {
            div.stack.pad {
                (visit.token()) (hidden("name", &person.key))
                (problems.general())
                (field("extends", "Their grant", &form.extends).select(&options(None, &grants))
                    .hint("The exception applies only while they have this grant, and stays within its budget."))
                div.columns {
                    (field("server", "Server", &form.server).optional().select(&options(Some("No further server"), &servers)))
                    (field("policy", "Policy there", &form.policy).optional().select(&options(Some("None"), &policies)))
                }
                (field("per_person", "Their own budget", &form.per_person).optional().placeholder("unchanged")
                    .hint("This takes the place of their share of the team's budget."))
                @if !liftable.is_empty() {
                    (field("lifts", "Restriction to lift", &form.lifts).optional().select(&options(Some("None"), &liftable)))
                }
                (field("ends", "Ends", &form.ends).select(&ENDS))
                (field("reason", "Reason", &form.reason).placeholder("Videos for the launch"))
            }
            footer.reversed { button.button.primary { "Make the exception" } a.button href=(back) { "Cancel" } }
        }
    };
    Ok(Page::new(Section::Grants, "Make an exception", body)
        .about(html! { "For " (ui::text(&person.described())) })
        .back(back, person.name.as_deref().unwrap_or(&person.subject))
        .refused_if(!problems.is_empty())
        .into())
}

fn person_url(visit: &Visit, found: &PersonDetails) -> String {
    visit.url_with("grants/person", &[("name", &found.person.key)])
}

pub(super) async fn new(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let resources::Named { name } = visit.query()?;
    let found = visit.call(GetPerson { person: name }).await?;
    page(&visit, &found, &Form::default(), &Problems::default()).await
}

pub(super) async fn save(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let form: Form = visit.form()?;
    let person = form.name.clone();
    let found = visit.call(GetPerson { person }).await?;
    let mut problems = Problems::default();
    let document = form.document(&found, &mut problems);
    if problems.is_empty() {
        let name = format!("exception-{:08x}", u32::from_le_bytes(clock::random()));
        let sentence = format!("The exception `{name}` is made.");
        let put = Put {
            kind: Kind::Grant,
            name,
            if_version: Some(0),
            allow_shadow: false,
        };
        match visit.call_with(put, document.to_bytes()).await {
            Ok(written) => {
                return resources::report(&visit, &person_url(&visit, &found), sentence, &written);
            }
            Err(failure) => problems.add("", resources::without_places(&failure.message)),
        }
    }
    page(&visit, &found, &form, &problems).await
}
