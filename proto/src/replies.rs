//! The one reader of what servers send to clients, on every way in.
//!
//! The daemon makes a [`Reader`] for the body of each reply and pushes the body into it, piece by piece. [`Awaited`] tells the
//! reader what the request was. Each push returns a [`Reading`]: the bytes that may go to the client now, and the facts that
//! the daemon must act on before it sends them, such as the outcome that settles the charges.
//!
//! ```text
//! piece ─► Reader ─┬─ json ───┬─► message ─► Reading
//!                  └─ events ─┘
//! ```
//!
//! `json` and `events` only find where a message begins and ends. Whatever is decided about a
//! message, or changed in it, is in `message`. The lines of a command arrive here as JSON or events
//! too. JSON is held back only until its id is seen, unless [`Awaited::buffering`] says that
//! something needs the whole message. If the request has [`ReplyRules`], `message` has `lists` edit
//! definitions, and lets `screen` mask and cut whatever is about to pass. Last of all, the
//! [`Reader`] takes the server's own credentials out of the bytes that pass.
#![warn(clippy::wildcard_enum_match_arm)]

mod conclusion;
mod events;
mod json;
mod lists;
mod meaning;
mod message;
mod occurrences;
mod rules;
mod scans;
mod screen;
mod size;
mod skills;
mod suggestions;
#[cfg(test)]
mod tests;

pub use conclusion::{Conclusion, result_label};
pub use events::{EVENTS_AT_ONCE_MAX, SPEAKS_SSE};
pub use meaning::{
    LossFound, busy_reason, id_fingerprint, is_same_id, outcome_of, outcome_of_status, restarted,
};
pub use occurrences::{events_in, has_cursor, with_events, withheld_event};
pub use rules::{
    AcceptedDefinitions, EventRules, Findings, MildestRatings, NamedPages, ReplyRules, ResponseKind,
};
pub use scans::ReplyScans;
pub use screen::withheld;

use crate::{
    generation::Generation,
    mask::{Credentials, DataKind, Quoting},
    mcp::{Era, merged::Naming},
    policy::Policy,
    scan::{
        self, Kind,
        reply::Sequel,
        sse::{self, EventSplitter},
    },
};
use bytes::Bytes;
use json::JsonReader;
use proto_ledger::limit::Outcome;

/// Why a reply is refused whose server has answered once too often: it may be for another grant.
pub const ANOTHER: &str = "it answers another request";

/// A reply has the id of another request than the awaited one.
struct ForAnother;

impl From<ForAnother> for String {
    fn from(_: ForAnother) -> Self {
        ANOTHER.to_owned()
    }
}
/// The ids that servers give the errors of their transport, before they have read the request's.
const TRANSPORT_IDS: [&[u8]; 3] = [br#""server-error""#, br#""""#, b"-1"];

/// What a server was asked for, as far as that changes how its messages are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    Initialize,
    ToolList,
    /// A session's own stream. A resumed list arrives there without its request, and is known by its shape.
    Stream,
    Other,
    /// `tasks/get` or `tasks/cancel`, whose result may say how the task has ended.
    TaskState,
}

/// The reply that is waited for.
#[derive(Clone, Copy, Debug)]
pub struct Awaited<'a> {
    pub request: RequestKind,
    /// The client's id of the request, JSON text.
    pub id: Option<&'a [u8]>,
    /// The client's era.
    pub era: Era,
    /// Without a policy, lists show nothing.
    pub policy: Option<&'a Policy>,
    /// `None`: nothing is masked, cut, pinned or overridden.
    pub rules: Option<&'a ReplyRules>,
    /// What the client must not read, under any rules.
    pub credentials: Credentials<'a>,
    /// The HTTP status of the reply.
    pub status: u16,
    /// The server may know requests by [tagged ids](crate::tagged_id).
    pub has_tags: bool,
    /// The tag that this request was sent with.
    pub tag: Option<u32>,
    /// The daemon needs [`Reading::sequel`].
    pub notes_sequel: bool,
    /// The daemon needs [`Reading::tools`].
    pub notes_tools: bool,
    /// The daemon needs [`Reading::question`].
    pub takes_question: bool,
    /// The client is Legacy and the server Modern.
    pub is_translated: bool,
    /// Set at an endpoint for several servers.
    pub naming: Option<Naming<'a>>,
    /// Set if the client may have ids from an earlier session of the server.
    pub generation: Option<Generation>,
    /// It is the session's own stream, and not that of a resumed call.
    pub is_own_stream: bool,
    pub bounds: &'a scan::Bounds,
    /// The most bytes that are held of one message.
    pub bytes_max: usize,
}

