//! Requests to a running gateway over its Unix socket or its TCP listener.

pub mod blocking;
pub mod remote;
pub mod running;
pub mod stopped_gateways;
pub mod written;

use crate::{
    caller::{ArgumentRight, SEES_ARGUMENTS},
    client::remote::{Duplex, RemoteAdmin},
};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use proto::admin::{AdminCall, Failure, Form, sentences};
use std::{
    fmt, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

/// How long a whole exchange may take.
const EXCHANGE_WAIT: Duration = Duration::from_secs(35);
/// Largest reply, bytes.
const REPLY_BYTES: usize = 64 << 20;

/// Why there is no reply.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error(
        "no gateway answers at {path}: {cause} (is it running? --config names its configuration, --socket the path)"
    )]
    NoGateway { path: PathBuf, cause: io::Error },
    #[error(
        "no gateway answers at {url}: {cause} (is this its `admin.tcp`, with https only if that has `tls`? --admin-ca-file names a certificate to trust)"
    )]
    NotConnected { url: String, cause: io::Error },
    /// Something listens there that is no gateway, or hangs.
    #[error("{at}: the reply cannot be read: {cause}")]
    NoReply { at: String, cause: String },
    /// The gateway carried out the request, and its reply has an unknown form.
    #[error(
        "{at}: the gateway accepted the request, but its reply cannot be read: {cause}; is it of another release?"
    )]
    UnknownReply { at: String, cause: String },
    #[error("the gateway has no {route}, because it is of an earlier release: upgrade it")]
    NoRoute { route: &'static str },
    #[error("the gateway rejects the request ({status}): {error}")]
    Rejected { status: StatusCode, error: String },
}

/// Where a gateway's admin API is.
#[derive(Clone, Copy)]
pub enum AdminAddress<'a> {
    Socket(&'a Path),
    Remote(&'a RemoteAdmin),
}

impl AdminAddress<'_> {
    fn name(self) -> String {
        match self {
            Self::Socket(path) => path.display().to_string(),
            Self::Remote(remote) => remote.url.clone(),
        }
    }

    async fn connect(self) -> Result<Box<dyn Duplex>, ClientError> {
        match self {
            Self::Socket(path) => match daemon_base::sys::local_socket::connect(path).await {
                Ok(stream) => Ok(Box::new(stream)),
                Err(cause) => Err(ClientError::NoGateway {
                    path: path.to_owned(),
                    cause,
                }),
            },
            Self::Remote(remote) => {
                let url = remote.url.clone();
                remote
                    .connect()
                    .await
                    .map_err(|cause| ClientError::NotConnected { url, cause })
            }
        }
    }
}

/// Sends a request and returns its reply.
pub async fn call<C: AdminCall>(socket: &Path, request: &C) -> Result<C::Reply, ClientError> {
    call_with(socket, request, Bytes::new()).await
}

/// The same with a document, for the calls that take one.
pub async fn call_with<C: AdminCall>(
    socket: &Path,
    request: &C,
    document: Bytes,
) -> Result<C::Reply, ClientError> {
    call_at(AdminAddress::Socket(socket), request, document).await
}

/// The same at any address.
pub async fn call_at<C: AdminCall>(
    to: AdminAddress<'_>,
    request: &C,
    document: Bytes,
) -> Result<C::Reply, ClientError> {
    let unreadable = |cause: &dyn fmt::Display| ClientError::NoReply {
        at: to.name(),
        cause: cause.to_string(),
    };
    let (target, body) = encode(request, document).map_err(|error| unreadable(&error))?;
    let reply = Box::pin(reply_to(to, C::FORM, C::PATH, &target, body)).await?;
    serde_json::from_slice(&reply).map_err(|error| unknown_reply(to, &error))
}

fn unknown_reply(from: AdminAddress<'_>, error: &serde_json::Error) -> ClientError {
    ClientError::UnknownReply {
        at: from.name(),
        cause: error.to_string(),
    }
}

