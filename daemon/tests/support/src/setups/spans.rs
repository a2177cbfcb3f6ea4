//! A collector of spans, and calls with a trace.

use crate::{
    Client, Gate,
    scripted::{Scripted, reply},
};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest, trace::v1::Span,
};
use prost::Message as _;
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _},
    net::TcpListener,
    sync::{Arc, Mutex},
};

pub const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
pub const PARENT: &str = "00f067aa0ba902b7";

pub fn traceparent(flags: &str) -> String {
    format!("00-{TRACE}-{PARENT}-{flags}")
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Keeps the head and the body of every export.
pub struct Collector {
    pub url: String,
    pub exports: Arc<Mutex<Vec<(String, ExportTraceServiceRequest)>>>,
}

impl Collector {
    pub fn start() -> Self {
        Self::answering(|_| "200 OK")
    }

    /// `status` gets the number of the request. Only what is answered with 200 is kept.
    pub fn answering(status: fn(usize) -> &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let exports = Arc::new(Mutex::new(Vec::new()));
        let kept = exports.clone();
        std::thread::spawn(move || {
            for (number, mut stream) in listener.incoming().map_while(Result::ok).enumerate() {
                let (mut reader, mut head) = (BufReader::new(&stream), String::new());
                while reader.read_line(&mut head).is_ok_and(|read| read > 2) {}
                let length = head.split_once("content-length: ").unwrap().1;
                let mut body = vec![0; length.lines().next().unwrap().parse().unwrap()];
                reader.read_exact(&mut body).unwrap();
                if status(number) == "200 OK" {
                    let export = ExportTraceServiceRequest::decode(&*body).unwrap();
                    kept.lock().unwrap().push((head, export));
                }
                reply(&mut stream, status(number), "application/x-protobuf", "");
            }
        });
        Self { url, exports }
    }

    pub fn section(&self, sample: f64) -> String {
        format!("telemetry: {{ otlp: '{}', sample: {sample} }}\n", self.url)
    }

    pub fn so_far(&self) -> Vec<Span> {
        let exports = self.exports.lock().unwrap();
        let resources = exports.iter().flat_map(|(_, all)| &all.resource_spans);
        let scopes = resources.flat_map(|resource| &resource.scope_spans);
        scopes.flat_map(|scope| scope.spans.clone()).collect()
    }

    /// Ends the gateway, which exports what it still has.
    pub fn all(&self, mut gate: Gate) -> Vec<Span> {
        gate.signal(rustix::process::Signal::INT);
        assert_eq!(gate.wait(), Some(0));
        self.so_far()
    }
}

/// A server whose result is the trace context that it has received.
pub fn mirror() -> Scripted {
    Scripted::start(|head, message, stream| {
        let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
        let result = json!({
            "content": [], "resultType": "complete", "meta": message["params"]["_meta"]["traceparent"],
            "header": header("traceparent: "), "state": header("tracestate: "),
        });
        let body = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", body.to_string());
    })
}

pub fn allow_all() -> Value {
    json!({ "version": "1", "default": "allow", "tools": {} })
}

/// Calls `echo` with a parent in `_meta`, in the header, or in both.
pub fn call(client: &Client, meta: Option<&str>, header: Option<&str>) -> Value {
    let mut params = json!({ "name": "echo", "arguments": { "card": "4111-secret" } });
    if let Some(meta) = meta {
        params["_meta"]["traceparent"] = meta.into();
    }
    let mut headers = vec![
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", "echo"),
    ];
    if let Some(header) = header {
        headers.extend([("traceparent", header), ("tracestate", "a=1")]);
    }
    let body = Client::modern_body("tools/call", params).to_string();
    let reply = client.request("POST", &headers, body.as_bytes());
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.message()["result"].clone()
}
