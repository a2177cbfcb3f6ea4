//! The gateway's own requests, whose replies it reads whole: to authorization servers, identity providers, webhooks, collectors
//! and decision servers.
//!
//! A [`Request`] goes to a URL that the operator has configured. A [`Fetcher`] makes requests to URLs that somebody else has
//! named, and decides for each whether it may be reached and through which proxy. [`Pauses`] remembers who has asked to be
//! left alone.

mod background;
mod guarded;
mod pauses;

pub use background::in_background;
pub use guarded::{Fetcher, is_loopback, zone_of};
pub use pauses::{Pauses, retry_after};

use crate::{
    bounds::Bounds,
    clock,
    net::{
        http_client::{HttpBody, HttpClient, HttpError, HttpErrorKind, USER_AGENT},
        http_io::Response,
    },
    view::{HttpTarget, PoolKey},
};
use bytes::Bytes;
use http::Method;
use proto::http1::{FieldName, RequestHead};
use serde_json::Value;
use std::{future::poll_fn, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

const FREEZE_MAX: Duration = Duration::from_secs(86_400);

/// A reply whose body may have failed after its head. The status alone is enough for some callers.
pub type Reply = Response<Result<Bytes, String>>;

pub struct Request {
    to: Arc<PoolKey>,
    pub head: RequestHead,
    body: Bytes,
    /// The longest time from connecting to the last byte.
    wait: Duration,
    /// With 0, the body of the reply is not read.
    pub reply_bytes_max: usize,
    /// Whether the request may arrive twice. Only such a request takes an idle connection, which its server may have closed.
    pub is_repeatable: bool,
    /// See [`Fetcher::outlasts_freeze`].
    outlasts_freeze: bool,
}

impl Request {
    /// A GET with the target's own headers.
    pub fn get(target: &HttpTarget, wait: Duration) -> Self {
        let mut head = RequestHead {
            uri: target.path.clone(),
            ..RequestHead::default()
        };
        head.headers.insert(FieldName::UserAgent, USER_AGENT);
        for (name, value) in &target.headers {
            head.headers
                .insert_named(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        head.headers
            .insert(FieldName::Host, target.own_host().unwrap_or(&target.host));
        Self {
            to: target.pool.clone(),
            head,
            body: Bytes::new(),
            wait,
            reply_bytes_max: 0,
            is_repeatable: false,
            outlasts_freeze: false,
        }
    }

    pub fn post(target: &HttpTarget, content_type: &str, body: Bytes, wait: Duration) -> Self {
        let mut request = Self {
            body,
            ..Self::get(target, wait)
        };
        request.head.method = Method::POST;
        request
            .head
            .headers
            .insert(FieldName::ContentType, content_type);
        request
    }

    /// Sends the request from this thread. It follows no redirect.
    pub async fn send(&mut self, client: &HttpClient, bounds: &Bounds) -> Result<Reply, HttpError> {
        let deadline = clock::tokio_instant() + self.wait;
        if !self.outlasts_freeze {
            return self.send_until(client, deadline, bounds).await;
        }
        // A process that wakes sees its timers before its sockets, so the last second begins only then.
        let late = async {
            sleep_until(deadline).await;
            sleep(Duration::from_secs(1)).await;
        };
        tokio::select! {
            biased;
            sent = self.send_until(client, deadline + FREEZE_MAX, bounds) => sent,
            () = late => Err(HttpError::timeout(false)),
        }
    }

    async fn send_until(
        &mut self,
        client: &HttpClient,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Reply, HttpError> {
        let mut reply = self.begin(client, deadline, bounds).await?;
        let body = timeout_at(deadline, read(&mut reply.body, self.reply_bytes_max)).await;
        Ok(reply.map(|_| body.unwrap_or_else(|_| Err("no reply in time".into()))))
    }

    async fn begin(
        &mut self,
        client: &HttpClient,
        deadline: Instant,
        bounds: &Bounds,
    ) -> Result<Response<HttpBody>, HttpError> {
        let Self { to, head, body, .. } = self;
        if self.is_repeatable {
            match client
                .send(to, head, body.clone(), deadline, bounds, &mut false)
                .await
            {
                Err(error) if error.kind == HttpErrorKind::Stale => {}
                sent => return sent,
            }
        }
        client
            .send_again(to, head, body.clone(), deadline, bounds)
            .await
    }
}

async fn read(body: &mut HttpBody, bytes_max: usize) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    while bytes_max > 0
        && let Some(piece) = poll_fn(|cx| body.poll_data(cx)).await
    {
        bytes.extend_from_slice(&piece.map_err(|error| error.detail)?);
        if bytes.len() > bytes_max {
            return Err(format!("the reply has over {bytes_max} bytes"));
        }
    }
    Ok(bytes.into())
}

/// The JSON of a reply, or null if it has none.
pub fn json(reply: &Response<Bytes>) -> Value {
    serde_json::from_slice(&reply.body).unwrap_or_default()
}
