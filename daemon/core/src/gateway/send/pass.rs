//! Passes a request on to another node, which identifies, decides, charges and records it as if its client had come there.

use crate::{
    gateway::{
        reply::body::ResponseBody,
        request::{
            account,
            context::RequestContext,
            error::{self, Rejection},
            headers,
            state::{Cut, SharedState, Worker},
        },
    },
    servers::upstream::messages::{event, is_media},
    state::peers::{Preface, Unreached},
};
use bytes::Bytes;
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    net::{
        http_client::{HttpBody, send_over},
        http_io::Response,
    },
    permit::Permit,
};
use futures_util::{FutureExt, future::join_all};
use http::Method;
use proto::{
    http1::{FieldName, RequestHead},
    mcp,
};
use proto_ledger::id::NodeId;

use std::{future::poll_fn, rc::Rc, time::Duration};
use tokio::time::{sleep, timeout};

/// How often a request is passed on at most. The second time is for a first node whose knowledge was old.
const HOPS_MAX: u8 = 2;
/// After this long without a reply of a node, the ledger is asked whether it still has the session.
const DOUBT_AFTER: Duration = Duration::from_millis(500);
/// How long a message for all nodes waits for the slowest.
const ALL_NODES_WAIT: Duration = Duration::from_secs(1);
/// Headers of the other node's reply that this node writes itself.
const HOP_BY_HOP: [FieldName; 4] = [
    FieldName::Connection,
    FieldName::ContentLength,
    FieldName::TransferEncoding,
    FieldName::Date,
];

/// A request as it came.
pub struct Passed<'a> {
    pub verb: &'a Method,
    pub path: String,
    pub body: Bytes,
    /// Of a request, JSON text.
    pub id: Option<Bytes>,
    /// It opens a stream without an end of its own.
    pub is_endless: bool,
    /// See [`Preface`].
    pub continues_call: bool,
}

pub enum PassError {
    /// The node has received nothing, and what it held is lost.
    Gone,
    Failed(Rejection),
}

impl Passed<'_> {
    fn preface(&self, context: &RequestContext) -> Preface {
        Preface {
            lister: context.lister,
            client: context.connection.peer,
            hops: context
                .connection
                .via
                .map_or(1, |via| via.hops.saturating_add(1)),
            continues_call: self.continues_call,
            ..Preface::of_node()
        }
    }

    fn request(&self, context: &RequestContext) -> (RequestHead, Bytes) {
        let mut headers = headers::between_nodes(&context.headers);
        if let Some(person) = &context.caller.person {
            headers.append_named(headers::BASE, &person.base);
        }
        account::forwarded(context).for_each(|field| headers.append(field));
        if context.caller.is_member {
            headers.append_named(headers::MEMBER, &context.caller.server);
        }
        let (method, uri) = (self.verb.clone(), self.path.parse().unwrap_or_default());
        (
            RequestHead {
                method,
                uri,
                headers,
                ..RequestHead::default()
            },
            self.body.clone(),
        )
    }
}

