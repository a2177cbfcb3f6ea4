//! Stage 2: the body, read once, bounded in size, time and memory, and strictly.

use super::{
    context::RequestContext,
    error::{self, LocalReply},
    headers,
    state::SharedState,
};
use bytes::{Bytes, BytesMut};
use daemon_base::{
    bounds::Bounds,
    budget::{BudgetExceeded, HeldBytes, UNCOUNTED_BYTES},
    clock,
    heap::rarely,
    metrics::Stage,
    turns,
};
use http_body::Body as HttpBody;
use http_body_util::BodyExt;
use proto::scan::{Body, Envelope, Sender};
use std::{
    future::{Future, poll_fn},
    pin::pin,
    task::Poll,
};

/// A body, and the count of its memory. They are apart so that the body can still be edited where it is.
pub type Received = (Bytes, HeldBytes);

/// Checks the headers of a POST and reads its whole body. If that took time, the request is decided about as of now.
pub async fn body<B>(context: &mut RequestContext, incoming: B) -> Result<Received, LocalReply>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    headers::check(&context.headers)?;
    headers::check_media(&context.headers)?;
    let is_queued = context.caller.calls.grant.in_use() > turns::CALLS_UNQUEUED;
    if is_queued {
        let _ = turns::take(&context.caller.grant.id, 0).await;
    }
    let (body, waited) = whole(incoming, context).await?;
    if waited || is_queued {
        context.set_now(clock::now());
    }
    Ok(body)
}

/// Reads a body strictly; the message borrows from it.
pub fn read<'b>(
    shared: &SharedState,
    context: &mut RequestContext,
    body: &'b Bytes,
) -> Result<Body<'b>, LocalReply> {
    let read = proto::scan::read(body, &context.view.bounds.scan(), Sender::Client);
    let (began_ns, read_ns) = (context.read_ns, clock::boot_ns());
    context.read_ns = read_ns;
    shared
        .metrics
        .stage(Stage::Scan, read_ns.saturating_sub(began_ns));
    read.map_err(|refusal| {
        shared.metrics.refused(refusal.reason.label());
        let id = refusal.id.and_then(|span| body.get(span.start..span.end));
        LocalReply::unreadable(&refusal, id)
    })
}

/// The same where a batch is not expected.
pub fn read_one<'b>(
    shared: &SharedState,
    context: &mut RequestContext,
    body: &'b Bytes,
) -> Result<Envelope<'b>, LocalReply> {
    match read(shared, context, body)? {
        Body::One(message) => Ok(message),
        Body::Batch(_) => Err(error::BATCH_VERSION.reply(None)),
    }
}

/// The whole body, and whether it had to be waited for.
async fn whole<B>(mut incoming: B, context: &RequestContext) -> Result<(Received, bool), LocalReply>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let bounds = &context.view.bounds;
    let announced = incoming.size_hint().lower();
    if announced > bounds.body_bytes as u64 {
        return Err(too_large(bounds));
    }
    // Without a permit nothing is held: only a short body that came with its head is read, so that its sender gets an
    // answer that it understands.
    let rejected = || error::CALLS_GRANT.reply(None).closing();
    let has_permit = context.permit.is_some();
    if !has_permit && announced > UNCOUNTED_BYTES as u64 {
        return Err(rejected());
    }
    let held = context.caller.bytes.hold();
    let mut reading = pin!(collect(
        &mut incoming,
        announced as usize,
        held,
        bounds,
        &context.caller.grant.id
    ));
    // No timer is set for a body that came with its head.
    if let Poll::Ready(read) = poll_fn(|cx| Poll::Ready(reading.as_mut().poll(cx))).await {
        return Ok((read?, false));
    }
    if !has_permit {
        return Err(rejected());
    }
    match tokio::time::timeout(bounds.body_timeout, reading).await {
        Ok(read) => Ok((read?, true)),
        Err(_) => Err(error::BODY_TIMEOUT.reply(None)),
    }
}

