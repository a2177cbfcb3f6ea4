//! What the evaluation of one call needs to know: the call, and how much of each counter is used.

use super::{keys::Keys, risk::Rating, schema::ArgumentTypes};
use crate::identity::Claims;
use proto_ledger::limit::{CounterKey, Limit};

/// One `tools/call`.
#[derive(Clone, Copy, Debug)]
pub struct ToolCall<'a> {
    /// The tool's name, decoded.
    pub tool: &'a str,
    /// `params.arguments` as validated by the scanner; `None` counts as `{}`.
    pub arguments: Option<&'a [u8]>,
    /// The types and defaults that the tool's schema declares, if it is known.
    pub types: Option<&'a ArgumentTypes>,
    /// The caller's grant id.
    pub grant: &'a str,
    /// The keys of this grant's counters under this policy, if they are kept between calls.
    pub keys: Option<&'a Keys>,
    /// The caller's session id, where there is one.
    pub session: Option<&'a str>,
    /// Wall clock of the request.
    pub unix_ms: u64,
}

/// How the judgement of an inner call differs from that of a direct one.
#[derive(Clone, Copy, Debug)]
pub struct InnerFacts {
    /// The outer call has an exception from the baseline that covers this one.
    pub is_excepted: bool,
}

/// What this node knows about counters without a request to the cluster.
pub trait Usage {
    /// Units used in the counter's present window, including leased ones; 0 if unknown.
    fn used(&self, limit: &Limit, key: CounterKey, unix_ms: u64) -> u64;
    /// `Some` if a charge of this amount is known to be refused now, with the retry hint in milliseconds (`None` =
    /// never). For a limit that only counts: if it would be refused otherwise.
    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        unix_ms: u64,
    ) -> Option<Option<u64>>;
    /// Whether the caller has all of these marks. Where that is not known, it counts as marked.
    fn has_marks(&self, _marks: &[String]) -> bool {
        true
    }
    /// Those of the caller's token, if it is a person's.
    fn claims(&self) -> Option<&Claims> {
        None
    }
    /// What the definition of the tool says about a call with these arguments.
    fn rating(&self, _arguments: Option<&[u8]>) -> Rating {
        Rating::unknown("its definition is not known")
    }
    /// Asked if a rule misses an argument and the call has no types. `true`: the tool's schema
    /// cannot be had, so it may declare that argument.
    fn may_declare_anything(&self) -> bool {
        false
    }
    /// `None`: the call is a direct one.
    fn inner_facts(&self) -> Option<InnerFacts> {
        None
    }
    /// Whether a posture asks the client's own user, and not an approver.
    fn asks_user(&self) -> bool {
        false
    }
}
