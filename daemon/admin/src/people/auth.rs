//! People who call with a token of an issuer: who they are, and what becomes of a token.

use super::directory;
use crate::{AdminState, nodes::fleet};
use daemon_api::error::{AdminError, bad};
use daemon_base::{clock, view::View};
use daemon_core::auth::identity::{Listed, is_found};
use proto::admin::people::{ExplainToken, Explanation, GetPeople, PEOPLE_MAX, People};
use std::{collections::HashSet, sync::Arc, time::Duration};

const PEOPLE_DEFAULT: usize = 100;
/// How long other nodes may take.
const PATIENCE: Duration = Duration::from_secs(2);

pub async fn people(
    state: &AdminState,
    view: Arc<View>,
    request: GetPeople,
) -> Result<People, AdminError> {
    let most = request.limit.unwrap_or(PEOPLE_DEFAULT).min(PEOPLE_MAX);
    let asks_others = !request.local && view.auth.is_configured();
    let (identities, filter) = (
        state.identities.clone(),
        request.filter.clone().unwrap_or_default(),
    );
    let revoked_by = request.revoked_by.clone();
    let mut earlier = Vec::new();
    if asks_others {
        earlier = in_directory(state, &view, &filter.to_lowercase()).await;
        earlier.retain(|listed| {
            revoked_by.is_none() || directory::row(&view, listed).revoked_by == revoked_by
        });
    }
    let judging = view.clone();
    let own = tokio::task::spawn_blocking(move || {
        identities
            .people
            .list(&judging, &filter, revoked_by.as_deref(), most)
    });
    let (mut people, mut total) = own.await.map_err(|_| bad("the gateway is stopping"))?;
    let mut unheard = Vec::new();
    if asks_others {
        let local = GetPeople {
            local: true,
            ..request
        };
        let asked = fleet::ask(state, &local, PATIENCE).await;
        unheard = asked.unheard;
        for (_, theirs) in asked.replies {
            people.extend(theirs.people);
            total = total.max(theirs.total);
        }
        people.sort_by(|one, other| other.last_seen.cmp(&one.last_seen));
        let mut keys = HashSet::new();
        people.retain(|person| keys.insert(person.key.clone()));
        earlier.retain(|listed| keys.insert(listed.key()));
        earlier.sort_by_key(|listed| std::cmp::Reverse(listed.seen_ms));
        total = total.max(keys.len());
        // A row needs the person's claims to be decrypted, so only the shown ones are made.
        let shown = earlier.iter().take(most.saturating_sub(people.len()));
        people.extend(shown.map(|listed| directory::row(&view, listed)));
        people.truncate(most);
    }
    Ok(People {
        people,
        total,
        unheard,
    })
}

/// Those whom no node may remember. Without a leader there are none.
async fn in_directory(state: &AdminState, view: &View, filter: &str) -> Vec<Listed> {
    let is_wanted =
        |own: &Listed| is_found(filter, &own.subject, &own.names) || own.key().contains(filter);
    let finding = state.identities.directory.find(&view.auth, is_wanted);
    let found = tokio::time::timeout(PATIENCE, finding).await;
    found.into_iter().flatten().flatten().collect()
}

pub(crate) async fn explain(
    state: &AdminState,
    view: Arc<View>,
    request: ExplainToken,
    body: &[u8],
) -> Explanation {
    let (token, at_ms) = (
        String::from_utf8_lossy(body),
        state.freshness.expiry_ms(clock::now()),
    );
    let url = request.url.as_deref();
    state
        .identities
        .explain(&view, token.trim(), url, at_ms)
        .await
}
