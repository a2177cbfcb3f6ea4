//! What a server's reply means, for every way in: which request it answers, what its client may see of it, and whether a
//! tool may have run.

use crate::{
    limit::Outcome,
    mcp::Era,
    policy::Policy,
    scan::{
        self, Body, IdSearch, Kind, Refusal, Sender, Value, loose, repair,
        reply::{Reply, Sequel},
        tools,
    },
};

/// Why a reply is refused whose server has answered once too often: it may be for another grant.
pub const ANOTHER: &str = "it answers another request";

/// The ids that servers give the errors of their transport, before they have read the request's.
const TRANSPORT_IDS: [&[u8]; 3] = [br#""server-error""#, br#""""#, b"-1"];

/// What a server was asked for, as far as that changes how its messages are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    Initialize,
    ToolList,
    /// A session's own stream. A resumed list arrives there without its request, and is known by its shape.
    Stream,
    Other,
}

/// The reply that is waited for.
#[derive(Clone, Copy, Debug)]
pub struct Awaited<'a> {
    pub asked: Asked,
    /// The request's id as the server has received it, JSON text.
    pub id: Option<&'a [u8]>,
    pub era: Era,
    /// Without a policy, lists show nothing.
    pub policy: Option<&'a Policy>,
    /// The HTTP status is that of an error.
    pub has_failed: bool,
    /// The result may be a question or a task.
    pub may_go_on: bool,
    pub bounds: &'a scan::Bounds,
}

/// A message of a server that may pass.
#[derive(Debug, Default)]
pub struct Passed<'m> {
    /// What it means for the charges, if it is the awaited reply.
    pub outcome: Option<Outcome>,
    pub kind: Kind,
    pub is_progress: bool,
    pub sequel: Option<Sequel>,
    /// Its `result`, if it could be read strictly.
    pub result: Option<&'m [u8]>,
    /// What the client receives in its place.
    pub edited: Option<Vec<u8>>,
}

impl Awaited<'_> {
    /// Whether tools are removed from a list that arrives.
    #[inline]
    pub fn filters(&self) -> bool {
        matches!(self.asked, Asked::ToolList | Asked::Stream)
            && self.policy.is_none_or(Policy::filters_lists)
    }

    /// Reads one whole message. An error says why it must not reach the client.
    pub fn read<'m>(&self, bytes: &'m [u8]) -> Result<Passed<'m>, String> {
        // Strictness is for what a decision depends on. What a tool's result holds is for its caller to read.
        let is_strict = self.asked == Asked::Initialize || self.filters();
        let mut passed = Passed::default();
        if !is_strict && loose::begins_as_progress(bytes) {
            passed.is_progress = true;
            return Ok(passed);
        }
        let unreadable =
            |refusal: Refusal| format!("{} at byte {}", refusal.reason.label(), refusal.at);
        let read = scan::read(bytes, self.bounds, Sender::Server);
        let message = match &read {
            Ok(Body::One(message)) => message,
            _ if !is_strict => {
                let decoded = repair::encoding(bytes);
                if let Some(reply) = loose::read(decoded.as_deref().unwrap_or(bytes)) {
                    passed.outcome =
                        self.outcome(reply.kind, Some(reply.id), reply.is_tool_error)?;
                    passed.kind = reply.kind;
                } else if let Some(id) = IdSearch::of_reply(bytes).and_then(|id| bytes.get(id)) {
                    self.is_answered_by(id)?;
                }
                return Ok(passed);
            }
            Ok(Body::Batch(_)) => return Err("a batch".into()),
            Err(refusal) => return Err(unreadable(*refusal)),
        };
        passed.outcome = self.outcome(message.kind, message.id, message.is_tool_error)?;
        passed.kind = message.kind;
        passed.is_progress = message.method == "notifications/progress";
        passed.result = message.result;
        if self.may_go_on && message.may_go_on {
            let mut reply = Reply::new(self.bounds);
            passed.sequel = reply.push(bytes).ok().and_then(|()| reply.sequel());
        }
        if self.filters()
            && let Some(result) = message.result
            && (self.asked == Asked::ToolList || Value::new(result).get("tools").is_some())
        {
            let shows = |tool: &str| self.policy.is_some_and(|policy| policy.lists(tool));
            let filtered = tools::filter(bytes, self.bounds, self.era == Era::Modern, shows);
            if let tools::Filtered::Spliced { bytes, .. } = filtered.map_err(unreadable)? {
                passed.edited = Some(bytes);
            }
        }
        Ok(passed)
    }

    /// What a message with this id means for the charges; `None`: it answers no request. An error may name none.
    #[inline]
    pub fn outcome(
        &self,
        kind: Kind,
        id: Option<&[u8]>,
        is_tool_error: bool,
    ) -> Result<Option<Outcome>, &'static str> {
        let (Kind::Result | Kind::Error(_), Some(id)) = (kind, id) else {
            return Ok(None);
        };
        Ok(self
            .is_answered_by(id)?
            .then(|| outcome_of(kind, is_tool_error)))
    }

    /// Whether a reply with this id is the awaited one. An error: it is somebody else's.
    #[inline]
    pub fn is_answered_by(&self, id: &[u8]) -> Result<bool, &'static str> {
        match self.id {
            Some(ours) if is_same_id(id, ours) => Ok(true),
            _ if id == b"null" || self.asked == Asked::Stream => Ok(false),
            _ if self.has_failed && TRANSPORT_IDS.contains(&id) => Ok(false),
            _ => Err(ANOTHER),
        }
    }
}

