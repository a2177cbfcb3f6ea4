//! Compiles a policy for fast evaluation: exact names in a map, globs sorted by length, limits hashed.

pub(super) mod server;

use self::server::LimitName;
use super::{
    arguments::PathTree,
    condition::{Argument, Condition, Quantifier, ValueTest},
    entries::NamedEntry,
    excepted_call::ExceptedCall,
    ir::{self, Dialect, Guards, TargetKind},
    path::Path,
    risk::{Posture, Risk},
    text,
    uri::UriPatterns,
    uses::Uses,
    validate,
};
use crate::names::{Glob, Names};
use proto_ledger::limit::{
    CounterKey, HashKey, Limit, Scale, Scope, amount::UNITS_MAX, identity::Identity,
};
use siphasher::sip::SipHasher24;
use std::{collections::HashMap, hash::Hasher, sync::Arc};

/// Longest label, bytes.
pub const LABEL_BYTES_MAX: usize = 256;

/// Most pairs of an entry and a pattern that are compared for [`Entry::is_alone`].
const OVERLAP_PAIRS_MAX: usize = 250_000;

/// Where a policy is used. [`Policy::for_server`] takes it to further servers.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    pub server: &'a str,
    pub policy: &'a str,
    pub secret: &'a HashKey,
    /// The number of sessions that one grant may have, for the companions of session limits.
    pub sessions_per_grant: u32,
}

/// A policy on one server, or [several](Self::and) of which a call must pass each.
///
/// Its fields hold for all of its members. What only one document says is in that document's
/// `Rules`, which can be reached only by going through all members.
#[derive(Clone, Debug)]
pub struct Policy {
    pub name: Arc<str>,
    /// A hash of the policy's meaning, 16 hexadecimal digits: it changes whenever the meaning does.
    pub revision: Arc<str>,
    /// All limits, including companions.
    pub limits: Vec<Arc<Limit>>,
    pub(super) members: Members,
    pub(super) shadow: bool,
    pub(super) shadows_guards: bool,
    pub(super) has_posture: bool,
    pub(super) terse: bool,
    pub(super) reads_arguments: bool,
    pub(super) asks_people: bool,
    pub(super) follows_inner_calls: bool,
    pub(super) approvers: Arc<std::collections::BTreeSet<String>>,
    /// See [`Policy::list_revision`].
    pub(super) list_revision: u64,
    pub(super) resources: Option<Box<Policy>>,
    pub(super) prompts: Option<Box<Policy>>,
    pub(super) events: Option<Box<Policy>>,
    /// The guards of `all_tools` that cover resources and prompts too.
    pub(super) item_guards: Guards,
    /// What it needs of the gateway, with its sections.
    pub uses: Uses,
    /// The key of the digits in placeholders.
    pub mask_key: HashKey,
    /// The directory of its counters, if a `wrap` is not to keep them in its own. Each of several
    /// policies has its own.
    pub counted_in: Option<Arc<std::path::Path>>,
}

#[derive(Clone, Debug)]
pub(super) enum Members {
    One(Box<Rules>),
    Several(Combined),
}

/// Policies of which a call must pass each. Each of them has one member.
#[derive(Clone, Debug)]
pub(super) struct Combined {
    pub policies: Vec<Policy>,
    pub set_conflict: SetConflict,
    /// A policy in shadow mode, which judges calls beside them and denies none.
    pub observed: Option<Box<Policy>>,
}

