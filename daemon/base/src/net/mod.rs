//! HTTP and TLS, without any knowledge of MCP. `fetch` makes the gateway's own requests over the
//! pooled connections of `http_client`, and `http_io` reads and writes their bytes.

pub mod fetch;
pub mod http_client;
pub mod http_io;
pub mod tls;
