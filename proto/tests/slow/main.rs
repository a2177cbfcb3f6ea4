//! The tests of the rules that compute for many seconds.

#[path = "../it/chance.rs"]
mod chance;
mod pair;
mod review;
mod spans;
