//! Answers what was used, from the totals of each day, and writes that as CSV.

use crate::{
    AdminState,
    blocking::aside,
    nodes::departures,
    people::directory::{self, Lookup},
};
use clap::ValueEnum as _;
use daemon_api::error::{AdminError, bad};
use daemon_base::audit::totals::{AbsentNode, Column, Day, Selection, period};
use proto::{
    admin::usage::{GetTotals, ROWS_MAX, Totals, TotalsRow},
    policy::Glob,
};
use std::collections::{HashMap, HashSet};

pub(crate) async fn totals(
    state: &AdminState,
    mut request: GetTotals,
) -> Result<Totals, AdminError> {
    let copies = state
        .usage
        .clone()
        .ok_or_else(|| bad("this gateway keeps no totals"))?;
    let today = copies.totals.today();
    let days = period(&request, today).map_err(bad)?;
    let words = request
        .by
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty());
    let words: Vec<_> = words.map(str::to_lowercase).collect();
    let by: Result<Vec<_>, _> = words
        .iter()
        .map(|word| Column::from_str(word, false))
        .collect();
    let by = by
        .ok()
        .filter(|_| words.iter().collect::<HashSet<_>>().len() == words.len());
    let by = by.ok_or_else(|| {
        bad("`by` takes day, grant, person, server and tool, each once and with commas between them")
    })?;
    let lookup = directory::replace_name(state, &mut request.person).await;
    let (mut fetched, former) =
        tokio::join!(copies.refresh(*days.start()), departures::in_time(state));
    let members = fetched.unheard.iter().map(|(node, _)| AbsentNode {
        node: *node,
        until: today,
        is_member: true,
    });
    let former = former.iter().map(|gone| AbsentNode {
        node: gone.node,
        until: if gone.may_serve {
            today
        } else {
            Day::of(gone.removed_ms)
        },
        is_member: false,
    });
    let filters = [request.grant, request.person, request.server, request.tool];
    let is_filtered = filters.iter().any(Option::is_some);
    let selection = Selection {
        days: days.clone(),
        by,
        filters: filters.map(|text| {
            text.filter(|own| !own.is_empty())
                .map(|own| Glob::new(own.trim()))
        }),
        rows_max: request.limit.unwrap_or(ROWS_MAX).min(ROWS_MAX) as usize,
        heard_runs: fetched.runs,
        absent: members.chain(former).collect(),
    };
    let mut report = aside(move || Ok(copies.totals.report(&selection))).await?;
    let mut remarks = Vec::new();
    match lookup {
        Lookup::Failed(why) if report.total.calls == 0 => return Err(bad(why)),
        Lookup::Replaced(sentence) => remarks.push(sentence),
        Lookup::Failed(_) | Lookup::Unchanged => {}
    }
    if is_filtered && report.total.calls == 0 {
        remarks.push("No call of these days matches the filters: check their spelling.".into());
    }
    if let Some(column) = words.iter().position(|word| word == "person") {
        remarks.extend(add_names(state, column, &mut report.rows).await.err());
    }
    let first = report.first_day.filter(|first| first > days.start());
    remarks.extend(
        first.map(|day| format!("Counting began on {day}, so the days before it are incomplete.")),
    );
    let uncounted = first.map_or(0, |first| first.0 - days.start().0) as usize;
    let doubtful = report
        .days
        .iter()
        .skip(uncounted)
        .filter(|day| day.incomplete);
    let doubtful: Vec<_> = doubtful.map(|day| &*day.date).collect();
    if !doubtful.is_empty() {
        remarks.push(format!(
            "These days may be incomplete, because a node was killed or is not heard, or a backup was restored: {}.",
            doubtful.join(", ")
        ));
    }
    if fetched.is_partial {
        report.days.iter_mut().for_each(|day| day.incomplete = true);
        remarks.insert(0, "This node may lack the totals of others, on every day: ask a voter that reaches another one.".into());
    }
    // A node that has ended in order has handed over all that it had.
    fetched
        .unheard
        .retain(|_| report.days.iter().any(|day| day.incomplete));
    Ok(Totals {
        by: words,
        rows: report.rows,
        days: report.days,
        total: report.total,
        unheard: fetched
            .unheard
            .into_iter()
            .map(|(_, unheard)| unheard)
            .collect(),
        remarks,
    })
}

/// Errors: a remark.
async fn add_names(
    state: &AdminState,
    column: usize,
    rows: &mut [TotalsRow],
) -> Result<(), String> {
    let Some(view) = state.views.load().filter(|view| view.auth.is_configured()) else {
        return Ok(());
    };
    let people = state.identities.directory.find(&view.auth, |_| true).await;
    let people =
        people.map_err(|error| format!("People's names cannot be looked up now: {error}."))?;
    let names: HashMap<_, _> = people
        .into_iter()
        .map(|own| (own.subject, own.names))
        .collect();
    for row in rows {
        row.names = names.get(&row.key[column]).cloned().unwrap_or_default();
    }
    Ok(())
}
