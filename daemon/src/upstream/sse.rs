//! Servers over HTTP+SSE (2024-11-05). A session is one event stream, which carries all messages of the server. Its first
//! event names the URL that messages are sent to.

use super::{
    Context, Error, ErrorKind,
    duplex::{Channel, Outgoing, Router, message},
    http::{self, SessionId},
    messages::{self, Messages},
};
use crate::view::HttpTarget;
use ::http::{StatusCode, Uri};
use proto::scan::Object;
use std::sync::Arc;
use tokio::{
    sync::mpsc,
    task::{AbortHandle, spawn_local},
    time::timeout,
};

/// Dropping it closes the stream, which ends the session.
pub struct SseSession {
    pub channel: Channel,
    task: AbortHandle,
}

impl std::fmt::Debug for SseSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SseSession")
    }
}

impl SseSession {
    pub async fn open(target: &HttpTarget, context: &Context) -> Result<Self, Error> {
        let failed = |detail: &str| Error::unsent(ErrorKind::Protocol, detail);
        let opening = async {
            let (client, headers) = (&context.upstreams.http, messages::headers(None));
            let reply =
                http::stream(client, target, &SessionId::new(), headers, &context.bounds).await?;
            let mut events = Messages::of(reply, context.bounds.reply_bytes, context.budget());
            Ok::<_, Error>((events.next_named("endpoint").await?, events))
        };
        let opened = timeout(context.bounds.connect_timeout, opening).await;
        let Ok(Ok((Some(endpoint), events))) = opened else {
            return Err(failed("it sent no `endpoint` event of HTTP+SSE"));
        };
        let url = on_same_origin(&target.url, &String::from_utf8_lossy(&endpoint));
        let url = url.ok_or_else(|| failed("its `endpoint` event names another origin"))?;
        let endpoint = HttpTarget::new(url, target.headers.clone(), target.pool.ca_file.clone());
        let endpoint = endpoint.map_err(|why| failed(&why))?;
        let (channel, lines) = Channel::new(Arc::default(), &context.bounds);
        let (router, timer, context) =
            (channel.router.clone(), channel.keep_time(), context.clone());
        let task = spawn_local(async move {
            let ended = tokio::select! {
                ended = read(events, &router, &context) => ended,
                ended = write(lines, &endpoint, &router, &context) => ended,
                () = timer => Ok(()),
            };
            router.close(&ended.map_or_else(|error| error.detail, |()| "its stream ended".into()));
        });
        let task = task.abort_handle();
        Ok(Self { channel, task })
    }

    pub fn end(&self) {
        self.task.abort();
        self.channel.router.close("the session was ended");
    }
}

impl Drop for SseSession {
    fn drop(&mut self) {
        self.end();
    }
}

/// The gateway sends its credentials there, so a server may not name any other host.
fn on_same_origin(base: &Uri, reference: &str) -> Option<Uri> {
    let origin = format!("{}://{}", base.scheme_str()?, base.authority()?);
    let first = reference.split(['/', '?']).next().unwrap_or_default();
    let url = match reference.as_bytes() {
        [b'/', b'/', ..] => return None,
        [b'/', ..] => format!("{origin}{reference}"),
        [b'?', ..] => format!("{origin}{}{reference}", base.path()),
        _ if first.contains(':') => reference.to_owned(),
        _ => format!("{origin}{}/{reference}", base.path().rsplit_once('/')?.0),
    };
    let url: Uri = url.parse().ok()?;
    (url.scheme() == base.scheme() && url.authority() == base.authority()).then_some(url)
}

async fn read(mut events: Messages, router: &Router, context: &Context) -> Result<(), Error> {
    while let Some(message) = events.next().await? {
        if let Err(reason) = message::receive(router, message.into(), &context.bounds.scan()).await
        {
            tracing::debug!(reason, "skipped an event that is no message");
        }
        router.memory.room().await;
    }
    Ok(())
}

async fn write(
    mut lines: mpsc::Receiver<Arc<Outgoing>>,
    endpoint: &HttpTarget,
    router: &Router,
    context: &Context,
) -> Result<(), Error> {
    while let Some(line) = lines.recv().await {
        let Some(body) = line.begin() else {
            continue;
        };
        let sent = http::post(
            &context.upstreams.http,
            endpoint,
            body.clone(),
            &context.bounds,
        );
        let reply = sent.await.inspect_err(|error| {
            if error.unsent {
                line.not_written();
            }
        })?;
        let status = reply.status;
        if status == StatusCode::NOT_FOUND {
            return Err(Error::broken("it does not know its session"));
        }
        let id = || message::RequestKey::read(Object::read(&body)?.get("id")?);
        if !status.is_success()
            && let Some(id) = id()
        {
            router.refuse(&id, &status.to_string());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_sent_to_the_origin_of_the_stream_alone() {
        let base = Uri::from_static("https://a.test/x/sse");
        for (reference, url) in [
            ("/m?s=1", Some("https://a.test/m?s=1")),
            ("m?s=a:b", Some("https://a.test/x/m?s=a:b")),
            ("?s=1", Some("https://a.test/x/sse?s=1")),
            ("https://a.test/m", Some("https://a.test/m")),
            ("http://a.test/m", None),
            ("https://a.test:8/m", None),
            ("https://a.test@b.test/m", None),
            ("//b.test/m", None),
        ] {
            assert_eq!(
                on_same_origin(&base, reference),
                url.map(Uri::from_static),
                "{reference}"
            );
        }
    }
}
