//! Lets a running `wrap` follow the files of its policy.

use super::assemble::with_policy;
use crate::gateway::SharedState;
use proto::policy::Policy;
use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};
use tokio::time::sleep;

/// How often the files are read while the client is silent, so that it hears of another list.
const POLL: Duration = Duration::from_secs(2);

/// Returns a policy if there is a usable one that differs from the last.
pub type PolicySource = Box<dyn FnMut() -> Option<Policy>>;

pub(super) struct PolicyFollower {
    pub source: RefCell<PolicySource>,
    pub shared: Arc<SharedState>,
}

impl PolicyFollower {
    /// This precedes each message of the client, so a change that is saved holds for the next call.
    pub fn look(&self) {
        let shared = &self.shared;
        let (Some(policy), Some(view)) = (self.source.borrow_mut()(), shared.views.load()) else {
            return;
        };
        shared.limiter.follow_in_directory(&policy);
        shared.marks.store.share_durations(&policy);
        if let Some(trail) = shared
            .sole_client
            .as_ref()
            .and_then(|client| client.trail.as_ref())
        {
            trail.set_limits(&policy.limits);
        }
        shared.views.activate(with_policy(&view, policy).into());
    }

    pub async fn keep_looking(self: Rc<Self>) {
        loop {
            sleep(POLL).await;
            self.look();
        }
    }
}
