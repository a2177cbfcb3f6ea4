//! Audit records: their contents, their bounds and their JSON.

pub mod journal;
mod json;
mod line;

use crate::{identity::PersonName, mask::FindCounts, mcp::Era, scan::Value};
use proto_ledger::{
    approval::ApprovalId,
    id::{GrantId, NodeId, RequestId, ServerName},
    limit::{Limit, Settled},
};
use siphasher::sip::SipHasher24;
use std::{borrow::Cow, hash::Hasher as _, net::IpAddr, sync::Arc};

/// Bytes of a tool's name that are kept; a longer one is cut and its SipHash added.
pub const TOOL_BYTES: usize = 128;
/// Argument keys that are kept.
pub const KEYS: usize = 32;
/// Bytes of each.
pub const KEY_BYTES: usize = 64;

/// One request that reached `identify` with a known grant.
#[derive(Clone, Debug)]
pub struct Record {
    /// The request's id, also in replies (`requestId`) and log messages.
    pub request: RequestId,
    /// When it arrived, milliseconds since 1970.
    pub unix_ms: u64,
    pub source: Option<IpAddr>,
    /// The node that passed it on.
    pub via: Option<NodeId>,
    pub grant: GrantId,
    pub label: Option<Arc<str>>,
    /// Who signed in, if the caller is a person.
    pub person: Option<Arc<str>>,
    pub names: Option<Arc<PersonName>>,
    /// The person's issuer, if the gateway has several.
    pub issuer: Option<Arc<str>>,
    /// The Legacy session's name, 16 hexadecimal digits. Its id is not recorded: it is half a credential.
    pub session: Option<String>,
    pub server: ServerName,
    /// The era, once known.
    pub era: Option<Era>,
    pub verb: &'static str,
    /// JSON-RPC method (bounded like a tool's name).
    pub method: Option<Cow<'static, str>>,
    /// Tool name (the caller bounds it with [`bounded_tool`]).
    pub tool: Option<String>,
    /// Position in a batch.
    pub batch_index: Option<u32>,
    /// `allow`, `deny`, `shadow` (forwarded, but would have been denied), `refuse` (unreadable or against the
    /// protocol), `error` (upstream).
    pub decision: &'static str,
    /// A denial's code, a refusal's label or an upstream error's label.
    pub code: Option<&'static str>,
    /// The rule that decided.
    pub rule: Option<String>,
    /// The policy's name and revision.
    pub policy: Option<(Arc<str>, Arc<str>)>,
    /// The approval that the call waited for, or spent.
    pub approval: Option<ApprovalId>,
    pub argument_keys: ArgumentKeys,
    /// HTTP status sent to the client.
    pub status: u16,
    /// HTTP status of the upstream.
    pub upstream_status: Option<u16>,
    /// Whose fault an error is: `downstream`, `upstream`, `internal`.
    pub side: Option<&'static str>,
    /// How the reply ended: `complete`, `cancelled`, `cut`, `timeout`, or `unknown` if the gateway ended first.
    pub end: &'static str,
    /// What a request that was forwarded came to: `ok`, `tool_error`, `rpc_error` or `failure`.
    pub result: Option<&'static str>,
    /// From arrival to the end of the reply, microseconds.
    pub latency_us: u64,
    /// From arrival to the decision, microseconds.
    pub decide_us: u64,
    /// Bytes of the request's body.
    pub bytes_in: u64,
    /// Bytes of the reply's body.
    pub bytes_out: u64,
    /// Every limit that was charged.
    pub limits: Vec<LimitLine>,
    /// `None`: the request has none of that.
    pub notes: Option<Box<RuleNotes>>,
}

/// What an outside scanner has said about the arguments or about a message of the server.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct ScanNote {
    pub scanner: String,
    #[serde(rename = "in")]
    pub side: crate::mask::MaskSide,
    pub verdict: ScanVerdict,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ScanVerdict {
    Pass,
    Rewrite,
    Block,
    /// The scanner has given no usable answer, or could not be given the whole text.
    Unscanned,
}

