//! `tollgate server settle` and `tollgate server settled`

use crate::cli::{
    status::Gateway,
    table::table,
    tools::{arguments, list_by_gateway},
};
use anyhow::{Context as _, Error, ensure};
use daemon_base::clock;
use daemon_core::state::pins::PinStore;
use daemon_laptop::protect::wraps::{all_states, answers::WrapAnswers, block_on};
use proto::{
    admin::pins::{GetSettled, SettleTool, Settlement, UnsettleTool},
    printable,
};
use serde_json::json;
use std::{
    fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

const NOT_FOUND: &str = "nothing was settled, because no doubted tool with this name and digest \
    was found; if the server shows that definition only to some callers, add --unlisted";

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The answer holds until the definition changes. Calls with a harmful value still wait.
An approval that a doubt has caused shows the whole command.

Examples:
  tollgate server settle browser click
  tollgate server settle browser click --digest 5f0c1a9e2b7d4c835f0c1a9e2b7d4c83
  tollgate server settle browser click --undo"
)]
pub(super) struct Settle {
    /// A server of the gateway; with --state, the id that an approval or `server settled` shows
    server: String,
    /// The server's own name of the tool
    tool: String,
    /// Settle the definition with this digest, without showing it first
    #[arg(long, value_name = "DIGEST")]
    digest: Option<String>,
    /// Store the answer without looking for its definition, which only some callers may see
    #[arg(long, requires = "digest")]
    unlisted: bool,
    /// Take back the answers for this tool
    #[arg(long, conflicts_with = "digest")]
    undo: bool,
    /// The state directory of `tollgate wrap`, instead of a gateway
    #[arg(long, value_name = "DIR", conflicts_with_all = ["socket", "config"])]
    state: Option<PathBuf>,
    #[command(flatten)]
    gateway: Gateway,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tollgate server settled browser
  tollgate server settled")]
pub(super) struct Settled {
    /// A server of the gateway [default: the servers of your own wraps]
    server: Option<String>,
    /// The state directory of one `tollgate wrap`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["socket", "config", "server"])]
    state: Option<PathBuf>,
    #[command(flatten)]
    gateway: Gateway,
}

pub(super) fn settle(args: &Settle) -> anyhow::Result<ExitCode> {
    match &args.state {
        Some(directory) => args.in_directory(directory)?,
        None => args.at_gateway()?,
    }
    let state = if args.undo {
        "is in doubt again"
    } else if args.unlisted {
        "is settled wherever its definition has this digest, which was not checked"
    } else {
        "is settled for this definition"
    };
    args.gateway.print(&json!({ "settled": !args.undo }), |_| {
        format!("{} {state}\n", printable::line(&args.tool))
    })?;
    Ok(ExitCode::SUCCESS)
}

impl Settle {
    fn at_gateway(&self) -> anyhow::Result<()> {
        let server = self.server.clone();
        let tool = self.tool.clone();
        if self.undo {
            return self.gateway.call(&UnsettleTool { server, tool }).map(drop);
        }
        let digest = self
            .digest
            .clone()
            .map_or_else(|| self.shown_digest(), Ok)?;
        if self.digest.is_some() && !self.unlisted {
            let tools = list_by_gateway(&self.gateway, &self.server).context(NOT_FOUND)?;
            let mut named = tools.iter().filter(|(listed, _)| listed.name == tool);
            ensure!(
                named.any(|(_, guess)| guess.digest.as_deref() == Some(&digest)),
                NOT_FOUND
            );
        }
        self.gateway
            .call(&SettleTool {
                server,
                tool,
                digest,
            })
            .map(drop)
    }

    /// Shows the definition that the gateway lists, and returns its digest if the person agrees.
    fn shown_digest(&self) -> anyhow::Result<String> {
        let mut tools = list_by_gateway(&self.gateway, &self.server)?.into_iter();
        let found = tools.find(|(tool, _)| tool.name == self.tool);
        let (tool, guess) = found.with_context(|| {
            format!(
                "the server has no such tool: see `tollgate tools {}`",
                self.server
            )
        })?;
        let digest = guess.digest.context(
            "there is no doubt about this tool: correct a guess with `risk` in its policy",
        )?;
        let description = tool.description.as_deref().unwrap_or_default();
        let shown = format!("{}({})\n{description}\n", tool.name, arguments(&tool));
        eprint!("{}", printable::lines(&shown));
        self.confirm(&format!(
            "only what was shown can be settled: run this in a terminal, or add --digest {digest}"
        ))?;
        Ok(digest.to_string())
    }

