//! Names the lists that the gateway requests, and says when one may be shown again.

use super::merged::ListKind;
use daemon_base::view::PinMode;
use proto::mcp::overrides::ToolOverrides;
use proto_ledger::id::ServerName;
use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

/// Everything that a requested list depends on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListId {
    pub server: ServerName,
    /// The scope of the account that has asked.
    pub account: Box<str>,
    /// `None`: all grants share the list.
    pub grant: Option<Box<str>>,
    /// The key of the session over whose own connection it comes.
    pub session: Option<u64>,
    pub form: ListForm,
}

/// What is made of the server's reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListForm {
    AssessedTools,
    Instructions {
        /// That of the policy whose masks have searched them.
        policy_revision: Option<Arc<str>>,
    },
    Listing {
        kind: ListKind,
        prefix: String,
        policy_revision: Option<Arc<str>>,
        capabilities: u8,
        extensions: Option<Arc<str>>,
        overrides: Option<Arc<ToolOverrides>>,
        pin: PinMode,
    },
    /// The list of a [`ListKey`](super::ListKey).
    Other,
}

/// A [`ListId`], or a [`ListKey`](super::ListKey).
pub trait AsListId {
    fn as_list_id(&self) -> Cow<'_, ListId>;
}

/// What must be as it was when a list was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListVersion {
    pub view: u64,
    pub pins: u64,
    /// Grows with each known change of the server's list.
    pub changes: u64,
}

/// A list is shown again while its version matches, and for its life at most.
#[derive(Clone, Copy, Debug)]
pub struct ReuseTerms {
    pub version: ListVersion,
    pub requested: Instant,
    pub life: Duration,
}

impl ListId {
    /// A list that depends on no grant and no session.
    pub fn new(server: &ServerName, account: &str, form: ListForm) -> Self {
        Self {
            server: server.clone(),
            account: account.into(),
            grant: None,
            session: None,
            form,
        }
    }
}

impl AsListId for ListId {
    fn as_list_id(&self) -> Cow<'_, ListId> {
        Cow::Borrowed(self)
    }
}
