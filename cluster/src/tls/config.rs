//! TLS 1.3 configurations for QUIC: accepting connections, connecting to a voter, and joining.

use super::{Credentials, PeerIdentity, TlsError, sha256};
use proto_ledger::command::Role;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier},
    version::TLS13,
};
use std::sync::Arc;

/// The protocol on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alpn {
    /// Between nodes that both have certificates.
    Cluster,
    /// For joining; the connecting node has no certificate yet.
    Join,
    /// For what nodes pass on to each other. Both have certificates.
    Relay,
}

impl Alpn {
    const ALL: [Self; 3] = [Alpn::Cluster, Alpn::Join, Alpn::Relay];

    const fn bytes(self) -> &'static [u8] {
        match self {
            Alpn::Cluster => b"tollgate/1",
            Alpn::Join => b"tollgate-join/2",
            Alpn::Relay => b"tollgate-relay/1",
        }
    }

    /// The protocol that was negotiated.
    pub(crate) fn of(connection: &quinn::Connection) -> Option<Self> {
        let data = connection.handshake_data()?;
        let data = data
            .downcast::<quinn::crypto::rustls::HandshakeData>()
            .ok()?;
        let agreed = data.protocol?;
        Self::ALL.into_iter().find(|alpn| alpn.bytes() == agreed)
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn roots(ca: &CertificateDer<'static>) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.clone())?;
    Ok(Arc::new(roots))
}

fn tls(error: impl std::fmt::Display) -> TlsError {
    TlsError::Tls(error.to_string())
}

/// For accepting connections. Clients without a certificate are accepted too, because TLS does not know yet which
/// protocol they want. The transport permits them only [`Alpn::Join`].
pub(crate) fn server_config(credentials: &Credentials) -> Result<QuicServerConfig, TlsError> {
    let roots = roots(&credentials.ca)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
        .allow_unauthenticated()
        .build()
        .map_err(tls)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            vec![credentials.cert.clone(), credentials.ca.clone()],
            PrivateKeyDer::Pkcs8(credentials.key.clone_key()),
        )?;
    config.alpn_protocols = Alpn::ALL.map(|alpn| alpn.bytes().to_vec()).into();
    // Disables resumption, so that every connection presents its certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    QuicServerConfig::try_from(config).map_err(tls)
}

/// For connections to voters. The certificate must contain the expected [`super::PeerIdentity::name`].
pub(crate) fn client_config(
    credentials: &Credentials,
    alpn: Alpn,
) -> Result<QuicClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots(&credentials.ca)?)
        .with_client_auth_cert(
            vec![credentials.cert.clone()],
            PrivateKeyDer::Pkcs8(credentials.key.clone_key()),
        )?;
    config.alpn_protocols = vec![alpn.bytes().to_vec()];
    config.resumption = Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(tls)
}

/// The fingerprint that stands for every CA. Whoever uses it must authenticate the other side in another way.
pub(crate) const ANY_CA: [u8; 32] = [0; 32];

/// Whether a certificate is that of the CA with this fingerprint.
pub(crate) fn is_pinned(cert: &CertificateDer<'_>, ca_sha256: [u8; 32]) -> bool {
    ca_sha256 == ANY_CA || sha256(cert) == ca_sha256
}

/// For a joining node, which trusts any voter whose certificate is signed by the CA with this fingerprint.
pub(crate) fn join_config(ca_sha256: [u8; 32]) -> Result<QuicClientConfig, TlsError> {
    let verifier = PinnedCaVerifier {
        ca_sha256,
        provider: provider(),
    };
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![Alpn::Join.bytes().to_vec()];
    config.resumption = Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(tls)
}

/// Accepts the certificate of any voter, signed by the CA with this SHA-256.
#[derive(Debug)]
struct PinnedCaVerifier {
    ca_sha256: [u8; 32],
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if !PeerIdentity::from_certificate(end_entity).is_ok_and(|who| who.role == Role::Voter) {
            return Err(CertificateError::NotValidForName.into());
        }
        let ca = intermediates
            .iter()
            .find(|cert| is_pinned(cert, self.ca_sha256))
            .ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &roots,
            &[],
            now,
            self.provider.signature_verification_algorithms.all,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
