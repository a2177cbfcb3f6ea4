//! Calls that wait for a person's yes: `store` keeps them, in the cluster or in a `directory`, and `notify` sends
//! webhooks a `message` for each. `held` gets the answers that one call needs.

mod directory;
mod held;
mod message;
mod notify;
mod store;

pub use held::{GrantSeal, HELD_MAX, Settled, SpentApprovals, Waiter};
pub use notify::notify;
pub use store::{ApprovalError, ApprovalStore, SpentApproval};
