//! Names the tasks and polled calls that a cut or a revocation could not end.

use super::{AdminState, fleet};
use proto::{
    admin::stop::{GetUncancelled, Uncancelled},
    printable,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a node waits for servers to accept cancellations, and how often it looks meanwhile.
const SERVER_WAIT: Duration = Duration::from_secs(1);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
const TOOLS_NAMED_MAX: usize = 10;

pub(super) async fn here(state: &AdminState) -> Uncancelled {
    let detached = &state.sessions.detached;
    let revision = state.views.revision();
    let settled = async {
        while !detached.are_settled(revision) {
            sleep(LOOK_PAUSE).await;
        }
    };
    let _ = timeout(SERVER_WAIT, settled).await;
    Uncancelled {
        tools: detached.uncancelled(),
    }
}

/// Asks the nodes that have confirmed a change, and returns the warning for its operator.
pub(super) async fn remark(state: &AdminState, confirmed: &[String]) -> Option<String> {
    let has_confirmed = |node: &str| confirmed.iter().any(|name| name == node);
    let (own, others) = tokio::join!(
        here(state),
        fleet::ask_among(state, has_confirmed, &GetUncancelled {}, 2 * SERVER_WAIT)
    );
    let others = others.replies.into_iter().map(|(_, reply)| reply);
    let mut counts = BTreeMap::<String, u64>::new();
    for row in others.chain([own]).flat_map(|reply| reply.tools) {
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
            "calls of these tools may run on, because their servers have not accepted the \
             cancellation so far: {}. `tollgate audit --failed` shows what became of each",
            named.join(", ")
        )
    })
}
