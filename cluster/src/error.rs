//! Errors that several modules return.

use proto_ledger::{command::MemberRefusal, control, limit::ledger::Refusal};
use std::{fmt::Display, io, path::PathBuf};

/// Why a node cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{path}: {error}", path = path.display())]
    Io { path: PathBuf, error: io::Error },
    /// Another process uses the directory.
    #[error(
        "{path} is in use by another process: this node runs already, or another configuration has the same \
         `cluster.data_dir`",
        path = .0.display()
    )]
    InUse(PathBuf),
    /// The directory is empty, and the node must not found a cluster of its own.
    #[error(
        "{path} is empty and this node is configured to belong to a cluster: run `tollgate cluster init` if it is the \
         first node, or `tollgate cluster join` with a token of `tollgate cluster token`",
        path = .0.display()
    )]
    NoIdentity(PathBuf),
    /// Other users can read a secret.
    #[error("{path} can be read by other users: run `chmod {mode:o}` on it", path = path.display())]
    Public {
        path: PathBuf,
        /// The mode that it should have.
        mode: u32,
    },
    #[error("{path} is damaged ({why}); {remedy}", path = path.display())]
    Damaged {
        path: PathBuf,
        why: String,
        remedy: &'static str,
    },
    #[error("{path}: {newer}", path = path.display())]
    Newer { path: PathBuf, newer: Newer },
    /// The settings cannot be used.
    #[error("{0}")]
    Unusable(String),
}

/// Stored data that only a later release can read, and what shows that. The data is good, so the advice is to keep it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "it was written by a newer release of Tollgate ({0}): keep it and use that release or a later one. To go back \
     to this release, restore a backup from before the upgrade into a new directory"
)]
pub struct Newer(pub String);

impl Newer {
    /// `what` has a version above the highest that this release knows.
    pub fn version(what: &str, version: impl Display) -> Self {
        Self(format!("{what} version {version} is not known to this one"))
    }
}

/// Why a request to the cluster failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No leader responded in time, or this node stopped. Nothing is known about the result, and no limit was reached.
    #[error("the ledger cannot be reached")]
    Unreachable,
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Control(#[from] control::Refusal),
    #[error(transparent)]
    Member(#[from] MemberRefusal),
    /// This node was removed, or its role does not permit the request.
    #[error("the cluster does not permit this node to do that")]
    Forbidden,
}