async fn collect<B>(
    incoming: &mut B,
    announced: usize,
    mut held: HeldBytes,
    bounds: &Bounds,
    grant: &proto_ledger::id::GrantId,
) -> Result<Received, LocalReply>
where
    B: HttpBody<Data = Bytes> + Unpin,
{
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    let mut place = None;
    while let Some(frame) = incoming.frame().await {
        let frame = frame.map_err(|_| error::BODY_CUT.reply(None))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        let length = first.len() + rest.len() + data.len();
        if length > bounds.body_bytes {
            return Err(too_large(bounds));
        }
        if first.is_empty() && rest.is_empty() {
            if held.set(length, bounds).is_err() {
                rarely(|| held.wait_behind_replies(length, bounds))
                    .await
                    .map_err(too_much)?;
            }
            first = data;
            continue;
        }
        // Room for what is announced, but never for much more than has come.
        let room = announced.min(16 * length).max(length);
        let bytes = room.max(rest.capacity());
        if held.set(bytes, bounds).is_err() {
            rarely(|| held.wait_behind_replies(bytes, bounds))
                .await
                .map_err(too_much)?;
        }
        if rest.is_empty() {
            rest.reserve(room);
            rest.extend_from_slice(&first);
            first = Bytes::new();
        }
        rest.extend_from_slice(&data);
        // The runtime would let a fast sender go on for megabytes, while the calls of others wait.
        if length > UNCOUNTED_BYTES && !incoming.is_end_stream() {
            let place = *place.get_or_insert_with(turns::Place::last);
            let turn = turns::take_at(place, grant, data.len());
            drop(data);
            let _ = turn.await;
        }
    }
    Ok(match rest.is_empty() {
        true => (first, held),
        false => (rest.freeze(), held),
    })
}

#[cold]
fn too_much(exceeded: BudgetExceeded) -> LocalReply {
    match exceeded {
        BudgetExceeded::Grant => error::BUFFERS_GRANT.reply(None),
        BudgetExceeded::Process => error::BUFFERS.reply(None),
    }
}

#[cold]
fn too_large(bounds: &Bounds) -> LocalReply {
    let max = bounds.body_bytes;
    let message = format!("The body is over {max} bytes (bounds.body_bytes)");
    error::BODY_BYTES.explain(None, &message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use daemon_base::budget::ByteBudget;
    use futures_util::{FutureExt, StreamExt, stream};
    use std::{cell::Cell, convert::Infallible};

    #[tokio::test]
    async fn a_large_body_is_read_in_turns() {
        let reads = Cell::new(0);
        let frames = stream::iter(0..16).map(|_| {
            reads.set(reads.get() + 1);
            Ok::<_, Infallible>(hyper::body::Frame::data(Bytes::from(vec![b' '; 64 << 10])))
        });
        let mut body = http_body_util::StreamBody::new(frames);
        let grant = proto_ledger::id::GrantId::new("agent");
        let share = ByteBudget::default().share(&grant);
        let bounds = Bounds::default();
        let mut reading = pin!(collect(&mut body, 1 << 20, share.hold(), &bounds, &grant));
        assert!(reading.as_mut().now_or_never().is_none());
        assert_eq!(reads.get(), 2);
        assert_eq!(
            reading.await.ok().map(|(body, _)| body.len()),
            Some(1 << 20)
        );
    }

    #[tokio::test]
    async fn the_large_bodies_of_a_grant_are_completed_one_after_the_other() {
        let reads = std::cell::RefCell::new(Vec::new());
        let grant = proto_ledger::id::GrantId::new("agent");
        let (share, bounds) = (ByteBudget::default().share(&grant), Bounds::default());
        let read = async |name: char| {
            let frames = stream::iter(0..5).map(|_| {
                reads.borrow_mut().push(name);
                Ok::<_, Infallible>(hyper::body::Frame::data(Bytes::from(vec![b' '; 64 << 10])))
            });
            let mut body = http_body_util::StreamBody::new(frames);
            assert!(
                collect(&mut body, 5 << 16, share.hold(), &bounds, &grant)
                    .await
                    .is_ok()
            );
        };
        futures_util::future::join(read('a'), read('b')).await;
        assert_eq!(String::from_iter(reads.take()), "aabbaaabbb");
    }
}
