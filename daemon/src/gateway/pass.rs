//! Passes a request on to another node, which identifies, decides, charges and records it as if its client had come there.

use super::{
    body::ResponseBody,
    context::RequestContext,
    error::{self, Rejection},
    headers,
    state::{Cut, SharedState},
};
use crate::{
    drain::{Drain, Phase},
    http_client::{HttpBody, send_over},
    peers::{Preface, Unreached},
    permit::Permit,
    upstream::messages::{event, is_media},
};
use bytes::Bytes;
use futures_util::{FutureExt, future::join_all};
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::Full;
use proto::{id::NodeId, mcp};
use std::{future::poll_fn, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How often a request is passed on at most. The second time is for a first node whose knowledge was old.
const HOPS_MAX: u8 = 2;
/// After this long without a reply of a node, the ledger is asked whether it still has the session.
const DOUBT_AFTER: Duration = Duration::from_millis(500);
/// How long a message for all nodes waits for the slowest.
const ALL_NODES_WAIT: Duration = Duration::from_secs(1);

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
            client: context.connection.peer,
            hops: context
                .connection
                .via
                .map_or(1, |via| via.hops.saturating_add(1)),
            continues_call: self.continues_call,
        }
    }

    fn request(&self, context: &RequestContext) -> Request<Full<Bytes>> {
        let mut request = Request::new(Full::new(self.body.clone()));
        *request.method_mut() = self.verb.clone();
        *request.uri_mut() = self.path.parse().unwrap_or_default();
        *request.headers_mut() = headers::between_nodes(&context.headers);
        if context.caller.is_member
            && let Ok(server) = HeaderValue::from_str(&context.caller.server)
        {
            request.headers_mut().insert(&headers::MEMBER, server);
        }
        request
    }
}

/// `permit` is that of the grant. `has_moved` tells whether what the node had is elsewhere now.
pub async fn to_node(
    shared: &SharedState,
    context: &RequestContext,
    permit: Option<Permit>,
    node: NodeId,
    passed: Passed<'_>,
    has_moved: impl Future<Output = bool>,
) -> Result<Response<ResponseBody>, PassError> {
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
        Instant::now() + bounds.call_life,
        &bounds,
    )
    .await;
    let (mut head, mut body) = sent
        .map_err(|_| PassError::Failed(error::NODE_LOST))?
        .into_parts();
    for name in [header::CONNECTION, header::TRANSFER_ENCODING, header::DATE] {
        head.headers.remove(name);
    }
    if body.is_end() {
        return Ok(Response::from_parts(head, ResponseBody::Full(None)));
    }
    let ((out, relayed), share) = (ResponseBody::events(), context.caller.bytes.clone());
    let (mut phases, last_phase) = (
        shared.drain.subscribe(),
        if passed.is_endless {
            Phase::Stopping
        } else {
            Phase::Ended
        },
    );
    // Clients take a stream that breaks off for one that they can resume, and wait. The empty line ends half an event.
    let id = passed
        .id
        .filter(|_| is_media(&head.headers, "text/event-stream"));
    let last_event = move |cut| {
        let error = mcp::error(
            Some(id.as_deref().ok_or(cut)?),
            -32603,
            error::NODE_LOST.message,
            None,
        );
        Ok([b"\n\n", &event(&error)[..]].concat().into())
    };
    tokio::task::spawn_local(async move {
        let copying = async {
            while let Some(chunk) = next(&mut body).await {
                let (is_cut, chunk) = (
                    chunk.is_err(),
                    chunk.map(|chunk| share.counted(chunk)).or_else(&last_event),
                );
                // A client that does not read must not keep the stream between the nodes.
                if timeout(bounds.body_timeout, out.send(chunk)).await.is_err() || is_cut {
                    break;
                }
            }
        };
        tokio::select! {
            () = copying => {}
            () = out.closed() => {}
            () = Drain::reached(&mut phases, last_phase) => {}
        }
        drop(permit);
    });
    Ok(Response::from_parts(head, relayed))
}

async fn next(body: &mut HttpBody) -> Option<Result<Bytes, Cut>> {
    let chunk = poll_fn(|cx| body.poll_data(cx)).await?;
    Some(chunk.map_err(|_| Cut))
}

/// Sends a short message of a session to the other nodes too, any of which may have its calls.
pub async fn to_all_nodes(shared: &SharedState, context: &RequestContext, body: &Bytes) {
    if context.connection.via.is_some() || body.len() > crate::budget::UNCOUNTED_BYTES {
        return;
    }
    let passed = Passed {
        verb: &Method::POST,
        path: context.caller.path(),
        body: body.clone(),
        id: None,
        is_endless: false,
        continues_call: true,
    };
    let deadline = Instant::now() + ALL_NODES_WAIT;
    let send = async |node| {
        let stream = shared
            .peers
            .try_connect(node, passed.preface(context))
            .await
            .ok()?;
        send_over(
            stream,
            passed.request(context),
            deadline,
            &context.view.bounds,
        )
        .await
        .ok()
    };
    let _ = timeout(
        ALL_NODES_WAIT,
        join_all(shared.peers.others().await.into_iter().map(send)),
    )
    .await;
}
