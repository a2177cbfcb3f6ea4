//! The admin API for callers in this process.

use super::{AdminState, error::AdminError, guard::Caller, people, routes::Handler};
use bytes::Bytes;
use http::StatusCode;
use std::sync::Arc;
use tokio::task::spawn_local;

/// Makes typed calls. Its futures can be sent, but must be polled on the admin plane's thread.
#[derive(Clone)]
pub struct Api(pub(super) Arc<AdminState>);

impl Api {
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
        let (state, caller) = (self.0.clone(), caller.clone());
        let reply = spawn_local(async move { request.handle(&state, &caller, document).await });
        let failed = |_| {
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "the call failed".to_owned(),
            )
        };
        reply.await.map_err(failed)?
    }

    /// Whoever was given this [`Caller::name`] earlier, with the role of this moment.
    pub fn caller_named(&self, name: &str) -> Option<Caller> {
        people::named(&self.0, name)
    }
}
