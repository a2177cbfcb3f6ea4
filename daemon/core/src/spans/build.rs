//! Turns finished requests into the spans of OTLP. They never contain arguments or results.

use super::{
    names,
    trace::{Finished, ReplyError},
};
use crate::servers::catalog::{Catalog, ListReader};
use daemon_base::{
    clock,
    settings::TelemetrySettings,
    view::{Server, Transport},
};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value},
    resource::v1::Resource,
    trace::v1::{
        ResourceSpans, ScopeSpans, Span, SpanFlags, Status,
        span::{Link, SpanKind},
        status::StatusCode,
    },
};
use proto::{audit::Record, mcp, scan::Value, trace::TraceParent};
use proto_ledger::id::ServerName;
use std::{collections::HashSet, fmt::Display, sync::Arc};

/// Most tools that are remembered as existing because a call of them has succeeded.
const CALLED_MAX: usize = 10_000;
const LOCAL_PARENT: u32 = SpanFlags::ContextHasIsRemoteMask as u32;
const REMOTE_PARENT: u32 = LOCAL_PARENT | SpanFlags::ContextIsRemoteMask as u32;

pub(super) struct SpanBuilder {
    resource: Resource,
    catalog: Arc<Catalog>,
    /// The catalogue has only lists that have passed this node, and that a policy needed.
    called: HashSet<(ServerName, String)>,
}

#[derive(Clone, Default)]
struct Attributes(Vec<KeyValue>);

impl Attributes {
    fn add(&mut self, key: &str, value: any_value::Value) {
        self.0.retain(|known| known.key != key);
        self.0.push(KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        });
    }

    fn text(&mut self, key: &str, value: impl Display) {
        self.add(key, any_value::Value::StringValue(value.to_string()));
    }

    fn optional(&mut self, key: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.text(key, value);
        }
    }
}

impl SpanBuilder {
    pub(super) fn new(settings: &TelemetrySettings, node: &str, catalog: Arc<Catalog>) -> Self {
        let mut attributes = Attributes::default();
        attributes.text(names::SERVICE, "tollgate");
        attributes.text(names::SERVICE_VERSION, env!("CARGO_PKG_VERSION"));
        attributes.text(names::SERVICE_INSTANCE, node);
        for (key, value) in &settings.attributes {
            attributes.text(key, value);
        }
        attributes.optional(names::SERVICE, settings.service.as_ref());
        Self {
            resource: Resource {
                attributes: attributes.0,
                ..Resource::default()
            },
            catalog,
            called: HashSet::new(),
        }
    }

