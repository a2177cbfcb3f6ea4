//! Verdicts, and the messages that agents receive for denials.

use super::{
    Policy,
    compile::{Methods, RestrictedBy, Rules},
    hold::Question,
    path::Path,
    text,
};
use crate::mcp::{self, Era};
use proto_ledger::{
    id::RequestId,
    limit::{Charge, Kind, Limit},
};
use smallvec::SmallVec;
use std::{borrow::Cow, sync::Arc};

/// JSON-RPC code of denials of methods; outside the range that MCP keeps for itself (-32020…-32099).
pub const RPC_DENIED: i64 = -32010;

/// Why a call was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Code {
    /// The tool is hidden.
    Hidden,
    /// The tool is not listed and the default is to deny.
    Default,
    /// A rule denies the call.
    Rule,
    /// A limit is used up.
    Limit,
    /// The grant has no policy for this server.
    NoPolicy,
    /// The cluster could not be reached for quota; no limit was reached.
    Unreachable,
    /// The call could not be recorded.
    Audit,
    Overloaded,
    /// The call needs a person's yes, and has none.
    Approval,
    /// An operator has stopped such calls.
    Stopped,
    /// A mask has found something in the arguments, or they contain a placeholder.
    Mask,
    /// The server's definition of the tool has changed, and no operator has accepted that.
    Changed,
    /// An outside decider has said no.
    Decider,
    /// An outside decider or scanner has given no usable answer.
    Undecided,
    /// An outside scanner has found something.
    Scanner,
}

impl Code {
    /// The code in replies, audit lines and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Code::Hidden => "hidden",
            Code::Default => "default",
            Code::Rule => "rule",
            Code::Limit => "limit",
            Code::NoPolicy => "no_policy",
            Code::Unreachable => "unreachable",
            Code::Audit => "audit",
            Code::Overloaded => "overloaded",
            Code::Approval => "approval",
            Code::Stopped => "stopped",
            Code::Mask => "mask",
            Code::Changed => "changed",
            Code::Decider => "decider",
            Code::Undecided => "undecided",
            Code::Scanner => "scanner",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial<'a> {
    pub code: Code,
    /// JSON Pointer into the document as written, or `(no policy)`, `(hidden)`, `(default deny)`.
    pub rule: Cow<'a, str>,
    /// The sentence behind `[POLICY DENIED] `, without a retry hint.
    pub message: Cow<'a, str>,
    /// After how long a retry may succeed.
    pub retry_after_ms: Option<u64>,
    /// The limit's max, as a decimal number.
    pub max: Option<Box<str>>,
    /// The units left of `max`, as a decimal number.
    pub remaining: Option<Box<str>>,
    /// `None`: the rule is of the grant's own policy, of the baseline or of the gateway.
    pub restricted_by: Option<Arc<RestrictedBy>>,
    /// The line that would allow the call. It is for the operator, and never sent to the agent.
    pub remedy: Option<Box<str>>,
}

/// What a call is charged. A verdict is moved several times, so it has room only for the usual two
/// charges, and further ones are allocated.
pub type Charges<'a> = SmallVec<Charge<'a>, 2>;

/// The result of evaluating one call.
#[derive(Debug)]
pub enum Verdict<'a> {
    /// The call is forwarded once every charge is taken, in this order: the narrowest scope first.
    Admit {
        charges: Charges<'a>,
        /// In shadow mode: the denial that would have been sent.
        shadow: Option<Box<Denial<'a>>>,
    },
    Deny(Denial<'a>),
    /// The call waits for a person.
    Hold(Box<Hold<'a>>),
}

impl<'a> Verdict<'a> {
    /// Admits a message that is charged to no limit.
    #[inline]
    pub fn free(shadow: Option<Denial<'a>>) -> Self {
        let charges = SmallVec::new();
        let shadow = shadow.map(Box::new);
        Self::Admit { charges, shadow }
    }

    /// `None`: the call is denied.
    pub fn charges(&mut self) -> Option<&mut Charges<'a>> {
        match self {
            Self::Admit { charges, .. } => Some(charges),
            Self::Hold(hold) => Some(&mut hold.charges),
            Self::Deny(_) => None,
        }
    }

    /// Its denial, whether that is enforced or only recorded.
    #[inline]
    pub fn denial_mut(&mut self) -> Option<&mut Denial<'a>> {
        match self {
            Self::Admit { shadow, .. } => shadow.as_deref_mut(),
            Self::Hold(hold) => hold.shadow.as_deref_mut(),
            Self::Deny(denial) => Some(denial),
        }
    }

    /// Keeps a denial that shadow mode does not enforce, unless there is an earlier one.
    pub fn record(&mut self, denial: Denial<'a>) {
        let recorded = match self {
            Self::Admit { shadow, .. } => shadow,
            Self::Hold(hold) => &mut hold.shadow,
            Self::Deny(_) => return,
        };
        recorded.get_or_insert_with(|| denial.into());
    }
}

