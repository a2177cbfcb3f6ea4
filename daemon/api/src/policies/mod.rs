//! The answers about policies that a gateway and a laptop give alike.

pub mod alone;
pub mod compare;
pub mod shadow;
pub mod trial;
