//! Usage: what each grant, person, server or tool has called and cost in a period.

use super::{
    Failure, Page, Reply, Section, Visit, grants,
    ui::{
        self, Icon,
        chart::{Chart, Marks, Series},
        field::{Field, Problems, hidden},
        list::table,
        words::{self, count},
    },
};
use axum::{Router, response::IntoResponse as _, routing::get};
use daemon_api::csv;
use daemon_base::{
    audit::totals::{Day, period},
    clock,
    terminal::capital,
};
use http::header;
use maud::{Markup, html};
use proto::admin::usage::{GetTotals, Sums, Totals, TotalsRow};
use proto_ledger::limit::Scale;
use serde::Deserialize;

const ROWS: u32 = 400;
const PERIODS: [(&str, &str); 6] = [
    ("", "This month"),
    ("last", "Last month"),
    ("today", "Today"),
    ("7d", "Last 7 days"),
    ("30d", "Last 30 days"),
    ("365d", "Last 365 days"),
];
/// The period of a filter with a first day.
const OWN_DAYS: (&str, &str) = ("days", "The days below");
const GROUPS: [(&str, &str); 7] = [
    ("", "Grant"),
    ("person", "Person"),
    ("grant,person", "Grant and person"),
    ("server", "Server"),
    ("server,tool", "Tool"),
    ("day", "Day"),
    ("day,grant", "Day and grant"),
];

pub(super) fn router() -> Router {
    Router::new()
        .route("/usage", get(show))
        .route("/usage.csv", get(export))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Filter {
    period: String,
    /// Whether the form has shown [`OWN_DAYS`]. Another period was then chosen after the days.
    had_days: bool,
    /// Takes the place of `period`.
    from: String,
    /// Ends `period`, or the days since `from`.
    to: String,
    by: String,
    grant: String,
    person: String,
    server: String,
    tool: String,
}

impl Filter {
    /// The filter in the address, with whichever of the period and the first day was chosen last.
    fn read(visit: &Visit) -> Result<Self, Failure> {
        let mut filter: Self = visit.query()?;
        if filter.had_days && filter.period != OWN_DAYS.0 {
            filter.from.clear();
            filter.to.clear();
        }
        filter.had_days = !filter.from.trim().is_empty();
        if filter.had_days {
            OWN_DAYS.0.clone_into(&mut filter.period);
        } else if filter.period == OWN_DAYS.0 {
            filter.period.clear();
        }
        Ok(filter)
    }

    fn request(&self, limit: Option<u32>) -> GetTotals {
        let given = |text: &str| Some(text.trim().to_owned()).filter(|own| !own.is_empty());
        let mut days = GetTotals::default();
        match &*self.period {
            _ if self.had_days => days.from = given(&self.from),
            "" | "last" => days.month = given(&self.period),
            since => days.from = given(since),
        }
        days.to = given(&self.to);
        // The API takes a month or days, so a month with a last day becomes its first day.
        if days.from.is_none() && days.to.is_some() {
            let month = GetTotals {
                month: days.month.take(),
                ..GetTotals::default()
            };
            let month = period(&month, Day::of(clock::now().unix_ms));
            days.from = month.ok().map(|month| month.start().to_string());
        }
        GetTotals {
            by: given(&self.by).unwrap_or_else(|| "grant".to_owned()),
            grant: given(&self.grant),
            person: given(&self.person),
            server: given(&self.server),
            tool: given(&self.tool),
            limit,
            ..days
        }
    }

    fn form(&self) -> Markup {
        let further = [
            ("from", "First day", &self.from, "2031-03-01"),
            ("to", "Last day", &self.to, "today"),
            ("grant", "Grant", &self.grant, "any"),
            ("person", "Person", &self.person, "any"),
            ("server", "Server", &self.server, "any"),
            ("tool", "Tool", &self.tool, "any"),
        ];
        let has_further = further.iter().any(|(_, _, value, _)| !value.is_empty());
        let own_days = self.had_days.then_some(OWN_DAYS);
        let periods: Vec<_> = PERIODS.into_iter().chain(own_days).collect();
        html! {
            form.stack #filters role="search" aria-label="Filters" data-auto {
                div.filters.pair {
                    (Field::new("period", "Period", &self.period).select(&periods))
                    (Field::new("by", "By", &self.by).select(&GROUPS))
                    button.button.no-script { "Show" }
                }
                @if self.had_days { (hidden("had_days", "true")) }
                details.more #further open[has_further] {
                    summary { "Other days, and filters" }
                    div.filters { @for (name, label, value, example) in further { (Field::new(name, label, value).placeholder(example)) } }
                }
            }
        }
    }
}

async fn show(visit: Visit) -> Reply {
    let filter = Filter::read(&visit)?;
    let mut problems = Problems::default();
    let totals = visit.call(filter.request(Some(ROWS))).await;
    let totals = problems.check("", totals.map_err(|failure| failure.message));
    let body = html! {
        (filter.form()) (problems.general())
        @if let Some(totals) = &totals {
            (ui::gaps(&totals.unheard, &totals.remarks))
            (figures(&totals.total))
            (charts(totals))
            div.card #rows { (rows(&visit, totals)) }
        }
    };
    let export = visit.query_at("usage.csv", &[]);
    let about = totals
        .as_ref()
        .map(|own| format!("From {} to {}, in days of UTC.", ends(own)[0], ends(own)[1]));
    let page =
        Page::new(Section::Usage, "Usage", body).about(html! { (about.unwrap_or_default()) });
    Ok(page
        .actions(html! { @if totals.is_some() { a.button href=(export) download { (Icon::Download) "Export CSV" } } })
        .into())
}

