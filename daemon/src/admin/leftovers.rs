//! The keys and connections that are stored for a grant go with it, so that a later grant with its id gets none of them.

use super::AdminState;
use crate::{
    credentials::{Credentials, Problem, grant_holder},
    view::{ActiveView, View},
};
use ::cluster::handle::Handle;
use proto::control::Kind;
use std::{collections::HashSet, sync::Arc};

const PAGE_MAX: u32 = 500;

fn ids(view: &View) -> HashSet<&str> {
    view.grants.values().map(|grant| &*grant.id).collect()
}

async fn delete(credentials: &Arc<Credentials>, view: &View, id: &str) -> Result<(), Problem> {
    for server in view
        .servers
        .values()
        .filter(|server| server.auth().is_some_and(|auth| auth.is_personal()))
    {
        if let Some(target) = server.http()
            && credentials.disconnect(target, &grant_holder(id)).await?
        {
            tracing::info!(grant = id, server = %server.name, "the credential of a deleted grant was deleted");
        }
    }
    Ok(())
}

/// Before grants are created. An id that is in use is left alone. An error is a sentence for the operator.
pub(super) async fn clear<'a>(
    state: &AdminState,
    created: impl IntoIterator<Item = &'a str>,
) -> Result<(), String> {
    let view = state.views.load();
    let Some(view) =
        view.filter(|view| view.servers.values().any(|server| server.auth().is_some()))
    else {
        return Ok(());
    };
    let present = ids(&view);
    for id in created.into_iter().filter(|id| !present.contains(id)) {
        let deleted = delete(&state.credentials, &view, id).await;
        deleted.map_err(|why| format!("an earlier grant `{id}` may have left credentials, which cannot be deleted now: {why}"))?;
    }
    Ok(())
}

/// Deletes those of the grants that were taken out of the files while the gateway did not run. In a cluster another node may
/// have such a grant.
async fn sweep(
    credentials: &Arc<Credentials>,
    views: &ActiveView,
    cluster: &Handle,
) -> Result<(), Problem> {
    let Some(view) = views.load() else {
        return Ok(());
    };
    let personal = view
        .servers
        .values()
        .filter(|server| server.auth().is_some_and(|auth| auth.is_personal()));
    for target in personal.filter_map(|server| server.http()) {
        let mut after = Some(grant_holder(""));
        while let Some(holder) = after.filter(|holder| holder.starts_with(&grant_holder(""))) {
            let (rows, next) = credentials.connections(target, &holder, PAGE_MAX).await?;
            // The read above is linearizable, so the members and the stored grants are known by now.
            if cluster.members().await.len() != 1 {
                return Ok(());
            }
            let (control, newest) = (
                cluster.control().borrow().clone(),
                views.load().unwrap_or_else(|| view.clone()),
            );
            let present = ids(&newest);
            let is_gone = |id: &&str| {
                !present.contains(id)
                    && control
                        .get(Kind::Grant, id)
                        .is_none_or(|stored| stored.body.is_none())
            };
            for id in rows
                .iter()
                .filter_map(|row| row.holder.strip_prefix(&grant_holder("")))
                .filter(is_gone)
            {
                delete(credentials, &view, id).await?;
            }
            after = next;
        }
    }
    Ok(())
}

/// Deletes the credentials of each grant that leaves this node's view.
pub async fn watch(views: Arc<ActiveView>, credentials: Arc<Credentials>, cluster: Handle) {
    let mut changes = views.subscribe();
    while views.load().is_none() && changes.changed().await.is_ok() {}
    let mut before = views.load();
    if let Err(why) = sweep(&credentials, &views, &cluster).await {
        tracing::warn!("the credentials of deleted grants were not looked for: {why}");
    }
    while changes.changed().await.is_ok() {
        let now = views.load();
        if let Some((old, new)) = before.as_ref().zip(now.as_ref())
            && old.servers.values().any(|server| server.auth().is_some())
        {
            for id in ids(old).difference(&ids(new)) {
                if let Err(why) = delete(&credentials, old, id).await {
                    tracing::warn!(
                        grant = id,
                        "the credentials of a deleted grant remain: {why}"
                    );
                }
            }
        }
        before = now;
    }
}
