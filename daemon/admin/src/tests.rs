//! The whole admin API on real sockets.

use super::*;
use crate::nodes::show::tests::sample;
use bytes::Bytes;
use daemon_api::client::{ClientError, call, send};
use daemon_base::{
    clock,
    hash::hash_token,
    settings::{AdminTcp, AuditFile, AuditSettings, AuditSink, TlsFiles},
    view::AdminAccess,
};
use http::Method;
use proto::admin::{self, Form, GetGrants, GetLimits, GetStatus, GetView, Reload, control::Put};
use proto_ledger::{control::Kind, id::ServerName};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::{
    fs, net::SocketAddr, os::unix::fs::PermissionsExt as _, path::Path,
    sync::atomic::Ordering::Relaxed, time::Duration,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    task::JoinHandle,
    time::timeout,
};

const LONG: Duration = Duration::from_secs(10);

/// A running admin API; the receiver is the view manager's end.
struct Running {
    dir: TempDir,
    state: Arc<AdminState>,
    reloads: mpsc::Receiver<ViewRequest>,
    stop: watch::Sender<bool>,
    served: JoinHandle<anyhow::Result<()>>,
    tcp: Option<SocketAddr>,
}

impl Running {
    fn start(tcp: Option<(AdminTcp, AdminAccess)>) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), tcp)
    }

    fn start_in(dir: TempDir, tcp: Option<(AdminTcp, AdminAccess)>) -> Self {
        let (tcp, access) = tcp.unzip();
        let settings = AdminSettings {
            unix: Some(socket(&dir)),
            tcp,
        };
        let listeners = Listeners::open(&settings).unwrap();
        let address = listeners.address();
        let (state, reloads) = state(&dir, access);
        let (stop, stopped) = watch::channel(false);
        let served = tokio::spawn(listeners.serve(state.clone(), stopped));
        Self {
            dir,
            state,
            reloads,
            stop,
            served,
            tcp: address,
        }
    }

    async fn get(&self, target: &str) -> Result<Bytes, ClientError> {
        send(&socket(&self.dir), Method::GET, target, Bytes::new()).await
    }

    async fn tcp(&self, request: &str) -> String {
        let stream = TcpStream::connect(self.tcp.unwrap()).await.unwrap();
        talk(stream, request).await
    }
}

fn socket(dir: &TempDir) -> PathBuf {
    dir.path().join("run/admin.sock")
}

fn state(
    dir: &TempDir,
    access: Option<AdminAccess>,
) -> (Arc<AdminState>, mpsc::Receiver<ViewRequest>) {
    let sink = AuditSink::File(AuditFile {
        path: dir.path().join("audit.jsonl"),
        rotate_bytes: 1 << 20,
        rotate_age: None,
        keep: 1,
        min_free: 0,
        retain_required: false,
    });
    let views = Arc::new(ActiveView::default());
    views.activate(Arc::new(daemon_base::view::View {
        admin_access: access.map(Arc::new),
        ..sample()
    }));
    let (reload, reloads) = mpsc::channel(1);
    let metrics = Metrics::new();
    let sampler = crate::reports::sampler::Sampler::new(metrics.clone(), views.clone());
    let stdio =
        daemon_core::servers::upstream::stdio::Pool::new(metrics.clone(), Default::default());
    let freshness = Freshness::new(LONG).alone(true);
    freshness.confirm(clock::now().boot_ns);
    let state = AdminState {
        is_alone: false,
        call_tool: None,
        roster: Default::default(),
        credentials: daemon_core::auth::credentials::Credentials::of_user(),
        views,
        freshness: Arc::new(freshness),
        cluster: ::cluster::handle::Handle::disconnected(daemon_base::clock::now()),
        data_dir: dir.path().to_owned(),
        identities: Arc::default(),
        usage: None,
        unmatched: Default::default(),
        own_tokens: daemon_core::auth::own_tokens::OwnTokens::new(
            Arc::default(),
            ::cluster::handle::Handle::disconnected(daemon_base::clock::now()),
        ),
        limiter: Arc::new(Limiter::new(
            ::cluster::handle::Handle::disconnected(daemon_base::clock::now()),
            16,
            Arc::new(daemon_base::clock::now),
        )),
        audit: Audit::start(AuditSettings { sink, queue: 8 }, None).unwrap(),
        approvals: Arc::new(ApprovalStore::in_directory(dir.path().to_owned())),
        peers: Peers::none().into(),
        metrics,
        digests: Digests::new(proto_ledger::limit::HashKey([0; 16])),
        figures: FleetFigures::new(sampler),
        servers: Servers::new(stdio.into()),
        manager: reload,
        reload_state: Arc::default(),
        pages: None,
        started: clock::instant(),
        draining: Arc::default(),
        outages: Arc::default(),
        sessions: Sessions::new(daemon_core::state::peers::Peers::none().into()).into(),
        marks: Arc::new(daemon_core::state::marks::CallerMarks::new(
            daemon_core::state::marks::MarkStore::in_directory(dir.path()),
        )),
        pins: Arc::new(daemon_core::state::pins::Pins::new(
            daemon_core::state::pins::PinStore::in_directory(dir.path(), "", ""),
        )),
        catalog: Arc::default(),
    };
    (Arc::new(state), reloads)
}

