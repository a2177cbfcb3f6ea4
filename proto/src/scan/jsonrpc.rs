//! JSON-RPC 2.0 messages, read once and strictly (RFC 8259; MCP `basic`; MCP transports, "Sending Messages").
//!
//! Parsers disagree about duplicate keys, escapes in keys, upper and lower case, and more. Whatever two of them could
//! understand differently is refused here, so that every server sees the message that was checked.

use super::{
    Bounds, Sender,
    plain::{Kernel, Plain},
    reader::{Reader, Text},
    reason::Fault,
    routing::{Level, META_CAPABILITIES, META_VERSION, check_key, check_proto},
    simd::Simd,
    value::{Type, Value},
};
pub use super::{
    envelope::{Body, Envelope, Kind},
    reason::{Reason, Refusal, Span},
};
use crate::mcp_names::known_method;
use std::{borrow::Cow, collections::HashSet};

/// Longest id and progress token, in bytes as written.
pub const ID_BYTES_MAX: usize = 256;

/// Reads a whole body.
///
/// Messages from a server may have unknown top-level keys and more kinds of `params`. All other rules are the same for
/// both sides.
pub fn read<'a>(body: &'a [u8], bounds: &Bounds, from: Sender) -> Result<Body<'a>, Refusal> {
    read_by::<Simd>(body, bounds, from)
}

/// Like [`read`], without vector instructions: the reference for its tests and fuzzing. It is slower; the results are
/// equal.
pub fn read_plain<'a>(body: &'a [u8], bounds: &Bounds, from: Sender) -> Result<Body<'a>, Refusal> {
    read_by::<Plain>(body, bounds, from)
}

fn read_by<'a, K: Kernel>(
    body: &'a [u8],
    bounds: &Bounds,
    from: Sender,
) -> Result<Body<'a>, Refusal> {
    // Filled in place: it is large, and moving it would cost time for every message.
    let mut one = Envelope::default();
    match read_body::<K>(body, bounds, from, &mut one) {
        Ok(None) => Ok(Body::One(one)),
        Ok(Some(batch)) => Ok(Body::Batch(batch)),
        Err(fault) => Err(refused(body, fault)),
    }
}

/// Completes a refusal. Bytes that are not UTF-8 are refused for that reason, whatever else is wrong with them; other
/// refusals get the id to repeat in the error.
#[cold]
fn refused(body: &[u8], fault: Fault) -> Refusal {
    let refusal = Refusal::new(fault.reason(), fault.at());
    if refusal.reason == Reason::Bom {
        return refusal;
    }
    if let Err(e) = std::str::from_utf8(body) {
        return Refusal::new(Reason::Encoding, e.valid_up_to());
    }
    // JSON in UTF-16 or UTF-32 that contains only ASCII characters is valid UTF-8 with zero bytes.
    if body.iter().take(4).any(|&b| b == 0) {
        return Refusal::new(Reason::Encoding, 0);
    }
    Refusal {
        id: echo(body),
        ..refusal
    }
}

/// Reads one message, or returns the messages of a batch.
fn read_body<'a, K: Kernel>(
    body: &'a [u8],
    bounds: &Bounds,
    from: Sender,
    one: &mut Envelope<'a>,
) -> Result<Option<Vec<Envelope<'a>>>, Fault> {
    let mut r = Reader::<K>::new(body, bounds)?;
    let mut all = None;
    match r.kind()? {
        Type::Object => message(&mut r, from, one)?,
        Type::Array => all = Some(batch(&mut r, from)?),
        _ => {
            r.value(false)?;
            return Err(Fault::new(Reason::NotAnObject, 0));
        }
    }
    r.finish()?;
    Ok(all)
}

fn batch<'a, K: Kernel>(r: &mut Reader<'a, K>, from: Sender) -> Result<Vec<Envelope<'a>>, Fault> {
    let start = r.at();
    let mut messages = Vec::new();
    let mut ids = HashSet::new();
    r.array(|r| {
        let at = r.at();
        if r.kind()? != Type::Object {
            return Err(Fault::new(Reason::NotAnObject, at));
        }
        let mut read = Envelope::default();
        message(r, from, &mut read)?;
        if read.kind == Kind::Request && !ids.insert(read.id) {
            return Err(Fault::new(Reason::DuplicateId, at));
        }
        messages.push(read);
        Ok(())
    })?;
    if messages.is_empty() {
        return Err(Fault::new(Reason::EmptyBatch, start));
    }
    Ok(messages)
}

/// Facts about the top level that are not part of the envelope.
#[derive(Default)]
struct Top {
    version: bool,
    method: bool,
    id_null: bool,
    params: bool,
    error: Option<i64>,
}