    fn in_directory(&self, directory: &Path) -> anyhow::Result<()> {
        let id = &self.server;
        ensure!(
            directory.is_dir(),
            "{} is no directory",
            directory.display()
        );
        ensure!(
            id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit()),
            "with --state, SERVER is the id that an approval or `tollgate server settled` shows"
        );
        let answers = WrapAnswers::open(directory, PinStore::by_fingerprint(directory, id, id))?;
        if self.undo {
            return answers.unsettle(&self.tool);
        }
        let digest = self
            .digest
            .as_ref()
            .context("add the --digest that `tollgate approvals` shows for the call")?;
        let answer =
            Settlement::new(&self.tool, digest, clock::now().unix_ms).map_err(Error::msg)?;
        ensure!(self.unlisted || answers.has_form(&answer)?, NOT_FOUND);
        // An agent with a shell could otherwise answer for its own tools.
        self.confirm("a person settles a tool of `tollgate wrap`: run this in a terminal")?;
        answers.settle(answer)
    }

    fn confirm(&self, without_terminal: &str) -> anyhow::Result<()> {
        ensure!(io::stdin().is_terminal(), "{without_terminal}");
        eprint!("Is {} harmless? [y/N] ", printable::line(&self.tool));
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        ensure!(
            ["y", "yes"].contains(&&*line.trim().to_lowercase()),
            "nothing was settled"
        );
        Ok(())
    }
}

pub(super) fn list(args: &Settled) -> anyhow::Result<ExitCode> {
    let mut keys = vec!["server", "tool", "digest", "time"];
    let mut rows = Vec::new();
    if let Some(server) = &args.server {
        let request = GetSettled {
            server: server.clone(),
        };
        let settled = args.gateway.call(&request)?.settled.into_iter();
        rows.extend(settled.map(|own| vec![server.clone(), own.tool, own.digest, own.time]));
    } else {
        ensure!(
            args.state.is_some() || !args.gateway.is_named(),
            "name one of the gateway's servers"
        );
        keys.push("state");
        for directory in args.directories()? {
            for store in PinStore::all_in_directory(&directory)? {
                let (document, _) = block_on(store.read(""))?.map_err(Error::msg)?;
                let id = store.fingerprint().unwrap_or_default();
                let state = directory.display().to_string();
                let settled = document.settled().iter().cloned();
                rows.extend(
                    settled.map(|own| {
                        vec![id.to_owned(), own.tool, own.digest, own.time, state.clone()]
                    }),
                );
            }
        }
    }
    let objects = rows
        .iter()
        .map(|row| serde_json::Value::from_iter(keys.iter().copied().zip(row.clone())));
    args.gateway
        .print(&json!({ "settled": Vec::from_iter(objects) }), |_| {
            if rows.is_empty() {
                return "no tool is settled\n".to_owned();
            }
            let heading = ["SERVER", "TOOL", "DIGEST", "SINCE", "STATE"];
            table(&heading[..keys.len()], &[], rows.iter().cloned())
        })?;
    Ok(ExitCode::SUCCESS)
}

impl Settled {
    /// The state directories that have pins: the named one, or else the default ones.
    fn directories(&self) -> anyhow::Result<Vec<PathBuf>> {
        let mut all = Vec::from_iter(self.state.clone());
        if let Some(named) = &self.state {
            ensure!(named.is_dir(), "{} is no directory", named.display());
        } else {
            let entries = all_states().into_iter().flat_map(fs::read_dir).flatten();
            all.extend(entries.flatten().map(|entry| entry.path()));
        }
        all.retain(|directory| directory.join("pins").is_dir());
        all.sort();
        Ok(all)
    }
}
