//! The frame around every screen: navigation, the person, the stops in force, and what the last form did.

use super::{
    Visit, assets, stops,
    ui::{self, Icon, Tone},
};
use axum::response::{Html, IntoResponse, Response};
use http::StatusCode;
use maud::{DOCTYPE, Markup, html};
use proto::admin::{approvals::GetApprovals, sentences::is_partial_reload, stop::GetStops};
use std::time::Duration;
use tokio::time::timeout;

/// How long a page waits for the number of open approvals. Without a leader it does not come.
const COUNT_WAIT: Duration = Duration::from_millis(300);

/// The entry of the navigation that a page belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    Overview,
    Servers,
    Policies,
    Grants,
    People,
    Access,
    Activity,
    Usage,
    Approvals,
    Cluster,
    None,
}

/// Each with its name, its path, its icon, and the key that leads there after `g`.
const SECTIONS: [(Section, &str, &str, Icon, char); 10] = [
    (Section::Overview, "Overview", "", Icon::Overview, 'o'),
    (Section::Servers, "Servers", "servers", Icon::Server, 's'),
    (Section::Policies, "Policies", "policies", Icon::Policy, 'p'),
    (Section::Grants, "Grants", "grants", Icon::Key, 'g'),
    (
        Section::People,
        "People",
        "grants/people",
        Icon::Person,
        'e',
    ),
    (Section::Access, "Access", "access", Icon::Lock, 'w'),
    (
        Section::Activity,
        "Activity",
        "activity",
        Icon::Activity,
        'l',
    ),
    (Section::Usage, "Usage", "usage", Icon::Usage, 'u'),
    (
        Section::Approvals,
        "Approvals",
        "approvals",
        Icon::Approval,
        'a',
    ),
    (Section::Cluster, "Cluster", "cluster", Icon::Cluster, 'c'),
];

/// A screen without its frame. The children of `body` are stacked with a gap.
#[derive(Clone)]
pub struct Page {
    section: Section,
    title: String,
    about: Option<Markup>,
    /// The address and the name of the page above this one.
    back: Option<(String, String)>,
    actions: Markup,
    body: Markup,
    live_ms: Option<u32>,
    status: StatusCode,
}

impl Page {
    pub fn new(section: Section, title: &str, body: Markup) -> Self {
        Self {
            section,
            title: ui::text(title).into_owned(),
            about: None,
            back: None,
            actions: html! {},
            body,
            live_ms: None,
            status: StatusCode::OK,
        }
    }

    /// A line below the title.
    pub fn about(mut self, about: Markup) -> Self {
        self.about = Some(about);
        self
    }

    pub fn back(mut self, url: String, name: &str) -> Self {
        self.back = Some((url, name.to_owned()));
        self
    }

    /// Buttons beside the title.
    pub fn actions(mut self, actions: Markup) -> Self {
        self.actions = actions;
        self
    }

    /// Has the script fetch the page again at this interval. The answer to a form is never fetched again.
    pub fn live(mut self, interval_ms: u32) -> Self {
        self.live_ms = Some(interval_ms);
        self
    }

    pub fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// For a form that is shown again with its problems.
    pub fn refused_if(self, is_refused: bool) -> Self {
        match is_refused {
            true => self.status(StatusCode::UNPROCESSABLE_ENTITY),
            false => self,
        }
    }
}

/// The guard takes the page out again and puts the frame around it.
impl From<Page> for Response {
    fn from(page: Page) -> Self {
        let mut response = page.status.into_response();
        response.extensions_mut().insert(page);
        response
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        self.into()
    }
}

pub(super) fn html(document: Markup) -> Html<String> {
    Html(document.into_string())
}

fn document(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Tollgate" }
                link rel="icon" href=(assets::url("icon.svg"));
                link rel="stylesheet" href=(assets::url("console.css"));
                script src=(assets::url("console.js")) {}
            }
            body { (body) }
        }
    }
}

fn logo() -> Markup {
    html! {
        svg.logo viewBox="0 0 24 24" aria-hidden="true" { rect width="24" height="24" rx="6" {} path d="M5 18h6M8 18v-5.5" {} path.arm d="m8 12.5 11.5-6" {} }
        "Tollgate"
    }
}

/// A page for somebody who is not signed in.
pub(super) fn alone(title: &str, body: Markup) -> Markup {
    document(
        title,
        html! { main.alone { div.brand { (logo()) } h1 { (title) } (body) } },
    )
}