fn message<'a, K: Kernel>(
    r: &mut Reader<'a, K>,
    from: Sender,
    e: &mut Envelope<'a>,
) -> Result<(), Fault> {
    let start = r.at();
    let mut top = Top::default();
    r.object(|r, key| {
        // A key with escapes never equals one of these: `check_key` handles it.
        match key.raw {
            b"jsonrpc" => top.version = r.value(false)? == br#""2.0""#,
            b"id" => match r.kind()? {
                Type::Null => {
                    r.value(false)?;
                    top.id_null = true;
                }
                _ => e.id = Some(id(r)?),
            },
            b"method" => {
                e.method = method(r)?;
                top.method = true;
            }
            b"params" => top.params = params(r, from, e)?,
            b"result" => result(r, from, e)?,
            // Some servers send `null` beside a result.
            b"error" if from == Sender::Server && r.kind()? == Type::Null => drop(r.value(false)?),
            b"error" => top.error = Some(error(r)?),
            _ => {
                check_key(&key, Level::Top)?;
                if from == Sender::Client {
                    return Err(Fault::new(Reason::UnknownKey, key.at));
                }
                r.value(false)?;
            }
        }
        Ok(())
    })?;
    e.raw = r.since(start);
    assemble(&top, from, e).map_err(|reason| Fault::new(reason, start))
}

/// Determines the kind of the message, now that all of its keys are known.
fn assemble(top: &Top, from: Sender, e: &mut Envelope<'_>) -> Result<(), Reason> {
    if !top.version {
        return Err(Reason::Version);
    }
    e.kind = match (top.method, e.result, top.error) {
        (true, None, None) if top.id_null => return Err(Reason::IdType),
        (true, None, None) if e.id.is_some() => Kind::Request,
        (true, None, None) => Kind::Notification,
        (false, Some(_), None) if !top.params => {
            e.id.ok_or(Reason::IdType)?;
            Kind::Result
        }
        (false, None, Some(code)) if !top.params => Kind::Error(code),
        _ => return Err(Reason::Shape),
    };
    if e.method == "tools/call" && from == Sender::Client {
        if e.kind != Kind::Request {
            return Err(Reason::CallWithoutId);
        }
        if e.name.is_none() {
            return Err(Reason::MissingName);
        }
    }
    if e.id.is_none() && top.id_null {
        e.id = Some(b"null");
    }
    Ok(())
}

/// Reads `params`; returns whether there are any.
fn params<'a, K: Kernel>(
    r: &mut Reader<'a, K>,
    from: Sender,
    e: &mut Envelope<'a>,
) -> Result<bool, Fault> {
    let start = r.at();
    match r.kind()? {
        Type::Object => {}
        // Some peers send `null`, and others read it as no parameters.
        Type::Null => {
            r.value(false)?;
            return Ok(false);
        }
        _ => return Err(Fault::new(Reason::ParamsType, start)),
    }
    r.object(|r, key| {
        let decoded;
        let mut meant = key.raw;
        if !Level::Params.has(meant) {
            // No policy is evaluated for messages from servers: their own keys may look like ours.
            match from {
                Sender::Client => check_key(&key, Level::Params)?,
                Sender::Server => check_proto(&key)?,
            }
            decoded = key.meaning();
            meant = &decoded;
        }
        let kind = r.kind()?;
        match (meant, kind) {
            (b"name", Type::String) => e.name = Some(name(r)?),
            (b"uri", Type::String) => e.uri = Some(name(r)?),
            (b"arguments", Type::Object) => e.arguments = Some(r.value(true)?),
            (b"inputResponses", Type::Object) => e.input_responses = Some(r.value(false)?),
            (b"_meta", Type::Object) => {
                let start = r.at();
                meta(r, e)?;
                e.meta = Some(r.since(start));
            }
            (b"task", _) => {
                e.task = kind != Type::Null;
                r.value(false)?;
            }
            (b"requestState", _) => {
                e.request_state = kind != Type::Null;
                r.value(false)?;
            }
            (b"_meta", Type::Null) => e.meta = Some(r.value(false)?),
            (b"arguments", Type::Null) => drop(r.value(false)?),
            (b"name", _) if from == Sender::Client => return Err(misfit(r, Reason::NameType)),
            (b"uri", _) if from == Sender::Client => return Err(misfit(r, Reason::UriType)),
            (b"arguments", _) if from == Sender::Client => {
                return Err(misfit(r, Reason::ArgumentsType));
            }
            (b"_meta", _) if from == Sender::Client => return Err(misfit(r, Reason::MetaType)),
            _ => drop(r.value(false)?),
        }
        Ok(())
    })?;
    e.params = Some(r.since(start));
    Ok(true)
}

fn meta<'a, K: Kernel>(r: &mut Reader<'a, K>, e: &mut Envelope<'a>) -> Result<(), Fault> {
    r.object(|r, key| {
        let decoded;
        let mut meant = key.raw;
        if !Level::Meta.has(meant) {
            check_key(&key, Level::Meta)?;
            decoded = key.meaning();
            meant = &decoded;
        }
        let kind = r.kind()?;
        match (meant, kind) {
            // A pattern would compare these long keys byte by byte.
            (_, Type::String) if meant == META_VERSION => e.meta_version = Some(name(r)?),
            (_, Type::Object) if meant == META_CAPABILITIES => {
                e.capabilities = Some(r.value(false)?);
                e.meta_capabilities = true;
            }
            (_, Type::Null) if meant == b"progressToken" => drop(r.value(false)?),
            _ if meant == b"progressToken" => {
                e.progress_token = Some(id(r).map_err(|fault| match fault.reason() {
                    Reason::IdType => misfit(r, Reason::MetaType),
                    _ => fault,
                })?);
            }
            (b"traceparent", Type::String) => e.traceparent = Some(r.value(false)?),
            _ if meant == META_VERSION || meant == META_CAPABILITIES => {
                return Err(misfit(r, Reason::MetaType));
            }
            _ => drop(r.value(false)?),
        }
        Ok(())
    })
}

