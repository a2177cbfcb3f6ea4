//! `tollgate audit`

mod output;
mod reader;

use super::status::Gateway;
use clap::ValueEnum as _;
use daemon_base::audit::read::{Cursor, Group, Totals, when};
use daemon_laptop::protect::{ProtectedServer, overview};
use output::{Form, Output};
use proto::admin::trail::{GetAudit, GetUsage, LINES_MAX};
use proto_ledger::time::rfc3339;
use reader::Reader;
use std::{io, path::PathBuf, process::ExitCode, thread::sleep, time::Duration};

pub const EXAMPLES: &str =
    "Asks all nodes of a gateway, or without one reads the trails of your protected servers. Names may have a *.
Times are local: 15m, 1h, 7d, today, yesterday, 09:30, 2031-03-01, or RFC 3339.
Exits with 1 if records of that time are missing.

Examples:
  tollgate audit --tool 'delete_*' --since yesterday --until today
  tollgate audit --denied --follow
  tollgate audit --by grant,tool --since 7d
  tollgate audit --changes
  tollgate audit --since 2031-03-01 --csv > march.csv
  tollgate audit --wrap --since today
  tollgate audit /var/log/tollgate/audit.jsonl --request 5f0c6c1e --json";

/// Lines of a table for which neither --since nor --limit is given, and those before --follow.
const TABLE_LINES: u32 = 100;
const FOLLOW_LINES: u32 = 10;
/// Largest --limit: these lines are held in memory.
const LIMIT_MAX: i64 = 100_000;
const FOLLOW_PAUSE: Duration = Duration::from_millis(500);

/// Arguments of `tollgate audit`.
#[derive(Debug, clap::Args)]
pub struct AuditArgs {
    /// Audit files to read, each with its rotated ones; - is standard input
    #[arg(value_name = "FILE", conflicts_with_all = ["socket", "config"])]
    files: Vec<PathBuf>,
    /// Read the trail in the state directory of a `tollgate wrap`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["socket", "config"])]
    state: Option<PathBuf>,
    /// Read the trails of all your wraps that have no --state
    #[arg(long, conflicts_with_all = ["socket", "config"])]
    wrap: bool,
    /// Only this grant
    #[arg(long, value_name = "ID")]
    grant: Option<String>,
    /// Only what this person called or changed: a subject, or at a gateway a name or an address
    #[arg(long, value_name = "NAME")]
    person: Option<String>,
    /// Only this server
    #[arg(long, value_name = "NAME")]
    server: Option<String>,
    /// Only calls of this tool, named without the prefix that it has at /mcp
    #[arg(long, value_name = "GLOB")]
    tool: Option<String>,
    /// Only lines that have each of these words in a name or in their recorded arguments
    #[arg(long, value_name = "WORDS", conflicts_with = "by")]
    search: Option<String>,
    /// Only what was denied or rejected
    #[arg(long)]
    denied: bool,
    /// Only calls that ended in an error of the tool, the server or the gateway, or whose end is unknown
    #[arg(long, conflicts_with = "denied")]
    failed: bool,
    /// Only the changes of operators
    #[arg(long, conflicts_with_all = ["grant", "server", "tool", "denied", "failed", "request", "by"])]
    changes: bool,
    /// Only what arrived at this time or later
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    since: Option<String>,
    /// Only what arrived before this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    until: Option<String>,
    /// Only the request whose id begins like this
    #[arg(long, value_name = "ID", conflicts_with = "by")]
    request: Option<String>,
    /// Only the newest N records, or the first N rows of --by [default: 100 in a table without --since, else all]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=LIMIT_MAX))]
    limit: Option<u32>,
    /// Go on printing records as they are written
    #[arg(short, long, conflicts_with_all = ["until", "by"])]
    follow: bool,
    /// Count calls, denials and amounts by these
    #[arg(long, value_name = "GROUP,…", value_delimiter = ',')]
    by: Vec<Group>,
    /// Print CSV
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// Ask no other node
    #[arg(long, conflicts_with_all = ["files", "state", "wrap"])]
    local: bool,
    #[command(flatten)]
    gateway: Gateway,
}

impl AuditArgs {
    fn reads_wraps(&self) -> bool {
        self.wrap
            || self.files.is_empty() && self.state.is_none() && self.gateway.monitors_protected()
    }

    fn protected_server(&self) -> Option<ProtectedServer> {
        overview::by_full_name(self.server.as_deref().filter(|_| self.reads_wraps())?)
    }

    /// The name that the records of `--server` have.
    fn recorded_server(&self) -> Option<String> {
        self.protected_server()
            .map(|own| own.name)
            .or_else(|| self.server.clone())
    }
}