    /// One request to the collector, and the number of its spans.
    pub(super) fn build(
        &mut self,
        batch: impl Iterator<Item = Box<Finished>>,
    ) -> (ExportTraceServiceRequest, u64) {
        let booted_ns = clock::unix_ns().saturating_sub(clock::boot_ns());
        let mut spans = Vec::new();
        for finished in batch {
            self.add_spans(&finished, booted_ns, &mut spans);
        }
        let count = spans.len() as u64;
        let scope = InstrumentationScope {
            name: "tollgate".into(),
            version: env!("CARGO_PKG_VERSION").into(),
            ..InstrumentationScope::default()
        };
        let resource_spans = vec![ResourceSpans {
            resource: Some(self.resource.clone()),
            scope_spans: vec![ScopeSpans {
                scope: Some(scope),
                spans,
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }];
        (ExportTraceServiceRequest { resource_spans }, count)
    }

    fn add_spans(&mut self, finished: &Finished, booted_ns: u64, spans: &mut Vec<Span>) {
        let (trace, ids, record) = (&finished.trace, &finished.ids, &finished.record);
        let has_failed = trace.error_word(record).is_some();
        let began_ns = booted_ns + finished.arrived_ns;
        let both = Span {
            trace_id: ids.client.trace.to_be_bytes().into(),
            name: self.name(record, has_failed),
            end_time_unix_nano: began_ns + record.latency_us * 1_000,
            status: has_failed.then(|| Status {
                code: StatusCode::Error.into(),
                ..Status::default()
            }),
            ..Span::default()
        };
        let (flags, common) = (u32::from(ids.client.flags), common(finished));
        let parent = ids.parent.map(|parent| parent.span.to_be_bytes().into());
        spans.push(Span {
            span_id: ids.server.to_be_bytes().into(),
            flags: flags | parent.as_ref().map_or(LOCAL_PARENT, |_| REMOTE_PARENT),
            parent_span_id: parent.unwrap_or_default(),
            kind: SpanKind::Server.into(),
            start_time_unix_nano: began_ns,
            attributes: towards_client(common.clone(), record).0,
            links: ids.link.map(link).into_iter().collect(),
            ..both.clone()
        });
        if trace.was_sent(record) {
            let bridged = trace.sent.and_then(|sent| sent.bridged);
            spans.push(Span {
                span_id: ids.client.span.to_be_bytes().into(),
                flags: flags | LOCAL_PARENT,
                parent_span_id: ids.server.to_be_bytes().into(),
                kind: SpanKind::Client.into(),
                start_time_unix_nano: began_ns + record.decide_us.min(record.latency_us) * 1_000,
                attributes: towards_server(common, trace.server.as_deref(), bridged).0,
                ..both
            });
        }
    }

    /// Collectors group spans by name, so a name has nothing that a client can make up.
    fn name(&mut self, record: &Record, has_failed: bool) -> String {
        let method = record.method.as_deref().and_then(mcp::known_method);
        let method = method.unwrap_or(names::OTHER);
        let Some(tool) = &record.tool else {
            return method.to_owned();
        };
        let key = (record.server.clone(), tool.clone());
        let reader = ListReader {
            grant: &record.grant,
            account: None,
        };
        let listed = self.catalog.tools_for(&record.server, reader);
        let listed = listed.or_else(|| self.catalog.tools(&record.server));
        let exists = listed.is_some_and(|tools| tools.has(tool))
            || self.called.contains(&key)
            || !has_failed
                && record.end == "complete"
                && self.called.len() < CALLED_MAX
                && self.called.insert(key);
        match exists {
            true => format!("{method} {tool}"),
            false => method.to_owned(),
        }
    }
}

/// The attributes of both spans.
fn common(Finished { trace, record, .. }: &Finished) -> Attributes {
    let mut all = Attributes::default();
    all.optional(names::METHOD, record.method.as_ref());
    all.optional(names::VERSION, trace.version);
    all.optional(names::SESSION, record.session.as_ref());
    if !trace.id.is_empty() {
        let text = Value::new(&trace.id).as_str();
        let written = || String::from_utf8_lossy(&trace.id);
        all.text(names::REQUEST_ID, text.unwrap_or_else(written));
    }
    if let Some(tool) = &record.tool {
        all.text(names::OPERATION, names::EXECUTE_TOOL);
        all.text(names::TOOL, tool);
    }
    let code = match &trace.error {
        Some(ReplyError::Rpc(code)) => Some(*code),
        Some(ReplyError::Local(body)) => serde_json::from_slice::<serde_json::Value>(body)
            .ok()
            .and_then(|reply| reply["error"]["code"].as_i64()),
        Some(ReplyError::Tool) | None => None,
    };
    all.optional(names::STATUS_CODE, code);
    match (trace.error_word(record), code) {
        (Some(names::OTHER), Some(code)) => all.text(names::ERROR_TYPE, code),
        (Some(names::OTHER), None) => all.text(names::ERROR_TYPE, record.status),
        (word, _) => all.optional(names::ERROR_TYPE, word),
    }
    all.text(names::SERVER, &record.server);
    all
}

fn towards_client(mut all: Attributes, record: &Record) -> Attributes {
    all.text(names::TRANSPORT, "tcp");
    all.text(names::PROTOCOL, "http");
    all.optional(names::CLIENT_ADDRESS, record.source);
    all.text(names::GRANT, &record.grant);
    all.optional(names::POLICY, record.policy.as_ref().map(|(name, _)| name));
    all.optional(names::RULE, record.rule.as_ref());
    all.text(names::DECISION, record.decision);
    all.text(names::AUDIT_REQUEST, record.request);
    all
}

fn towards_server(mut all: Attributes, to: Option<&Server>, bridged: Option<&str>) -> Attributes {
    all.optional(names::VERSION, bridged);
    match to.map(|server| &server.transport) {
        Some(Transport::Http(target)) => {
            all.text(names::TRANSPORT, "tcp");
            all.text(names::PROTOCOL, "http");
            all.text(names::SERVER_ADDRESS, &target.pool.host);
            let port = any_value::Value::IntValue(target.pool.port.into());
            all.add(names::SERVER_PORT, port);
        }
        Some(Transport::Stdio(_)) => all.text(names::TRANSPORT, "pipe"),
        None => {}
    }
    all
}

fn link(to: TraceParent) -> Link {
    Link {
        trace_id: to.trace.to_be_bytes().into(),
        span_id: to.span.to_be_bytes().into(),
        flags: u32::from(to.flags) | REMOTE_PARENT,
        ..Link::default()
    }
}
