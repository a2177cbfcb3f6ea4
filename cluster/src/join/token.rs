//! One-time join tokens, and the tokens that join secrets stand for.

use crate::{
    identity::random,
    tls::{ANY_CA, sha256},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use proto_ledger::command::Role;
use rustls::pki_types::CertificateDer;
use std::fmt;

const PREFIX: &str = "tgj_";
pub(super) const HASH_BYTES: usize = 32;
pub(super) const SECRET_BYTES: usize = 16;

/// A join token: `tgj_`, then the CA's fingerprint and 128 random bits in URL-safe base64. `Debug` does not reveal it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    /// SHA-256 of the CA's certificate.
    pub(super) ca_sha256: [u8; HASH_BYTES],
    pub(super) secret: [u8; SECRET_BYTES],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a join token: `tgj_` and 64 characters of URL-safe base64")]
pub struct InvalidToken;

impl Token {
    /// Makes a token. It is valid once the ledger has its [`Token::hash`] (`Operate::Token`).
    pub fn new(ca: &CertificateDer<'_>) -> Self {
        Self {
            ca_sha256: sha256(ca),
            secret: random(),
        }
    }

    /// The token that a join secret stands for in one role. A secret is older than its cluster, so it names no CA: the
    /// voter's proof alone shows that the cluster is the right one.
    pub fn from_secret(text: &str, role: Role) -> Self {
        let role = match role {
            Role::Voter => "voter",
            Role::Client => "client",
        };
        let hash = sha256(format!("tollgate join secret {role}\0{text}").as_bytes());
        Self {
            ca_sha256: ANY_CA,
            secret: std::array::from_fn(|at| hash[at]),
        }
    }

    pub(super) fn is_secret(&self) -> bool {
        self.ca_sha256 == ANY_CA
    }

    /// Parses a token. White space around it is ignored.
    pub fn parse(text: &str) -> Result<Self, InvalidToken> {
        let text = text.trim().strip_prefix(PREFIX).ok_or(InvalidToken)?;
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidToken)?;
        let (ca_sha256, secret) = bytes.split_first_chunk().ok_or(InvalidToken)?;
        Ok(Self {
            ca_sha256: *ca_sha256,
            secret: secret.try_into().map_err(|_| InvalidToken)?,
        })
    }

    /// The token as text. Secret.
    pub fn reveal(&self) -> String {
        let bytes = [&self.ca_sha256[..], &self.secret[..]].concat();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// SHA-256 of the text, which is all that the ledger knows.
    pub fn hash(&self) -> [u8; HASH_BYTES] {
        sha256(self.reveal().as_bytes())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_being_handed_over_and_is_not_shown() {
        let ca = CertificateDer::from(b"certificate".to_vec());
        let token = Token::new(&ca);
        let text = token.reveal();
        assert_eq!(text.len(), PREFIX.len() + 64);
        let read = Token::parse(&format!("\n {text} \n")).unwrap();
        assert_eq!((&read, read.hash()), (&token, token.hash()));
        assert_ne!(Token::new(&ca).hash(), token.hash());
        assert_eq!(format!("{token:?}"), "Token(…)");
        for wrong in [
            "",
            "tgj_",
            "tgj_!",
            &text[1..],
            &text[..text.len() - 1],
            &format!("{text}AAAA"),
        ] {
            assert_eq!(Token::parse(wrong), Err(InvalidToken), "{wrong}");
        }
    }
}