/// The rules of one document on one server. What grows with its entries is shared between servers,
/// except for the limits, which rules therefore name by their index.
#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// The limits that are not a section's.
    pub limits: Vec<Arc<Limit>>,
    /// For each limit, its name, and its counter's key if that is the same for every call.
    limit_names: Arc<[LimitName]>,
    pub fixed_keys: Vec<Option<CounterKey>>,
    pub server: Arc<str>,
    pub secret: HashKey,
    /// The names and globs of tools in its document.
    pub names: Arc<[(String, ir::SourceLocation)]>,
    pub hidden: Arc<Names<()>>,
    pub tools: Arc<Names<Entry>>,
    /// The steps for tools that are not listed; `None` = they are denied.
    pub unlisted: Option<Plan>,
    /// The steps of `all_tools`.
    pub for_all: Plan,
    /// The first two of [`ir::Policy::ruled_entries`], of which at most one is a given tool's own.
    pub ruled_entries: Arc<[String]>,
    /// The entries with `unchecked_calls: allow`.
    pub unchecked: Arc<Names<()>>,
    pub methods: Arc<Methods>,
    /// Outside the native one, a limit that is known to be used up denies at its position among
    /// the rules.
    pub dialect: Dialect,
    pub shadow: bool,
    /// `None`: neither the policy nor the baseline has a posture.
    pub postures: Option<Box<Postures>>,
    pub list_denied: bool,
    pub terse: bool,
    /// The arguments that any of its rules hides.
    pub hidden_paths: Arc<[Path]>,
    pub kind: TargetKind,
    /// See [`ir::Policy::is_inherited`].
    pub is_inherited: bool,
    /// Set in `resources`.
    pub uris: Option<Arc<UriPatterns>>,
    /// The guards of `all_tools`, and those of the entries.
    pub all_guards: Guards,
    pub entry_guards: Arc<Names<Guards>>,
    pub restricted_by: Option<Arc<RestrictedBy>>,
}

impl Policy {
    /// The policies that [`Self::and`] has combined, or else this one.
    pub fn each(&self) -> impl Iterator<Item = &Self> {
        match &self.members {
            Members::One(_) => std::slice::from_ref(self).iter(),
            Members::Several(combined) => combined.policies.iter(),
        }
    }

    pub(super) fn observed(&self) -> Option<&Self> {
        match &self.members {
            Members::One(_) => None,
            Members::Several(combined) => combined.observed.as_deref(),
        }
    }

    /// The rules that judge a call of a tool, whether they can deny it or not.
    pub(super) fn judging_rules(&self) -> impl Iterator<Item = &Rules> {
        let observed = self.observed().into_iter();
        self.rules().chain(observed.flat_map(Self::rules))
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &Rules> {
        self.each().filter_map(|policy| match &policy.members {
            Members::One(rules) => Some(&**rules),
            Members::Several(_) => None,
        })
    }
}

/// The restriction that a policy belongs to, which its denials name.
#[derive(Debug, PartialEq, Eq)]
pub struct RestrictedBy {
    /// The id of the grant with `restricts`.
    pub grant: Arc<str>,
    /// The name and the revision of its policy, into which the denial's rule points.
    pub policy: (Arc<str>, Arc<str>),
}

/// What becomes of a call if two policies `set` one of its arguments differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetConflict {
    FirstWins,
    Deny,
}

/// The postures of a policy and of the baseline.
#[derive(Clone, Debug)]
pub(super) struct Postures {
    pub own: Posture,
    pub risks: Arc<Names<Risk>>,
    pub baseline: Posture,
    /// The tools to which the baseline's posture does not apply.
    pub except: Names<()>,
    pub except_calls: Vec<ExceptedCall>,
    pub guarded_files: Vec<String>,
}

impl Postures {
    fn of(policy: &ir::Policy) -> Option<Box<Self>> {
        let baseline = policy.baseline.as_ref();
        let except = baseline.iter().flat_map(|baseline| &baseline.except);
        let postures = Self {
            own: policy.posture,
            risks: Names::new(policy.risks.iter().map(|own| (&*own.name, own.risk))).into(),
            baseline: baseline
                .map(|baseline| baseline.posture)
                .unwrap_or_default(),
            except: Names::new(except.map(|tool| (&**tool, ()))),
            except_calls: baseline
                .map(|own| own.except_calls.clone())
                .unwrap_or_default(),
            guarded_files: baseline
                .map(|own| super::guarded_files::parts_of(&own.guarded_files))
                .unwrap_or_default(),
        };
        let is_open = postures.own.max(postures.baseline).is_open();
        (!is_open || !postures.guarded_files.is_empty()).then(|| postures.into())
    }
}