/// As RFC 3339, so that all pages and all nodes mean the same moment.
fn time(text: &str) -> Result<String, String> {
    when::parse(text, &when::zone()).map(rfc3339)
}

/// Runs `tollgate audit`.
pub fn run(args: &AuditArgs) -> anyhow::Result<ExitCode> {
    let reader = Reader::new(args)?;
    let mut output = Output::new(match (args.csv, args.gateway.json()) {
        (true, _) => Form::Csv,
        (_, true) => Form::Json,
        _ => Form::Table,
    });
    let done = match args.by.is_empty() {
        true => list(args, &reader, &mut output),
        false => count(args, &reader, &mut output),
    };
    let is_closed = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    match done {
        Err(error) if error.downcast_ref().is_some_and(is_closed) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(reader::with_advice(error)),
        Ok(is_partial) => Ok(u8::from(is_partial).into()),
    }
}

/// Returns whether records may be missing.
fn list(args: &AuditArgs, reader: &Reader<'_>, output: &mut Output) -> anyhow::Result<bool> {
    let mut query = GetAudit {
        grant: args.grant.clone(),
        person: args.person.clone(),
        server: args.recorded_server(),
        tool: args.tool.clone(),
        denied: args.denied,
        failed: args.failed,
        event: args.changes.then(|| "admin".into()),
        since: args.since.clone(),
        until: args.until.clone(),
        request: args.request.clone(),
        search: args.search.clone(),
        local: args.local,
        ..GetAudit::default()
    };
    let limit = args
        .limit
        .or(match (&args.since, args.follow, output.form) {
            (None, true, _) => Some(FOLLOW_LINES),
            (None, false, Form::Table) => Some(TABLE_LINES),
            _ => None,
        });
    let (mut after, mut is_partial) = (Some(Cursor::START.to_owned()), false);
    if let Some(limit) = limit {
        let (mut newest_first, mut newer) = (Vec::new(), None);
        loop {
            query.limit = Some(limit - newest_first.len() as u32);
            let (lines, page) = reader.find(&query)?;
            output.note(&page);
            is_partial |= page.is_partial;
            newest_first.extend(lines.into_iter().rev());
            newer = newer.or(page.newer);
            query.before = page.older;
            if query.before.is_none() || newest_first.len() >= limit as usize {
                break;
            }
        }
        newest_first.reverse();
        for lines in newest_first.chunks(LINES_MAX as usize) {
            output.lines(lines)?;
        }
        if query.before.take().is_some() && args.limit.is_none() && !args.follow {
            output.remark(format!(
                "these are the newest {limit}; --since or --limit shows more"
            ));
        }
        after = newer.filter(|_| args.follow);
    }
    query.limit = Some(LINES_MAX);
    while let Some(cursor) = after.take() {
        let is_first = cursor == Cursor::START;
        query.after = Some(cursor);
        let (lines, page) = match reader.find(&query) {
            Err(error) if args.follow && !is_first && reader::is_away(&error) => {
                output.remark("the gateway does not answer; waiting for it".into());
                after = query.after.take();
                sleep(FOLLOW_PAUSE);
                continue;
            }
            found => found?,
        };
        output.note(&page);
        is_partial |= page.is_partial;
        output.lines(&lines)?;
        if args.follow && !page.more {
            sleep(FOLLOW_PAUSE);
        }
        after = page.newer.filter(|_| page.more || args.follow);
    }
    output.end(args.tool.as_deref())?;
    Ok(is_partial)
}

/// Returns whether calls may be missing.
fn count(args: &AuditArgs, reader: &Reader<'_>, output: &mut Output) -> anyhow::Result<bool> {
    let by = args.by.iter().filter_map(Group::to_possible_value);
    let by: Vec<String> = by.map(|group| group.get_name().to_owned()).collect();
    let mut query = GetUsage {
        by: by.join(","),
        grant: args.grant.clone(),
        person: args.person.clone(),
        server: args.recorded_server(),
        tool: args.tool.clone(),
        denied: args.denied,
        failed: args.failed,
        since: args.since.clone(),
        until: args.until.clone(),
        local: args.local,
        ..GetUsage::default()
    };
    let mut totals = Totals::default();
    loop {
        let usage = reader.usage(&query)?;
        query.after = usage.next.clone().filter(|_| usage.more);
        totals.add("", usage);
        if query.after.is_none() {
            break;
        }
    }
    let usage = totals.finish(args.limit);
    output.usage(&by, &usage)?;
    Ok(usage.is_partial)
}