/// A call that has passed every rule, and is forwarded once all of its questions have a yes.
#[derive(Debug, Default)]
pub struct Hold<'a> {
    /// Taken after the last yes, in this order.
    pub charges: Charges<'a>,
    /// At least one. A question for the client's user is the first.
    pub questions: Vec<Question<'a>>,
    /// The arguments that nobody is shown.
    pub hide: Vec<&'a Path>,
    /// The same for the rules of an inner call.
    pub inner_hide: Vec<Path>,
    /// The marks because of which its rules apply.
    pub after: Vec<&'a str>,
    /// Why a posture holds it, if one does.
    pub posture_reason: Option<String>,
    /// Where the baseline holds a call under a policy in shadow mode: the denial that this would
    /// have sent.
    pub shadow: Option<Box<Denial<'a>>>,
}

impl<'a> Hold<'a> {
    /// All arguments that nobody is shown.
    pub fn hidden(&self) -> Vec<&Path> {
        self.hide.iter().copied().chain(&self.inner_hide).collect()
    }

    /// Adds the charges and the questions of a further verdict about the same call.
    pub(super) fn join(&mut self, verdict: Verdict<'a>) -> Result<(), Denial<'a>> {
        let more = match verdict {
            Verdict::Deny(denial) => return Err(denial),
            Verdict::Admit { charges, shadow } => Hold {
                charges,
                shadow,
                ..Hold::default()
            },
            Verdict::Hold(hold) => *hold,
        };
        self.charges.extend(more.charges);
        self.after.extend(more.after);
        self.shadow = self.shadow.take().or(more.shadow);
        self.posture_reason = self.posture_reason.take().or(more.posture_reason);
        for question in more.questions {
            if !self.questions.contains(&question) {
                self.add(question);
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, question: Question<'a>) {
        question.add_to(&mut self.questions);
    }
}

impl Policy {
    /// The denial by the first member that has one.
    pub(super) fn first_denial<'a>(
        &'a self,
        of: impl Fn(&'a Rules) -> Option<Denial<'a>>,
    ) -> Option<Denial<'a>> {
        self.rules().find_map(|own| Some(of(own)?.by(own)))
    }

    /// Names the restriction of the first member that `has_rule` accepts, if one has brought it.
    pub(super) fn attributed<'d>(
        &self,
        denial: Denial<'d>,
        has_rule: impl Fn(&Self) -> bool,
    ) -> Denial<'d> {
        let member = self.each().find(|own| has_rule(own));
        member
            .into_iter()
            .flat_map(Self::rules)
            .fold(denial, Denial::by)
    }

    /// Whether it has a list of denied methods.
    pub fn denies_by_name(&self) -> bool {
        self.rules()
            .any(|own| matches!(*own.methods, Methods::Deny(_)))
    }

    /// Whether that list has this method. A list of allowed methods says nothing about what a method is called in another era.
    pub fn names_as_denied(&self, method: &str) -> bool {
        self.rules().any(
            |own| matches!(&*own.methods, Methods::Deny(names) if names.find(method).is_some()),
        )
    }
}

