//! Changes to checked messages. Each replaces parts that belong to the gateway, and scans the result again.

use super::{
    Body, Bounds, Envelope, Kind, Reason, Refusal, Sender, Value, jsonrpc::read, text::folds_to,
    value::Type,
};
use crate::trace::TraceParent;
use std::borrow::Cow;

/// Replaces the message's id with `id` (raw JSON) and, if there is one, its progress token.
///
/// Without `token` the progress token stays. A notification has no id to replace.
pub fn with_id_and_token(
    message: &Envelope<'_>,
    id: &[u8],
    token: Option<&[u8]>,
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let edits = [
        message.id.map(|old| (old, id)),
        message.progress_token.zip(token),
    ];
    rewritten(message, &edits, bounds, from)
}

/// Replaces `params.progressToken` of `notifications/progress` with `token` (raw JSON).
pub fn with_progress_of(
    message: &Envelope<'_>,
    token: &[u8],
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let edit = message.progress_of().map(|old| (old, token));
    rewritten(message, &[edit], bounds, from)
}

/// Replaces `params.requestId` of `notifications/cancelled` with `id` (raw JSON).
pub fn with_cancelled_id(
    message: &Envelope<'_>,
    id: &[u8],
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let edit = message.cancelled_request_id().map(|old| (old, id));
    rewritten(message, &[edit], bounds, from)
}

/// Replaces `params.protocolVersion` of `initialize`.
pub fn with_initialize_version(
    message: &Envelope<'_>,
    version: &str,
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let version = serde_json::Value::from(version).to_string();
    let edit = message
        .param("protocolVersion")
        .filter(|old| old.kind() == Type::String)
        .map(|old| (old.raw(), version.as_bytes()));
    rewritten(message, &[edit], bounds, from)
}

/// Replaces `params._meta.traceparent`. `None`: there is none.
pub fn with_traceparent(
    message: &Envelope<'_>,
    parent: TraceParent,
    bounds: &Bounds,
) -> Option<Result<Vec<u8>, Refusal>> {
    let (old, new) = (message.traceparent?, format!("\"{parent}\""));
    let edit = Some((old, new.as_bytes()));
    Some(rewritten(message, &[edit], bounds, Sender::Client))
}

/// Empties the lists of roots (directories that the client offers) in a client's answers to the server. `None`: there are
/// none.
pub fn without_roots(message: &Envelope<'_>, bounds: &Bounds) -> Option<Result<Vec<u8>, Refusal>> {
    message.input_responses.or(message.result)?;
    let answers = message.input_responses.map(Value::new);
    let answers = answers.into_iter().flat_map(|answers| answers.members());
    // Some servers ignore the case of keys.
    let edits: Vec<_> = answers
        .map(|(_, answer)| answer)
        .chain(message.result.map(Value::new))
        .flat_map(|answer| answer.members())
        .filter(|(key, list)| folds_to(key.as_bytes(), "roots") && list.raw() != b"[]")
        .map(|(_, list)| Some((list.raw(), &b"[]"[..])))
        .collect();
    (!edits.is_empty()).then(|| rewritten(message, &edits, bounds, Sender::Client))
}

/// Removes the members of `params` that these paths of keys lead to, in every spelling that some parser takes for theirs.
/// `None`: there are none.
pub fn without(
    message: &Envelope<'_>,
    paths: &[&[&str]],
    bounds: &Bounds,
) -> Option<Result<Vec<u8>, Refusal>> {
    let params = message.params?;
    let kept = pruned(Value::new(params), paths)?;
    Some(rewritten(
        message,
        &[Some((params, &kept))],
        bounds,
        Sender::Client,
    ))
}