async fn export(visit: Visit) -> Reply {
    let totals = visit.call(Filter::read(&visit)?.request(None)).await?;
    let [first, last] = ends(&totals);
    let attachment = format!("attachment; filename=usage-{first}-to-{last}.csv");
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8"),
        (header::CONTENT_DISPOSITION, &attachment),
    ];
    Ok((headers, csv::of_totals(&totals)).into_response())
}

fn ends(totals: &Totals) -> [&str; 2] {
    [totals.days.first(), totals.days.last()].map(|day| day.map_or("", |own| &own.date))
}

fn figures(total: &Sums) -> Markup {
    html! {
        dl.card.figures #totals {
            div { dt { "Cost" } dd { b { (words::amount(&total.cost)) } "by the prices of tools" } }
            div { dt { "Calls" } dd { b { (count(total.calls)) } "of tools" } }
            div { dt { "Denied" } dd { b { (count(total.denied)) } (words::percent(total.denied, total.calls)) " of all calls" } }
            div { dt { "Failed" } dd { b { (count(total.failed)) } (words::percent(total.failed, total.calls)) " of all calls" } }
        }
    }
}

fn charts(totals: &Totals) -> Markup {
    let series = |name: &str, colour, format: fn(u64) -> String, value: fn(&Sums) -> u64| Series {
        name: name.to_owned(),
        colour,
        values: totals
            .days
            .iter()
            .map(|day| Some(value(&day.sums)))
            .collect(),
        summary: format(value(&totals.total)),
    };
    let amount: fn(u64) -> String = |units| words::amount(&Scale::Micro.show(units));
    let cost = [series("cost", 0, amount, |sums| {
        Scale::Micro.units(&sums.cost).unwrap_or(0)
    })];
    let calls = [
        series("passed", 0, count, |sums| {
            sums.calls.saturating_sub(sums.denied + sums.failed)
        }),
        series("denied", 1, count, |sums| sums.denied),
        series("failed", 5, count, |sums| sums.failed),
    ];
    let labels: Vec<_> = totals.days.iter().map(|day| day.date.clone()).collect();
    let card = |title, series, format| {
        let chart = Chart {
            about: title,
            marks: Marks::StackedBars,
            series,
            slot_s: 86_400,
            format,
            top_min: 4,
        };
        ui::card(title, html! {}, chart.with_labels(&labels))
    };
    html! {
        div.columns #charts {
            @if totals.total.cost != "0" { (card("Cost per day", &cost[..], amount)) }
            (card("Calls per day", &calls[..], words::compact))
        }
    }
}

fn rows(visit: &Visit, totals: &Totals) -> Markup {
    if totals.rows.is_empty() {
        return ui::nothing("No tool was called in these days.");
    }
    let headings: Vec<_> = totals.by.iter().map(|group| capital(group)).collect();
    let figures = [
        ("Calls", "num"),
        ("Denied", "num wide"),
        ("Failed", "num wide"),
        ("Cost", "num"),
    ];
    let columns: Vec<_> = headings
        .iter()
        .map(|own| (own.as_str(), ""))
        .chain(figures)
        .collect();
    let decimals = words::decimals_of(totals.rows.iter().map(|row| &*row.sums.cost));
    let rows = html! {
        @for row in &totals.rows {
            tr {
                @for column in 0..totals.by.len().min(row.key.len()) { td.key { (cell(visit, totals, row, column)) } }
                td.num { (count(row.sums.calls)) }
                td.num.wide { (count(row.sums.denied)) }
                td.num.wide { (count(row.sums.failed)) }
                td.num { (words::padded(&row.sums.cost, decimals)) }
            }
        }
    };
    table(&columns, rows)
}

fn cell(visit: &Visit, totals: &Totals, row: &TotalsRow, column: usize) -> Markup {
    let (group, value) = (&*totals.by[column], &*row.key[column]);
    // A link keeps the filter, and adds the row's values up to its own.
    let closer = |by| {
        let mut changes = vec![("by", by)];
        for (group, value) in totals.by.iter().zip(&row.key[..=column]) {
            if group == "day" {
                changes.extend([("period", OWN_DAYS.0), ("from", &**value), ("to", &**value)]);
            } else {
                changes.push((&**group, &**value));
            }
        }
        visit.query_at("usage", &changes)
    };
    html! {
        @match group {
            _ if value.is_empty() => span.muted { "none" },
            _ if value.starts_with('(') => span.muted { (ui::text(value)) },
            "grant" => a.name href=(closer("person")) { (ui::text(value)) },
            "server" => a.name href=(closer("server,tool")) { (ui::text(value)) },
            "person" => (grants::person_link(visit, value, &row.names.short(value))),
            "day" => {
                (value)
                @if totals.days.iter().any(|day| day.date == value && day.incomplete) { " " (ui::badge(ui::Tone::Warn, "incomplete")) }
            }
            _ => (ui::text(value)),
        }
    }
}
