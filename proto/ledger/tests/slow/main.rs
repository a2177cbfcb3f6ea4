//! The tests of the ledger that compute for many seconds.

#[path = "../../../tests/it/chance.rs"]
mod chance;
mod pair;
mod spans;
