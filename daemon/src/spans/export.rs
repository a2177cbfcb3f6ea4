//! The thread that sends spans to the collector: OTLP over HTTP, as protobuf.

use super::{build::SpanBuilder, trace::Finished};
use crate::{
    bounds::Bounds,
    http_client::{HttpClient, HttpErrorKind},
    metrics::Metrics,
    settings::TelemetrySettings,
    view::HttpTarget,
};
use bytes::Bytes;
use http::Method;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use proto::http1::{FieldName, RequestHead};
use std::{future::poll_fn, sync::Arc, time::Duration};
use tokio::{
    runtime::{Builder, LocalOptions},
    sync::{mpsc, watch},
    time::{Instant, timeout, timeout_at},
};

/// Most requests whose spans are sent at once.
const BATCH_MAX: usize = 256;
/// How long the first span of a batch waits for others.
const BATCH_WAIT: Duration = Duration::from_millis(200);
/// The pauses before a batch is sent again.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// Longest pause that a collector may ask for.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Bytes of a reply that are read.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// Least time between two warnings.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

pub(super) fn start(
    settings: &TelemetrySettings,
    builder: SpanBuilder,
    metrics: Arc<Metrics>,
    queue: mpsc::Receiver<Box<Finished>>,
    closing: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (url, headers) = (settings.url.clone(), settings.headers.clone());
    let target = HttpTarget::new(url, headers, settings.ca_file.clone());
    let mut target = target.map_err(anyhow::Error::msg)?;
    let pool = Arc::make_mut(&mut target.pool);
    pool.files.identity.clone_from(&settings.identity);
    let wait = settings.timeout;
    let run = move || {
        let exporter = Exporter {
            http: HttpClient::default(),
            bounds: Bounds::default(),
            target,
            wait,
            metrics,
            closing,
            warned: None,
        };
        let mut runtime = Builder::new_current_thread();
        match runtime.enable_all().build_local(LocalOptions::default()) {
            Ok(runtime) => runtime.block_on(exporter.run(builder, queue)),
            Err(error) => tracing::error!(%error, "cannot start a runtime: no span is exported"),
        }
    };
    let thread = std::thread::Builder::new().name("spans".into());
    thread.spawn(run)?;
    Ok(())
}

struct Exporter {
    http: HttpClient,
    bounds: Bounds,
    target: HttpTarget,
    /// For one request to the collector.
    wait: Duration,
    metrics: Arc<Metrics>,
    /// Dropped when all is exported, which a shutdown waits for.
    closing: watch::Receiver<bool>,
    warned: Option<Instant>,
}

/// A batch that the collector has not taken.
struct ExportError {
    why: String,
    /// The least pause before another attempt; `None`: it would fail again.
    retry_after: Option<Duration>,
}

impl Exporter {
    async fn run(mut self, mut builder: SpanBuilder, mut queue: mpsc::Receiver<Box<Finished>>) {
        let full = BATCH_MAX.min(queue.max_capacity() / 2);
        loop {
            let first = tokio::select! {
                biased;
                Some(first) = queue.recv() => first,
                _ = self.closing.wait_for(|closing| *closing) => return,
            };
            if queue.len() < full {
                self.pause(BATCH_WAIT).await;
            }
            let others = std::iter::from_fn(|| queue.try_recv().ok());
            let (request, count) = builder.build([first].into_iter().chain(others).take(BATCH_MAX));
            let dropped = match self.deliver(request.encode_to_vec().into()).await {
                Ok(reply) => {
                    let partial = reply.partial_success.unwrap_or_default();
                    let rejected = u64::try_from(partial.rejected_spans).unwrap_or(0);
                    if rejected > 0 {
                        self.warn(&format!("it rejects some: {:.200}", partial.error_message));
                    }
                    rejected.min(count)
                }
                Err(_) => count,
            };
            self.metrics.spans_exported(count - dropped);
            self.metrics.spans_dropped("collector", dropped);
        }
    }

    /// Waits, and says whether no shutdown has begun.
    async fn pause(&mut self, time: Duration) -> bool {
        let closing = self.closing.wait_for(|closing| *closing);
        timeout(time, closing).await.is_err()
    }

    async fn deliver(&mut self, body: Bytes) -> Result<ExportTraceServiceResponse, ExportError> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let error = match self.send(body.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            self.warn(&error.why);
            match error.retry_after.zip(pauses.next()) {
                Some((asked, own)) if self.pause(asked.clamp(own, PAUSE_MAX)).await => {}
                _ => return Err(error),
            }
        }
    }

    async fn send(&self, body: Bytes) -> Result<ExportTraceServiceResponse, ExportError> {
        let (http, pool, bounds) = (&self.http, &self.target.pool, &self.bounds);
        let (mut head, deadline) = (self.head(), Instant::now() + self.wait);
        let mut sent = http
            .send(pool, &mut head, body.clone(), deadline, bounds, &mut false)
            .await;
        if matches!(&sent, Err(error) if error.kind == HttpErrorKind::Stale) {
            sent = http
                .send_again(pool, &mut head, body, deadline, bounds)
                .await;
        }
        let mut reply = sent.map_err(|error| ExportError {
            retry_after: (error.kind != HttpErrorKind::Forbidden).then_some(Duration::ZERO),
            why: match error.kind {
                HttpErrorKind::Broken => format!("{}; is that its port for gRPC?", error.detail),
                _ => error.detail,
            },
        })?;
        let mut bytes = Vec::new();
        while bytes.len() < REPLY_BYTES_MAX
            && let Ok(Some(Ok(piece))) =
                timeout_at(deadline, poll_fn(|cx| reply.body.poll_data(cx))).await
        {
            bytes.extend_from_slice(&piece);
        }
        let status = reply.status;
        if status.is_success() {
            return Ok(ExportTraceServiceResponse::decode(&*bytes).unwrap_or_default());
        }
        let advice = match status.as_u16() {
            401 | 403 => ": check `telemetry.headers` or OTEL_EXPORTER_OTLP_HEADERS",
            404 | 405 => ": check the path of its URL",
            _ => "",
        };
        let asked = reply.headers.get(FieldName::RetryAfter);
        let asked = asked.and_then(|seconds| seconds.parse().ok()).unwrap_or(0);
        Err(ExportError {
            why: format!("it answered {status}{advice}"),
            retry_after: matches!(status.as_u16(), 429 | 502..=504)
                .then(|| Duration::from_secs(asked)),
        })
    }

    fn head(&self) -> RequestHead {
        let mut head = RequestHead {
            method: Method::POST,
            uri: self.target.path.clone(),
            ..RequestHead::default()
        };
        let (headers, agent) = (
            &mut head.headers,
            concat!("tollgate/", env!("CARGO_PKG_VERSION")),
        );
        headers.insert(FieldName::UserAgent, agent);
        for (name, value) in &self.target.headers {
            headers.insert_named(name.as_str(), &String::from_utf8_lossy(value.as_bytes()));
        }
        headers.insert(FieldName::Host, &self.target.host);
        headers.insert(FieldName::ContentType, "application/x-protobuf");
        head
    }

    fn warn(&mut self, why: &str) {
        if self.warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
            self.warned = Some(Instant::now());
            let (collector, why) = (self.target.pool.authority(), proto::printable::line(why));
            tracing::warn!(%collector, "spans are not exported: {why}");
        }
    }
}
