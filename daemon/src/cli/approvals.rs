//! `tollgate approvals`

mod source;

use self::source::Source;
use super::table::{plain, table};
use daemon_base::{remark, sys::programs::shell_word, terminal::print};
use proto::{
    admin::approvals::{Approval, Approvals},
    held::headline,
    printable,
};
use std::{collections::HashSet, process::ExitCode, time::Duration};

pub const EXAMPLES: &str = "Without --socket, --config and --admin-url, this also has the calls that wait in your own wraps.

Examples:
  tollgate approvals
  tollgate approvals show apr_7k2m4q
  tollgate approvals approve apr_7k2m4q
  tollgate approvals refuse apr_7k2m4q --note 'wrong customer'
  tollgate approvals watch
  tollgate approvals approve apr_7k2m4q --state DIR     for a tollgate wrap with that --state";

/// What a terminal of 80 columns leaves behind the name of a detail.
const DETAIL_COLUMNS: usize = 69;
const LISTED_CALL_COLUMNS: usize = 190;
const WATCH_PAUSE: Duration = Duration::from_millis(500);

/// Arguments of `tollgate approvals`.
#[derive(Debug, clap::Args)]
pub struct ApprovalsArgs {
    #[command(flatten)]
    source: Source,
    /// List those that were answered, used or have expired within a day
    #[arg(long)]
    closed: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the calls that wait (the default)
    List {
        /// Only those whose grant, person or server/tool contains this, or matches it if it has `*`
        filter: Option<String>,
        /// List those that were answered, used or have expired within a day
        #[arg(long)]
        closed: bool,
    },
    /// Show who asks, and the arguments that will be sent
    Show {
        /// As the list names it
        id: String,
    },
    /// Let the call through, once
    Approve(Answer),
    /// Refuse the call, or take back an approval that is not used yet; the agent is told the note
    Refuse(Answer),
    /// Show the open approvals, and each new one as it comes
    Watch,
}

#[derive(Debug, clap::Args)]
struct Answer {
    /// As the list names it
    id: String,
    /// Why, at most 1,024 bytes
    #[arg(long, default_value = "", hide_default_value = true)]
    note: String,
}

