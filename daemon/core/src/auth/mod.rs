//! Authentication in both directions: `identity` checks the tokens of callers, and `credentials`
//! obtains those for servers. Both use the OAuth client in `oauth`.

pub mod credentials;
pub mod identity;
pub mod oauth;
