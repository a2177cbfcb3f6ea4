//! The approvals in the state directories of a user's wraps.

use crate::protect::{ProtectedServer, wraps::all_states};
use anyhow::{Context as _, ensure};
use daemon_core::rules::approvals::ApprovalStore;
use proto::{
    admin::approvals::{Approval, Approvals, GetApprovals},
    grant::TokenHash,
};
use proto_ledger::approval::ApprovalId;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The default directories that have approvals.
pub fn all() -> Vec<PathBuf> {
    let entries = all_states().into_iter().flat_map(fs::read_dir).flatten();
    let paths = entries.flatten().map(|entry| entry.path());
    paths
        .filter(|path| path.join("approvals.json").exists())
        .collect()
}

pub fn list(directory: &Path, closed: bool) -> anyhow::Result<Approvals> {
    all_pages(closed, |request| {
        let page = with_store(directory, async |store| {
            Ok(store.read(request.query()).await?)
        })?;
        let mut page = Approvals::new(&page, true);
        ProtectedServer::name_approvals(directory, &mut page.approvals);
        Ok(page)
    })
}

pub fn answer(directory: &Path, id: ApprovalId, yes: bool, note: &str) -> anyhow::Result<Approval> {
    let by = user_name();
    let answered = with_store(directory, async |store| {
        store.answer(id, &by, yes, note).await.context(id)
    })?;
    let answered = shown(directory, &answered);
    ensure!(
        answered.state != "used",
        "{id}: it is used: the call is on its way or has run. If it cannot be sent, your refusal holds"
    );
    Ok(answered)
}

/// The name under which this user's answers are recorded.
pub(crate) fn user_name() -> String {
    let names = ["USER", "LOGNAME", "USERNAME"].map(std::env::var);
    names
        .into_iter()
        .flatten()
        .next()
        .unwrap_or_else(cluster_platform::sys::own_user_label)
}

fn shown(directory: &Path, stored: &proto_ledger::approval::Approval) -> Approval {
    let mut shown = Approval::new(stored, true);
    ProtectedServer::name_approvals(directory, std::slice::from_mut(&mut shown));
    shown
}

pub fn all_pages(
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
pub fn get(directory: &Path, id: ApprovalId) -> anyhow::Result<Approval> {
    with_store(directory, async |store| {
        let found = store.get(id).await.context(id)?;
        let mut shown = shown(directory, &found);
        let whole = found.details.terms.and_then(|terms| terms.whole_arguments);
        if let Some(whole) = whole.and_then(|whole| store.arguments(TokenHash(whole.sha256))) {
            (shown.arguments, shown.is_excerpt) = (Some(whole.to_string()), false);
        }
        Ok(shown)
    })
}

/// How the `wrap` that has asked for an approval describes its server.
pub(crate) fn label(directory: &Path, id: ApprovalId) -> anyhow::Result<String> {
    let found = with_store(directory, async |store| store.get(id).await.context(id))?;
    Ok(Approval::new(&found, true).label.unwrap_or_default())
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
