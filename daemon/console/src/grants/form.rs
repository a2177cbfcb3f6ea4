//! Creating a grant, and changing its label, its end and its servers.

use super::{
    terms::{Bindings, Terms},
    token, url,
};
use crate::{
    Failure, Page, Reply, Section, Visit,
    resources::{self, Named},
    ui::{
        self, Icon,
        field::{Field, Problems, checkbox, hidden},
        list::{Listing, ROWS},
    },
};
use daemon_base::{clock, terminal::capital};
use daemon_config::{
    documents::change::{GrantChange, NEVER, typed_end},
    who_problem,
};
use http::StatusCode;
use maud::{Markup, html};
use proto::{
    admin::{
        GetStatus,
        control::{Amend, Put, Search},
    },
    identity::Who,
};
use proto_ledger::control::Kind;
use serde::Deserialize;
use serde_json::json;

/// Names of each kind that are offered.
const NAMES_MAX: usize = 500;
/// Options in all lists of a form. Beyond it names are typed, with suggestions.
const OPTIONS_MAX: usize = 1_000;
/// Rows of servers in one form.
const BINDINGS_MAX: usize = 2 * ROWS;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Form {
    name: String,
    label: String,
    expires: String,
    /// `CLAIM=VALUE` with commas between them, for a new grant of people.
    who: String,
    rank: String,
    restricts: bool,
    budget: String,
    budget_per_person: String,
    budget_window: String,
    server: Vec<String>,
    policy: Vec<String>,
    /// Names of access sets, with commas between them. The field is shown only where there are sets.
    access: Option<String>,
    /// `cluster`, `file`, or empty for a new grant.
    origin: String,
    /// The [`Terms`] that the form began with, as JSON. A grant with many servers has them on several pages.
    opened: String,
    /// Whether only another row is asked for.
    more: bool,
}

impl Form {
    fn rows(&self) -> impl Iterator<Item = (&str, &str)> {
        let policy = |index: usize| self.policy.get(index).map_or("", |policy| policy.trim());
        let servers = self.server.iter().take(BINDINGS_MAX).enumerate();
        servers.map(move |(index, server)| (server.trim(), policy(index)))
    }

    fn bindings(&self, problems: &mut Problems) -> Bindings {
        let mut bindings = Bindings::new();
        for (index, (server, policy)) in self.rows().enumerate() {
            let chosen = Some(policy.to_owned()).filter(|policy| !policy.is_empty());
            if !server.is_empty() && bindings.insert(server.to_owned(), chosen).is_some() {
                problems.add(
                    &format!("server-{index}"),
                    "This server is in another row already.",
                );
            }
        }
        if self.server.len() > BINDINGS_MAX {
            problems.add(
                "",
                format!("One form has at most {BINDINGS_MAX} servers: add the others afterwards."),
            );
        }
        bindings
    }

    /// The field that a refusal is about.
    async fn blame(&self, visit: &Visit, failure: &Failure, who: Option<&Who>) -> String {
        match failure.status {
            StatusCode::CONFLICT if self.origin.is_empty() => return "name".to_owned(),
            StatusCode::UNPROCESSABLE_ENTITY => {}
            _ => return String::new(),
        }
        if let Some(who) = who
            && let Some(files) = visit.api.gateway().and_then(|gateway| gateway.files())
            && who_problem(who, false, &files.view.auth).is_some()
        {
            return "who".to_owned();
        }
        let mut named = Vec::new();
        for set in self.sets().take(BINDINGS_MAX) {
            named.push(("access".to_owned(), Kind::Access, set));
        }
        for (index, (server, policy)) in self.rows().enumerate() {
            named.push((format!("policy-{index}"), Kind::Policy, policy));
            named.push((format!("server-{index}"), Kind::Server, server));
        }
        named.retain(|(_, _, name)| !(name.is_empty() || self.restricts && name.contains('*')));
        for (field, kind, name) in named {
            let found = resources::one(visit, kind, name).await;
            if !found.is_ok_and(|(resource, _)| resource.why.is_empty()) {
                return field;
            }
        }
        String::new()
    }

