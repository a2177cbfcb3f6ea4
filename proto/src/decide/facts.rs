//! What a decision needs to know beside the message.

use crate::{
    admit::Subject,
    identity::Claims,
    mcp::DefinitionKind,
    policy::{
        ArgumentTypes, Denial, Dispatch, InnerFacts, InnerTool, PageOwner, Policy, Rating, Target,
        Usage,
    },
};
use proto_ledger::limit::{CounterKey, Limit};
use std::cell::Cell;

pub type Fact<T, M> = Result<T, Unknown<M>>;

/// Why a fact about a server's tools is not known.
pub enum Unknown<M> {
    /// It can be fetched.
    Missing(M),
    /// The server's list has failed for this reason.
    ListFailed(String),
    PinsUnread,
}

/// Whether a caller has certain marks. In doubt it counts as marked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Marked {
    No,
    Yes,
    /// A restored backup lacks the later marks.
    Presumed,
    Unreadable,
}

impl Marked {
    pub const PRESUMED: &str = "The caller only counts as marked because the gateway was restored from a backup, \
        which lacks the later marks. An operator ends that with `tollgate marks clear --all`";
}

/// How a listed definition compares with its pin.
pub enum Pin {
    Accepted,
    /// It is in the server's first list, whose pins could not be stored.
    Unstored,
    Changed,
    Unlisted,
}

/// What a decider has said about a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Allow,
    /// With the decider's reason, if it gave one.
    Deny(Option<String>),
}

/// The gateway has these facts from its state, and a trial from its user.
pub trait Facts {
    /// Names a fact that must be fetched first.
    type Missing;

    fn counters(&self) -> &dyn Usage;
    /// Those of the caller's token, if it is a person's.
    fn claims(&self) -> Option<&Claims>;
    fn marks(&self, names: &[String]) -> Result<Marked, Self::Missing>;
    /// Whether a posture asks the client's own user, and not an approver.
    fn asks_user(&self) -> bool;

    /// The guess about a call. Without `arguments`, the most harmful call is rated.
    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Rating, Self::Missing>;
    /// How a tool calls others. Where it has no definition, the call's `arguments` show its shape.
    fn dispatch(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Dispatch, Self::Missing>;
    fn is_listed(&self, tool: &str) -> Fact<bool, Self::Missing>;
    fn inner_types(&self, tool: &str) -> Option<&ArgumentTypes>;
    /// Keeps the arguments that an inner call has as JSON text, for as long as the decision.
    fn keep(&self, arguments: Box<[u8]>) -> &[u8];
    /// The denial by a stop that covers an inner tool.
    fn stop(&self, tool: &str) -> Option<Denial<'static>>;
    /// Fails unless the masks and `set` of this inner tool have been applied to the message.
    fn edited_for(&self, inner: &InnerTool) -> Result<(), Self::Missing>;
    /// Fails if the tool's types are unknown because its server has changed its tools.
    fn renewed_types(&self, tool: &str) -> Fact<(), Self::Missing>;
    /// Asked about a call without types. `false`: its tool is known to have no schema.
    fn is_schema_withheld(&self, tool: &str) -> Fact<bool, Self::Missing>;
    fn schema(&self, target: Target<'_>) -> Fact<Option<&[u8]>, Self::Missing>;

    /// The greatest [`Policy::page_owner`] among the server's tools.
    fn page_owner(&self, uri: &str, policy: &Policy) -> Fact<PageOwner, Self::Missing>;

    /// Without a `name`, this only tells whether the pins can be read.
    fn pin(&self, kind: DefinitionKind, name: Option<&str>) -> Fact<Pin, Self::Missing>;

    /// Fails until the scanners have read the arguments. Returns their denial, if they have one.
    fn scanned_arguments(&self) -> Result<Option<Denial<'static>>, Self::Missing>;

    /// Whether the server may post events to this origin.
    fn allows_webhook(&self, _origin: &str) -> bool {
        false
    }

    /// The answer of each decider, where it has given a usable one.
    fn answers(
        &self,
        deciders: &[&str],
        target: Target<'_>,
        arguments: Option<&[u8]>,
    ) -> Result<Vec<Option<Answer>>, Self::Missing>;
}

/// Lends the facts to a policy, which cannot wait for one. Where a fact is not known, the policy
/// gets the strictest answer, and the reason is kept here.
pub struct PolicyFacts<'r, F: Facts> {
    facts: &'r F,
    pub(super) subject: &'r Subject<'r>,
    pub(super) inner: Option<InnerFacts>,
    pub(super) unknown: Cell<Option<Unknown<F::Missing>>>,
    pub(super) unknown_schema: Cell<Option<Unknown<F::Missing>>>,
    pub(super) missing_marks: Cell<Option<F::Missing>>,
    pub(super) marked: Cell<Marked>,
}

impl<'r, F: Facts> PolicyFacts<'r, F> {
    #[inline]
    pub fn new(facts: &'r F, subject: &'r Subject<'r>) -> Self {
        Self {
            facts,
            subject,
            inner: None,
            unknown: Cell::new(None),
            unknown_schema: Cell::new(None),
            missing_marks: Cell::new(None),
            marked: Cell::new(Marked::No),
        }
    }
}

impl<F: Facts> Usage for PolicyFacts<'_, F> {
    fn used(&self, limit: &Limit, key: CounterKey, unix_ms: u64) -> u64 {
        self.facts.counters().used(limit, key, unix_ms)
    }

    fn known_refusal(
        &self,
        limit: &Limit,
        key: CounterKey,
        amount: u64,
        unix_ms: u64,
    ) -> Option<Option<u64>> {
        // The call that an answer continues may itself have used up the limit, and be paid for.
        let refusal = (self.facts.counters()).known_refusal(limit, key, amount, unix_ms);
        refusal.filter(|_| !self.subject.is_answer())
    }

    fn has_marks(&self, marks: &[String]) -> bool {
        match self.facts.marks(marks) {
            Ok(marked) => self.marked.set(marked),
            Err(missing) => {
                self.missing_marks.set(Some(missing));
                self.marked.set(Marked::Yes);
            }
        }
        self.marked.get() != Marked::No
    }

    fn claims(&self) -> Option<&Claims> {
        self.facts.claims()
    }

    fn rating(&self, arguments: Option<&[u8]>) -> Rating {
        let rating = (self.facts).rating(self.subject.tool().unwrap_or_default(), arguments);
        rating.unwrap_or_else(|why| {
            self.unknown.set(Some(why));
            Rating::unknown("its risk is not known")
        })
    }

    fn inner_facts(&self) -> Option<InnerFacts> {
        self.inner
    }

    fn may_declare_anything(&self) -> bool {
        let is_withheld = self
            .subject
            .tool()
            .map(|tool| self.facts.is_schema_withheld(tool));
        is_withheld.unwrap_or(Ok(false)).unwrap_or_else(|why| {
            self.unknown_schema.set(Some(why));
            false
        })
    }

    fn asks_user(&self) -> bool {
        self.facts.asks_user()
    }
}