impl Denial<'_> {
    /// The grant has no policy for this server.
    pub fn no_policy() -> Denial<'static> {
        Denial::new(
            Code::NoPolicy,
            "(no policy)",
            "This grant has no policy for this server, so every call is denied",
        )
    }

    #[cold]
    pub(super) fn hidden(tool: &str) -> Denial<'static> {
        let message = format!(
            "The tool {} is hidden by the policy",
            super::text::quoted(tool)
        );
        Denial::new(Code::Hidden, "(hidden)", message)
    }

    pub fn unreachable(limit: &Limit) -> Denial<'_> {
        Denial::new(
            Code::Unreachable,
            &*limit.rule,
            "Quota could not be fetched; no limit was reached",
        )
    }

    /// The ledger has too little left, and a node that may have more does not answer.
    pub fn held_elsewhere(limit: &Limit) -> Denial<'_> {
        Denial::new(
            Code::Unreachable,
            &*limit.rule,
            "The rest of the quota is with a node of the gateway that does not answer",
        )
    }

    /// The denial of a call that asks for a task, if one of its charges could not count that.
    pub fn of_task<'a>(charges: &[Charge<'a>]) -> Option<Denial<'a>> {
        let mut limits = charges.iter().map(|charge| charge.limit);
        let limit = limits.find(|limit| limit.kind == Kind::InFlight && !limit.counts_only)?;
        let message = "A task goes on after its reply, so `max_in_flight` could not count it: call the tool without `task`";
        Some(Denial::new(Code::Rule, &*limit.rule, message))
    }

    #[cold]
    pub fn new<'a>(
        code: Code,
        rule: impl Into<Cow<'a, str>>,
        message: impl Into<Cow<'a, str>>,
    ) -> Denial<'a> {
        Denial {
            code,
            rule: rule.into(),
            message: message.into(),
            retry_after_ms: None,
            max: None,
            remaining: None,
            restricted_by: None,
            remedy: None,
        }
    }

    /// A denial for lack of something that the gateway may have in a second.
    #[cold]
    pub fn for_now<'a>(
        code: Code,
        rule: impl Into<Cow<'a, str>>,
        message: impl Into<Cow<'a, str>>,
    ) -> Denial<'a> {
        Denial {
            retry_after_ms: Some(1_000),
            ..Denial::new(code, rule, message)
        }
    }

    /// What the agent reads: `[POLICY DENIED] Daily budget spent. Try again in 41 s.`
    pub fn text(&self) -> String {
        let mut text = self.message.clone().into_owned();
        if let Some(by) = &self.restricted_by {
            let sentence = format!("This is a rule of the restriction `{}`.", by.grant);
            text = text::join(&text, &sentence);
        }
        if let Some(ms) = self.retry_after_ms {
            text = text::join(&text, &text::try_again(ms));
        }
        format!("[POLICY DENIED] {text}")
    }

    /// The denial of a method other than `tools/call`, as a JSON-RPC error.
    pub fn to_error(&self, id: Option<&[u8]>, request: RequestId) -> Vec<u8> {
        self.to_error_with(RPC_DENIED, id, request)
    }

    /// The same for a request for events. Their clients repeat a request for ever, unless its error
    /// has the extension's own code.
    pub fn to_error_of_events(&self, id: Option<&[u8]>, request: RequestId) -> Vec<u8> {
        const FORBIDDEN: i64 = -32024;
        let is_final = matches!(
            self.code,
            Code::Default
                | Code::Rule
                | Code::Mask
                | Code::Decider
                | Code::Scanner
                | Code::NoPolicy
        );
        self.to_error_with(if is_final { FORBIDDEN } else { RPC_DENIED }, id, request)
    }

    fn to_error_with(&self, rpc_code: i64, id: Option<&[u8]>, request: RequestId) -> Vec<u8> {
        let code = self.code.as_str();
        let data = format!(r#"{{"code":"{code}","requestId":"{request}"}}"#);
        mcp::error(id, rpc_code, &self.text(), Some(&data))
    }

    /// The denial as a tool result in a whole JSON-RPC message (docs/src/policies.md). `id` is copied byte for byte.
    pub fn to_message(
        &self,
        id: &[u8],
        era: Era,
        request: RequestId,
        hide_detail: bool,
    ) -> Vec<u8> {
        let mut out = Vec::with_capacity(384);
        out.extend_from_slice(b"{\"jsonrpc\":\"2.0\",\"id\":");
        out.extend_from_slice(id);
        let mut put = |text: &str| out.extend_from_slice(text.as_bytes());
        put(",\"result\":{");
        if era == Era::Modern {
            put("\"resultType\":\"complete\",");
        }
        put("\"content\":[{\"type\":\"text\",\"text\":");
        put(&string(&self.text()));
        put("}],\"isError\":true,\"_meta\":{\"dev.tollgate/denial\":{\"code\":");
        put(&string(self.code.as_str()));
        if !hide_detail {
            put(",\"rule\":");
            put(&string(&self.rule));
        }
        if let Some(by) = &self.restricted_by {
            put(",\"restriction\":");
            put(&string(&by.grant));
        }
        if let Some(ms) = self.retry_after_ms {
            put(&format!(",\"retryAfterMs\":{ms}"));
        }
        for (name, number) in [("max", &self.max), ("remaining", &self.remaining)] {
            if let Some(number) = number.as_ref().filter(|_| !hide_detail) {
                put(&format!(",\"{name}\":{number}"));
            }
        }
        put(&format!(",\"requestId\":\"{request}\"}}}}}}}}"));
        out
    }
}

