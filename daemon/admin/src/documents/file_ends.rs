//! Stores the end that a voter's files give to a grant that has moved, so that it holds on every
//! node. A lease client may change nothing that is stored.

use super::control::{failed, writer};
use crate::{
    AdminState,
    control::WriteError,
    operate::{ChangeError, ChangeResult, audited},
};
use daemon_api::caller::Caller;
use daemon_base::clock;
use daemon_config::documents::{StoredGrant, change::GrantChange};
use proto::admin::people::AdminRole;
use proto_ledger::{command::Role, control::Kind};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;

/// How often ends are looked at that have not passed, or could not be stored.
const PAUSE: Duration = Duration::from_secs(5);

pub async fn store(state: Arc<AdminState>) {
    let mut views = state.views.subscribe();
    while state.cluster.role() == Role::Voter {
        if state.reload_state.file_ends.load().is_empty() {
            let _ = views.changed().await;
        } else {
            store_passed(&state).await;
            let _ = timeout(PAUSE, views.changed()).await;
        }
    }
}

async fn store_passed(state: &AdminState) {
    let caller = Caller::new("file", AdminRole::Admin);
    let writer = writer(state, &caller);
    let active = state.views.load().map(|view| view.control);
    let ends = state.reload_state.file_ends.load_full();
    let now_ms = clock::now().unix_ms;
    let passed = Vec::from_iter(ends.iter().filter(|(_, end)| end.at_ms <= now_ms));
    // Only the ends of the newest version are certain not to be stored yet.
    if passed.is_empty() || writer.newest().await.ok().map(|newest| newest.version()) != active {
        return;
    }
    for (id, end) in passed {
        let expiry = (end.at_ms > 0).then(|| GrantChange::ending_at(end.at_ms));
        let ended = |document: &mut StoredGrant| match &expiry {
            _ if !end.is_of(document) => Err(WriteError::Unknown),
            Some(expiry) => Ok(expiry.apply(document)?),
            None => Ok(document.revoke()?),
        };
        let change = async {
            let written = writer.edit_grant(id, false, ended).await;
            let written = written.map_err(|error| failed(Kind::Grant, id, error))?;
            Ok::<_, ChangeError>(ChangeResult {
                reply: (),
                version: Some(written.version),
                detail: Some("its entry in this node's files has ended it".to_owned()),
            })
        };
        let action = expiry.as_ref().map_or("grant.revoke", |_| "grant.amend");
        // The audit trail has a failure, and the end stays due.
        let _ = audited(state, &caller, action, Some(id.as_str()), change).await;
    }
}
