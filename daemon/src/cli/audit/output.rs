//! Records and usage as a table, as lines of JSON, or as CSV. Remarks go to standard error.

use crate::cli::table::{plain, table};
use daemon_base::{
    audit::read::{Entry, RULE_FIELDS, rule_fields, rule_summary, when},
    clock,
};
use jiff::{Timestamp, tz::TimeZone};
use proto::{
    admin::{
        Unheard,
        sentences::is_search_unfinished,
        trail::{Amount, AuditPage, Usage},
    },
    printable,
};
use proto_ledger::time::span;
use serde_json::{Map, Value, json};
use std::{
    collections::HashSet,
    io::{self, Write as _},
};

/// Most remarks that are printed.
const REMARKS_MAX: usize = 100;
/// Widest column, characters. A longer cell moves the rest of its own row.
const WIDTH_MAX: usize = 48;

const HEADING: [&str; 8] = [
    "TIME", "NODE", "WHO", "SERVER", "WHAT", "RESULT", "TOOK", "WHY",
];
const NODE: usize = 1;
const TOOK: usize = 6;

/// The fields of all events. [`RULE_FIELDS`] follow them, and a new column goes behind those.
const CSV_COLUMNS: [&str; 35] = [
    "time",
    "event",
    "node",
    "request",
    "source",
    "grant",
    "label",
    "person",
    "session",
    "server",
    "method",
    "tool",
    "argument_keys",
    "decision",
    "code",
    "rule",
    "policy",
    "revision",
    "approval",
    "status",
    "end",
    "latency_us",
    "bytes_in",
    "bytes_out",
    "reason",
    "path",
    "suppressed",
    "by",
    "action",
    "target",
    "outcome",
    "version",
    "detail",
    "result",
    "issuer",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Table,
    Json,
    Csv,
}

pub(super) struct Output {
    pub form: Form,
    zone: TimeZone,
    has_begun: bool,
    has_nodes: bool,
    /// The table is printed in pieces, so its columns only grow.
    widths: [usize; HEADING.len()],
    said: HashSet<String>,
}

impl Output {
    pub(super) fn new(form: Form) -> Self {
        Self {
            form,
            zone: when::zone(),
            has_begun: false,
            has_nodes: false,
            widths: HEADING.map(str::len),
            said: HashSet::new(),
        }
    }

    /// Says each thing once.
    pub(super) fn remark(&mut self, text: String) {
        if !is_search_unfinished(&text)
            && self.said.len() < REMARKS_MAX
            && !self.said.contains(&text)
        {
            let _ = writeln!(io::stderr(), "tollgate: {}", printable::line(&text));
            self.said.insert(text);
        }
    }

    pub(super) fn note(&mut self, page: &AuditPage) {
        self.has_nodes |= !self.has_begun
            && page
                .reach
                .iter()
                .filter(|reach| !reach.node.is_empty())
                .count()
                + page.unheard.len()
                > 1;
        self.remarks(&page.unheard, &page.remarks);
    }

    fn remarks(&mut self, unheard: &[Unheard], remarks: &[String]) {
        for Unheard { node, why } in unheard {
            self.remark(format!("the records of {node} are missing: {why}"));
        }
        remarks
            .iter()
            .for_each(|remark| self.remark(remark.clone()));
    }

