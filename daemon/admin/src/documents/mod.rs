//! Grants, policies, access sets and servers: showing them, changing them, and what follows.

pub(crate) mod apply;
pub(crate) mod confirmation;
pub(crate) mod control;
pub(crate) mod exceptions;
pub mod file_ends;
pub(crate) mod history;
pub(crate) mod imported;
pub mod leftovers;
pub(crate) mod lists;
pub(crate) mod masked;
pub(crate) mod policies;
pub(crate) mod reload;
pub(crate) mod restrictions;
pub(crate) mod sealed;
pub(crate) mod stored;
pub mod warnings;
