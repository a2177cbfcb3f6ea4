//! Brings a server's reply to the client. `relay` writes the head, `body` and `stream` pull JSON
//! and events through the reader of replies, and `inspect` acts on what the reader finds.

pub mod body;
pub mod inspect;
mod late;
pub mod relay;
pub mod scanned;
pub mod stream;
