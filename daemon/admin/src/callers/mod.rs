//! Who is behind a request: an operator, an account, or an approver.

pub(crate) mod accounts;
pub(crate) mod approvers;
pub(crate) mod people;
