//! Where spans go: the keys of `telemetry`, and for those that are left out OpenTelemetry's environment variables.
//!
//! A variable that cannot be used is a warning, never an error: a platform may set it for all its programs.

use super::{Resolver, servers::is_loopback};
use crate::raw;
use daemon_base::{settings::TelemetrySettings, view::PoolKey};
use http::{HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use proto::doc::Pos;
use std::{path::PathBuf, time::Duration};

const PATH: &str = "/v1/traces";
const GRPC_PORT: u16 = 4317;
const TIMEOUT_LEAST: Duration = Duration::from_millis(100);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const QUEUE_MAX: u64 = 1 << 20;
const QUEUE_DEFAULT: u64 = 8_192;
/// Where problems of variables are reported.
const START: Pos = Pos { line: 1, column: 1 };

impl Resolver<'_> {
    /// `None`: no spans are exported.
    pub(super) fn telemetry(&mut self, raw: &raw::Telemetry) -> Option<TelemetrySettings> {
        if let Some(sample) = raw.sample.filter(|share| !is_share(share.value)) {
            let message = "`sample` is a share from 0 to 1: 0.01 is one request in a hundred";
            self.error(sample.at, message);
        }
        let timeout = self.duration("timeout", &raw.timeout, TIMEOUT_LEAST);
        let queue = self.in_range("queue", &raw.queue, 1, QUEUE_MAX);
        let url = self.collector(raw)?;
        let headers = match &raw.headers {
            Some(headers) => self.headers(&headers.value, |text| Some(text)),
            None => self
                .otlp("HEADERS", "name=value,name=value", headers)
                .unwrap_or_default(),
        };
        let at = raw.otlp.as_ref().map_or(START, |otlp| otlp.at);
        let is_plain = url.scheme_str() == Some("http");
        if is_plain && !headers.is_empty() && !url.host().is_some_and(is_loopback) {
            self.warning(at, "the collector's headers travel unencrypted: use https");
        }
        if url.port_u16() == Some(GRPC_PORT) {
            let message = "4317 is a collector's port for gRPC; spans are sent over HTTP, mostly to port 4318";
            self.warning(at, message);
        }
        let ca_file = raw.ca_file.as_ref().map(|file| {
            self.authorities(file);
            self.path(file)
        });
        let (sample, follows_parent) = self.sampler();
        let milliseconds = |text: &str| {
            let time = Duration::from_millis(text.parse::<u32>().ok()?.into());
            (time >= TIMEOUT_LEAST).then_some(time)
        };
        let places = |text: &str| text.parse().ok().filter(|n| (1..=QUEUE_MAX).contains(n));
        let service = raw.service.as_ref().map(|name| name.value.clone());
        let mut to = PoolKey {
            tls: !is_plain,
            host: url
                .host()
                .unwrap_or_default()
                .trim_matches(['[', ']'])
                .to_owned(),
            port: url.port_u16().unwrap_or(if is_plain { 80 } else { 443 }),
            ..PoolKey::default()
        };
        self.proxy(raw.proxy.as_ref(), &mut to);
        Some(TelemetrySettings {
            proxy: to.proxy,
            url,
            headers,
            ca_file: ca_file.or_else(|| self.otlp_file("CERTIFICATE")),
            identity: self.otlp_file("CLIENT_CERTIFICATE").map(|cert| {
                let key = self.otlp_file("CLIENT_KEY").unwrap_or_else(|| cert.clone());
                (cert, key)
            }),
            sample: raw.sample.map_or(sample, |share| share.value),
            follows_parent,
            service: service.or_else(|| self.setting("OTEL_SERVICE_NAME")),
            attributes: self
                .parsed("OTEL_RESOURCE_ATTRIBUTES", "key=value,key=value", pairs)
                .unwrap_or_default(),
            timeout: timeout
                .or_else(|| self.otlp("TIMEOUT", "milliseconds, at least 100", milliseconds))
                .unwrap_or(TIMEOUT_DEFAULT),
            queue: queue
                .or_else(|| self.parsed("OTEL_BSP_MAX_QUEUE_SIZE", "1 to 1048576", places))
                .unwrap_or(QUEUE_DEFAULT) as usize,
        })
    }

    /// The URL that takes spans.
    fn collector(&mut self, raw: &raw::Telemetry) -> Option<Uri> {
        let is = |name, word: &str| {
            let value = self.setting(name);
            value.is_some_and(|value| value.eq_ignore_ascii_case(word))
        };
        let is_disabled = is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none");
        let is_grpc = is(&self.otlp_name("PROTOCOL"), "grpc");
        let url = match &raw.otlp {
            Some(none) if none.value == "none" => return None,
            Some(typed) => self.url(typed).and_then(|base| with_path(&base)),
            None if is_disabled => return None,
            None => self.collector_of_environment(raw, is_grpc),
        };
        url.filter(|_| !is_disabled)
    }

    fn collector_of_environment(&mut self, raw: &raw::Telemetry, is_grpc: bool) -> Option<Uri> {
        let name = self.otlp_name("ENDPOINT");
        if self.setting(&name).is_none() {
            let headers = raw.headers.as_ref().map(|headers| headers.at);
            if let Some(at) = raw.sample.map(|sample| sample.at).or(headers) {
                let message = format!("no spans are exported without `otlp` or {name}");
                self.warning(at, message);
            }
            return None;
        }
        if is_grpc {
            let message = format!(
                "no spans are exported: {} is grpc. Set it to http/protobuf, and {name} to the collector's port for HTTP",
                self.otlp_name("PROTOCOL")
            );
            self.warning(START, message);
            return None;
        }
        let url = self.parsed(&name, "a URL such as http://127.0.0.1:4318", |text| {
            let url: Uri = text.parse().ok()?;
            let fits = matches!(url.scheme_str()?, "http" | "https")
                && !url.host()?.is_empty()
                && !url.authority()?.as_str().contains('@');
            fits.then_some(url)
        })?;
        // The variable for traces alone has the whole URL.
        match name.contains("TRACES") {
            true => Some(url),
            false => with_path(&url),
        }
    }

    /// The share that is sampled, and whether a parent's flag overrules it.
    fn sampler(&mut self) -> (f64, bool) {
        let expected =
            "always_on, always_off or traceidratio, with or without parentbased_ in front";
        let named = self.parsed("OTEL_TRACES_SAMPLER", expected, |name| {
            let name = name.to_ascii_lowercase();
            let root = name.strip_prefix("parentbased_");
            let share = match root.unwrap_or(&name) {
                "always_on" => Some(1.0),
                "always_off" => Some(0.0),
                "traceidratio" => None,
                _ => return None,
            };
            Some((share, root.is_some()))
        });
        let (share, follows_parent) = named.unwrap_or((None, true));
        let share = share.or_else(|| {
            let share = |text: &str| text.parse().ok().filter(|share| is_share(*share));
            self.parsed("OTEL_TRACES_SAMPLER_ARG", "a share from 0 to 1", share)
        });
        (share.unwrap_or(1.0), follows_parent)
    }

    /// A variable's value; an empty one counts as not set.
    fn setting(&self, name: &str) -> Option<String> {
        let value = (self.sources.env)(name)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    /// A variable's meaning. The warning does not quote its value, which may be a secret.
    fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(&self.setting(name)?);
        if parsed.is_none() {
            let message =
                format!("the environment variable {name} is ignored: expected {expected}");
            self.warning(START, message);
        }
        parsed
    }

    /// The exporter's variable for traces if it is set, else the one for all signals.
    fn otlp_name(&self, end: &str) -> String {
        let own = format!("OTEL_EXPORTER_OTLP_TRACES_{end}");
        match self.setting(&own) {
            Some(_) => own,
            None => format!("OTEL_EXPORTER_OTLP_{end}"),
        }
    }

    fn otlp<T>(
        &mut self,
        end: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        self.parsed(&self.otlp_name(end), expected, parse)
    }

    fn otlp_file(&self, end: &str) -> Option<PathBuf> {
        std::path::absolute(self.setting(&self.otlp_name(end))?).ok()
    }
}

fn is_share(share: f64) -> bool {
    (0.0..=1.0).contains(&share)
}

fn with_path(base: &Uri) -> Option<Uri> {
    let path = base.path().trim_end_matches('/');
    let path = path.strip_suffix(PATH).unwrap_or(path);
    let query = base.query().map(|query| format!("?{query}"));
    let (scheme, authority) = (base.scheme()?, base.authority()?);
    let query = query.unwrap_or_default();
    let url = format!("{scheme}://{authority}{path}{PATH}{query}");
    url.parse().ok()
}

/// Reads `key=value,key=value`, whose values are percent-encoded.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let read = pairs.map(|pair| {
        let (key, value) = pair.split_once('=')?;
        let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((key.trim().to_owned(), value.into_owned()))
    });
    read.collect()
}

fn headers(text: &str) -> Option<Vec<(HeaderName, HeaderValue)>> {
    let read = pairs(text)?.into_iter().map(|(name, value)| {
        let mut value = HeaderValue::try_from(value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name).ok()?, value))
    });
    read.collect()
}
