//! What earlier versions stored opens whole. `daemon/tests/stored/README.md` describes the fixtures.

mod releases;