async fn talk(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = Vec::new();
    let _ = timeout(LONG, stream.read_to_end(&mut reply)).await.unwrap();
    String::from_utf8(reply).unwrap()
}

fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\n{headers}\r\n")
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn the_socket_is_private_and_removed_at_the_end() {
    let running = Running::start(None);
    let path = socket(&running.dir);
    assert_eq!(mode(&path), 0o600);
    assert_eq!(mode(path.parent().unwrap()), 0o700);
    running.stop.send_replace(true);
    timeout(LONG, running.served)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(!path.exists());
    let error = call(&path, &GetStatus {}).await.unwrap_err();
    assert!(error.to_string().contains("no gateway answers"), "{error}");
}

#[tokio::test]
async fn status_view_and_grants_are_shown() {
    let running = Running::start(None);
    let path = socket(&running.dir);
    let status = call(&path, &GetStatus {}).await.unwrap();
    assert!(status.ready && !status.draining);
    assert_eq!(
        (
            status.revision,
            status.servers,
            status.grants,
            status.sessions
        ),
        (Some(3), 1, 2, 0)
    );
    assert_eq!(status.audit.places, 8);
    running.state.draining.store(true, Relaxed);
    let path = socket(&running.dir);
    let status = call(&path, &GetStatus {}).await.unwrap();
    assert!(!status.ready && status.draining);

    let view = call(&path, &GetView {}).await.unwrap();
    let grants = call(&path, &GetGrants {}).await.unwrap();
    assert_eq!(view.grants, grants.grants);
    assert_eq!(view.servers[0].name, "flux");
}

#[tokio::test]
async fn a_reload_goes_to_the_view_manager_and_back() {
    let mut running = Running::start(None);
    for (answer, expected) in [
        (Ok(4), Ok(4)),
        (
            Err("tollgate.yaml:3:1: no".to_owned()),
            Err("tollgate.yaml:3:1: no"),
        ),
    ] {
        let path = socket(&running.dir);
        let reloaded = tokio::spawn(async move { call(&path, &Reload {}).await });
        let request = timeout(LONG, running.reloads.recv()).await.unwrap();
        let Some(ViewRequest::Reload { reply, .. }) = request else {
            panic!("no reload was requested");
        };
        reply.send(answer).unwrap();
        match (reloaded.await.unwrap(), expected) {
            (Ok(reloaded), Ok(revision)) => assert_eq!(reloaded.revision, revision),
            (Err(ClientError::Rejected { status, error }), Err(why)) => {
                assert_eq!((status.as_u16(), &*error), (422, why));
            }
            (reloaded, _) => panic!("{reloaded:?}"),
        }
    }
}