    fn sets(&self) -> impl Iterator<Item = &str> {
        let sets = self.access.as_deref().unwrap_or_default().split([',', ' ']);
        sets.filter(|set| !set.is_empty())
    }
}

/// A grant in a file can name only what is in files too.
async fn names(visit: &Visit, kind: Kind, is_file: bool) -> Result<Vec<String>, Failure> {
    let found = visit
        .call(Search {
            kind,
            text: None,
            skip: 0,
            limit: NAMES_MAX,
        })
        .await?;
    Ok(found
        .resources
        .into_iter()
        .filter(|found| !is_file || found.origin == "file")
        .map(|found| found.name)
        .collect())
}

/// The choices of a list, with what is chosen even if it is gone.
fn options<'n>(none: &'n str, names: &'n [String], chosen: &'n str) -> Vec<(&'n str, &'n str)> {
    let gone = Some(chosen)
        .filter(|chosen| !chosen.is_empty() && !names.iter().any(|name| name == chosen));
    let names = names
        .iter()
        .map(String::as_str)
        .chain(gone)
        .map(|name| (name, name));
    std::iter::once(("", none)).chain(names).collect()
}

fn rows(form: &Form, servers: &[String], policies: &[String], problems: &Problems) -> Markup {
    let offered = servers.len() + policies.len();
    // A restriction takes patterns, which no list offers.
    let has_lists =
        !form.restricts && offered < NAMES_MAX && form.server.len() * offered <= OPTIONS_MAX;
    html! {
        div.bindings {
            span.muted.small aria-hidden="true" { "Server" } span.muted.small aria-hidden="true" { "Policy" }
            @for (index, (server, policy)) in form.rows().enumerate() {
                @for (name, chosen, names, none) in [("server", server, servers, "No server"), ("policy", policy, policies, "None: deny every call")] {
                    @let (id, label) = (format!("{name}-{index}"), format!("{} {}", capital(name), index + 1));
                    @let field = Field::new(name, &label, chosen).id(&id).hide_label().problems(problems);
                    @if has_lists { (field.select(&options(none, names, chosen))) } @else { (field.suggest(name).placeholder(none)) }
                }
            }
        }
        @if !has_lists {
            @for (id, names) in [("server", servers), ("policy", policies)] {
                datalist id=(id) { @for name in names { option value=(name) {} } }
            }
        }
    }
}

