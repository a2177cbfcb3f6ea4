//! Finds out who sends a request, from a grant's token or a person's.

pub mod identify;
pub mod person;
