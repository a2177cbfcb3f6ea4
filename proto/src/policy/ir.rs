//! The common meaning of the three dialects. Names are not hashed yet, and nothing depends on the server.
//!
//! `Serialize` writes the meaning without source locations: two documents with equal output mean the same.

use super::{
    directory::Directory,
    excepted_call::ExceptedCall,
    like::LikePattern,
    number::Decimal,
    path::Path,
    pattern::Pattern,
    risk::{Posture, Risk},
};
use crate::{
    doc::Pos,
    mask::{Mask, MaskSide},
};
use proto_ledger::limit::{Kind, OnUnreachable, RefundOn, Scale, Scope, Window, amount::UNITS_MAX};
use serde::{Serialize, Serializer};
use std::sync::Arc;

/// Most distinct `key` values of a limit for each grant and window, unless the document sets another bound.
pub const KEYS_MAX: u32 = 1_000;
/// How long an approval lasts unless its rule says so, and at most; milliseconds.
pub const APPROVAL_MS: u64 = 30 * 60_000;
pub const APPROVAL_MS_MAX: u64 = 24 * 3_600_000;
/// Most people that a rule names, or needs.
pub const APPROVERS_MAX: usize = 16;

/// The dialect of a document. It is recognised by its keys, never by the file's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    /// `policy.json`
    Native,
    Intercept,
    Catalogue,
}

impl Dialect {
    pub const ALL: [Dialect; 3] = [Dialect::Native, Dialect::Intercept, Dialect::Catalogue];

    /// `native`, `intercept` or `catalogue`: also the name of its JSON Schema's file.
    pub fn name(self) -> &'static str {
        match self {
            Dialect::Native => "native",
            Dialect::Intercept => "intercept",
            Dialect::Catalogue => "catalogue",
        }
    }

    /// What must follow the advice to add a section, such as `events`, to a policy.
    pub fn note_on_sections(self) -> &'static str {
        match self {
            Dialect::Native => "",
            Dialect::Intercept | Dialect::Catalogue => {
                ", once the dashboard's editor has converted the policy to the native format"
            }
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Policy {
    /// The dialect decides the order in which rules are evaluated.
    pub dialect: Dialect,
    /// What happens to a tool that is not listed.
    pub unlisted: Unlisted,
    /// Tools that are hidden from the agent; names or globs.
    pub hide: Vec<Hidden>,
    /// Rules for every tool call (`all_tools`, `"*"`).
    pub all: Vec<Step>,
    /// Whether `all` comes before the tools in the document.
    pub all_first: bool,
    /// Tools in document order; names or globs.
    pub tools: Vec<Tool>,
    /// Calls that would be denied are recorded and forwarded.
    pub shadow: bool,
    /// Which methods are allowed besides `tools/call`.
    pub methods: Methods,
    /// `list_denied: show`: tools that the default denies stay in `tools/list`.
    pub list_denied: bool,
    /// `denial_detail: code`: rule, max and remaining are hidden from the agent.
    pub terse: bool,
    /// What `tools` names. It is something else in a section.
    #[serde(skip)]
    pub kind: TargetKind,
    /// Those of `all_tools`. This and the following are left out where they are not used, so that revisions stay.
    #[serde(skip_serializing_if = "Guards::is_empty")]
    pub guards: Guards,
    #[serde(skip_serializing_if = "is_unwritten")]
    pub resources: Option<Box<Policy>>,
    #[serde(skip_serializing_if = "is_unwritten")]
    pub prompts: Option<Box<Policy>>,
    #[serde(skip_serializing_if = "is_unwritten")]
    pub events: Option<Box<Policy>>,
    /// It is a section that the document leaves out, and that has its `default: deny`.
    #[serde(skip)]
    pub is_inherited: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub marks_last_ms: Option<u64>,
    #[serde(skip_serializing_if = "Posture::is_open")]
    pub posture: Posture,
    #[serde(skip)]
    pub posture_at: Pos,
    /// An entry that has only `risk` is among these, and not among `tools`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<DeclaredRisk>,
    /// The names of the entries with `unchecked_calls: allow`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unchecked: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<FoldedBaseline>,
}

/// The `risk` of an entry.
#[derive(Clone, Debug, Serialize)]
pub struct DeclaredRisk {
    #[serde(skip)]
    pub place: SourceLocation,
    /// A name or a glob.
    pub name: String,
    pub risk: Risk,
}

/// What a policy has of the baseline on one server. The baseline's guards are among its own.
#[derive(Clone, Debug, Serialize)]
pub struct FoldedBaseline {
    pub posture: Posture,
    /// The names and globs of the tools to which that posture does not apply.
    pub except: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_calls: Vec<ExceptedCall>,
    /// The baseline masks or cuts, which shadow mode must not lift.
    pub has_guards: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub guarded_files: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetKind {
    Tool,
    Resource,
    Prompt,
    Event,
}

impl TargetKind {
    /// The method that calls or reads one.
    pub fn method(self) -> &'static str {
        match self {
            Self::Tool => "tools/call",
            Self::Resource => "resources/read",
            Self::Prompt => "prompts/get",
            Self::Event => "events/poll",
        }
    }

    pub fn noun(self) -> &'static str {
        match self {
            Self::Tool => "tool",
            Self::Resource => "resource",
            Self::Prompt => "prompt",
            Self::Event => "event",
        }
    }
}

