//! What has happened: the audit trail, usage and figures.

pub mod figures;
pub mod sampler;
pub(crate) mod streaks;
pub(crate) mod trail;
pub(crate) mod usage;
