//! Spans for OpenTelemetry, as typed.

use crate::units::{HumanDuration, Text};
use proto::doc::{Entries, Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Spans for an OpenTelemetry collector. A key that is left out is taken from its standard environment variable.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Telemetry {
    /// The collector's URL for OTLP over HTTP, e.g. `http://127.0.0.1:4318`; `/v1/traces` is added unless it ends in that.
    /// `none` exports nothing. Default: `OTEL_EXPORTER_OTLP_ENDPOINT`, else none.
    pub otlp: Option<Spanned<String>>,
    /// The share of requests without a parent span that is exported, 0 to 1. Default: `OTEL_TRACES_SAMPLER_ARG`, else 1.
    pub sample: Option<Spanned<f64>>,
    /// The `service.name` of all spans. Default: `OTEL_SERVICE_NAME`, else `tollgate`.
    pub service: Option<Spanned<String>>,
    /// Headers added to every request to the collector. Default: `OTEL_EXPORTER_OTLP_HEADERS`, else none.
    pub headers: Option<Spanned<Entries<Spanned<Text>>>>,
    /// PEM file with the authorities to trust for `otlp`. Default: `OTEL_EXPORTER_OTLP_CERTIFICATE`, else the system's.
    pub ca_file: Option<Spanned<String>>,
    /// An outbound proxy, as for a server. Default: none.
    pub proxy: Option<Spanned<String>>,
    /// How long one request to the collector may take, at least `100ms`. Default: `OTEL_EXPORTER_OTLP_TIMEOUT`, else `10s`.
    pub timeout: Option<Spanned<HumanDuration>>,
    /// Requests whose spans may wait for the collector, 1 to 1,048,576; those of further ones are dropped. Default:
    /// `OTEL_BSP_MAX_QUEUE_SIZE`, else 8192.
    pub queue: Option<Spanned<u64>>,
}
