//! Keeps this node's copy of the control plane up to date, and records how fresh it is.

use crate::{
    handle::{ControlFreshness, Shared},
    lock::lock,
    machine::Machine,
    wire::{Request, Response},
};
use proto_ledger::{control::Control, time::Now};
use std::{sync::Arc, time::Duration};

/// How long one of the node's own requests is repeated.
pub(crate) const REQUEST_TIMEOUT_NS: u64 = 1_000_000_000;

/// Polls the leader about once per `pause`, and at once when a newer version is announced.
#[derive(Debug)]
pub(crate) struct FreshnessPoller {
    pause_ns: u64,
    /// When to poll next; [`u64::MAX`] while a request is outstanding.
    due_ns: u64,
    /// How much earlier the poll leaves if the node is awake anyway, as a voter is for a heartbeat.
    slack_ns: u64,
    /// Somebody waits for the response to a request that has not been sent yet.
    is_awaited: bool,
    /// The newest version that the leader announced.
    latest_version: u64,
    /// The copy being read, published once it is complete.
    reading: Control,
    /// The index up to which the log on the disk was committed at the start; 0 without a log.
    stored_index: u64,
}

impl FreshnessPoller {
    pub(crate) fn new(pause: Duration, stored_index: u64, now: Now) -> Self {
        Self {
            pause_ns: u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX),
            due_ns: now.boot_ns,
            slack_ns: 0,
            is_awaited: false,
            latest_version: 0,
            reading: Control::default(),
            stored_index,
        }
    }

    /// Notes how far a voter has applied its log. Once it has read its disk, that control plane is
    /// published, unless a leader has been quicker.
    pub(crate) fn follow_log(&self, machine: &Machine, shared: &Shared) {
        let mut applied = lock(&shared.applied);
        applied.index = machine.index();
        applied.state_ms = machine.now_ms();
        if !applied.is_recovered && (1..=machine.index()).contains(&self.stored_index) {
            applied.is_recovered = true;
            if shared.freshness.borrow().asked_ns == 0 {
                shared
                    .control
                    .send_replace(Arc::new(machine.control().clone()));
            }
        }
    }

    /// Boot clock, nanoseconds.
    pub(crate) fn deadline_ns(&self) -> u64 {
        self.due_ns
    }

    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.due_ns.saturating_sub(self.slack_ns) <= now.boot_ns
    }

    /// The request to send, and its deadline.
    pub(crate) fn next_request(&mut self, now: Now) -> (Request, u64) {
        self.due_ns = u64::MAX;
        self.slack_ns = 0;
        self.is_awaited = false;
        let deadline_ns = now.boot_ns.saturating_add(REQUEST_TIMEOUT_NS);
        let have = self.reading.position();
        (Request::Fresh { have }, deadline_ns)
    }

    /// Polls at once, or as soon as the outstanding request has its response.
    pub(crate) fn hurry(&mut self) {
        self.is_awaited = true;
        if self.due_ns != u64::MAX {
            self.due_ns = 0;
        }
    }

    /// The leader announced a newer version.
    pub(crate) fn newer_version(&mut self, version: u64, now: Now) {
        self.latest_version = self.latest_version.max(version);
        if self.latest_version > self.reading.version() && self.due_ns != u64::MAX {
            self.due_ns = now.boot_ns;
        }
    }

    /// Takes the response to a request sent at `asked`. Returns the version of the membership.
    pub(crate) fn receive(
        &mut self,
        response: Option<Response>,
        sent: Now,
        now: Now,
        shared: &Shared,
    ) -> Option<u64> {
        self.due_ns = now.boot_ns.saturating_add(self.pause_ns);
        let Some(Response::Fresh {
            page,
            members_version,
            ..
        }) = response
        else {
            // Grants may be denied until a leader answers, so the next request follows soon.
            self.due_ns = now.boot_ns.saturating_add(self.pause_ns / 8);
            return None;
        };
        match self.reading.adopt(page) {
            Ok(true) if self.reading.is_complete() => {
                shared.control.send_replace(Arc::new(self.reading.clone()));
            }
            Ok(_) => {}
            Err(stale) => {
                tracing::warn!(%stale, "the copy of the control plane is read again from the beginning");
                self.reading = Control::default();
                self.due_ns = now.boot_ns.saturating_add(self.pause_ns / 4);
                return Some(members_version);
            }
        }
        if !self.reading.is_complete() {
            // Pages are missing, so nothing can be said about the freshness of the whole yet.
            self.due_ns = now.boot_ns;
        } else {
            let version = self.reading.version();
            shared.freshness.send_replace(ControlFreshness {
                version,
                asked_ns: sent.boot_ns,
            });
            if self.latest_version > version || self.is_awaited {
                self.due_ns = now.boot_ns;
            } else {
                self.slack_ns = self.pause_ns / 8;
                self.due_ns = self.due_ns.saturating_add(self.slack_ns / 2);
            }
        }
        Some(members_version)
    }
}
