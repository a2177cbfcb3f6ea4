//! What the client hears while its user signs in.

use super::{Remote, Response, Session};
use crate::{
    credentials::stand_in::{self, CONNECT, Invitation, Subscription},
    upstream::{Error, ErrorKind},
};
use proto::{
    limit::Outcome,
    mcp::{self, Capabilities, Era},
    scan::{Envelope, Sender},
};
use std::{rc::Rc, time::Duration};
use tokio::{task::spawn_local, time::Instant};

/// How long a request waits after its user has agreed to open the link. Most clients give up after a minute.
const LINK_WAIT: Duration = Duration::from_secs(45);

impl Remote {
    /// Forwards a message, after a sign-in if the server wants one.
    pub(super) async fn forward_as_user(
        self: &Rc<Self>,
        line: &[u8],
    ) -> Result<Option<Response>, Error> {
        let message = self.scan(line, Sender::Client)?;
        let era = match message.meta_version {
            Some(_) => Era::Modern,
            None => Era::Legacy,
        };
        let own = |response| Ok(Some((response, Some(Outcome::Unsent))));
        let bare = stand_in::without_answer(&message, &self.context.bounds.scan());
        let bare = bare
            .transpose()
            .map_err(|_| Error::broken("its message cannot be read"))?;
        let line = bare.as_deref().unwrap_or(line);
        let calls_connect = self.lists_connect.get()
            && message.method == "tools/call"
            && message.name.as_deref() == Some(CONNECT);
        let forward = async || match (calls_connect, message.request_id(), self.server.http()) {
            (true, Some(id), Some(target)) => {
                match self.context.upstreams.credentials.present(target).await {
                    Ok(presented) if presented.token().is_some() => {
                        let (message, link) = Default::default();
                        own(Invitation { message, link }.connected(id, era))
                    }
                    Ok(_) | Err(_) => Err(Error::unsent(
                        ErrorKind::NotConnected,
                        "it wants an OAuth sign-in",
                    )),
                }
            }
            _ => {
                let forwarded = Box::pin(self.forward(line)).await;
                if forwarded.is_ok() && message.method == "tools/list" {
                    self.lists_connect.set(false);
                }
                forwarded
            }
        };
        let (target, id) = match (forward().await, self.server.http()) {
            (Err(error), Some(target)) if error.kind == ErrorKind::NotConnected => {
                match message.request_id() {
                    // Nobody expects a browser to open for a ping.
                    Some(id) if message.method == "ping" => return own(mcp::result(id, "{}")),
                    Some(id) => (target, id),
                    None => return Ok(None),
                }
            }
            (forwarded, _) => return forwarded,
        };
        let mut running = Box::pin(
            self.sign_ins
                .running(&self.context.upstreams.credentials, target),
        )
        .await?;
        if message.method == "subscriptions/listen" {
            let subscription = Subscription::of(Some(line));
            let deliver = |message: &Vec<u8>| self.client.deliver(message, None);
            subscription.acknowledged.iter().for_each(deliver);
            running.ended().await?;
            subscription.changed.iter().for_each(deliver);
            return forward().await;
        }
        let answered = stand_in::answer(&message);
        let deadline = match answered {
            Some(true) => Instant::now() + LINK_WAIT,
            Some(false) | None => running.patience,
        };
        if running.ends_by(deadline).await? {
            return forward().await;
        }
        let invitation = running.invitation();
        let is_new_list = message.method == "tools/list" && !self.lists_connect.replace(true);
        if is_new_list && era == Era::Legacy {
            let remote = self.clone();
            spawn_local(async move {
                if running.ended().await.is_ok() {
                    let changed = Subscription::of(None).changed;
                    changed
                        .iter()
                        .for_each(|message| remote.client.deliver(message, None));
                }
            });
        }
        if message.method == "initialize" {
            return own(mcp::result(id, self.stand_in(&message, &invitation).await));
        }
        let client = match (era, answered) {
            (_, Some(false)) => Capabilities::default(),
            (Era::Modern, _) => Capabilities::of(&message),
            (Era::Legacy, _) => self.capabilities().await,
        };
        own(invitation.respond(id, message.method, era, &client).0)
    }

    /// Begins a session that the server knows nothing of yet, and returns the result of `initialize`.
    async fn stand_in(&self, initialize: &Envelope<'_>, invitation: &Invitation) -> String {
        let mut server = self.blank.clone();
        server.version = mcp::session_version(initialize.initialize_version().as_deref());
        let mut description = stand_in::description();
        // A policy may hide the one tool, and not these.
        description.instructions = Some(format!(
            "If this server has no tools yet: {}",
            invitation.text()
        ));
        let result = description.initialized(server.version).to_string();
        *self.session.lock().await = Rc::new(Session {
            server,
            initialize: Some(initialize.raw.to_vec()),
            is_stand_in: true,
        });
        result
    }

    /// Those with which the client began its session.
    async fn capabilities(&self) -> Capabilities {
        let session = self.session.lock().await.clone();
        let initialize = self.scan(
            session.initialize.as_deref().unwrap_or_default(),
            Sender::Client,
        );
        initialize
            .map(|message| Capabilities::of(&message))
            .unwrap_or_default()
    }
}
