//! This node and its cluster: their state, their members, and questions to the other nodes.

pub(crate) mod cluster;
pub mod comparison;
pub(crate) mod departures;
pub mod digests;
pub mod ended;
pub(crate) mod fleet;
pub(crate) mod names;
pub(crate) mod quorum;
pub(crate) mod remembered;
pub(crate) mod removals;
pub mod show;
pub mod troubles;
