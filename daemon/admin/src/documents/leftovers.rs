//! What is stored for a grant, a person or a server goes when that is revoked or deleted, so that whoever gets its name
//! inherits nothing.
//!
//! [`watch`] follows the views, whether a file or a command has changed them. The admin calls that create a grant or delete a
//! server do not wait for it: they run `clear` and `of_server` themselves.

use crate::{AdminState, calls::uncancelled::await_cancellations};
use daemon_base::{
    tasks::spawn_local,
    view::{DefinedIn, HttpTarget, View},
};
use daemon_core::auth::{
    credentials::{Credentials, Problem, grant_holder, person_holder},
    identity::{Identities, Listed, person_key},
};
use futures_util::future::try_join_all;
use proto::{grant::TokenHash, identity::Claims};
use proto_ledger::{command::Role, control::Kind};
use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

const NODES_WAIT: std::time::Duration = std::time::Duration::from_secs(2);
/// The pause before a sweep is repeated that could not finish.
const SWEEP_PAUSE: std::time::Duration = std::time::Duration::from_secs(30);
const PAGE_MAX: u32 = 500;
/// Most grants whose credentials are looked for at once.
const AT_ONCE: usize = 32;

/// Whether the grant with this id may have credentials.
fn lives(view: &View, id: &str) -> bool {
    view.grants.named(id).any(|grant| !grant.revoked)
}

/// The servers for which each caller stores credentials of its own.
pub(crate) fn personal(view: &View) -> impl Iterator<Item = &HttpTarget> {
    let servers = view.servers.values();
    servers
        .filter(|server| {
            server
                .auth()
                .is_some_and(|auth| auth.is_personal() || auth.asserts())
        })
        .filter_map(|server| server.http())
}

/// Whether the files of another node have a grant with this id. The last node to lose it then cleans up.
async fn lives_elsewhere(state: &AdminState, id: &str) -> bool {
    let is_alive = |grant: &proto::admin::Grant| grant.origin == "file" && grant.state != "revoked";
    crate::nodes::fleet::first(
        state,
        &proto::admin::GetGrant { id: id.to_owned() },
        NODES_WAIT,
        is_alive,
    )
    .await
    .is_some()
}

async fn delete(state: &AdminState, view: &View, id: &str) -> Result<(), Problem> {
    let credentials = &state.credentials;
    for target in personal(view) {
        if credentials
            .has_record(&target.server, &grant_holder(id))
            .await?
            && !lives_elsewhere(state, id).await
            && credentials.disconnect(target, &grant_holder(id)).await?
        {
            tracing::info!(grant = id, server = %target.server, "the credential of a revoked or deleted grant was deleted");
        }
    }
    Ok(())
}

/// Before grants are created. An id that is in use is left alone. An error is a sentence for the operator.
pub(crate) async fn clear<'a>(
    state: &AdminState,
    created: impl IntoIterator<Item = &'a str>,
) -> Result<(), String> {
    let Some(view) = state.views.load() else {
        return Ok(());
    };
    let control = state.cluster.control().borrow().clone();
    let has_personal = personal(&view).next().is_some();
    let mut ids: Vec<&str> = created.into_iter().collect();
    ids.retain(|id| {
        (has_personal || state.views.had_grant(id))
            && control.get(Kind::Grant, id).is_none()
            && view.grants.named(id).next().is_none()
    });
    for some in ids.chunks(AT_ONCE) {
        try_join_all(some.iter().map(|id| clear_credentials(state, &view, id))).await?;
    }
    ids.retain(|id| state.views.had_grant(id));
    if ids.is_empty() {
        return Ok(());
    }
    // One listing spares most ids every question to the ledger and to the other nodes.
    let names = ids.iter().copied().collect();
    if let Ok(list) = state.marks.store.list_among(Some(&names), 0).await
        && list.complete
    {
        let marked: HashSet<_> = list.marks.iter().map(|mark| &*mark.caller).collect();
        ids.retain(|id| marked.contains(id));
    }
    for id in ids {
        if lives_elsewhere(state, id).await {
            continue;
        }
        let cleared = state.marks.store.clear_grant(id).await;
        cleared.map_err(|why| remains(id, "marks", &why))?;
    }
    Ok(())
}

