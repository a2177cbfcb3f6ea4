//! `tollgate marks`

use super::{status::Gateway, table::table};
use anyhow::{Context as _, anyhow, ensure};
use daemon_core::state::marks::MarkStore;
use daemon_laptop::protect::wraps::{block_on, default_states};
use proto::admin::marks::{ClearMarks, GetMarks, MarkList};
use proto_ledger::marks::PRESUMED;
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

pub const EXAMPLES: &str = "Examples:
  tollgate marks
  tollgate marks clear support-agent
  tollgate marks clear ana@example.com
  tollgate marks clear --wrap";

/// Arguments of `tollgate marks`.
#[derive(Debug, clap::Args)]
pub struct MarksArgs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    gateway: Gateway,
    /// The marks that your own `tollgate wrap`s share, instead of a gateway's
    #[arg(long, global = true, conflicts_with_all = ["socket", "config"])]
    wrap: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// List the marks that callers have, each with the call that set it (the default)
    #[command(alias = "show")]
    List {
        /// Only those of this grant or person; `*` stands for any characters
        caller: Option<String>,
    },
    /// Clear a caller's marks on every node. Do this only once its agent has forgotten what it read
    Clear {
        /// A grant's id, a client's name, or a person's subject, name or address
        #[arg(required_unless_present_any = ["all", "wrap"])]
        caller: Option<String>,
        /// Clear everybody's marks, and end the time after a restore in which everybody counts as marked
        #[arg(long, conflicts_with = "caller")]
        all: bool,
        /// Do not ask whether a name has led to the right person
        #[arg(long)]
        yes: bool,
    },
}

/// A caller who has marks under this very name wins over a person who is called so.
fn marked_caller(gateway: &Gateway, name: String, is_confirmed: bool) -> anyhow::Result<String> {
    let caller = Some(name.clone());
    if !gateway.call(&GetMarks { caller })?.marks.is_empty() {
        return Ok(name);
    }
    let person = super::auth::person_by_name(gateway, &name, is_confirmed)?;
    Ok(person.map_or(name, |person| person.subject))
}

pub fn run(mut args: MarksArgs) -> anyhow::Result<ExitCode> {
    args.wrap |= !daemon_base::sys::HAS_GATEWAY && !args.gateway.is_named();
    let own = || {
        default_states()
            .map(|directory| MarkStore::in_directory(&directory))
            .context("there is no home directory")
    };
    let (caller, all) = match args.command.unwrap_or(Command::List { caller: None }) {
        Command::Clear {
            caller: Some(name),
            yes,
            ..
        } if !args.wrap => (Some(marked_caller(&args.gateway, name, yes)?), false),
        Command::Clear { caller, all, .. } => (caller, all),
        Command::List { caller } => {
            let is_filtered = caller.is_some();
            let pattern = caller.clone().filter(|caller| caller.contains('*'));
            let caller = caller.filter(|_| pattern.is_none());
            let mut list = match args.wrap {
                true => block_on(own()?.list(caller.as_deref(), 0))?.map_err(|why| anyhow!(why))?,
                false => {
                    let caller = caller.map(|name| marked_caller(&args.gateway, name, true));
                    args.gateway.call(&GetMarks {
                        caller: caller.transpose()?,
                    })?
                }
            };
            list.marks.retain(|mark| {
                super::filter::matches(pattern.as_deref(), [&*mark.caller, &mark.who])
            });
            let is_unmatched = is_filtered
                && list.marks.is_empty()
                && list.complete
                && list.everybody_until.is_none();
            args.gateway.print(&list, |list| {
                if is_unmatched {
                    "no caller of this name has a mark\n".into()
                } else {
                    text(list)
                }
            })?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    let left = match args.wrap {
        true => {
            // An agent with a shell could otherwise clear its own marks.
            ensure!(
                io::stdin().is_terminal(),
                "a person clears the marks of `tollgate wrap`: run this in a terminal"
            );
            block_on(own()?.clear_named(None, 0))?
                .map_err(|why| anyhow!(why))?
                .unwrap_or_default()
        }
        false => args.gateway.call(&ClearMarks { caller, all })?,
    };
    let is_clear = left.marks.is_empty() && left.everybody_until.is_none();
    args.gateway.print(&left, |left| match (is_clear, left.marks.is_empty()) {
        (true, _) => "cleared\n".to_owned(),
        (false, true) => format!("its own marks are cleared, but {}", text(left)),
        (false, false) => format!("not cleared: a call has set these again meanwhile; `tollgate stop grant` holds an agent still\n{}", text(left)),
    })?;
    Ok(if is_clear {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    })
}

fn text(list: &MarkList) -> String {
    let mut out = String::new();
    if let Some(until) = &list.everybody_until {
        out += &format!(
            "every caller counts as marked until {until}, because a backup was restored; `tollgate marks clear --all` ends that\n"
        );
    }
    if list.marks.is_empty() {
        return if out.is_empty() {
            "no caller has a mark\n".to_owned()
        } else {
            out
        };
    }
    let rows = list.marks.iter().map(|mark| {
        vec![
            mark.title(),
            mark.mark.clone(),
            match &*mark.mark {
                PRESUMED => "a restore".to_owned(),
                _ => format!("{}/{}", mark.server, mark.target),
            },
            mark.since.clone(),
            mark.until.clone(),
            mark.request.clone(),
        ]
    });
    out += &table(
        &["CALLER", "MARK", "SET BY", "SINCE", "UNTIL", "REQUEST"],
        &[],
        rows,
    );
    if list.marks.iter().any(|mark| mark.mark == PRESUMED) {
        out += &format!(
            "`{PRESUMED}` stands for every mark, since a backup lacks the later ones; `tollgate marks clear CALLER` or `--all` ends it\n"
        );
    }
    if !list.complete {
        out += "more callers have marks: name one\n";
    }
    out
}
