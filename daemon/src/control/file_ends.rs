//! Remembers in the data directory when this node's files end grants that have moved, so that no
//! edit revives one, not even while the node is down.

use super::imported::Leftover;
use crate::{clock, config::GrantDocument, state_file::StateFile};
use proto::control::{Control, Kind};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io, path::Path};

const VERSION: u32 = 1;

#[derive(Clone, Default)]
pub(super) struct FileEnds {
    /// By the grant's id.
    grants: BTreeMap<String, FileEnd>,
    saved: BTreeMap<String, FileEnd>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct FileEnd {
    /// Milliseconds since 1970; 0 for a revocation.
    at_ms: u64,
    /// The replaced token, since a later grant may have the same id.
    replaces: String,
    /// A version of the control plane that has the grant.
    control: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredEnds {
    version: u32,
    grants: BTreeMap<String, FileEnd>,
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
        let stored = file(data_dir).read::<StoredEnds>()?;
        let grants = stored.map(|stored| stored.grants).unwrap_or_default();
        Ok(Self {
            saved: grants.clone(),
            grants,
        })
    }

    pub(super) fn save(&mut self, data_dir: &Path) -> io::Result<()> {
        if self.grants != self.saved {
            let stored = StoredEnds {
                version: VERSION,
                grants: self.grants.clone(),
            };
            file(data_dir).write(&stored)?;
            self.saved = stored.grants;
        }
        Ok(())
    }

    /// Notes the end that its entries give a stored grant of this version, and returns whether such
    /// an end has passed which they no longer show. Until it passes, they may change it.
    pub(super) fn note(
        &mut self,
        grant: &GrantDocument,
        version: u64,
        entries: &[Leftover<'_>],
    ) -> bool {
        let known = self.grants.remove(&*grant.id);
        let Some(token) = grant.replaces.filter(|_| grant.moved && !grant.revoked) else {
            // A starting node may not have read the version yet with which the grant has moved.
            self.grants.extend(
                known
                    .filter(|end| version < end.control)
                    .map(|end| (grant.id.to_string(), end)),
            );
            return false;
        };
        let now_ms = clock::now().unix_ms;
        let replaces = token.to_string();
        let passed = known.filter(|end| end.replaces == replaces && end.at_ms <= now_ms);
        let ends = entries
            .iter()
            .filter_map(|left| left.entry.revoked.then_some(0).or(left.entry.expires_ms));
        let sooner = ends
            .min()
            .filter(|at_ms| grant.expires_ms.is_none_or(|own_ms| *at_ms < own_ms));
        let Some(end) = passed.or(sooner.map(|at_ms| FileEnd {
            at_ms,
            replaces,
            control: version,
        })) else {
            return false;
        };
        let is_lifted = end.at_ms <= now_ms && sooner.is_none_or(|at_ms| at_ms > now_ms);
        self.grants.insert(grant.id.to_string(), end);
        is_lifted
    }

    pub(super) fn forget_deleted(&mut self, control: &Control) {
        self.grants.retain(|id, end| {
            control.version() < end.control || control.get(Kind::Grant, id).is_some()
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
        assert_eq!(ends.grants["g"].at_ms, 5);
    }
}
