//! `tollgate wrap` and `tollgate connect`: the gateway for one client on standard input and output, without a daemon.
//!
//! ```text
//! stdin ──► client ──► LineFront ──► route ─► decide ─► forward ──► command, or a URL
//! stdout ◄─ client ◄── LineFront ◄────────────── relay ◄────────────┘
//! ```
//!
//! [`Setup`] is what the command line has said. `assemble` builds a gateway from it, with a view of one grant and one server,
//! and with a state directory in the place of the cluster. `client` connects that gateway to standard input and output.
//! `command` and `remote` decide when the process ends. All of it runs on one thread.
//! [`hook`] uses the same gateway for one call that a client makes by itself.

pub(crate) mod assemble;
mod client;
mod command;
mod follow;
pub mod hook;
mod remote;

pub use follow::PolicySource;

use crate::{auth::credentials::user::Browser, state::pins::PinStore};
use daemon_base::{
    audit::DirectoryTrail,
    logs,
    view::{Server, ServerRules},
};
use proto::policy::Policy;
use std::{ffi::OsString, path::PathBuf, process::ExitCode, sync::Arc, time::Duration};
use tokio::runtime::{Builder, LocalOptions};

/// How many tasks may run before the runtime continues one that has yielded. It is more than can be ready at once, because the
/// order of a command's messages relies on a yield that lasts until no other task can run.
const EVENT_INTERVAL: u32 = 1 << 16;

pub enum WrappedServer {
    Command(Vec<OsString>),
    Remote(Arc<Server>, Browser),
}

/// What the gateway enforces, and where it keeps its state.
pub struct Setup {
    pub policy: Policy,
    /// The methods that pass although no version of MCP has them; `None`: all do.
    pub extra_methods: Option<Vec<String>>,
    /// Where counters and approvals are kept. It is not touched unless the policy has limits or asks for approval.
    pub state_directory: PathBuf,
    pub trail: Option<DirectoryTrail>,
    /// How long a call is held before its client gets an answer.
    pub hold: Duration,
    /// As the key of a grant. It takes the place of `hold`.
    pub hold_max: Option<Duration>,
    /// All that decides where a call goes. An approval is for one server and account, although all servers under a policy share
    /// the directory.
    pub server_identity: String,
    /// The server in a few words, for the person who approves a call.
    pub server_label: String,
    /// What the user can do if the server asks for credentials.
    pub advice_after_401: Option<String>,
    /// `None`: there is no policy, so there are no pins, marks or placeholders either.
    pub rules: Option<RuleSetup>,
}

/// What the rules of a `wrap` need besides its policy.
pub struct RuleSetup {
    pub server: ServerRules,
    pub pins: PinStore,
    /// The directory that all `wrap`s of the user share; `None`: the user has no home.
    pub shared_directory: Option<PathBuf>,
    /// `None`: the policy stays as it is.
    pub later_policies: Option<PolicySource>,
    /// `protect` has put it before a server that its client used directly. The client's own
    /// notifications then pass, and a server that does not run is reported at once.
    pub is_protected: bool,
    /// A hook of the client may answer its forms, so a posture's questions wait for approvers.
    pub has_other_answerer: bool,
    /// `None`: no hook judges the calls before this process gets them.
    pub receipts: Option<hook::ReceiptSource>,
}

/// The file with the key of placeholders, in the shared directory.
pub const PLACEHOLDER_KEY: &str = "placeholders.key";

/// Serves the client until it, the command or a signal ends this process.
pub fn run(server: WrappedServer, setup: Setup) -> anyhow::Result<ExitCode> {
    on_own_runtime(async |gateway| match server {
        WrappedServer::Command(words) => Box::pin(command::serve(&words, setup, gateway)).await,
        WrappedServer::Remote(server, browser) => {
            Box::pin(remote::serve(&server, browser, setup, gateway)).await
        }
    })
}

/// Runs `work`, and then ends the gateway that it has made.
fn on_own_runtime<T>(
    work: impl AsyncFnOnce(&mut Option<assemble::Gateway>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    logs::init_for_user();
    let runtime = Builder::new_current_thread()
        .enable_all()
        .event_interval(EVENT_INTERVAL)
        .build_local(LocalOptions::default())?;
    let mut gateway = None;
    let ended = runtime.block_on(work(&mut gateway));
    // The requests that have no reply are recorded as their tasks are dropped.
    gateway.iter().for_each(assemble::Gateway::end);
    drop(runtime);
    if let Some(gateway) = gateway {
        gateway.close_trail();
        // On the first runtime, calls could still be forwarded while this waits for the disk.
        let runtime = Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(gateway.store_unsaved());
    }
    ended
}