impl<'a> Awaited<'a> {
    /// For a response with the id 1 that has come over no connection.
    pub fn of_result(
        policy: &'a Policy,
        rules: &'a ReplyRules,
        bounds: &'a scan::Bounds,
        bytes_max: usize,
    ) -> Self {
        Self {
            request: RequestKind::Other,
            id: Some(b"1"),
            era: Era::Legacy,
            policy: Some(policy),
            rules: Some(rules),
            credentials: Credentials::default(),
            status: 200,
            has_tags: false,
            tag: None,
            notes_sequel: false,
            notes_tools: false,
            takes_question: false,
            is_translated: false,
            naming: None,
            generation: None,
            is_own_stream: false,
            bounds,
            bytes_max,
        }
    }
}

/// How much of a JSON reply is held before any of it passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Buffering {
    /// Everything up to its id.
    UntilId,
    /// A reply that may have to be edited, unless it is too long to be a question or a task.
    IfShort,
    /// All of it. A reply that is too long for that is refused.
    Whole,
}

/// What one piece of a reply has yielded.
#[derive(Debug, Default)]
pub struct Reading {
    /// What the client may receive now.
    pub passed: Bytes,
    /// Why the reply must end after these bytes.
    pub refusal: Option<String>,
    /// The JSON is known to answer this request, so its HTTP status counts for the charges.
    pub is_attributed: bool,
    /// The awaited response has come, with this meaning for the charges.
    pub answer: Option<(Outcome, Kind)>,
    /// What that response leaves open.
    pub sequel: Option<Sequel>,
    /// The end of a call that an earlier request began.
    pub conclusion: Option<Box<Conclusion>>,
    /// That response, if it asks for input. It is not among the bytes that pass.
    pub question: Option<Vec<u8>>,
    /// The result of `tools/list`, before the policy has removed anything.
    pub tools: Option<Vec<u8>>,
    /// The resources that a result links to, at an endpoint for several servers.
    pub links: Vec<String>,
    pub has_progress: bool,
    /// The bytes that pass have an event of the Events extension.
    pub has_occurrence: bool,
    /// How many questions for the user the server has asked, less those that it has withdrawn.
    pub questions_opened: i32,
    /// A Legacy client has got an event id, with which it can request the rest of the stream.
    pub is_resumable: bool,
    /// How many events were read.
    pub events: usize,
    /// How many tools were left out of a list, because they cannot be read strictly.
    pub left_out: usize,
    /// `None`: the rules have found nothing.
    pub findings: Option<Box<Findings>>,
}

impl Reading {
    fn findings(&mut self) -> &mut Findings {
        self.findings.get_or_insert_default()
    }
}

/// Reads the body of one reply.
#[derive(Debug)]
pub struct Reader {
    framing: Framing,
    /// The end of the last piece of JSON, if it may be the beginning of a credential.
    unsettled: Vec<u8>,
    /// Whether what has passed of the JSON ends inside a string.
    quoting: Quoting,
}

#[derive(Debug)]
enum Framing {
    Json(JsonReader),
    Events(EventSplitter),
}

impl Reader {
    pub fn json(buffering: Buffering) -> Self {
        Self {
            framing: Framing::Json(JsonReader::NotBegun(buffering)),
            unsettled: Vec::new(),
            quoting: Quoting::Outside,
        }
    }

    pub fn events(awaited: &Awaited<'_>) -> Self {
        Self {
            framing: Framing::Events(EventSplitter::new(awaited.bytes_max)),
            unsettled: Vec::new(),
            quoting: Quoting::Outside,
        }
    }

    /// Reads the next piece. After a [`Reading::refusal`] the reader must not be used again.
    #[inline]
    pub fn push(&mut self, piece: Bytes, is_last: bool, awaited: &Awaited<'_>) -> Reading {
        let mut reading = Reading::default();
        let read = match &mut self.framing {
            Framing::Json(json) => json.push(piece, is_last, awaited, &mut reading),
            Framing::Events(splitter) => events::push(splitter, &piece, awaited, &mut reading),
        };
        reading.refusal = read.err();
        if !awaited.credentials.is_empty() {
            self.hide_credentials(is_last, awaited, &mut reading);
        }
        reading
    }

    /// This follows the masks, so that one with the action `deny` still finds a credential.
    #[inline(never)]
    fn hide_credentials(&mut self, is_last: bool, awaited: &Awaited<'_>, reading: &mut Reading) {
        if !self.unsettled.is_empty() {
            self.unsettled.extend_from_slice(&reading.passed);
            reading.passed = std::mem::take(&mut self.unsettled).into();
        }
        let quoting = std::mem::take(&mut self.quoting);
        // Events pass only when they are whole.
        if !is_last && matches!(&self.framing, Framing::Json(json) if !json.has_ended()) {
            let settled = awaited.credentials.settled_bytes(&reading.passed);
            self.unsettled = reading.passed.split_off(settled).into();
            self.quoting = awaited.credentials.quoting_after(quoting, &reading.passed);
        }
        let findings = &mut reading.findings;
        if let Some(masked) = without_credentials(&reading.passed, quoting, awaited, findings) {
            reading.passed = masked.into();
        }
        // The questions for a Legacy client come through here again, one by one.
        if let Some(question) = reading.question.as_mut().filter(|_| !awaited.is_translated)
            && let Some(masked) = without_credentials(question, Quoting::Outside, awaited, findings)
        {
            *question = masked;
        }
    }