pub(super) async fn frame(visit: &Visit, page: Page) -> Markup {
    let open = GetApprovals {
        limit: Some(0),
        ..GetApprovals::default()
    };
    let (open, stops) = tokio::join!(
        timeout(COUNT_WAIT, visit.call(open)),
        visit.call(GetStops {})
    );
    let waiting = open.ok().and_then(Result::ok).map_or(0, |open| open.open);
    let banners = stops::banners(visit, &stops.unwrap_or_default().stops);
    let notice = match visit.is_refresh {
        true => None,
        false => visit.console.sessions.take_notice(&visit.session),
    };
    let live_ms = page.live_ms.filter(|_| !visit.is_form);
    let body = html! {
        div.frame #frame {
            header.side {
                a.skip href="#main" { "Skip to the content" }
                a.brand href=(visit.url("")) { (logo()) }
                (navigation(visit, page.section, waiting))
                (person(visit))
            }
            main #main tabindex="-1" data-live=[live_ms] {
                (banners) (reload_banners(visit)) div.page #page {
                    div.heading #heading {
                        div {
                            @if let Some((url, name)) = &page.back { a.crumb href=(url) { (Icon::Back) (ui::text(name)) } }
                            h1 { (page.title) }
                            @if let Some(about) = &page.about { p { (about) } }
                        }
                        div.row {
                            @if live_ms.is_some() { span.live.needs-script.wide { "Live" } }
                            (page.actions)
                        }
                    }
                    (page.body)
                }
            }
        }
        (toasts(visit, notice))
    };
    match waiting {
        0 => document(&page.title, body),
        _ => document(&format!("({waiting}) {}", page.title), body),
    }
}

/// What the files say and the gateway does not do. That may be a withdrawn token, so every page shows it.
fn reload_banners(visit: &Visit) -> Markup {
    let Some(gateway) = visit.api.gateway() else {
        return html! {};
    };
    let waiting = gateway.needs_restart();
    html! {
        @if gateway.reload_error().is_some_and(|why| is_partial_reload(&why)) {
            div.banner {
                (Icon::Alert)
                p { b { "A server's secret cannot be read. " } "It keeps the previous one. " a href=(visit.url("cluster")) { "See why" } }
            }
        } @else if gateway.reload_error().is_some() {
            div.banner #reload-rejected {
                (Icon::Alert)
                p { b { "The last reload was rejected. " } "The earlier files stay in force, with their people and grants. " a href=(visit.url("cluster")) { "See why" } }
            }
        }
        @if !waiting.is_empty() {
            div.banner #needs-restart {
                (Icon::Alert)
                p { b { "A restart is needed. " } "The changes of " (waiting.join(", ")) " are not in force on this node." }
            }
        }
    }
}

fn navigation(visit: &Visit, current: Section, waiting: u32) -> Markup {
    let of_gateway = [
        Section::Policies,
        Section::Grants,
        Section::People,
        Section::Access,
        Section::Usage,
        Section::Cluster,
    ];
    let current = match current {
        Section::Policies if !visit.api.has_gateway() => Section::Servers,
        other => other,
    };
    let sections = SECTIONS.into_iter();
    let sections =
        sections.filter(|(section, ..)| visit.api.has_gateway() || !of_gateway.contains(section));
    html! {
        nav aria-label="Screens" {
            @for (section, name, path, icon, key) in sections {
                a href=(visit.url(path)) aria-current=[(section == current).then_some("page")] data-key=(key) {
                    (icon)
                    @match section {
                        Section::Cluster if visit.api.is_alone() => "Status",
                        Section::Overview if !visit.api.has_gateway() => "Today",
                        _ => (name),
                    }
                    @if section == Section::Approvals && waiting > 0 { span.count { (waiting) span.unseen { " waiting" } } }
                }
            }
        }
    }
}

fn person(visit: &Visit) -> Markup {
    html! {
        form.person method="post" action=(visit.url("sign-out")) {
            (visit.token())
            span.avatar { (Icon::Person) }
            div {
                b.clip { (visit.name_of(&visit.caller.name)) }
                span.muted.small.wide { @if visit.api.has_gateway() { (visit.caller.role.as_str()) } @else { "on this machine" } }
            }
            button.button.small.quiet aria-label="Sign out" title="Sign out" { (Icon::SignOut) }
        }
    }
}

fn toasts(visit: &Visit, notice: Option<(Tone, String)>) -> Markup {
    html! {
        div.toasts role="status" {
            div #said {
                @if let Some((tone, sentence)) = notice {
                    div.toast.brief[tone == Tone::Good].bad[tone != Tone::Good] {
                        (tone.icon()) p { (ui::message(&sentence)) }
                        @if tone != Tone::Good { button.button.small.quiet.needs-script type="button" aria-label="Dismiss" data-dismiss { (Icon::Close) } }
                    }
                }
            }
            div.toast.bad #gone hidden {
                (Icon::Alert)
                @if visit.api.has_gateway() {
                    p { b { "The gateway does not answer. " } "This page shows what it knew last. If the gateway was restarted, " code { "tollgate dashboard" } " prints a new link." }
                } @else {
                    p { b { "The dashboard has ended. " } "Your servers stay protected, and " code { "tollgate dashboard" } " prints a new link." }
                }
            }
            div.toast.bad #stale hidden {
                (Icon::Alert)
                p { b { "This page is no longer updated. " } "Your sign-in has ended or needs its hourly check. " a href=(visit.url("")) target="_blank" { "Open the dashboard in a new tab" } " to keep what you have typed here." }
            }
            div.toast.bad #refused hidden {
                (Icon::Alert)
                p {}
            }
            div.toast.bad #signed-out hidden {
                (Icon::Alert)
                p { b { "This was not sent. " } "Your sign-in has ended or needs its hourly check. "
                    a href=(visit.url("")) target="_blank" { "Open the dashboard in a new tab" } ", and send the form again. If that fails, copy what you typed." }
            }
        }
    }
}