/// An entry of `tools`, `uris` or `names`.
#[derive(Debug)]
pub(super) struct Entry {
    pub name: Box<str>,
    pub instead_of: Box<[String]>,
    /// Its steps with those of `all_tools`.
    pub plan: Plan,
    /// The steps that it adds to those of a more specific entry. Only a pattern has any.
    pub added_plan: Option<Plan>,
    /// No other pattern adds to its steps or lifts them, so a call need not look for one.
    pub is_alone: bool,
}

impl NamedEntry for Entry {
    fn name(&self) -> &str {
        &self.name
    }

    fn instead_of(&self) -> &[String] {
        &self.instead_of
    }
}

/// What a call must pass for one entry.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// In the order of evaluation.
    pub steps: Box<[Arc<Step>]>,
    /// Everything that the steps read of the arguments.
    pub paths: Arc<PathTree>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub rule: Arc<str>,
    /// The author's message, or a sentence made from the rule.
    pub message: Arc<str>,
    pub what: Check,
    pub after: Box<[String]>,
    /// It is written in an entry with an exact name, and not under a pattern or `all_tools`.
    pub is_own: bool,
    /// No value meets all of its conditions, so a missing argument does not either. Only a stored
    /// policy can have such a rule.
    pub is_contradictory: bool,
}

#[derive(Debug)]
pub(super) enum Check {
    Deny,
    Require(Box<[Condition]>),
    DenyIf(Box<[Condition]>),
    Charge(LimitCharge, Amount, Option<Key>),
    Approve(Box<ApprovalRule>),
}

impl Step {
    pub fn always_asks(&self) -> bool {
        self.after.is_empty()
            && matches!(&self.what, Check::Approve(rule) if rule.conditions.is_empty())
    }

    pub fn hides_arguments(&self) -> bool {
        matches!(&self.what, Check::Approve(rule) if !rule.approval.hide.is_empty())
    }
}

impl Check {
    pub fn conditions(&self) -> &[Condition] {
        match self {
            Self::Require(all) | Self::DenyIf(all) => all,
            Self::Approve(rule) => &rule.conditions,
            Self::Deny | Self::Charge(..) => &[],
        }
    }
}

#[derive(Debug)]
pub(super) struct ApprovalRule {
    pub conditions: Box<[Condition]>,
    pub approval: ir::Approval,
    /// The whole step, as JSON.
    pub meaning: String,
}

/// What one call counts.
#[derive(Debug)]
pub(super) enum Amount {
    Fixed(u64),
    /// A number in the arguments.
    From(Argument),
}

/// An [`ir::LimitKey`] whose paths are in the plan's tree.
#[derive(Debug)]
pub(super) enum Key {
    Argument(Argument),
    Call(Box<[Argument]>),
}

#[derive(Debug)]
pub(super) struct LimitCharge {
    /// The limit's index among the policy's.
    pub index: usize,
    pub scale: Scale,
    pub keys_max: u32,
    /// A rule keeps the key from approvers, so no list of counters may show it.
    pub is_key_hidden: bool,
    pub bounded: bool,
    /// The rule ids for denials because the amount or the key cannot be read.
    pub amount_rule: Arc<str>,
    pub key_rule: Arc<str>,
    /// Each grant has one counter of it.
    pub is_per_grant: bool,
}

#[derive(Debug)]
pub(super) enum Methods {
    All,
    /// The allowed methods, and the rule's id.
    Allow(Names<()>, Arc<str>),
    /// The denied methods, each with its rule's id.
    Deny(Names<Arc<str>>),
}

