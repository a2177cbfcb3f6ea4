//! A recording MCP server, over streamable HTTP and over stdio.
//!
//! It speaks both eras (sessions of 2025-03-26 to 2025-11-25, and stateless 2026-07-28), has the tools of the published
//! policy snippets, keeps an exact [`Recorder`] of every call it executed, and misbehaves on request ([`Fault`]).
//! It reads JSON the way JavaScript does (the last duplicate key wins), so that whatever slips past a gateway shows
//! up in its record.
//!
//! ```text
//! http.rs, stdio.rs ──► parse.rs ──► era.rs, session.rs ──► core.rs ──► tools.rs    bytes → message → answer → effect
//!       │                                                       └─────► record.rs   what was executed
//!       ├──► fast.rs                                                                the plain call, cheaply
//!       └──► fault.rs                                                               broken replies
//! ```

mod behavior;
pub mod cli;
mod core;
mod duration;
mod era;
mod fast;
mod fault;
mod generated;
pub mod histogram;
mod http;
mod options;
mod parse;
mod record;
mod rng;
mod session;
mod stdio;
mod tools;
mod wire;

pub use self::{
    behavior::{Behavior, Delay},
    duration::duration,
    fault::Fault,
    options::{Detail, Encoding, Eras, Options, Parser, Reply},
    record::{Call, Outcome, Recorder, Request, unix_ms},
    rng::Rng,
    stdio::serve_stdio,
    tools::{TOOLS, Tool, expected_text},
};

use self::core::Core;
use cluster_platform::thread::Thread;
use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::Arc,
};
use tokio::sync::oneshot;

/// Versions served in sessions, newest first.
pub const LEGACY: [&str; 3] = ["2025-11-25", "2025-06-18", "2025-03-26"];
pub const MODERN: &str = "2026-07-28";

/// The server; see [`Upstream::start`].
#[derive(Debug)]
pub struct Upstream;

impl Upstream {
    /// Binds and serves on a thread with a runtime of its own, so that blocking and async callers alike can use it.
    ///
    /// # Errors
    /// The address cannot be bound, or the thread or its runtime cannot be made.
    pub fn start(options: Options) -> io::Result<Running> {
        let listener = TcpListener::bind(options.listen)?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;

        let core = Arc::new(Core::new(options)?);
        let (stop, stopped) = oneshot::channel();
        let serving = core.clone();
        // Connections and calls in flight are cut, not awaited: a test must not hang on a hostile mode.
        let thread = cluster_platform::thread::spawn("upstream", || {
            http::serve(serving, listener, stopped)
        })?;
        Ok(Running {
            addr,
            core,
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

/// A server that runs until this is dropped.
#[derive(Debug)]
pub struct Running {
    addr: SocketAddr,
    core: Arc<Core>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<Thread>,
}

impl Running {
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The MCP endpoint, e.g. `http://127.0.0.1:40123/mcp`.
    pub fn url(&self) -> String {
        format!("http://{}/mcp", self.addr)
    }

    /// The record of what it received.
    pub fn recorder(&self) -> &Recorder {
        &self.core.recorder
    }

    /// Misbehaves from now on whenever this JSON-RPC method comes (`*` = any); `None` ends it.
    pub fn fault(&self, method: &str, fault: Option<Fault>) {
        self.core.fault(method, fault);
    }

    /// Stops the whole server for this long when the next request comes.
    pub fn stall(&self, time: std::time::Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.core
            .stall_us
            .store(us, std::sync::atomic::Ordering::Relaxed);
    }

    /// Blocks until the server's thread ends (it does not, by itself).
    pub fn wait(mut self) {
        if let Some(thread) = self.thread.take() {
            thread.join();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            thread.join();
        }
    }
}