fn string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spent() -> Denial<'static> {
        Denial {
            restricted_by: None,
            remedy: None,
            code: Code::Limit,
            rule: "/tools/create_charge/limits/daily_spend".into(),
            message: "Daily budget spent".into(),
            retry_after_ms: Some(40_001),
            max: Some("1000000".into()),
            remaining: Some("0.5".into()),
        }
    }

    #[test]
    fn a_denial_is_a_tool_result_that_says_what_to_do() {
        let id = RequestId(0x2a);
        let message = String::from_utf8(spent().to_message(b"7", Era::Legacy, id, false)).unwrap();
        assert_eq!(
            message,
            "{\"jsonrpc\":\"2.0\",\"id\":7,\"result\":{\"content\":[{\"type\":\"text\",\
             \"text\":\"[POLICY DENIED] Daily budget spent. Try again in 41 s.\"}],\"isError\":true,\
             \"_meta\":{\"dev.tollgate/denial\":{\"code\":\"limit\",\"rule\":\"/tools/create_charge/limits/daily_spend\",\
             \"retryAfterMs\":40001,\"max\":1000000,\"remaining\":0.5,\"requestId\":\"0000000000000000000000000000002a\"}}}}"
        );
    }

    #[test]
    fn the_modern_era_says_that_the_result_is_complete_and_detail_can_be_hidden() {
        let message = spent().to_message(b"\"a\\u0041\"", Era::Modern, RequestId(1), true);
        let text = String::from_utf8(message.clone()).unwrap();
        assert!(
            text.starts_with(
                "{\"jsonrpc\":\"2.0\",\"id\":\"a\\u0041\",\"result\":{\"resultType\":\"complete\","
            ),
            "{text}"
        );
        let value: serde_json::Value = serde_json::from_slice(&message).unwrap();
        let detail = value.pointer("/result/_meta/dev.tollgate~1denial").unwrap();
        let keys: Vec<_> = detail
            .as_object()
            .unwrap()
            .keys()
            .map(String::as_str)
            .collect();
        assert_eq!(keys, ["code", "retryAfterMs", "requestId"]);
    }

    #[test]
    fn a_long_wait_is_also_given_in_a_unit_that_people_read() {
        for (ms, wait) in [
            (0, "1 s"),
            (119_000, "119 s"),
            (119_001, "120 s (about 2 minutes)"),
            (7_200_000, "7200 s (about 2 hours)"),
            (77_309_000, "77309 s (about 21 hours)"),
            (2_336_162_000, "2336162 s (about 27 days)"),
        ] {
            let denial = Denial {
                retry_after_ms: Some(ms),
                ..spent()
            };
            assert!(denial.text().ends_with(&format!(" Try again in {wait}.")));
        }
    }

    #[test]
    fn a_point_is_never_doubled() {
        for (message, text) in [
            ("Over.", "[POLICY DENIED] Over. Try again in 41 s."),
            ("Over!", "[POLICY DENIED] Over! Try again in 41 s."),
            (
                "Over \"it\"\n",
                "[POLICY DENIED] Over \"it\". Try again in 41 s.",
            ),
            ("", "[POLICY DENIED] Try again in 41 s."),
        ] {
            let denial = Denial {
                message: message.into(),
                ..spent()
            };
            assert_eq!(denial.text(), text);
        }
        assert_eq!(
            Denial::new(Code::Rule, "/x", "Over $500").text(),
            "[POLICY DENIED] Over $500"
        );
        let json = Denial::new(Code::Rule, "/x", "\u{1}\"\u{2028}").to_message(
            b"1",
            Era::Modern,
            RequestId(0),
            false,
        );
        assert!(serde_json::from_slice::<serde_json::Value>(&json).is_ok());
    }
}
