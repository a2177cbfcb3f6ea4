//! Requests to providers. They are sent by a thread of their own, so that any thread may wait for one.

use crate::{
    bounds::Bounds,
    http_client::HttpClient,
    http_io::Response,
    view::{HttpTarget, Issuer, OAuthClient},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::Method;
use proto::{
    http1::{FieldName, RequestHead},
    identity::quoted,
};
use std::{
    future::poll_fn,
    rc::Rc,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    runtime::LocalOptions,
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};
use url::{Host, Url, form_urlencoded};

/// For a whole request, from connecting to the last byte.
const PATIENCE: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 256 << 10;
/// Requests that the thread has not begun yet. Those in flight are bounded by who sends them.
const QUEUED_MAX: usize = 256;

type Reply = Result<Response<Bytes>, String>;

struct Job {
    target: HttpTarget,
    head: RequestHead,
    body: Bytes,
    reply: oneshot::Sender<Reply>,
}

/// Its thread starts with the first request, and ends with it.
#[derive(Default)]
pub(super) struct Fetcher(OnceLock<mpsc::Sender<Job>>);

impl Fetcher {
    /// Errors: a sentence that names the URL. Redirects are not followed.
    pub(super) async fn get(&self, issuer: &Issuer, url: &str) -> Reply {
        self.send(issuer, url, RequestHead::default(), Bytes::new())
            .await
    }

    /// Sends a form in a client's name (RFC 6749 §2.3.1). `is_basic`: its secret goes into a header.
    pub(super) async fn post(
        &self,
        issuer: &Issuer,
        url: &str,
        (client, is_basic): (&OAuthClient, bool),
        fields: &[(&str, &str)],
    ) -> Reply {
        let mut head = RequestHead {
            method: Method::POST,
            ..RequestHead::default()
        };
        let (headers, mut fields) = (&mut head.headers, fields.to_vec());
        headers.insert(FieldName::ContentType, "application/x-www-form-urlencoded");
        match &client.secret {
            Some(secret) if is_basic => {
                let encoded = |text: &str| {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>()
                };
                let pair = format!("{}:{}", encoded(&client.id), encoded(secret));
                let value = format!("Basic {}", STANDARD.encode(pair));
                headers.insert(FieldName::Authorization, &value);
            }
            Some(secret) => fields.extend([
                ("client_id", &*client.id),
                ("client_secret", secret.as_str()),
            ]),
            None => fields.push(("client_id", &client.id)),
        }
        self.send(issuer, url, head, form(&fields).into()).await
    }

    async fn send(&self, issuer: &Issuer, url: &str, mut head: RequestHead, body: Bytes) -> Reply {
        let failed = |why: String| format!("{}: {why}", quoted(url));
        let uri = url.parse().map_err(|_| failed("not a URL".into()))?;
        let mut target = HttpTarget::new(uri, Vec::new(), None).map_err(failed)?;
        let pool = Arc::make_mut(&mut target.pool);
        (pool.files, pool.proxy) = (issuer.tls.clone(), issuer.proxy.clone());
        head.uri = target.path.clone();
        head.headers.insert(FieldName::Host, &target.host);
        head.headers.insert(FieldName::Accept, "application/json");
        head.headers.insert(FieldName::Connection, "close");
        head.headers.insert_named("user-agent", "tollgate");
        let (reply, replied) = oneshot::channel();
        let job = Job {
            target,
            head,
            body,
            reply,
        };
        let _ = self.0.get_or_init(start).send(job).await;
        let reply = replied.await;
        let reply = reply.unwrap_or_else(|_| Err("the thread for requests cannot run".into()));
        reply.map_err(failed)
    }
}

fn start() -> mpsc::Sender<Job> {
    let (jobs, mut queued) = mpsc::channel::<Job>(QUEUED_MAX);
    let serve = move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build_local(LocalOptions::default())?;
        runtime.block_on(async {
            let client = Rc::new(HttpClient::default());
            while let Some(mut job) = queued.recv().await {
                client.sweep();
                let client = client.clone();
                tokio::task::spawn_local(async move {
                    let deadline = Instant::now() + PATIENCE;
                    let read = timeout_at(deadline, exchange(&client, &mut job, deadline)).await;
                    let _ = job
                        .reply
                        .send(read.unwrap_or_else(|_| Err("no reply in time".into())));
                });
            }
        });
        std::io::Result::Ok(())
    };
    if let Err(error) = std::thread::Builder::new()
        .name("identity".into())
        .spawn(serve)
    {
        tracing::error!(%error, "cannot start the thread for requests to identity providers");
    }
    jobs
}

/// Each request has a connection of its own: a code or a refresh token must not be sent twice because an idle one had ended.
async fn exchange(client: &HttpClient, job: &mut Job, deadline: Instant) -> Reply {
    let (body, bounds) = (std::mem::take(&mut job.body), Bounds::default());
    let sent = client.send_again(&job.target.pool, &mut job.head, body, deadline, &bounds);
    let mut reply = sent.await.map_err(|error| error.detail)?;
    let mut bytes = Vec::new();
    while let Some(data) = poll_fn(|cx| reply.body.poll_data(cx)).await {
        bytes.extend_from_slice(&data.map_err(|error| error.detail)?);
        if bytes.len() > REPLY_BYTES_MAX {
            return Err(format!("the reply has over {REPLY_BYTES_MAX} bytes"));
        }
    }
    Ok(reply.map(|_| bytes.into()))
}

pub(super) fn form(fields: &[(&str, &str)]) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(fields).finish()
}

/// A URL with further fields in its query.
pub(super) fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    let joint = if url.contains('?') { '&' } else { '?' };
    format!("{url}{joint}{}", form(fields))
}

/// Whether an issuer's metadata may lead to this URL: https, or http from loopback to loopback.
pub(super) fn may_follow(issuer: &str, url: &str) -> bool {
    let is_local = |url: &Url| match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    let is_plain = url
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    let (Ok(issuer), Ok(url), true) = (Url::parse(issuer), Url::parse(url), is_plain) else {
        return false;
    };
    let is_secure =
        url.scheme() == "https" || url.scheme() == "http" && is_local(&url) && is_local(&issuer);
    is_secure && url.username().is_empty() && url.password().is_none() && url.fragment().is_none()
}
