//! Removes nodes, says why the cluster cannot do without them, and cancels removals.

use super::{names, quorum};
use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use ::cluster::{
    handle::{Error, KnownMember},
    membership::judge_removal,
    wire::{self, MemberStatus, Operate},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad, conflict},
};
use http::StatusCode;
use proto::admin::members::{CancelRemoval, Done, Remove};
use proto_ledger::command::{MemberRefusal, NodeId, Role};
use std::time::Duration;

/// How long a node that is about to be removed may take to answer, and after how much more its leader has noticed a silence.
const PROBE_WAIT: Duration = Duration::from_secs(1);
const SILENCE_NOTICED: Duration = Duration::from_millis(3_200);
/// Most nodes that are removed at once.
const REMOVED_MAX: usize = 16;

pub(crate) async fn remove(
    state: &AdminState,
    caller: &Caller,
    request: Remove,
) -> Result<Done, AdminError> {
    check_count(&request.nodes)?;
    let target = request.nodes.join(" ");
    let handle = &state.cluster;
    let change = quorum::change(handle, async {
        let status = handle.status().await?;
        let nodes = find_all(&status, &request.nodes)?;
        // The leader decides. This first look spares a hopeless removal the preparation, which can
        // mark a day's usage as incomplete.
        judge_removal(&status.members, &nodes).map_err(|why| refusal(&status, &nodes, why))?;
        let prepared = prepare_removal(state, &request.nodes).await;
        prepared.map_err(ChangeError::refused)?;
        let removal = Operate::Remove {
            nodes: nodes.clone(),
        };
        match handle.operate(removal).await {
            Ok(_) => Ok(ChangeResult::plain(())),
            Err(Error::Member(why @ (MemberRefusal::NoMajority | MemberRefusal::LastVoter))) => {
                let newest = quorum::status(handle).await.unwrap_or(status);
                Err(refusal(&newest, &nodes, why))
            }
            Err(Error::Unreachable) => Err(incomplete(&target)),
            Err(error) => Err(error.into()),
        }
    });
    let change = Box::pin(change);
    audited(state, caller, "cluster.remove", Some(&target), change).await?;
    Ok(Done {})
}

pub(crate) async fn cancel(
    state: &AdminState,
    caller: &Caller,
    request: CancelRemoval,
) -> Result<Done, AdminError> {
    check_count(&request.nodes)?;
    let handle = &state.cluster;
    let change = quorum::change(handle, async {
        let nodes = find_all(&handle.status().await?, &request.nodes)?;
        handle.operate(Operate::CancelRemoval { nodes }).await?;
        Ok(ChangeResult::plain(()))
    });
    let target = request.nodes.join(" ");
    audited(
        state,
        caller,
        "cluster.cancel_removal",
        Some(&target),
        change,
    )
    .await?;
    Ok(Done {})
}

fn check_count(named: &[String]) -> Result<(), AdminError> {
    if !(1..=REMOVED_MAX).contains(&named.len()) {
        return Err(bad(format!("name 1 to {REMOVED_MAX} nodes")));
    }
    Ok(())
}

/// Says why the voters cannot do without these nodes, and what to do first.
fn refusal(status: &wire::Status, nodes: &[NodeId], why: MemberRefusal) -> ChangeError {
    let voters_that = |is_meant: &dyn Fn(&MemberStatus) -> bool| {
        let members = status.members.iter();
        let voters = members.filter(|member| member.role == Role::Voter && is_meant(member));
        let mut names: Vec<_> = voters.map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        names
    };
    let mut text = format!("nothing was changed: {why}");
    let leaving = voters_that(&|voter| voter.leaving);
    if !leaving.is_empty() {
        text += &format!(
            ". The pending removal of {} counts too: cancel it with `tollgate cluster remove --cancel {}`",
            leaving.join(", "),
            leaving.join(" ")
        );
    }
    let away = voters_that(&|voter| {
        !voter.reachable && !voter.learner && !voter.leaving && !nodes.contains(&voter.node)
    });
    if !away.is_empty() {
        text += &format!(
            ". Start {} first, or remove what is lost for good: `tollgate cluster remove {}`",
            away.join(", "),
            away.join(" ")
        );
    } else if leaving.is_empty() && why == MemberRefusal::NoMajority {
        text += ". A voter has not answered in time: see `tollgate cluster status`, then try again";
    }
    ChangeError::refused(conflict(text))
}

fn incomplete(named: &str) -> ChangeError {
    let mut change = ChangeError::from(Error::Unreachable);
    change.error.1 = format!(
        "the removal is not confirmed, and may still take effect: `tollgate cluster status` shows \
         whether it is pending, and `tollgate cluster remove --cancel {named}` cancels it"
    );
    change
}

/// Saves the totals of usage that the named nodes have, if they answer.
async fn prepare_removal(state: &AdminState, named: &[String]) -> Result<(), AdminError> {
    let is_named = |member: &KnownMember| {
        (named.iter()).any(|name| member.name == *name || names::id(member.node) == *name)
    };
    let mut leaving = state.cluster.members().await;
    leaving.retain(is_named);
    let nodes: Vec<_> = leaving.iter().map(|member| member.node).collect();
    let mut failed = Vec::new();
    if let Some(copies) = &state.usage {
        failed = copies.save_from(&nodes).await;
        // Of any other node, the last part tells which days it may have taken with it.
        for node in failed
            .iter()
            .filter(|node| !copies.totals.has_part_of(**node))
        {
            if !super::ended::has_ended(&state.peers, *node).await {
                copies
                    .mark_incomplete(copies.totals.today())
                    .await
                    .map_err(conflict)?;
            }
        }
    }
    let may_answer = |member: &KnownMember| is_named(member) && member.reachable != Some(false);
    if !super::fleet::are_heard(state, may_answer, PROBE_WAIT).await {
        // The leader records whether it hears a node, and believes that for a while after the node was cut off.
        tokio::time::sleep(SILENCE_NOTICED).await;
        leaving.retain(|member| member.node == state.cluster.node());
    }
    let unsaved =
        (leaving.iter()).find(|member| may_answer(member) && failed.contains(&member.node));
    unsaved.map_or(Ok(()), |member| {
        Err(conflict(format!(
            "{} could not hand its totals of usage to a voter that stays: try again, or stop it and remove it at another voter",
            names::member(member)
        )))
    })
}

fn find_all(status: &wire::Status, named: &[String]) -> Result<Vec<NodeId>, ChangeError> {
    let nodes = named.iter().map(|name| find(status, name));
    nodes
        .collect::<Result<_, _>>()
        .map_err(ChangeError::refused)
}

/// A member by its id or its name.
fn find(status: &wire::Status, text: &str) -> Result<NodeId, AdminError> {
    let named = |m: &&wire::MemberStatus| m.name == text || names::id(m.node) == text;
    let found: Vec<NodeId> = status
        .members
        .iter()
        .filter(named)
        .map(|m| m.node)
        .collect();
    match found[..] {
        [one] => Ok(one),
        // It may have been removed before. Then the cluster confirms the removal again.
        [] => names::parse_id(text).ok_or_else(|| {
            let why =
                format!("there is no node `{text}` (any more): see `tollgate cluster status`");
            (StatusCode::NOT_FOUND, why)
        }),
        _ => {
            let ids: Vec<String> = found.into_iter().map(names::id).collect();
            Err(conflict(format!(
                "several nodes are called `{text}`: name one by its id, {}",
                ids.join(" or ")
            )))
        }
    }
}
