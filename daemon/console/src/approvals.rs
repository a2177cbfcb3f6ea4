//! Approvals: the calls that wait for a person's yes, and those that did.

use super::{
    Failure, Page, Reply, Section, Visit, activity, grants, laptop, policy_url, servers,
    ui::{
        self, Icon, Tone,
        field::{Field, Problems, hidden},
        list::{Listing, table},
        words::{self, relative_text},
    },
};
use axum::{
    Router,
    routing::{get, post},
};
use daemon_api::local::ExceptionScope;
use http::StatusCode;
use maud::{Markup, html};
use proto::{
    admin::{
        approvals::{Answer, AnswerApproval, Approval, Approvals, GetApproval, GetApprovals},
        sentences::is_of_baseline_posture,
    },
    held::{self, arguments::readable},
    policy::{BASELINE_RULE, outlook::ExceptedCall},
};
use serde::Deserialize;

/// Open approvals on a page. Each may have 16 KiB of arguments.
const OPEN_ROWS: usize = 8;
/// Most characters of the arguments beside a tool's name.
const HEADLINE_COLUMNS: usize = 72;
/// A page with longer arguments is not fetched again by itself, bytes.
const LIVE_BYTES_MAX: usize = 64 << 10;

pub(super) fn router() -> Router {
    Router::new()
        .route("/approvals", get(open))
        .route("/approvals/answered", get(closed))
        .route("/approvals/answer", post(answer))
        .route("/approvals/{id}", get(show))
}

pub(super) fn url(visit: &Visit, id: &str) -> String {
    let id = percent_encoding::utf8_percent_encode(id, percent_encoding::NON_ALPHANUMERIC);
    visit.url(&format!("approvals/{}", id.to_string().replace("%5F", "_")))
}

/// The tool with the arguments that matter most, if the reader may see those.
fn headline(approval: &Approval) -> Markup {
    let arguments = approval.arguments.as_deref().unwrap_or_default();
    let summary = held::summary(arguments, HEADLINE_COLUMNS);
    html! { (ui::text(&approval.tool)) @if !summary.is_empty() { span.subject { " · " (ui::text(&summary)) } } }
}

/// The waiting calls, for a card of another page.
pub(super) fn waiting_list(visit: &Visit, waiting: &Approvals) -> Markup {
    html! {
        @if waiting.approvals.is_empty() { (ui::nothing("No call is waiting.")) }
        ul.items {
            @for approval in &waiting.approvals {
                li id={ "approval-" (approval.id) } {
                    div {
                        span.call { (headline(approval)) }
                        span.clip.muted.small {
                            (ui::text(&asker(approval))) " on " (ui::text(&approval.server)) " · " (relative_text(&approval.asked))
                            @if !approval.message.is_empty() && approval.rule != BASELINE_RULE { " · " (ui::text(&approval.message)) }
                        }
                    }
                    a.button href=(url(visit, &approval.id)) { "Review" span.unseen { " " (ui::text(&approval.tool)) } }
                }
            }
        }
    }
}

fn list_page(visit: &Visit, is_open: bool, list: Markup) -> Reply {
    let body = html! {
        nav.segments aria-label="Approvals" {
            a href=(visit.url("approvals")) aria-current=[is_open.then_some("page")] { "Waiting" }
            a href=(visit.url("approvals/answered")) aria-current=[(!is_open).then_some("page")] { "Answered" }
        }
        (list)
    };
    let about = html! { "An approval lets one call pass, with exactly these arguments." };
    Ok(Page::new(Section::Approvals, "Approvals", body)
        .about(about)
        .live(1_000)
        .into())
}

async fn open(visit: Visit) -> Reply {
    let listing = Listing {
        rows: OPEN_ROWS,
        ..visit.query()?
    };
    let request = GetApprovals {
        closed: false,
        skip: u32::try_from(listing.skip()).unwrap_or(u32::MAX),
        limit: Some(OPEN_ROWS as u32),
    };
    let found = visit.call(request).await?;
    let advice = "A call waits here when a rule requires that a person approves it. This page updates by itself.";
    let list = html! {
        @for approval in &found.approvals { (card(&visit, approval, "", &Problems::default())) }
        @if found.total == 0 {
            div.card { (ui::empty(Icon::Approval, "Nothing is waiting", advice, html! {})) }
        }
        (listing.pager(&visit, found.total as usize))
    };
    list_page(&visit, true, list)
}