/// Compiles a policy, or returns its errors.
pub fn compile(policy: &ir::Policy, site: Site<'_>) -> Result<Policy, Vec<crate::doc::Problem>> {
    let problems = validate::problems(policy);
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut compiler = Compiler {
        policy,
        site,
        limits: Vec::new(),
        limit_names: Vec::new(),
        counters: HashMap::new(),
        read: policy.read_counters().collect(),
    };
    let takes: Vec<Vec<LimitCharge>> = policy
        .steps()
        .map(|(tool, step)| compiler.charges(tool, step))
        .collect();
    let mut takes = takes.into_iter();
    // The steps for every tool are shared, so what they read has the same indexes in the tree of each tool.
    let mut shared = Arc::default();
    let all = compiler.steps(None, &policy.all, &mut takes, &mut shared)?;
    let mut tools = Vec::new();
    let mut reads_arguments = !PathTree::is_empty(&shared);
    for (tool, is_alone) in policy.tools.iter().zip(lone_entries(policy)) {
        let mut paths = shared.clone();
        let own = compiler.steps(Some(&tool.name), &tool.steps, &mut takes, &mut paths)?;
        reads_arguments |= !paths.is_empty();
        let adds_steps = Glob::is_glob(&tool.name) && !own.is_empty();
        let entry = Entry {
            name: tool.name.as_str().into(),
            instead_of: tool.instead_of.as_slice().into(),
            added_plan: adds_steps.then(|| plan(policy, &own, &[], paths.clone())),
            plan: plan(policy, &own, &all, paths),
            is_alone,
        };
        tools.push((tool.name.as_str(), entry));
    }
    let section = |section: &Option<Box<ir::Policy>>| {
        section
            .as_deref()
            .map(|section| compile(section, site).map(Box::new))
            .transpose()
    };
    let (resources, prompts) = (section(&policy.resources)?, section(&policy.prompts)?);
    let approvals = || {
        policy
            .parts()
            .flat_map(ir::Policy::steps)
            .filter_map(|(_, step)| step.what.approval())
    };
    let guarded = policy.tools.iter().filter(|entry| !entry.guards.is_empty());
    let postures = Postures::of(policy);
    let asks_by_rules = approvals().next().is_some() || policy.posture == Posture::Ask;
    let asks_people = !policy.shadow && asks_by_rules
        || postures
            .as_ref()
            .is_some_and(|all| all.baseline == Posture::Ask || !all.guarded_files.is_empty());
    let has_posture = postures.is_some();
    let for_all = plan(policy, &[], &all, shared);
    let rules = Rules {
        postures,
        kind: policy.kind,
        is_inherited: policy.is_inherited,
        uris: (policy.kind == TargetKind::Resource)
            .then(|| UriPatterns::new(policy.tools.iter().map(|entry| &*entry.name)).into()),
        all_guards: policy.guards.clone(),
        entry_guards: Names::new(guarded.map(|entry| (&*entry.name, entry.guards.clone()))).into(),
        server: site.server.into(),
        secret: site.secret.clone(),
        names: policy.names().into(),
        hidden: Names::new(policy.hide.iter().map(|hidden| (hidden.name.as_str(), ()))).into(),
        tools: Names::new(tools).into(),
        unlisted: (policy.unlisted == ir::Unlisted::Allow).then(|| for_all.clone()),
        for_all,
        ruled_entries: policy.ruled_entries().take(2).map(str::to_owned).collect(),
        unchecked: Names::new(policy.unchecked.iter().map(|name| (&**name, ()))).into(),
        methods: methods(&policy.methods).into(),
        dialect: policy.dialect,
        shadow: policy.shadow,
        list_denied: policy.list_denied,
        terse: policy.terse,
        hidden_paths: approvals().flat_map(|rule| rule.hide.clone()).collect(),
        limits: compiler.limits,
        limit_names: compiler.limit_names.into(),
        fixed_keys: Vec::new(),
        restricted_by: None,
    };
    let mut compiled = Policy {
        members: Members::One(rules.into()),
        has_posture,
        shadows_guards: policy.shadows_guards(),
        resources,
        prompts,
        events: section(&policy.events)?,
        item_guards: policy.guards.for_items(),
        uses: Uses::of(policy),
        mask_key: site.secret.clone(),
        counted_in: None,
        name: site.policy.into(),
        revision: revision(policy),
        shadow: policy.shadow,
        terse: policy.terse,
        reads_arguments,
        asks_people,
        follows_inner_calls: has_posture || policy.ruled_entries().next().is_some(),
        approvers: Arc::new(policy.approvers().map(str::to_owned).collect()),
        list_revision: list_revision(policy),
        limits: Vec::new(),
    };
    compiled.move_to(site.server);
    Ok(compiled)
}

