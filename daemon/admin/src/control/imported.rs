//! Moves a grant that `tollgate import` has written into a file into the cluster.
//!
//! The first change stores it with `replaces`, which names one of its tokens, and with `moved`.
//! Only then is its entry removed, so a crash in between leaves what a read-only file or another
//! node's file has too: a [`Leftover`]. That is never served, and can only end the stored grant.
//!
//! Earlier releases do not know `moved`, and end a stored grant whose entry is removed. So a grant
//! without that key still needs its entry.

use daemon_base::view::{DefinedIn, Grant, View};
use daemon_config::{
    GrantDocument, Loaded,
    documents::{StoredGrant, unplaced},
    grant_entry::GrantEntry,
};
use proto::grant::{TokenHash, is_imported};
use proto_ledger::time::rfc3339;
use serde_json::json;

/// An entry of this node's files that has the id or the replaced token of a stored grant.
pub(crate) struct Leftover<'a> {
    pub(crate) id: &'a str,
    pub(crate) entry: &'a GrantEntry,
    has_token: bool,
    stored: &'a GrantDocument,
}

pub fn leftovers<'a>(files: &'a Loaded, stored: &'a GrantDocument) -> Vec<Leftover<'a>> {
    let Some(token) = stored.replaces else {
        return Vec::new();
    };
    let holder = files.view.grants.get(&token).map(|grant| &*grant.id);
    let renamed = holder.filter(|id| **id != *stored.id);
    let leftover = |id: &'a str| {
        let entry = files.grant_places.get(id)?;
        Some(Leftover {
            id,
            entry,
            has_token: holder == Some(id),
            stored,
        })
    };
    renamed
        .into_iter()
        .chain([&*stored.id])
        .filter_map(leftover)
        .collect()
}

impl Leftover<'_> {
    /// Why it must not simply be removed, and what to do instead.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        let is_sooner = |end_ms| self.stored.expires_ms.is_none_or(|own_ms| end_ms < own_ms);
        if !self.has_token {
            Some("The entry has another token: give it another id, or remove it")
        } else if self.stored.revoked {
            None
        } else if self.entry.revoked || self.entry.expires_ms.is_some_and(is_sooner) {
            Some(
                "Only the entry ends the grant: store that with `tollgate grant revoke` or `grant set --expires`",
            )
        } else if !self.stored.moved {
            Some(
                "Removing the entry ends the grant: `tollgate grant set` or `grant rotate` moves it once all nodes run this release",
            )
        } else {
            None
        }
    }

    pub(crate) fn warning(&self) -> String {
        format!(
            "the grant `{}` is stored in the gateway, and is still in {}. {}",
            self.stored.id,
            self.entry,
            self.obstacle().unwrap_or("Remove that entry")
        )
    }

    /// Whether it differs from the files before in a way that cannot apply.
    pub(super) fn is_edited_in_vain(&self, before: &Loaded) -> bool {
        let terms = |entry| {
            let mut grant = document(entry);
            grant.fields.expires = None;
            grant
        };
        let is_needed_back =
            self.has_token && *self.id == *self.stored.id && lacks_entry(before, self.stored);
        let now = terms(self.entry);
        let is_edited = match before.grant_places.get(self.id) {
            Some(former) => terms(former).to_json() != now.to_json(),
            // A deployment brings back the entry that the gateway has removed.
            None if self.has_token && *self.id == *self.stored.id => {
                let mut notes = before.moved_grants.iter();
                let note = notes.rfind(|note| note["id"] == self.id);
                note.is_some_and(|note| note["servers"] != json!(now.fields.servers))
            }
            None => true,
        };
        !self.entry.revoked && !is_needed_back && is_edited
    }
}

/// Whether a stored grant that has not moved has lost the entry that it needs.
pub(super) fn lacks_entry(files: &Loaded, stored: &GrantDocument) -> bool {
    let token = stored.replaces.filter(|_| !stored.moved && !stored.revoked);
    token.is_some_and(|token| original(&files.view, &stored.id, token).is_none())
}

/// The grant of a file that has this id and this token, unless that file revokes it.
pub(super) fn original<'v>(view: &'v View, id: &str, token: TokenHash) -> Option<&'v Grant> {
    let grant = view.grants.get(&token)?;
    let is_meant = grant.origin == DefinedIn::File && *grant.id == *id && grant.who.is_none();
    (is_meant && !grant.revoked).then_some(grant)
}

/// The end of the file's grant, if it makes this change to the copy useless.
pub(super) fn outlasts(
    original: &Grant,
    stored: Option<&StoredGrant>,
    new: &StoredGrant,
    now_ms: u64,
) -> Option<String> {
    let end_ms = original.expires_ms?;
    let is_asked_for = stored.is_none_or(|stored| {
        stored.expires_ms() != new.expires_ms() || stored.to_json() == new.to_json()
    });
    let is_extended = is_asked_for && new.expires_ms().is_none_or(|own_ms| own_ms > end_ms);
    (!new.fields.revoked && (is_extended || end_ms <= now_ms)).then(|| rfc3339(end_ms))
}

/// Whether a first copy of that grant may be stored.
pub(super) fn is_replaceable(view: &View, id: &str, token: TokenHash) -> bool {
    original(view, id, token).is_some_and(|grant| is_imported(grant.label.as_deref()))
}

/// The document that stores an imported grant as its file has it.
pub(super) fn copy(files: &Loaded, id: &str) -> Option<StoredGrant> {
    let mut document = document(files.grant_places.get(id)?);
    let mut tokens = files
        .view
        .grants
        .tokens_of(id)
        .filter(|(_, grant)| !grant.former);
    let (token, _) = tokens.find(|(token, _)| is_replaceable(&files.view, id, **token))?;
    document.fields.replaces = Some(unplaced(token.to_string()));
    Some(document)
}

/// An entry's keys as a new document, without its id and whether it is revoked.
fn document(entry: &GrantEntry) -> StoredGrant {
    let written = StoredGrant::read(entry.written.as_bytes()).unwrap_or_default();
    let mut document = StoredGrant::default();
    document.fields = written.fields;
    document.fields.id = Default::default();
    document.fields.revoked = false;
    document
}

#[cfg(test)]
mod tests {
    use crate::control::builder::ViewBuilder;
    use daemon_config::{grant_entry, load_text};
    use proto::grant::TokenHash;
    use proto_ledger::control::{Change, Control, Kind};

    /// What a move leaves in the file and in the cluster. Later releases must read both.
    const FILE: &str = r#"grants:
  # Moved into the gateway (see `tollgate grant list`). It was: {"id":"g","label":"s (imported from x)","servers":{}}
"#;
    const STORED: &str = r#"{"token_sha256":"HASH","servers":{},"replaces":"HASH","moved":true}"#;

    #[test]
    fn only_a_moved_grant_is_served_without_its_entry() {
        assert_eq!(grant_entry::moved(FILE)[0]["id"], "g");
        let files = load_text(FILE, "/".as_ref(), 1).unwrap();
        let token = TokenHash([1; 32]);
        let is_served = |document: &str| {
            let body = document.replace("HASH", &token.to_string());
            let change = Change {
                kind: Kind::Grant,
                name: "g".into(),
                body: Some(body.as_bytes().into()),
                expect: None,
                by: "test".into(),
            };
            let mut control = Control::default();
            control.apply(&change, 0).unwrap();
            let view = ViewBuilder::default().build(&files, &control, 1);
            view.grants.get(&token).is_some_and(|grant| !grant.barred)
        };
        assert!(is_served(STORED));
        assert!(!is_served(&STORED.replace(r#","moved":true"#, "")));
    }
}
