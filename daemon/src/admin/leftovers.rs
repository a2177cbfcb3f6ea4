//! The keys and connections that are stored for a grant go with it, so that a later grant with its id gets none of them.

use super::AdminState;
use crate::{
    credentials::{Credentials, Problem, grant_holder},
    view::{ActiveView, View},
};
use std::{collections::HashSet, sync::Arc};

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

/// Deletes the credentials of each grant that leaves this node's view.
pub async fn watch(views: Arc<ActiveView>, credentials: Arc<Credentials>) {
    let mut changes = views.subscribe();
    let mut before = views.load();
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
