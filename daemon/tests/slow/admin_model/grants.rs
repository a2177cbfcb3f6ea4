//! The model of a cluster's grants: what each token may do at each node.

use daemon_tests_support::Token;
use std::collections::BTreeMap;

/// What a token may do, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    Ended,
    Denied,
    Allowed,
}

/// What a file or the store says about a grant.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Terms {
    pub is_strict: bool,
    pub is_revoked: bool,
}

impl Terms {
    pub fn policy(self) -> &'static str {
        if self.is_strict { "strict" } else { "lenient" }
    }

    pub fn access(self) -> Access {
        match (self.is_revoked, self.is_strict) {
            (true, _) => Access::Ended,
            (false, true) => Access::Denied,
            (false, false) => Access::Allowed,
        }
    }
}

/// The grants in one node's file, by their ids.
pub type Entries = BTreeMap<String, Terms>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Origin {
    Handwritten,
    Imported,
    Created,
}

pub struct Grant {
    pub origin: Origin,
    /// All that it has ever had. Files have the first, and only the last is valid.
    pub tokens: Vec<Token>,
    /// An imported grant is stored from the first command that changes it.
    pub stored: Option<Terms>,
}

#[derive(Default)]
pub struct Model {
    pub grants: BTreeMap<String, Grant>,
    /// The file that is in force at each node.
    pub files: [Entries; 4],
}

impl Model {
    /// What the grant's last token may do. A file can end a stored grant, but not change it.
    pub fn access(&self, node: usize, id: &str) -> Access {
        let entry = self.files[node].get(id).copied();
        let revocation = entry.filter(|entry| entry.is_revoked);
        let terms = revocation.or(self.grants[id].stored).or(entry);
        terms.map_or(Access::Ended, Terms::access)
    }

    /// Every token that there has been, with its grant's id and what it may do at this node.
    pub fn tokens(&self, node: usize) -> Vec<(&str, &Token, Access)> {
        let mut all = Vec::new();
        for (id, grant) in &self.grants {
            let (last, former) = grant.tokens.split_last().unwrap();
            all.push((id.as_str(), last, self.access(node, id)));
            all.extend(
                former
                    .iter()
                    .map(|token| (id.as_str(), token, Access::Ended)),
            );
        }
        all
    }

    /// Whether this node's file has the grant, and does not revoke it.
    pub fn is_in_file(&self, node: usize, id: &str) -> bool {
        self.files[node]
            .get(id)
            .is_some_and(|entry| !entry.is_revoked)
    }
}
