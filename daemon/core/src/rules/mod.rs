//! The rules that ask somebody else: `approvals` asks a person, and `deciders` a decision server.
//! `budgets` and `failures` warn webhooks. What a policy decides by itself is in `proto`.

pub mod approvals;
pub mod budgets;
pub mod deciders;
pub mod failures;