async fn page(visit: &Visit, form: &Form, problems: &Problems, result: Markup) -> Reply {
    let (is_new, is_file) = (form.origin.is_empty(), form.origin == "file");
    let (servers, policies) = (
        names(visit, Kind::Server, is_file).await?,
        names(visit, Kind::Policy, is_file).await?,
    );
    let sets = names(visit, Kind::Access, is_file).await?;
    let has_issuer = is_new && !visit.call(GetStatus {}).await?.issuers.is_empty();
    let opened: Terms = serde_json::from_str(&form.opened).unwrap_or_default();
    let has_rank = (has_issuer || opened.is_for_people && !is_file) && !opened.restricts;
    let mut servers = servers;
    servers.extend((has_issuer || form.restricts).then(|| "*".to_owned()));
    let field = |name, label, value| Field::new(name, label, value).problems(problems);
    let back = if is_new {
        visit.url("grants")
    } else {
        url(visit, &form.name)
    };
    let save = if is_new {
        "Create grant"
    } else if is_file {
        "Show the text"
    } else {
        "Save"
    };
    let body = html! {
        form.card.narrow #grant method="post" action=(visit.url("grants/save")) data-in-place {
            // Enter presses a form's first button.
            button hidden {}
            div.stack.pad {
                (visit.token()) (hidden("origin", &form.origin)) (hidden("opened", &form.opened))
                (problems.general())
                @if is_file { (resources::file_notice(Kind::Grant)) }
                @if is_new {
                    (field("name", "Id", &form.name).placeholder("support-agent").hint("The grant's name in limits and in the audit trail."))
                } @else { (hidden("name", &form.name)) }
                div.columns {
                    (field("label", "Label", &form.label).optional().hint("A description to show in lists."))
                    @if !opened.restricts { (field("expires", "Expires", &form.expires).optional().placeholder("never").hint("`90d`, or a date.")) }
                }
                @if has_issuer {
                    (field("who", "People", &form.who).optional().placeholder("groups=support")
                        .hint("A claim that people get from your identity provider, or `everyone`. Leave it empty to get a token for an agent."))
                    (checkbox("restricts", "Make this a restriction. It gives no access, and these people's calls must also pass the policies below. Choose the server * to cover every server.", form.restricts))
                } @else if opened.restricts { (hidden("restricts", "true")) }
                @if has_rank {
                    (field("rank", "Rank", &form.rank).optional().placeholder("none")
                        .hint("If several grants give a person the same server, the one with the lowest rank applies."))
                }
                @if !opened.restricts {
                    div.columns {
                        (field("budget", "Budget", &form.budget).optional().placeholder("none").hint("The total that its callers may spend on tools with prices."))
                        @if has_issuer || opened.is_for_people {
                            (field("budget_per_person", "Budget for each person", &form.budget_per_person).optional().placeholder("none"))
                        }
                        (field("budget_window", "Budget is renewed each", &form.budget_window).optional().placeholder("month").hint("`day`, `week` or `month`. Changing it starts the count at zero."))
                    }
                }
                fieldset.field {
                    legend { "Access" }
                    (rows(form, &servers, &policies, problems))
                    @if form.server.len() < BINDINGS_MAX {
                        div { button.button.small.quiet name="more" value="true" { (Icon::Plus) "Another server" } }
                    }
                }
                @if !sets.is_empty() || form.access.is_some() {
                    (field("access", "Access sets", form.access.as_deref().unwrap_or_default()).optional().suggest("sets")
                        .hint("The grant also gets the servers of these sets. Separate several sets with commas."))
                    datalist #sets { @for name in &sets { option value=(name) {} } }
                }
                (result)
            }
            footer.reversed { button.button.primary { (save) } a.button href=(back) { "Cancel" } }
        }
    };
    let page = match is_new {
        true => Page::new(Section::Grants, "Create a grant", body).back(back, "Grants"),
        false => Page::new(Section::Grants, &format!("Change {}", form.name), body)
            .back(back, &form.name),
    };
    Ok(page.refused_if(!problems.is_empty()).into())
}

pub(super) async fn new(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let Form { server, policy, .. } = visit.query()?;
    let mut form = Form {
        server,
        policy,
        ..Form::default()
    };
    for (kind, chosen) in [
        (Kind::Server, &mut form.server),
        (Kind::Policy, &mut form.policy),
    ] {
        if chosen.is_empty() {
            let mut all = names(&visit, kind, false).await?;
            chosen.push(all.pop().filter(|_| all.is_empty()).unwrap_or_default());
        }
    }
    page(&visit, &form, &Problems::default(), html! {}).await
}

pub(super) async fn change(visit: Visit) -> Reply {
    visit.require::<Amend>()?;
    let (name, listing) = (visit.query::<Named>()?.name, visit.query::<Listing>()?);
    let (origin, mut terms) = Terms::present(&visit, &name).await?;
    let all: Vec<_> = std::mem::take(&mut terms.servers).into_iter().collect();
    terms.servers = listing.rows(&all).iter().cloned().collect();
    let [budget, budget_per_person, budget_window] = terms.budget.clone();
    let form = Form {
        name,
        origin,
        budget,
        budget_per_person,
        budget_window,
        opened: json!(terms).to_string(),
        server: terms.servers.keys().cloned().collect(),
        policy: terms
            .servers
            .into_values()
            .map(Option::unwrap_or_default)
            .collect(),
        access: Some(terms.access.join(", ")).filter(|sets| !sets.is_empty()),
        rank: terms.rank.map(|rank| rank.to_string()).unwrap_or_default(),
        restricts: terms.restricts,
        label: terms.label,
        expires: terms.expires.unwrap_or_default(),
        ..Form::default()
    };
    let pager = listing.pager(&visit, all.len());
    page(&visit, &form, &Problems::default(), pager).await
}

