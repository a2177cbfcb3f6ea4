//! Requests without a response.

use crate::wire::Request;
use proto_ledger::{command::NodeId, time::Now};

#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) request: Request,
    pub(super) deadline_ns: u64,
    /// The voter that it was last sent to, and when.
    pub(super) sent: Option<(NodeId, u64)>,
    /// The same for the first of the times in a row that it was sent to this voter, unless the voter has declined it.
    pub(super) first_sent: Option<(NodeId, u64)>,
    /// It was sent more than once: nobody knows which one a response belongs to.
    pub(super) is_repeated: bool,
    /// Consecutive responses of [`Response::Unknown`].
    pub(super) unknowns: u32,
    /// Its entry in `due`.
    pub(super) due_ns: u64,
}

impl PendingRequest {
    pub(super) fn new(request: Request, deadline_ns: u64, now: Now) -> Self {
        Self {
            request,
            deadline_ns,
            sent: None,
            first_sent: None,
            is_repeated: false,
            unknowns: 0,
            due_ns: now.boot_ns,
        }
    }

    pub(super) fn send_to(&mut self, to: NodeId, now: Now) {
        self.is_repeated |= self.sent.is_some();
        self.sent = Some((to, now.boot_ns));
        self.first_sent = self
            .first_sent
            .filter(|(first, _)| *first == to)
            .or(self.sent);
    }

    /// For how long this voter has had the request.
    pub(super) fn age_ns(&self, voter: NodeId, now: Now) -> Option<u64> {
        let (_, sent_ns) = self.first_sent.filter(|(to, _)| *to == voter)?;
        Some(now.boot_ns.saturating_sub(sent_ns))
    }

    pub(super) fn is_lease(&self) -> bool {
        matches!(
            self.request,
            Request::Lease { .. } | Request::LeaseBatch { .. } | Request::Refund { .. }
        )
    }
}