    /// How many bytes the reader holds back, for the budget of memory.
    #[inline]
    pub fn withheld_bytes(&self) -> usize {
        match &self.framing {
            Framing::Json(json) => json.withheld_bytes(),
            Framing::Events(splitter) => splitter.rest().len(),
        }
    }

    /// A message in the form that this reply has, to take the place of a [`Reading::question`].
    pub fn framed(&self, message: Vec<u8>) -> Vec<u8> {
        match self.framing {
            Framing::Json(_) => message,
            Framing::Events(_) => sse::event(&message),
        }
    }
}

/// Returns the text with placeholders, and counts those. `None`: it has no credential.
fn without_credentials(
    text: &[u8],
    quoting: Quoting,
    awaited: &Awaited<'_>,
    findings: &mut Option<Box<Findings>>,
) -> Option<Vec<u8>> {
    let key = awaited.policy.map(|policy| &policy.mask_key);
    let (masked, count) = awaited.credentials.masked_piece(text, quoting, key)?;
    let found = &mut findings.get_or_insert_default().found;
    found.add(DataKind::Secrets.label(), count);
    Some(masked)
}

impl Awaited<'_> {
    /// Whether tools are removed from a list that arrives.
    #[inline]
    pub fn filters(&self) -> bool {
        matches!(self.request, RequestKind::ToolList | RequestKind::Stream)
            && self.policy.is_none_or(Policy::filters_lists)
    }

    /// How much of a JSON reply must be held. A list is filtered under any status.
    #[inline]
    pub fn buffering(&self) -> Buffering {
        let is_read = self.request == RequestKind::Initialize || self.notes_tools;
        let may_be_edited = self.is_translated
            || self.takes_question
            || self.naming.is_some_and(|naming| naming.in_result);
        let is_filtered =
            self.filters() && (self.request == RequestKind::ToolList || !self.has_failed());
        let (needs_all, is_noted) = self.rules.map_or((false, false), |rules| {
            (
                self.screens()
                    || rules.response.is_of_events()
                    || self.edits_lists() && !self.has_failed(),
                rules.notes_definitions
                    || rules.screens()
                    || rules.makes_private()
                    || rules.passed_methods.is_some(),
            )
        });
        if is_filtered || needs_all || is_read && !self.has_failed() {
            Buffering::Whole
        } else if may_be_edited || is_noted || self.request == RequestKind::TaskState {
            Buffering::IfShort
        } else {
            Buffering::UntilId
        }
    }

    /// Whether a message must not pass unless it was searched by the masks and measured.
    #[inline]
    pub fn screens(&self) -> bool {
        self.rules.is_some_and(ReplyRules::screens)
            && !self.policy.is_some_and(Policy::shadows_guards)
    }

    /// Whether a list may arrive in which the rules change something.
    #[inline]
    fn edits_lists(&self) -> bool {
        self.rules.is_some_and(|rules| match rules.response {
            ResponseKind::Definitions => rules.guards_lists() || rules.edits_definitions,
            ResponseKind::Skills => rules.has_sections || self.screens(),
            ResponseKind::Unknown => self.request == RequestKind::Stream && rules.guards_lists(),
            ResponseKind::Suggestions(_) => rules.has_sections,
            ResponseKind::EventTypes => true,
            ResponseKind::Of(..)
            | ResponseKind::OfTask(_)
            | ResponseKind::SkillFile(_)
            | ResponseKind::Webhook => false,
        })
    }

    fn has_failed(&self) -> bool {
        self.status >= 400
    }

    /// What a message with this id means for the charges; `None`: it answers no request. An error may name none.
    #[inline]
    fn answer(
        &self,
        kind: Kind,
        id: Option<&[u8]>,
        is_tool_error: bool,
    ) -> Result<Option<(Outcome, Kind)>, ForAnother> {
        let (Kind::Result | Kind::Error(_), Some(id)) = (kind, id) else {
            return Ok(None);
        };
        let is_ours = self.is_answered_by(id)?;
        Ok(is_ours.then(|| (outcome_of(kind, is_tool_error), kind)))
    }

    /// Whether a reply with this id is the awaited one. An error: it is somebody else's.
    #[inline]
    fn is_answered_by(&self, id: &[u8]) -> Result<bool, ForAnother> {
        match self.id {
            Some(ours) if is_same_id(id, ours) => Ok(true),
            _ if id == b"null" || self.request == RequestKind::Stream => Ok(false),
            _ if self.has_failed() && TRANSPORT_IDS.contains(&id) => Ok(false),
            _ => Err(ForAnother),
        }
    }
}