/// The tool that a request calls, or the resource, prompt or event that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target<'a> {
    pub kind: TargetKind,
    /// A name, or a URI as it was sent.
    pub name: &'a str,
}

/// The rules of an entry that add up with those of every other entry that matches.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Guards {
    pub masks: Vec<Arc<Mask>>,
    pub result_max: Option<ResultMax>,
    /// What a call gives its caller, sorted.
    pub marks: Vec<String>,
    pub set: Vec<FixedArgument>,
    /// `authorize`, sorted.
    pub deciders: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scans: Vec<Arc<Scan>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_args: Option<AuditedArguments>,
}

/// One item of `scan`, for one side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Scan {
    /// The rule's id.
    #[serde(skip)]
    pub rule: String,
    /// A name under `scanners` in the configuration.
    pub scanner: String,
    pub side: MaskSide,
    /// What a finding gives the caller, sorted. Without marks, a finding blocks the text.
    pub marks: Vec<String>,
    /// Its policy is in shadow mode, under a baseline whose own guards act.
    pub only_records: bool,
}

/// The arguments that the audit trail keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditedArguments {
    All,
    Only(Vec<Path>),
}

// Whatever enumerates the guards names every field, so that a new one does not compile until each
// such place has decided.
impl Guards {
    /// Their keys in a policy.
    pub(crate) const KEYS: [&str; 7] = {
        let _ = |Self {
                     masks: _,
                     result_max: _,
                     marks: _,
                     set: _,
                     deciders: _,
                     scans: _,
                     audit_args: _,
                 }| ();
        [
            "mask",
            "result_max",
            "marks",
            "set",
            "authorize",
            "scan",
            "audit_args",
        ]
    };

    pub fn is_empty(&self) -> bool {
        let Self {
            masks,
            result_max,
            marks,
            set,
            deciders,
            scans,
            audit_args,
        } = self;
        masks.is_empty()
            && result_max.is_none()
            && marks.is_empty()
            && set.is_empty()
            && deciders.is_empty()
            && scans.is_empty()
            && audit_args.is_none()
    }

