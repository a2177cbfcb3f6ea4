//! Tells operators that the ledger refuses this node.

use proto_ledger::{limit::ledger::Refusal, time::Now};

/// Pause before the same error is logged again.
const REPEAT_NS: u64 = 60_000_000_000;

#[derive(Debug, Default)]
pub(super) struct RefusalLog {
    last: Option<&'static str>,
    /// When the error may be repeated, boot clock.
    repeat_ns: u64,
}

impl RefusalLog {
    /// Logs why no session can be opened. Returns the cause and its remedy.
    pub(super) fn report(&mut self, refusal: Option<Refusal>, now: Now) -> Option<&'static str> {
        let text = refusal.map(text);
        if let Some(why) = text
            && (self.last != text || self.repeat_ns <= now.boot_ns)
        {
            tracing::error!("the cluster refuses this node, so it gets no quota: {why}");
            self.repeat_ns = now.boot_ns.saturating_add(REPEAT_NS);
        }
        self.last = text;
        text
    }
}

fn text(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::UnknownSession => {
            "another process with this node's identity has started later: stop that process. If there is none, this \
             data directory is an older copy and the machine's clock is behind: correct the clock and restart the node"
        }
        Refusal::Secret => {
            "its `identity_secret` differs from that of the other nodes: configure the same one, or none"
        }
        Refusal::NodesFull => {
            "the cluster has as many nodes as it can have: remove those that no longer exist with \
             `tollgate cluster remove`"
        }
        _ => "its session cannot be opened: remove the node and let it join again",
    }
}
