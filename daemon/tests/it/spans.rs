//! Spans for OpenTelemetry (docs/src/tracing.md).

use daemon_tests_support::{
    calls::{command, config, only},
    setups::spans::{Collector, PARENT, TRACE, allow_all, call, hex, mirror, traceparent},
    *,
};
use loadtest_server::Eras;
use opentelemetry_proto::tonic::{
    common::v1::{KeyValue, any_value},
    trace::v1::{Span, span::SpanKind, status::StatusCode},
};
use proto::trace::{TraceParent, TraceParentText};
use serde_json::{Value, json};
use std::{net::TcpListener, time::UNIX_EPOCH};

fn attributes(all: &[KeyValue]) -> Value {
    Value::from_iter(all.iter().map(|pair| {
        let value = match pair.value.clone().and_then(|any| any.value) {
            Some(any_value::Value::StringValue(text)) => json!(text),
            Some(any_value::Value::IntValue(number)) => json!(number),
            other => panic!("{other:?}"),
        };
        (pair.key.clone(), value)
    }))
}

fn of_kind(spans: &[Span], kind: SpanKind) -> Vec<&Span> {
    spans.iter().filter(|span| span.kind() == kind).collect()
}

fn metric(gate: &Gate, series: &str) -> u64 {
    let text = gate.metrics();
    let value = text.lines().find_map(|line| line.strip_prefix(series));
    value.map_or(0, |value| value.trim().parse().unwrap())
}

#[test]
fn a_traceparent_is_read_as_trace_context_defines_it() {
    let read = |text: &str| TraceParentText::new(text.as_bytes())?.read();
    let parent = TraceParent {
        trace: u128::from_str_radix(TRACE, 16).unwrap(),
        span: u64::from_str_radix(PARENT, 16).unwrap(),
        flags: 1,
    };
    let good = traceparent("01");
    assert_eq!(
        (read(&good), parent.to_string()),
        (Some(parent), good.clone())
    );
    assert_eq!(read(&format!("01{}-more", &good[2..])), Some(parent));
    for bad in [
        good.to_uppercase(),
        good.replace(TRACE, &"0".repeat(32)),
        good.replace(PARENT, &"0".repeat(16)),
        good.replacen("00", "ff", 1),
        good.replace('-', "_"),
        good.replace("4bf9", "+bf9"),
        format!("{good}-more"),
        good[..54].to_owned(),
    ] {
        assert_eq!(read(&bad), None, "{bad}");
    }
}

#[test]
fn a_call_has_two_spans_below_its_parent_and_the_server_sees_the_second() {
    let (collector, server, token) = (Collector::start(), mirror(), new_token());
    let gate = server.gate(&token, &allow_all(), &collector.section(0.0));
    let unix_ns = || system_time().duration_since(UNIX_EPOCH).unwrap();
    let before = unix_ns().as_nanos() as u64;
    let other = format!("00-{}-{}-01", "ab".repeat(16), "cd".repeat(8));
    let client = gate.client("s", &token);
    let seen = call(&client, Some(&traceparent("01")), Some(&other));
    let request = gate.audit(1, |line| line["tool"] == "echo")[0]["request"].clone();
    let spans = collector.all(gate);
    let [to_client, to_server] = &spans[..] else {
        panic!("{spans:?}")
    };

    for span in &spans {
        assert_eq!(
            (&*span.name, &*hex(&span.trace_id)),
            ("tools/call echo", TRACE)
        );
        assert!(span.status.is_none());
    }
    let kinds = (to_client.kind(), to_server.kind());
    assert_eq!(kinds, (SpanKind::Server, SpanKind::Client));
    assert_eq!(hex(&to_client.parent_span_id), PARENT);
    assert_eq!(to_server.parent_span_id, to_client.span_id);
    let link = &to_client.links[0];
    let linked = format!("00-{}-{}-01", hex(&link.trace_id), hex(&link.span_id));
    assert_eq!(linked, other);
    let times = [
        before,
        to_client.start_time_unix_nano,
        to_server.start_time_unix_nano,
        to_server.end_time_unix_nano,
        to_client.end_time_unix_nano,
        unix_ns().as_nanos() as u64,
    ];
    assert!(times.map(|ns| ns / 1_000_000_000).is_sorted() && times[1..5].is_sorted());

    let carried = json!(traceparent("01").replace(PARENT, &hex(&to_server.span_id)));
    assert_eq!((&seen["meta"], &seen["header"]), (&carried, &carried));
    assert_eq!(seen["state"], Value::Null, "it is of the linked trace");
    let with = |own: Value| {
        let mut all = json!({
            "mcp.method.name": "tools/call", "mcp.protocol.version": "2026-07-28", "jsonrpc.request.id": "1",
            "gen_ai.operation.name": "execute_tool", "gen_ai.tool.name": "echo", "network.transport": "tcp",
            "network.protocol.name": "http", "tollgate.server": "s",
        });
        let map = all.as_object_mut().unwrap();
        map.extend(own.as_object().unwrap().clone());
        all
    };
    assert_eq!(
        attributes(&to_client.attributes),
        with(json!({
            "client.address": "127.0.0.1", "tollgate.grant": "g", "tollgate.policy": "p", "tollgate.decision": "allow",
            "tollgate.request": request,
        }))
    );
    assert_eq!(
        attributes(&to_server.attributes),
        with(json!({ "server.address": "127.0.0.1", "server.port": server.address.port() }))
    );
    assert!(!format!("{spans:?}").contains("4111-secret"));
}

