//! TLS to servers: whom the gateway trusts, which certificate it shows, and what to do when a handshake fails.

use super::{certificates, pem};
use crate::view::ClientTls;
use anyhow::Context as _;
use rustls::{
    AlertDescription as Alert, CertificateError, ClientConfig, DigitallySignedStruct, Error,
    RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{io, path::PathBuf, sync::Arc};
use webpki::EndEntityCert;

/// Reads the files and makes a configuration for HTTP/1.1.
pub fn config(files: &ClientTls) -> anyhow::Result<Arc<ClientConfig>> {
    config_trusting(files, &[])
}

/// Whether each of these certificates is among the system's authorities.
pub fn system_trusts(authorities: &[CertificateDer<'static>]) -> bool {
    let trusted = rustls_native_certs::load_native_certs().certs;
    authorities.iter().all(|own| trusted.contains(own))
}

/// As [`config`], and also trusts the certificates in these files.
pub(crate) fn config_trusting(
    files: &ClientTls,
    extra_ca_files: &[PathBuf],
) -> anyhow::Result<Arc<ClientConfig>> {
    let mut trusted = match &files.ca_file {
        Some(file) => certificates(file)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    for file in extra_ca_files {
        trusted.extend(certificates(file)?);
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let provider = Arc::new(default_provider());
    let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone())
        .build()
        .ok()
        .context("no certificate is trusted: install the system's (ca-certificates), or name some in `ca_file`")?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { chains, trusted }));
    let mut config = match &files.identity {
        Some((cert, key)) => {
            let identity = identity(&pem(cert)?, &pem(key)?).map_err(anyhow::Error::msg)?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A client certificate with its key, from the content of their files.
pub fn identity(cert: &[u8], key: &[u8]) -> Result<CertifiedKey, &'static str> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(cert).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or("`cert_file` holds no PEM certificate")?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(
        |_| "there is no private key: name a PEM file without a passphrase in `key_file`",
    )?;
    CertifiedKey::from_der(chain, key, &default_provider()).map_err(|error| match error {
        Error::InconsistentKeys(_) => "the private key is not that of the first certificate in `cert_file`",
        _ => "the client certificate cannot be used: it must be X.509 version 3, with a key of RSA (2048 bits or more), \
              ECDSA or Ed25519",
    })
}

/// Verifies as browsers do, and also accepts a server that shows one of the trusted certificates itself. That of
/// `openssl req -x509` is marked as an authority's, and may name its host in the subject alone.
#[derive(Debug)]
struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let error = match self
            .chains
            .verify_server_cert(shown, intermediates, name, ocsp, now)
        {
            Err(Error::InvalidCertificate(error)) => error,
            verified => return verified,
        };
        // Both faults are found after the dates were checked.
        let is_formal = is_authority(&error) || is_for_another_name(&error);
        if !is_formal || !self.trusted.iter().any(|trusted| trusted == shown) {
            return Err(error.into());
        }
        match names(shown, name) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Whether a certificate is for this host. As in OpenSSL, the common name counts where there are no other DNS names.
fn names(cert: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    /// The DER of the object identifier 2.5.4.3. A type, a length and the text follow it.
    const COMMON_NAME: &[u8] = &[6, 3, 0x55, 4, 3];
    let Ok(cert) = EndEntityCert::try_from(cert) else {
        return false;
    };
    let (subject, host) = (cert.subject(), name.to_str());
    let is_common_name = |at: usize| match &subject[at + COMMON_NAME.len()..] {
        [_, length, rest @ ..] => (rest.get(..usize::from(*length)))
            .is_some_and(|text| text.eq_ignore_ascii_case(host.as_bytes())),
        _ => false,
    };
    cert.verify_is_valid_for_subject_name(name).is_ok()
        || cert.valid_dns_names().next().is_none()
            && memchr::memmem::find_iter(subject, COMMON_NAME).any(is_common_name)
}

fn is_authority(error: &CertificateError) -> bool {
    matches!(error, CertificateError::Other(other)
        if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)))
}

fn is_for_another_name(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
    )
}

/// What to do about a failed handshake that another attempt would not cure; `None`: this is another error.
pub fn advice(error: &io::Error) -> Option<String> {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidYet, NotValidYetContext, UnknownIssuer,
    };
    let advice = match error.get_ref()?.downcast_ref()? {
        Error::InvalidCertificate(error) => match error {
            Expired | ExpiredContext { .. } => {
                "its certificate has expired: renew it, or correct this machine's clock"
            }
            NotValidYet | NotValidYetContext { .. } => {
                "its certificate is not valid yet: check this machine's clock"
            }
            _ if is_for_another_name(error) => {
                "its certificate is for another name: use that name in `url`, or add this one to its subjectAltName"
            }
            _ if is_authority(error) || matches!(error, UnknownIssuer | BadSignature) => {
                "its certificate is not trusted: name that certificate, or its authority's, in `ca_file` (--ca-file)"
            }
            _ => {
                return Some(format!(
                    "its certificate cannot be used ({error}): give it a new one of X.509 version 3"
                ));
            }
        },
        Error::AlertReceived(Alert::CertificateRequired) => {
            "it wants a client certificate: set `cert_file` and `key_file` (--cert-file, --key-file)"
        }
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::UnknownCA
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::UnsupportedCertificate,
        ) => "it does not accept the client certificate: set `cert_file` to one that it trusts",
        Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion)
        | Error::PeerIncompatible(_) => {
            "the TLS handshake failed: it must offer TLS 1.2 or 1.3 with ECDHE and AEAD, and may want a `cert_file`"
        }
        _ => return None,
    };
    Some(advice.to_owned())
}
