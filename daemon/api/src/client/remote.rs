//! The way to the admin API of a gateway on another machine.

use anyhow::{Context as _, bail, ensure};
use daemon_base::{net::tls, view::ClientTls};
use http::{HeaderValue, Uri};
use rustls::pki_types::ServerName;
use std::{io, net::IpAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// How long connecting and the TLS handshake may take.
const CONNECT_WAIT: Duration = Duration::from_secs(10);

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A gateway's `admin.tcp`, and the proof that it is sent.
pub struct RemoteAdmin {
    pub url: String,
    pub authority: String,
    pub authorization: Option<HeaderValue>,
    host: String,
    port: u16,
    tls: Option<TlsConnector>,
}

impl RemoteAdmin {
    /// Errors: the URL is none of an admin API, the token would travel in clear, or a file cannot be used.
    pub fn new(url: &str, token: Option<&str>, files: &ClientTls) -> anyhow::Result<Self> {
        let expected = "the URL of a gateway's `admin.tcp` is like https://gate.example.com:7422, without user or path";
        let uri: Uri = url.parse().ok().context(expected)?;
        let authority = uri.authority().context(expected)?;
        let is_bare = uri.path_and_query().is_none_or(|path| path == "/");
        ensure!(is_bare && !authority.as_str().contains('@'), expected);
        let host = authority.host().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let (tls, port) = match uri.scheme_str() {
            Some("https") => (Some(tls::client::config(files)?.into()), 443),
            Some("http") if is_loopback => (None, 80),
            Some("http") => bail!("{url}: use https, or the token could be read on the network"),
            _ => bail!(expected),
        };
        let authorization = token.map(|token| {
            let value = HeaderValue::from_str(&format!("Bearer {token}"));
            let mut value = value.ok().context("the admin token has odd characters")?;
            value.set_sensitive(true);
            anyhow::Ok(value)
        });
        Ok(Self {
            url: url.to_owned(),
            authority: authority.to_string(),
            authorization: authorization.transpose()?,
            host: host.to_owned(),
            port: authority.port_u16().unwrap_or(port),
            tls,
        })
    }

    pub async fn connect(&self) -> io::Result<Box<dyn Duplex>> {
        let connecting = async {
            let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
            let Some(connector) = &self.tls else {
                return io::Result::Ok(Box::new(stream) as Box<dyn Duplex>);
            };
            let name = ServerName::try_from(self.host.clone()).map_err(io::Error::other)?;
            let stream = Box::pin(connector.connect(name, stream)).await?;
            Ok(Box::new(stream) as Box<dyn Duplex>)
        };
        timeout(CONNECT_WAIT, connecting).await?
    }
}