#[test]
fn what_is_not_sampled_passes_as_it_came_and_a_call_without_a_parent_begins_a_trace() {
    let (collector, server, token) = (Collector::start(), mirror(), new_token());
    let gate = server.gate(&token, &allow_all(), &collector.section(1.0));
    let (client, unsampled) = (gate.client("s", &token), traceparent("00"));
    let seen = call(&client, Some(&unsampled), Some(&unsampled));
    let passed = json!([seen["meta"], seen["header"], seen["state"]]);
    assert_eq!(passed, json!([unsampled, unsampled, "a=1"]));
    // Flags that Trace Context does not define are not sent on.
    let by_header = call(&client, None, Some(&traceparent("fd")));
    let root = call(&client, None, None);
    let malformed = call(&client, None, Some("00-1-2-01"));
    let series = r#"mcp_server_operation_duration_seconds_bucket{mcp_method_name="tools/call",error_type="",le="300"}"#;
    eventually("all four are timed", || metric(&gate, series) == 4);

    let spans = collector.all(gate);
    assert_eq!(spans.len(), 6);
    let above = |seen: &Value| {
        let named = |span: &&Span| {
            seen["header"] == format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id))
        };
        let to_server = spans.iter().find(named).unwrap();
        let is_parent = |span: &&Span| span.span_id == to_server.parent_span_id;
        let to_client = spans.iter().find(is_parent).unwrap();
        assert!(seen["meta"].is_null() && to_client.links.is_empty());
        hex(&to_client.parent_span_id)
    };
    assert_eq!([&by_header, &root, &malformed].map(above), [PARENT, "", ""]);
    assert_eq!(by_header["state"], "a=1");
}

#[test]
fn denials_and_failures_are_exported_although_nothing_is_sampled() {
    let (collector, server, token) = (Collector::start(), upstream(), new_token());
    let dead = format!("http://127.0.0.1:{}/mcp", free_port());
    let servers = json!({ "s": { "url": server.url() }, "dead": { "url": dead } });
    let tools = json!({ "create_charge": { "deny_if": [{ "conditions": [] }] } });
    let gate = Gate::start(&(config(&servers, &tools, &[&token]) + &collector.section(0.0)));
    let client = gate.client("s", &token);
    client.modern("tools/list", json!({}));
    client.call("echo", json!({}));
    let code = client.call("create_charge", json!({})).denial().unwrap();
    client.call("fail", json!({}));
    client.call("reject", json!({ "code": -32050 }));
    client.call("http_status", json!({ "status": 503 }));
    gate.client("dead", &token).call("made_up", json!({}));
    let series = format!(
        r#"mcp_server_operation_duration_seconds_count{{mcp_method_name="tools/call",error_type="{code}"}}"#
    );
    assert_eq!(metric(&gate, &series), 1);

    let spans = collector.all(gate);
    let failed = |span: &Span| span.status.as_ref().map(|it| it.code()) == Some(StatusCode::Error);
    assert!(spans.iter().all(failed));
    let to_clients = of_kind(&spans, SpanKind::Server);
    assert_eq!((to_clients.len(), spans.len()), (5, 9));
    let rows = Value::from_iter(to_clients.iter().map(|span| {
        let all = attributes(&span.attributes);
        let (decision, has_rule) = (&all["tollgate.decision"], all["tollgate.rule"].is_string());
        let (kind, status) = (&all["error.type"], &all["rpc.response.status_code"]);
        let tool = all["gen_ai.tool.name"].as_str().unwrap().to_owned();
        (tool, json!([span.name, kind, status, decision, has_rule]))
    }));
    let expected = json!({
        "create_charge": ["tools/call create_charge", code, null, "deny", true],
        "fail": ["tools/call fail", "tool_error", null, "allow", false],
        "reject": ["tools/call reject", "-32050", "-32050", "allow", false],
        "http_status": ["tools/call http_status", "503", null, "allow", false],
        "made_up": ["tools/call", "upstream_connect", "-32603", "error", false],
    });
    assert_eq!(rows, expected);
}