async fn closed(visit: Visit) -> Reply {
    let listing: Listing = visit.query()?;
    let request = GetApprovals {
        closed: true,
        skip: u32::try_from(listing.skip()).unwrap_or(u32::MAX),
        limit: Some(listing.rows as u32),
    };
    let found = visit.call(request).await?;
    let rows = html! {
        @for approval in &found.approvals {
            tr id={ "approval-" (approval.id) } {
                td { a.name href=(url(&visit, &approval.id)) { (headline(approval)) } span.muted.wide { " on " (ui::text(&approval.server)) } }
                td { (state(approval)) }
                td.wide { (ui::text(&asker(approval))) }
                td.wide { @if let Some(answer) = approval.answers.last() { (visit.name_of(&answer.by)) } }
                td.num.muted { (relative_text(&approval.asked)) }
            }
        }
    };
    let columns = [
        ("Call", ""),
        ("State", ""),
        ("Asked by", "wide"),
        ("Answered by", "wide"),
        ("Asked", "num"),
    ];
    let list = html! {
        div.card {
            @if found.total == 0 {
                (ui::empty(Icon::History, "No answers here yet", "Approvals that were answered or closed stay here for a day. Confirmations that users gave in their own clients are under Activity.", html! {}))
            } @else { (table(&columns, rows)) }
            (listing.pager(&visit, found.total as usize))
        }
    };
    list_page(&visit, false, list)
}

fn one_page(visit: &Visit, approval: &Approval, note: &str, problems: &Problems) -> Page {
    let page = Page::new(
        Section::Approvals,
        "Approval",
        card(visit, approval, note, problems),
    )
    .about(html! { @if visit.api.has_gateway() { code { (approval.id) } } })
    .back(visit.url("approvals"), "Approvals")
    .refused_if(!problems.is_empty());
    match approval
        .arguments
        .as_ref()
        .is_some_and(|arguments| arguments.len() > LIVE_BYTES_MAX)
    {
        true => page,
        false => page.live(2_000),
    }
}

async fn show(visit: Visit) -> Reply {
    let id = visit.parts().0.trim_start_matches("approvals/").to_owned();
    let approval = visit.call(GetApproval { id }).await?;
    Ok(one_page(&visit, &approval, "", &Problems::default()).into())
}

fn state(approval: &Approval) -> Markup {
    match approval.state.as_str() {
        "open" => ui::badge(Tone::Warn, "waiting"),
        "approved" => ui::badge(Tone::Good, "approved"),
        "used" => ui::badge(Tone::Good, "approved and used"),
        "refused" => ui::badge(Tone::Bad, "refused"),
        // The ledger does not record whether its time ran out, or the gateway has withdrawn it.
        "expired" => ui::badge(Tone::Plain, "closed"),
        other => ui::badge(Tone::Plain, other),
    }
}

