//! Servers as they are found in the wild and in companies' networks, on every way to them (docs/src/remote-servers.md).

mod odd_messages;
mod param_headers;
mod polling;
mod proxies;
mod sse;
mod streamable;