fn remains(id: &str, what: &str, why: &dyn std::fmt::Display) -> String {
    format!("an earlier grant `{id}` may have left {what}, which cannot be deleted now: {why}")
}

async fn clear_credentials(state: &AdminState, view: &View, id: &str) -> Result<(), String> {
    let failed = |why: Problem| remains(id, "credentials", &why);
    let holder = grant_holder(id);
    let mut has_any = false;
    for target in personal(view) {
        let is_stored = state.credentials.has_record(&target.server, &holder).await;
        if !is_stored.map_err(failed)? {
            continue;
        }
        if lives_elsewhere(state, id).await
            || !crate::nodes::fleet::are_heard(state, |_| true, NODES_WAIT).await
        {
            return Err(format!(
                "a grant `{id}` has credentials for `{0}`, and may be in the files of another node: choose another id, or run \
                 `tollgate server disconnect {0} --owner grant/{id}` first",
                target.server
            ));
        }
        has_any = true;
    }
    if has_any {
        delete(state, view, id).await.map_err(failed)?;
    }
    Ok(())
}

/// Ends the connections to a server that was just deleted, and returns what the operator must know of that. `before` is the view
/// that still had the server, without which its tokens cannot be opened to revoke them.
pub(crate) async fn of_server(
    state: &AdminState,
    before: Option<&View>,
    name: &str,
) -> Option<String> {
    let ended = match before?.servers.get(name) {
        Some(server) if server.origin == DefinedIn::File => return None,
        Some(server) => {
            let target = server
                .http()
                .filter(|_| server.auth().is_some_and(|auth| auth.is_stored()))?;
            state
                .credentials
                .revoke_all(target)
                .await
                .map(|ended| (ended.count, ended.unrevoked))
        }
        None => state
            .credentials
            .forget(name)
            .await
            .map(|count| (count, count)),
    };
    match ended {
        Ok((0, _)) => None,
        Ok((count, 0)) => Some(format!(
            "note: the keys and connections of `{name}` are deleted with it ({count})"
        )),
        Ok((count, unrevoked)) => Some(format!(
            "warning: the keys and connections of `{name}` are deleted with it ({count}), but {unrevoked} could not be revoked: end them at the provider"
        )),
        Err(why) => Some(format!(
            "warning: keys and connections of `{name}` may remain ({why}): run `tollgate server disconnect {name} --all`"
        )),
    }
}

/// Deletes the credentials of the people whom this view revokes, as far as this node or their
/// records know their claims.
async fn of_revoked_people(
    credentials: &Arc<Credentials>,
    identities: &Identities,
    view: &View,
) -> Result<(), Problem> {
    let is_covered = |listed: &Listed| {
        listed
            .identity(&view.auth)
            .is_some_and(|identity| view.is_revoked(&identity))
    };
    let recorded = identities.directory.find(&view.auth, is_covered).await;
    let recorded = recorded.map_err(|error| error.to_string())?;
    let recorded: HashSet<_> = recorded.iter().map(Listed::key).collect();
    let is_revoked = |key: &str, mut claims: Claims| {
        let subject = claims.text("sub").unwrap_or_default();
        let issuer = view
            .auth
            .issuers
            .iter()
            .find(|issuer| person_key(&issuer.name, subject) == key);
        recorded.contains(key)
            || identities.people.is_revoked(key, view) == Some(true)
            || issuer.is_some_and(|issuer| {
                claims.set("iss", &issuer.name);
                view.revocation(&claims).is_some()
            })
    };
    let prefix = person_holder("");
    for target in personal(view) {
        let mut after = Some(prefix.clone());
        while let Some(holder) = after.filter(|holder| holder.starts_with(&prefix)) {
            let (rows, next) = credentials.owners(target, &holder, PAGE_MAX).await?;
            for (holder, claims) in rows {
                if holder
                    .strip_prefix(&prefix)
                    .is_some_and(|key| is_revoked(key, claims))
                    && credentials.disconnect(target, &holder).await?
                {
                    tracing::info!(person = holder, server = %target.server, "the credential of a revoked person was deleted");
                }
            }
            after = next;
        }
    }
    Ok(())
}

