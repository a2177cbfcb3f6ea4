//! Stage 6: the reply, streamed through; held whole only where a list must be filtered or a session begins.

use super::{
    body::{JsonBody, ResponseBody, respond},
    error::{self, Rejection},
    exchange::{Exchange, ExchangeKind, Terms, unless_abandoned},
    headers, inspect, stream, unconnected,
};
use crate::{
    bounds::Bounds,
    budget::HeldBytes,
    http_io::Response,
    upstream::{self, Body, ErrorKind, decode::Decoder, http::credentials, messages::is_media},
};
use bytes::Bytes;
use http::StatusCode;
use proto::{
    http1::{FieldName, Fields},
    mcp,
};
use std::{future::poll_fn, pin::pin};

pub async fn relay(reply: upstream::Reply, mut exchange: Exchange) -> Response<ResponseBody> {
    let Response {
        status,
        headers: theirs,
        mut body,
    } = reply;
    exchange.recorder.status(status.as_u16(), status.as_u16());
    let refuses_credentials = match status {
        StatusCode::UNAUTHORIZED | StatusCode::PROXY_AUTHENTICATION_REQUIRED => true,
        // With a message and without a challenge it is about the call, not about who sends it.
        StatusCode::FORBIDDEN => {
            theirs.contains(FieldName::WwwAuthenticate) || !is_media(&theirs, "application/json")
        }
        _ => false,
    };
    // A body that passes as it comes settles once it has shown that it answers this request.
    if refuses_credentials
        || body.is_assembled()
        || body.is_end()
        || theirs.contains(FieldName::ContentEncoding)
    {
        exchange.settle_by_status();
    }
    if refuses_credentials {
        let server = exchange.terms.caller.upstream.as_ref();
        let row = match server.map(|(server, _)| credentials::kind(server)) {
            Some(ErrorKind::OAuth) => error::OAUTH,
            _ => error::CREDENTIALS,
        };
        return reject(exchange, row);
    }
    let terms = &exchange.terms;
    if matches!(terms.kind, ExchangeKind::Other) && status.is_success() && !body.is_end() {
        // Nobody waits for a body here, and it may be a surplus reply to another request.
        body.close();
        exchange.recorder.status(202, status.as_u16());
        exchange.finish(Bytes::new());
        return response(
            StatusCode::ACCEPTED,
            Fields::default(),
            ResponseBody::Full(None),
        );
    }
    let events = is_media(&theirs, "text/event-stream");
    let filters = exchange.awaited().filters();
    let inspected = match status.is_success() {
        true => {
            exchange.recorder.holds()
                || filters
                || terms.declares.is_some()
                || terms.session_id.is_some()
        }
        // A list is a list under any status.
        false => matches!(terms.kind, ExchangeKind::List) && filters,
    };
    let decoder = match Decoder::of(&theirs) {
        Ok(decoder) => decoder,
        Err(_) if !inspected && !events => None,
        Err(encoding) => {
            let detail = format!("reply in an encoding that was not requested: {encoding}");
            return refuse(exchange, &detail);
        }
    };
    let is_stream = events && status.is_success();
    let mut head = headers::down(&theirs, is_stream);
    if let Some(id) = &terms.session_id {
        head.insert(FieldName::McpSessionId, id);
    }
    if is_stream {
        head.insert(FieldName::XAccelBuffering, "no");
        head.insert(FieldName::CacheControl, "no-cache");
        let phases = terms.shared.drain.subscribe();
        let out = ResponseBody::relayed(phases, None, |out| {
            stream::run(body, decoder, exchange, out)
        });
        return response(status, head, out);
    }
    if body.is_end() {
        // HTTP would not read a body that was announced to be empty.
        exchange.finish(Bytes::new());
        return response(status, head, ResponseBody::full(Bytes::new()));
    }
    if decoder.is_some() || inspected && terms.kind.is_read_whole() {
        return Box::pin(hold(status, head, body, decoder, exchange)).await;
    }
    match JsonBody::begin(body, exchange).await {
        Ok(body) => response(status, head, body),
        Err((exchange, detail)) => refuse(exchange, &detail),
    }
}

