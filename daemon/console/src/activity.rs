//! Activity: the audit trail of all nodes, line by line or counted. One [`Filter`] is kept in the
//! URL, and [`Filter::lines`] is the one question from which the rows, the counts and the export follow.

mod counts;
mod rows;

use super::{
    Failure, Page, Reply, Section, Visit, followed,
    ui::{
        self, Icon,
        field::{Field, Problems},
        list::ROWS,
        words::count,
    },
};
use axum::{Router, response::IntoResponse as _, routing::get};
use daemon_base::audit::read::{RULE_FIELDS, check_filter};
use http::{StatusCode, header};
use maud::{Markup, html};
use proto::{
    admin::trail::{GetAudit, LINES_MAX},
    printable,
};
use serde::Deserialize;
use serde_json::Value;

const TOOL_CALLS: &str = "tools";
const SHOWN: [(&str, &str); 6] = [
    ("", "Tool calls"),
    ("denied", "Denials"),
    ("failed", "Failures"),
    ("changes", "Changes by people"),
    ("calls", "All requests"),
    ("all", "Everything"),
];
const GROUPS: [(&str, &str); 6] = [
    ("", "Each line"),
    ("grant", "By grant"),
    ("person", "By person"),
    ("server", "By server"),
    ("server,tool", "By tool"),
    ("grant,tool", "By grant and tool"),
];

/// The columns of an export, as JSON Pointers into a line.
const EXPORTED: [&str; 19] = [
    "/time",
    "/event",
    "/node",
    "/request",
    "/grant",
    "/label",
    "/person",
    "/server",
    "/method",
    "/tool",
    "/decision",
    "/code",
    "/rule",
    "/policy/name",
    "/latency_us",
    "/by",
    "/action",
    "/target",
    "/result",
];

pub(super) fn router() -> Router {
    Router::new()
        .route("/activity", get(show))
        .route("/activity.csv", get(export))
}

/// The activity with one filter.
pub(super) fn url(visit: &Visit, filter: &str, value: &str) -> String {
    visit.url_with("activity", &[(filter, value)])
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Filter {
    search: String,
    show: String,
    by: String,
    grant: String,
    person: String,
    server: String,
    tool: String,
    since: String,
    until: String,
    request: String,
    before: String,
}

fn given(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

impl Filter {
    /// A count reads every record that matches, so it begins a day ago unless it is told otherwise.
    fn since(&self) -> &str {
        let bounds = [&self.since, &self.until, &self.request];
        if !self.by.is_empty() && bounds.iter().all(|text| text.trim().is_empty()) {
            "24h"
        } else {
            &self.since
        }
    }

    /// The newest lines that match, whichever page is shown.
    fn lines(&self, visit: &Visit, limit: usize) -> GetAudit {
        let time = |typed: &str| given(typed).map(|typed| visit.zone.for_api(&typed));
        // A request that is asked for by its id is shown whatever it is.
        let has_only_tools = self.show.is_empty() && self.request.is_empty();
        GetAudit {
            search: given(&self.search),
            grant: given(&self.grant),
            person: given(&self.person),
            server: given(&self.server),
            tool: given(&self.tool).or(given("*").filter(|_| has_only_tools)),
            denied: self.show == "denied",
            failed: self.show == "failed",
            event: match self.show.as_str() {
                "calls" => given("request"),
                "changes" => given("admin"),
                _ => None,
            },
            since: time(self.since()),
            until: time(&self.until),
            request: given(&self.request),
            limit: u32::try_from(limit).ok(),
            ..GetAudit::default()
        }
    }

    /// The field that a refusal is about.
    fn blame(&self, visit: &Visit, failure: &Failure) -> &'static str {
        match check_filter(&self.lines(visit, 1)) {
            Err(error) if failure.status == StatusCode::BAD_REQUEST => error.field,
            _ => "",
        }
    }

    fn form(&self, visit: &Visit, problems: &Problems) -> Markup {
        let field = |name, label, value, example| {
            Field::new(name, label, value)
                .placeholder(example)
                .problems(problems)
        };
        let has_grants = visit.api.has_gateway();
        let mut groups = GROUPS.to_vec();
        groups.retain(|(by, _)| has_grants || !by.contains("grant") && !by.contains("person"));
        let further = [
            &self.tool,
            &self.server,
            &self.grant,
            &self.person,
            &self.since,
            &self.until,
            &self.request,
            &self.by,
        ];
        let has_further = further.iter().any(|text| !text.is_empty());
        html! {
            form.stack #filters role="search" aria-label="Filters" data-auto {
                div.filters.first {
                    (field("search", "Search", &self.search, "An agent, a tool, a server or an argument"))
                    (Field::new("show", "Show", &self.show).select(&SHOWN))
                    button.button.no-script { "Filter" }
                }
                details.more #further open[has_further] {
                    summary { "More filters" }
                    div.filters {
                        (field("tool", "Tool", &self.tool, "delete_*"))
                        (field("server", "Server", &self.server, "any"))
                        @if has_grants {
                            (field("grant", "Grant", &self.grant, "any"))
                            (field("person", "Person", &self.person, "any"))
                        }
                        (field("since", "Since", &self.since, if self.by.is_empty() { "1h or a date" } else { "24h" }))
                        (field("until", "Until", &self.until, "now"))
                        (field("request", "Request", &self.request, "its id"))
                        (Field::new("by", "Count", &self.by).select(&groups))
                    }
                    p.hint #zone { "All times on this page are in the time zone " (visit.zone.name) "." }
                }
            }
        }
    }
}