/// The body of the reply. This is the part of a call that is the same for all types.
async fn reply_to(
    to: AdminAddress<'_>,
    form: Form,
    route: &'static str,
    target: &str,
    body: Bytes,
) -> Result<Bytes, ClientError> {
    match send_to(to, form.method(), target, body).await {
        Err(ClientError::Rejected { error, .. }) if sentences::is_no_route(&error, route) => {
            Err(ClientError::NoRoute { route })
        }
        // A gateway that does not know a route applies its bound for requests without a document.
        Err(ClientError::Rejected { error, .. })
            if form == Form::Document && sentences::expects_no_document(&error) =>
        {
            Err(ClientError::NoRoute { route })
        }
        reply => reply,
    }
}

/// The target and the body of a request.
pub fn encode<C: AdminCall>(request: &C, document: Bytes) -> Result<(String, Bytes), String> {
    match C::FORM {
        Form::Get | Form::Document => {
            let query = serde_html_form::to_string(request).map_err(|error| error.to_string())?;
            Ok((format!("{}?{query}", C::PATH), document))
        }
        Form::Post => {
            let body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
            Ok((C::PATH.to_owned(), body.into()))
        }
    }
}

/// Sends one request and returns the body of a 200.
pub async fn send(
    socket: &Path,
    method: Method,
    target: &str,
    body: Bytes,
) -> Result<Bytes, ClientError> {
    send_to(AdminAddress::Socket(socket), method, target, body).await
}

async fn send_to(
    to: AdminAddress<'_>,
    method: Method,
    target: &str,
    body: Bytes,
) -> Result<Bytes, ClientError> {
    let request = match to {
        AdminAddress::Socket(_) => head(method, target, None),
        AdminAddress::Remote(remote) => head(method, target, Some(remote)),
    };
    let stream = to.connect().await?;
    let exchanged = match timeout(EXCHANGE_WAIT, exchange_with(stream, request, body)).await {
        Ok(exchanged) => exchanged.map_err(|error| with_cause(&*error)),
        Err(_elapsed) => Err(format!("nothing within {} s", EXCHANGE_WAIT.as_secs())),
    };
    let (status, body) = exchanged.map_err(|cause| ClientError::NoReply {
        at: to.name(),
        cause,
    })?;
    if status == StatusCode::OK {
        return Ok(body);
    }
    let failure: Option<Failure> = serde_json::from_slice(&body).ok();
    Err(ClientError::Rejected {
        status,
        error: failure.map_or_else(
            || "no reason given; is this the admin API?".into(),
            |failure| failure.error,
        ),
    })
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// A client certificate that is rejected shows only in the cause, when the reply is read.
fn with_cause(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    method: Method,
    target: &str,
    right: ArgumentRight,
    body: Bytes,
) -> Result<(StatusCode, Bytes), AnyError> {
    let (name, value) = SEES_ARGUMENTS;
    let request = match right {
        ArgumentRight::Shown => head(method, target, None).header(name, value),
        ArgumentRight::Hidden => head(method, target, None),
    };
    exchange_with(stream, request, body).await
}

fn head(method: Method, target: &str, remote: Option<&RemoteAdmin>) -> http::request::Builder {
    let host = remote.map_or("tollgate", |remote| &remote.authority);
    let head = Request::builder()
        .method(method)
        .uri(target)
        .header(header::HOST, host);
    match remote.and_then(|remote| remote.authorization.as_ref()) {
        Some(authorization) => head.header(header::AUTHORIZATION, authorization),
        None => head,
    }
}

async fn exchange_with(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: http::request::Builder,
    body: Bytes,
) -> Result<(StatusCode, Bytes), AnyError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let request = request.body(Full::new(body))?;
    let exchange = async {
        let reply = sender.send_request(request).await?;
        let status = reply.status();
        let body = Limited::new(reply.into_body(), REPLY_BYTES)
            .collect()
            .await?;
        Ok((status, body.to_bytes()))
    };
    let exchange = std::pin::pin!(exchange);
    match futures_util::future::select(exchange, std::pin::pin!(connection)).await {
        futures_util::future::Either::Left((exchanged, _)) => exchanged,
        // The connection may end before its last bytes are read.
        futures_util::future::Either::Right((_, exchange)) => exchange.await,
    }
}
