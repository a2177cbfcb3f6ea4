//! The listener that `tollgate dashboard` opens, and its links. It closes when nobody uses it.

use super::{
    Console,
    guard::{self, Listener},
    session::{is_same, secret},
};
use axum::{Router, extract::Request};
use daemon_api::Api;
use daemon_base::{clock, lock, tasks::spawn};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use proto::admin::dashboard::{Link, NewLink, VALID_S_MAX};
use std::{
    collections::VecDeque,
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener as StdTcpListener},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    net::TcpListener,
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};

/// How long the listener stays open after the last request of somebody who is signed in.
const IDLE: Duration = Duration::from_secs(30 * 60);
/// How often it looks whether it is still needed.
const TICK: Duration = Duration::from_secs(1);
/// Links that are not used yet; beyond it the oldest is forgotten.
const LINKS_MAX: usize = 64;
const CONNECTIONS_MAX: usize = 64;
/// Largest request head, bytes. It holds the cookies of all other programs on this host.
const HEAD_BYTES: usize = 64 << 10;
/// How long a connection may wait for a request's head.
const HEAD_WAIT: Duration = Duration::from_secs(15);
const CONNECTION_LIFE: Duration = Duration::from_secs(600);

/// The demo's entrance: its listener stays open, and its link works any number of times.
pub struct Showcase {
    socket: StdTcpListener,
    address: SocketAddr,
    code: String,
    seen_ns: Arc<AtomicU64>,
}

impl Showcase {
    pub fn bind() -> io::Result<Self> {
        let (socket, address) = bind(0)?;
        Ok(Self {
            socket,
            address,
            code: secret(),
            seen_ns: Arc::default(),
        })
    }

    pub fn url(&self) -> String {
        url(self.address, &self.code)
    }

    /// Returns a function that tells how long ago a page was last asked for, if ever.
    pub fn audience(&self) -> impl Fn() -> Option<Duration> + Send + Sync + use<> {
        let seen_ns = self.seen_ns.clone();
        move || unused_for(&seen_ns)
    }
}

fn unused_for(seen_ns: &AtomicU64) -> Option<Duration> {
    let seen_ns = Some(seen_ns.load(Relaxed)).filter(|ns| *ns > 0)?;
    Some(Duration::from_nanos(
        clock::boot_ns().saturating_sub(seen_ns),
    ))
}

struct Pass {
    code: String,
    /// Who asked for it.
    by: String,
    /// `None`: it is the demo's.
    until_ns: Option<u64>,
}

#[derive(Default)]
struct Open {
    address: Option<SocketAddr>,
    passes: Vec<Pass>,
}

impl Open {
    fn drop_expired(&mut self) {
        let now_ns = clock::boot_ns();
        let is_valid = |pass: &Pass| pass.until_ns.is_none_or(|until| now_ns < until);
        self.passes.retain(is_valid);
    }
}

pub(super) struct Loopback {
    open: Mutex<Open>,
    /// The boot clock at the last request of somebody who is signed in; 0: there was none.
    seen_ns: Arc<AtomicU64>,
    /// Leads to the task that serves a socket.
    opened: OnceLock<mpsc::Sender<StdTcpListener>>,
    /// Until the admin plane runs.
    showcase: Mutex<Option<Showcase>>,
}

impl Loopback {
    pub fn new(showcase: Option<Showcase>) -> Self {
        let seen_ns = showcase.as_ref().map(|demo| demo.seen_ns.clone());
        Self {
            open: Mutex::default(),
            seen_ns: seen_ns.unwrap_or_default(),
            opened: OnceLock::new(),
            showcase: Mutex::new(showcase),
        }
    }

    pub fn touch(&self) {
        self.seen_ns.store(clock::boot_ns(), Relaxed);
    }

    /// Uses a link up, and returns who asked for it.
    pub fn redeem(&self, code: &str) -> Option<String> {
        let mut open = lock(&self.open);
        open.drop_expired();
        let at = open
            .passes
            .iter()
            .position(|pass| is_same(&pass.code, code))?;
        self.touch();
        Some(match open.passes[at].until_ns {
            Some(_) => open.passes.remove(at).by,
            None => open.passes[at].by.clone(),
        })
    }

    /// Whether the listener must end. The next link then opens another.
    fn closes(&self) -> bool {
        let mut open = lock(&self.open);
        open.drop_expired();
        let is_idle = unused_for(&self.seen_ns).is_none_or(|unused| unused >= IDLE);
        if is_idle && open.passes.is_empty() {
            open.address = None;
        }
        open.address.is_none()
    }
}

