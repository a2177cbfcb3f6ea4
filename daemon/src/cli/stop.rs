//! `tollgate stop` and `tollgate resume`

use super::{
    status::Gateway,
    table::{plain, table},
};
use daemon_base::remark;
use daemon_config::units::HumanDuration;
use proto::admin::{
    GetStatus,
    stop::{Confirmed, GetStops, PutStop, Resume, Stop, StopScope, Stops},
};
use std::process::ExitCode;

pub const EXAMPLES: &str = "\
A stop holds on every node, also for grants in files, and outlasts restarts. Agents are told its reason. The exit code is 1 if a node has not confirmed it within a second.

Examples:
  tollgate stop grant support-bot --reason 'Sends refunds in a loop' --cut
  tollgate stop person ana@example.com --reason 'Laptop is lost'
  tollgate stop tool 'billing/delete_*' --reason 'Migration' --for 1h
  tollgate stop all --reason 'Incident 4711'
  tollgate stop list
  tollgate resume all";

pub const RESUME_EXAMPLES: &str = "\
Name a stop as `tollgate stop list` shows it. `resume all` ends the stop of all calls, and no other.

Examples:
  tollgate resume grant support-bot
  tollgate resume tool 'billing/delete_*'";

/// Most nodes that are named as having confirmed.
const NAMED_MAX: usize = 12;

