//! Names the tasks and polled calls that a cut or a revocation could not end.

use crate::{AdminState, nodes::fleet};
use proto::{
    admin::{
        Unheard,
        control::AwaitControl,
        stop::{GetUncancelled, Uncancelled},
    },
    printable,
};
use proto_ledger::{command::Role, id::NodeId};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a node waits for servers to accept cancellations, and how often it looks meanwhile.
const SERVER_WAIT: Duration = Duration::from_secs(1);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// How long credentials are kept for the cancellations that need them.
const CREDENTIALS_WAIT: Duration = Duration::from_secs(10);
const TOOLS_NAMED_MAX: usize = 10;
const FORGOTTEN: &str = "If this change covers any that no client has asked for since then, they \
    were not cancelled and may run on at their servers";

pub(crate) async fn here(state: &AdminState) -> Uncancelled {
    let detached = &state.sessions.detached;
    let revision = state.views.revision();
    let settled = async {
        while !detached.are_settled(revision) {
            sleep(LOOK_PAUSE).await;
        }
    };
    let (_, has_forgotten) = tokio::join!(
        timeout(SERVER_WAIT, settled),
        timeout(SERVER_WAIT, state.sessions.may_have_forgotten_calls())
    );
    Uncancelled {
        tools: detached.uncancelled(),
        has_forgotten: has_forgotten == Ok(true),
    }
}

/// Waits until the nodes that answer have cancelled what the active view cuts.
pub(crate) async fn await_cancellations(state: &AdminState) {
    if state.cluster.role() == Role::Client {
        // It cannot ask the other nodes.
        return sleep(CREDENTIALS_WAIT).await;
    }
    let request = AwaitControl {
        version: state.views.load().map_or(0, |view| view.control),
        grant: String::new(),
    };
    let cancelled = async {
        let active = fleet::ask(state, &request, 2 * SERVER_WAIT).await.replies;
        let is_active = |node: &str| active.iter().any(|(name, _)| name == node);
        loop {
            let (own, others) = tokio::join!(
                here(state),
                fleet::ask_among(state, is_active, &GetUncancelled {}, 2 * SERVER_WAIT)
            );
            if own.tools.is_empty()
                && others
                    .replies
                    .iter()
                    .all(|(_, reply)| reply.tools.is_empty())
            {
                return;
            }
            sleep(SERVER_WAIT).await;
        }
    };
    let _ = timeout(CREDENTIALS_WAIT, cancelled).await;
}

/// Asks the nodes that have confirmed a change, and returns the warnings for its operator.
pub(crate) async fn remarks(state: &AdminState, confirmed: &[String]) -> Vec<String> {
    let has_confirmed = |node: &str| confirmed.iter().any(|name| name == node);
    let (own, departed, others) = tokio::join!(
        here(state),
        departed(state),
        fleet::ask_among(state, has_confirmed, &GetUncancelled {}, 2 * SERVER_WAIT)
    );
    let mut replies = others.replies;
    replies.push((state.cluster.name().to_owned(), own));
    let forgetful = replies.iter().filter(|(_, reply)| reply.has_forgotten);
    let forgotten = forgetful
        .map(|(node, _)| format!("{node} was restarted after it had begun tasks. {FORGOTTEN}"));
    let unheard = (others.unheard.iter()).map(|Unheard { node, why }| {
        format!("it is not known whether tasks that {node} has begun run on: {why}")
    });
    let remarks = uncancelled(&replies)
        .into_iter()
        .chain(forgotten)
        .chain(departed);
    remarks.chain(unheard).collect()
}

/// The warning of nodes that have followed tasks, and are no members any more.
async fn departed(state: &AdminState) -> Option<String> {
    let following = timeout(SERVER_WAIT, state.sessions.following_nodes());
    let following = following.await.ok().filter(|nodes| !nodes.is_empty())?;
    let members = state.cluster.members().await;
    let is_member = |node: &NodeId| {
        *node == state.cluster.node() || members.iter().any(|member| member.node == *node)
    };
    (!following.iter().all(is_member))
        .then(|| format!("a node has left the cluster after it had begun tasks. {FORGOTTEN}"))
}

fn uncancelled(replies: &[(String, Uncancelled)]) -> Option<String> {
    let mut counts = BTreeMap::<String, u64>::new();
    for row in replies.iter().flat_map(|(_, reply)| &reply.tools) {
        let tool = format!("{}/{}", row.server, printable::line(&row.tool));
        *counts.entry(tool).or_default() += row.calls;
    }
    let named = counts.iter().take(TOOLS_NAMED_MAX);
    let mut named = Vec::from_iter(named.map(|(tool, calls)| format!("{tool} ({calls})")));
    if counts.len() > named.len() {
        named.push(format!("and {} more tools", counts.len() - named.len()));
    }
    (!named.is_empty()).then(|| {
        format!(
            "calls of these tools may run on, because their servers have not confirmed their \
             end so far: {}. `tollgate audit --failed` shows what became of each",
            named.join(", ")
        )
    })
}
