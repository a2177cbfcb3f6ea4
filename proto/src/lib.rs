//! The rules of Tollgate, without sockets, files, clocks or random numbers.
//!
//! What does a message mean, what does a policy allow, and what does a call cost? Each answer is a function here that
//! receives bytes and the time. The daemon acts on the answers. What nodes must agree on is in the
//! crate `proto_ledger`, below this one.
//!
//! A call meets the modules in this order: `http1` frames it, `scan` finds its method and tool
//! without copying it, and `mcp` checks it against its version. `decide` then runs a fixed list of
//! steps, which ask `policy` and `mask`, and returns a verdict with the call's cost. `replies`
//! reads what the server answers. Begin with `decide/mod.rs`.
//!
//! A module imports only modules below it in this list (a test checks it):
//!
//! - `tool_risk`: what does a tool probably do, by its definition?
//! - `trial`: what would a policy make of this call and its reply?
//! - `held`: what does a call that waits for a person need next, and what is its agent told?
//! - `decide`: may this caller send this message, and what does it cost?
//! - `admit`: what does a message ask for, and what does the caller's policy say about that?
//! - `replies`: where does a server's message end, which request does it answer, what may its client see, and what does it mean for the charges?
//! - `generation`: is this answer or event one of the session that the server has now?
//! - `tagged_id`: how is the id of a request made unique, and restored?
//! - `admin`: what do the requests and replies of the admin API contain?
//! - `audit`: how is a call recorded?
//! - `policy`: what does a policy say about this call?
//! - `mask`: which values of this message are secrets or personal data?
//! - `mcp`: does this request follow its protocol version?
//! - `schema`: which arguments does a tool declare?
//! - `scan`: what is this message?
//! - `trace`: which span does a request belong to?
//! - `http1`: where does this HTTP/1.1 message end, and what does its head say?
//! - `mcp_names`: which versions and methods does MCP have?
//! - `doc`: what does this YAML or JSON document contain, and where?
//! - `oauth`: where may a sign-in's code go, and does this code or refresh token still work?
//! - `identity`: is this an identity provider's token for the gateway, and whom is a grant for?
//! - `grant`: what does a token look like?
//! - `names`: does this name match that one?
//! - `printable`: how is a stranger's text shown?

pub mod admin;
pub mod admit;
pub mod audit;
pub mod decide;
pub mod doc;
pub mod generation;
pub mod grant;
pub mod held;
pub mod http1;
pub mod identity;
pub mod mask;
pub mod mcp;
mod mcp_names;
mod names;
pub mod oauth;
pub mod policy;
pub mod printable;
pub mod replies;
pub mod scan;
pub mod schema;
pub mod tagged_id;
pub mod tool_risk;
pub mod trace;
pub mod trial;