    /// Those of `all_tools` that also hold for resources and prompts.
    pub(super) fn for_items(&self) -> Self {
        Self {
            masks: self.masks.clone(),
            scans: self.scans.clone(),
            result_max: self.result_max.clone(),
            audit_args: self.audit_args.clone(),
            marks: Vec::new(),
            set: Vec::new(),
            deciders: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct ResultMax {
    #[serde(skip)]
    pub rule: String,
    pub bytes: usize,
}

/// An entry of `set`.
#[derive(Clone, Debug, Serialize)]
pub struct FixedArgument {
    #[serde(skip)]
    pub place: SourceLocation,
    pub path: Path,
    pub value: FixedValue,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FixedValue {
    /// JSON text.
    Json(String),
    /// The caller's claim of this name.
    Claim(String),
}

/// Where something is written. It is not part of the meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceLocation {
    pub at: Pos,
    /// JSON Pointer into the document as written.
    pub pointer: String,
}

/// What happens to a tool that is not listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unlisted {
    /// It may be called.
    Allow,
    Deny,
}

/// An entry of `hide`.
#[derive(Clone, Debug, Serialize)]
pub struct Hidden {
    #[serde(skip)]
    pub place: SourceLocation,
    /// A name or a glob.
    pub name: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Tool {
    #[serde(skip)]
    pub place: SourceLocation,
    /// A name or a glob.
    pub name: String,
    pub steps: Vec<Step>,
    #[serde(skip_serializing_if = "Guards::is_empty")]
    pub guards: Guards,
    /// The patterns whose steps do not apply to the names that this entry matches, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instead_of: Vec<String>,
}

/// Which methods besides `tools/call` are allowed; names or globs.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Methods {
    /// All methods of the protocol.
    All,
    /// These, and those that every connection needs.
    Allow {
        #[serde(skip)]
        place: SourceLocation,
        names: Vec<String>,
    },
    Deny {
        #[serde(skip)]
        place: SourceLocation,
        names: Vec<String>,
    },
}

/// One rule that a call must pass, or one limit that counts it.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    #[serde(skip)]
    pub place: SourceLocation,
    /// The rule's id as an agent and the audit see it.
    #[serde(skip)]
    pub rule: String,
    /// The name that the author gave it.
    pub name: Option<String>,
    /// The author's message for a denial.
    pub message: Option<String>,
    pub what: Check,
    /// It applies only while the caller has all of these marks; sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
}

/// What a step checks or counts.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    Deny,
    /// Denies unless all conditions hold.
    Require(Vec<Condition>),
    /// Denies if all conditions hold.
    DenyIf(Vec<Condition>),
    /// Counts, and denies beyond a bound.
    Limit(Limit),
    /// Holds the call for a person's yes if all conditions hold. Evaluated after all other steps.
    Approve(Approval),
}

/// A rule that makes calls wait for a person.
#[derive(Clone, Debug, Serialize)]
pub struct Approval {
    /// None: it applies to every call.
    pub conditions: Vec<Condition>,
    pub asked: Asked,
    /// Who may answer, sorted; none: every approver.
    pub by: Vec<String>,
    /// How many different people must say yes.
    pub needs: u8,
    /// The caller's own account may not approve. These two are left out where they are false, so that revisions stay.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub excludes_caller: bool,
    /// Different accounts count as different people, also under one entry of `admin.people`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counts_accounts: bool,
    pub expires_ms: u64,
    /// The arguments that the person does not see.
    pub hide: Vec<Path>,
}

/// Who is asked about a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Asked {
    /// `approve`: people who answer through the admin API.
    Approvers,
    /// `confirm`: the client's own user, by elicitation.
    User,
}

#[derive(Clone, Debug, Serialize)]
pub struct Condition {
    #[serde(skip)]
    pub place: SourceLocation,
    pub subject: Subject,
    pub test: Test,
}

/// What a condition tests.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Args(Path),
    /// A counter of this policy. `tool` is `None` for the rules for every tool.
    Counter {
        /// The tool's name as written.
        tool: Option<String>,
        counter: String,
    },
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Test {
    /// `eq`, `in` (any of them equals).
    In(Vec<Literal>),
    /// `neq`, `not_in` (none of them equals).
    NotIn(Vec<Literal>),
    /// `lt`
    Lt(Decimal),
    /// `lte`
    Lte(Decimal),
    /// `gt`
    Gt(Decimal),
    /// `gte`
    Gte(Decimal),
    /// `regex`
    Regex(Pattern),
    /// `contains`
    Contains(Literal),
    /// `within`
    Within(Directory),
    /// `exists`
    Exists(bool),
    /// `like` (any of them fits).
    Like(Vec<LikePattern>),
    /// `not_like` (none of them fits).
    NotLike(Vec<LikePattern>),
    /// `eq` and `in` with the caller's claim of this name.
    InClaim(String),
    /// `neq` and `not_in` with it.
    NotInClaim(String),
}