#[test]
fn a_session_at_a_command_has_its_name_its_version_and_a_pipe() {
    let (collector, token) = (Collector::start(), new_token());
    let files = config(&json!({ "s": command() }), &json!({}), &[&token]);
    let gate = Gate::start(&(files + &collector.section(1.0)));
    let mut client = gate.client("s", &token);
    client.initialize("2025-06-18");
    assert_eq!(client.legacy_call("echo", json!({})).status, 200);
    let session = gate.audit(1, |line| line["tool"] == "echo")[0]["session"].clone();
    let spans = collector.all(gate);
    assert!(spans.iter().any(|span| span.name == "initialize"));
    let calls = spans.iter().filter(|span| span.name == "tools/call echo");
    let calls: Vec<Value> = calls.map(|span| attributes(&span.attributes)).collect();
    let [to_client, to_server] = &calls[..] else {
        panic!("{spans:?}")
    };
    assert_eq!(to_client["mcp.protocol.version"], "2025-06-18");
    assert!(session.is_string() && to_client["mcp.session.id"] == session);
    assert_eq!(to_server["network.transport"], "pipe");
    assert!(to_server["network.protocol.name"].is_null() && to_server["server.port"].is_null());
}

#[test]
fn a_call_at_the_endpoint_for_all_servers_names_the_one_that_is_chosen() {
    let (collector, server, token) = (Collector::start(), only(Eras::Legacy), new_token());
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let gate = Gate::start(&(files + &collector.section(0.0)));
    let client = Client {
        path: "/mcp".into(),
        ..gate.client("s", &token)
    };
    let listed = client.modern("tools/list", json!({})).message();
    let names = listed["result"]["tools"].as_array().unwrap().iter();
    let mut names = names.filter_map(|tool| tool["name"].as_str());
    let echo = names.find(|name| name.ends_with("echo")).unwrap();
    let params = json!({ "name": echo, "_meta": { "traceparent": traceparent("01") } });
    assert_eq!(client.modern("tools/call", params).status, 200);
    let spans = collector.all(gate);
    let [to_client, to_server] = &spans[..] else {
        panic!("{spans:?}")
    };
    assert_eq!(hex(&to_client.parent_span_id), PARENT);
    assert_eq!(to_server.name, "tools/call echo");
    let [to_client, to_server] = [to_client, to_server].map(|span| attributes(&span.attributes));
    assert_eq!(to_client["mcp.protocol.version"], "2026-07-28");
    assert_eq!(to_server["mcp.protocol.version"], "2025-11-25");
    assert!(
        to_server["tollgate.server"] == "s" && to_server["server.port"] == server.addr().port()
    );
}

