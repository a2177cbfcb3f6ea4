//! The one step when somebody leaves. Each of its parts can be repeated, so a second run finishes
//! what a failure has left.

use super::sign_ins;
use crate::{
    AdminState,
    documents::control,
    operate::{ChangeResult, audited},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_base::view::{View, split_grant_id};
use daemon_config::documents::StoredGrant;
use daemon_core::auth::{credentials::person_holder, identity::Listed};
use proto::{
    admin::{
        control::Put,
        sign_ins::{Offboard, SignIn, SignedOut},
    },
    identity::Who,
};
use proto_ledger::{
    approval::{ApprovalId, Query, State},
    control::Kind,
};

/// Most approvals that are read at once.
const PAGE_MAX: u32 = 200;

pub(crate) async fn offboard(
    state: &AdminState,
    caller: &Caller,
    view: &View,
    request: Offboard,
) -> Result<SignedOut, AdminError> {
    let listed = sign_ins::person(state, view, &request.person).await?;
    // Every node clears these away once it has the revocation, so they are read before it.
    let sign_ins = sign_ins::of_person(state, view, &listed).await?;
    let accounts = super::directory::accounts(state, view, &listed.key()).await;
    let approvals = pending_approvals(state, &listed).await;
    // For the same reason the provider is told now, while the gateway has the refresh tokens.
    let mut done = sign_ins::end(state, caller, view, &listed, sign_ins, None).await?;
    let who = Who::offboarded(&listed.issuer, &listed.subject).map_err(bad)?;
    let (id, document) = StoredGrant::revocation(&who, &[format!("sub={}", listed.subject)]);
    let put = Put {
        kind: Kind::Grant,
        name: id.clone(),
        if_version: None,
        allow_shadow: false,
    };
    let written = control::put(state, caller, put, &document.to_bytes()).await?;
    // Whoever has signed in again meanwhile loses that too.
    let again = sign_ins::of_person(state, view, &listed).await?;
    let is_new = |sign_in: &SignIn| done.sign_ins.iter().all(|ended| ended.id != sign_in.id);
    if again.iter().any(is_new) {
        let last = sign_ins::end(state, caller, view, &listed, again, None).await?;
        done.sign_ins.extend(last.sign_ins);
        done.nodes.unheard.extend(last.nodes.unheard);
    }
    let nodes = written.nodes.unwrap_or_default();
    done.nodes.remarks = nodes.remarks;
    done.nodes.unheard.extend(nodes.unheard);
    done.nodes
        .unheard
        .sort_by(|one, other| one.node.cmp(&other.node));
    done.nodes
        .unheard
        .dedup_by(|one, other| one.node == other.node);
    done.nodes.confirmed.retain(|name| {
        done.nodes
            .unheard
            .iter()
            .all(|unheard| unheard.node != *name)
    });
    done.revocation = Some(id.clone());
    done.person.revoked_by = Some(id);
    done.accounts = accounts;
    done.approvals = approvals
        .unwrap_or_default()
        .iter()
        .map(ToString::to_string)
        .collect();
    remove_accounts(state, view, &listed, &mut done).await;
    if let Err(why) = close_approvals(state, &listed).await {
        done.failures
            .push(format!("their approvals may still be open: {why}"));
    }
    done.remaining.extend(remaining(view, &listed));
    let detail = Some(done.person.described());
    let recorded = async {
        Ok(ChangeResult {
            detail,
            ..ChangeResult::plain(done)
        })
    };
    audited(
        state,
        caller,
        "person.offboard",
        Some(&listed.subject),
        recorded,
    )
    .await
}

async fn remove_accounts(state: &AdminState, view: &View, listed: &Listed, done: &mut SignedOut) {
    let holder = person_holder(&listed.key());
    for target in crate::documents::leftovers::personal(view) {
        let server = &target.server;
        match state.credentials.revoke(target, &holder).await {
            Ok(ended) if ended.unrevoked > 0 => done.remaining.push(format!(
                "`{server}` has not confirmed the revocation of their token, which the gateway has deleted: end their account there"
            )),
            Ok(_) => {}
            Err(why) => done.failures.push(format!("their account at `{server}` may still be stored: {why}")),
        }
    }
}

/// Those that are open, or approved and not used.
async fn pending_approvals(state: &AdminState, listed: &Listed) -> Result<Vec<ApprovalId>, String> {
    let key = listed.key();
    let mut pending = Vec::new();
    for open in [true, false] {
        let mut skip = 0;
        loop {
            let query = Query::List {
                open,
                skip,
                most: PAGE_MAX,
            };
            let page = state
                .approvals
                .read(query)
                .await
                .map_err(|error| error.to_string())?;
            let theirs = page.approvals.iter().filter(|approval| {
                matches!(approval.state, State::Open | State::Approved)
                    && split_grant_id(&approval.question.grant).1 == Some(&key)
            });
            pending.extend(theirs.map(|approval| approval.id));
            skip += page.approvals.len() as u32;
            if page.approvals.is_empty() || skip >= page.total {
                break;
            }
        }
    }
    Ok(pending)
}

async fn close_approvals(state: &AdminState, listed: &Listed) -> Result<(), String> {
    for id in pending_approvals(state, listed).await? {
        let closed = state.approvals.withdraw(id).await;
        closed.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// What still names the person, or is beyond the gateway.
fn remaining(view: &View, listed: &Listed) -> Vec<String> {
    let mut claims = listed
        .identity(&view.auth)
        .map(|identity| identity.claims())
        .unwrap_or_default();
    claims.set("iss", &listed.issuer);
    claims.set("sub", &listed.subject);
    let is_theirs = |who: &Who| who.person().is_some() && who.matches(&claims);
    let entries = view
        .admin_people
        .iter()
        .filter(|entry| entry.who.as_ref().is_some_and(is_theirs));
    let entries = entries.map(|entry| {
        format!(
            "the entry `{}` of `admin.people` names them: remove it",
            entry.name
        )
    });
    let grants = view
        .grants_of_people()
        .filter(|grant| !grant.revoked && grant.who.as_deref().is_some_and(is_theirs));
    let grants = grants.map(|grant| {
        format!(
            "the grant `{}` names them, and gives them nothing now: remove it",
            grant.id
        )
    });
    let beyond = [
        "their account at the identity provider: disable it there".to_owned(),
        "tokens of grants that they have been given, which name no person: rotate those".to_owned(),
    ];
    entries.chain(grants).chain(beyond).collect()
}
