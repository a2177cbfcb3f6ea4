//! The replicated control plane: named documents, ordered with the ledger's commands.
//!
//! A resource's body is opaque here. The daemon checks it before proposing it, and again before it activates a view
//! that contains it. Versions increase by one with every change of any resource; a reader that has everything up to a
//! version requests what came later.
//!
//! ```text
//! Change ──apply──► Control (machine) ──page(position)──► Page ──adopt──► Control (every node) ──► view, once complete
//! ```
//!
//! Deleted resources are remembered for a while, so that readers learn of them. A reader that is older than the newest
//! forgotten deletion starts from the beginning.

mod history;
mod state;

pub use history::{History, VERSIONS_MAX};
pub use state::{Control, LoadError, Record, Stale};

use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Longest body of one resource, bytes.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// Longest name of a resource, bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// Longest name of the administrator who changed a resource, bytes.
pub const BY_BYTES_MAX: usize = 256;
/// Begins the name of a [`Kind::Stop`] that ends a person's sign-ins, and stops no other call.
pub const END_PREFIX: &str = "end-";
/// Most resources that are not deleted.
pub const RESOURCES_MAX: usize = 200_000;
pub const BYTES_MAX: usize = 256 << 20;
/// Most deleted resources that are remembered.
pub const TOMBSTONES_MAX: usize = 10_000;
/// Most resources in one page.
pub const PAGE_RESOURCES_MAX: usize = 4_096;

#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A grant: JSON as an entry of `grants` in the configuration, without its id, which is the name.
    Grant,
    /// A policy's document in any dialect, as written.
    Policy,
    /// A server: JSON as an entry of `servers` in the configuration.
    Server,
    /// An access set: JSON as an entry of `access` in the configuration.
    Access,
    /// An operator's stop of calls.
    Stop,
}

/// One resource at its newest version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resource {
    pub kind: Kind,
    /// Its name, unique among its kind.
    pub name: String,
    /// The control version at which it was last changed.
    pub version: u64,
    /// Replicated time of that change, milliseconds since 1970.
    pub changed_ms: u64,
    /// The administrator who changed it, as the admin API identifies callers.
    pub by: String,
    /// The document; `None`: deleted.
    pub body: Option<Arc<[u8]>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub kind: Kind,
    pub name: String,
    /// The new document; `None` deletes.
    pub body: Option<Arc<[u8]>>,
    /// The change is made only if this is the resource's version; 0: only if there is none or it is deleted; `None`:
    /// always.
    pub expect: Option<u64>,
    pub by: String,
}

impl Change {
    /// Whether it stores an end of sign-ins.
    pub fn is_end(&self) -> bool {
        self.kind == Kind::Stop && self.name.starts_with(END_PREFIX) && self.body.is_some()
    }
}

/// Why a change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The resource does not have the version in `expect`.
    #[error("it was changed in the meantime: its version is now {version}")]
    Changed {
        /// Its version now; 0: there is none.
        version: u64,
    },
    /// There is no such resource to delete.
    #[error("there is no resource of this name")]
    Unknown,
    /// The name, the document or the administrator's name is too long, or the name is empty.
    #[error("the name is empty, or the name or the document is too long")]
    TooLarge,
    /// There are too many resources, or too many bytes.
    #[error("the control plane is full")]
    Full,
}

/// How much of the control plane a reader has: everything up to `upto`. It began to read when `since` was the newest
/// version, so deletions up to `since` do not concern it: it never read what they deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub upto: u64,
    /// The newest version when reading began.
    pub since: u64,
}

/// A part of the changes after a position, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The position that it continues. If its `upto` is 0, the reader first discards its state.
    pub after: Position,
    /// Changed and deleted resources, sorted by version.
    pub resources: Vec<Resource>,
    /// The reader's position after this page.
    pub upto: u64,
    /// The newest version. The reader is complete when `upto` has reached it.
    pub newest: u64,
}
