//! The people who call through the gateway: who they are, what they may use, and their sign-ins.

pub(crate) mod access;
pub(crate) mod auth;
pub(crate) mod connections;
pub(crate) mod directory;
pub(crate) mod offboarding;
pub mod roster;
pub mod sign_ins;
