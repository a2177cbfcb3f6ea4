//! Counts the lines that the activity's filter finds, by grant, person, server or tool.

use super::Filter;
use crate::{
    Failure, Visit,
    ui::{self, list::table, words::count},
};
use daemon_base::{
    audit::read::{Census, Entry, Totals},
    clock,
    terminal::capital,
};
use http::StatusCode;
use maud::{Markup, html};
use proto::admin::{
    sentences::is_search_unfinished,
    trail::{GetAudit, GetUsage, LINES_MAX, Usage},
};
use std::time::Duration;

const COUNT_WAIT: Duration = Duration::from_secs(20);
const ROWS_MAX: u32 = 200;

/// The counts of some of the lines from a cursor on. `more` and `next` say where to go on.
async fn part(
    visit: &Visit,
    lines: &GetAudit,
    by: &str,
    cursor: Option<String>,
) -> Result<Usage, Failure> {
    let lines = lines.clone();
    let mut calls = GetUsage {
        by: by.to_owned(),
        ..GetUsage::default()
    };
    // Nodes count tool calls themselves, which is quicker than sending their lines.
    let others = [&lines.search, &lines.request, &lines.event];
    if lines.tool.is_some() && others.iter().all(|field| field.is_none()) {
        calls = GetUsage {
            grant: lines.grant,
            person: lines.person,
            server: lines.server,
            tool: lines.tool,
            denied: lines.denied,
            failed: lines.failed,
            since: lines.since,
            until: lines.until,
            after: cursor,
            ..calls
        };
        return visit.call(calls).await;
    }
    let census = Census::new(&calls).map_err(|why| Failure::new(StatusCode::BAD_REQUEST, why))?;
    let request = GetAudit {
        before: cursor,
        ..lines
    };
    let page = visit.call(request).await?;
    let entries = page.lines.iter().filter_map(|line| {
        let mut entry: Entry = serde_json::from_value(serde_json::to_value(line).ok()?).ok()?;
        // The filter for a person also finds the changes that the person has made.
        entry.person = entry.person.or(entry.by.take());
        Some(entry)
    });
    Ok(Usage {
        rows: entries.map(|entry| census.row(entry)).collect(),
        more: page.older.is_some(),
        next: page.older,
        unheard: page.unheard,
        remarks: page.remarks,
        ..Usage::default()
    })
}

/// Asks until all records are counted, or a page has taken too long.
async fn counted(visit: &Visit, filter: &Filter) -> Result<Usage, Failure> {
    let lines = filter.lines(visit, LINES_MAX as usize);
    let (began, mut totals, mut cursor) = (clock::instant(), Totals::default(), None);
    loop {
        let mut part = part(visit, &lines, &filter.by, cursor).await?;
        cursor = part.next.take().filter(|_| part.more);
        part.remarks.retain(|remark| !is_search_unfinished(remark));
        totals.add("", part);
        if cursor.is_none() || clock::since(began) > COUNT_WAIT {
            let mut usage = totals.finish(Some(ROWS_MAX));
            usage.remarks.sort();
            usage.remarks.dedup();
            let advice = "These counts are too low: not all records were read in time. Narrow the time, or run `tollgate audit --by`.";
            usage.remarks.splice(..0, cursor.map(|_| advice.to_owned()));
            return Ok(usage);
        }
    }
}

pub(super) async fn show(visit: &Visit, filter: &Filter) -> Result<Markup, Failure> {
    let found = counted(visit, filter).await?;
    let names: Vec<&str> = filter.by.split(',').collect();
    let kept = [("by", ""), ("before", ""), ("since", filter.since())];
    let headings: Vec<String> = names.iter().map(|name| capital(name)).collect();
    let columns = headings.iter().map(|heading| (heading.as_str(), ""));
    let unit = if filter.show.is_empty() {
        "Calls"
    } else {
        "Records"
    };
    let columns: Vec<_> = columns.chain([(unit, "num"), ("Denied", "num")]).collect();
    let rows = html! {
        @for row in &found.rows {
            // A row leads to the lines that it has counted. No filter finds those that lack a value.
            @let query: Vec<_> = names.iter().copied().zip(row.key.iter().map(String::as_str)).chain(kept).collect();
            @let is_linked = row.key.iter().all(|key| !key.is_empty());
            tr {
                @for (index, (key, name)) in row.key.iter().zip(&names).enumerate() {
                    @let shown = if *name == "person" { visit.name_of(key) } else { ui::text(key) };
                    td {
                        @if key.is_empty() { span.muted { "none" } }
                        @else if index == 0 && is_linked { a.name href=(visit.query_at("activity", &query)) { (shown) } }
                        @else { (shown) }
                        @if let Some(name) = row.person_name.as_ref().filter(|_| *name == "person") { span.muted { " · " (ui::text(name)) } }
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
            @if found.rows.is_empty() { (ui::nothing("Nothing matches.")) } @else { (table(&columns, rows)) }
            @if found.rows.len() == ROWS_MAX as usize { footer.muted.small { (ui::message("These have the most calls. `tollgate audit --by` lists more.")) } }
        }
    })
}
