//! The rules, tested through the crate's public face.

mod chance;
mod layers;
mod masks;
mod mcp;
mod policy;
mod reply;
mod scan;
mod splice;
mod unprefix;
