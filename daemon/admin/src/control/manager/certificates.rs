//! Replaces the certificates of the listeners, which does not depend on the other files.

use super::ViewManager;
use daemon_base::{
    net::tls::{self, ListenerTls, validity::Validity},
    settings::{Settings, TlsFiles},
};
use daemon_config::watch::Seen;
use std::sync::Arc;

/// What a listener's files have now.
pub(super) struct ReadCertificate {
    listener: usize,
    held: ListenerTls,
    config: Arc<rustls::ServerConfig>,
    life: Option<(String, Validity)>,
}

impl ViewManager {
    /// The listeners with TLS by their places at the start, with their files in these settings.
    fn tls_files<'s>(
        &'s self,
        settings: &'s Settings,
    ) -> impl Iterator<Item = (usize, &'s ListenerTls, &'s TlsFiles)> {
        let started = self.settings.listeners.iter().zip(&self.targets.tls);
        started.enumerate().filter_map(|(index, (ours, held))| {
            // Listeners may have changed places in the file: a socket keeps to the entry with its address.
            let here = settings.listeners.get(index).into_iter();
            let listener =
                (here.chain(&settings.listeners)).find(|own| own.address == ours.address)?;
            Some((index, held.as_ref()?, listener.tls.as_ref()?))
        })
    }

    pub(super) fn read_certificates<'s>(
        &'s self,
        settings: &'s Settings,
    ) -> impl Iterator<Item = anyhow::Result<ReadCertificate>> {
        self.tls_files(settings).map(|(listener, held, files)| {
            let config = tls::server_config(files, tls::HTTP)?;
            let life = tls::certificates(&files.cert)?
                .first()
                .and_then(|own| Validity::of(own));
            Ok(ReadCertificate {
                listener,
                held: held.clone(),
                config,
                life: life.map(|life| (files.cert.display().to_string(), life)),
            })
        })
    }

    pub(super) fn serve_certificates(&self, all: impl IntoIterator<Item = ReadCertificate>) {
        let mut lives = daemon_base::lock(&self.targets.reload_state.certificates);
        for read in all {
            if let Ok(mut held) = read.held.write() {
                *held = read.config;
            }
            lives.extend(read.life.map(|life| (read.listener, life)));
        }
        if let Some(end_ms) = lives.values().map(|(_, life)| life.until_ms).min() {
            self.targets.metrics.certificate_end(end_ms);
        }
    }

    /// Serves each certificate of the active configuration that can be read now.
    pub(super) fn renew_certificates(&self) {
        self.serve_certificates(self.read_certificates(&self.files.settings).flatten());
    }

    /// Those files are watched even while the configuration is too broken to name them.
    pub(super) fn seen_certificates(&self) -> Vec<Seen> {
        let files = self.tls_files(&self.files.settings);
        let paths = files.flat_map(|(_, _, own)| [&own.cert, &own.key]);
        paths.map(|path| Seen::unread(path.clone())).collect()
    }
}
