//! Whether the cluster can lease quota and make changes, and what to do if it cannot. Every node can answer this without
//! a leader, because it knows the members and which of them it reaches.

use super::names;
use crate::operate::ChangeError;
use ::cluster::{
    handle::{Handle, KnownMember},
    wire::Status,
};
use http::StatusCode;
use proto_ledger::command::Role;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the leader may take to report its status.
pub(crate) const LEADER_WAIT: Duration = Duration::from_millis(500);
/// How much longer it may take where disks are slow.
const DISK_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often a change that waits for the leader checks whether there can still be one.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The leader's status. Errors: why there is none, and what to do.
pub(crate) async fn status(handle: &Handle) -> Result<Status, String> {
    if let Some(why) = handle.local().refusal {
        return Err(format!("the cluster refuses this node: {why}"));
    }
    let members = handle.members().await;
    if let Some(why) = no_leader(handle, &members) {
        return Err(why);
    }
    // The leader reports once its disk has what is committed.
    let local = handle.local();
    let disk = local.slow_sync.or(local.slow_commit).unwrap_or_default();
    let patience = LEADER_WAIT + (2 * disk).min(DISK_WAIT_MAX);
    let (status, failing) = tokio::join!(timeout(patience, handle.status()), failing_disks(handle));
    if let Ok(Ok(status)) = status {
        return Ok(status);
    }
    Err(missing_voters(&members).unwrap_or_else(|| match failing {
        Some(names) => format!("no leader replies, and {names} cannot write in time"),
        None => "no leader replies: the voters are electing one, or some of them do not reach each other"
            .to_owned(),
    }))
}

/// Which voters' disks are too slow to lead, and what to do.
pub(crate) async fn failing_disks_text(handle: &Handle) -> Option<String> {
    failing_disks(handle).await.map(|names| {
        format!(
            "{names} cannot write in time, and will not lead while a majority of the voters can: \
             repair or replace the disk under `cluster.data_dir` there"
        )
    })
}

/// The names of the voters whose disks are too slow to lead, if any are known.
async fn failing_disks(handle: &Handle) -> Option<String> {
    let nodes = handle.failing_disks(LEADER_WAIT).await.ok()?;
    let members = handle.members().await;
    let failing = members.iter().filter(|member| nodes.contains(&member.node));
    let mut names: Vec<String> = failing.map(names::member).collect();
    names.sort();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Why no quota can be leased from a cluster with this status, and what to do.
pub(crate) fn problem(status: &Result<Status, String>) -> Option<String> {
    match status {
        Ok(status) => status.clock_problem.as_ref().map(|why| {
            format!(
                "{why}: correct the clocks of the voters or, if the present time is right, run `tollgate cluster \
                 accept-clock`"
            )
        }),
        Err(why) => Some(why.clone()),
    }
}

/// Makes a change of the cluster. It ends as soon as it is certain that no leader will reply.
pub(crate) async fn change<T>(
    handle: &Handle,
    change: impl Future<Output = Result<T, ChangeError>>,
) -> Result<T, ChangeError> {
    if handle.role() == Role::Client {
        let why = "this node is a lease client, which cannot change the cluster: run the command on a voter";
        return Err(ChangeError::refused((StatusCode::FORBIDDEN, why.into())));
    }
    if let Some(why) = no_leader(handle, &handle.members().await) {
        let why = format!("nothing was changed: {why}");
        return Err(ChangeError::refused((StatusCode::SERVICE_UNAVAILABLE, why)));
    }
    let lost = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Some(why) = no_leader(handle, &handle.members().await) {
                return why;
            }
        }
    };
    tokio::select! {
        biased;
        changed = change => changed,
        why = lost => Err(ChangeError {
            outcome: "unknown",
            error: (
                StatusCode::GATEWAY_TIMEOUT,
                format!("whether it was done is not known: {why}"),
            ),
        }),
    }
}

/// Why certainly no leader will reply to this node.
pub(crate) fn no_leader(handle: &Handle, members: &[KnownMember]) -> Option<String> {
    let is_possible = match handle.role() {
        // It knows no leader itself. Any voter may be the one.
        Role::Client => members
            .iter()
            .any(|member| member.reachable == Some(true) && member.votes),
        Role::Voter => handle.local().leader.is_some(),
    };
    match is_possible {
        true => None,
        false => missing_voters(members),
    }
}

/// What to do when this node reaches too few voters for a majority.
fn missing_voters(members: &[KnownMember]) -> Option<String> {
    let voters = members.iter().filter(|member| member.votes);
    let (reached, missing): (Vec<_>, Vec<_>) =
        voters.partition(|member| member.reachable == Some(true));
    let all = reached.len() + missing.len();
    if all == 0 {
        return Some("this node knows no voters: it is starting or stopping".to_owned());
    }
    let needed = (all / 2 + 1).saturating_sub(reached.len());
    if needed == 0 {
        return None;
    }
    let mut names: Vec<String> = missing.into_iter().map(names::member).collect();
    names.sort();
    let start = match names.as_slice() {
        [one] => one.clone(),
        [most @ .., last] if needed == 1 => format!("{} or {last}", most.join(", ")),
        [most @ .., last] if needed == names.len() => format!("{} and {last}", most.join(", ")),
        _ => format!("{needed} of {}", names.join(", ")),
    };
    Some(format!(
        "{} of {all} voters are not reachable: start {start}",
        names.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::command::NodeId;

    /// Voters `n1` to `n<all>`, of which the first ones are reachable.
    fn voters(reachable: u64, all: u64) -> Vec<KnownMember> {
        let voter = |node| KnownMember {
            node: NodeId(node),
            name: format!("n{node}"),
            address: format!("10.0.0.{node}:7421"),
            role: Role::Voter,
            votes: true,
            reachable: Some(node <= reachable),
            has_ca_key: node == 1,
        };
        (1..=all).map(voter).collect()
    }

    #[test]
    fn the_voters_to_start_are_named() {
        for (reachable, all, told) in [
            (
                0,
                0,
                Some("this node knows no voters: it is starting or stopping"),
            ),
            (1, 1, None),
            (2, 3, None),
            (
                1,
                3,
                Some("2 of 3 voters are not reachable: start n2 or n3"),
            ),
            (
                0,
                3,
                Some("3 of 3 voters are not reachable: start 2 of n1, n2, n3"),
            ),
            (
                2,
                5,
                Some("3 of 5 voters are not reachable: start n3, n4 or n5"),
            ),
            (0, 1, Some("1 of 1 voters are not reachable: start n1")),
            (
                0,
                2,
                Some("2 of 2 voters are not reachable: start n1 and n2"),
            ),
        ] {
            let missing = missing_voters(&voters(reachable, all));
            assert_eq!(missing.as_deref(), told, "{reachable} of {all}");
        }
    }

    #[test]
    fn learners_and_lease_clients_do_not_count_and_a_voter_without_a_name_is_named_by_its_address()
    {
        let mut members = voters(1, 4);
        members[3].votes = false;
        members[1].name.clear();
        let missing = missing_voters(&members);
        let told = "2 of 3 voters are not reachable: start 10.0.0.2:7421 or n3";
        assert_eq!(missing.as_deref(), Some(told));
    }
}