/// A value that a policy compares with.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Literal {
    String(String),
    Number(Decimal),
    /// `true` or `false`.
    Bool(bool),
}

#[derive(Clone, Debug, Serialize)]
pub struct Limit {
    pub counter: String,
    #[serde(serialize_with = "kind")]
    pub kind: Kind,
    #[serde(serialize_with = "scope")]
    pub scope: Scope,
    /// Fixed point of amounts and `max`.
    #[serde(serialize_with = "scale")]
    pub scale: Scale,
    /// Units, or calls in flight; `None` counts and never denies.
    pub max: Option<u64>,
    /// What one call counts.
    pub amount: Amount,
    pub key: Option<LimitKey>,
    pub keys_max: u32,
    #[serde(serialize_with = "on_unreachable")]
    pub on_unreachable: OnUnreachable,
    /// Outcomes after which a charge is refunded.
    #[serde(serialize_with = "refund_on")]
    pub refund_on: RefundOn,
    /// Most units refunded in a window; `None` = `max`.
    pub refund_max: Option<u64>,
    /// How long a call may wait for room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// It rolls although its document does not say so.
    #[serde(skip)]
    pub rolls_by_default: bool,
}

/// One of a server's own limits.
#[derive(Clone, Debug)]
pub struct ServerLimit {
    /// Its place in the server's entry, such as `/limits/0`.
    pub pointer: String,
    /// Names and patterns, sorted. Without any, it counts every request that a limit can count.
    pub tools: Vec<String>,
    pub limit: Limit,
    pub on_deny: Option<String>,
}

impl ServerLimit {
    pub(super) fn shares_counter(&self, other: &Self) -> bool {
        self.tools == other.tools
            && self.limit.counter == other.limit.counter
            && self.limit.kind == other.limit.kind
    }
}

/// What splits a limit's counter.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum LimitKey {
    /// The value of an argument.
    Argument(Path),
    /// The tool with the values at these paths, or without any, with all of its arguments.
    Call(Vec<Path>),
}

impl LimitKey {
    pub fn paths(&self) -> &[Path] {
        match self {
            Self::Argument(path) => std::slice::from_ref(path),
            Self::Call(paths) => paths,
        }
    }
}

impl Limit {
    pub(super) fn counts_equal_calls(&self) -> bool {
        matches!(self.key, Some(LimitKey::Call(_)))
    }

    /// The same limit with a fixed window, if it rolls only by default.
    pub(super) fn as_fixed(&self) -> Option<Limit> {
        match self.kind {
            Kind::Rate(Window::Rolling(ms)) if self.rolls_by_default => Some(Limit {
                kind: Kind::Rate(Window::Duration(ms)),
                rolls_by_default: false,
                ..self.clone()
            }),
            Kind::Rate(_) | Kind::InFlight => None,
        }
    }

    /// The paths that its `key` names.
    pub(super) fn key_paths(&self) -> &[Path] {
        self.key.as_ref().map_or(&[], LimitKey::paths)
    }
}

/// What one call counts.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    Fixed(u64),
    /// A number in the arguments.
    From(Path),
}

impl SourceLocation {
    pub fn new(at: Pos, pointer: impl Into<String>) -> Self {
        Self {
            at,
            pointer: pointer.into(),
        }
    }
}

impl Condition {
    /// Whether it compares an argument for equality with a number, or with the text of one.
    pub(super) fn equates_numbers(&self) -> bool {
        let is_numeric = |literal: &Literal| match literal {
            Literal::Number(_) => true,
            Literal::String(text) => Decimal::read(text).is_ok(),
            Literal::Bool(_) => false,
        };
        matches!(self.subject, Subject::Args(_))
            && match &self.test {
                Test::In(list) | Test::NotIn(list) => list.iter().any(is_numeric),
                Test::Contains(part) => is_numeric(part),
                Test::Lt(_)
                | Test::Lte(_)
                | Test::Gt(_)
                | Test::Gte(_)
                | Test::Regex(_)
                | Test::Within(_)
                | Test::Like(_)
                | Test::NotLike(_)
                | Test::InClaim(_)
                | Test::NotInClaim(_)
                | Test::Exists(_) => false,
            }
    }
}

