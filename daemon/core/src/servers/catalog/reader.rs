//! To whom a server has listed its definitions. It may list others for each account and connection.

use crate::servers::upstream::EndedConnection;
use proto::{generation::Generation, mcp::DefinitionKind};

/// A caller, as far as a server can tell it from others.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct ListReader<'a> {
    pub grant: &'a str,
    /// The scope of the caller's account, if the server tells callers apart.
    pub account: Option<&'a str>,
}

/// The connection over which a list has come, or a call will go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListConnection {
    /// HTTP without a session. The server sees no difference between grants.
    Stateless,
    /// The only connection of a grant, such as the command of `wrap`.
    OfGrant,
    /// The bridge with this number, which clients share.
    Bridge(u64),
    /// A client's session, which may have a process or a replica of another version.
    OfSession {
        key: u64,
        generation: Option<Generation>,
    },
}

/// The number of a server's address, and a connection to it.
pub(super) type Route = (u64, ListConnection);

/// Everything that a server's definitions depend on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReaderKey {
    pub kind: DefinitionKind,
    /// Empty where grants share their lists.
    pub(super) grant: Box<str>,
    account: Option<Box<str>>,
    /// `None`: any of them.
    pub(super) route: Option<Route>,
}

impl ReaderKey {
    /// `source` is [`ListChanges::source`](crate::servers::upstream::ListChanges::source).
    pub fn new(
        kind: DefinitionKind,
        reader: ListReader<'_>,
        source: u64,
        connection: ListConnection,
    ) -> Self {
        Self {
            kind,
            grant: reader.grant.into(),
            account: reader.account.map(Into::into),
            route: Some((source, connection)),
        }
    }

    /// The key of what the server has listed to the same account on any connection.
    pub fn on_any_connection(&self) -> Self {
        Self {
            kind: self.kind,
            grant: self.account.as_ref().map_or("", |_| &self.grant).into(),
            account: self.account.clone(),
            route: None,
        }
    }

    /// Whether a list of another reader of its account may judge its calls.
    pub(super) fn is_stateless(&self) -> bool {
        matches!(self.route, Some((_, ListConnection::Stateless)))
    }

    /// The end after which its list is of no use, if its connection has one.
    pub(super) fn lasts_until(&self) -> Option<EndedConnection> {
        match self.route?.1 {
            ListConnection::OfSession { key, .. } => Some(EndedConnection::Session(key)),
            ListConnection::Bridge(number) => Some(EndedConnection::Bridge(number)),
            ListConnection::Stateless | ListConnection::OfGrant => None,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.grant.len() + self.account.as_deref().map_or(0, str::len)
    }
}
