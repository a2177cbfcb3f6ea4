//! `tollgate approvals`

use super::{
    status::{Gateway, print},
    table::{plain, table},
};
use crate::approvals::ApprovalStore;
use anyhow::{Context as _, anyhow, ensure};
use proto::{
    admin::approvals::{AnswerApproval, Approval, Approvals, GetApproval, GetApprovals},
    printable,
};
use std::{
    collections::HashSet,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

pub const EXAMPLES: &str = "Examples:
  tollgate approvals
  tollgate approvals show apr_7k2m4q
  tollgate approvals approve apr_7k2m4q
  tollgate approvals refuse apr_7k2m4q --note 'wrong customer'
  tollgate approvals watch
  tollgate approvals approve apr_7k2m4q --state DIR     for tollgate wrap, which prints this line";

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

#[derive(Debug, clap::Args)]
struct Source {
    #[command(flatten)]
    gateway: Gateway,
    /// The state directory of `tollgate wrap`, instead of a gateway
    #[arg(long, global = true, value_name = "DIR", conflicts_with_all = ["socket", "config"])]
    state: Option<PathBuf>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show who asks, and the arguments that will be sent
    Show {
        /// As the list names it
        id: String,
    },
    /// Let the call through, once
    Approve(Answer),
    /// Refuse the call, or take back a yes that is not used yet; the agent is told the note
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
        None => {
            let all = source.list(args.closed)?;
            gateway.print(&all, |all| list(all, args.closed))?;
            if all.approvals.is_empty() && source.state.is_none() && !gateway.json() {
                remark!(
                    "`tollgate wrap` keeps its own approvals: add the `--state` that it prints to its client's log"
                );
            }
        }
        Some(Command::Show { id }) => gateway.print(&source.get(id)?, details)?,
        Some(Command::Approve(answer)) => gateway.print(&source.answer(answer, true)?, outcome)?,
        Some(Command::Refuse(answer)) => gateway.print(&source.answer(answer, false)?, outcome)?,
        Some(Command::Watch) => watch(source)?,
    }
    Ok(ExitCode::SUCCESS)
}

impl Source {
    fn list(&self, closed: bool) -> anyhow::Result<Approvals> {
        let mut all = self.page(closed, 0)?;
        while all.approvals.len() < all.total as usize {
            let page = self.page(closed, all.approvals.len() as u32)?;
            if page.approvals.is_empty() {
                break;
            }
            all.approvals.extend(page.approvals);
        }
        Ok(all)
    }

    fn page(&self, closed: bool, skip: u32) -> anyhow::Result<Approvals> {
        let limit = None;
        let request = GetApprovals {
            closed,
            skip,
            limit,
        };
        let Some(state) = &self.state else {
            return self.gateway.call(&request);
        };
        let page = at_desk(state, async |desk| Ok(desk.read(request.query()).await?))?;
        Ok(Approvals::new(&page, true))
    }

    fn get(&self, id: String) -> anyhow::Result<Approval> {
        let Some(state) = &self.state else {
            return self.gateway.call(&GetApproval { id });
        };
        let parsed = id.parse().map_err(|why: &str| anyhow!(why))?;
        let found = at_desk(state, async |desk| desk.get(parsed).await.context(parsed))?;
        Ok(Approval::new(&found, true))
    }

    fn answer(&self, Answer { id, note }: Answer, yes: bool) -> anyhow::Result<Approval> {
        let Some(state) = &self.state else {
            return self.gateway.call(&AnswerApproval { id, yes, note });
        };
        let parsed = id.parse().map_err(|why: &str| anyhow!(why))?;
        if yes {
            confirm(&self.get(id)?)?;
        }
        let user = ["USER", "LOGNAME"]
            .map(std::env::var)
            .into_iter()
            .flatten()
            .next();
        let by = user.unwrap_or_else(|| format!("uid:{}", rustix::process::getuid().as_raw()));
        let answered = at_desk(state, async |desk| {
            desk.answer(parsed, &by, yes, &note).await.context(parsed)
        })?;
        Ok(Approval::new(&answered, true))
    }
}

fn at_desk<T>(
    state: &Path,
    work: impl AsyncFnOnce(ApprovalStore) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    ensure!(
        state.is_dir(),
        "{} is no directory: `tollgate wrap` names its state directory when a call waits",
        state.display()
    );
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(work(ApprovalStore::in_directory(state.to_owned())))
}

/// Nothing else tells the user from an agent of that user who has come across the command.
fn confirm(approval: &Approval) -> anyhow::Result<()> {
    if approval.state != "open" {
        return Ok(());
    }
    ensure!(
        io::stdin().is_terminal(),
        "a person approves a call of `tollgate wrap`: run this in a terminal"
    );
    eprint!("{}\nApprove it? [y/N] ", details(approval));
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let is_yes = ["y", "yes"].contains(&&*line.trim().to_lowercase());
    ensure!(is_yes, "it stays open");
    Ok(())
}

/// Outlasts a gateway's restart, once it has had a first answer.
fn watch(source: &Source) -> anyhow::Result<()> {
    let (mut shown, mut is_failing) = (HashSet::new(), false);
    let mut open = source.list(false)?.approvals;
    remark!("waiting for calls that need approval; Ctrl-C ends this");
    loop {
        for approval in open.iter().filter(|open| !shown.contains(&open.id)) {
            source.gateway.print(approval, details)?;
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
        (true, false) => return "no call waits for approval\n".into(),
        (false, _) => {}
    }
    let rows = all.approvals.iter().map(|approval| {
        [
            approval.id.clone(),
            state(approval),
            approval.person.as_ref().unwrap_or(&approval.grant).clone(),
            format!("{}/{}", approval.server, approval.tool),
            approval.until.clone(),
            approval.message.clone(),
        ]
    });
    let text = table(&["ID", "STATE", "WHO", "TOOL", "UNTIL", "WHY"], &[], rows);
    text + "\n`tollgate approvals show ID` has the arguments\n"
}

fn state(approval: &Approval) -> String {
    let (given, needs) = (approval.answers.len(), approval.needs);
    match approval.state == "open" && needs > 1 {
        true => format!("open, {given} of {needs}"),
        false => approval.state.clone(),
    }
}

fn details(approval: &Approval) -> String {
    let names = [&approval.label, &approval.person].into_iter().flatten();
    let who = names.fold(approval.grant.clone(), |who, name| format!("{who}, {name}"));
    let mut lines = vec![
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
    if !approval.by.is_empty() {
        lines.push(("may answer", approval.by.join(", ")));
    }
    lines.extend(approval.answers.iter().map(|answer| {
        let text = format!("{} at {} {}", answer.by, answer.time, answer.note);
        (if answer.yes { "yes" } else { "no" }, text)
    }));
    let line = |(name, text): (&str, String)| format!("{name:<11}{}\n", plain(text.trim_end()));
    let arguments = approval.arguments.as_deref();
    let arguments = printable::lines(arguments.unwrap_or("(for the role approver)"));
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
        approval.grant
    );
    plain(&text) + "\n"
}
