//! The gateway without a socket: requests go in, replies come out.

mod ends;

use super::*;
use crate::{
    servers::upstream::{Upstreams, stdio},
    state::limiter,
};
use daemon_base::{
    audit::Audit,
    bounds::Bounds,
    freshness::Freshness,
    metrics::Metrics,
    settings::{AuditFile, AuditSettings, AuditSink},
    turns,
    view::{Binding, DefinedIn, HttpTarget, Server, State, Transport, View},
};
use http::StatusCode;
use http_body::Frame;
use http_body_util::Full;
use proto::{
    http1::{FieldName, Fields, RequestHead},
    policy::{self, Policy},
};
use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};

const TOKEN: &str = "tg_0000000000000000000000000000000000000000000";
const PING: &str = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;

/// A body whose sender stops after `bytes` and neither goes on nor leaves.
struct HalfSent {
    bytes: usize,
}

impl HttpBody for HalfSent {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.bytes == 0 {
            return Poll::Pending;
        }
        let piece = self.bytes.min(16 << 10);
        self.bytes -= piece;
        Poll::Ready(Some(Ok(Frame::data(Bytes::from(vec![b' '; piece])))))
    }
}

/// One grant with [`TOKEN`], and its server `s`, at which nothing listens.
pub(crate) fn view(bounds: Bounds) -> View {
    view_with(None, bounds)
}

fn view_with(policy: Option<Policy>, bounds: Bounds) -> View {
    view_of("http://127.0.0.1:9/mcp", policy, bounds)
}

fn view_of(url: &str, policy: Option<Policy>, bounds: Bounds) -> View {
    let target = HttpTarget::new(url.parse().unwrap(), Vec::new(), None);
    let server = Server {
        name: proto_ledger::id::ServerName::new("s"),
        origin: DefinedIn::File,
        transport: Transport::Http(target.unwrap().into()),
        state: State::Session,
        prefix: String::new(),
        extra_methods: Vec::new(),
        roots: true,
        timeout: bounds.upstream_timeout,
        calls: bounds.calls_server,
        rules: Default::default(),
    };
    let binding = Binding {
        budget: None,
        server: server.into(),
        policy: policy.map(Arc::new),
    };
    let mut view = crate::front::wrap::assemble::view(
        binding,
        "g".into(),
        Duration::ZERO,
        Default::default(),
        bounds,
    );
    let hash = daemon_base::hash::hash_token(TOKEN.as_bytes());
    view.grants = view
        .grants
        .values()
        .map(|grant| (hash, grant.clone()))
        .collect();
    view
}

fn worker(bounds: Bounds) -> Rc<Worker> {
    let dir = tempfile::tempdir().unwrap();
    let sink = AuditSink::File(AuditFile {
        path: dir.path().join("audit.jsonl"),
        rotate_bytes: 1 << 20,
        rotate_age: None,
        keep: 1,
        min_free: 0,
        retain_required: false,
    });
    let metrics = Metrics::new();
    let stdio = Arc::new(stdio::Pool::new(
        metrics.clone(),
        crate::servers::spawner::Spawner::default(),
    ));
    let shared = SharedState::new(
        Arc::new(Freshness::new(Duration::from_secs(5)).alone(true)),
        Arc::new(limiter::tests::idle()),
        Audit::start(AuditSettings { sink, queue: 1_024 }, None).unwrap(),
        metrics,
        stdio.clone(),
        crate::state::peers::Peers::in_memory(),
        daemon_base::seal::Sealer::new(&proto_ledger::limit::HashKey(Default::default())),
    );
    shared.views.activate(view(bounds).into());
    shared.freshness.confirm(1);
    let credentials = shared.credentials.clone();
    let upstreams = Upstreams {
        http: Rc::default(),
        stdio,
        credentials,
    };
    Worker::new(Arc::new(shared), upstreams)
}

fn request<B>(token: &str, body: B) -> (RequestHead, B) {
    let bearer = format!("Bearer {token}");
    let head = RequestHead {
        method: Method::POST,
        uri: "/mcp/s".parse().unwrap(),
        headers: Fields::from_iter([
            ("host", "localhost"),
            ("authorization", &bearer),
            ("content-type", "application/json"),
        ]),
        ..RequestHead::default()
    };
    (head, body)
}

async fn send<B>(worker: &Rc<Worker>, request: (RequestHead, B)) -> Response<ResponseBody>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    send_on(&CallerCache::default(), worker, request).await
}

async fn send_on<B>(
    connection: &CallerCache,
    worker: &Rc<Worker>,
    (mut head, body): (RequestHead, B),
) -> Response<ResponseBody>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let address = "127.0.0.1:1".parse().unwrap();
    let info = ConnectionInfo {
        peer: address,
        local: address,
        is_tls: false,
        via: None,
    };
    handle(worker, info, connection, &mut head, body).await
}

fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, test)
}

#[test]
fn a_wrong_token_is_refused_before_a_byte_of_the_body_is_read() {
    run(async {
        let wrong = format!("{}1", &TOKEN[..TOKEN.len() - 1]);
        let never = HalfSent { bytes: 0 };
        let response = send(&worker(Bounds::default()), request(&wrong, never)).await;
        assert_eq!(response.status, StatusCode::UNAUTHORIZED);
        let challenge = response.headers.get(FieldName::WwwAuthenticate);
        assert!(challenge.unwrap().starts_with("Bearer"));
    });
}