/// Arguments of `tollgate stop`.
#[derive(Debug, clap::Args)]
pub struct StopArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: Option<StopCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum StopCommand {
    /// Deny the requests of a grant, and of all people who have it
    Grant {
        /// The grant's id
        id: String,
        #[command(flatten)]
        terms: StopTerms,
    },
    /// Deny the requests of a person under all grants; their connected accounts stay
    Person {
        #[command(flatten)]
        person: NamedPerson,
        #[command(flatten)]
        terms: StopTerms,
    },
    /// Deny the calls of a server's tools
    Tool {
        /// The server and the tool; `*` in the tool's name matches any characters
        #[arg(value_name = "SERVER/GLOB")]
        tools: String,
        #[command(flatten)]
        terms: StopTerms,
    },
    /// Deny the requests to a server
    Server {
        /// The server's name
        name: String,
        #[command(flatten)]
        terms: StopTerms,
    },
    /// Deny all requests
    All(StopTerms),
    /// List the stops in force
    #[command(alias = "show")]
    List {
        /// Only those whose grant, tool or server contains this, or matches it if it has `*`
        filter: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
struct NamedPerson {
    /// The person's subject, name or address
    person: String,
    /// Do not ask whether a name has led to the right person
    #[arg(long)]
    yes: bool,
}

impl NamedPerson {
    fn subject(self, gateway: &Gateway) -> anyhow::Result<String> {
        let named = super::auth::person_by_name(gateway, &self.person, self.yes)?;
        Ok(named.map_or(self.person, |person| person.subject))
    }
}

#[derive(Debug, clap::Args)]
struct StopTerms {
    /// Why, for agents, other operators and the audit trail
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// End the stop after this time, e.g. 15m or 1h [default: when it is resumed]
    #[arg(long = "for", value_name = "DURATION")]
    lasts: Option<HumanDuration>,
    /// End the calls and streams that are running too
    #[arg(long)]
    cut: bool,
}

/// Arguments of `tollgate resume`.
#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    gateway: Gateway,
    #[command(subcommand)]
    command: ResumeCommand,
}

#[derive(Debug, clap::Subcommand)]
enum ResumeCommand {
    /// End the stop of a grant
    Grant {
        /// The grant's id
        id: String,
    },
    /// End the stop of a person
    Person(NamedPerson),
    /// End a stop of tools
    Tool {
        /// As it was stopped
        #[arg(value_name = "SERVER/GLOB")]
        tools: String,
    },
    /// End the stop of a server
    Server {
        /// The server's name
        name: String,
    },
    /// End the stop of all requests; other stops stay
    All,
}

/// Runs `tollgate stop`.
pub fn stop(args: StopArgs) -> anyhow::Result<ExitCode> {
    let (scope, target, terms) = match args.command {
        Some(StopCommand::Grant { id, terms }) => (StopScope::Grant, id, terms),
        Some(StopCommand::Person { person, terms }) => {
            (StopScope::Person, person.subject(&args.gateway)?, terms)
        }
        Some(StopCommand::Tool { tools, terms }) => (StopScope::Tool, tools, terms),
        Some(StopCommand::Server { name, terms }) => (StopScope::Server, name, terms),
        Some(StopCommand::All(terms)) => (StopScope::All, String::new(), terms),
        Some(StopCommand::List { filter }) => return list(&args.gateway, filter.as_deref()),
        None => return list(&args.gateway, None),
    };
    let lasts = terms.lasts.map(|lasts| format!(" for {lasts}"));
    let running = if terms.cut {
        "running calls are cut, and their servers are asked to cancel them and their tasks"
    } else {
        "running calls go on (--cut ends them)"
    };
    let (what, lasts) = (what(scope, &target), lasts.unwrap_or_default());
    let request = PutStop {
        scope,
        target,
        reason: terms.reason,
        for_ms: (terms.lasts).map(|lasts| u64::try_from(lasts.0.as_millis()).unwrap_or(u64::MAX)),
        cut: terms.cut,
    };
    let confirmed = args.gateway.show(&request, |confirmed| {
        format!(
            "stopped {what}{lasts}; {running}\n{}",
            nodes_text(confirmed)
        )
    })?;
    Ok(exit_code(&confirmed))
}

/// Runs `tollgate resume`.
pub fn resume(args: ResumeArgs) -> anyhow::Result<ExitCode> {
    let (scope, target) = match args.command {
        ResumeCommand::Grant { id } => (StopScope::Grant, id),
        ResumeCommand::Person(person) => (StopScope::Person, person.subject(&args.gateway)?),
        ResumeCommand::Tool { tools } => (StopScope::Tool, tools),
        ResumeCommand::Server { name } => (StopScope::Server, name),
        ResumeCommand::All => (StopScope::All, String::new()),
    };
    let what = what(scope, &target);
    let confirmed = args.gateway.show(&Resume { scope, target }, |confirmed| {
        let others = args.gateway.call(&GetStops {}).unwrap_or_default().stops;
        let others = match others.len() {
            0 => String::new(),
            count => format!("other stops in force: {count}; `tollgate stop list` shows them\n"),
        };
        format!("resumed {what}\n{}{others}", nodes_text(confirmed))
    })?;
    Ok(exit_code(&confirmed))
}

fn exit_code(confirmed: &Confirmed) -> ExitCode {
    ExitCode::from(u8::from(!confirmed.unheard.is_empty()))
}

/// As `stop` and `resume` take it.
fn what(scope: StopScope, target: &str) -> String {
    plain(&match scope {
        StopScope::Grant => format!("grant {target}"),
        StopScope::Person => format!("person {target}"),
        StopScope::Tool => format!("tool {target}"),
        StopScope::Server => format!("server {target}"),
        StopScope::All => "all".to_owned(),
    })
}

pub(super) fn nodes_text(nodes: &Confirmed) -> String {
    let mut lines = Vec::new();
    if let Some(named) = nodes.confirmed.chunks(NAMED_MAX).next() {
        lines.push(match nodes.confirmed.len() - named.len() {
            0 => format!("confirmed by {}", named.join(", ")),
            more => format!("confirmed by {} and {more} more", named.join(", ")),
        });
    }
    let unheard = nodes.unheard.iter();
    lines.extend(unheard.map(|one| format!("NOT CONFIRMED by {}: {}", one.node, one.why)));
    if !nodes.unheard.is_empty() {
        lines.push(
            "The change is stored, and a node of this release follows it once it hears the leader."
                .to_owned(),
        );
    }
    lines.extend(
        nodes
            .remarks
            .iter()
            .map(|remark| format!("warning: {remark}")),
    );
    lines.iter().map(|line| plain(line) + "\n").collect()
}

fn list(gateway: &Gateway, filter: Option<&str>) -> anyhow::Result<ExitCode> {
    let mut all = gateway.call(&GetStops {})?;
    let unmatched = super::filter::narrow(&mut all.stops, filter, |stop| [stop.target.clone()]);
    gateway.print(&all, |all| unmatched.unwrap_or_else(|| list_text(all)))?;
    let control = gateway
        .call(&GetStatus {})
        .ok()
        .and_then(|status| status.control);
    if control.is_some_and(|own| own.age_ms.is_none_or(|ms| ms > own.age_ms_max)) {
        remark!("No leader of the cluster has replied to this node lately: this may be old.");
    }
    Ok(ExitCode::SUCCESS)
}

fn list_text(all: &Stops) -> String {
    if all.stops.is_empty() {
        return "nothing is stopped\n".to_owned();
    }
    let rows = all.stops.iter().map(|stop| {
        [
            what(stop.scope, &stop.target),
            stop.since.clone(),
            stop.until.clone().unwrap_or_else(|| "it is resumed".into()),
            if stop.cut { "yes" } else { "no" }.into(),
            stop.by.clone(),
            stop.reason.clone(),
        ]
    });
    table(
        &["STOPPED", "SINCE", "UNTIL", "CUT", "BY", "REASON"],
        &[],
        rows,
    )
}

/// The lines of `tollgate status`.
pub(super) fn status_text(stops: &[Stop]) -> String {
    let line = |stop: &Stop| {
        let until = stop.until.as_ref().map(|until| format!(" until {until}"));
        let (what, until) = (what(stop.scope, &stop.target), until.unwrap_or_default());
        plain(&format!(
            "STOPPED   {what}{until}, by {}: {}",
            stop.by, stop.reason
        )) + "\n"
    };
    let named: String = stops.iter().take(NAMED_MAX).map(line).collect();
    match stops.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named}          and {more} more: `tollgate stop list` shows them\n"),
    }
}
