//! The servers behind the gateway: their health, their tools and their definitions.

pub(crate) mod call_as;
pub mod gauge;
pub mod health;
pub(crate) mod pins;
pub(crate) mod replicas;
