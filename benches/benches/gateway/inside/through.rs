//! One call after the other over loopback: client, gateway and upstream in one process, each with its own thread.

use super::{CALL_BYTES, REPLY_BYTES, SMALL, Size, fleet, load, world};
use daemon::server;
use daemon_core::servers::spawner::Spawner;
use proto::mcp::Era;
use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::watch;

const FIRST_CALLS_MAX: usize = 100;

/// A gateway with everything on, before its upstream.
pub struct Gateway {
    pub address: SocketAddr,
    /// Where its upstream does.
    pub upstream: SocketAddr,
    stop: watch::Sender<bool>,
    serving: Option<JoinHandle<()>>,
    folder: tempfile::TempDir,
}

impl Gateway {
    pub fn start() -> Self {
        Self::start_with(SMALL, false, None)
    }

    /// With masks for secrets and all personal data.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_masking() -> Self {
        Self::start_with(
            Size {
                masks: true,
                ..SMALL
            },
            false,
            None,
        )
    }

    /// With a baseline under which dangerous calls wait.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_asking() -> Self {
        Self::start_with(
            Size {
                asks: true,
                ..SMALL
            },
            false,
            None,
        )
    }

    /// With a price for the tool, and a budget.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_priced() -> Self {
        Self::start_with(
            Size {
                is_priced: true,
                ..SMALL
            },
            false,
            None,
        )
    }

    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_with_own_tokens() -> Self {
        Self::start_with(
            Size {
                has_own_tokens: true,
                ..SMALL
            },
            false,
            None,
        )
    }

    /// Before a server whose URL has a name, of which one address works.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_by_name() -> Self {
        Self::start_with(
            Size {
                host: "localhost",
                ..SMALL
            },
            false,
            None,
        )
    }

    /// Before a server that speaks only this era.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_before(era: Era) -> Self {
        Self::start_with(SMALL, false, Some(era))
    }

    /// With spans switched on, no request sampled, and a browser signed in to the dashboard.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn start_unsampled() -> Self {
        let gateway = Self::start_with(SMALL, true, None);
        gateway.open_dashboard();
        gateway
    }

    /// Follows a link to the overview. Its refreshes are left out: they are work of the admin plane for each second, whatever
    /// the number of calls.
    fn open_dashboard(&self) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let (socket, request) = (
            self.folder.path().join("admin.sock"),
            proto::admin::dashboard::NewLink::default(),
        );
        let link = runtime
            .expect("a runtime")
            .block_on(daemon_api::client::call(&socket, &request));
        let link = link.expect("a link").url;
        let (host, path) = link["http://".len()..].split_once('/').expect("a path");
        let get = |path: &str, cookie: &str| {
            let (mut stream, mut reply) =
                (TcpStream::connect(host).expect("it listens"), String::new());
            let head = format!(
                "GET {path} HTTP/1.1\r\nHost: {host}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n"
            );
            stream.write_all(head.as_bytes()).expect("it reads");
            stream.read_to_string(&mut reply).expect("it answers");
            reply
        };
        let admitted = get(&format!("/{path}"), "");
        let field = |name| {
            admitted
                .lines()
                .find_map(|line| line.strip_prefix(name)?.split(';').next())
        };
        let page = get(
            field("location: ").expect("a redirect"),
            field("set-cookie: ").expect("a cookie"),
        );
        assert!(
            page.starts_with("HTTP/1.1 200") && page.contains("Overview"),
            "{page}"
        );
    }

    pub(super) fn start_with(size: Size, has_spans: bool, only: Option<Era>) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let upstream = upstream(only);
        let path = if size.agents > 0 { fleet::PATH } else { "/mcp" };
        let mut loaded = load(
            folder.path(),
            &format!("http://{}:{}{path}", size.host, upstream.port()),
            size,
        );
        if has_spans {
            let text = format!("telemetry: {{ otlp: 'http://{upstream}', sample: 0 }}");
            let section =
                daemon_config::load_text(&text, folder.path(), 1).expect("a configuration");
            loaded.settings.telemetry = section.settings.telemetry;
        }
        let server = server::Server::new(loaded, None, Spawner::default()).expect("a gateway");
        let address = server.addresses()[0];
        let (stop, stopped) = watch::channel(false);
        let (is_ready, ready) = mpsc::channel::<()>();
        let serving = std::thread::spawn(move || {
            let served = server.run(stopped, move || drop(is_ready));
            let code = served.expect("the gateway ends in order");
            assert_eq!(code, std::process::ExitCode::SUCCESS);
        });
        // Dropped when it is ready.
        let _ = ready.recv();
        Self {
            address,
            upstream,
            stop,
            serving: Some(serving),
            folder,
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.stop.send(true);
        if let Some(serving) = self.serving.take() {
            let _ = serving.join();
        }
    }
}

