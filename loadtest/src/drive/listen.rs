//! Streams that are held open for notifications of the server.

use super::{
    exchange::{Exchange, McpClient, RequestSpec, collect, each_event, is_stream},
    session::Session,
    stats::Stats,
    worker::ThreadCounters,
};
use crate::{
    check::{self, CheckedReply},
    plan::call::{Call, Protocol},
    result::Class,
    target::Failure,
};
use bytes::Bytes;
use http::Method;
use hyper::body::Incoming;
use std::{
    cell::RefCell,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};
use tokio::{
    task::{JoinHandle, spawn_local},
    time::{sleep, timeout},
};

/// Before a stream that ended is opened again.
const AGAIN: Duration = Duration::from_secs(1);

/// A stream that is opened again whenever it ends, until this is dropped.
pub struct Stream {
    target: usize,
    history: Rc<RefCell<History>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct History {
    is_open: bool,
    /// How long its last attempt took to open or to fail.
    opening: Duration,
    last_failure: Option<(Instant, CheckedReply)>,
}

impl Stream {
    /// `number` counts the streams of all threads. They take the targets and the grants in turn.
    pub fn open(client: McpClient, number: usize, live: Arc<ThreadCounters>) -> Self {
        let target = number % client.plan.endpoints.len();
        let history = Rc::<RefCell<History>>::default();
        let task = spawn_local(hold(client, number, target, history.clone(), live));
        Self {
            target,
            history,
            task,
        }
    }

    /// Counts it as good if it is open, and has not failed since this time.
    pub fn record(&self, since: Instant, stats: &mut Stats) {
        let history = self.history.borrow();
        let outcome = match &history.last_failure {
            Some((at, failure)) if *at >= since || !history.is_open => failure.clone(),
            None if !history.is_open => {
                CheckedReply::new(Class::Timeout, "opening", "it has not opened yet")
            }
            Some(_) | None => CheckedReply::OK,
        };
        stats.record_stream(self.target, &outcome, history.opening);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn hold(
    mut client: McpClient,
    number: usize,
    target: usize,
    history: Rc<RefCell<History>>,
    live: Arc<ThreadCounters>,
) {
    let mut is_first = true;
    loop {
        let began = Instant::now();
        let mut session = None;
        let patience = client.plan.args.timeout;
        let opened = timeout(patience, request(&mut client, number, target, &mut session)).await;
        let opened = client.settle(target, opened.ok()).flatten();
        history.borrow_mut().opening = began.elapsed();
        history.borrow_mut().is_open = opened.is_ok();
        live.streams_tried
            .fetch_add(usize::from(std::mem::take(&mut is_first)), Relaxed);
        let failure = match opened {
            Ok(events) => read(events, &live).await,
            Err(failure) => failure,
        };
        history.borrow_mut().is_open = false;
        history.borrow_mut().last_failure = Some((Instant::now(), failure));
        if let Some(session) = session {
            client.release(session).await;
        }
        sleep(AGAIN).await;
    }
}

/// Returns the stream's events, or the reply with which it was refused.
///
/// A session has only one stream, so each stream opens a session of its own.
async fn request(
    client: &mut McpClient,
    number: usize,
    target: usize,
    session: &mut Option<Rc<Session>>,
) -> Result<Result<Incoming, CheckedReply>, Failure> {
    let plan = client.plan.clone();
    let grant = number % plan.grants.len().max(1);
    let call = Call::listen();
    let mut out = Exchange::begin();
    let spec = RequestSpec {
        // Beyond every id that workers use.
        id: (1 << 52) + number as u64,
        call: &call,
        target,
        grant,
        extra: "",
    };
    let request = match &plan.protocol {
        Protocol::Modern => {
            let made = call.make(
                &plan.protocol,
                spec.id,
                "",
                false,
                &mut client.rng.borrow_mut(),
            );
            let headers = client.headers(grant, Some(&call), None);
            client.request(Method::POST, target, headers, made.body.into())
        }
        Protocol::Legacy(_) => {
            let opened = match Session::open(client, &spec, &mut out).await? {
                Ok(opened) => session.insert(client.sessions.keep_for_stream(opened)),
                Err(refusal) => return Ok(Err(refusal)),
            };
            let headers = client.headers(grant, None, opened.id.as_ref());
            client.request(Method::GET, target, headers, Bytes::new())
        }
    };
    let response = client.send(target, request, &mut out).await?;
    if is_stream(&response) {
        return Ok(Ok(response.into_body()));
    }
    let status = response.status().as_u16();
    let body = collect(response.into_body()).await?;
    let expected = check::Expected {
        id: spec.id,
        method: &call.method,
        text: None,
    };
    Ok(Err(match check::reply(status, &body, &expected) {
        reply if reply.class == Class::Ok => {
            CheckedReply::new(Class::WrongBody, "no stream", "the reply is JSON")
        }
        refusal => refusal,
    }))
}

/// Counts the events, and returns why they have ended.
async fn read(events: Incoming, live: &ThreadCounters) -> CheckedReply {
    let count = |_| {
        live.listened.fetch_add(1, Relaxed);
    };
    match each_event(events, &mut 0, count).await {
        Ok(()) => CheckedReply::new(Class::Transport, "ended", "the target has ended it"),
        Err(failure) => CheckedReply::new(Class::Transport, failure.code, &failure.text),
    }
}