/// [`Entry::is_alone`] for each entry. In doubt it is false, which costs a call only time.
fn lone_entries(policy: &ir::Policy) -> impl Iterator<Item = bool> {
    let patterns: Vec<Glob> = policy
        .tools
        .iter()
        .filter(|entry| !entry.steps.is_empty() || !entry.instead_of.is_empty())
        .filter(|entry| Glob::is_glob(&entry.name))
        .map(|entry| Glob::new(&entry.name))
        .collect();
    let compared_max = OVERLAP_PAIRS_MAX / patterns.len().max(1);
    policy.tools.iter().enumerate().map(move |(at, entry)| {
        let glob = Glob::new(&entry.name);
        let overlaps = |other: &Glob| other.as_str() != entry.name && other.overlaps(&glob);
        at < compared_max && !patterns.iter().any(overlaps)
    })
}

/// Sorts the steps into the order of evaluation (docs/src/policies.md).
fn plan(policy: &ir::Policy, own: &[Arc<Step>], all: &[Arc<Step>], paths: Arc<PathTree>) -> Plan {
    let (first, second) = if policy.all_first {
        (all, own)
    } else {
        (own, all)
    };
    let mut steps: Vec<Arc<Step>> = first.iter().chain(second).cloned().collect();
    steps.sort_by_key(|step| match (policy.dialect, &step.what) {
        // Nobody is asked about a call that would be denied.
        (_, Check::Approve(_)) => 3,
        (Dialect::Native, Check::Deny | Check::DenyIf(_)) => 0,
        (Dialect::Native, Check::Require(_)) => 1,
        (Dialect::Native, Check::Charge(..)) => 2,
        (Dialect::Catalogue, Check::Deny) => 0,
        (Dialect::Catalogue, _) => 1,
        (Dialect::Intercept, _) => 0,
    });
    Plan {
        steps: steps.into(),
        paths,
    }
}

fn methods(methods: &ir::Methods) -> Methods {
    match methods {
        ir::Methods::All => Methods::All,
        ir::Methods::Allow { place, names } => Methods::Allow(
            Names::new(names.iter().map(|name| (name.as_str(), ()))),
            place.pointer.as_str().into(),
        ),
        ir::Methods::Deny { place, names } => {
            Methods::Deny(Names::new(names.iter().enumerate().map(|(i, name)| {
                (name.as_str(), format!("{}/{i}", place.pointer).into())
            })))
        }
    }
}

pub(super) fn revision(policy: &impl serde::Serialize) -> Arc<str> {
    let mut hasher = SipHasher24::new();
    // Serializing the types of `ir` cannot fail.
    hasher.write(&serde_json::to_vec(policy).unwrap_or_default());
    format!("{:016x}", hasher.finish()).into()
}

/// A hash of exactly what [`Policy::lists`] and [`Policy::listed_definition`] read.
fn list_revision(policy: &ir::Policy) -> u64 {
    let sorted = |mut names: Vec<&str>| {
        names.sort_unstable();
        names.dedup();
        names.join("\0")
    };
    let denies = policy.unlisted == ir::Unlisted::Deny && !policy.list_denied;
    let (mut hidden, mut shown) = (Vec::new(), Vec::new());
    if !policy.shadow {
        hidden.extend(policy.hide.iter().map(|hidden| hidden.name.as_str()));
        if denies {
            shown.extend(policy.tools.iter().map(|tool| tool.name.as_str()));
        }
    }
    let mut hasher = SipHasher24::new();
    hasher.write_u8(u8::from(denies && !policy.shadow));
    hasher.write(sorted(hidden).as_bytes());
    hasher.write_u8(0xff);
    hasher.write(sorted(shown).as_bytes());
    for (entry, guards) in policy
        .all_guards()
        .filter(|(_, guards)| !policy.shadows_guards() && guards.masks.len() + guards.set.len() > 0)
    {
        let fixed: Vec<_> = guards.set.iter().map(|fixed| &fixed.path).collect();
        hasher.write(&serde_json::to_vec(&(entry, &guards.masks, fixed)).unwrap_or_default());
    }
    for (entry, guards) in policy.all_guards() {
        if !policy.shadows_guards() && !guards.scans.is_empty() {
            hasher.write(&serde_json::to_vec(&(entry, &guards.scans)).unwrap_or_default());
        }
    }
    hasher.finish()
}

