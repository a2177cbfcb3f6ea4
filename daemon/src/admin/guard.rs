//! Which callers are accepted: no browser, and over TCP only those with the token or a client certificate.

use super::error::AdminError;
use crate::hash::hash_token;
use http::{HeaderMap, StatusCode, header};
use proto::{admin::people::AdminRole, grant::TokenHash, id::NodeId};
use std::sync::Arc;

#[derive(Clone, Debug)]
pub struct Caller {
    pub(super) proof: Proof,
    /// Its name in audit lines and resources: `uid:0`, `token`, `certificate:` and 16 digits of its SHA-256.
    pub name: Arc<str>,
    pub role: AdminRole,
}

impl Caller {
    /// A process of this machine, known by its user.
    pub(super) fn local(uid: Option<u32>) -> Self {
        let name = uid.map_or_else(|| "local".to_owned(), |uid| format!("uid:{uid}"));
        Self {
            proof: Proof::Connection,
            name: name.into(),
            role: AdminRole::Admin,
        }
    }

    /// A voter that gathers the answers of all nodes.
    pub(super) fn node(node: NodeId) -> Self {
        Self {
            proof: Proof::Connection,
            name: format!("node:{:016x}", node.0).into(),
            role: AdminRole::Viewer,
        }
    }

    /// Errors: its role is lower than this one.
    pub(super) fn require(&self, role: AdminRole) -> Result<(), AdminError> {
        if self.role >= role {
            return Ok(());
        }
        let (name, has, needs) = (&self.name, self.role.as_str(), role.as_str());
        let why = format!("this needs the role {needs}, and {name} has {has}: see `admin.people`");
        Err((StatusCode::FORBIDDEN, why))
    }

    /// A caller over TCP, known by a certificate that was verified, or else by the token that every request must carry.
    pub(super) fn remote(proof: Proof, certificate: Option<&[u8]>) -> Self {
        let name = match certificate {
            Some(der) => {
                let digits = hash_token(der).to_string();
                let digits = digits.trim_start_matches("sha256:");
                format!("certificate:{}", digits.get(..16).unwrap_or_default())
            }
            None => "token".to_owned(),
        };
        Self {
            proof,
            name: name.into(),
            role: AdminRole::Admin,
        }
    }
}

/// How the caller proves who it is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Proof {
    /// It could open the socket, or its certificate was verified in the handshake.
    Connection,
    /// Every request carries the token with this hash.
    Token(TokenHash),
}

/// Errors: the status and the reason for which a request is rejected.
pub(super) fn admit(headers: &HeaderMap, proof: Proof) -> Result<(), (StatusCode, &'static str)> {
    // Browsers send at least one of these with every request that a page can cause; no admin client sends any.
    if headers.contains_key(header::ORIGIN) || headers.contains_key("sec-fetch-site") {
        return Err((StatusCode::FORBIDDEN, "not for browsers"));
    }
    let Proof::Token(expected) = proof else {
        return Ok(());
    };
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let token = match (values.next(), values.next()) {
        (Some(value), None) => bearer(value.as_bytes()),
        _ => None,
    };
    // Comparing hashes takes the same time wherever they differ.
    match token.map(|token| hash_token(token) == expected) {
        Some(true) => Ok(()),
        _ => Err((StatusCode::UNAUTHORIZED, "an admin token is needed")),
    }
}

fn bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = value.split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn browsers_are_rejected_and_tokens_required_where_the_connection_proves_nothing() {
        let token = Proof::Token(hash_token(b"tg_right"));
        let right = ("authorization", "Bearer tg_right");
        let wrong = ("authorization", "Bearer tg_wrong");
        for (pairs, proof, expected) in [
            (&[][..], Proof::Connection, None),
            (&[("origin", "null")], Proof::Connection, Some(403)),
            (&[("sec-fetch-site", "none")], Proof::Connection, Some(403)),
            (&[right], token, None),
            (&[("authorization", "bearer tg_right")], token, None),
            (&[right, ("origin", "http://localhost")], token, Some(403)),
            (&[], token, Some(401)),
            (&[wrong], token, Some(401)),
            (&[right, wrong], token, Some(401)),
            (&[("authorization", "Basic tg_right")], token, Some(401)),
            (&[("authorization", "tg")], token, Some(401)),
        ] {
            let status = admit(&headers(pairs), proof).err().map(|(s, _)| s.as_u16());
            assert_eq!(status, expected, "{pairs:?} {proof:?}");
        }
    }
}
