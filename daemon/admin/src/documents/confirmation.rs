//! Asks every node whether a revocation or a rotation is active there.

use crate::{
    AdminState,
    calls::uncancelled,
    nodes::{departures, ended, fleet},
};
use daemon_api::error::AdminError;
use daemon_base::view::{AdminPerson, View};
use http::StatusCode;
use proto::{
    admin::{
        Unheard,
        control::{Activated, AwaitControl, Written},
        stop::Confirmed,
    },
    identity::Who,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

/// How long the nodes may take. It is longer than for a stop, because each builds a new view.
const CONFIRM_WAIT: Duration = Duration::from_secs(2);

/// Adds to the reply for the change of a grant which nodes have confirmed it.
pub(crate) async fn confirm(state: &AdminState, grant: &str, written: Written) -> Written {
    let (mut nodes, excuses) = ask(state, grant, written.version).await;
    nodes.remarks.extend(excuses);
    Written {
        nodes: Some(nodes),
        ..written
    }
}

/// What the running nodes say, and a remark for each node that was shut down.
async fn ask(state: &AdminState, grant: &str, version: u64) -> (Confirmed, Vec<String>) {
    let request = AwaitControl {
        version,
        grant: grant.to_owned(),
    };
    let (own, mut all, strays) = tokio::join!(
        wait(state, &request),
        fleet::ask(state, &request, CONFIRM_WAIT),
        departures::still_fresh(state)
    );
    let node = state.cluster.name().to_owned();
    match own {
        Ok(reply) => all.replies.push((node, reply)),
        Err((_, why)) => all.unheard.push(Unheard { node, why }),
    }
    let excused = ended::excuse(state, &mut all.unheard).await;
    all.replies.sort_by(|one, other| one.0.cmp(&other.0));
    // Each node has its own `admin.people`, and has seen other accounts.
    let mut remarks = BTreeMap::<&str, Vec<&str>>::new();
    for (node, reply) in &all.replies {
        for remark in &reply.remarks {
            remarks.entry(remark).or_default().push(node);
        }
    }
    let remarks = remarks.into_iter().map(|(remark, nodes)| {
        if nodes.len() == all.replies.len() {
            remark.to_owned()
        } else {
            format!("on {}, {remark}", nodes.join(", "))
        }
    });
    let mut nodes = Confirmed {
        remarks: remarks.collect(),
        confirmed: all.replies.into_iter().map(|(node, _)| node).collect(),
        unheard: [all.unheard, strays].concat(),
    };
    let uncancelled = uncancelled::remarks(state, &nodes.confirmed).await;
    nodes.remarks.extend(uncancelled);
    (nodes, excused)
}

/// Adds the warnings of calls that may run on to another change that takes access from a grant.
pub(crate) async fn warn_of_running_calls(
    state: &AdminState,
    grant: &str,
    mut written: Written,
) -> Written {
    let (nodes, _) = ask(state, grant, written.version).await;
    let unheard = nodes.unheard.iter().map(|Unheard { node, why }| {
        format!("{node} has not confirmed the change, so the grant's calls there may run on: {why}")
    });
    let warnings = unheard.chain(nodes.remarks);
    (written.remarks).extend(warnings.map(|warning| format!("warning: {warning}")));
    written
}

pub(crate) async fn wait(
    state: &AdminState,
    request: &AwaitControl,
) -> Result<Activated, AdminError> {
    let mut changes = state.views.subscribe();
    let active = || {
        state
            .views
            .load()
            .filter(|view| view.control >= request.version)
    };
    let _ = timeout(CONFIRM_WAIT, changes.wait_for(|_| active().is_some())).await;
    let why = "it has not activated the change yet";
    let view = active().ok_or_else(|| (StatusCode::SERVICE_UNAVAILABLE, why.to_owned()))?;
    let revocation = view
        .grants_of_people()
        .find(|grant| grant.revoked && *grant.id == *request.grant);
    let who = revocation.and_then(|grant| grant.who.as_ref());
    if who.is_some() {
        crate::people::directory::note_operators(state, &view).await;
    }
    Ok(Activated {
        entries: Some(super::imported::live_entries(state, &request.grant)),
        remarks: who
            .map(|who| remarks(state, &view, who))
            .unwrap_or_default(),
    })
}

/// Names the entries whose tokens and certificates a revocation ends, and those that it may miss.
fn remarks(state: &AdminState, view: &View, who: &Who) -> Vec<String> {
    let accounts = &state.views.accounts;
    let has_proof = |entry: &&AdminPerson| entry.token.is_some() || entry.certificate.is_some();
    let mut revoked = Vec::new();
    let mut uncertain = Vec::new();
    for entry in view.admin_people.iter().filter(has_proof) {
        let known = accounts.claims_of_entry(view, entry);
        let is_compared = |claim: &str| known.iter().any(|claims| claims.get(claim).is_some());
        let is_somebody_else = who.claims().all(is_compared)
            && !known.is_empty()
            && !known.iter().any(|claims| who.may_revoke(claims));
        if known.iter().any(|claims| who.revokes(claims)) {
            revoked.push(&*entry.name);
        } else if !is_somebody_else && !state.views.is_entry_revoked(view, &entry.name, None) {
            uncertain.push(&*entry.name);
        }
    }
    let mut remarks = Vec::new();
    if !revoked.is_empty() {
        remarks.push(format!(
            "the tokens and certificates of these entries of `admin.people` are refused too: {}",
            revoked.join(", ")
        ));
    }
    if !uncertain.is_empty() {
        remarks.push(format!(
            "it is not known whether these entries of `admin.people` belong to a revoked person, \
             so their tokens and certificates still work: {}. Remove those that do",
            uncertain.join(", ")
        ));
    }
    remarks
}
