//! What servers list: their tools, prompts and resources.
//!
//! The [`Catalog`] is the node's one store of lists, with one bound on memory. It keeps a list in the form that its user
//! needs:
//!
//! - A [`Snapshot`] has the [`Definition`]s that have passed to one [`ReaderKey`]. They judge that
//!   reader's calls.
//! - A [`Listing`] has a server's entries as an endpoint for several shows them. [`Listings`] requests them, and decides how
//!   long a client waits.
//! - [`AssessedTools`] shows operators the same definitions, with class and risk.

mod declared;
mod described;
mod guessed;
mod hints;
mod list;
mod listings;
mod merged;
mod names;
mod page;
mod rank;
mod reader;
mod requested;
mod snapshot;
mod store;
mod text_keys;

pub use described::{AssessedTools, describe};
pub use guessed::{guess_of, pinned_tools, read_definition};
pub use hints::has_blanket_hint;
pub use list::Lister;
pub use listings::{FetchedList, LIST_WAIT, Listings};
pub use merged::{Instructions, ListEntry, ListKind, Listing, may_be_shortened, shown_name};
pub use names::NameKey;
pub use page::{Definition, mildest_ratings};
pub use rank::ranked;
pub use reader::{ListConnection, ListReader, ReaderKey};
pub use requested::{AsListId, ListForm, ListId, ListVersion, ReuseTerms};
pub use snapshot::{DEFINITION_LIFE, PageRequest, Snapshot, Tools};
pub use store::{Catalog, List, Stamp};
pub use text_keys::ListKey;
