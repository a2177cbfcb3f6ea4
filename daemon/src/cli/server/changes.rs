//! `tollgate server diff` and `tollgate server accept`

use crate::cli::status::Gateway;
use anyhow::{Context as _, anyhow, bail, ensure};
use daemon_api::changed_definition::{comparison, set_digest};
use daemon_core::state::pins::{PinStore, Pins};
use daemon_laptop::protect::wraps::block_on;
use proto::{
    admin::pins::{AcceptChanges, ChangedDefinition, Changes, GetChanges},
    printable,
};
use proto_ledger::id::ServerName;
use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::ExitCode,
};

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate server diff github
  tollgate server diff github create_issue")]
pub(super) struct Diff {
    /// A server of the gateway
    #[arg(required_unless_present = "state")]
    server: Option<String>,
    /// Only this tool or prompt, or `instructions`
    name: Option<String>,
    /// The state directory of `tollgate wrap`, instead of a gateway; a name is then that of a tool
    #[arg(long, value_name = "DIR", conflicts_with_all = ["socket", "config", "name"])]
    state: Option<PathBuf>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate server accept github
  tollgate server accept github create_issue
  tollgate server accept github --digest 5f0c1a9e2b7d4c835f0c1a9e2b7d4c83")]
pub(super) struct Accept {
    #[command(flatten)]
    changes: Diff,
    /// Accept without a question, if the changes still are those for which `diff` printed this
    /// digest; a form's own digest accepts only that form
    #[arg(long, value_name = "DIGEST")]
    digest: Option<String>,
}

impl Diff {
    /// The changes that are asked for, each server's with its store if that is a directory.
    fn read(&self) -> anyhow::Result<Vec<(Changes, Option<PinStore>)>> {
        let mut all = Vec::new();
        if let Some(directory) = &self.state {
            for store in PinStore::all_in_directory(directory)
                .with_context(|| format!("{} has no pins", directory.display()))?
            {
                let (document, _) = block_on(store.read(""))?.map_err(|why| anyhow!(why))?;
                all.push((
                    Changes {
                        changes: document.changes(),
                        server: document.server,
                        pin: String::new(),
                        pinned: true,
                    },
                    Some(store),
                ));
            }
        } else if let Some(server) = self.server.clone() {
            all.push((self.gateway.call(&GetChanges { server })?, None));
        }
        if let Some(name) = self.name() {
            let is_named = |change: &ChangedDefinition| {
                change.name == name || change.name.is_empty() && name == change.kind.key()
            };
            all.iter_mut()
                .for_each(|(server, _)| server.changes.retain(is_named));
        }
        Ok(all)
    }

    fn name(&self) -> Option<&str> {
        self.state
            .as_ref()
            .map_or(&self.name, |_| &self.server)
            .as_deref()
    }

    /// The words of the command line that choose these changes.
    fn words(&self) -> String {
        let state = self
            .state
            .iter()
            .flat_map(|state| ["--state".to_owned(), state.display().to_string()]);
        let words: Vec<String> = self
            .server
            .iter()
            .chain(&self.name)
            .cloned()
            .chain(state)
            .map(|word| daemon_base::sys::programs::shell_word(&word))
            .collect();
        words.join(" ")
    }
}

/// A change that the server has taken back is shown and accepted only if it is asked for by its name.
fn chosen<'c>(
    changes: &'c Changes,
    name: Option<&str>,
) -> impl Iterator<Item = &'c ChangedDefinition> {
    let is_named = name.is_some();
    changes
        .changes
        .iter()
        .filter(move |change| change.current || is_named && !has_another_form(changes, change))
}

/// Whether the server lists another changed form of the same definition. Whoever accepts a
/// correction does not mean the form that it has replaced.
fn has_another_form(changes: &Changes, change: &ChangedDefinition) -> bool {
    let mut current = changes.changes.iter().filter(|other| other.current);
    current.any(|other| {
        (other.kind, &other.name) == (change.kind, &change.name) && other.digest != change.digest
    })
}

fn text(changes: &Changes, name: Option<&str>) -> String {
    let mut out = String::new();
    for change in chosen(changes, name) {
        let compared = comparison(change);
        out += &format!(
            "{} of {}\n",
            compared.heading,
            printable::line(&changes.server)
        );
        compared
            .lines
            .iter()
            .for_each(|(sign, line)| out += &format!("{sign} {line}\n"));
        if has_another_form(changes, change) {
            out += &format!(
                "this is one of several forms; to accept it alone, use its own digest: {}\n",
                printable::line(&change.digest)
            );
        }
        out.push('\n');
    }
    let withdrawn: Vec<_> = changes
        .changes
        .iter()
        .filter(|change| !change.current && name.is_none() && !has_another_form(changes, change))
        .map(|change| &*change.name)
        .collect();
    if !withdrawn.is_empty() {
        out += &format!(
            "changes that the server has taken back, which you can see by their names: {}\n",
            printable::line(&withdrawn.join(", "))
        );
    }
    out
}