    pub(super) fn lines(&mut self, lines: &[String]) -> anyhow::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        let text = match self.form {
            Form::Table => self.table(lines, is_first).into_bytes(),
            Form::Json => lines
                .iter()
                .map(|line| json_line(line))
                .collect::<String>()
                .into_bytes(),
            Form::Csv => {
                let heading = is_first.then(|| csv_columns().map(str::to_owned).collect());
                csv(heading
                    .into_iter()
                    .chain(lines.iter().map(|line| csv_row(line))))?
            }
        };
        Ok(print(&text)?)
    }

    /// `tool` is what `--tool` has asked for.
    pub(super) fn end(&mut self, tool: Option<&str>) -> anyhow::Result<()> {
        match (self.has_begun, self.form) {
            (false, Form::Table) if tool.is_some_and(|tool| tool.contains('_')) => self.remark(
                "no record matches; a tool is recorded without the prefix that it has at /mcp"
                    .into(),
            ),
            (false, Form::Table) => self.remark("no record matches".into()),
            (false, Form::Csv) => print(&csv([csv_columns().map(str::to_owned)])?)?,
            _ => {}
        }
        Ok(())
    }

    fn table(&mut self, lines: &[String], with_heading: bool) -> String {
        let entries = lines
            .iter()
            .filter_map(|line| Some((Entry::read(line.as_bytes())?, line)));
        let mut rows: Vec<_> = entries
            .map(|(entry, line)| self.row(entry, line).map(|cell| plain(&cell)))
            .collect();
        if with_heading {
            let mut heading = HEADING.map(str::to_owned);
            heading[0] = format!(
                "TIME ({})",
                plain(self.zone.to_offset_info(clock::timestamp()).abbreviation())
            );
            rows.insert(0, heading);
        }
        for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            self.widths[column] = cell.chars().count().min(WIDTH_MAX).max(self.widths[column]);
        }
        let mut text = String::new();
        for row in rows {
            for (column, (cell, width)) in row.iter().zip(self.widths).enumerate() {
                match column {
                    NODE if !self.has_nodes => {}
                    TOOK => text += &format!("{cell:>width$}  "),
                    _ => text += &format!("{cell:<width$}  "),
                }
            }
            text.truncate(text.trim_end().len());
            text.push('\n');
        }
        text
    }

    fn row(&self, entry: Entry, line: &str) -> [String; HEADING.len()] {
        let fields = rule_fields(line);
        let effects = rule_summary(&fields, entry.decision.as_deref());
        let item = fields
            .get("resource")
            .or(fields.get("prompt"))
            .or(fields.get("event_name"))
            .and_then(Value::as_str);
        let words = |parts: &[Option<String>]| {
            let parts: Vec<&str> = parts.iter().flatten().map(String::as_str).collect();
            parts.join(" ")
        };
        let time = Timestamp::from_millisecond(entry.unix_ms as i64).unwrap_or_default();
        let time = self.zone.to_datetime(time).strftime("%F %T").to_string();
        let who = match (entry.person, entry.grant.clone()) {
            (Some(person), Some(grant)) => Some(match entry.person_name {
                Some(name) if name != person => format!("{name} ({person}, {grant})"),
                Some(_) | None => format!("{person} ({grant})"),
            }),
            (Some(person), None) => Some(match entry.person_name {
                Some(name) if name != person => format!("{name} ({person})"),
                Some(_) | None => person,
            }),
            (None, grant) => grant.or(entry.by).or(entry.source),
        };
        let named = |field: &str| fields.get(field).and_then(Value::as_str);
        let who = named("client").map_or(who, |client| {
            let project = named("project").and_then(|path| path.rsplit('/').next());
            let own = project.or(entry.grant.as_deref());
            Some(own.map_or(client.to_owned(), |own| format!("{client} ({own})")))
        });
        let count = entry
            .suppressed
            .map(|count| format!("{count} more requests"));
        let what = entry
            .tool
            .or(entry.method)
            .or(entry.verb)
            .or(entry.action)
            .or(entry.path)
            .or(count);
        let end = entry
            .end
            .filter(|end| end != "complete")
            .map(|end| format!("({end})"));
        // The effects have the reason of a posture.
        let reason = entry.reason.filter(|_| entry.decision.is_none());
        let arguments = named("arguments").map(|json| format!("with {json:.200}"));
        let refusal = (named("consent") == Some("refused")).then(|| "a person said no:".to_owned());
        let took = entry.latency_us.map(|us| match us {
            ..10_000 => format!("{:.1} ms", us as f64 / 1e3),
            10_000..10_000_000 => format!("{} ms", us / 1_000),
            _ => span(us / 1_000_000),
        });
        [
            time,
            entry.node.unwrap_or_default(),
            who.unwrap_or_else(|| "-".into()),
            entry.server.unwrap_or_else(|| "-".into()),
            words(&[what, item.map(String::from), entry.target]),
            entry
                .result
                .filter(|result| result != "ok" && entry.decision.as_deref() == Some("allow"))
                // A hook does not hear the answer to the question that its client asks.
                .or(named("consent")
                    .filter(|own| *own == "asked")
                    .map(String::from))
                .or(entry.decision)
                .or(entry.outcome)
                .unwrap_or(entry.event),
            took.unwrap_or_default(),
            words(&[
                refusal,
                entry.code,
                entry.rule,
                reason,
                entry.detail,
                effects,
                end,
                arguments,
            ]),
        ]
    }

    pub(super) fn usage(&mut self, by: &[String], usage: &Usage) -> anyhow::Result<()> {
        self.remarks(&usage.unheard, &usage.remarks);
        let mut amounts = usage.rows.iter().flat_map(|row| &row.amounts);
        if amounts.any(|amount| amount.counter.is_none()) {
            let why = "a limit that neither the records nor a gateway can name is shown by its hash; \
                       if it counted fractions under an earlier release, its amount is in millionths";
            self.remark(why.into());
        }
        let has_names = usage.rows.iter().any(|row| row.person_name.is_some());
        let heading = by
            .iter()
            .map(String::as_str)
            .chain(["calls", "denied", "amounts"])
            .chain(has_names.then_some("person_name"));
        let is_table = self.form == Form::Table;
        let rows = usage.rows.iter().map(|row| {
            let key = row.key.iter().map(|value| {
                if is_table && value.is_empty() {
                    "-".into()
                } else {
                    value.clone()
                }
            });
            let numbers = [
                row.calls.to_string(),
                row.denied.to_string(),
                amounts_text(&row.amounts),
            ];
            let name = has_names.then(|| row.person_name.clone().unwrap_or_default());
            key.chain(numbers).chain(name).collect::<Vec<_>>()
        });
        let text = match self.form {
            Form::Table if usage.rows.is_empty() => {
                self.remark("no call matches".into());
                Vec::new()
            }
            Form::Table => {
                let heading: Vec<_> = heading.map(str::to_uppercase).collect();
                let heading: Vec<_> = heading.iter().map(String::as_str).collect();
                table(&heading, &[by.len(), by.len() + 1], rows).into_bytes()
            }
            Form::Csv => csv([heading.map(str::to_owned).collect()]
                .into_iter()
                .chain(rows))?,
            Form::Json => {
                let lines = usage.rows.iter().map(|row| {
                    let key = row.key.iter().map(|value| json!(value));
                    let values = key.chain([
                        json!(row.calls),
                        json!(row.denied),
                        json!(row.amounts),
                        json!(row.person_name),
                    ]);
                    let object: Map<_, _> =
                        heading.clone().map(str::to_owned).zip(values).collect();
                    json_line(&Value::Object(object).to_string())
                });
                lines.collect::<String>().into_bytes()
            }
        };
        Ok(print(&text)?)
    }
}