/// `permit` is that of the grant. `has_moved` tells whether what the node had is elsewhere now.
pub async fn to_node(
    worker: &Rc<Worker>,
    context: &RequestContext,
    permit: Option<Permit>,
    node: NodeId,
    passed: Passed<'_>,
    has_moved: impl Future<Output = bool>,
) -> Result<Response<ResponseBody>, PassError> {
    let shared = &worker.shared;
    let (preface, bounds) = (passed.preface(context), context.view.bounds.clone());
    if preface.hops > HOPS_MAX {
        return Err(PassError::Failed(error::NODE_UNREACHABLE));
    }
    let permit = match (passed.is_endless, permit) {
        (true, _) => shared.stream_permit(context).ok_or(error::STREAMS_GRANT),
        (false, permit) => permit.ok_or(error::CALLS_GRANT),
    };
    let permit = permit.map_err(PassError::Failed)?;
    let connected = tokio::select! {
    connected = shared.peers.connect(node, preface) => connected,
    true = sleep(DOUBT_AFTER).then(|()| has_moved) => Err(Unreached::Gone),
    };
    let stream = connected.map_err(|unreached| match unreached {
        Unreached::Gone => PassError::Gone,
        Unreached::NoWay => PassError::Failed(error::NODE_UNREACHABLE),
    })?;
    // The other node keeps the deadlines, and its connection ends if it does.
    let sent = send_over(
        stream,
        passed.request(context),
        clock::tokio_instant() + bounds.call_life,
        &bounds,
    );
    let mut phases = shared.drain.subscribe();
    let sent = tokio::select! {
        sent = sent => sent,
        () = Drain::reached(&mut phases, Phase::Cutting) => return Err(PassError::Failed(error::SHUT_DOWN)),
    };
    let Response {
        status,
        mut headers,
        mut body,
    } = sent.map_err(|_| PassError::Failed(error::NODE_LOST))?;
    headers.retain(|field| field.known().is_none_or(|name| !HOP_BY_HOP.contains(&name)));
    let (length, share) = (body.remaining(), context.caller.bytes.clone());
    if length == Some(0) {
        return Ok(Response {
            status,
            headers,
            body: ResponseBody::Full(None),
        });
    }
    let last_phase = if passed.is_endless {
        Phase::Stopping
    } else {
        Phase::Cutting
    };
    // Clients take a stream that breaks off for one that they can resume, and wait. The empty line ends half an event.
    let id = passed
        .id
        .filter(|_| is_media(&headers, "text/event-stream"));
    let last_event = move |why: Rejection| {
        let error = mcp::error(Some(id.as_deref()?), -32603, why.message, None);
        Some(Bytes::from([b"\n\n", &event(&error)[..]].concat()))
    };
    let body = ResponseBody::relayed(worker.clone(), length, |out| async move {
        let copying = async {
            while let Some(chunk) = next(&mut body).await {
                let (is_cut, chunk) = (
                    chunk.is_err(),
                    chunk
                        .map(|chunk| share.counted(chunk))
                        .or_else(|cut| last_event(error::NODE_LOST).ok_or(cut)),
                );
                // A client that does not read must not keep the stream between the nodes.
                if timeout(bounds.body_timeout, out.send(chunk.map(Into::into)))
                    .await
                    .is_err()
                    || is_cut
                {
                    break;
                }
            }
        };
        tokio::select! {
            () = copying => {}
            () = out.closed() => {}
            () = Drain::reached(&mut phases, last_phase) => {
                if let Some(last) = last_event(error::SHUT_DOWN).filter(|_| last_phase == Phase::Cutting) {
                    let _ = out.send(Ok(last.into())).await;
                }
            }
        }
        drop(permit);
    });
    Ok(Response {
        status,
        headers,
        body,
    })
}

async fn next(body: &mut HttpBody) -> Option<Result<Bytes, Cut>> {
    let chunk = poll_fn(|cx| body.poll_data(cx)).await?;
    Some(chunk.map_err(|_| Cut))
}

/// Sends a short message of a session to the other nodes too, any of which may have its calls.
pub async fn to_all_nodes(shared: &SharedState, context: &RequestContext, body: &Bytes) {
    if context.connection.via.is_some() || body.len() > daemon_base::budget::UNCOUNTED_BYTES {
        return;
    }
    let others = shared.peers.others().await.into_iter();
    let told = others.map(|node| tell_node(shared, context, node, body, ALL_NODES_WAIT));
    let _ = timeout(ALL_NODES_WAIT, join_all(told)).await;
}

/// Sends such a message to one node, which has `wait` to act on it if it can be reached at once.
pub async fn tell_node(
    shared: &SharedState,
    context: &RequestContext,
    node: NodeId,
    body: &Bytes,
    wait: Duration,
) {
    let passed = Passed {
        verb: &Method::POST,
        path: context.caller.path(),
        body: body.clone(),
        id: None,
        is_endless: false,
        continues_call: true,
    };
    let connecting = shared.peers.try_connect(node, passed.preface(context));
    if let Ok(Ok(stream)) = timeout(ALL_NODES_WAIT, connecting).await {
        let deadline = clock::tokio_instant() + wait;
        let _ = send_over(
            stream,
            passed.request(context),
            deadline,
            &context.view.bounds,
        )
        .await;
    }
}
