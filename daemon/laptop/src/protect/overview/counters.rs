//! The counters of a protected server, as the admin API shows those of a gateway.

use daemon_api::counters::{permille, window_name};
use daemon_core::state::limiter::StoredCount;
use proto::admin::Counter;
use proto_ledger::limit::Limit;

/// A counter in the state directory of a `wrap`.
pub(super) fn stored_counter(count: &StoredCount, limit: &Limit) -> Counter {
    let max = (!limit.counts_only).then_some(limit.max);
    Counter {
        limit: limit.label.to_string(),
        counter: format!("{:032x}", count.key.0),
        identity: format!("{:032x}", limit.identity.0),
        scope: limit.scope.as_str().to_owned(),
        window: window_name(limit.kind),
        ends_ms: Some(count.ends_in_ms),
        used: limit.scale.show(count.used),
        max: max.map_or_else(|| "unlimited".to_owned(), |max| limit.scale.show(max)),
        used_permille: max.map_or(0, |max| permille(count.used.into(), max)),
        lost: "0".to_owned(),
        ..Counter::default()
    }
}