#[tokio::test]
async fn what_was_counted_is_on_the_metrics_page() {
    let running = Running::start(None);
    let audit = running.state.audit.clone();
    running.state.metrics.watch_audit(move || audit.status());
    running
        .state
        .metrics
        .server(&ServerName::new("flux"))
        .finished("deny", "limit", 10, true);
    let page = running.get(admin::METRICS).await.unwrap();
    let page = std::str::from_utf8(&page).unwrap();
    for line in [
        r#"tollgate_requests_total{server="flux",decision="deny",code="limit"} 1"#,
        "tollgate_audit_ready 1",
        "tollgate_audit_refused_total 0",
    ] {
        assert!(page.lines().any(|l| l == line), "{line} in {page}");
    }
}

#[tokio::test]
async fn unknown_paths_and_unfit_requests_are_rejected() {
    let running = Running::start(None);
    let long = "x".repeat(160 << 10);
    let many: String = (0..64).map(|i| format!("x{i}: 1\r\n")).collect();
    for (request, status) in [
        (get("/v1/nothing", ""), "404"),
        (get("/v1/reload", ""), "405"),
        (get("/v1/limits?top=x", ""), "400"),
        (get("/v1/limits?top=1&top=2", ""), "400"),
        (get("/v1/limits?all=1", ""), "400"),
        (get("/v1/control?kind=grants", ""), "400"),
        (get("/v1/control", ""), "400"),
        (get("/v1/limits?top=3&filter=a%20b", ""), "200"),
        (get("/v1/status", "Origin: http://localhost\r\n"), "403"),
        (get("/v1/status", "Sec-Fetch-Site: none\r\n"), "403"),
        (get("/v1/status", &format!("x: {long}\r\n")), "431"),
        (get("/v1/status", &many), "431"),
        (get("/v1/status", "Content-Length: 9000\r\n") + &long, "413"),
        (
            "POST /v1/status HTTP/1.1\r\nHost: x\r\n\r\n".to_owned(),
            "405",
        ),
        ("nonsense\r\n\r\n".to_owned(), "400"),
    ] {
        let stream = UnixStream::connect(socket(&running.dir)).await.unwrap();
        let reply = talk(stream, &request).await;
        let head = &request[..request.len().min(60)];
        assert!(
            reply.starts_with(&format!("HTTP/1.1 {status} ")),
            "{head}: {reply}"
        );
    }
}

#[tokio::test]
async fn a_stale_socket_is_replaced_and_one_that_answers_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let path = socket(&dir);
    fs::create_dir(path.parent().unwrap()).unwrap();
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "stale");
    let running = Running::start_in(dir, None);
    assert!(call(&path, &GetStatus {}).await.is_ok());

    let settings = AdminSettings {
        unix: Some(path.clone()),
        tcp: None,
    };
    let error = format!("{:#}", Listeners::open(&settings).map(drop).unwrap_err());
    assert!(error.contains("another gateway answers"), "{error}");
    assert!(call(&path, &GetStatus {}).await.is_ok(), "untouched");

    let file = running.dir.path().join("file");
    fs::write(&file, "precious").unwrap();
    assert!(
        Listeners::open(&AdminSettings {
            unix: Some(file.clone()),
            tcp: None
        })
        .is_err()
    );
    assert_eq!(fs::read(&file).unwrap(), b"precious");

    let open = running.dir.path().join("open");
    fs::create_dir(&open).unwrap();
    fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
    let error = Listeners::open(&AdminSettings {
        unix: Some(open.join("s")),
        tcp: None,
    });
    assert!(format!("{:#}", error.map(drop).unwrap_err()).contains("writable by everybody"));
}

#[tokio::test]
async fn over_tcp_a_token_is_needed_even_on_loopback() {
    let hash = |token: &str| hash_token(token.as_bytes());
    let tcp = |address: &str, token| {
        (
            AdminTcp {
                address: address.parse().unwrap(),
                tls: None,
            },
            AdminAccess {
                token,
                ..AdminAccess::default()
            },
        )
    };
    let settings = AdminSettings {
        unix: None,
        tcp: Some(tcp("0.0.0.0:0", Some(hash("t"))).0),
    };
    assert!(Listeners::open(&settings).is_err(), "{settings:?}");
    let without_proofs = Running::start(Some(tcp("127.0.0.1:0", None)));
    let reply = without_proofs.tcp(&get("/v1/status", "")).await;
    assert!(reply.starts_with("HTTP/1.1 401 "), "{reply}");
    let running = Running::start(Some(tcp("127.0.0.1:0", Some(hash("tg_right")))));
    for (headers, status) in [
        ("", "401"),
        ("Authorization: Bearer tg_wrong\r\n", "401"),
        ("Authorization: Bearer tg_right\r\n", "200"),
        ("Authorization: Bearer tg_right\r\nOrigin: null\r\n", "403"),
    ] {
        let reply = running.tcp(&get("/v1/status", headers)).await;
        assert!(
            reply.starts_with(&format!("HTTP/1.1 {status} ")),
            "{headers}: {reply}"
        );
    }
}

