//! One line in the log for each change of the cluster's leader.

use cluster::handle::Handle;
use daemon_base::clock;
use std::time::Duration;

/// How often a node looks who leads. Leaders change less often.
const EVERY: Duration = Duration::from_secs(1);

/// An election takes about a second. Operators need not know of a cluster that is without a leader for that long.
const LEADERLESS: Duration = Duration::from_secs(2);

/// Reports who leads, for as long as the node runs.
pub(super) async fn report(handle: Handle) {
    let (mut reported, mut heard) = (None, clock::instant());
    loop {
        clock::beat(EVERY).await;
        let leader = handle.local().leader;
        if leader.is_some() {
            heard = clock::instant();
        }
        if leader.is_none() && reported.is_some() && clock::since(heard) >= LEADERLESS {
            tracing::warn!(
                "the cluster has no leader: quota that is not leased yet cannot be used. `tollgate cluster status` shows \
                 which nodes are missing"
            );
            reported = None;
        }
        if leader.is_none() || leader == reported {
            continue;
        }
        // The leader knows everybody's name. If it does not answer, it is asked again.
        let Ok(status) = handle.status().await else {
            continue;
        };
        let leads = status.members.iter().find(|m| m.node == status.leader);
        if let Some(leads) = leads
            && reported != Some(leads.node)
        {
            tracing::info!(term = status.term, "{} leads the cluster", leads.name);
            reported = Some(leads.node);
        }
    }
}
