//! The admin API for callers in this process, whether a gateway or a laptop answers it.

use crate::{
    caller::Caller,
    error::AdminError,
    in_process::{AdminApi, AnyMessage},
    local::{self, LocalAdmin, LocalRules},
};
use bytes::Bytes;
use daemon_base::{tasks::spawn_local, view::View};
use http::StatusCode;
use proto::{admin::AdminCall, policy::Posture};
use std::sync::Arc;

/// Makes typed calls. Its futures can be sent, but must be polled on the admin plane's thread.
#[derive(Clone)]
pub enum Api {
    Gateway(Arc<dyn AdminApi>),
    Local(Arc<dyn LocalAdmin>),
}

fn no_local_rules() -> AdminError {
    let why = "a gateway's exceptions are under `baseline.except` in its configuration";
    (StatusCode::NOT_FOUND, why.to_owned())
}

impl Api {
    pub fn gateway(&self) -> Option<&Arc<dyn AdminApi>> {
        match self {
            Self::Gateway(state) => Some(state),
            Self::Local(_) => None,
        }
    }

    pub fn view(&self) -> Option<Arc<View>> {
        self.gateway()?.views().load()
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
            Self::Local(local) => (
                local.baseline(server).map(Arc::new),
                daemon_base::view::WRAP_NAME,
            ),
        };
        let baseline = baseline.unwrap_or_default();
        let except = baseline.except.iter().filter(|own| own.server == server);
        (
            baseline.posture,
            except.map(|own| own.tool.clone()).collect(),
        )
    }

    /// Fails as the same call over HTTP would, also when the caller's role is too low.
    pub async fn call<C: AdminCall + Send + 'static>(
        &self,
        caller: &Caller,
        request: C,
    ) -> Result<C::Reply, AdminError>
    where
        C::Reply: Send + 'static,
    {
        self.call_with(caller, request, Bytes::new()).await
    }

    /// The same with a document, for the calls that take one.
    pub async fn call_with<C: AdminCall + Send + 'static>(
        &self,
        caller: &Caller,
        request: C,
        document: Bytes,
    ) -> Result<C::Reply, AdminError>
    where
        C::Reply: Send + 'static,
    {
        let gateway = match self {
            Self::Gateway(gateway) => gateway.clone(),
            Self::Local(local) => return local::call(local, request, document).await,
        };
        let reply = call_gateway(
            gateway,
            caller.clone(),
            C::PATH,
            Box::new(request),
            document,
        );
        Ok(*reply.await?.downcast().map_err(local::failed)?)
    }

    /// Records a sign-in to the dashboard. `None`: it was refused.
    pub fn note_sign_in(&self, caller: Option<&Caller>, source: std::net::IpAddr) {
        let Some(audit) = self.gateway().map(|state| state.audit().clone()) else {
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
        self.gateway().is_none_or(|state| state.is_alone())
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

    /// Whether this node has been without this proof at any moment since then.
    pub fn was_withdrawn(&self, proof: &str, since_ms: u64) -> bool {
        self.gateway()
            .is_some_and(|state| state.views().was_withdrawn(proof, since_ms))
    }

    /// Whether the caller's person may have been revoked at any moment since then.
    pub fn was_revoked(&self, caller: &Caller, since_ms: u64) -> bool {
        let Some(views) = self.gateway().map(|gateway| gateway.views()) else {
            return false;
        };
        match &caller.account {
            Some(account) => views.may_have_revoked(account.names.as_deref(), since_ms),
            None => views
                .load()
                .is_none_or(|view| views.is_entry_revoked(&view, &caller.name, Some(since_ms))),
        }
    }

    /// Whether `hosts` in the configuration has this name.
    pub fn serves_host(&self, name: &str) -> bool {
        let view = self.view();
        view.is_some_and(|view| view.hosts.iter().any(|host| host == name))
    }

    /// Whether people can sign in with their account at the identity provider.
    pub fn offers_accounts(&self) -> bool {
        self.view()
            .is_some_and(|view| crate::account::are_offered(&view))
    }
}

/// The call gets a task of its own, because it is not `Send`. This part is compiled once, and not
/// for each call.
async fn call_gateway(
    gateway: Arc<dyn AdminApi>,
    caller: Caller,
    path: &'static str,
    request: AnyMessage,
    document: Bytes,
) -> Result<AnyMessage, AdminError> {
    let called = spawn_local(async move { gateway.call(&caller, path, request, document).await });
    called.await.map_err(local::failed)?
}
