//! Ends a webhook that its server has accepted for longer than the gateway allows.
//!
//! An error for the client would not be enough, because the server posts to the webhook by itself.

use super::Decision;
use crate::servers::{
    sessions::ServerLink,
    upstream::{Call, Context, Error, SentFlag, bridge::Requester, messages::Messages},
};
use daemon_base::{clock, tasks::spawn_local};
use proto::{
    http1::FieldName,
    mcp::{Method, events},
    scan::Object,
};
use tokio::time::timeout;

const LOG: &str = "daemon::gateway::webhook";

/// A subscription as it was sent. The server finds it again by its caller, URL, name and arguments.
pub struct Unsubscription {
    pub link: ServerLink,
    pub call: Call,
    pub requester: Requester,
}

impl Unsubscription {
    /// Goes on without the exchange, and logs what the server has said.
    pub fn begin(self, decision: &Decision) {
        let context = decision.context();
        let server = decision.caller.server.clone();
        let wait = decision.timeout;
        spawn_local(async move {
            if let Ok(Ok(true)) = timeout(wait, self.send(&context)).await {
                tracing::warn!(target: LOG, %server, "a server accepted a webhook for over an hour, so the gateway has ended it");
            } else {
                tracing::error!(target: LOG, %server, "a server accepted a webhook for over an hour and has not ended it: end it at the server");
            }
        });
    }

    /// Returns whether the server has ended the webhook.
    async fn send(self, context: &Context) -> Result<bool, Error> {
        let Self {
            link,
            mut call,
            mut requester,
        } = self;
        let method = Method::EventsUnsubscribe.name();
        call.body = events::unsubscription(&call.body).into();
        call.deadline = Some(clock::instant() + call.timeout);
        if call.headers.contains(FieldName::McpMethod) {
            call.headers.insert(FieldName::McpMethod, method);
        }
        let reply = match link {
            ServerLink::Direct(connection) => {
                let user = context.pool_user();
                connection
                    .call_for(
                        user,
                        &context.upstreams,
                        call,
                        &context.bounds,
                        &SentFlag::default(),
                    )
                    .await?
            }
            ServerLink::Bridge(bridge) => {
                requester.method = method.into();
                bridge.call(call, requester, context.clone()).await?
            }
        };
        let mut messages = Messages::of(reply, context.bounds.reply_bytes, context.budget());
        let response = messages.response().await?.unwrap_or_default();
        Ok(Object::read(&response).is_some_and(|response| response.get("result").is_some()))
    }
}
