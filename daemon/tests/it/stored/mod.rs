//! What earlier versions stored opens whole. `daemon/tests/stored/README.md` describes the fixtures.

mod a46603c;
mod aa4567e;
mod bc6481a;
mod drafts;
mod e27973f;
mod e75d3df;
mod exceptions;
mod gateway;
mod hook;
mod ledger;
mod people;
mod pins_and_marks;
mod protect;
mod release_3dc3db6;
mod releases;