pub(super) fn diff(args: &Diff) -> anyhow::Result<ExitCode> {
    let all: Vec<Changes> = args
        .read()?
        .into_iter()
        .map(|(changes, _)| changes)
        .collect();
    let shown = |_: &_| {
        let mut out: String = all
            .iter()
            .map(|changes| text(changes, args.name()))
            .collect();
        let chosen: Vec<_> = all
            .iter()
            .flat_map(|changes| chosen(changes, args.name()))
            .collect();
        out += &match all.first() {
            Some(first) if first.pin == "off" && chosen.is_empty() => {
                "this server has `pin: off`, so its definitions are not compared\n".to_owned()
            }
            Some(first) if !first.pinned => {
                "no list of this server has passed yet; the first one is pinned\n".to_owned()
            }
            _ if chosen.is_empty() && args.name().is_some() => "no definition of this name waits to be accepted; without a name, all that wait are shown\n".to_owned(),
_ if chosen.is_empty() => "no definition waits to be accepted\n".to_owned(),
            _ => format!(
                "to accept exactly these: tollgate server accept {} --digest {}\n",
                printable::line(&args.words()),
                set_digest(chosen)
            ),
        };
        out
    };
    let json = match &all[..] {
        [one] if args.state.is_none() => serde_json::to_value(one)?,
        _ => serde_json::to_value(&all)?,
    };
    args.gateway.print(&json, shown)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn accept(args: &Accept) -> anyhow::Result<ExitCode> {
    let (source, name) = (&args.changes, args.changes.name());
    let mut all = source.read()?;
    let is_meant = |change: &ChangedDefinition| args.digest.as_ref() == Some(&change.digest);
    let is_one_form = all
        .iter()
        .any(|(changes, _)| chosen(changes, name).any(is_meant));
    if is_one_form {
        for (changes, _) in &mut all {
            changes.changes.retain(is_meant);
        }
    }
    let every: Vec<_> = all
        .iter()
        .flat_map(|(changes, _)| chosen(changes, name))
        .collect();
    let (count, words) = (every.len(), source.words());
    ensure!(
        count > 0,
        "no such definition waits to be accepted: see `tollgate server diff {words}`"
    );
    // An agent with a shell could otherwise accept what its own server has changed.
    ensure!(
        source.state.is_none() || io::stdin().is_terminal(),
        "a person accepts the definitions of a server of `tollgate wrap`: run this in a terminal"
    );
    match &args.digest {
        Some(digest) => ensure!(
            is_one_form || *digest == set_digest(every),
            "nothing was accepted, because the changes are not those of this digest: see `tollgate server diff {words}`"
        ),
        None if io::stdin().is_terminal() => {
            all.iter()
                .for_each(|(changes, _)| eprint!("{}", text(changes, name)));
            eprint!(
                "Accept {}? [y/N] ",
                if count == 1 {
                    "this".to_owned()
                } else {
                    format!("these {count}")
                }
            );
            let mut line = String::new();
            io::stdin().read_line(&mut line)?;
            ensure!(
                ["y", "yes"].contains(&&*line.trim().to_lowercase()),
                "nothing was accepted"
            );
        }
        None => bail!(
            "only what was shown can be accepted: run this in a terminal, or add the --digest that `tollgate server diff {words}` prints"
        ),
    }
    for (changes, store) in all {
        let digests: Vec<String> = chosen(&changes, name)
            .map(|change| change.digest.clone())
            .collect();
        match store {
            _ if digests.is_empty() => {}
            Some(store) => {
                let unknown = block_on(
                    Pins::new(store)
                        .accept(&ServerName::new(daemon_base::view::WRAP_NAME), digests),
                )?
                .map_err(|why| anyhow!(why))?;
                ensure!(
                    unknown.is_empty(),
                    "the definitions of {} have changed again, and were not accepted",
                    changes.server
                );
            }
            None => drop(source.gateway.call_with(
                &AcceptChanges {
                    server: changes.server,
                },
                digests.join(" ").into(),
            )?),
        }
    }
    source
        .gateway
        .print(&serde_json::json!({ "accepted": count }), |_| {
            format!("accepted {count}\n")
        })?;
    Ok(ExitCode::SUCCESS)
}
