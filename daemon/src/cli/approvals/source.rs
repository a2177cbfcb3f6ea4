//! Where `tollgate approvals` finds calls that wait: at a gateway, and in the state directories of the user's wraps.

use super::details;
use crate::cli::status::Gateway;
use anyhow::{anyhow, ensure};
use daemon_base::remark;
use daemon_laptop::protect::{
    overview,
    wraps::directory::{self, all_pages},
};
use proto::admin::approvals::{AnswerApproval, Approval, Approvals, GetApproval};
use proto_ledger::approval::ApprovalId;
use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    sync::Once,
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
        directory::all()
    }

    pub(super) fn list(&self, closed: bool) -> anyhow::Result<Approvals> {
        let directories = self.directories();
        let mut lists = Vec::new();
        for directory in &directories {
            let listed = directory::list(directory, closed);
            match listed {
                Err(error) if self.state.is_none() => {
                    remark!("warning: {}: {error:#}", directory.display())
                }
                listed => lists.push(listed?),
            }
        }
        if self.state.is_none() && !self.gateway.reads_protected() {
            let is_protecting = !self.gateway.is_named() && overview::is_in_use();
            let has_wraps = is_protecting || !directories.is_empty();
            // The calls of wraps must be answered also while a gateway is stopped.
            if has_wraps && !self.gateway.has_socket() {
                static SAID: Once = Once::new();
                SAID.call_once(|| {
                    remark!("No gateway runs, so these are the calls of your wraps.")
                });
            } else {
                match all_pages(closed, |request| self.gateway.call(&request)) {
                    Err(error) if has_wraps && self.gateway.socket().is_err() => {
                        remark!("warning: these are only the calls of your wraps: {error:#}")
                    }
                    listed => lists.push(listed?),
                }
            }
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
            |directory: &PathBuf| self.state.is_some() || directory::get(directory, id).is_ok();
        let found = self.directories().into_iter().find(has_it);
        ensure!(
            found.is_some() || !self.gateway.reads_protected(),
            "there is no approval {id}: `tollgate approvals` lists those that wait"
        );
        Ok(found.map(|directory| (directory, id)))
    }

    pub(super) fn get(&self, id: String) -> anyhow::Result<Approval> {
        match self.directory_of(&id)? {
            Some((directory, id)) => directory::get(&directory, id),
            None => self.gateway.call(&GetApproval { id }),
        }
    }

    pub(super) fn answer(&self, id: String, yes: bool, note: String) -> anyhow::Result<Approval> {
        let Some((directory, id)) = self.directory_of(&id)? else {
            return self.gateway.call(&AnswerApproval { id, yes, note });
        };
        if yes {
            confirm(&directory::get(&directory, id)?)?;
        }
        directory::answer(&directory, id, yes, &note)
    }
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
