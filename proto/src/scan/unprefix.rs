//! Takes the prefix off a request's `params.name` in the buffer in which it arrived. The result needs no second scan: a piece of
//! a string without escapes is gone, so every other part is as it was, at a known place.

use super::{Envelope, Kind, splice::offset};
use std::{borrow::Cow, ops::Range};

/// Most white space around a message that stays in memory with it.
const PADDING_MAX: usize = 256;

/// Where a part is in the edited message.
type Place = Option<Range<usize>>;

/// The edit, and what the first scan has found. It borrows nothing, so that the bytes can be changed.
#[derive(Debug)]
pub struct Unprefixing {
    /// The message in its body, and the prefix in the message.
    message: Range<usize>,
    prefix: Range<usize>,
    method: &'static str,
    id: Place,
    params: Place,
    name: Place,
    arguments: Place,
    meta: Place,
    version: Place,
    capabilities: Place,
    input_responses: Place,
    progress_token: Place,
    traceparent: Place,
    task: bool,
    request_state: bool,
}

impl Unprefixing {
    /// For a call of a tool or prompt that was read from `body`, and is to be named `own`. `None`: it takes more than that, as
    /// with escapes in the name, and the message must be rewritten and scanned again.
    pub fn of(body: &[u8], message: &Envelope<'_>, own: &str) -> Option<Self> {
        let &Envelope {
            raw,
            kind: Kind::Request,
            id,
            method,
            params,
            name: Some(Cow::Borrowed(shown)),
            uri: None,
            arguments,
            meta,
            task,
            request_state,
            meta_version: ref version @ (None | Some(Cow::Borrowed(_))),
            meta_capabilities: _,
            capabilities,
            input_responses,
            progress_token,
            traceparent,
            result: None,
            is_tool_error: false,
            may_go_on: false,
        } = message
        else {
            return None;
        };
        let (start, name) = (offset(body, raw)?, offset(raw, shown.as_bytes())?);
        if body.len() - raw.len() > PADDING_MAX {
            return None;
        }
        let length = shown.strip_suffix(own)?.len();
        let moved = |at: usize| if at > name { at - length } else { at };
        let place = |part: Option<&[u8]>| {
            let start = offset(raw, part?)?;
            Some(moved(start)..moved(start + part?.len()))
        };
        Some(Self {
            message: start..start + raw.len(),
            prefix: name..name + length,
            method: ["tools/call", "prompts/get"]
                .into_iter()
                .find(|known| *known == method)?,
            id: place(id),
            params: place(params),
            name: place(Some(shown.as_bytes())),
            arguments: place(arguments),
            meta: place(meta),
            version: place(version.as_deref().map(str::as_bytes)),
            capabilities: place(capabilities),
            input_responses: place(input_responses),
            progress_token: place(progress_token),
            traceparent: place(traceparent),
            task,
            request_state,
        })
    }

    /// Closes the gap from its shorter side, and returns where the message is in `body` now.
    ///
    /// # Panics
    /// If `body` is shorter than the one that was read.
    pub fn apply(&self, body: &mut [u8]) -> Range<usize> {
        let (Range { start, end }, length) = (self.message.clone(), self.prefix.len());
        let (before, after) = (start + self.prefix.start, start + self.prefix.end);
        if before - start <= end - after {
            body.copy_within(start..before, start + length);
            start + length..end
        } else {
            body.copy_within(after..end, before);
            start..end - length
        }
    }

    /// What a scan of the edited message would return.
    pub fn read<'a>(&self, edited: &'a [u8]) -> Envelope<'a> {
        let part = |place: &Place| edited.get(place.clone()?);
        let text = |place| str::from_utf8(part(place)?).ok().map(Cow::Borrowed);
        Envelope {
            raw: edited,
            kind: Kind::Request,
            id: part(&self.id),
            method: self.method,
            params: part(&self.params),
            name: text(&self.name),
            arguments: part(&self.arguments),
            meta: part(&self.meta),
            task: self.task,
            request_state: self.request_state,
            meta_version: text(&self.version),
            meta_capabilities: self.capabilities.is_some(),
            capabilities: part(&self.capabilities),
            input_responses: part(&self.input_responses),
            progress_token: part(&self.progress_token),
            traceparent: part(&self.traceparent),
            ..Envelope::default()
        }
    }
}
