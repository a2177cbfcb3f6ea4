//! The admin API: what operators see and do, on a Unix socket that only they can open, or over TCP with proof.
//!
//! `listen` makes the sockets, `people` finds who calls and `guard` knows what a role allows, `routes` has a line for each call; `operate`
//! writes an audit line for each change; `quorum` tells why the cluster cannot make one; `client` sends requests.
//! `api` makes the same calls in this process, and `fleet`
//! on other nodes, for which `reader` adds the reader's right.
//! `local` stands in for a gateway where a user has only `wrap`s.

pub(crate) mod access;
mod accounts;
mod api;
mod apply;
mod approvals;
mod approvers;
mod auth;
mod blocking;
mod call_as;
mod client;
mod cluster;
mod compare;
mod confirmation;
mod connections;
mod control;
mod dashboard;
mod departures;
mod digests;
mod directory;
pub mod ended;
mod error;
mod exceptions;
pub(crate) mod figures;
pub(crate) mod file_ends;
mod fleet;
mod guard;
mod history;
mod imported;
pub mod leftovers;
mod limits;
mod link;
mod listen;
mod lists;
mod local;
mod marks;
mod masked;
mod names;
pub mod nodes;
mod offboarding;
mod openapi;
mod operate;
mod people;
mod pins;
mod places;
mod policies;
mod quorum;
mod reader;
mod reload;
mod remembered;
mod remote;
mod removals;
mod replicas;
pub mod restrictions;
mod roster;
mod routes;
pub mod running;
mod sealed;
mod servers;
mod show;
pub mod sign_ins;
mod stop;
pub(crate) mod stopped_gateways;
mod stored;
mod streaks;
#[cfg_attr(unix, path = "sys/unix.rs")]
#[cfg_attr(windows, path = "sys/windows.rs")]
mod sys;
mod tls;
mod trail;
pub(crate) mod troubles;
mod uncancelled;
pub(crate) mod usage;
mod warnings;

pub use accounts::{Account, RenewedAccount};
pub use api::Api;
pub use call_as::ToolCaller;
pub use client::{AdminAddress, ClientError, call, call_at, call_with, send};
pub use dashboard::{Browser, Pages};
pub use digests::Digests;
pub use error::AdminError;
pub use figures::FleetFigures;
pub use guard::Caller;
pub use history::compare_alone;
pub(crate) use limits::stored_counter;
pub use listen::Listeners;
pub use local::{
    ExceptionScope, GuardedClient, LocalAdmin, LocalRules, Unprotected, UnprotectedServer,
};
pub(crate) use openapi::DOCUMENT as OPENAPI_DOCUMENT;
pub use openapi::openapi;
pub use policies::tried;
pub use reader::Question;
pub use remote::RemoteAdmin;
pub use roster::Roster;
pub use routes::Handler;
pub use servers::{Servers, page_of_tools};
pub use show::shortened;
pub(crate) use stop::check_stop;
pub use warnings::{ToolNames, crowded_endpoints, idle_settings, warnings};

use crate::{
    approvals::ApprovalStore,
    audit::Audit,
    catalog::Catalog,
    control::{ReloadState, ViewRequest},
    credentials::Credentials,
    freshness::Freshness,
    identity::Identities,
    limiter::Limiter,
    metrics::Metrics,
    peers::Peers,
    sessions::Sessions,
    settings::AdminSettings,
    view::ActiveView,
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
    pub usage: Option<Arc<crate::usage::Copies>>,
    pub own_tokens: Arc<crate::own_tokens::OwnTokens>,
    pub unmatched: restrictions::UnmatchedRestrictions,
    pub limiter: Arc<Limiter>,
    pub audit: Audit,
    pub approvals: Arc<ApprovalStore>,
    pub marks: Arc<crate::marks::CallerMarks>,
    pub pins: Arc<crate::pins::Pins>,
    pub outages: Arc<crate::outages::Outages>,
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
