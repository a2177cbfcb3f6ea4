//! Where `tollgate approvals` finds calls that wait: at a gateway, and in the state directories of the user's wraps.

use super::details;
use crate::{
    approvals::ApprovalStore,
    cli::{status::Gateway, wrap::all_states},
};
use anyhow::{Context as _, anyhow, ensure};
use proto::{
    admin::approvals::{AnswerApproval, Approval, Approvals, GetApproval, GetApprovals},
    approval::ApprovalId,
    grant::TokenHash,
};
use std::{
    fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

#[derive(Debug, clap::Args)]
pub(super) struct Source {
    #[command(flatten)]
    pub(super) gateway: Gateway,
    /// The state directory of `tollgate wrap`, instead of a gateway
    #[arg(long, global = true, value_name = "DIR", conflicts_with_all = ["socket", "config"])]
    state: Option<PathBuf>,
}

impl Source {
    /// The state directories to look in: the one that is named, or all default ones unless a gateway is named.
    fn directories(&self) -> Vec<PathBuf> {
        if self.state.is_some() || self.gateway.is_named() {
            return Vec::from_iter(self.state.clone());
        }
        let paths = all_states()
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        paths
            .filter(|path| path.join("approvals.json").exists())
            .collect()
    }

    pub(super) fn list(&self, closed: bool) -> anyhow::Result<Approvals> {
        let directories = self.directories();
        let mut lists = Vec::new();
        for directory in &directories {
            let listed = all_pages(closed, |request| {
                let page = with_store(directory, async |store| {
                    Ok(store.read(request.query()).await?)
                })?;
                Ok(Approvals::new(&page, true))
            });
            match listed {
                Err(error) if self.state.is_none() => {
                    remark!("warning: {}: {error:#}", directory.display())
                }
                listed => lists.push(listed?),
            }
        }
        // Somebody who only has wraps runs no gateway.
        if self.state.is_none() && (directories.is_empty() || self.gateway.has_socket()) {
            lists.push(all_pages(closed, |request| self.gateway.call(&request))?);
        }
        Ok(Approvals {
            total: lists.iter().map(|list| list.total).sum(),
            open: lists.iter().map(|list| list.open).sum(),
            approvals: lists.into_iter().flat_map(|list| list.approvals).collect(),
        })
    }

    /// The directory that has this approval; `None`: it is the gateway's.
    fn directory_of(&self, id: &str) -> anyhow::Result<Option<(PathBuf, ApprovalId)>> {
        let id = id.parse().map_err(|why: &str| anyhow!(why))?;
        let has_it =
            |directory: &PathBuf| self.state.is_some() || in_directory(directory, id).is_ok();
        Ok(self
            .directories()
            .into_iter()
            .find(has_it)
            .map(|directory| (directory, id)))
    }

    pub(super) fn get(&self, id: String) -> anyhow::Result<Approval> {
        match self.directory_of(&id)? {
            Some((directory, id)) => in_directory(&directory, id),
            None => self.gateway.call(&GetApproval { id }),
        }
    }

    pub(super) fn answer(&self, id: String, yes: bool, note: String) -> anyhow::Result<Approval> {
        let Some((directory, id)) = self.directory_of(&id)? else {
            return self.gateway.call(&AnswerApproval { id, yes, note });
        };
        if yes {
            confirm(&in_directory(&directory, id)?)?;
        }
        let user = ["USER", "LOGNAME"]
            .map(std::env::var)
            .into_iter()
            .flatten()
            .next();
        let by = user.unwrap_or_else(|| format!("uid:{}", rustix::process::getuid().as_raw()));
        let answered = with_store(&directory, async |store| {
            store.answer(id, &by, yes, &note).await.context(id)
        })?;
        let answered = Approval::new(&answered, true);
        ensure!(
            answered.state != "used",
            "{id}: it is used: the call is on its way or has run. If it cannot be sent, your refusal holds"
        );
        Ok(answered)
    }
}

fn all_pages(
    closed: bool,
    page: impl Fn(GetApprovals) -> anyhow::Result<Approvals>,
) -> anyhow::Result<Approvals> {
    let page = |skip: usize| {
        page(GetApprovals {
            closed,
            skip: skip as u32,
            limit: None,
        })
    };
    let mut all = page(0)?;
    while all.approvals.len() < all.total as usize {
        let next = page(all.approvals.len())?;
        if next.approvals.is_empty() {
            break;
        }
        all.approvals.extend(next.approvals);
    }
    Ok(all)
}

/// One approval of a wrap, with its whole arguments if they are there.
fn in_directory(directory: &Path, id: ApprovalId) -> anyhow::Result<Approval> {
    with_store(directory, async |store| {
        let found = store.get(id).await.context(id)?;
        let mut shown = Approval::new(&found, true);
        let whole = found.details.terms.and_then(|terms| terms.whole_arguments);
        if let Some(whole) = whole.and_then(|whole| store.arguments(TokenHash(whole.sha256))) {
            (shown.arguments, shown.is_excerpt) = (Some(whole.to_string()), false);
        }
        Ok(shown)
    })
}

fn with_store<T>(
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
        !approval.is_excerpt,
        "its arguments cannot be read whole, so it cannot be approved: they come back when the agent repeats its call"
    );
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