pub(super) async fn save(visit: Visit) -> Reply {
    visit.require::<Put>()?;
    let mut form: Form = visit.form()?;
    let mut problems = Problems::default();
    if form.more {
        form.server.push(String::new());
        return page(&visit, &form, &problems, html! {}).await;
    }
    let name = problems
        .check("name", resources::checked_name(&form.name))
        .unwrap_or_default()
        .to_owned();
    let opened: Terms = serde_json::from_str(&form.opened).unwrap_or_default();
    let expires = match form.expires.trim() {
        same if opened.expires.as_deref() == Some(same) => opened.expires.clone(),
        "" | NEVER => None,
        typed => typed_end(typed, clock::now().unix_ms)
            .map_err(|error| problems.add_error(error))
            .ok(),
    };
    let servers = form.bindings(&mut problems);
    let pairs: Vec<_> = form
        .who
        .split(',')
        .map(|pair| pair.trim().to_owned())
        .collect();
    let who = (!form.who.trim().is_empty()).then(|| Who::from_pairs(&pairs));
    let who = who.and_then(|who| problems.check("who", who));
    let rank = Some(form.rank.trim()).filter(|rank| !rank.is_empty());
    let rank = rank.and_then(|rank| {
        let number = rank.parse::<std::num::NonZeroU32>().map(u32::from);
        problems.check(
            "rank",
            number.map_err(|_| "Give a whole number from 1, or leave it empty."),
        )
    });
    let budget = [&form.budget, &form.budget_per_person, &form.budget_window];
    let terms = Terms {
        label: form.label.trim().to_owned(),
        expires,
        servers,
        access: form.sets().map(str::to_owned).collect(),
        rank,
        restricts: form.restricts,
        budget: budget.map(|text| text.trim().to_owned()),
        is_for_people: false,
    };
    let change = GrantChange::read(&terms.whole()).unwrap_or_else(|errors| {
        for error in errors {
            problems.add_error(error);
        }
        GrantChange::default()
    });
    // Only a stored grant can have the amount that a window needs from an earlier change.
    let new = (form.origin != "cluster").then(|| change.new_grant());
    let new = new.and_then(|new| problems.check("budget", new));
    if !problems.is_empty() {
        return page(&visit, &form, &problems, html! {}).await;
    }
    let failure = match new {
        Some(_) if form.origin == "file" => {
            let text = terms.file_text(&opened);
            let text = ui::code(
                "text",
                "Change this in the grant's entry; `revoked: true` there ends it",
                &text,
            );
            return page(&visit, &form, &problems, text).await;
        }
        Some(mut document) => {
            let (token, hash) = daemon_base::hash::mint_token();
            document.fields.restricts = terms.restricts;
            match &who {
                Some(who) => document.set_who(who),
                None => document.set_token(hash),
            }
            let put = Put {
                kind: Kind::Grant,
                name: name.clone(),
                if_version: Some(0),
                allow_shadow: false,
            };
            let servers: Vec<_> = terms.servers.keys().map(String::as_str).collect();
            match (visit.call_with(put, document.to_bytes()).await, &who) {
                (Ok(written), Some(_)) => {
                    return resources::report(
                        &visit,
                        &url(&visit, &name),
                        format!("The grant `{name}` is created."),
                        &written,
                    );
                }
                (Err(failure), Some(_)) => failure,
                (written, None) => match token::outcome(written) {
                    Ok(remark) => {
                        return Ok(token::hand_over(&visit, &name, &servers, &token, remark).into());
                    }
                    Err(failure) => failure,
                },
            }
        }
        None => {
            let (_, present) = Terms::present(&visit, &name).await?;
            let amend = terms.amend(&name, &opened, &present);
            match visit.call(amend).await {
                Ok(written) => {
                    return resources::report(
                        &visit,
                        &url(&visit, &name),
                        format!("The grant `{name}` is changed."),
                        &written,
                    );
                }
                Err(failure) => failure,
            }
        }
    };
    let field = form.blame(&visit, &failure, who.as_ref()).await;
    problems.add(&field, resources::without_places(&failure.message));
    page(&visit, &form, &problems, html! {}).await
}