#[test]
fn a_parents_flag_counts_a_hundred_times_a_second_and_the_rest_is_counted_as_dropped() {
    const CALLS: u64 = 400;
    let (collector, server, token) = (Collector::start(), upstream(), new_token());
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let gate = Gate::start(&(files + &collector.section(0.0)));
    let (client, began) = (gate.client("s", &token), clock::instant());
    for _ in 0..CALLS {
        call(&client, Some(&traceparent("01")), None);
    }
    let seconds = clock::since(began).as_secs() + 2;
    let exported = || metric(&gate, "tollgate_spans_exported_total");
    eventually("every span is exported or counted", || {
        exported() + metric(&gate, r#"tollgate_spans_dropped_total{reason="rate"}"#) == 2 * CALLS
    });
    assert_eq!(collector.so_far().len() as u64, exported());
    assert!((200..=200 * seconds).contains(&exported()));
}

#[test]
fn a_collector_that_hangs_holds_up_neither_calls_nor_the_shutdown() {
    let _simulation = Simulation::start();
    // Connections wait in its backlog, and are never read.
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    let (server, token, address) = (mirror(), new_token(), hanging.local_addr().unwrap());
    let section = format!("telemetry: {{ otlp: 'http://{address}', queue: 4, timeout: 1h }}\n");
    let mut gate = server.gate(&token, &allow_all(), &section);
    let client = gate.client("s", &token);
    call(&client, None, None);
    let _export = hanging.accept().unwrap();
    for _ in 0..30 {
        assert!(call(&client, None, None)["header"].is_string());
    }
    eventually("all but the queue is dropped", || {
        metric(&gate, r#"tollgate_spans_dropped_total{reason="queue"}"#) == 2 * (30 - 4)
    });
    gate.signal(rustix::process::Signal::INT);
    assert_eq!(gate.wait(), Some(0));
}

#[test]
fn a_busy_collector_gets_its_spans_again_and_one_that_rejects_them_is_reported() {
    let _simulation = Simulation::start();
    let collector = Collector::answering(|number| match number {
        0 => "503 Service Unavailable",
        1 => "200 OK",
        _ => "404 Not Found",
    });
    let (server, token) = (mirror(), new_token());
    let gate = server.gate(&token, &allow_all(), &collector.section(1.0));
    call(&gate.client("s", &token), None, None);
    eventually("it is sent again", || collector.so_far().len() == 2);
    call(&gate.client("s", &token), None, None);
    eventually("the loss is counted", || {
        metric(&gate, r#"tollgate_spans_dropped_total{reason="collector"}"#) == 2
    });
    assert!(
        gate.log()
            .contains("spans are not exported: it answered 503")
    );
}

#[test]
fn the_standard_variables_are_enough_and_their_headers_are_never_shown() {
    let (collector, server, token) = (Collector::start(), upstream(), new_token());
    let with_variables = || {
        let mut command = daemon_tests_support::program(tollgate_binary());
        command.env(
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            format!("{}/otlp/", collector.url),
        );
        command.envs([
            (
                "OTEL_EXPORTER_OTLP_HEADERS",
                "Authorization=Basic%20s3cret==, x-team=a",
            ),
            ("OTEL_SERVICE_NAME", "gate"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,region=eu"),
        ]);
        command
    };
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let gate = Gate::start_by(with_variables(), &files);
    gate.client("s", &token).call("echo", json!({}));
    eventually("the spans arrive", || collector.so_far().len() == 2);
    let (head, export) = collector.exports.lock().unwrap()[0].clone();
    for line in [
        "POST /otlp/v1/traces HTTP/1.1",
        "authorization: Basic s3cret==",
        "x-team: a",
        "content-type: application/x-protobuf",
    ] {
        assert!(head.lines().any(|own| own == line), "{line} in {head}");
    }
    let resource = export.resource_spans[0].resource.as_ref().unwrap();
    let resource = attributes(&resource.attributes);
    assert!(resource["service.name"] == "gate" && resource["region"] == "eu");

    let run = |arguments: &[&str], more: &[(&str, &str)]| {
        let mut command = with_variables();
        let command = command.envs(more.iter().copied()).args(arguments);
        let output = command.arg(gate.path("tollgate.yaml")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(!told(&output).contains("s3cret"), "{output:?}");
        told(&output)
    };
    assert!(run(&["serve", "--print-config", "--config"], &[]).contains("service: gate"));
    for (name, value, said) in [
        (
            "OTEL_EXPORTER_OTLP_HEADERS",
            "Bearer s3cret",
            "is ignored: expected name=value",
        ),
        (
            "OTEL_EXPORTER_OTLP_PROTOCOL",
            "grpc",
            "is grpc. Set it to http/protobuf",
        ),
        (
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            "127.0.0.1:4318",
            "is ignored: expected a URL",
        ),
        (
            "OTEL_TRACES_SAMPLER_ARG",
            "5%",
            "is ignored: expected a share",
        ),
    ] {
        let told = run(&["check"], &[(name, value)]);
        assert!(told.contains(&format!("{name} {said}")), "{told}");
    }
    assert!(!gate.log().contains("s3cret"));
}

#[test]
fn mistakes_in_the_section_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tollgate.yaml");
    for (section, is_fine, said) in [
        (
            "otlp: 'http://127.0.0.1:4318', sample: 10",
            false,
            "a share from 0 to 1",
        ),
        ("otlp: '127.0.0.1:4318'", false, "starts with http://"),
        ("otlp: 'http://127.0.0.1:4317'", true, "port for gRPC"),
        ("sample: 0.5", true, "no spans are exported without `otlp`"),
    ] {
        std::fs::write(&path, format!("telemetry: {{ {section} }}\n")).unwrap();
        let output = tollgate(&["check", path.to_str().unwrap()]);
        assert_eq!(output.status.success(), is_fine, "{output:?}");
        assert!(told(&output).contains(said), "{output:?}");
    }
}
