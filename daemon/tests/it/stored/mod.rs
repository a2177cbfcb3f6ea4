//! What earlier versions stored opens whole. `daemon/tests/stored/README.md` describes the fixtures.

mod e27973f;
mod f283558;
mod gateway;
mod ledger;
mod pins_and_marks;
mod protect;
