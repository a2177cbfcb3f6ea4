//! The variables by which clients choose their proxy and their authorities.

/// Each names a PEM file that clients trust beside their usual authorities: those that run on
/// Node.js, and Codex.
pub(crate) const AUTHORITY_VARIABLES: [&str; 2] = ["NODE_EXTRA_CA_CERTS", "CODEX_CA_CERTIFICATE"];
/// The variables that decide how a protected URL is reached.
#[rustfmt::skip]
pub(crate) const CONNECTION_VARIABLES: [&str; 10] = [
    "HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy",
    "SSL_CERT_FILE", "SSL_CERT_DIR", AUTHORITY_VARIABLES[0], AUTHORITY_VARIABLES[1],
];