async fn show(visit: Visit) -> Reply {
    let filter: Filter = visit.query()?;
    let found = match filter.by.is_empty() {
        true => lines(&visit, &filter).await,
        false => counts::show(&visit, &filter).await,
    };
    let mut problems = Problems::default();
    let found =
        found.map_err(|failure| problems.add(filter.blame(&visit, &failure), failure.message));
    let is_exported = found.is_ok() && filter.by.is_empty();
    let is_live = visit.api.has_gateway() && visit.parts().1.is_empty();
    let delayed = if is_live {
        super::callers::delayed(&visit, |_| true).await
    } else {
        html! {}
    };
    let body = html! { (filter.form(&visit, &problems)) (problems.general()) (delayed) (found.unwrap_or_default()) };
    let page = Page::new(Section::Activity, "Activity", body)
        .about(html! { "What agents have done, newest first." });
    let shown = Some(&*filter.show).filter(|show| !show.is_empty());
    let export = [("show", shown.unwrap_or(TOOL_CALLS)), ("before", "")];
    let export = visit.query_at("activity.csv", &export);
    let page = page.actions(html! {
        @if is_exported {
            a.button href=(export) download title={ "The newest " (count(LINES_MAX.into())) " lines that match" } { (Icon::Download) "Export CSV" }
        }
    });
    let is_present = [&filter.before, &filter.until, &filter.by, &filter.request]
        .iter()
        .all(|text| text.is_empty());
    Ok(if is_present { page.live(2_000) } else { page }.into())
}

async fn export(visit: Visit) -> Reply {
    let mut filter: Filter = visit.query()?;
    // The page names its choice, so an address without one still exports every line.
    match &*filter.show {
        "" => filter.show = "all".to_owned(),
        TOOL_CALLS => filter.show.clear(),
        _ => {}
    }
    let found = visit.call(filter.lines(&visit, LINES_MAX as usize)).await?;
    let columns = EXPORTED
        .map(String::from)
        .into_iter()
        .chain(RULE_FIELDS.map(|field| format!("/{field}")));
    let columns: Vec<_> = columns.collect();
    let heading: Vec<_> = columns
        .iter()
        .map(|column| column.split('/').nth(1).unwrap_or_default().to_owned())
        .collect();
    let rows = found.lines.iter().map(|line| {
        let line = serde_json::to_value(line).unwrap_or_default();
        columns
            .iter()
            .map(|column| match line.pointer(column) {
                None | Some(Value::Null) => String::new(),
                Some(Value::String(text)) => printable::cell(text),
                Some(other) => printable::cell(&other.to_string()),
            })
            .collect()
    });
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in std::iter::once(heading).chain(rows) {
        // Memory takes every row.
        let _ = writer.write_record(row);
    }
    // The file's name is the only place that can say so.
    let attachment = match found.is_partial || found.older.is_some() {
        true => "attachment; filename=activity-incomplete.csv",
        false => "attachment; filename=activity.csv",
    };
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (header::CONTENT_DISPOSITION, attachment),
    ];
    Ok((headers, writer.into_inner().unwrap_or_default()).into_response())
}

async fn lines(visit: &Visit, filter: &Filter) -> Result<Markup, Failure> {
    let request = GetAudit {
        before: given(&filter.before),
        ..filter.lines(visit, ROWS)
    };
    let mut found = followed::lines(visit, request).await?;
    rows::note_open_approvals(visit, &mut found.lines).await;
    let is_filtered = !visit.parts().1.is_empty();
    Ok(html! {
        (ui::gaps(&found.unheard, &found.remarks))
        div.card #lines {
            @if !found.lines.is_empty() { (rows::show(visit, &found.lines)) }
            @else if is_filtered {
                (ui::empty(Icon::Search, "Nothing matches", "Try fewer words, or choose Everything under Show.", ui::link_button(&visit.url("activity"), Icon::Close, "Clear the filters")))
            } @else {
                (ui::empty(Icon::Activity, "No tool has been called yet", "Every call appears here, without a reload.", html! {}))
            }
            @if found.older.is_some() || !filter.before.is_empty() {
                footer.pager {
                    span.push {}
                    @if !filter.before.is_empty() { a.button.small href=(visit.here_with("before", "")) { (Icon::Back) "Newest" } }
                    @if let Some(older) = &found.older { a.button.small href=(visit.here_with("before", older)) rel="next" { "Older" (Icon::Forward) } }
                }
            }
        }
    })
}

/// A card with the last tool calls of one grant, server or person.
pub(super) async fn recent(visit: &Visit, filter: &str, value: &str) -> Markup {
    let request = GetAudit {
        grant: given(value).filter(|_| filter == "grant"),
        server: given(value).filter(|_| filter == "server"),
        person: given(value).filter(|_| filter == "person"),
        tool: given("*"),
        since: given("1h"),
        limit: Some(8),
        ..GetAudit::default()
    };
    let body = match followed::lines(visit, request).await {
        Ok(found) if found.lines.is_empty() => ui::nothing("No tool was called in the last hour."),
        Ok(mut found) => {
            rows::note_open_approvals(visit, &mut found.lines).await;
            rows::show(visit, &found.lines)
        }
        Err(failure) => failure.part(),
    };
    ui::card(
        "Recent activity",
        html! { a href=(url(visit, filter, value)) { "All activity" } },
        body,
    )
}
