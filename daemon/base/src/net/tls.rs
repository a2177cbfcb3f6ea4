//! TLS of listeners, by rustls: certificate files, optional client certificates.

pub mod client;
pub mod jws;
pub mod validity;

use crate::{file, settings::TlsFiles};
use anyhow::Context;
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use std::{
    path::Path,
    sync::{Arc, RwLock},
};

/// ALPN protocols of the listeners that serve clients.
pub const HTTP: &[&[u8]] = &[b"h2", b"http/1.1"];

/// TLS of one listener, replaced whole when its files change.
pub type ListenerTls = Arc<RwLock<Arc<ServerConfig>>>;

/// Reads the files and makes a server's configuration with these ALPN protocols.
pub fn server_config(files: &TlsFiles, alpn: &[&[u8]]) -> anyhow::Result<Arc<ServerConfig>> {
    let verifier = match &files.client_ca {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(file) => client_verifier(file, files.client_required)?,
    };
    server_config_with(files, alpn, verifier)
}

/// Accepts the client certificates of the authorities in a file.
pub fn client_verifier(file: &Path, required: bool) -> anyhow::Result<Arc<dyn ClientCertVerifier>> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots
            .add(certificate)
            .with_context(|| format!("{}: not an authority", file.display()))?;
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    Ok(match required {
        true => verifier.build()?,
        false => verifier.allow_unauthenticated().build()?,
    })
}

/// As [`server_config`], with another judge of client certificates.
pub fn server_config_with(
    files: &TlsFiles,
    alpn: &[&[u8]],
    verifier: Arc<dyn ClientCertVerifier>,
) -> anyhow::Result<Arc<ServerConfig>> {
    let certificates = certificates(&files.cert)?;
    let key = PrivateKeyDer::from_pem_slice(&pem(&files.key)?)
        .with_context(|| format!("{}: cannot read a private key", files.key.display()))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier)
        .with_single_cert(certificates, key)
        .with_context(|| {
            format!(
                "{} does not fit {}",
                files.key.display(),
                files.cert.display()
            )
        })?;
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(Arc::new(config))
}

fn pem(path: &Path) -> anyhow::Result<Vec<u8>> {
    file::regular(path, file::PEM_BYTES).with_context(|| format!("{}: cannot read", path.display()))
}

pub fn certificates(file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&pem(file)?)
        .collect::<Result<_, _>>()
        .with_context(|| format!("{}: cannot read a certificate", file.display()))?;
    anyhow::ensure!(
        !certificates.is_empty(),
        "{}: holds no certificate",
        file.display()
    );
    Ok(certificates)
}