#[test]
fn an_idle_connection_keeps_no_old_view_in_memory() {
    run(async {
        let (worker, next, connection) = (
            worker(Bounds::default()),
            worker(Bounds::default()),
            CallerCache::default(),
        );
        let ping = request(TOKEN, Full::new(Bytes::from(PING)));
        drop(send_on(&connection, &worker, ping).await);
        let views = &worker.shared.views;
        let old = Arc::downgrade(&views.load().unwrap());
        views.activate(next.shared.views.load().unwrap());
        assert!(connection.is_identified.load(Relaxed));
        assert_eq!(old.strong_count(), 0);
    });
}

#[test]
fn half_sent_bodies_stay_within_the_budget_and_others_are_served() {
    run(async {
        let worker = worker(Bounds {
            buffers: 4 << 20,
            buffers_grant: 2 << 20,
            ..Bounds::default()
        });
        let shared = worker.shared.clone();
        let mut sending = Vec::new();
        for _ in 0..256 {
            let (worker, body) = (worker.clone(), HalfSent { bytes: 1 << 20 });
            let sent = async move { send(&worker, request(TOKEN, body)).await.status };
            sending.push(tokio::task::spawn_local(sent));
        }
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert!(shared.bytes.held() > 0 && shared.bytes.held() <= 2 << 20);
        let waiting = sending.iter().filter(|task| !task.is_finished()).count();
        assert!(waiting < 256, "those beyond the budget have their answer");
        for task in &sending {
            task.abort();
        }
        let _ = futures_util::future::join_all(sending).await;
        assert_eq!(shared.bytes.held(), 0);
    });
}

#[test]
fn without_a_permit_a_short_request_has_an_answer_and_a_slow_one_is_not_waited_for() {
    run(async {
        let worker = worker(Bounds {
            calls_grant: 1,
            ..Bounds::default()
        });
        let body = HalfSent { bytes: 10 };
        let first = {
            let worker = worker.clone();
            tokio::task::spawn_local(async move { send(&worker, request(TOKEN, body)).await })
        };
        tokio::task::yield_now().await;
        let slow = send(&worker, request(TOKEN, HalfSent { bytes: 10 })).await;
        assert_eq!(slow.status, StatusCode::SERVICE_UNAVAILABLE);
        let short = send(&worker, request(TOKEN, Full::new(Bytes::from(PING)))).await;
        let ResponseBody::Full(Some(body)) = short.body else {
            panic!("the reply is whole")
        };
        let text = std::str::from_utf8(&body).unwrap();
        assert!(
            text.contains("\"id\":1") || text.contains("Mcp-Session-Id"),
            "{text}"
        );
        first.abort();
    });
}

#[test]
fn large_arguments_are_masked_on_another_thread_while_other_calls_go_on() {
    run(async {
        let text = "{ version: '1', default: allow, tools: { t: { mask: [{ in: args, find: [card] }] } } }";
        let site = policy::compile::Site {
            server: "s",
            policy: "p",
            secret: &proto_ledger::limit::HashKey([7; 16]),
            sessions_per_grant: 1,
        };
        let policy = policy::compile(&policy::load(text).unwrap().policy, site).unwrap();
        let worker = worker(Bounds::default());
        let view = view_with(Some(policy), Bounds::default());
        worker.shared.views.activate(view.into());
        let call = |padding: usize| {
            let text = format!("4111 1111 1111 1111{}", " ".repeat(padding));
            let meta = serde_json::json!({
                "io.modelcontextprotocol/protocolVersion": "2026-07-28",
                "io.modelcontextprotocol/clientCapabilities": {},
            });
            let params =
                serde_json::json!({ "name": "t", "arguments": { "text": text }, "_meta": meta });
            let body = proto::mcp::request("1", "tools/call", &params);
            let (mut head, body) = request(TOKEN, Full::new(Bytes::from(body)));
            head.headers
                .insert(FieldName::McpProtocolVersion, "2026-07-28");
            head.headers.insert(FieldName::McpMethod, "tools/call");
            head.headers.insert(FieldName::McpName, "t");
            let worker = worker.clone();
            tokio::task::spawn_local(async move {
                let ResponseBody::Full(Some(reply)) = send(&worker, (head, body)).await.body else {
                    panic!("the reply is whole")
                };
                let reply = String::from_utf8_lossy(&reply);
                assert!(reply.contains(r#""code":"mask""#), "{reply}");
            })
        };
        let (release, released) = std::sync::mpsc::channel::<()>();
        let occupied = turns::aside(&proto_ledger::id::GrantId::new("other"), move || {
            released.recv()
        });
        let large = call(2 * turns::ASIDE_BYTES);
        for _ in 0..100 {
            call(0).await.unwrap();
            tokio::task::yield_now().await;
        }
        assert!(!large.is_finished(), "it was masked on the calls' thread");
        drop((release, occupied));
        large.await.unwrap();
    });
}

/// Every connection has room for the first of these futures, and every call allocates the others.
#[test]
fn the_futures_of_a_call_stay_small() {
    fn bytes<A, F: Future>(_: impl FnOnce(A) -> F) -> usize {
        size_of::<F>()
    }
    let sizes = [
        bytes(|(worker, info, cache, head, body)| {
            handle::<Full<Bytes>>(worker, info, cache, head, body)
        }),
        bytes(|(worker, context, body, recorder)| merge::message(worker, context, body, recorder)),
        bytes(|(admitted, recorder)| send::forward::forward(admitted, recorder)),
    ];
    let bounds = [3_800, 5_400, 2_500];
    assert!(
        sizes.iter().zip(bounds).all(|(size, bound)| *size <= bound),
        "{sizes:?} bytes: box what few calls need with `heap::rarely`"
    );
}
