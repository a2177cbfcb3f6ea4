//! Where clients arrive: `downstream` serves their connections, and `wrap` builds a gateway for one
//! client on standard input and output.

pub mod downstream;
pub mod wrap;