fn card(visit: &Visit, approval: &Approval, note: &str, problems: &Problems) -> Markup {
    let id = &approval.id;
    let is_open = approval.state == "open";
    let me = &*visit.caller.name;
    let is_asked = approval.by.is_empty() || approval.by.iter().any(|name| name == me);
    let account = visit
        .caller
        .account
        .as_ref()
        .map(|account| &*account.subject);
    let is_mine = |answer: &Answer| match account.zip(answer.account.as_deref()) {
        Some((mine, theirs)) if mine == theirs || approval.counts_accounts => mine == theirs,
        Some(_) | None => answer.by == me,
    };
    let is_unused = is_open || approval.state == "approved";
    let may_approve = is_open && !approval.is_excerpt && !approval.answers.iter().any(is_mine);
    let is_listed = !visit.parts().0.ends_with(&**id);
    html! {
        article.card.approval id={ "approval-" (id) } {
            header {
                div {
                    h2 { (headline(approval)) }
                    p.muted {
                        (ui::text(&asker(approval))) (if is_open { " wants" } else { " wanted" }) " to call this"
                        @if has_pages(visit, approval) { " on " (ui::text(&approval.server)) }
                    }
                }
                span.muted.small {
                    "asked " (relative_text(&approval.asked))
                    @if is_open { ", expires " (relative_text(&approval.until)) }
                }
                (state(approval))
            }
            @if let Some(warning) = approval.repeat_warning().filter(|_| is_open) {
                div.pad { (ui::notice(Tone::Warn, html! { (warning) })) }
            }
            @if approval.state == "expired" {
                div.pad { (ui::notice(Tone::Plain, html! { "The call has not run. Either the time for it ran out, or its grant was revoked or its rules changed meanwhile." })) }
            }
            @if approval.is_excerpt && approval.arguments.is_some() && is_open && !is_listed {
                div.pad { (ui::notice(Tone::Warn, html! { "The arguments cannot be read whole at the moment, so this cannot be approved. They come back when the agent repeats its call." })) }
            }
            div.columns.pad {
                (facts(visit, approval))
                @match &approval.arguments {
                    Some(arguments) => (ui::code(&format!("arguments-{id}"), if approval.is_excerpt { "Only a part of the arguments" } else { "Arguments" }, &readable(arguments))),
                    None => (ui::notice(Tone::Plain, html! { "Arguments are shown to approvers." })),
                }
            }
            @if is_open && can_be_excepted(visit, approval) {
                p.tally { (laptop::SHARED_EXCEPTIONS) }
            }
            @if is_unused && visit.may::<AnswerApproval>() && is_asked {
                form method="post" action=(visit.url("approvals/answer")) data-in-place data-steady {
                    (visit.token()) (visit.return_here()) (hidden("id", id))
                    // Enter in the note presses a form's first button, and must not answer.
                    button disabled hidden {}
                    footer {
                        (Field::new("note", "Note", note).id(id).hide_label().placeholder("Note (the agent reads it if you refuse)").problems(problems))
                        button.button.danger name="yes" value="false" { (Icon::Close) "Refuse" }
                        @if may_approve && can_be_excepted(visit, approval) {
                            button.button name="yes" value="always" title="Approves this call, and stops asking about this tool of this server" { "Always allow this tool" }
                            @if ExceptedCall::of(&approval.tool, approval.arguments.as_deref().unwrap_or_default()).is_some() {
                                button.button name="yes" value="call" title="Approves this call, and stops asking about exactly these arguments" { "Always allow this call" }
                            }
                        }
                        @if may_approve { button.button.primary name="yes" value="true" { (Icon::Check) "Approve" } }
                        @if is_open && approval.is_excerpt && is_listed { a.button.primary href=(url(visit, id)) { "Read all arguments" } }
                    }
                }
            }
        }
    }
}

fn asker(approval: &Approval) -> String {
    match approval.asker() {
        name if name == daemon_base::view::WRAP_NAME => "An agent".to_owned(),
        name => name,
    }
}

/// A wrap that its user has written has no page for its server or its policy.
fn has_pages(visit: &Visit, approval: &Approval) -> bool {
    visit.api.has_gateway() || approval.grant != daemon_base::view::WRAP_NAME
}

/// An exception lifts the posture of a user's own baseline, and nothing else.
fn can_be_excepted(visit: &Visit, approval: &Approval) -> bool {
    !visit.api.has_gateway() && has_pages(visit, approval) && is_of_baseline_posture(approval)
}

