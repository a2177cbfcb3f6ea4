//! Remembers in the data directory what no edit of the files may undo, not even while the node is
//! down: which tokens have moved out of them, and when they end a grant that has moved.

use super::imported::{Leftover, leftovers};
use daemon_base::{clock, state_file::StateFile};
use daemon_config::{GrantDocument, Loaded, documents::StoredGrant};
use proto::grant::TokenHash;
use proto_ledger::control::{Control, Kind, RESOURCES_MAX};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
};

const VERSION: u32 = 1;

#[derive(Clone, Default)]
pub(super) struct FileEnds {
    known: StoredEnds,
    saved: StoredEnds,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FileEnd {
    /// Milliseconds since 1970; 0 for a revocation.
    pub(crate) at_ms: u64,
    /// The replaced token, since a later grant may have the same id.
    replaces: String,
    /// A version of the control plane that has the grant.
    control: u64,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredEnds {
    version: u32,
    /// The ends that the stored grants do not have yet, by the grants' ids.
    grants: BTreeMap<String, FileEnd>,
    /// The hashes of the tokens that stored grants replace, or did before they were deleted.
    #[serde(default)]
    moved_tokens: BTreeSet<String>,
}

impl FileEnd {
    /// Whether it ends the grant that has this document.
    pub(crate) fn is_of(&self, document: &StoredGrant) -> bool {
        document
            .replaced_token()
            .is_some_and(|token| token.to_string() == self.replaces)
    }
}

/// The end that its entries give a grant.
fn end_ms(entries: &[Leftover<'_>]) -> Option<u64> {
    let ends = entries
        .iter()
        .filter_map(|left| left.entry.revoked.then_some(0).or(left.entry.expires_ms));
    ends.min()
}

fn file(data_dir: &Path) -> StateFile {
    StateFile {
        path: data_dir.join("ended-grants.json"),
        version_max: VERSION,
        bytes_max: 64 << 20,
        without_it: "to serve again the grants that only this node's files have ended",
    }
}

impl FileEnds {
    pub(super) fn load(data_dir: &Path) -> io::Result<Self> {
        let known = file(data_dir).read::<StoredEnds>()?.unwrap_or_default();
        Ok(Self {
            saved: known.clone(),
            known,
        })
    }

    pub(super) fn save(&mut self, data_dir: &Path) -> io::Result<()> {
        if self.known != self.saved {
            self.known.version = VERSION;
            file(data_dir).write(&self.known)?;
            self.saved = self.known.clone();
        }
        Ok(())
    }

    /// Notes the end that its entries give a stored grant of this version. Until that end passes,
    /// they may change it.
    pub(super) fn note(&mut self, grant: &GrantDocument, version: u64, entries: &[Leftover<'_>]) {
        let Some(replaces) = grant.replaces.map(|token| token.to_string()) else {
            return;
        };
        if self.known.moved_tokens.len() < RESOURCES_MAX {
            self.known.moved_tokens.insert(replaces.clone());
        }
        let known = self.known.grants.remove(&*grant.id);
        let end = if grant.moved && !grant.revoked {
            let now_ms = clock::now().unix_ms;
            let passed = known.filter(|end| end.replaces == replaces && end.at_ms <= now_ms);
            let written = end_ms(entries).map(|at_ms| FileEnd {
                at_ms,
                replaces,
                control: version,
            });
            let first = passed
                .into_iter()
                .chain(written)
                .min_by_key(|end| end.at_ms);
            first.filter(|end| grant.expires_ms.is_none_or(|own_ms| end.at_ms < own_ms))
        } else {
            // A starting node may not have read the version yet with which the grant has moved.
            known.filter(|end| version < end.control)
        };
        self.known
            .grants
            .extend(end.map(|end| (grant.id.to_string(), end)));
    }

    /// Whether an end of this grant has passed which these files no longer show.
    pub(super) fn would_revive(&self, files: &Loaded, grant: &GrantDocument) -> bool {
        let has_passed = |at_ms| at_ms <= clock::now().unix_ms;
        let end = self.known.grants.get(&*grant.id).filter(|_| grant.moved);
        end.is_some_and(|end| has_passed(end.at_ms))
            && !end_ms(&leftovers(files, grant)).is_some_and(has_passed)
    }

    /// The ids of the entries that have a token which has moved, and do not revoke it.
    pub(super) fn moved_entries<'f>(&self, files: &'f Loaded) -> BTreeSet<&'f str> {
        let tokens = self.known.moved_tokens.iter();
        let grants = tokens.filter_map(|hash| files.view.grants.get(&TokenHash::parse(hash).ok()?));
        grants
            .filter(|grant| !grant.revoked)
            .map(|grant| &*grant.id)
            .collect()
    }

    pub(super) fn unstored(&self) -> BTreeMap<String, FileEnd> {
        self.known.grants.clone()
    }

    pub(super) fn forget_deleted(&mut self, control: &Control) {
        self.known.grants.retain(|id, end| {
            let grant = control.get(Kind::Grant, id).and_then(StoredGrant::of);
            control.version() < end.control || grant.is_some_and(|grant| end.is_of(&grant))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_outlasts_an_older_control_plane() {
        let folder = tempfile::tempdir().unwrap();
        let text = r#"{"version":1,"grants":{"g":{"at_ms":5,"replaces":"sha256:01","control":3}}}"#;
        std::fs::write(folder.path().join("ended-grants.json"), text).unwrap();
        let mut ends = FileEnds::load(folder.path()).unwrap();
        ends.forget_deleted(&Control::default());
        assert_eq!(ends.known.grants["g"].at_ms, 5);
    }
}
