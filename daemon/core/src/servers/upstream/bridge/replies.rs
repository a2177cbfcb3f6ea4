//! Sends one request of the bridge, and reads the messages of its reply, over as many streams as the server wants.

use super::Bridge;
use crate::servers::upstream::{
    Call, Context, Error, ErrorKind, Reply, SentFlag,
    client::may_be_mismatch,
    messages::{self, Messages},
};
use daemon_base::budget::UNCOUNTED_BYTES;
use futures_util::{Stream, StreamExt};
use http::StatusCode;
use proto::{
    http1::FieldName,
    mcp::{self, Era},
    scan::{Kind, loose},
};
use std::{collections::VecDeque, time::Duration};
use tokio::time::sleep;

/// The shortest, the usual and the longest pause before a stream is resumed.
const RESUME_PAUSES: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_secs(1),
    Duration::from_secs(30),
];

/// Most messages of the server that wait for one call.
pub(super) const INBOX_MAX: usize = 32;

/// The message that ends a request.
pub(super) struct Response {
    pub status: StatusCode,
    pub message: Vec<u8>,
    pub kind: Kind,
}

impl Response {
    /// The gateway's own error in the place of the server's response.
    pub(super) fn failure(status: StatusCode, why: &str) -> Self {
        Self {
            status,
            message: mcp::error(None, -32603, why, None),
            kind: Kind::Error(-32603),
        }
    }
}

pub(super) struct Replies<'a> {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<String>,
    messages: Messages,
    bridge: &'a Bridge,
    context: &'a Context,
}

impl<'a> Replies<'a> {
    /// Sends a request, and ends the connection if the server has lost it.
    pub(super) async fn to(
        call: Call,
        bridge: &'a Bridge,
        context: &'a Context,
    ) -> Result<Self, Error> {
        let was_sent = SentFlag::default();
        let user = context.pool_user();
        let reply = (bridge.client.connection)
            .call_for(user, &context.upstreams, call, &context.bounds, &was_sent)
            .await?;
        let status = reply.status;
        if may_be_mismatch(status) && Box::pin(bridge.client.is_lost(&reply, context)).await {
            bridge.release();
            return Err(Error {
                unsent: !was_sent.is_set(),
                ..Error::session_rejected(format!("the server answered {status}"))
            });
        }
        Ok(Self {
            status,
            retry_after: reply.headers.get(FieldName::RetryAfter).map(String::from),
            messages: read(reply, context),
            bridge,
            context,
        })
    }

    /// `None` at the end. The caller stops at the response, or when its client has left.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let can_resume = self.bridge.client.era() == Era::Legacy && self.status.is_success();
        let mut breaks = 0;
        loop {
            let earlier_id = self.messages.resumption.last_id.clone();
            let next = self.messages.next().await;
            let last_id = self
                .messages
                .resumption
                .last_id
                .clone()
                .filter(|_| can_resume);
            match &next {
                Ok(Some(_)) => return next,
                Ok(None) => {}
                Err(error) if error.kind == ErrorKind::Timeout => return next,
                // A stream that breaks at the same event every time has a message that cannot be read.
                Err(_) => breaks = if last_id == earlier_id { breaks + 1 } else { 1 },
            }
            match last_id.filter(|_| breaks <= messages::RESUME_FAILURES_MAX) {
                Some(id) => Box::pin(self.resume(&id)).await?,
                None => return next,
            }
        }
    }

    /// Goes on with the events after this one.
    async fn resume(&mut self, last_id: &str) -> Result<(), Error> {
        let (client, context) = (&self.bridge.client, self.context);
        let [least, usual, most] = RESUME_PAUSES;
        let mut pause = self
            .messages
            .resumption
            .retry
            .unwrap_or(usual)
            .clamp(least, most);
        let mut why = String::new();
        for _ in 0..messages::RESUME_FAILURES_MAX {
            sleep(std::mem::replace(&mut pause, usual)).await;
            let mut headers = messages::headers(Some(client.version));
            headers.insert(FieldName::LastEventId, last_id);
            match client
                .connection
                .stream(&context.upstreams, headers, &context.bounds)
                .await
            {
                Ok(reply) if reply.status.is_success() => {
                    let resumption = std::mem::take(&mut self.messages.resumption);
                    self.messages = read(reply, context);
                    self.messages.resumption = resumption;
                    return Ok(());
                }
                Ok(reply) => {
                    why = format!(
                        "it closed a stream, and answered its resumption {}",
                        reply.status
                    );
                    if !messages::may_resume_later(reply.status) {
                        break;
                    }
                }
                Err(error) => why = error.detail,
            }
        }
        Err(Error::broken(why))
    }
}

fn read(reply: Reply, context: &Context) -> Messages {
    Messages::of(reply, context.bounds.reply_bytes, context.budget())
}

type Received = Result<(StatusCode, Vec<u8>), Error>;

/// Reads on while the client is asked, as long as the messages are few and short. Returns when the reply is over.
pub(super) async fn read_ahead(
    replies: &mut (impl Stream<Item = Received> + Unpin),
    ahead: &mut VecDeque<Received>,
) {
    loop {
        match ahead.back() {
            Some(Ok((_, last))) if last.is_empty() || loose::read(last).is_some() => return,
            Some(Err(_)) => return,
            Some(Ok((_, last))) if last.len() > UNCOUNTED_BYTES || ahead.len() >= INBOX_MAX => {
                std::future::pending().await
            }
            Some(Ok(_)) | None => {}
        }
        ahead.push_back(
            replies
                .next()
                .await
                .unwrap_or_else(|| Err(Error::broken("the reply has ended"))),
        );
    }
}
