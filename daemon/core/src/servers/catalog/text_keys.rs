//! Lets other programs name a list by a text. The gateway itself uses a [`ListId`].

use super::{AsListId, Catalog, ListForm, ListId, ListVersion, Listing, ReuseTerms};
use proto_ledger::id::ServerName;
use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListKey {
    pub server: ServerName,
    /// Everything else that the list depends on.
    pub reader: String,
    /// The list comes over a session's own connection.
    pub is_of_session: bool,
}

impl AsListId for ListKey {
    fn as_list_id(&self) -> Cow<'_, ListId> {
        Cow::Owned(ListId {
            session: self.is_of_session.then_some(0),
            ..ListId::new(&self.server, &self.reader, ListForm::Other)
        })
    }
}

/// [`Catalog::reusable`] and [`Catalog::keep_for_reuse`] with a text as the key.
pub struct ReusableLists(pub(super) Arc<Catalog>);

impl ReusableLists {
    pub fn get(
        &self,
        (server, reader): (&ServerName, &str),
        version: ListVersion,
    ) -> Option<(Arc<Listing>, Duration)> {
        let key = ListId::new(server, reader, ListForm::Other);
        self.0.reusable(&key, version)
    }

    pub fn keep(
        &self,
        (server, reader): (&ServerName, String),
        listing: &Arc<Listing>,
        (version, requested): (ListVersion, Instant),
        life: Duration,
    ) {
        let key = ListId::new(server, &reader, ListForm::Other);
        let terms = ReuseTerms {
            version,
            requested,
            life,
        };
        self.0.keep_for_reuse(&key, listing.clone(), terms);
    }

    pub fn has_server(&self, server: &ServerName) -> bool {
        self.0.has_reusable(server)
    }
}