/// Serves each socket that a link opens, beginning with the demo's.
pub(super) fn start(console: &Arc<Console>, api: Api) {
    let (opened, mut sockets) = mpsc::channel(1);
    let _ = console.loopback.opened.set(opened.clone());
    let served = console.clone();
    spawn(async move {
        while let Some(socket) = sockets.recv().await {
            accept(served.clone(), api.clone(), socket).await;
        }
    });
    let Some(demo) = lock(&console.loopback.showcase).take() else {
        return;
    };
    let mut open = lock(&console.loopback.open);
    open.address = Some(demo.address);
    open.passes.push(Pass {
        code: demo.code,
        by: cluster_platform::sys::own_user_label(),
        until_ns: None,
    });
    let _ = opened.try_send(demo.socket);
}

pub(super) fn link(console: &Arc<Console>, by: &str, request: &NewLink) -> Result<Link, String> {
    let valid_s = request.valid_s.unwrap_or(VALID_S_MAX);
    if !(1..=VALID_S_MAX).contains(&valid_s) {
        return Err(format!("a link is valid for 1 to {VALID_S_MAX} seconds"));
    }
    let port = request.port.unwrap_or(0);
    let mut open = lock(&console.loopback.open);
    let address = match open.address {
        Some(address) if port == 0 || port == address.port() => address,
        Some(address) => {
            return Err(format!(
                "the dashboard is open on port {} already: use that one, or leave the port out",
                address.port()
            ));
        }
        None => {
            let (socket, address) = bind(port).map_err(|error| {
                format!("cannot listen on 127.0.0.1:{port}: {error}; choose another port")
            })?;
            let opened = console.loopback.opened.get();
            let sent = opened.and_then(|opened| opened.try_send(socket).ok());
            sent.ok_or("the gateway is starting or stopping: try again")?;
            *open.address.insert(address)
        }
    };
    let oldest = open.passes.iter().position(|pass| pass.until_ns.is_some());
    if let Some(oldest) = oldest.filter(|_| open.passes.len() >= LINKS_MAX) {
        open.passes.remove(oldest);
    }
    let code = secret();
    let url = url(address, &code);
    open.passes.push(Pass {
        code,
        by: by.to_owned(),
        until_ns: Some(clock::boot_ns() + valid_s * 1_000_000_000),
    });
    Ok(Link { url, valid_s })
}

fn url(address: SocketAddr, code: &str) -> String {
    format!("http://{address}/enter?code={code}")
}

fn bind(port: u16) -> io::Result<(StdTcpListener, SocketAddr)> {
    let socket = StdTcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    socket.set_nonblocking(true)?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

async fn accept(console: Arc<Console>, api: Api, socket: StdTcpListener) {
    let Ok(socket) = TcpListener::from_std(socket) else {
        lock(&console.loopback.open).address = None;
        return;
    };
    // Sessions end with the listener: whoever takes its port afterwards gets cookies that open nothing.
    let (served, listener) = (console.clone(), Listener::Loopback(secret().into()));
    let service: Router = Router::new().fallback(move |request: Request| {
        guard::serve(served.clone(), api.clone(), listener.clone(), request)
    });
    let mut connections = JoinSet::new();
    let mut oldest_first = VecDeque::<AbortHandle>::new();
    while !console.loopback.closes() {
        while connections.try_join_next().is_some() {}
        match timeout(TICK, socket.accept()).await {
            Ok(Ok((stream, _))) => {
                // Any program of this machine can connect, and a browser whose connection is closed opens another.
                oldest_first.retain(|connection| !connection.is_finished());
                if oldest_first.len() >= CONNECTIONS_MAX
                    && let Some(oldest) = oldest_first.pop_front()
                {
                    oldest.abort();
                }
                let _ = stream.set_nodelay(true);
                let service = TowerToHyperService::new(service.clone());
                let connection = http1::Builder::new()
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEAD_WAIT)
                    .max_buf_size(HEAD_BYTES)
                    .serve_connection(TokioIo::new(stream), service);
                oldest_first.push_back(connections.spawn(timeout(CONNECTION_LIFE, connection)));
            }
            // The process has no file descriptor left.
            Ok(Err(_)) => sleep(TICK).await,
            Err(_) => {}
        }
    }
}
