//! What changes while a call's reply arrives.

use super::Receipt;
use crate::gateway::request::{cut::CutWatch, life::CallState};
use daemon_base::local_arc::LocalArc;
use proto::{mask::Credential, policy::Policy, replies::ReplyRules};
use std::{cell::Cell, future::poll_fn, pin::Pin, rc::Rc, sync::Arc, task::Poll, time::Instant};

pub struct ReplyProgress {
    pub state: CallState,
    pub deadline: Instant,
    pub cut: CutWatch,
    /// The revision of the view that the next three are from. A stream follows each new view.
    pub view: u64,
    pub policy: Option<LocalArc<Policy>>,
    pub rules: Option<Box<ReplyRules>>,
    /// The server's configured credentials from before and after a rotation during the call.
    pub rotated_credentials: Option<Arc<[Credential]>>,
    /// The tokens and keys that the server has been sent for the caller's account.
    pub presented_credentials: Option<Arc<[Credential]>>,
    /// The tool that the call reaches through its own.
    pub inner_tool: Option<Box<proto::policy::InnerTool>>,
    /// The revision of the server's pins, for a stream that tells its client of changed lists.
    pub pins_revision: Option<u64>,
    /// The id of the session that this reply begins.
    pub session_id: Option<Arc<str>>,
    /// Shared with the delivery of a reply that its client may be slow to read.
    pub(super) receipt: Option<Rc<Receipt>>,
}

impl ReplyProgress {
    #[inline]
    pub fn new(
        view: u64,
        policy: Option<LocalArc<Policy>>,
        cut: CutWatch,
        deadline: Instant,
    ) -> Self {
        Self {
            state: CallState::Admitted,
            deadline,
            cut,
            view,
            policy,
            rules: None,
            rotated_credentials: None,
            presented_credentials: None,
            inner_tool: None,
            pins_revision: None,
            session_id: None,
            receipt: None,
        }
    }
}

/// Set when the client has left before the reply was over.
#[derive(Debug, Default)]
pub struct ClientLeft(Cell<bool>);

impl ClientLeft {
    pub fn set(&self) {
        self.0.set(true);
    }
    pub fn get(&self) -> bool {
        self.0.get()
    }
}

/// Waits for something of the server, unless the client leaves and that is the end of it.
pub async fn unless_abandoned<T>(
    left: &ClientLeft,
    after: AfterClient,
    mut waiting: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    poll_fn(|cx| match left.get() && after != AfterClient::GoesOn {
        // Whoever sets `left` polls this once more.
        true => Poll::Ready(None),
        false => waiting.as_mut().poll(cx).map(Some),
    })
    .await
}

/// What becomes of an exchange whose client has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterClient {
    /// The server is not notified and works on: the exchange lasts until its reply.
    GoesOn,
    /// The connection to the server is closed, which cancels the call; it may work on for a while all the same.
    Cancelled,
    Over,
}
