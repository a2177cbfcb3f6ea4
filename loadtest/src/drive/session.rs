//! Sessions of the eras that have them: opened when first needed, kept, replaced, deleted at the
//! end.
//!
//! Workers share sessions, and a DELETE cancels a session's calls. So each call holds its
//! [`Session`], and whoever lets go of one last ends it.

use super::exchange::{Exchange, McpClient, Opening, RequestSpec};
use crate::{
    check::{self, CheckedReply, Expected},
    plan::Plan,
    result::Class,
    target::Failure,
};
use bytes::Bytes;
use http::{HeaderValue, Method};
use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::{Duration, Instant},
};
use tokio::{sync::Mutex, time::timeout};

/// The notification after a successful `initialize`.
pub const INITIALIZED: Bytes =
    Bytes::from_static(br#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#);

/// A session, or the reply with which the target has refused one.
pub type Opened<T> = Result<Result<T, CheckedReply>, Failure>;

#[derive(Debug)]
pub struct Session {
    /// `None`: the server gave it no id.
    pub id: Option<HeaderValue>,
    target: usize,
    grant: usize,
}

/// The sessions of a thread.
#[derive(Debug)]
pub struct Sessions {
    /// `[target][grant][n]`
    slots: Vec<Vec<Vec<Mutex<Slot>>>>,
    turn: Cell<usize>,
    of_streams: RefCell<Vec<Weak<Session>>>,
}

#[derive(Debug, Default)]
struct Slot {
    session: Option<Rc<Session>>,
    calls: u64,
}

impl Session {
    pub(super) async fn open(
        client: &mut McpClient,
        spec: &RequestSpec<'_>,
        out: &mut Exchange,
    ) -> Opened<Self> {
        let RequestSpec { target, grant, .. } = *spec;
        out.openings.push(Opening::begin());
        let body = initialize(client.plan.protocol.version());
        let headers = client.headers(grant, None, None);
        let reply = client
            .fetch(Method::POST, target, headers, body, out)
            .await?;
        let expected = Expected {
            id: 0,
            method: "initialize",
            text: None,
        };
        let checked = check::reply(reply.status().as_u16(), reply.body(), &expected);
        if checked.class != Class::Ok {
            let code = format!("initialize {}", checked.code.unwrap_or_default());
            return Ok(Err(CheckedReply {
                code: Some(code.into()),
                ..checked
            }));
        }
        let id = reply.headers().get("mcp-session-id").cloned();
        let headers = client.headers(grant, None, id.as_ref());
        client
            .fetch(Method::POST, target, headers, INITIALIZED, out)
            .await?;
        out.note_opened(Instant::now());
        Ok(Ok(Self { id, target, grant }))
    }
}

impl Sessions {
    /// Room for as many as the plan wants; none is opened yet.
    pub fn new(plan: &Plan) -> Self {
        let slots = || {
            (0..plan.args.sessions.max(1))
                .map(|_| Mutex::default())
                .collect()
        };
        let grants = || (0..plan.grants.len().max(1)).map(|_| slots()).collect();
        Self {
            slots: plan.endpoints.iter().map(|_| grants()).collect(),
            turn: Cell::new(0),
            of_streams: RefCell::default(),
        }
    }

    fn of(&self, spec: &RequestSpec<'_>) -> &[Mutex<Slot>] {
        &self.slots[spec.target][spec.grant]
    }

    /// The session that this call belongs to, opened if need be.
    pub(super) async fn for_call(
        &self,
        client: &mut McpClient,
        spec: &RequestSpec<'_>,
        out: &mut Exchange,
    ) -> Opened<Rc<Session>> {
        let calls_max = client.plan.session_calls();
        if calls_max == Some(1) {
            // Without a slot, any number of them open at once.
            return Ok(Session::open(client, spec, out).await?.map(Rc::new));
        }
        let slots = self.of(spec);
        let turn = self.turn.replace(self.turn.get().wrapping_add(1));
        let mut slot = slots[turn % slots.len()].lock().await;
        let session = match slot.session.take() {
            Some(session) => session,
            None => match Session::open(client, spec, out).await? {
                Ok(session) => {
                    slot.calls = 0;
                    Rc::new(session)
                }
                Err(refusal) => return Ok(Err(refusal)),
            },
        };
        slot.calls += 1;
        if calls_max.is_none_or(|most| slot.calls < most) {
            slot.session = Some(session.clone());
        }
        Ok(Ok(session))
    }

    /// Remembers the session of a stream, so that it is ended with the others.
    pub(super) fn keep_for_stream(&self, session: Session) -> Rc<Session> {
        let session = Rc::new(session);
        let mut known = self.of_streams.borrow_mut();
        if known.len() == known.capacity() {
            known.retain(|session| session.strong_count() > 0);
        }
        known.push(Rc::downgrade(&session));
        session
    }

    /// The server does not know this session any more: the next call opens another.
    pub(super) async fn gone(&self, spec: &RequestSpec<'_>, id: Option<&HeaderValue>) {
        for slot in self.of(spec) {
            let session = &mut slot.lock().await.session;
            session.take_if(|session| session.id.as_ref() == id);
        }
    }
}

impl McpClient {
    /// Lets go of a session, and ends it if nobody else has it. Returns how that went.
    pub(super) async fn release(
        &mut self,
        session: Rc<Session>,
    ) -> Option<(CheckedReply, Duration)> {
        let session = Rc::into_inner(session)?;
        let began = Instant::now();
        let outcome = Box::pin(self.end(&session)).await?;
        Some((outcome, began.elapsed()))
    }

    /// Ends every session that is left.
    pub async fn end_sessions(&mut self) {
        let sessions = self.sessions.clone();
        let of_streams = sessions.of_streams.take();
        let mut left: Vec<_> = of_streams.iter().filter_map(Weak::upgrade).collect();
        for slot in sessions.slots.iter().flatten().flatten() {
            left.extend(slot.lock().await.session.take());
        }
        for session in left {
            self.end(&session).await;
        }
    }

    async fn end(&mut self, session: &Session) -> Option<CheckedReply> {
        let id = session.id.as_ref()?;
        let headers = self.headers(session.grant, None, Some(id));
        let patience = self.plan.args.timeout;
        let mut out = Exchange::begin();
        let ending = self.fetch(
            Method::DELETE,
            session.target,
            headers,
            Bytes::new(),
            &mut out,
        );
        let ended = timeout(patience, ending).await;
        Some(match self.settle(session.target, ended.ok()) {
            // The protocol lets a server refuse to end sessions, and it may have ended this one
            // itself.
            Ok(reply) if matches!(reply.status().as_u16(), 200..300 | 404 | 405) => {
                CheckedReply::OK
            }
            Ok(reply) => check::by_status(reply.status().as_u16(), reply.body()),
            Err(failure) => failure,
        })
    }
}

pub fn initialize(version: &str) -> Bytes {
    let program = env!("CARGO_PKG_VERSION");
    Bytes::from(format!(
        r#"{{"jsonrpc":"2.0","id":0,"method":"initialize","params":{{"protocolVersion":"{version}","capabilities":{{}},"clientInfo":{{"name":"tollgate-loadtest","version":"{program}"}}}}}}"#
    ))
}
