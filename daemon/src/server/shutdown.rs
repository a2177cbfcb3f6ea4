//! The shutdown of what clients see: load balancers notice, sockets close, calls finish, and what is left is cut off.
//!
//! 1. For `bounds.drain_delay`, `/readyz` returns 503 while connections are still accepted. Replies
//!    carry `Connection: close` or GOAWAY. A single gateway on loopback skips the default delay if
//!    `/readyz` was never requested.
//! 2. The listening sockets close, and so do open-ended event streams. Requests on open connections
//!    are still served. A call whose client has left is given up, because nobody would get its
//!    result. On macOS, a client that connects at this moment may be reset.
//! 3. When no call is in flight and no request has arrived for half a second, idle connections
//!    close.
//! 4. A call that is left after `bounds.drain_timeout` gets a JSON-RPC error, which says that it
//!    may have been executed, and its audit record has the code `shut_down`. Charges are settled,
//!    audit records written, commands stopped and unspent leases returned. The cluster gets two
//!    seconds to store the last pins and marks.

use daemon_base::{bounds::Bounds, clock, drain::Phase, settings::Settings};
use daemon_core::{front::downstream::Connections, gateway::SharedState};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long no request may have come before idle connections are closed. HTTP/1.1 cannot announce that, and a request that a
/// load balancer is sending at that moment is lost.
const QUIET: Duration = Duration::from_millis(500);

/// How long clients get to read the errors of the calls that were cut.
const LAST_REPLIES: Duration = Duration::from_secs(1);

/// How often a shutdown looks whether it can go on.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// When a shutdown first reports what it waits for, and how often it repeats that. Most are over before.
const FIRST_REPORT: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// How long load balancers get to notice. A single gateway on loopback whose readiness nobody has
/// ever checked has none before it, so the default delay would only keep its user waiting.
pub(super) fn delay(shared: &SharedState, settings: &Settings) -> Duration {
    let configured = shared.bounds().drain_delay;
    let is_local = (settings.listeners.iter()).all(|listener| listener.address.ip().is_loopback());
    let is_unbalanced = is_local && settings.cluster.is_alone() && !shared.drain.is_watched();
    if is_unbalanced && configured == Bounds::default().drain_delay {
        return Duration::ZERO;
    }
    configured
}

/// Serves new connections for `delay`, then lets what is in flight finish for `patience`. Afterwards nothing is served.
pub(super) async fn drain(
    shared: &SharedState,
    connections: &Connections,
    delay: Duration,
    patience: Duration,
) {
    shared.drain.advance(Phase::Draining);
    if !delay.is_zero() {
        tracing::info!(
            delay_s = delay.as_secs_f32(),
            "draining: new connections are served until load balancers have noticed (bounds.drain_delay); a second signal \
             ends the gateway at once"
        );
        sleep(delay).await;
    }
    shared.drain.advance(Phase::Stopping);
    let finishing = async {
        until_quiet(shared, connections).await;
        shared.drain.advance(Phase::Closing);
        until_closed(shared, connections).await;
    };
    tokio::select! {
        () = finishing => {}
        () = report(shared, connections, patience) => {
            shared.drain.advance(Phase::Cutting);
            let _ = timeout(LAST_REPLIES, until_closed(shared, connections)).await;
        }
    }
    shared.drain.advance(Phase::Ended);
}

async fn until_closed(shared: &SharedState, connections: &Connections) {
    while connections.open() > 0 || shared.in_flight.calls.in_use() > 0 {
        sleep(LOOK_EVERY).await;
    }
}

/// Waits until no call is in flight and no request has come for a while, or nobody is connected.
async fn until_quiet(shared: &SharedState, connections: &Connections) {
    let (mut replies, mut since) = (shared.drain.replies(), clock::instant());
    while connections.open() > 0 && clock::since(since) < QUIET {
        sleep(LOOK_EVERY).await;
        let now = shared.drain.replies();
        if now != replies || shared.in_flight.calls.in_use() > 0 {
            (replies, since) = (now, clock::instant());
        }
    }
}

/// Logs what the shutdown waits for, until its time is over.
async fn report(shared: &SharedState, connections: &Connections, patience: Duration) {
    let until = clock::instant() + patience;
    let mut pause = FIRST_REPORT;
    loop {
        sleep(pause.min(until.saturating_duration_since(clock::instant()))).await;
        pause = REPORT_EVERY;
        let left = until.saturating_duration_since(clock::instant());
        let (calls, connections) = (shared.in_flight.calls.in_use(), connections.open());
        if left.is_zero() {
            tracing::warn!(calls, connections, "cut off (bounds.drain_timeout)");
            return;
        }
        tracing::info!(
            calls,
            connections,
            left_s = left.as_secs(),
            "waiting for calls in flight and for clients to disconnect; a second signal ends the gateway at once"
        );
    }
}