/// Holds a JSON reply whole, checks it, and only then lets it go.
async fn hold(
    status: StatusCode,
    mut head: Fields,
    mut body: Body,
    decoder: Option<Decoder>,
    mut exchange: Exchange,
) -> Response<ResponseBody> {
    let deadline = tokio::time::Instant::from_std(exchange.terms.deadline);
    let held = exchange.terms.caller.bytes.hold();
    let bounds = exchange.terms.shared.bounds();
    let (left, after) = (exchange.terms.left.clone(), exchange.terms.after_client());
    let collected = {
        let collecting = collect(&mut body, decoder, held, &bounds);
        let mut collecting = pin!(tokio::time::timeout_at(deadline, collecting));
        let Terms {
            cut,
            shared,
            caller,
            ..
        } = &mut *exchange.terms;
        let collecting = poll_fn(|cx| cut.unless_cut(cx, shared, caller, collecting.as_mut()));
        unless_abandoned(&left, after, pin!(collecting)).await
    };
    let bytes = match collected {
        Some(Some(Ok(Ok(bytes)))) => bytes,
        Some(Some(Ok(Err(detail)))) => return refuse(exchange, &detail),
        Some(None) => {
            let reply = exchange.cut();
            return respond(exchange.reject(reply));
        }
        Some(Some(Err(_))) => {
            exchange.time_out();
            return reject(exchange, error::TIMEOUT);
        }
        None => {
            exchange.end_abandoned();
            return respond(error::CLIENT_LEFT.reply(None));
        }
    };
    if bytes.is_empty() {
        exchange.finish(Bytes::new());
        return response(status, head, ResponseBody::full(Bytes::new()));
    }
    let bytes = match inspect::message(&bytes, &mut exchange) {
        Ok(Some(changed)) => changed,
        Ok(None) => bytes,
        Err(_) if !status.is_success() => {
            // The status is what matters; the body with it may be anything.
            body.close();
            exchange.recorder.failed(error::REPLY.label, "complete");
            head.insert(FieldName::ContentType, "application/json");
            let id = exchange.terms.id.as_deref();
            mcp::error(id, -32603, error::REPLY.message, None).into()
        }
        Err(detail) => {
            body.close();
            return refuse(exchange, &detail);
        }
    };
    head.remove(FieldName::ContentEncoding);
    response(status, head, ResponseBody::full(exchange.finish(bytes)))
}

async fn collect(
    body: &mut Body,
    mut decoder: Option<Decoder>,
    mut held: HeldBytes,
    bounds: &Bounds,
) -> Result<Bytes, String> {
    let max = bounds.reply_bytes;
    let mut whole = Vec::new();
    while let Some(chunk) = poll_fn(|cx| body.poll_data(cx)).await {
        let chunk = chunk.map_err(|error| error.detail)?;
        match &mut decoder {
            Some(decoder) => decoder.push(&chunk, max - whole.len(), &mut whole)?,
            None => whole.extend_from_slice(&chunk),
        }
        if whole.len() > max {
            return Err(format!("reply over {max} bytes (bounds.reply_bytes)"));
        }
        held.set(whole.capacity(), bounds)
            .map_err(|exceeded| format!("no memory for the reply: {exceeded:?} budget exceeded"))?;
    }
    if let Some(decoder) = decoder {
        decoder.finish(&mut whole)?;
    }
    Ok(held.with(whole.into()))
}

fn reject(exchange: Exchange, row: Rejection) -> Response<ResponseBody> {
    let reply = row.reply(exchange.terms.id.as_deref());
    let reply = unconnected::blame(&exchange.terms.caller, reply);
    respond(exchange.reject(reply))
}

/// The server's reply cannot be checked: it is not passed on.
fn refuse(exchange: Exchange, detail: &str) -> Response<ResponseBody> {
    let (request, server) = (exchange.recorder.request(), &exchange.terms.caller.server);
    tracing::warn!(%request, %server, detail, "a server's reply was refused");
    exchange.recorder.explain(error::REPLY.label, detail);
    reject(exchange, error::REPLY)
}

fn response(status: StatusCode, headers: Fields, body: ResponseBody) -> Response<ResponseBody> {
    Response {
        status,
        headers,
        body,
    }
}
