//! Writes the fixtures of `daemon/tests/stored`.

mod write;
