//! Stopping calls, letting them go on, and the banner that every page has while a stop is in force.

use super::{
    Page, Reply, Section, Visit,
    entrance::own_page,
    ui::{
        self, Icon, Tone,
        field::{Field, Problems, checkbox, hidden, segments},
        list::{Listing, table},
        words,
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use daemon_api::stops::check_stop;
use daemon_base::terminal::capital;
use daemon_config::units::HumanDuration;
use http::StatusCode;
use maud::{Markup, html};
use proto::admin::{
    people::{GetPerson, Person},
    stop::{Confirmed, GetStops, PutStop, Resume, Stop, StopScope},
};
use serde::Deserialize;

/// Stops that have a banner of their own.
const BANNERS_MAX: usize = 3;

const SCOPES: [(&str, &str); 5] = [
    ("grant", "A grant"),
    ("person", "A person"),
    ("tool", "Tools"),
    ("server", "A server"),
    ("all", "Everything"),
];

pub(super) fn router() -> Router {
    Router::new()
        .route("/stop", get(ask).post(stop))
        .route("/stops", get(list))
        .route("/stops/resume", post(resume))
}

fn word(scope: StopScope) -> &'static str {
    match scope {
        StopScope::Grant => "grant",
        StopScope::Person => "person",
        StopScope::Tool => "tool",
        StopScope::Server => "server",
        StopScope::All => "all",
    }
}

/// Whether the grant or server of this name has a stop of its own.
pub(super) fn covers(stops: &[Stop], scope: StopScope, name: &str) -> bool {
    stops
        .iter()
        .any(|stop| stop.scope == scope && stop.target == name)
}

/// Whether this person is stopped, and not only somebody with their subject at another issuer.
pub(super) fn covers_person(stops: &[Stop], person: &Person) -> bool {
    stops.iter().any(|stop| {
        stop.scope == StopScope::Person
            && stop.target == person.subject
            && stop.issuer.iter().all(|issuer| *issuer == person.issuer)
    })
}

/// A link to the form, for whoever may stop.
pub(super) fn button(visit: &Visit, scope: StopScope, target: &str, label: &str) -> Markup {
    let query = [
        ("what", word(scope)),
        ("target", target),
        ("return", visit.here.as_str()),
    ];
    html! {
        @if visit.may::<PutStop>() { a.button.danger href=(visit.url_with("stop", &query)) { (Icon::Stop) (label) } }
    }
}

fn subject(stop: &Stop) -> String {
    match stop.scope {
        StopScope::All => "Everything".to_owned(),
        scope => format!("The {} {}", word(scope), ui::text(&stop.target)),
    }
}

fn resume_button(visit: &Visit, stop: &Stop) -> Markup {
    html! {
        @if visit.may::<Resume>() {
            form method="post" action=(visit.url("stops/resume")) data-in-place {
                (visit.token()) (visit.return_here()) (hidden("scope", word(stop.scope))) (hidden("target", &stop.target))
                button.button.small { (Icon::Play) "Resume" }
            }
        }
    }
}

pub(super) fn banners(visit: &Visit, stops: &[Stop]) -> Markup {
    let (widest, others): (Vec<_>, Vec<_>) =
        stops.iter().partition(|stop| stop.scope == StopScope::All);
    html! {
        @for stop in widest.into_iter().chain(others).take(BANNERS_MAX) {
            div.banner id={ "stop-" (daemon_base::hash::fingerprint(&subject(stop))) } {
                (Icon::Stop)
                p {
                    b { (subject(stop)) " is stopped: " } (ui::text(&stop.reason))
                    span.wide { " · " (ui::author(&stop.by)) ", " (words::relative_text(&stop.since)) }
                    @if let Some(until) = &stop.until { " · ends " (words::relative_text(until)) }
                }
                (resume_button(visit, stop))
            }
        }
        @if stops.len() > BANNERS_MAX {
            div.banner #more-stops { (Icon::Stop) p { a href=(visit.url("stops")) { "All " (stops.len()) " stops" } } }
        }
    }
}

async fn list(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let mut stops = visit.call(GetStops {}).await?.stops;
    stops.retain(|stop| listing.finds(&[&stop.target, &stop.reason]));
    let rows = html! {
        @for stop in listing.rows(&stops) {
            tr {
                td { (subject(stop)) }
                td { (ui::text(&stop.reason)) }
                td.wide.muted { (ui::author(&stop.by)) ", " (words::relative_text(&stop.since)) }
                td.num { (resume_button(&visit, stop)) }
            }
        }
    };
    let body = html! {
        (listing.search("Search stops", html! {}))
        div.card {
            @if stops.is_empty() { (ui::nothing("No such stop is in force.")) }
            @else { (table(&[("What", ""), ("Reason", ""), ("By", "wide"), ("", "")], rows)) }
            (listing.pager(&visit, stops.len()))
        }
    };
    Ok(Page::new(Section::None, "Stops", body).live(3_000).into())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Form {
    what: String,
    target: String,
    reason: String,
    time: String,
    cut: bool,
    #[serde(rename = "return")]
    back: String,
}

fn page(visit: &Visit, form: &Form, problems: &Problems) -> Page {
    let back = visit.url(own_page(&form.back));
    let what = if form.what.is_empty() {
        "all"
    } else {
        &form.what
    };
    let body = html! {
        form.card.narrow method="post" action=(visit.url("stop")) data-in-place {
            div.stack.pad {
                (visit.token()) (hidden("return", &form.back)) (problems.general())
                (segments("what", "What to stop", &SCOPES, what))
                div.for-target {
                    (Field::new("target", "Name", &form.target).problems(problems)
                        .hint("A grant's id, a person, a server's name, or tools as `SERVER/PATTERN`, such as `crm/delete_*`."))
                }
                (Field::new("reason", "Reason", &form.reason).hint("Agents are told this.").problems(problems))
                (Field::new("time", "For how long", &form.time).optional().placeholder("1h").hint("If you leave this empty, the stop lasts until somebody presses Resume.").problems(problems))
                (checkbox("cut", "Also end the calls that are running", form.cut))
            }
            footer { a.button.push href=(back) { "Cancel" } button.button.danger.primary { (Icon::Stop) "Stop" } }
        }
    };
    let about = html! { "A stop denies calls until it is resumed. It takes effect on every node within a second." };
    Page::new(Section::None, "Stop calls", body)
        .about(about)
        .refused_if(!problems.is_empty())
}

async fn ask(visit: Visit) -> Reply {
    visit.require::<PutStop>()?;
    Ok(page(&visit, &visit.query()?, &Problems::default()).into())
}

async fn stop(visit: Visit) -> Reply {
    visit.require::<PutStop>()?;
    let mut form: Form = visit.form()?;
    let mut problems = Problems::default();
    if form.what == word(StopScope::Person)
        && let Ok(found) = visit
            .call(GetPerson {
                person: form.target.clone(),
            })
            .await
        && found.is_by_name
    {
        let described = found.person.described();
        problems.add(
            "target",
            format!("That is {described}. Press Stop again if this is the person."),
        );
        form.target = found.person.subject;
    }
    let scopes = [
        StopScope::Grant,
        StopScope::Person,
        StopScope::Tool,
        StopScope::Server,
        StopScope::All,
    ];
    let scope = scopes.into_iter().find(|scope| word(*scope) == form.what);
    let scope = problems.check("", scope.ok_or("Choose what to stop."));
    let target = if scope == Some(StopScope::All) {
        ""
    } else {
        form.target.trim()
    };
    if target.is_empty() && scope != Some(StopScope::All) {
        problems.add("target", "Name what is to be stopped.");
    }
    if form.reason.trim().is_empty() {
        problems.add(
            "reason",
            "Give a reason: agents and other operators will read it.",
        );
    }
    let time = Some(form.time.trim()).filter(|time| !time.is_empty());
    let time = time.and_then(|time| problems.check("time", time.parse::<HumanDuration>()));
    if let Some(scope) = scope.filter(|_| problems.is_empty()) {
        let request = PutStop {
            scope,
            target: target.to_owned(),
            reason: form.reason.trim().to_owned(),
            for_ms: time.map(|time| u64::try_from(time.0.as_millis()).unwrap_or(u64::MAX)),
            cut: form.cut,
        };
        if let Err(error) = check_stop(&request) {
            let field = match error.field {
                "for_ms" => "time",
                field => field,
            };
            problems.add(field, error.message);
            return Ok(page(&visit, &form, &problems).into());
        }
        match visit.call(request).await {
            Ok(confirmed) => return report(&visit, &form.back, "Stopped", &confirmed),
            Err(failure) => {
                let field = match failure.status {
                    StatusCode::BAD_REQUEST | StatusCode::NOT_FOUND if !target.is_empty() => {
                        "target"
                    }
                    _ => "",
                };
                problems.add(field, failure.message);
            }
        }
    }
    Ok(page(&visit, &form, &problems).into())
}

async fn resume(visit: Visit) -> Reply {
    #[derive(Deserialize)]
    struct Chosen {
        scope: StopScope,
        #[serde(default)]
        target: String,
        #[serde(default, rename = "return")]
        back: String,
    }
    let Chosen {
        scope,
        target,
        back,
    } = visit.form()?;
    match visit.call(Resume { scope, target }).await {
        Ok(confirmed) => report(&visit, &back, "Resumed", &confirmed),
        Err(failure) => visit.go_back(Err(failure)),
    }
}

fn report(visit: &Visit, back: &str, done: &str, confirmed: &Confirmed) -> Reply {
    let (url, nodes) = (
        visit.url(own_page(back)),
        words::counted(confirmed.confirmed.len(), "node"),
    );
    let mut sentences = vec![format!("{done} on {nodes}.")];
    if !confirmed.unheard.is_empty() {
        sentences.push(format!(
            "These nodes have not answered: {}.",
            ui::names(&confirmed.unheard)
        ));
    }
    sentences.extend(confirmed.remarks.iter().map(|remark| capital(remark)));
    let tone = if sentences.len() == 1 {
        Tone::Good
    } else {
        Tone::Warn
    };
    visit.redirect(&url, tone, sentences.join(" "))
}