fn facts(visit: &Visit, approval: &Approval) -> Markup {
    html! {
        dl.facts {
            @if !approval.message.is_empty() { dt { "Why" } dd { (ui::message(&ui::text(&approval.message))) } }
            @if has_pages(visit, approval) {
                dt { "Server" }
                dd { a href=(servers::url(visit, &approval.server)) { (ui::text(&approval.server)) } }
                dt { "Asked by" }
                dd {
                    @if let Some(person) = &approval.person { (grants::person_link(visit, person, &approval.names.long(person))) " · " }
                    (grants::link(visit, daemon_base::view::split_grant_id(&approval.grant).0))
                    @if let Some(label) = &approval.label { span.muted { " · " (ui::text(label)) } }
                }
                @if visit.api.has_gateway() {
                    dt { "Policy" }
                    dd { a href=(policy_url(visit, &approval.policy, &approval.server, &approval.rule)) title=(ui::text(&approval.rule)) { (ui::text(&approval.policy)) } }
                }
            } @else if let Some(label) = &approval.label {
                dt { "Server" } dd { (ui::text(label)) }
            }
            @if approval.needs > 1 || !approval.by.is_empty() || approval.excludes_caller {
                dt { "Needs" }
                dd { (words::counted(approval.needs.into(), "approval")) @if !approval.by.is_empty() { " from " (ui::text(&approval.by.join(", "))) } @if approval.excludes_caller { ", not from the caller" } }
            }
            @for answer in &approval.answers {
                dt { @if answer.yes { "Yes" } @else { "No" } }
                dd { (visit.name_of(&answer.by)) @if let Some(account) = &answer.account { " (" (ui::text(account)) ")" } span.muted { ", " (relative_text(&answer.time)) }
                    @if !answer.note.is_empty() { ": " (ui::text(&answer.note)) }
                }
            }
            @if let Some(request) = &approval.request {
                dt { "Call" } dd { a href=(activity::url(visit, "request", request)) { "In the activity" } }
            }
        }
    }
}

async fn answer(visit: Visit) -> Reply {
    #[derive(PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Button {
        True,
        False,
        Always,
        Call,
    }
    #[derive(Deserialize)]
    struct Form {
        id: String,
        yes: Button,
        #[serde(default)]
        note: String,
        #[serde(default)]
        confirmed: bool,
    }
    let Form {
        id,
        yes: button,
        note,
        confirmed,
    } = visit.form()?;
    let scope = match button {
        Button::True | Button::False => None,
        Button::Call => Some(ExceptionScope::Call),
        Button::Always if confirmed => Some(ExceptionScope::AnyCode),
        Button::Always => Some(ExceptionScope::Tool),
    };
    if scope == Some(ExceptionScope::Tool) {
        let asked = id.clone();
        // If this cannot be told, the exception itself fails and says why.
        if let Ok(true) = visit.local(move |local| local.frees_any_code(&asked)).await {
            let approval = visit.call(GetApproval { id }).await?;
            return laptop::confirm_any_code(&visit, &approval.server, &approval.tool);
        }
    }
    let yes = button != Button::False;
    let request = AnswerApproval {
        id: id.clone(),
        yes,
        note: note.trim().to_owned(),
    };
    match (visit.call(request).await, scope) {
        (Ok(Approval { tool, .. }), Some(scope)) => {
            let excepted = visit.local(move |local| local.except(&id, scope)).await;
            visit.go_back(match excepted {
                Ok(()) if scope == ExceptionScope::Call => Ok(format!(
                    "Approved, and `{tool}` no longer asks about exactly these arguments."
                )),
                Ok(()) => Ok(format!("Approved, and `{tool}` no longer asks.")),
                Err(why) => Err(Failure::new(
                    why.status,
                    format!("This call is approved, but the next will ask again: {why}"),
                )),
            })
        }
        (Ok(answered), None) => visit.go_back(Ok(match (yes, answered.state.as_str()) {
            (false, _) => format!("Refused: `{}` is not called.", answered.tool),
            (true, "open") => "Your approval is counted. The call waits for more.".to_owned(),
            (true, _) => format!("Approved: `{}` may be called once.", answered.tool),
        })),
        (Err(failure), _) => match visit.call(GetApproval { id: id.clone() }).await {
            Ok(approval) if approval.state == "open" && failure.status != StatusCode::FORBIDDEN => {
                let mut problems = Problems::default();
                problems.add(&id, failure.message);
                Ok(one_page(&visit, &approval, &note, &problems).into())
            }
            _ => visit.go_back(Err(failure)),
        },
    }
}
