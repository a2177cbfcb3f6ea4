//! What a node knows of the replicated state, and whether a leader has confirmed it.

use super::{BEHIND_PAUSE, DriverRequest, Handle};
use crate::lock::lock;
use proto_ledger::control::Control;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a voter may take to catch up with its leader. An election fits into it.
const CATCH_UP_WAIT: Duration = Duration::from_secs(4);

/// This node's copy of the control plane. It only moves on to later variants.
#[derive(Clone, Debug)]
pub enum ControlState {
    /// Nothing is known. A lease client stores no copy, and a voter must first read its log.
    Unread,
    /// The copy from this voter's disk, which lacks whatever was changed without it.
    Unconfirmed(Arc<Control>),
    /// A leader has confirmed it since the start. [`Handle::freshness`] says when it last did.
    Confirmed(Arc<Control>),
}

/// A voter cannot confirm that it has everything that its cluster has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfTouch {
    /// The time of its state, milliseconds since 1970.
    pub state_ms: u64,
}

impl Handle {
    /// What this node has read of the control plane.
    pub fn control_state(&self) -> ControlState {
        // These are read first, because the copy that they describe is published before them.
        let is_confirmed = self.shared.freshness.borrow().asked_ns != 0;
        let is_recovered = lock(&self.shared.applied).is_recovered;
        let control = self.shared.control.borrow().clone();
        if is_confirmed {
            ControlState::Confirmed(control)
        } else if is_recovered {
            ControlState::Unconfirmed(control)
        } else {
            ControlState::Unread
        }
    }

    /// Waits for [`ControlState::Confirmed`].
    pub async fn wait_for_confirmation(&self) {
        let _ = self.freshness().wait_for(|fresh| fresh.asked_ns != 0).await;
    }

    /// Makes the next confirmation in [`Handle::freshness`] come now, and not with the next poll.
    pub async fn request_confirmation(&self) {
        if let Some(driver) = &self.driver {
            let _ = driver.send(DriverRequest::Confirm).await;
        }
    }

    /// Waits until this voter has applied everything that was acknowledged before this call.
    pub async fn catch_up(&self) -> Result<(), OutOfTouch> {
        let applied = || *lock(&self.shared.applied);
        let catching_up = async {
            let leader_index = self.status().await.ok()?.applied;
            while applied().index < leader_index {
                sleep(BEHIND_PAUSE).await;
            }
            Some(())
        };
        let caught_up = timeout(CATCH_UP_WAIT, catching_up).await.ok().flatten();
        caught_up.ok_or_else(|| OutOfTouch {
            state_ms: applied().state_ms,
        })
    }
}
