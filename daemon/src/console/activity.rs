//! Activity: the audit trail of all nodes, line by line or counted. Its filters are kept in the URL.

use super::{
    Failure, Page, Reply, Section, Visit, approvals, followed, grants, policy_url, reasons,
    servers,
    ui::{
        self, Icon, Tone,
        field::{Field, Problems},
        list::{ROWS, table},
        words::{self, count},
    },
};
use crate::{
    audit::read::{RULE_FIELDS, Totals, rule_effects, rule_summary},
    clock,
    hash::fingerprint,
};
use axum::{Router, response::IntoResponse as _, routing::get};
use http::{StatusCode, header};
use maud::{Markup, html};
use proto::{
    admin::trail::{AuditLine, GetAudit, GetUsage, LINES_MAX, SEARCH_GOES_ON, Usage},
    printable,
    time::parse_rfc3339,
};
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

const COUNT_WAIT: Duration = Duration::from_secs(20);
const SHOWN: [(&str, &str); 5] = [
    ("", "All"),
    ("calls", "Requests"),
    ("denied", "Denials"),
    ("failed", "Failures"),
    ("changes", "Changes"),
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
    fn lines(&self, limit: usize) -> GetAudit {
        GetAudit {
            grant: given(&self.grant),
            person: given(&self.person),
            server: given(&self.server),
            tool: given(&self.tool),
            denied: self.show == "denied",
            failed: self.show == "failed",
            event: match self.show.as_str() {
                "calls" => given("request"),
                "changes" => given("admin"),
                _ => None,
            },
            since: given(&self.since),
            until: given(&self.until),
            request: given(&self.request),
            limit: u32::try_from(limit).ok(),
            before: given(&self.before),
            ..GetAudit::default()
        }
    }

    fn usage(&self) -> GetUsage {
        GetUsage {
            by: self.by.clone(),
            grant: given(&self.grant),
            person: given(&self.person),
            server: given(&self.server),
            tool: given(&self.tool),
            denied: self.show == "denied",
            failed: self.show == "failed",
            since: given(&self.since).or(given("24h").filter(|_| self.until.is_empty())),
            until: given(&self.until),
            limit: Some(4 * ROWS as u32),
            ..GetUsage::default()
        }
    }

    /// The field that a refusal is about.
    fn blame(&self, failure: &Failure) -> &'static str {
        let fields = [
            ("since", &self.since),
            ("until", &self.until),
            ("request", &self.request),
            ("tool", &self.tool),
        ];
        let mut fields = fields
            .into_iter()
            .filter(|(_, value)| !value.trim().is_empty());
        let named = fields
            .clone()
            .find(|(_, value)| failure.message.contains(&format!("`{}`", value.trim())));
        let found = named.or_else(|| fields.find(|(name, _)| failure.message.contains(name)));
        found
            .filter(|_| failure.status == StatusCode::BAD_REQUEST)
            .map_or("", |(name, _)| name)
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
        html! {
            form.filters #filters role="search" aria-label="Filters" data-auto {
                (field("tool", "Tool", &self.tool, "delete_*"))
                (field("server", "Server", &self.server, "any"))
                @if has_grants {
                    (field("grant", "Grant", &self.grant, "any"))
                    (field("person", "Person", &self.person, "any"))
                }
                (field("since", "Since", &self.since, if self.by.is_empty() { "1h or a date" } else { "24h" }))
                (field("until", "Until", &self.until, "now"))
                (field("request", "Request", &self.request, "its id"))
                (Field::new("show", "Show", &self.show).select(&SHOWN))
                (Field::new("by", "Count", &self.by).select(&groups))
                button.button.no-script { "Filter" }
            }
        }
    }
}