/// Runs `tollgate approvals`.
pub fn run(args: ApprovalsArgs) -> anyhow::Result<ExitCode> {
    let source = &args.source;
    let gateway = &source.gateway;
    match args.command {
        None => gateway.print(&source.list(args.closed)?, |all| list(all, args.closed))?,
        Some(Command::List { filter, closed }) => {
            let closed = args.closed || closed;
            let mut all = source.list(closed)?;
            let unmatched = super::filter::narrow(&mut all.approvals, filter.as_deref(), |call| {
                [
                    call.grant.clone(),
                    call.named_person().unwrap_or_default(),
                    call.tool.clone(),
                    format!("{}/{}", call.server, call.tool),
                ]
            });
            gateway.print(&all, |all| unmatched.unwrap_or_else(|| list(all, closed)))?;
        }
        Some(Command::Show { id }) => gateway.print(&source.get(id)?, details)?,
        Some(Command::Approve(answer)) => {
            gateway.print(&source.answer(answer.id, true, answer.note)?, outcome)?
        }
        Some(Command::Refuse(answer)) => {
            gateway.print(&source.answer(answer.id, false, answer.note)?, outcome)?
        }
        Some(Command::Watch) => watch(source)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Outlasts a gateway's restart, once it has had a first answer.
fn watch(source: &Source) -> anyhow::Result<()> {
    let (mut shown, mut is_failing) = (HashSet::new(), false);
    let mut open = source.list(false)?.approvals;
    remark!("waiting for calls that need approval; Ctrl-C ends this");
    loop {
        for approval in open.iter().filter(|open| !shown.contains(&open.id)) {
            // A list has only an excerpt of large arguments.
            let whole = approval
                .is_excerpt
                .then(|| source.get(approval.id.clone()).ok())
                .flatten();
            source
                .gateway
                .print(whole.as_ref().unwrap_or(approval), details)?;
            if !source.gateway.json() {
                print(b"\n")?;
            }
        }
        shown = open.iter().map(|open| open.id.clone()).collect();
        std::thread::sleep(WATCH_PAUSE);
        match source.list(false) {
            Ok(now) => (open, is_failing) = (now.approvals, false),
            Err(_) if is_failing => {}
            Err(error) => {
                remark!("{error:#}; trying again");
                is_failing = true;
            }
        }
    }
}

fn list(all: &Approvals, closed: bool) -> String {
    match (all.approvals.is_empty(), closed) {
        (true, true) => return "no approval has ended within a day\n".into(),
        (true, false) => return "no call waits for approval; for a wrap with a directory of its own, add --state DIR\n".into(),
        (false, _) => {}
    }
    let rows = all.approvals.iter().map(|approval| {
        [
            approval.id.clone(),
            state(approval),
            approval.asker(),
            format!("{}/{}", approval.server, approval.tool),
            approval.until.clone(),
            approval.message.clone(),
            // The reason may end in a command. Whoever copies too much must not run the call.
            shell_word(&headline(
                &approval.tool,
                approval.arguments.as_deref().unwrap_or_default(),
                LISTED_CALL_COLUMNS,
            )),
        ]
    });
    let text = table(
        &["ID", "STATE", "WHO", "TOOL", "UNTIL", "WHY", "CALL"],
        &[],
        rows,
    );
    text + "\n`tollgate approvals show ID` has the arguments\n"
}

fn state(approval: &Approval) -> String {
    let (given, needs) = (approval.answers.len(), approval.needs);
    match approval.state == "open" && needs > 1 {
        true => format!("open, {given} of {needs}"),
        false if approval.state == "open" && approval.repeats.is_some() => {
            "open, REPEATED".to_owned()
        }
        false => approval.state.clone(),
    }
}

fn details(approval: &Approval) -> String {
    let person = approval.named_person();
    let names = [&approval.label, &approval.client, &person]
        .into_iter()
        .flatten();
    let who = names.fold(approval.grant.clone(), |who, name| format!("{who}, {name}"));
    let sent = approval.arguments.as_deref().unwrap_or_default();
    let mut lines = vec![
        ("call", headline(&approval.tool, sent, DETAIL_COLUMNS)),
        ("approval", format!("{}: {}", approval.id, state(approval))),
        ("why", approval.message.clone()),
        ("who", who),
        ("tool", format!("{}/{}", approval.server, approval.tool)),
        ("rule", format!("{} {}", approval.policy, approval.rule)),
        ("asked", approval.asked.clone()),
        match &approval.request {
            Some(request) => (
                "used",
                format!("{} by the request {request}", approval.until),
            ),
            None => ("until", approval.until.clone()),
        },
    ];
    lines.extend(
        approval
            .repeat_warning()
            .map(|warning| ("REPEATED", warning)),
    );
    if approval.is_excerpt && approval.arguments.is_some() {
        lines.push(("INCOMPLETE", "These are only a part of the arguments, so it cannot be approved now. They come back when the agent repeats its call.".into()));
    }
    if !approval.by.is_empty() {
        lines.push(("may answer", approval.by.join(", ")));
    }
    lines.extend(approval.answers.iter().map(|answer| {
        let account = answer
            .account
            .as_ref()
            .map(|account| format!(" ({account})"));
        let text = format!(
            "{}{} at {} {}",
            answer.by,
            account.unwrap_or_default(),
            answer.time,
            answer.note
        );
        (if answer.yes { "yes" } else { "no" }, text)
    }));
    let line = |(name, text): (&str, String)| format!("{name:<11}{}\n", plain(text.trim_end()));
    let arguments = approval
        .arguments
        .as_deref()
        .map(proto::held::arguments::readable);
    let arguments = printable::lines(arguments.as_deref().unwrap_or("(for the role approver)"));
    let indented = arguments.trim_end().replace('\n', "\n           ");
    lines.into_iter().map(line).collect::<String>() + &format!("arguments  {indented}\n")
}

fn outcome(approval: &Approval) -> String {
    let Approval {
        id, server, tool, ..
    } = approval;
    let text = format!(
        "{id}: {}: {server}/{tool} for {}",
        state(approval),
        approval.named_person().as_ref().unwrap_or(&approval.grant)
    );
    plain(&text) + "\n"
}