impl Test {
    /// Whether it is a bound, which a value that may be anything does not keep.
    pub(super) fn is_met_by_unknown_value(&self) -> bool {
        use Test::*;
        match self {
            Lt(_) | Lte(_) | Gt(_) | Gte(_) | NotIn(_) | NotLike(_) | NotInClaim(_) => true,
            In(_) | Regex(_) | Contains(_) | Within(_) | Exists(_) | Like(_) | InClaim(_) => false,
        }
    }

    /// The claim that it compares with.
    pub fn claim(&self) -> Option<&str> {
        if let Self::InClaim(name) | Self::NotInClaim(name) = self {
            Some(name)
        } else {
            None
        }
    }
}

impl Step {
    /// Whether it denies every call of every caller.
    pub fn always_denies(&self) -> bool {
        self.after.is_empty()
            && (matches!(self.what, Check::Deny)
                || matches!(&self.what, Check::DenyIf(conditions) if conditions.is_empty()))
    }
}

impl Check {
    pub(super) fn conditions(&self) -> &[Condition] {
        match self {
            Check::Require(conditions) | Check::DenyIf(conditions) => conditions,
            Check::Approve(approval) => &approval.conditions,
            Check::Deny | Check::Limit(_) => &[],
        }
    }

    pub(super) fn limit(&self) -> Option<&Limit> {
        match self {
            Check::Limit(limit) => Some(limit),
            Check::Deny | Check::Require(_) | Check::DenyIf(_) | Check::Approve(_) => None,
        }
    }

    pub(super) fn approval(&self) -> Option<&Approval> {
        match self {
            Check::Approve(approval) => Some(approval),
            Check::Deny | Check::Require(_) | Check::DenyIf(_) | Check::Limit(_) => None,
        }
    }
}

impl Limit {
    /// The limit over all sessions of a grant that goes with a limit per session: without it a client could open one
    /// session after the other.
    pub(super) fn companion(&self, sessions_per_grant: u32) -> Option<Limit> {
        let sessions = u64::from(sessions_per_grant.max(1));
        let times = |units: u64| units.saturating_mul(sessions).min(UNITS_MAX).max(units);
        let has_one = self.scope == Scope::Session && self.kind != Kind::InFlight;
        has_one.then(|| Limit {
            counter: format!("{} (all sessions)", self.counter),
            scope: Scope::Grant,
            max: self.max.map(times),
            refund_max: self.refund_max.map(times),
            ..self.clone()
        })
    }
}

impl Policy {
    /// A policy without rules.
    pub fn new(dialect: Dialect, unlisted: Unlisted) -> Self {
        Self {
            dialect,
            unlisted,
            hide: Vec::new(),
            all: Vec::new(),
            all_first: false,
            tools: Vec::new(),
            shadow: false,
            methods: Methods::All,
            list_denied: false,
            terse: false,
            kind: TargetKind::Tool,
            guards: Guards::default(),
            resources: None,
            prompts: None,
            events: None,
            is_inherited: false,
            marks_last_ms: None,
            posture: Posture::Open,
            posture_at: Pos::default(),
            risks: Vec::new(),
            unchecked: Vec::new(),
            baseline: None,
        }
    }

    /// Whether masks, `set` and `result_max` only record what they would do.
    pub fn shadows_guards(&self) -> bool {
        self.shadow && !self.baseline.as_ref().is_some_and(|own| own.has_guards)
    }

    /// Its `resources`, `prompts` and `events`.
    pub fn sections(&self) -> impl Iterator<Item = &Self> {
        self.resources
            .iter()
            .chain(&self.prompts)
            .chain(&self.events)
            .map(|section| &**section)
    }

