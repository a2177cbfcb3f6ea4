//! Calls that wait for a person's yes: `desk` keeps them, in the cluster or in a `directory`, and `notify` sends
//! webhooks a `message` for each. `held` gets the answers that one call needs.

mod desk;
mod directory;
mod held;
mod message;
mod notify;

pub use desk::{Desk, DeskError, SpentYes};
pub use held::{GrantSeal, HELD_MAX, Settled, Waiter, Yes};
pub use notify::notify;