/// The tokens of the valid grants in this node's files, by the grants' ids.
fn file_tokens(view: &View) -> BTreeMap<&str, Vec<TokenHash>> {
    let mut tokens = BTreeMap::<_, Vec<_>>::new();
    let all = view.grants.ids(DefinedIn::File);
    for (token, grant) in all.flat_map(|id| view.grants.tokens_of(id)) {
        if grant.origin == DefinedIn::File && !grant.revoked {
            tokens.entry(&*grant.id).or_default().push(*token);
        }
    }
    for own in tokens.values_mut() {
        own.sort_unstable_by_key(|token| token.0);
    }
    tokens
}

/// Compares the stored credentials with this node's grants, which may have changed while it did
/// not run. Returns `false` if that must be repeated, because another node has not answered.
async fn sweep(state: &AdminState, view: &View) -> Result<bool, Problem> {
    let prefix = grant_holder("");
    let mut ended = BTreeSet::new();
    for target in personal(view) {
        let in_files = file_tokens(view);
        let mut after = Some(prefix.clone());
        while let Some(holder) = after.filter(|holder| holder.starts_with(&prefix)) {
            let (rows, next) = (state.credentials.connections(target, &holder, PAGE_MAX)).await?;
            for id in rows
                .iter()
                .filter_map(|row| row.holder.strip_prefix(&prefix))
            {
                if let Some(tokens) = in_files.get(id) {
                    state.credentials.note_grant(target, id, tokens).await?;
                } else if !lives(view, id) && has_ended(state, id).await {
                    ended.insert(id.to_owned());
                }
            }
            after = next;
        }
    }
    retire(state, view, &ended).await
}

/// Whether this node revokes the grant or has lost it. One that it has never had may belong to a
/// node that is no member at present.
async fn has_ended(state: &AdminState, id: &str) -> bool {
    let is_own = state.views.had_grant(id)
        || state.cluster.members().await.len() == 1 && state.cluster.role() == Role::Voter;
    let is_stored = state
        .cluster
        .control()
        .borrow()
        .get(Kind::Grant, id)
        .is_some();
    state.views.load().is_some_and(|view| {
        let grant = view.grants.named(id).next();
        grant.map_or(is_own && !is_stored, |grant| grant.revoked)
    })
}

/// Deletes the credentials of those of these grants that no node has, once their tasks are
/// cancelled. While a node is silent, this node's files may be the outdated ones: then those of a
/// file's grant are only kept from later grants, and `false` is returned.
async fn retire(state: &AdminState, view: &View, ids: &BTreeSet<String>) -> Result<bool, Problem> {
    let control = state.cluster.control().borrow().clone();
    let mut is_settled = true;
    let mut due = Vec::new();
    for id in ids {
        let mut targets = Vec::new();
        for target in personal(view) {
            if state
                .credentials
                .has_record(&target.server, &grant_holder(id))
                .await?
            {
                targets.push(target);
            }
        }
        if targets.is_empty() {
            continue;
        }
        let (are_all_heard, lives) = tokio::join!(
            crate::nodes::fleet::are_heard(state, |_| true, NODES_WAIT),
            lives_elsewhere(state, id)
        );
        if lives {
            continue;
        }
        for target in targets {
            state.credentials.note_grant(target, id, &[]).await?;
        }
        let is_of_cluster =
            control.get(Kind::Grant, id).is_some() || view.grants.has(DefinedIn::Cluster, id);
        // A lease client cannot ask the other nodes, and leaves a file's grant to the voters.
        let is_voter = state.cluster.role() == Role::Voter;
        if is_of_cluster || is_voter && are_all_heard {
            due.push(id);
        } else if is_voter {
            is_settled = false;
        }
    }
    if !due.is_empty() {
        await_cancellations(state).await;
    }
    for id in due {
        if has_ended(state, id).await {
            delete(state, view, id).await?;
        }
    }
    Ok(is_settled)
}

