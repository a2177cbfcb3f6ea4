//! A counter of amounts in windows: its bucket, its holder, and the calls that wait.

use super::lock;
use proto::policy::BUDGET_RULE;
use proto_ledger::limit::{
    Charge, CounterKey, HashKey, Kind, Limit, Scope, Window,
    bucket::{Bucket, Ticket},
    identity::counter_key,
    lease::{Holder, QuotaDenial, Subject, WaitingCall},
    ledger::{Definition, Group},
};
use std::sync::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// What a waiting call receives.
pub(super) type WaitResult = Result<Ticket, QuotaDenial>;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Rate {
    pub bucket: Bucket,
    inner: Mutex<Inner>,
}

/// Everything except the bucket. The lock is held only briefly and never during a wait.
#[derive(Debug)]
pub(super) struct Inner {
    pub holder: Holder,
    /// Waiting calls, and how to notify them.
    pub calls: Vec<(WaitingCall, oneshot::Sender<WaitResult>)>,
}

impl Rate {
    pub(super) fn new(bucket: Bucket, holder: Holder) -> Self {
        Self {
            bucket,
            inner: Mutex::new(Inner {
                holder,
                calls: Vec::new(),
            }),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    /// Whether the holder leases under another variant of this limit, and so under another `max`.
    /// Only the limit of a person's budget has variants.
    #[inline]
    pub(super) fn has_other_variant(&self, limit: &Limit) -> bool {
        limit.scope == Scope::Caller
            && *limit.rule == *BUDGET_RULE
            && self.lock().holder.subject().identity != limit.identity
    }

    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, Inner>> {
        self.inner.try_lock().ok()
    }
}

/// What the holder of a counter leases quota for. Only a call can tell the group of its key.
pub(super) fn subject_of(limit: &Limit, key: CounterKey, window: Window) -> Subject {
    Subject {
        identity: limit.identity,
        key,
        window,
        group: None,
        max: limit.max,
        is_read: limit.is_read,
    }
}

/// What a charge's holder leases quota for.
pub(super) fn subject(charge: &Charge<'_>, window: Window) -> Subject {
    Subject {
        group: charge.keys_max.map(|keys_max| Group {
            // A client opens as many sessions as it likes, so their keys are counted together. The identity is secret and the same on every node, so it can key the hash of the group.
            key: counter_key(
                &HashKey(charge.limit.identity.0.to_le_bytes()),
                charge.limit.identity,
                match charge.limit.scope {
                    Scope::Session | Scope::Grant | Scope::Caller => charge.grant,
                    Scope::Server | Scope::All => charge.scope_value,
                },
                None,
            ),
            keys_max: keys_max.min(Group::OF_CALLS - 2)
                | if charge.limit.counts_equal_calls {
                    Group::OF_CALLS
                } else {
                    0
                },
        }),
        ..subject_of(charge.limit, charge.key, window)
    }
}

/// The limit's definition for the ledger; `None` if the ledger does not count it.
pub(super) fn definition(limit: &Limit) -> Option<Definition> {
    let Kind::Rate(window) = limit.kind else {
        return None;
    };
    Some(Definition {
        identity: limit.identity,
        window,
        max: if limit.is_bounded_by_ledger() {
            limit.max
        } else {
            u64::MAX
        },
    })
}
