//! What holds calls back: limits, approvals, marks and stops.

pub(crate) mod approvals;
pub(crate) mod limits;
pub(crate) mod marks;
pub(crate) mod stop;
pub(crate) mod uncancelled;
