//! Calls that wait for a person's yes: `desk` keeps them, in the cluster or in a `directory`.

mod desk;
mod directory;

pub use desk::{Desk, DeskError, SpentYes};
