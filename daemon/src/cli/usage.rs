//! `tollgate usage`: calls, denials, failures and cost, from the totals of each day.

use super::{
    status::Gateway,
    table::{plain, table},
};
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use daemon_base::{remark, terminal::print};
use proto::admin::usage::{GetTotals, ROWS_MAX, Sums, Totals};
use std::process::ExitCode;

pub(super) const EXAMPLES: &str = "\
Examples:
  tollgate usage
  tollgate usage --month last --by grant,person --csv > last-month.csv
  tollgate usage --from 7d --by day
  tollgate usage --person ana@example.com --by server,tool";

/// Rows of a table for which --limit is not given.
const TABLE_ROWS: u32 = 400;

/// Arguments of `tollgate usage`.
#[derive(Debug, clap::Args)]
pub struct UsageArgs {
    /// `this`, `last`, or a month such as 2031-03 [default: this]
    #[arg(long, conflicts_with_all = ["from", "to"])]
    month: Option<String>,
    /// The first day in UTC: a date, today, yesterday, or 7d for the last seven days
    #[arg(long, value_name = "DAY", alias = "since")]
    from: Option<String>,
    /// The last day, which is counted too [default: today]
    #[arg(long, value_name = "DAY", requires = "from")]
    to: Option<String>,
    /// Some of day, grant, person, server and tool
    #[arg(long, value_name = "GROUP,…", default_value = "grant")]
    by: String,
    /// Only this grant
    #[arg(long, value_name = "GLOB", value_parser = NonEmpty::new())]
    grant: Option<String>,
    /// Only this person: a subject, a name or an address
    #[arg(long, value_name = "NAME", value_parser = NonEmpty::new())]
    person: Option<String>,
    /// Only this server
    #[arg(long, value_name = "GLOB", value_parser = NonEmpty::new())]
    server: Option<String>,
    /// Only this tool, named without the prefix that it has at /mcp
    #[arg(long, value_name = "GLOB", value_parser = NonEmpty::new())]
    tool: Option<String>,
    /// Only the N largest rows, and one for all others [default: 400 in a table, else 100000]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(ROWS_MAX)))]
    limit: Option<u32>,
    /// Print CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    #[command(flatten)]
    gateway: Gateway,
}

/// Runs `tollgate usage`.
pub fn run(args: UsageArgs) -> anyhow::Result<ExitCode> {
    let is_table = !args.csv && !args.gateway.json();
    let totals = args.gateway.call(&GetTotals {
        month: args.month,
        from: args.from,
        to: args.to,
        by: args.by,
        grant: args.grant,
        person: args.person,
        server: args.server,
        tool: args.tool,
        limit: args.limit.or(is_table.then_some(TABLE_ROWS)),
    })?;
    if args.csv {
        print(&daemon_api::csv::of_totals(&totals))?;
    } else {
        args.gateway.print(&totals, text)?;
    }
    for unheard in &totals.unheard {
        remark!(
            "note: {} is not heard: {}",
            plain(&unheard.node),
            plain(&unheard.why)
        );
    }
    for remark in &totals.remarks {
        remark!("note: {}", plain(remark));
    }
    Ok(ExitCode::SUCCESS)
}

fn text(totals: &Totals) -> String {
    let figures = |sums: &Sums| {
        [
            sums.calls.to_string(),
            sums.denied.to_string(),
            sums.failed.to_string(),
            sums.cost.clone(),
        ]
    };
    let is_incomplete = |date: &str| {
        totals
            .days
            .iter()
            .any(|day| day.date == date && day.incomplete)
    };
    let rows = totals.rows.iter().map(|row| {
        let cells = totals
            .by
            .iter()
            .zip(&row.key)
            .map(|(group, value)| match group.as_str() {
                _ if value.is_empty() => "-".to_owned(),
                "person" => row.names.short(value),
                "day" if is_incomplete(value) => format!("{value} (incomplete)"),
                _ => value.clone(),
            });
        cells.chain(figures(&row.sums)).collect::<Vec<_>>()
    });
    let heading = totals.by.iter().map(|group| group.to_uppercase());
    let heading: Vec<_> = heading
        .chain(["CALLS", "DENIED", "FAILED", "COST"].map(String::from))
        .collect();
    let heading: Vec<_> = heading.iter().map(String::as_str).collect();
    let right: Vec<_> = (totals.by.len()..heading.len()).collect();
    let [first, last] =
        [totals.days.first(), totals.days.last()].map(|day| day.map_or("", |own| &own.date));
    let [calls, denied, failed, cost] = figures(&totals.total);
    let sum = format!(
        "From {first} to {last} (UTC): {calls} calls, {denied} denied, {failed} failed, cost {cost}\n"
    );
    if totals.rows.is_empty() {
        sum
    } else {
        format!("{}\n{sum}", table(&heading, &right, rows))
    }
}
