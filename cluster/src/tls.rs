//! The cluster's certificates: a private CA, one certificate per node, and TLS 1.3 with authentication of both sides.
//!
//! A node's certificate has one name, `n<node>.c<cluster>.<role>.tollgate.internal` (hexadecimal, 16 and 32 digits),
//! and is valid for both sides of a connection. The connecting side requires the name of the voter that it wants, so it
//! cannot be directed to another node. The accepting side reads from the name which node connects. What that node may
//! do depends on the members of the cluster.
//!
//! The CA is valid for 30 years and a node's certificate for 10, because nodes are excluded by removal and not by
//! expiry. Both are valid from long before they were made, so that a wrong clock cannot stop a cluster.

mod authority;
mod config;
mod pem;
#[cfg(test)]
mod tests;

pub use authority::Authority;
pub(crate) use authority::PublicKey;
pub(crate) use config::{ANY_CA, Alpn, client_config, is_pinned, join_config, server_config};
pub use pem::cert_pem;

use aws_lc_rs::digest::{SHA256, digest};
use proto_ledger::command::{NodeId, Role};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use std::fmt;

/// A node's certificate and key, and the CA that it trusts.
pub struct Credentials {
    /// The identity in the certificate.
    pub identity: PeerIdentity,
    /// The cluster's CA, the only one that is trusted.
    pub ca: CertificateDer<'static>,
    /// This node's certificate, signed by the CA.
    pub cert: CertificateDer<'static>,
    /// The private key, PKCS #8.
    pub key: PrivatePkcs8KeyDer<'static>,
}

/// The identity in a node's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    pub cluster: u128,
    pub node: NodeId,
    /// The role in which it joined. The members of the cluster may say otherwise, and then they decide.
    pub role: Role,
}

/// Why a certificate or key could not be made or read.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("not a {0} in PEM")]
    NotPem(&'static str),
    #[error("the certificate does not belong to a Tollgate node")]
    NotANode,
    #[error("the private key does not belong to the certificate")]
    Key,
    #[error("{0}")]
    Tls(String),
}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        TlsError::Tls(error.to_string())
    }
}
impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        TlsError::Tls(error.to_string())
    }
}

impl PeerIdentity {
    pub fn name(&self) -> String {
        let role = match self.role {
            Role::Voter => "voter",
            Role::Client => "client",
        };
        format!(
            "n{:016x}.c{:032x}.{role}.tollgate.internal",
            self.node.0, self.cluster
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let (node, rest) = name.strip_prefix('n')?.split_once(".c")?;
        let (cluster, rest) = rest.split_once('.')?;
        let who = Self {
            node: NodeId(u64::from_str_radix(node, 16).ok()?),
            cluster: u128::from_str_radix(cluster, 16).ok()?,
            role: match rest.split_once('.')?.0 {
                "voter" => Role::Voter,
                "client" => Role::Client,
                _ => return None,
            },
        };
        // Accepts only the canonical form.
        (who.name() == name).then_some(who)
    }

    /// Reads the identity in a certificate. Whether the certificate is valid is checked in the handshake.
    pub fn from_certificate(cert: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let cert = webpki::EndEntityCert::try_from(cert).map_err(|_| TlsError::NotANode)?;
        let mut names = cert.valid_dns_names();
        let who = names.next().and_then(Self::parse);
        who.filter(|_| names.next().is_none())
            .ok_or(TlsError::NotANode)
    }
}

impl Credentials {
    /// Reads what is stored in the data directory.
    pub fn from_pem(ca: &str, cert: &str, key: &str) -> Result<Self, TlsError> {
        let ca = CertificateDer::from_pem_slice(ca.as_bytes())
            .map_err(|_| TlsError::NotPem("certificate"))?;
        let cert = CertificateDer::from_pem_slice(cert.as_bytes())
            .map_err(|_| TlsError::NotPem("certificate"))?;
        let key = PrivatePkcs8KeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| TlsError::NotPem("private key (PKCS #8)"))?;
        let credentials = Self {
            identity: PeerIdentity::from_certificate(&cert)?,
            ca,
            cert,
            key,
        };
        credentials.check()?;
        Ok(credentials)
    }

    /// Checks that key and certificate belong together.
    pub(crate) fn check(&self) -> Result<(), TlsError> {
        let key = config::provider()
            .key_provider
            .load_private_key(PrivateKeyDer::Pkcs8(self.key.clone_key()))?;
        let chain = vec![self.cert.clone()];
        (rustls::sign::CertifiedKey::new(chain, key).keys_match()).map_err(|_| TlsError::Key)
    }

    /// The key in PEM, for a file with mode 0600.
    pub fn key_pem(&self) -> String {
        pem::write("PRIVATE KEY", self.key.secret_pkcs8_der())
    }
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Self {
            identity: self.identity,
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone_key(),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("who", &self.identity.name())
            .finish_non_exhaustive()
    }
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// The first 8 bytes of a SHA-256 as a little-endian number.
pub(crate) fn sha256_u64(bytes: &[u8]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = sha256(bytes);
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}
