//! TLS of the admin API's TCP listener.
//!
//! A client's certificate counts in two ways. One of `admin.people` is known by its hash, whoever issued it; any other must
//! be of the listener's authority.

use daemon_api::browser::ClientCertificate;
use daemon_base::{
    clock,
    hash::hash_token,
    net::tls,
    settings::TlsFiles,
    view::{ActiveView, AdminAccess},
};
use proto::grant::TokenHash;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// How often the files are read again.
const READ_AGAIN: Duration = Duration::from_secs(60);

/// Makes acceptors from files that may change.
pub(crate) struct Certificates {
    files: TlsFiles,
    views: Arc<ActiveView>,
    /// What the view had when the files were last read.
    access: Option<Arc<AdminAccess>>,
    acceptor: Acceptor,
    read: Instant,
}

impl Certificates {
    /// Reads the files. Errors name the file.
    pub(crate) fn read(files: TlsFiles, views: Arc<ActiveView>) -> anyhow::Result<Self> {
        Ok(Self {
            acceptor: Acceptor::new(&files, None, &views)?,
            access: None,
            read: clock::instant(),
            files,
            views,
        })
    }

    /// The acceptor. The files are read again after a reload and every minute, and the old ones stay when that fails.
    pub(crate) fn acceptor(&mut self) -> Acceptor {
        let access = self.views.load().and_then(|view| view.admin_access.clone());
        let is_reloaded = access.as_ref().map(Arc::as_ptr) != self.access.as_ref().map(Arc::as_ptr);
        if is_reloaded || clock::since(self.read) >= READ_AGAIN {
            self.read = clock::instant();
            self.access = access;
            let access = self.access.as_deref();
            // Whether the listener has TLS at all changes only with a restart.
            let files = access
                .and_then(|access| access.tls.as_ref())
                .unwrap_or(&self.files);
            match Acceptor::new(
                files,
                access.and_then(|access| access.authority),
                &self.views,
            ) {
                Ok(acceptor) => self.acceptor = acceptor,
                Err(error) => tracing::warn!("admin: {error:#}; the certificates read before stay"),
            }
        }
        self.acceptor.clone()
    }
}

#[derive(Clone)]
pub(crate) struct Acceptor {
    tls: TlsAcceptor,
    verifier: Arc<Verifier>,
    /// The [`AdminAccess::authority`] for which it was made.
    authority: Option<TokenHash>,
}

impl Acceptor {
    fn new(
        files: &TlsFiles,
        authority_hash: Option<TokenHash>,
        views: &Arc<ActiveView>,
    ) -> anyhow::Result<Self> {
        let authority = files.client_ca.as_deref();
        let authority = authority.map(|file| tls::client_verifier(file, true));
        let verifier = Arc::new(Verifier {
            authority: authority.transpose()?,
            views: views.clone(),
            algorithms: crypto::aws_lc_rs::default_provider().signature_verification_algorithms,
        });
        let config = tls::server_config_with(files, &[b"http/1.1"], verifier.clone())?;
        Ok(Self {
            tls: config.into(),
            verifier,
            authority: authority_hash,
        })
    }

    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(TlsStream<TcpStream>, Option<ClientCertificate>)> {
        let stream = self.tls.accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates();
        let shown = chain.and_then(<[_]>::split_first).map(|(own, others)| {
            // The handshake may have accepted it as a person's, who can be removed before the request comes.
            #[expect(
                clippy::disallowed_methods,
                reason = "rustls has judged the handshake by this clock"
            )]
            let verified = self.verifier.by_authority(own, others, UnixTime::now());
            ClientCertificate {
                sha256: hash_token(own.as_ref()),
                authority: verified.ok().and(self.authority),
            }
        });
        Ok((stream, shown))
    }
}

#[derive(Debug)]
struct Verifier {
    authority: Option<Arc<dyn ClientCertVerifier>>,
    views: Arc<ActiveView>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// The certificate's hash of each person, or `None` for one without a certificate.
    fn people(&self) -> Vec<Option<TokenHash>> {
        let view = self.views.load();
        let people = view.iter().flat_map(|view| view.admin_people.iter());
        people.map(|person| person.certificate).collect()
    }

    fn by_authority(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match &self.authority {
            Some(authority) => authority.verify_client_cert(own, others, now),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }
}

impl ClientCertVerifier for Verifier {
    fn offer_client_auth(&self) -> bool {
        self.authority.is_some() || self.people().iter().any(Option::is_some)
    }

    /// People with a token need no certificate.
    fn client_auth_mandatory(&self) -> bool {
        self.authority.is_some() && self.people().is_empty()
    }

    /// A hint would keep clients from showing a person's certificate of another issuer.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match &self.authority {
            Some(authority) if self.people().iter().all(Option::is_none) => {
                authority.root_hint_subjects()
            }
            _ => &[],
        }
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.people().contains(&Some(hash_token(own.as_ref()))) {
            true => Ok(ClientCertVerified::assertion()),
            false => self.by_authority(own, others, now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