fn result<'a, K: Kernel>(
    r: &mut Reader<'a, K>,
    from: Sender,
    e: &mut Envelope<'a>,
) -> Result<(), Fault> {
    let start = r.at();
    if r.kind()? == Type::Object {
        // The result of a tool may contain any key at deeper levels, but not at the protocol's own level.
        r.object(|r, key| {
            check_proto(&key)?;
            let value = match (key.raw, from) {
                (b"tools", Sender::Server) => r.tools()?,
                _ => r.value(from == Sender::Server)?,
            };
            match &*key.meaning() {
                b"isError" => e.is_tool_error = value == b"true",
                b"resultType" => e.may_go_on |= value != br#""complete""#,
                b"task" | b"taskId" => e.may_go_on = true,
                _ => {}
            }
            Ok(())
        })?;
    } else if from == Sender::Client {
        return Err(misfit(r, Reason::ResultType));
    } else {
        r.value(false)?;
    }
    e.result = Some(r.since(start));
    Ok(())
}

fn error<K: Kernel>(r: &mut Reader<'_, K>) -> Result<i64, Fault> {
    let start = r.at();
    if r.kind()? != Type::Object {
        return Err(misfit(r, Reason::ErrorType));
    }
    let mut code = None;
    r.object(|r, key| {
        check_proto(&key)?;
        let raw = r.value(true)?;
        if *key.meaning() == *b"code" {
            code = std::str::from_utf8(raw).ok().and_then(|t| t.parse().ok());
        }
        Ok(())
    })?;
    code.ok_or(Fault::new(Reason::ErrorType, start))
}

/// A string or integer of bounded length, as written.
#[inline(always)]
fn id<'a, K: Kernel>(r: &mut Reader<'a, K>) -> Result<&'a [u8], Fault> {
    let start = r.at();
    let fits = match r.kind()? {
        Type::String => {
            r.string()?;
            true
        }
        Type::Number => r.number()?,
        _ => false,
    };
    let raw = r.since(start);
    if !fits {
        return Err(Fault::new(Reason::IdType, start));
    }
    if raw.len() > ID_BYTES_MAX {
        return Err(Fault::new(Reason::IdTooLong, start));
    }
    Ok(raw)
}

fn method<'a, K: Kernel>(r: &mut Reader<'a, K>) -> Result<&'a str, Fault> {
    if r.kind()? != Type::String {
        return Err(misfit(r, Reason::MethodType));
    }
    let at = r.at();
    let text = r.string()?;
    // The commonest method needs no decoding.
    if text.raw == b"tools/call" {
        return Ok("tools/call");
    }
    match decoded_name(&text)? {
        Cow::Borrowed(method) => Ok(method),
        // A method with escapes (`tools\/call`) is accepted if the specification has it: its meaning is then certain.
        Cow::Owned(method) => known_method(&method).ok_or(Fault::new(Reason::EscapedMethod, at)),
    }
}

fn name<'a, K: Kernel>(r: &mut Reader<'a, K>) -> Result<Cow<'a, str>, Fault> {
    decoded_name(&r.string()?)
}

/// A string with a name. Some servers would end it at U+0000.
#[inline(always)]
fn decoded_name<'a>(text: &Text<'a>) -> Result<Cow<'a, str>, Fault> {
    let decoded = text.decoded()?;
    if text.escaped && decoded.contains('\0') {
        return Err(Fault::new(Reason::NulName, text.at));
    }
    Ok(decoded)
}

fn misfit<K: Kernel>(r: &Reader<'_, K>, reason: Reason) -> Fault {
    Fault::new(reason, r.at())
}

/// The id of a refused single message, if there is exactly one at the top level and it is well-formed. Clients often
/// write it last, so the search continues after the position of the refusal, with the reader that does not need valid
/// bytes.
fn echo(body: &[u8]) -> Option<Span> {
    let mut found = None;
    for (key, value) in Value::new(body).members() {
        if key == "id" && found.replace(value.raw()).is_some() {
            return None;
        }
    }
    let raw = found?;
    let mut r = Reader::<Plain>::new(raw, &Bounds::default()).ok()?;
    id(&mut r).ok()?;
    r.finish().ok()?;
    let start = super::splice::offset(body, raw)?;
    let end = start + raw.len();
    // At the very end of the body, the number may be incomplete.
    (end < body.len()).then_some(Span { start, end })
}