/// The tool (`None` = every tool) and the counter's name.
type CounterName<'p> = (Option<&'p str>, &'p str);

struct Compiler<'p> {
    policy: &'p ir::Policy,
    site: Site<'p>,
    limits: Vec<Arc<Limit>>,
    limit_names: Vec<LimitName>,
    counters: HashMap<CounterName<'p>, usize>,
    /// The counters that conditions read.
    read: std::collections::HashSet<CounterName<'p>>,
}

impl<'p> Compiler<'p> {
    /// The charges of a step: none, one, or those of a session limit and its companion.
    fn charges(&mut self, tool: Option<&'p str>, step: &'p ir::Step) -> Vec<LimitCharge> {
        let Some(limit) = step.what.limit() else {
            return Vec::new();
        };
        let companion = limit.companion(self.site.sessions_per_grant);
        let limits = std::iter::once(limit).chain(&companion);
        let takes: Vec<_> = limits.map(|limit| self.charge(tool, step, limit)).collect();
        if let (Some(take), None) = (takes.first(), &limit.key) {
            self.counters.insert((tool, &limit.counter), take.index);
        }
        takes
    }

    fn charge(&mut self, tool: Option<&str>, step: &ir::Step, limit: &ir::Limit) -> LimitCharge {
        let site = &self.site;
        let is_read = self.read.contains(&(tool, limit.counter.as_str()));
        let tool = match (self.policy.kind, tool.unwrap_or("*")) {
            (TargetKind::Tool, name) => name.to_owned(),
            (kind @ (TargetKind::Resource | TargetKind::Prompt | TargetKind::Event), name) => {
                format!("{} {name}", kind.noun())
            }
        };
        let counter = limit.counter.clone();
        self.limit_names.push(LimitName { tool, counter });
        let max = limit.max.unwrap_or(UNITS_MAX);
        let unnamed = Arc::new(Limit {
            // `Policy::move_to` gives it these two, which depend on the server.
            identity: Identity(0),
            label: Arc::default(),
            rule: step.rule.as_str().into(),
            kind: limit.kind,
            scope: limit.scope,
            scale: limit.scale,
            max,
            on_deny: step.message.as_deref().map(Into::into),
            on_unreachable: limit.on_unreachable,
            refund_on: limit.refund_on,
            refund_max: limit.refund_max.unwrap_or(max),
            counts_only: self.policy.shadow || limit.max.is_none(),
            has_key: limit.key.is_some(),
            counts_equal_calls: limit.counts_equal_calls(),
            variant: None,
            is_read: self.policy.shadow || is_read,
            wait_ms: limit.wait_ms.unwrap_or(0),
        });
        self.limits.push(unnamed);
        let below = match self.policy.dialect {
            Dialect::Intercept => "/state",
            Dialect::Native | Dialect::Catalogue => "",
        };
        let overlaps = |hidden: &super::path::Path| {
            limit
                .key_paths()
                .iter()
                .any(|key| super::arguments::overlap(key, hidden))
        };
        let mut approvals = self
            .policy
            .steps()
            .filter_map(|(_, step)| step.what.approval());
        LimitCharge {
            index: self.limits.len() - 1,
            scale: limit.scale,
            is_key_hidden: limit.key.is_some()
                && approvals.any(|approval| approval.hide.iter().any(overlaps)),
            keys_max: match limit.scope {
                // Each session may have as many; sessions that have ended still count.
                Scope::Session => limit
                    .keys_max
                    .saturating_mul(site.sessions_per_grant.max(1)),
                Scope::Grant | Scope::Caller | Scope::Server | Scope::All => limit.keys_max,
            },
            bounded: limit.max.is_some(),
            is_per_grant: matches!(limit.scope, Scope::Grant | Scope::Caller)
                && limit.key.is_none(),
            amount_rule: format!("{}{below}/increment_from", step.rule).into(),
            key_rule: format!("{}/key", step.rule).into(),
        }
    }