fn print(text: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text).and_then(|()| out.flush())
}

fn json_line(line: &str) -> String {
    if line
        .bytes()
        .fold(true, |all, byte| all & matches!(byte, b' '..=b'~'))
    {
        return format!("{line}\n");
    }
    // In valid JSON these stand only between values, where an escape may not.
    format!("{}\n", printable::json(&line.replace(['\t', '\r'], " ")))
}

/// `spend 41.5, calls 3`. A counter has its whole name only if another one has the same last part.
fn amounts_text(amounts: &[Amount]) -> String {
    let short = |amount: &Amount| match &amount.counter {
        Some(name) => name.rsplit('/').next().unwrap_or(name).to_owned(),
        None => amount.identity.chars().take(8).collect(),
    };
    let names: Vec<String> = amounts.iter().map(short).collect();
    let mut texts: Vec<String> = amounts
        .iter()
        .zip(&names)
        .map(|(amount, name)| {
            let is_ambiguous = names.iter().filter(|other| *other == name).count() > 1;
            let whole = amount.counter.as_ref().filter(|_| is_ambiguous);
            format!("{} {}", whole.unwrap_or(name), amount.amount)
        })
        .collect();
    texts.sort();
    texts.join(", ")
}

fn csv_columns() -> impl Iterator<Item = &'static str> {
    CSV_COLUMNS.into_iter().chain(RULE_FIELDS)
}

fn csv_row(line: &str) -> Vec<String> {
    let line: Value = serde_json::from_str(line).unwrap_or_default();
    csv_columns()
        .map(|column| {
            let value = match column {
                "policy" => &line["policy"]["name"],
                "revision" => &line["policy"]["revision"],
                column => &line[column],
            };
            match value {
                Value::Null => String::new(),
                Value::String(text) => text.clone(),
                other => other.to_string(),
            }
        })
        .collect()
}

fn csv(rows: impl IntoIterator<Item: IntoIterator<Item = String>>) -> anyhow::Result<Vec<u8>> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    for row in rows {
        writer.write_record(row.into_iter().map(|cell| printable::cell(&cell)))?;
    }
    Ok(writer.into_inner()?)
}
