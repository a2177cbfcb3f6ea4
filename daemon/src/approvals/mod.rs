//! Calls that wait for a person's yes: `desk` keeps them, in the cluster or in a `directory`, and `notify` sends
//! webhooks a `message` for each.

mod desk;
mod directory;
mod message;
mod notify;

pub use desk::{Desk, DeskError, SpentYes};
pub use notify::notify;