    /// Adds what the steps read of the arguments to `paths`. `entry` is `None` for `all_tools`.
    fn steps(
        &self,
        entry: Option<&str>,
        steps: &[ir::Step],
        takes: &mut impl Iterator<Item = Vec<LimitCharge>>,
        paths: &mut Arc<PathTree>,
    ) -> Result<Vec<Arc<Step>>, Vec<crate::doc::Problem>> {
        let mut compiled = Vec::new();
        for (step, takes) in steps.iter().zip(takes) {
            let rule: Arc<str> = step.rule.as_str().into();
            let message: Arc<str> = text::refusal(step, self.policy.kind, self.policy.terse).into();
            let mut push = |what| {
                compiled.push(Arc::new(Step {
                    rule: rule.clone(),
                    message: message.clone(),
                    what,
                    after: step.after.clone().into(),
                    is_own: entry.is_some_and(|name| !Glob::is_glob(name)),
                    is_contradictory: super::dialect::idle_rules::contradiction(step).is_some(),
                }));
            };
            match &step.what {
                ir::Check::Deny => push(Check::Deny),
                ir::Check::Require(conditions) => push(Check::Require(self.conditions(
                    conditions,
                    Quantifier::Every,
                    paths,
                )?)),
                ir::Check::DenyIf(conditions) => push(Check::DenyIf(self.conditions(
                    conditions,
                    Quantifier::Any,
                    paths,
                )?)),
                ir::Check::Approve(approval) => push(Check::Approve(Box::new(ApprovalRule {
                    conditions: self.conditions(&approval.conditions, Quantifier::Any, paths)?,
                    approval: approval.clone(),
                    meaning: serde_json::to_string(step).unwrap_or_default(),
                }))),
                ir::Check::Limit(limit) => {
                    for take in takes {
                        let amount = match &limit.amount {
                            ir::Amount::Fixed(units) => Amount::Fixed(*units),
                            ir::Amount::From(path) => Amount::From(argument(path, paths)),
                        };
                        let key = limit.key.as_ref().map(|key| match key {
                            ir::LimitKey::Argument(path) => Key::Argument(argument(path, paths)),
                            ir::LimitKey::Call(own) => {
                                Key::Call(own.iter().map(|path| argument(path, paths)).collect())
                            }
                        });
                        push(Check::Charge(take, amount, key));
                    }
                }
            }
        }
        Ok(compiled)
    }

    fn conditions(
        &self,
        conditions: &[ir::Condition],
        of: Quantifier,
        paths: &mut Arc<PathTree>,
    ) -> Result<Box<[Condition]>, Vec<crate::doc::Problem>> {
        let compiled = conditions.iter().map(|c| self.condition(c, of, paths));
        compiled.collect()
    }

    fn condition(
        &self,
        condition: &ir::Condition,
        of: Quantifier,
        paths: &mut Arc<PathTree>,
    ) -> Result<Condition, Vec<crate::doc::Problem>> {
        let test = condition.test.clone();
        let path = match &condition.subject {
            ir::Subject::Args(path) => path,
            ir::Subject::Counter { tool, counter } => {
                let found = self.counters.get(&(tool.as_deref(), counter.as_str()));
                let index = found.ok_or_else(|| {
                    let (at, pointer) = (condition.place.at, condition.place.pointer.as_str());
                    let message = format!("no rule counts `{counter}`");
                    vec![crate::doc::Problem::error(at, pointer, message)]
                })?;
                return Ok(Condition::Counter(*index, test));
            }
        };
        let claim = test.claim().map_or(0, |name| {
            Arc::make_mut(paths).add_claim(name, &condition.place.pointer)
        });
        let test = ValueTest {
            test,
            claim,
            in_doubt: of == Quantifier::Any,
            loose: self.policy.dialect == Dialect::Intercept,
        };
        Ok(match path.has_each() {
            true => Condition::Elements(Argument {
                path: path.clone(),
                index: Arc::make_mut(paths).add_condition(path, of, test),
            }),
            false => Condition::Argument(argument(path, paths), test),
        })
    }
}

fn argument(path: &Path, paths: &mut Arc<PathTree>) -> Argument {
    Argument {
        path: path.clone(),
        index: Arc::make_mut(paths).add(path),
    }
}