fn pruned(object: Value<'_>, paths: &[&[&str]]) -> Option<Vec<u8>> {
    let (mut members, mut is_changed) = (Vec::new(), false);
    for (key, value) in object.members() {
        let firsts = paths.iter().filter_map(|path| path.split_first());
        let below = firsts.filter(|(first, _)| folds_to(key.as_bytes(), first));
        let below: Vec<&[&str]> = below.map(|(_, rest)| rest).collect();
        if below.iter().any(|rest| rest.is_empty()) {
            is_changed = true;
            continue;
        }
        let kept = (!below.is_empty()).then(|| pruned(value, &below)).flatten();
        is_changed |= kept.is_some();
        members.push((key, kept.map_or(Cow::Borrowed(value.raw()), Cow::Owned)));
    }
    let written = members.iter().map(|(key, value)| {
        [
            serde_json::Value::from(&**key).to_string().as_bytes(),
            b":",
            value,
        ]
        .concat()
    });
    is_changed.then(|| [b"{", &written.collect::<Vec<_>>().join(&b',')[..], b"}"].concat())
}

/// The members of an object that some parser takes for the one with this key.
pub fn spelled_like<'a>(object: Value<'a>, key: &'a str) -> impl Iterator<Item = Value<'a>> {
    let alike = object
        .members()
        .filter(move |(own, _)| folds_to(own.as_bytes(), key));
    alike.map(|(_, value)| value)
}

/// Makes a batch of these messages in this order.
pub fn batch<'a>(
    messages: impl IntoIterator<Item = &'a Envelope<'a>>,
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let mut out = vec![b'['];
    for message in messages {
        if out.len() > 1 {
            out.push(b',');
        }
        out.extend_from_slice(message.raw);
    }
    out.push(b']');
    read(&out, bounds, from)?;
    Ok(out)
}

fn rewritten(
    message: &Envelope<'_>,
    edits: &[Option<(&[u8], &[u8])>],
    bounds: &Bounds,
    from: Sender,
) -> Result<Vec<u8>, Refusal> {
    let mut edits: Vec<Edit<'_>> = edits
        .iter()
        .flatten()
        .filter_map(|&(old, new)| Edit::replace(message.raw, old, new))
        .collect();
    let out = apply(message.raw, &mut edits);
    match read(&out, bounds, from)? {
        Body::One(after) if kind_without_code(after.kind) == kind_without_code(message.kind) => {}
        _ => return Err(Refusal::new(Reason::Shape, 0)),
    }
    Ok(out)
}

fn kind_without_code(kind: Kind) -> Kind {
    match kind {
        Kind::Error(_) => Kind::Error(0),
        other => other,
    }
}

/// Bytes `start..end` become `new`.
#[derive(Debug)]
pub(super) struct Edit<'a> {
    pub start: usize,
    pub end: usize,
    pub new: &'a [u8],
}

impl<'a> Edit<'a> {
    /// Replaces `old`, a piece of `whole`.
    pub(super) fn replace(whole: &[u8], old: &[u8], new: &'a [u8]) -> Option<Self> {
        let start = offset(whole, old)?;
        Some(Self {
            start,
            end: start + old.len(),
            new,
        })
    }
}

/// Applies edits that do not overlap.
pub(super) fn apply(whole: &[u8], edits: &mut [Edit<'_>]) -> Vec<u8> {
    edits.sort_by_key(|edit| edit.start);
    let grown: usize = edits.iter().map(|edit| edit.new.len()).sum();
    let mut out = Vec::with_capacity(whole.len() + grown);
    let mut kept = 0;
    for edit in edits.iter() {
        out.extend_from_slice(whole.get(kept..edit.start).unwrap_or_default());
        out.extend_from_slice(edit.new);
        kept = edit.end;
    }
    out.extend_from_slice(whole.get(kept..).unwrap_or_default());
    out
}

/// The offset of `piece`, which is borrowed from `whole`. `None` if it is not a part of it.
pub(super) fn offset(whole: &[u8], piece: &[u8]) -> Option<usize> {
    let start = piece.as_ptr().addr().checked_sub(whole.as_ptr().addr())?;
    (start + piece.len() <= whole.len()).then_some(start)
}

/// The offset after the opening bracket of `container`, which is borrowed from `whole`.
pub(super) fn first_inside(whole: &[u8], container: Value<'_>) -> Option<usize> {
    offset(whole, container.raw()).map(|start| start + 1)
}