/// What a request has besides a tool, and what masks, `result_max`, `set`, `marks` and `authorize` have done to it.
#[derive(Clone, Debug, Default)]
pub struct RuleNotes {
    /// The URI that was read, without its user, query and fragment, which may contain secrets.
    pub resource: Option<String>,
    /// The URI had more than `resource` shows.
    pub is_resource_shortened: bool,
    pub prompt: Option<String>,
    pub event_name: Option<String>,
    /// The origin of a webhook. The rest of its URL may contain secrets.
    pub webhook: Option<String>,
    /// The tool that the call reaches through its own.
    pub inner_tool: Option<String>,
    /// What masks have found in the arguments, and in the server's messages.
    pub found_in_args: FindCounts,
    pub found_in_result: FindCounts,
    /// The first mask that has changed or withheld a message of the server.
    pub mask: Option<String>,
    pub is_withheld: bool,
    /// The `result_max` that has cut the result, and the bytes that are missing.
    pub cut: Option<(String, usize)>,
    /// The paths of the arguments that were set.
    pub set: Vec<String>,
    /// The marks that the caller was given.
    pub marks: Vec<String>,
    /// The deciders that have allowed it.
    pub deciders: Vec<String>,
    /// What outside scanners have said, each verdict once.
    pub scans: Vec<ScanNote>,
    /// What `audit_args` keeps, as JSON text.
    pub arguments: Option<String>,
    /// Why a posture has denied or held it.
    pub reason: Option<String>,
    /// What the policy says about the rule that has denied it.
    pub message: Option<String>,
    /// The line that would allow a denied call.
    pub remedy: Option<Box<str>>,
    /// The restriction whose rule has denied it.
    pub restriction: Option<Arc<str>>,
    /// How its wait for a person has ended: `approved`, `refused`, `open`, `expired` or `used`.
    pub consent: Option<&'static str>,
    /// What its tool's price has come to, in millionths. A call whose cost was refunded has 0.
    pub cost: Option<u64>,
    /// How long it has waited for room in a limit.
    pub waited_us: Option<u64>,
    /// The client that a grant names or that has started a protected server, and the latter's project.
    pub client: Option<String>,
    pub project: Option<String>,
    /// The charged limits whose names and scales the line has.
    pub counters: Vec<Arc<Limit>>,
}

impl RuleNotes {
    pub fn note_resource(&mut self, whole: &str) {
        let uri = whole.split(['?', '#']).next().unwrap_or_default();
        let without_user = uri.split_once("://").and_then(|(scheme, rest)| {
            let authority = rest.split('/').next()?;
            Some(format!("{scheme}://{}", &rest[authority.rfind('@')? + 1..]))
        });
        self.resource =
            Some(bounded(without_user.as_deref().unwrap_or(uri), TEXT_BYTES).into_owned());
        self.is_resource_shortened = self.resource.as_deref() != Some(whole);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitLine {
    /// The limit's identity hash.
    pub identity: u128,
    pub window: u64,
    pub amount: u64,
    pub settled: Settled,
}

/// A request that was rejected before its grant was known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Milliseconds since 1970.
    pub unix_ms: u64,
    /// A constant label.
    pub reason: &'static str,
    pub source: Option<IpAddr>,
    /// The path without its query, bounded by [`Rejection::new`].
    path: String,
    pub status: u16,
    /// Whose request it was, if that is known.
    pub grant: Option<GrantId>,
    /// The operator whose role was too low.
    pub by: Option<String>,
}

/// A change that an operator made through the admin API, or tried to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Milliseconds since 1970.
    pub unix_ms: u64,
    /// The operator, as the admin API identifies callers: `uid:0`, `token`, `certificate:1f2e…`.
    pub by: String,
    /// The subject of the account with which the operator has signed in. Several accounts may share a name in `by`.
    pub person: Option<String>,
    /// What that account calls its person. The journal does not keep it.
    pub person_name: Option<String>,
    /// The kind of change, for example `grant.put`.
    pub action: &'static str,
    /// The resource, counter or node that was changed.
    pub target: Option<String>,
    /// `done`, `refused`, or `unknown` if no reply came and the change may have been made.
    pub outcome: &'static str,
    /// The control plane's version after the change.
    pub version: Option<u64>,
    /// Why it was refused, or a remark.
    pub detail: Option<String>,
}

impl Operation {
    /// A change that has been made outside the control plane.
    pub fn done(unix_ms: u64, by: &str, action: &'static str, target: String) -> Self {
        Self {
            unix_ms,
            by: by.to_owned(),
            person: None,
            person_name: None,
            action,
            target: Some(target),
            outcome: "done",
            version: None,
            detail: None,
        }
    }
}

/// The number of further rejections in one second for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suppressed {
    /// The second, since 1970.
    pub unix_s: u64,
    /// A constant label.
    pub reason: &'static str,
    pub count: u64,
}