#[tokio::test]
async fn over_mutual_tls_only_a_client_of_the_authority_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let issue = |names: Vec<String>, issuer: &CertifiedIssuer<'_, KeyPair>| {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names)
            .unwrap()
            .signed_by(&key, issuer)
            .unwrap();
        (certificate, key)
    };
    let authority = || {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    };
    let (ours, other) = (authority(), authority());
    let (server, server_key) = issue(vec!["localhost".into()], &ours);
    let file = |name: &str, pem: String| {
        let path = dir.path().join(name);
        fs::write(&path, pem).unwrap();
        path
    };
    let tls = TlsFiles {
        cert: file("cert.pem", server.pem()),
        key: file("key.pem", server_key.serialize_pem()),
        client_ca: Some(file("ca.pem", ours.pem())),
        client_required: true,
    };
    let address = "127.0.0.1:0".parse().unwrap();
    let access = AdminAccess {
        tls: Some(tls.clone()),
        authority: Some(hash_token(ours.pem().as_bytes())),
        certificate_role: Some(proto::admin::people::AdminRole::Admin),
        ..AdminAccess::default()
    };
    let running = Running::start(Some((
        AdminTcp {
            address,
            tls: Some(tls),
        },
        access,
    )));

    let mut roots = rustls::RootCertStore::empty();
    roots.add(ours.der().clone()).unwrap();
    let call = async |client: Option<(rcgen::Certificate, KeyPair)>| {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone());
        let config = match client {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
                config
                    .with_client_auth_cert(vec![certificate.der().clone()], key.into())
                    .unwrap()
            }
        };
        let stream = TcpStream::connect(running.tcp.unwrap()).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let name = "localhost".try_into().unwrap();
        let mut stream = connector.connect(name, stream).await.ok()?;
        stream
            .write_all(get("/v1/status", "").as_bytes())
            .await
            .ok()?;
        let mut reply = Vec::new();
        let _ = stream.read_to_end(&mut reply).await;
        Some(reply).filter(|reply| !reply.is_empty())
    };
    assert!(call(None).await.is_none());
    assert!(call(Some(issue(Vec::new(), &other))).await.is_none());
    let reply = call(Some(issue(Vec::new(), &ours))).await.unwrap();
    assert!(reply.starts_with(b"HTTP/1.1 200 "));
}

#[test]
fn a_silent_connection_is_ended() {
    daemon_tests_support::simulation::block_on(async {
        let running = Running::start(None);
        let stream = UnixStream::connect(socket(&running.dir)).await.unwrap();
        talk(stream, "GET /v1/status HTT").await;
    });
}

#[test]
fn queries_are_read_as_they_are_written() {
    fn read<C: proto::admin::AdminCall>(request: &C) -> C {
        assert_ne!(C::FORM, Form::Post);
        let query = serde_html_form::to_string(request).unwrap();
        serde_html_form::from_str(&query).unwrap()
    }
    for (filter, top) in [
        (None, None),
        (Some("flux/a b&c=ü%+"), Some(7)),
        (Some("7"), None),
    ] {
        let filter = filter.map(str::to_owned);
        let query = GetLimits { filter, top };
        assert_eq!(read(&query), query);
    }
    let put = read(&Put {
        kind: Kind::Policy,
        name: "a.b-c_d".into(),
        if_version: Some(0),
        allow_shadow: false,
    });
    assert_eq!(
        (put.kind, &*put.name, put.if_version),
        (Kind::Policy, "a.b-c_d", Some(0))
    );
}
