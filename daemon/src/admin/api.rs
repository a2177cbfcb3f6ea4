//! The admin API for callers in this process.

use super::{
    AdminState,
    error::AdminError,
    guard::Caller,
    local::{self, LocalAdmin, LocalRules},
    people,
    routes::Handler,
};
use crate::{control::ReloadState, tasks::spawn_local, view::View};
use bytes::Bytes;
use http::StatusCode;
use proto::policy::Posture;
use std::sync::Arc;

/// Makes typed calls. Its futures can be sent, but must be polled on the admin plane's thread.
#[derive(Clone)]
pub enum Api {
    Gateway(Arc<AdminState>),
    Local(Arc<dyn LocalAdmin>),
}

fn no_local_rules() -> AdminError {
    let why = "a gateway's exceptions are under `baseline.except` in its configuration";
    (StatusCode::NOT_FOUND, why.to_owned())
}

impl Api {
    pub(super) fn gateway(&self) -> Option<&Arc<AdminState>> {
        match self {
            Self::Gateway(state) => Some(state),
            Self::Local(_) => None,
        }
    }

    pub(super) fn view(&self) -> Option<Arc<View>> {
        self.gateway()?.views.load()
    }

    pub fn has_gateway(&self) -> bool {
        self.gateway().is_some()
    }

    /// Whether the call with this path is answered at all.
    pub fn offers(&self, path: &str) -> bool {
        match self {
            Self::Gateway(_) => true,
            Self::Local(local) => local.offers(path),
        }
    }

    fn local(&self) -> Result<&Arc<dyn LocalAdmin>, AdminError> {
        match self {
            Self::Gateway(_) => Err(no_local_rules()),
            Self::Local(local) => Ok(local),
        }
    }

    /// Asks for something that only a machine without a gateway has.
    pub async fn with_rules<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn LocalRules) -> Result<T, AdminError> + Send + 'static,
    ) -> Result<T, AdminError> {
        local::aside(self.local()?, move |local| {
            work(local.rules().ok_or_else(no_local_rules)?)
        })
        .await
    }

    /// See [`LocalAdmin::always_allow`].
    pub async fn always_allow(&self, approval: String) -> Result<(), AdminError> {
        local::aside(self.local()?, move |local| local.always_allow(&approval)).await
    }

    /// The posture of the baseline, and the tools of this server that it excepts.
    pub fn baseline_at(&self, server: &str) -> (Posture, Vec<String>) {
        let (baseline, server) = match self {
            Self::Gateway(_) => (self.view().map(|view| view.baseline.clone()), server),
            Self::Local(local) => (local.baseline(server).map(Arc::new), crate::wrap::NAME),
        };
        let baseline = baseline.unwrap_or_default();
        let except = baseline.except.iter().filter(|own| own.server == server);
        (
            baseline.posture,
            except.map(|own| own.tool.clone()).collect(),
        )
    }

    /// Fails as the same call over HTTP would, also when the caller's role is too low.
    pub async fn call<C: Handler>(
        &self,
        caller: &Caller,
        request: C,
    ) -> Result<C::Reply, AdminError>
    where
        C::Reply: Send,
    {
        self.call_with(caller, request, Bytes::new()).await
    }

    /// The same with a document, for the calls that take one.
    pub async fn call_with<C: Handler>(
        &self,
        caller: &Caller,
        request: C,
        document: Bytes,
    ) -> Result<C::Reply, AdminError>
    where
        C::Reply: Send,
    {
        let state = match self {
            Self::Gateway(state) => state.clone(),
            Self::Local(local) => return local::call(local, request, document).await,
        };
        let caller = caller.clone();
        // A task that returned the reply would be compiled again for each call.
        let (sender, reply) = tokio::sync::oneshot::channel();
        spawn_local(
            async move { drop(sender.send(request.handle(&state, &caller, document).await)) },
        );
        let failed = |_| {
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "the call failed".to_owned(),
            )
        };
        reply.await.map_err(failed)?
    }

    /// The process of this machine that has asked for a link under this [`Caller::name`].
    pub fn caller_named(&self, name: &str) -> Option<Caller> {
        people::local_named(name)
    }

    /// Records a sign-in to the dashboard. `None`: it was refused.
    pub fn note_sign_in(&self, caller: Option<&Caller>, source: std::net::IpAddr) {
        let Some(audit) = self.gateway().map(|state| state.audit.clone()) else {
            return;
        };
        let Some(caller) = caller.cloned() else {
            audit.rejected("admin_sign_in", source, "/sign-in", 403);
            return;
        };
        // The sign-in of an account is recorded where it is checked.
        if caller.account.is_some() {
            return;
        }
        let detail = format!("from {source}");
        spawn_local(async move {
            audit
                .note(&caller.name, "dashboard.sign_in", None, Some(detail))
                .await
        });
    }

    /// Whether this is a single gateway, which no other node can join.
    pub fn is_alone(&self) -> bool {
        self.gateway().is_none_or(|state| state.is_alone)
    }

    /// The gateway's URL by `auth.url`, and its first name in `hosts` that is not of this machine.
    pub fn public_names(&self) -> (Option<String>, Option<String>) {
        let Some(view) = self.view() else {
            return (None, None);
        };
        let is_public = |host: &&String| {
            !host.contains('*')
                && !["localhost", "127.", "[::1]", "::1"]
                    .iter()
                    .any(|own| host.starts_with(own))
        };
        (
            view.auth.url.as_deref().map(str::to_owned),
            view.hosts.iter().find(is_public).cloned(),
        )
    }

    /// Whether somebody can answer an approval under this name.
    pub fn can_answer(&self, name: &str) -> bool {
        self.view().is_none_or(|view| view.can_answer(name))
    }

    /// What the last reload could not do.
    pub fn reload_state(&self) -> Option<&ReloadState> {
        Some(&self.gateway()?.reload_state)
    }

    /// The troubles that this node has found last, which costs no question to other nodes.
    pub(crate) fn troubles(&self) -> Vec<proto::admin::troubles::Trouble> {
        let metrics = self.gateway().map(|state| &state.metrics);
        metrics.map(|own| own.troubles()).unwrap_or_default()
    }
}