    /// Itself, and then its sections.
    pub fn parts(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.sections())
    }

    /// The names under `by` in all its rules that hold a call for approval.
    pub fn approvers(&self) -> impl Iterator<Item = &str> {
        self.approvals()
            .flat_map(|approval| approval.by.iter().map(String::as_str))
    }

    /// All rules that ask a person.
    pub fn approvals(&self) -> impl Iterator<Item = &Approval> {
        let steps = self.parts().flat_map(Self::steps);
        steps.filter_map(|(_, step)| step.what.approval())
    }

    /// The guards of `all_tools` and of every entry, in the sections too, each with its entry's id.
    pub fn all_guards(&self) -> impl Iterator<Item = (&str, &Guards)> {
        let entries = self.parts().flat_map(|part| &part.tools);
        std::iter::once(("/all_tools", &self.guards))
            .chain(entries.map(|entry| (&*entry.place.pointer, &entry.guards)))
    }

    /// The names and globs of tools that it hides or has rules for.
    pub(super) fn names(&self) -> Vec<(String, SourceLocation)> {
        let hidden = self
            .hide
            .iter()
            .map(|name| (name.name.clone(), name.place.clone()));
        let listed = self
            .tools
            .iter()
            .map(|tool| (tool.name.clone(), tool.place.clone()));
        let mut names = Vec::from_iter(hidden.chain(listed));
        let places =
            std::collections::BTreeSet::from_iter(self.tools.iter().map(|tool| tool.place.at));
        let rated = self
            .risks
            .iter()
            .filter(|own| !places.contains(&own.place.at));
        names.extend(rated.map(|own| (own.name.clone(), own.place.clone())));
        names
    }

    /// The entries whose rules a call escapes if it reaches their tools unseen. `*` stands for the
    /// rules that concern any tool. The masks of `all_tools` cover the outer call, and so all in
    /// it.
    pub(super) fn ruled_entries(&self) -> impl Iterator<Item = &str> {
        let is_for_any = self.unlisted == Unlisted::Deny
            || !self.hide.is_empty()
            || !self.all.is_empty()
            || !self.guards.set.is_empty();
        let ruled =
            (self.tools.iter()).filter(|entry| !entry.steps.is_empty() || !entry.guards.is_empty());
        is_for_any
            .then_some("*")
            .into_iter()
            .chain(ruled.map(|entry| &*entry.name))
    }

    /// The tool and the name of each counter that a condition reads.
    pub(super) fn read_counters(&self) -> impl Iterator<Item = (Option<&str>, &str)> {
        let conditions = self.steps().flat_map(|(_, step)| step.what.conditions());
        conditions.filter_map(|condition| match &condition.subject {
            Subject::Counter { tool, counter } => Some((tool.as_deref(), counter.as_str())),
            Subject::Args(_) => None,
        })
    }

    /// All steps with their tool; `None` = for every tool.
    pub fn steps(&self) -> impl Iterator<Item = (Option<&str>, &Step)> {
        let tools = self
            .tools
            .iter()
            .flat_map(|tool| tool.steps.iter().map(|step| (Some(&*tool.name), step)));
        self.all.iter().map(|step| (None, step)).chain(tools)
    }
}

/// Whether a section is missing in its document, so that the rest of that says what it means.
#[allow(clippy::ref_option, reason = "serde passes the field by reference")]
pub(super) fn is_unwritten(section: &Option<Box<Policy>>) -> bool {
    section.as_ref().is_none_or(|section| section.is_inherited)
}

fn kind<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
    match kind {
        Kind::Rate(window) => serializer.serialize_str(&window.name()),
        Kind::InFlight => serializer.serialize_none(),
    }
}

fn scope<S: Serializer>(scope: &Scope, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(scope.as_str())
}

fn scale<S: Serializer>(scale: &Scale, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(*scale == Scale::Micro)
}

fn on_unreachable<S: Serializer>(what: &OnUnreachable, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(*what == OnUnreachable::Allow)
}

fn refund_on<S: Serializer>(on: &RefundOn, serializer: S) -> Result<S::Ok, S::Error> {
    let outcomes = [on.invalid_params, on.rpc_error, on.http_5xx, on.tool_error];
    serializer.collect_seq(
        outcomes
            .into_iter()
            .chain(on.keeps_rejected.then_some(true)),
    )
}