/// Whether the body of an HTTP error comes from something in front of the server, or from its transport, although it has this
/// id: it is no JSON-RPC, or it is an error with the id 0, which some servers give in the place of `null`.
pub fn is_transport_error(body: &[u8], id: &[u8]) -> bool {
    let has = |key: &[u8]| memchr::memmem::find(body, key).is_some();
    !has(br#""result""#) && (id == b"0" || !has(br#""jsonrpc""#))
}

/// The result in the place of a tool call that was not executed, because the server has lost its session.
pub fn restarted(era: Era) -> String {
    let text = "[SESSION RESTARTED] The server lost this session: open files, pages and variables are gone. \
                Nothing was executed. Call again to go on.";
    let mut result =
        serde_json::json!({ "content": [{ "type": "text", "text": text }], "isError": true });
    if era == Era::Modern {
        result["resultType"] = "complete".into();
    }
    result.to_string()
}

/// The outcome that follows from the HTTP status alone; `None` where the body decides.
#[inline]
pub fn outcome_of_status(status: u16) -> Option<Outcome> {
    match status {
        401 | 403 | 404 | 405 | 413 | 415 | 429 => Some(Outcome::Rejected),
        400 | 422 => Some(Outcome::InvalidParams),
        500..=599 => Some(Outcome::Http5xx),
        200..=299 => None,
        _ => Some(Outcome::Acted),
    }
}

/// The outcome that a message means for the call that it answers.
#[inline]
pub fn outcome_of(kind: Kind, is_tool_error: bool) -> Outcome {
    match kind {
        Kind::Error(-32700 | -32601 | -32022..=-32020) => Outcome::Rejected,
        // Tools use both for their own errors, after they have run.
        Kind::Error(-32600 | -32602) => Outcome::InvalidParams,
        Kind::Error(_) => Outcome::RpcError,
        Kind::Result if is_tool_error => Outcome::ToolError,
        Kind::Result | Kind::Request | Kind::Notification => Outcome::Acted,
    }
}

/// By value, as clients compare them: `1`, `1.0` and `"1"` are the same.
#[inline]
pub fn is_same_id(a: &[u8], b: &[u8]) -> bool {
    let text = |id| Value::new(id).as_str();
    let number = |id| std::str::from_utf8(id).ok()?.parse::<f64>().ok();
    a == b
        || match (text(a), text(b)) {
            (Some(a), Some(b)) => a == b,
            (Some(a), None) => a.as_bytes() == b,
            (None, Some(b)) => a == b.as_bytes(),
            (None, None) => number(a).is_some_and(|a| Some(a) == number(b)),
        }
}
