//! The admin API of a gateway: what operators see and do, on a Unix socket that only they can open,
//! or over TCP with proof.
//!
//! [`serving`] makes the sockets, [`callers`] finds who calls, and `serving/routes.rs` has a line
//! for each call, which leads into the folder of its subject. Begin with that file. Every handler
//! gets the one [`AdminState`]. A change runs inside `operate::audited`, which writes its audit
//! line, and an answer about the whole cluster asks the other nodes through `nodes::fleet`.
//!
//! [`control`] is below the calls. It builds each view from this node's files and from what the
//! cluster stores, and checks and proposes the changes that [`documents`] asks for.

mod blocking;
pub mod callers;
pub mod calls;
pub mod control;
pub mod documents;
pub mod nodes;
mod operate;
pub mod people;
pub mod reports;
pub mod servers;
pub mod serving;

use crate::{
    control::{ReloadState, ViewRequest},
    nodes::digests::Digests,
    people::roster::Roster,
    reports::figures::FleetFigures,
    servers::{call_as::ToolCaller, health::Servers},
    serving::listen::Listeners,
};
use daemon_api::browser::Pages;
use daemon_base::{
    audit::Audit, freshness::Freshness, metrics::Metrics, settings::AdminSettings, view::ActiveView,
};
use daemon_core::{
    auth::{credentials::Credentials, identity::Identities},
    rules::approvals::ApprovalStore,
    servers::{catalog::Catalog, sessions::Sessions},
    state::{limiter::Limiter, peers::Peers},
};
use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::Instant,
};
use tokio::sync::{mpsc, watch};

/// What the calls read and change.
pub struct AdminState {
    pub views: Arc<ActiveView>,
    pub cluster: ::cluster::handle::Handle,
    /// Where backups are written unless the request names a file.
    pub data_dir: PathBuf,

    pub freshness: Arc<Freshness>,
    pub identities: Arc<Identities>,
    pub usage: Option<Arc<daemon_core::state::usage::Copies>>,
    pub own_tokens: Arc<daemon_core::auth::own_tokens::OwnTokens>,
    pub unmatched: crate::documents::restrictions::UnmatchedRestrictions,
    pub limiter: Arc<Limiter>,
    pub audit: Audit,
    pub approvals: Arc<ApprovalStore>,
    pub marks: Arc<daemon_core::state::marks::CallerMarks>,
    pub pins: Arc<daemon_core::state::pins::Pins>,
    pub outages: Arc<daemon_core::rules::outages::Outages>,
    pub peers: Arc<Peers>,
    pub metrics: Arc<Metrics>,
    pub digests: Digests,
    pub figures: FleetFigures,
    pub servers: Servers,
    pub roster: Roster,
    pub reload_state: Arc<ReloadState>,
    pub manager: mpsc::Sender<ViewRequest>,
    pub pages: Option<Arc<dyn Pages>>,
    pub started: Instant,
    pub draining: Arc<AtomicBool>,
    pub sessions: Arc<Sessions>,
    pub catalog: Arc<Catalog>,
    pub credentials: Arc<Credentials>,
    /// No other node can join this one.
    pub is_alone: bool,
    /// `None`: no calls are served.
    pub call_tool: Option<ToolCaller>,
}

/// Opens the listeners and serves until `shutdown` turns true. Errors: a listener could not be made.
pub async fn serve(
    settings: AdminSettings,
    state: Arc<AdminState>,
    shutdown: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let listeners = Listeners::open(&settings)?;
    listeners.serve(state, shutdown).await
}

#[cfg(test)]
mod tests;