pub(super) async fn show(visit: Visit) -> Reply {
    let filter: Filter = visit.query()?;
    let found = match filter.by.is_empty() {
        true => lines(&visit, &filter).await,
        false => usage(&visit, &filter).await,
    };
    let mut problems = Problems::default();
    let found = found.map_err(|failure| problems.add(filter.blame(&failure), failure.message));
    let body =
        html! { (filter.form(&visit, &problems)) (problems.general()) (found.unwrap_or_default()) };
    let page = Page::new(Section::Activity, "Activity", body)
        .about(html! { "The audit trail, newest first." });
    let export = visit.url(&format!("activity.csv?{}", visit.parts().1));
    let page = page.actions(html! {
        @if filter.by.is_empty() {
            a.button href=(export) download title={ "The newest " (count(LINES_MAX.into())) " lines that match" } { (Icon::Download) "Export CSV" }
        }
    });
    let is_present = [&filter.before, &filter.until, &filter.by, &filter.request]
        .iter()
        .all(|text| text.is_empty());
    Ok(if is_present { page.live(2_000) } else { page }.into())
}

async fn export(visit: Visit) -> Reply {
    let found = visit
        .call(visit.query::<Filter>()?.lines(LINES_MAX as usize))
        .await?;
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
    let found = followed::lines(visit, filter.lines(ROWS)).await?;
    let is_filtered = !visit.parts().1.is_empty();
    Ok(html! {
        (ui::gaps(&found.unheard, &found.remarks))
        div.card #lines {
            @if !found.lines.is_empty() { (trail(visit, &found.lines)) }
            @else if is_filtered {
                (ui::empty(Icon::Search, "No line matches", "Names are matched whole; a tool's may have `*`.", ui::link_button(&visit.url("activity"), Icon::Close, "Clear the filters")))
            } @else {
                (ui::empty(Icon::Activity, "Nothing has happened yet", "Every request and every change appears here, without a reload.", html! {}))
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

/// Asks until all records are counted, or a page has taken too long.
async fn counted(visit: &Visit, mut request: GetUsage) -> Result<Usage, Failure> {
    let (limit, began, mut totals) = (request.limit.take(), clock::instant(), Totals::default());
    loop {
        let mut part = visit.call(request.clone()).await?;
        request.after = part.next.clone().filter(|_| part.more);
        part.remarks.retain(|remark| remark != SEARCH_GOES_ON);
        totals.add("", part);
        if request.after.is_none() || clock::since(began) > COUNT_WAIT {
            let mut usage = totals.finish(limit);
            usage.remarks.sort();
            usage.remarks.dedup();
            let advice = "These counts are too low: not all records were read in time. Narrow the time, or run `tollgate audit --by`.";
            usage
                .remarks
                .splice(..0, request.after.map(|_| advice.to_owned()));
            return Ok(usage);
        }
    }
}

async fn usage(visit: &Visit, filter: &Filter) -> Result<Markup, Failure> {
    let request = filter.usage();
    let (since, most) = (request.since.clone().unwrap_or_default(), request.limit);
    let found = counted(visit, request).await?;
    let names: Vec<&str> = filter.by.split(',').collect();
    // A row leads to the lines that it has counted.
    let mut kept = vec![
        (
            "show",
            if ["denied", "failed"].contains(&&*filter.show) {
                &*filter.show
            } else {
                "calls"
            },
        ),
        ("grant", &filter.grant),
        ("person", &filter.person),
        ("server", &filter.server),
        ("tool", &filter.tool),
        ("since", &since),
        ("until", &filter.until),
    ];
    kept.retain(|(name, _)| !names.contains(name));
    let headings: Vec<String> = names.iter().map(|name| words::capital(name)).collect();
    let columns = headings.iter().map(|heading| (heading.as_str(), ""));
    let columns: Vec<_> = columns
        .chain([("Calls", "num"), ("Denied", "num")])
        .collect();
    let rows = html! {
        @for row in &found.rows {
            @let query: Vec<_> = names.iter().copied().zip(row.key.iter().map(String::as_str)).chain(kept.iter().copied()).collect();
            tr {
                @for (index, key) in row.key.iter().enumerate() {
                    td {
                        @if key.is_empty() { span.muted { "none" } }
                        @else if index == 0 { a.name href=(visit.url_with("activity", &query)) { (ui::text(key)) } }
                        @else { (ui::text(key)) }
                    }
                }
                td.num { (count(row.calls)) }
                td.num { (count(row.denied)) }
            }
        }
    };
    Ok(html! {
        (ui::gaps(&found.unheard, &found.remarks))
        div.card #usage {
            @if found.rows.is_empty() { (ui::nothing("No call matches.")) } @else { (table(&columns, rows)) }
            @if most == Some(found.rows.len() as u32) { footer.muted.small { (ui::message("These have the most calls. `tollgate audit --by` lists more.")) } }
        }
    })
}

fn other<'l>(line: &'l AuditLine, name: &str) -> Option<&'l str> {
    line.rest.get(name).and_then(Value::as_str)
}

pub(super) fn decision(line: &AuditLine) -> Markup {
    match (
        line.decision.as_deref().or(other(line, "outcome")),
        line.code.as_deref(),
    ) {
        (Some("allow"), _) => match other(line, "result") {
            Some("tool_error") => ui::state(Tone::Warn, "tool error"),
            Some("rpc_error") => ui::state(Tone::Warn, "error"),
            Some("failure") => ui::state(Tone::Warn, "failed"),
            None if other(line, "end") == Some("unknown") => ui::state(Tone::Warn, "unknown"),
            _ => ui::state(Tone::Good, "allowed"),
        },
        (Some("deny"), Some("approval")) => ui::state(Tone::Warn, "held"),
        (Some("deny"), _) => ui::state(Tone::Bad, "denied"),
        (Some("shadow"), _) => ui::state(Tone::Warn, "shadow"),
        (Some("refuse"), Some("legacy_only" | "nothing_to_end")) => {
            ui::state(Tone::Plain, "answered")
        }
        (Some("refuse"), _) => ui::state(Tone::Bad, "rejected"),
        (Some("error"), _) => ui::state(Tone::Warn, "failed"),
        (Some("done"), _) => ui::state(Tone::Accent, "changed"),
        (Some("refused"), _) => ui::state(Tone::Bad, "refused"),
        (Some(word), _) => ui::state(Tone::Plain, word),
        (None, _) => ui::state(Tone::Plain, &line.event),
    }
}

/// The tool, resource or prompt that was asked for, or else what the line is about.
pub(super) fn subject(line: &AuditLine) -> &str {
    let called = line
        .tool
        .as_deref()
        .or(other(line, "resource"))
        .or(other(line, "prompt"))
        .or(line.method.as_deref());
    let done = other(line, "action")
        .or(other(line, "path"))
        .or(other(line, "verb"));
    called.or(done).unwrap_or(&line.event)
}

/// Rows that open.
pub(super) fn trail(visit: &Visit, lines: &[AuditLine]) -> Markup {
    html! {
        div.trail {
            div.trail-head aria-hidden="true" {
                span { "Time" } span { "Decision" } span { "Who" } span { "What" } span { "Why" } span.num { "Took" }
            }
            @for line in lines { (row(visit, line)) }
        }
    }
}

fn row(visit: &Visit, line: &AuditLine) -> Markup {
    let who = line
        .person
        .as_deref()
        .or(other(line, "client"))
        .or(line.grant.as_deref())
        .or(other(line, "by"))
        .or(other(line, "source"));
    let place = line.server.as_deref().or(other(line, "target"));
    let why = match line
        .code
        .as_deref()
        .or(other(line, "reason").filter(|_| line.decision.is_none()))
    {
        Some(code) => reasons::sentence(code, line.rule.as_deref().unwrap_or_default()),
        None => other(line, "detail").unwrap_or_default().to_owned(),
    };
    html! {
        details id={ "line-" (fingerprint(&serde_json::to_string(line).unwrap_or_default())) } {
            summary {
                span.muted { (parse_rfc3339(&line.time).map(words::time_of_day).unwrap_or_default()) }
                (decision(line))
                span.clip { (ui::text(who.unwrap_or_default())) }
                span.clip { (ui::text(subject(line))) @if let Some(place) = place { span.muted { " · " (ui::text(place)) } } }
                span.clip.muted {
                    (ui::text(&why))
                    @if let Some(effects) = rule_summary(&line.rest, line.decision.as_deref()) { " " (ui::text(&effects)) }
                }
                span.num.muted { (line.latency_us.map(words::latency).unwrap_or_default()) }
                (Icon::Forward)
            }
            div { (details(visit, line)) }
        }
    }
}

fn details(visit: &Visit, line: &AuditLine) -> Markup {
    let server = line.server.as_deref().unwrap_or_default();
    let rule = line.rule.as_deref().unwrap_or_default();
    let effects = rule_effects(&line.rest, line.decision.as_deref());
    let plain = [
        (
            "Method",
            line.method
                .as_deref()
                .filter(|method| line.tool.is_none() && *method != subject(line)),
        ),
        ("Client", other(line, "client")),
        ("Project", other(line, "project")),
        ("Code", line.code.as_deref()),
        ("Result", other(line, "result")),
        ("Issuer", other(line, "issuer")),
        (
            "Reason",
            other(line, "reason").filter(|_| line.decision.is_none()),
        ),
        ("By", other(line, "by")),
        ("Detail", other(line, "detail")),
        ("From", other(line, "source")),
        ("Node", line.node.as_deref()),
    ];
    let keys = line.rest.get("argument_keys").and_then(Value::as_array);
    let keys: Vec<_> = keys
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    html! {
        dl.facts {
            @if let Some(policy) = &line.policy {
                dt { "Rule" }
                dd {
                    a href=(policy_url(visit, &policy.name, server, rule)) { (ui::text(&policy.name)) " " code { (ui::text(rule)) } }
                    span.muted { " · revision " code { (ui::text(&policy.revision)) } }
                }
            }
            @if let Some(id) = &line.approval { dt { "Approval" } dd { a href=(approvals::url(visit, id)) { (ui::text(id)) } } }
            @if let Some(grant) = line.grant.as_ref().filter(|_| visit.api.has_gateway()) {
                dt { "Grant" }
                dd { a href=(grants::url(visit, grant)) { (ui::text(grant)) } @if let Some(label) = &line.label { span.muted { " · " (ui::text(label)) } } }
            }
            @if let Some(person) = &line.person { dt { "Person" } dd { a href=(url(visit, "person", person)) { (ui::text(person)) } } }
            @if !server.is_empty() {
                dt { "Call" } dd { (ui::text(subject(line))) " on " a href=(servers::url(visit, server)) { (ui::text(server)) } }
            }
            @if let Some(arguments) = other(line, "arguments") { dt { "Arguments" } dd { code { (ui::text(arguments)) } } }
            @else if !keys.is_empty() { dt { "Arguments" } dd { code { (ui::text(&keys.join(", "))) } } }
            @if !effects.is_empty() {
                dt { "Effects" }
                dd { @for effect in &effects { div {
                    (ui::text(&effect.phrase))
                    @if let Some((rule, policy)) = effect.rule.zip(line.policy.as_ref()) {
                        " · " a href=(policy_url(visit, &policy.name, server, rule)) { code { (ui::text(rule)) } }
                    }
                } } }
            }
            @for (name, value) in plain { @if let Some(value) = value { dt { (name) } dd { (ui::message(value)) } } }
            dt { "Time" } dd { code { (ui::text(&line.time)) } }
            @if let Some(request) = &line.request { dt { "Request" } dd { code { (ui::text(request)) } } }
        }
    }
}

/// A card with the last lines of one grant or server.
pub(super) async fn recent(visit: &Visit, filter: &str, value: &str) -> Markup {
    let request = GetAudit {
        grant: given(value).filter(|_| filter == "grant"),
        server: given(value).filter(|_| filter == "server"),
        since: given("1h"),
        limit: Some(8),
        ..GetAudit::default()
    };
    let body = match followed::lines(visit, request).await {
        Ok(found) if found.lines.is_empty() => ui::nothing("No request in the last hour."),
        Ok(found) => trail(visit, &found.lines),
        Err(failure) => failure.part(),
    };
    ui::card(
        "Recent activity",
        html! { a href=(url(visit, filter, value)) { "All activity" } },
        body,
    )
}
