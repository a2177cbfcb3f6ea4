//! What servers list: their tools, prompts and resources.
//!
//! The [`Catalog`] is the node's one store of lists, with one bound on memory. It keeps a list in the form that its user
//! needs:
//!
//! - [`Tools`] has what a list declared as it passed to a [`ListReader`]. That reader's calls are checked against it.
//! - A [`Listing`] has a server's entries as an endpoint for several shows them. [`Listings`] requests them, and decides how
//!   long a client waits.
//! - [`AssessedTools`] has a server's tools with class and risk, for operators.

mod class;
mod declared;
mod described;
mod list;
mod listings;
mod merged;
mod names;
mod rank;
mod result;
mod reusable;
mod store;

pub use class::{Assessment, CallGuess, Guess, ToolClass, risk_of, risk_of_definition};
pub use declared::{ListReader, Tools};
pub use described::{AssessedTools, describe};
pub use list::{Lister, ToolDefinition};
pub use listings::{FetchedList, LIST_WAIT, Listings};
pub use merged::{Instructions, ListEntry, ListKind, Listing, may_be_shortened, shown_name};
pub use rank::ranked;
pub use result::ToolResult;
pub use reusable::ListVersion;
pub use store::{Catalog, List, ListKey};