/// Deletes the credentials of the people who are revoked, once their tasks are cancelled.
async fn retire_people(state: Arc<AdminState>) {
    let has_any =
        |view: Arc<View>| !view.revocations_text().is_empty() && personal(&view).next().is_some();
    if state.views.load().is_some_and(has_any) {
        await_cancellations(&state).await;
        if let Some(view) = state.views.load() {
            of_people(&state, &view).await;
        }
    }
}

async fn of_people(state: &AdminState, view: &View) {
    if !view.revocations_text().is_empty()
        && let Err(why) = of_revoked_people(&state.credentials, &state.identities, view).await
    {
        tracing::warn!("the credentials of revoked people may remain: {why}");
    }
}

/// Sweeps at the start, and whenever the tokens in the files have changed.
async fn follow_files(state: Arc<AdminState>) {
    let mut changes = state.views.subscribe();
    let mut swept: Option<Arc<View>> = None;
    loop {
        let view = state.views.load();
        let view =
            view.filter(|view| personal(view).next().is_some() && !view.auth.vault_keys.is_empty());
        if let Some(view) = &view
            && swept
                .take()
                .is_none_or(|old| file_tokens(&old) != file_tokens(view))
        {
            let outcome = sweep(&state, view).await;
            match &outcome {
                Ok(true) => {}
                Ok(false) => tracing::info!(
                    "the credentials of deleted grants are kept until every node has answered"
                ),
                Err(why) => {
                    tracing::warn!("the credentials of deleted grants were not looked for: {why}")
                }
            }
            if outcome != Ok(true) {
                let _ = tokio::time::timeout(SWEEP_PAUSE, changes.changed()).await;
                continue;
            }
        }
        swept = view;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Deletes the credentials of each grant that leaves this node's view, and of those whom it revokes.
pub async fn watch(state: Arc<AdminState>) {
    let views = &state.views;
    let mut changes = views.subscribe();
    // A view from the disk may lack a grant, or have a revocation that has been lifted since.
    state.cluster.wait_for_confirmation().await;
    let confirmed = state.cluster.freshness().borrow().version;
    while views.load().is_none_or(|view| view.control < confirmed)
        && changes.changed().await.is_ok()
    {}
    let mut before = views.load();
    spawn_local(follow_files(state.clone()));
    spawn_local(retire_people(state.clone()));
    while changes.changed().await.is_ok() {
        let now = views.load();
        if let Some((old, new)) = before.as_ref().zip(now.as_ref())
            && old.servers.values().any(|server| server.auth().is_some())
        {
            let earlier = old.revocations_text();
            let present = new.revocations_text();
            if earlier != present {
                // A revocation that is lifted may have refused people whose claims were unknown when it began.
                if !BTreeSet::from_iter(earlier.lines()).is_subset(&present.lines().collect()) {
                    of_people(&state, old).await;
                }
                spawn_local(retire_people(state.clone()));
            }
            let changes = new.grants.changes_since(&old.grants);
            let ended = changes.filter_map(|change| change.old);
            let ended = ended.filter(|grant| !grant.revoked && !lives(new, &grant.id));
            let ended: BTreeSet<_> = ended.map(|grant| grant.id.to_string()).collect();
            let state = state.clone();
            let old = old.clone();
            // No view may be missed while other nodes and servers are awaited.
            spawn_local(async move {
                if let Err(why) = retire(&state, &old, &ended).await {
                    tracing::warn!(grants = ?ended, "the credentials of deleted grants remain: {why}");
                }
            });
        }
        before = now;
    }
}
