//! The admin API of a machine without a gateway.

use super::error::AdminError;
use bytes::Bytes;
use http::StatusCode;
use proto::{
    admin::AdminCall,
    policy::{
        Baseline,
        outlook::{RuleChange, ServerOutlook},
    },
};
use serde_json::Value;
use std::sync::Arc;

/// Answers some of the calls from the files of a user's `wrap`s. Its methods may block.
pub trait LocalAdmin: Send + Sync {
    /// Whether it answers the call with this path.
    fn offers(&self, path: &str) -> bool;

    /// The request and its reply are JSON, as over HTTP.
    fn call(&self, path: &str, request: Value, document: &[u8]) -> Result<Value, AdminError>;

    /// Excepts the tool of an approval from the baseline's posture.
    fn always_allow(&self, approval: &str) -> Result<(), AdminError>;

    /// The user's baseline with the exceptions of this server, if it can be read.
    fn baseline(&self, server: &str) -> Option<Baseline>;

    /// `None`: it has no protected servers.
    fn rules(&self) -> Option<&dyn LocalRules> {
        None
    }
}

/// Shows and changes what happens at protected servers. Its methods may block.
pub trait LocalRules {
    /// Excepts the call of an approval, or its tool, from the baseline's posture.
    fn except(&self, approval: &str, scope: ExceptionScope) -> Result<(), AdminError>;

    /// Whether an exception for the tool of an approval would let any code run.
    fn frees_any_code(&self, approval: &str) -> Result<bool, AdminError>;

    /// What will happen to each tool of a server, at one of its targets or else at the first.
    fn outlook(&self, server: &str, target_key: Option<&str>) -> Result<ServerOutlook, AdminError>;

    /// Changes the file of a server, or says why that would not have the wanted effect.
    /// No exception is given without a target.
    fn change_rules(
        &self,
        server: &str,
        target_id: Option<&str>,
        change: &RuleChange,
        any_code_confirmed: bool,
    ) -> Result<(), AdminError>;

    fn unprotected(&self) -> Result<Unprotected, AdminError>;
}

/// How much an exception for a waiting call covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceptionScope {
    /// Calls with exactly these arguments.
    Call,
    /// Every call of its tool, unless that runs any code.
    Tool,
    /// Every call of its tool, after a person has confirmed that any code may run.
    AnyCode,
}

/// What the user's clients start without Tollgate.
pub struct Unprotected {
    pub servers: Vec<UnprotectedServer>,
    /// A sentence on what cannot be listed.
    pub unseen: &'static str,
    pub clients: Vec<GuardedClient>,
    /// A sentence for each client that still runs an older Tollgate.
    pub outdated: Vec<String>,
}

/// A client in all projects, or in one that differs from the others.
pub struct GuardedClient {
    pub client: &'static str,
    pub project: Option<String>,
    /// All its MCP tools are guarded.
    pub is_whole: bool,
    /// A clause on what is guarded.
    pub extent: String,
    /// Why not all is, and what to do.
    pub why: Option<String>,
    /// Sentences on what its hook has observed, and on what weakens the hook.
    pub notes: Vec<String>,
}

pub struct UnprotectedServer {
    pub name: String,
    pub client: &'static str,
    pub project: Option<String>,
    /// The reason and the remedy.
    pub why: String,
}

pub(crate) fn failed<E>(_: E) -> AdminError {
    (
        StatusCode::INTERNAL_SERVER_ERROR,
        "the call failed".to_owned(),
    )
}

/// Keeps the files' locks and their reading off the thread that serves the pages.
pub(crate) async fn aside<T: Send + 'static>(
    local: &Arc<dyn LocalAdmin>,
    work: impl FnOnce(&dyn LocalAdmin) -> Result<T, AdminError> + Send + 'static,
) -> Result<T, AdminError> {
    let local = local.clone();
    let done = tokio::task::spawn_blocking(move || work(&*local));
    done.await.map_err(failed)?
}

pub(crate) async fn call<C: AdminCall>(
    local: &Arc<dyn LocalAdmin>,
    request: C,
    document: Bytes,
) -> Result<C::Reply, AdminError> {
    let request = serde_json::to_value(request).map_err(failed)?;
    let reply = call_by_path(local, C::PATH, request, document).await?;
    serde_json::from_value(reply).map_err(failed)
}

/// This part is compiled once, and not for each call.
async fn call_by_path(
    local: &Arc<dyn LocalAdmin>,
    path: &'static str,
    request: Value,
    document: Bytes,
) -> Result<Value, AdminError> {
    aside(local, move |local| local.call(path, request, &document)).await
}
