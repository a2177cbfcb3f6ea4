//! What operators change about counters: lost quota, windows.

use super::{counter_key, report, shown_units};
use crate::{
    AdminState,
    nodes::{names, quorum},
    operate::{ChangeResult, audited},
};
use ::cluster::{
    handle::{Error, Handle, OperateResult},
    wire::{Operate, Row},
};
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad},
};
use daemon_core::rules::budgets;
use http::StatusCode;
use proto::admin::members::{Credit, Credited, Done, OpenWindows, Reset};
use proto_ledger::limit::{CounterKey, Identity, Scale, ledger::Counters};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a reset waits for nodes to return what they hold, and how often it looks.
const RECALL_WAIT: Duration = Duration::from_secs(1);
const RECALL_PAUSE: Duration = Duration::from_millis(10);
/// Most limits whose windows are opened by name at once.
const OPENED_MAX: usize = 1_000;

/// Gives back what dead nodes held, or reports how much that is.
pub(crate) async fn credit(
    state: &AdminState,
    caller: &Caller,
    request: Credit,
) -> Result<Credited, AdminError> {
    let key = key(&request.counter)?;
    let (row, scale) = row(state, key).await?;
    let reply = |credited, lost| Credited {
        credited: shown_units(scale, credited),
        lost: shown_units(scale, lost),
        max: shown_units(scale, row.max.into()),
    };
    if !request.allow_excess {
        return Ok(reply(0, row.lost));
    }
    let change = quorum::change(&state.cluster, async {
        let units = match state.cluster.operate(Operate::Credit { key }).await? {
            OperateResult::Credited(units) => units,
            OperateResult::Done | OperateResult::Version(_) => 0,
        };
        let reply = reply(units, 0);
        Ok(ChangeResult {
            detail: Some(reply.credited.clone()),
            reply,
            version: None,
        })
    });
    let (action, target) = ("limits.credit", Some(&*request.counter));
    audited(state, caller, action, target, change).await
}

pub(crate) async fn reset(
    state: &AdminState,
    caller: &Caller,
    request: Reset,
) -> Result<Done, AdminError> {
    let key = key(&request.counter)?;
    let (row, _) = row(state, key).await?;
    let change = quorum::change(&state.cluster, async {
        reset_counter(&state.cluster, key).await?;
        budgets::warn_anew(&state.cluster, Some(&[row.identity])).await?;
        Ok(ChangeResult::plain(Done {}))
    });
    let (action, target) = ("limits.reset", Some(&*request.counter));
    audited(state, caller, action, target, change).await
}

/// Forgets what was spent of a counter. What a silent node holds stays deducted.
async fn reset_counter(cluster: &Handle, key: CounterKey) -> Result<(), Error> {
    // The ledger forgets only what nodes have reported, and a recall makes them report.
    cluster.recall(key).await?;
    let _ = timeout(RECALL_WAIT, recalled(cluster, key)).await;
    cluster.operate(Operate::Reset { key }).await?;
    Ok(())
}

/// Ends when no node holds quota of a counter.
async fn recalled(cluster: &Handle, key: CounterKey) {
    let holds = |row: &Row| row.holders.iter().any(|node| node.leased > node.spent);
    while (cluster.counters(one(key)).await).is_ok_and(|(rows, ..)| rows.iter().any(holds)) {
        sleep(RECALL_PAUSE).await;
    }
}

fn one(key: CounterKey) -> Counters {
    Counters {
        key: Some(key),
        most: 1,
        ..Counters::default()
    }
}

/// Opens the windows that count as used up.
pub(crate) async fn open_windows(
    state: &AdminState,
    caller: &Caller,
    request: OpenWindows,
) -> Result<Done, AdminError> {
    let limits = request.limit.as_deref().map(|text| labelled(state, text));
    let limits = limits.transpose()?;
    let change = quorum::change(&state.cluster, async {
        let were_used_up = state.cluster.used_up().await?.is_some();
        state.cluster.open_windows(limits.clone()).await?;
        if were_used_up {
            budgets::warn_anew(&state.cluster, limits.as_deref()).await?;
        }
        Ok(ChangeResult::plain(Done {}))
    });
    let target = request.limit.as_deref().unwrap_or("*");
    audited(state, caller, "limits.open", Some(target), change).await
}

/// The limits whose names contain a text.
fn labelled(state: &AdminState, text: &str) -> Result<Vec<Identity>, AdminError> {
    let view = state.views.load();
    let known = view.as_deref().map(names::Limits::of).unwrap_or_default();
    let found: Vec<Identity> = known.labelled(text).take(OPENED_MAX + 1).collect();
    match found.len() {
        0 => Err((
            StatusCode::NOT_FOUND,
            format!("no limit's name contains `{text}`: see `tollgate limits show`"),
        )),
        1..=OPENED_MAX => Ok(found),
        _ => Err(bad(format!(
            "the names of more than {OPENED_MAX} limits contain `{text}`: use a longer text, or none for all limits"
        ))),
    }
}

fn key(counter: &str) -> Result<CounterKey, AdminError> {
    counter_key(counter)
        .ok_or_else(|| bad("`counter` is a key as `tollgate limits show` prints it"))
}

/// A counter of the ledger, and the scale of its units as far as this node knows it.
async fn row(state: &AdminState, key: CounterKey) -> Result<(Row, Scale), AdminError> {
    let read = quorum::change(&state.cluster, async {
        report(&state.limiter).await;
        Ok(state.cluster.counters(one(key)).await?)
    });
    let (rows, ..) = read.await.map_err(|failed| failed.error)?;
    let row = rows.into_iter().next().ok_or_else(|| {
        let why = "no such counter is in use: see `tollgate limits show`";
        (StatusCode::NOT_FOUND, why.to_owned())
    })?;
    let view = state.views.load();
    let known = view.as_deref().map(names::Limits::of).unwrap_or_default();
    let scale = known.limit(row.identity).map(|limit| limit.scale);
    Ok((row, scale.unwrap_or(Scale::Integer)))
}