/// One kept connection, and what goes over it.
pub struct Ends {
    stream: TcpStream,
    request: Vec<u8>,
    buffer: Vec<u8>,
}

impl Ends {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("a connection");
        let _ = stream.set_nodelay(true);
        Self {
            stream,
            request: world::request(&world::call(CALL_BYTES)),
            buffer: Vec::new(),
        }
    }

    /// The same call, once it has been seen to reach the server.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn answered(address: SocketAddr) -> Self {
        let mut ends = Self::connect(address);
        ends.until_answered();
        ends
    }

    /// The same call with a person's token, which the gateway has seen after the first.
    pub fn as_person(address: SocketAddr) -> Self {
        Self::connect(address).signed_in()
    }

    /// The same at `/mcp`.
    pub fn merged_as_person(address: SocketAddr) -> Self {
        Self::merged(address).signed_in()
    }

    /// The same call with a token of the gateway, which has the claims of that person's.
    #[allow(dead_code, reason = "only the count of instructions uses it")]
    pub fn with_own_token(address: SocketAddr) -> Self {
        let mut token = daemon_core::auth::identity::AccessToken {
            expires_ms: daemon_base::clock::now().unix_ms + 3_600_000,
            claims: proto::identity::Jwt::read(world::PERSON)
                .expect("a token")
                .claims,
            sign_in: Some(daemon_base::view::SignInTag {
                id: Some("5f0c1d9e7b3a2c48".into()),
                began_ms: daemon_base::clock::now().unix_ms,
            }),
        };
        token.claims.set("iss", world::ABSENT_ISSUER);
        let token = token.seal(&daemon_base::view::Hidden(world::VAULT_KEY.into()));
        let mut ends = Self::connect(address);
        ends.request = ends.edited(&[(world::TOKEN, &token)]).into();
        ends.until_answered();
        ends
    }

    fn signed_in(mut self) -> Self {
        self.request = self.edited(&[(world::TOKEN, world::PERSON)]).into();
        self.until_answered();
        self
    }

    /// The same call in a session. Its `_meta` keeps its size.
    pub fn in_session(address: SocketAddr) -> Self {
        Self::connect(address).with_session()
    }

    /// The same at `/mcp`.
    pub fn merged_in_session(address: SocketAddr) -> Self {
        let mut ends = Self::connect(address);
        ends.request = ends.prefixed().into();
        let mut ends = ends.with_session();
        ends.until_answered();
        ends
    }

    fn with_session(self) -> Self {
        let mut ends = self;
        let call = ends.edited(&[
            ("io.modelcontextprotocol/", "io.an-example-extension/"),
            (world::VERSION, "2025-11-25"),
        ]);
        ends.request = call.replace("tools/call", "initialize").into();
        ends.call();
        let reply = String::from_utf8_lossy(&ends.buffer);
        let id = reply
            .lines()
            .find(|line| line.starts_with("mcp-session-id"))
            .expect("a session");
        let (head, mirrors) = call.split_once("Mcp-Method").expect("a mirror");
        let (_, rest) = mirrors.split_once("Content-Length").expect("a length");
        ends.request = format!("{head}{id}\r\nContent-Length{rest}").into();
        ends
    }

    /// The same call at `/mcp`.
    pub fn merged(address: SocketAddr) -> Self {
        let mut ends = Self::connect(address);
        let call = ends.prefixed();
        // So that the gateway knows the server's era.
        let length = (
            format!("Length: {CALL_BYTES}"),
            format!("Length: {}", CALL_BYTES + 5),
        );
        ends.request = ends
            .edited(&[("tools/call", "server/discover"), (&length.0, &length.1)])
            .into();
        ends.call();
        ends.request = call.into();
        ends.until_answered();
        ends
    }

    /// The request at `/mcp`, where the name of a tool begins with that of its server.
    fn prefixed(&self) -> String {
        let (server, tool) = (world::SERVER, world::TOOL);
        self.edited(&[
            (&format!("/mcp/{server}"), "/mcp"),
            (tool, &format!("{server}_{tool}")),
            (
                &format!("Length: {CALL_BYTES}"),
                &format!("Length: {}", CALL_BYTES + server.len() + 1),
            ),
        ])
    }

    /// Under valgrind on a busy machine, the first calls are denied while the node has no quota yet.
    fn until_answered(&mut self) {
        for _ in 0..FIRST_CALLS_MAX {
            self.call();
            if self.buffer.ends_with(br#""isError":false}}"#) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("{}", String::from_utf8_lossy(&self.buffer));
    }

    fn edited(&self, edits: &[(&str, &str)]) -> String {
        let request = String::from_utf8_lossy(&self.request).into_owned();
        edits
            .iter()
            .fold(request, |request, (old, new)| request.replace(old, new))
    }

    /// Sends any request, and returns the whole reply.
    pub(super) fn send(&mut self, request: &str) -> String {
        self.stream
            .write_all(request.as_bytes())
            .expect("it is written");
        read_message(&mut self.stream, &mut self.buffer).expect("an answer");
        let reply = String::from_utf8_lossy(&self.buffer).into_owned();
        assert!(reply.starts_with("HTTP/1.1 20"), "{reply}");
        reply
    }

    /// One call and its reply.
    pub fn call(&mut self) {
        self.stream.write_all(&self.request).expect("it is written");
        read_message(&mut self.stream, &mut self.buffer).expect("an answer");
        assert!(
            self.buffer.starts_with(b"HTTP/1.1 200"),
            "{}",
            String::from_utf8_lossy(&self.buffer)
        );
    }
}

/// Reads one request with a Content-Length, its head in one piece; `None` when the peer has left.
fn read_message(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<()> {
    buffer.clear();
    let mut piece = [0; 8_192];
    loop {
        let n = stream.read(&mut piece).ok().filter(|n| *n > 0)?;
        buffer.extend_from_slice(&piece[..n]);
        let Some(end) = buffer.windows(4).position(|four| four == b"\r\n\r\n") else {
            continue;
        };
        let head = String::from_utf8_lossy(&buffer[..end]).to_ascii_lowercase();
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length:"));
        let length: usize = length.and_then(|n| n.trim().parse().ok()).unwrap_or(0);
        if buffer.len() >= end + 4 + length {
            return Some(());
        }
    }
}

/// An upstream that answers every call with the same result, under the call's id. It speaks both eras, or only one.
fn upstream(only: Option<Era>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let (mut buffer, _) = (Vec::new(), stream.set_nodelay(true));
                while read_message(&mut stream, &mut buffer).is_some() {
                    let reply = reply_to(&String::from_utf8_lossy(&buffer), only);
                    if stream.write_all(reply.as_bytes()).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

fn reply_to(request: &str, only: Option<Era>) -> String {
    if request.starts_with("GET") {
        return "HTTP/1.1 405 Method Not Allowed\r\nContent-Length: 0\r\n\r\n".into();
    }
    let era = match request.contains("io.modelcontextprotocol/protocolVersion") {
        true => Era::Modern,
        false => Era::Legacy,
    };
    if only.is_some_and(|only| only != era) {
        return "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n".into();
    }
    if request.contains("notifications/") {
        return "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n".into();
    }
    let id = request.split_once(r#""id":"#);
    let id = id
        .and_then(|(_, rest)| rest.split(',').next())
        .unwrap_or("1");
    let head = format!(r#"{{"jsonrpc":"2.0","id":{id},"result":"#);
    let (session, body) = if request.contains("tools/call") {
        let head = head + r#"{"resultType":"complete","content":[{"type":"text","text":""#;
        let tail = r#""}],"isError":false}}"#;
        let text = "A".repeat(REPLY_BYTES - head.len() - tail.len());
        (String::new(), head + &text + tail)
    } else if request.contains("tools/list") && request.contains(fleet::PATH) {
        (String::new(), head + &fleet::LIST + "}")
    } else if request.contains("tools/list") {
        let list = format!(
            r#"{{"tools":[{{"name":"{}","inputSchema":{{}}}}]}}}}"#,
            world::TOOL
        );
        (String::new(), head + &list)
    } else {
        let hello = r#"{"protocolVersion":"2025-11-25","supportedVersions":["2026-07-28"]}}"#;
        (format!("Mcp-Session-Id: {:036}\r\n", 0), head + hello)
    };
    format!(
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n{session}Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}
