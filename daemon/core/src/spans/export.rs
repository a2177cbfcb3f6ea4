//! The thread that sends spans to the collector: OTLP over HTTP, as protobuf.

use super::{build::SpanBuilder, trace::Finished};
use bytes::Bytes;
use daemon_base::{
    bounds::Bounds,
    clock,
    metrics::Metrics,
    net::{
        fetch::{Request, retry_after},
        http_client::{HttpClient, HttpErrorKind},
    },
    settings::TelemetrySettings,
    view::HttpTarget,
};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

const LOG: &str = "daemon::spans::export";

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
    pool.proxy.clone_from(&settings.proxy);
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
        exporter.run(builder, queue)
    };
    cluster_platform::thread::spawn("spans", run)?;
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
        let mut request = Request::post(&self.target, "application/x-protobuf", body, self.wait);
        request.reply_bytes_max = REPLY_BYTES_MAX;
        request.is_repeatable = true;
        let sent = request.send(&self.http, &self.bounds).await;
        let reply = sent.map_err(|error| ExportError {
            retry_after: (error.kind != HttpErrorKind::Forbidden).then_some(Duration::ZERO),
            why: match error.kind {
                HttpErrorKind::Broken => format!("{}; is that its port for gRPC?", error.detail),
                _ => error.detail,
            },
        })?;
        let status = reply.status;
        if status.is_success() {
            return Ok(
                ExportTraceServiceResponse::decode(reply.body.unwrap_or_default())
                    .unwrap_or_default(),
            );
        }
        let advice = match status.as_u16() {
            401 | 403 => ": check `telemetry.headers` or OTEL_EXPORTER_OTLP_HEADERS",
            404 | 405 => ": check the path of its URL",
            _ => "",
        };
        Err(ExportError {
            why: format!("it answered {status}{advice}"),
            retry_after: matches!(status.as_u16(), 429 | 502..=504)
                .then(|| retry_after(&reply.headers).unwrap_or_default()),
        })
    }

    fn warn(&mut self, why: &str) {
        if self
            .warned
            .is_none_or(|at| clock::since(at) >= WARNING_PAUSE)
        {
            self.warned = Some(clock::tokio_instant());
            let (collector, why) = (self.target.pool.authority(), proto::printable::line(why));
            tracing::warn!(target: LOG, %collector, "spans are not exported: {why}");
        }
    }
}