/// A gateway has started after one that did not close its trail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncleanEnd {
    /// Of the new start, milliseconds since 1970.
    pub unix_ms: u64,
    /// How many lines were made from the journal.
    pub recovered: u64,
}

/// Bytes of a rejected path, a rule, a label and the like that are kept.
const TEXT_BYTES: usize = 256;
/// Bytes that a mark of cutting (`…#` and 16 digits) adds to a bounded text.
const MARK_BYTES: usize = "…#".len() + 16;

impl Rejection {
    /// `target` may have a query, which is cut off: it may contain secrets.
    pub fn new(
        unix_ms: u64,
        reason: &'static str,
        source: impl Into<Option<IpAddr>>,
        target: &str,
        status: u16,
    ) -> Self {
        let path = target.split(['?', '#']).next().unwrap_or_default();
        Self {
            unix_ms,
            reason,
            source: source.into(),
            by: None,
            path: bounded(path, TOOL_BYTES).into_owned(),
            status,
            grant: None,
        }
    }
}

/// Cuts a client's name to [`TOOL_BYTES`] at a character's border and adds `…#<hash>` when it was longer.
pub fn bounded_tool(name: &str) -> String {
    bounded(name, TOOL_BYTES).into_owned()
}

/// Keys of a call's arguments, never their values, as the JSON list that the line contains: one allocation for all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArgumentKeys(Vec<u8>);

impl ArgumentKeys {
    /// Enough for the keys of most calls.
    const BYTES: usize = 64;

    /// The first [`KEYS`] keys of an object (validated bytes), each at most [`KEY_BYTES`] and, when it was longer, with the
    /// same mark as in [`bounded_tool`].
    pub fn of(arguments: &[u8]) -> Self {
        let mut list = Vec::new();
        for (key, _) in Value::new(arguments).entries().take(KEYS) {
            if list.is_empty() {
                list = Vec::with_capacity(Self::BYTES);
            }
            list.push(if list.is_empty() { b'[' } else { b',' });
            if key.len() <= KEY_BYTES && json::is_plain(&key) {
                json::quoted(&mut list, &key);
            } else {
                let key = String::from_utf8_lossy(&key);
                json::Value::write(&*bounded(&key, KEY_BYTES), &mut list);
            }
        }
        if !list.is_empty() {
            list.push(b']');
        }
        Self(list)
    }
}

/// At most `bytes` of the text, followed by the SipHash (zero key) of the whole: cut texts remain distinguishable.
fn bounded(text: &str, bytes: usize) -> Cow<'_, str> {
    if text.len() <= bytes {
        return Cow::Borrowed(text);
    }
    let mut hasher = SipHasher24::new();
    hasher.write(text.as_bytes());
    let kept = &text[..text.floor_char_boundary(bytes)];
    Cow::Owned(format!("{kept}…#{:016x}", hasher.finish()))
}

/// Bounds again what the caller should have bounded. A hash that was added there is not cut off.
fn bounded_again(text: &str) -> Cow<'_, str> {
    bounded(text, TOOL_BYTES + MARK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_name_keeps_its_beginning_and_gets_the_hash_of_the_whole() {
        assert_eq!(bounded_tool(&"a".repeat(128)), "a".repeat(128));
        let (one, other) = ("a".repeat(128) + "1", "a".repeat(128) + "2");
        let cut = bounded_tool(&one);
        assert!(cut.starts_with(&("a".repeat(128) + "…#")), "{cut}");
        assert_eq!(cut.len(), TOOL_BYTES + MARK_BYTES);
        assert_ne!(cut, bounded_tool(&other));
        // A cut never splits a character.
        assert!(bounded_tool(&"é".repeat(100)).starts_with(&"é".repeat(64)));
        assert!(bounded_tool(&("a".to_owned() + &"é".repeat(100))).contains("é…#"));
    }

    #[test]
    fn argument_keys_are_named_without_their_values() {
        let many: String = (0..40).map(|i| format!("\"k{i}\":{i},")).collect();
        let json = format!("{{{many}\"last\":0}}");
        let keys = |json: &[u8]| String::from_utf8(ArgumentKeys::of(json).0).unwrap();
        let many: Vec<String> = serde_json::from_str(&keys(json.as_bytes())).unwrap();
        assert_eq!(many.len(), KEYS);
        assert_eq!(many[31], "k31");
        assert_eq!(
            keys(br#"{"pass\u0077ord":"hunter2","b":{"c":1}}"#),
            r#"["password","b"]"#
        );
        assert_eq!(keys(b"{}"), "");
    }
}
