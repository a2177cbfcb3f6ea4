//! What changes when one policy replaces another.

use super::{Loaded, PolicyChange, PolicyPart};
use crate::{
    names::Names,
    policy::{
        ir::{self, Limit, Step, TargetKind},
        text,
    },
};
use proto_ledger::limit::{Kind, Scale, Window};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::guards;
use crate::{
    names::Glob,
    policy::entries::in_force,
    policy::strictness::{is_as_strict, json, limits_as_much},
};

/// Most pairs of a pattern and an entry that are compared.
const PAIRS_MAX: usize = 250_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A property of the whole policy: its default, mode, methods, or the detail of denials.
    Policy {
        name: &'static str,
        what: String,
        allows_more: bool,
    },
    /// The treatment of a tool, or one of its rules.
    Tool {
        /// The tool's name or glob; `*` = the rules for every tool.
        tool: String,
        what: String,
        allows_more: bool,
    },
    /// The treatment of a resource or a prompt, or one of its rules.
    Item {
        kind: TargetKind,
        name: String,
        what: String,
        allows_more: bool,
    },
    /// A limit and its counter.
    Limit {
        /// The new rule's id, or the old one if the limit was removed.
        rule: String,
        counter: CounterChange,
        what: String,
        allows_more: bool,
    },
}

impl Change {
    /// Whether a call may pass because of it that was denied or held. In doubt it may.
    pub fn allows_more(&self) -> bool {
        let (Self::Policy { allows_more, .. }
        | Self::Tool { allows_more, .. }
        | Self::Item { allows_more, .. }
        | Self::Limit { allows_more, .. }) = self;
        *allows_more
    }
}

/// What happens to a limit's counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterChange {
    /// It keeps its count.
    Kept,
    /// It starts at zero.
    StartsOver,
    /// It is no longer used.
    Ends,
}

/// All changes, those that allow more first. Within both groups, those of the whole policy come first, then tools by name,
/// then limits.
pub fn compare(old: &Loaded, new: &Loaded) -> Vec<Change> {
    of_policies(&old.policy, &new.policy)
}

pub(super) fn of_policies(old: &ir::Policy, new: &ir::Policy) -> Vec<Change> {
    let mut changes = whole(old, new);
    changes.extend(super::risks::changes(old, new));
    changes.extend(super::dispatchers::changes(old, new));
    changes.extend(entries(old, new, &new.guards));
    let of_items = new.guards.for_items();
    for (kind, name, sections) in [
        (
            TargetKind::Resource,
            "resources",
            [&old.resources, &new.resources],
        ),
        (TargetKind::Prompt, "prompts", [&old.prompts, &new.prompts]),
        (TargetKind::Event, "events", [&old.events, &new.events]),
    ] {
        // The change of `default` says it all, unless the format changes too.
        if old.dialect == new.dialect && sections.into_iter().all(ir::is_unwritten) {
            continue;
        }
        let open = ir::Policy::new(ir::Dialect::Native, ir::Unlisted::Allow);
        let [before, after] = sections.map(|section| section.as_deref().unwrap_or(&open));
        let [was, is] =
            sections.map(
                |section| match section.as_ref().map(|section| section.unlisted) {
                    None => "no rules",
                    Some(ir::Unlisted::Allow) => "allowed by default",
                    Some(ir::Unlisted::Deny) => "denied by default",
                },
            );
        if was != is {
            changes.push(Change::Policy {
                name,
                what: format!("{was} → {is}"),
                allows_more: sections[0].is_some() && after.unlisted == ir::Unlisted::Allow,
            });
        }
        changes.extend(
            entries(before, after, &of_items)
                .into_iter()
                .map(|change| match change {
                    Change::Tool {
                        tool,
                        what,
                        allows_more,
                    } => Change::Item {
                        kind,
                        name: tool,
                        what,
                        allows_more,
                    },
                    other
                    @ (Change::Policy { .. } | Change::Item { .. } | Change::Limit { .. }) => other,
                }),
        );
    }
    changes.sort_by_key(|change| !change.allows_more());
    changes
}

/// The changes in the entries of a policy or of a section. `everywhere` are the new guards that cover all of them.
fn entries(old: &ir::Policy, new: &ir::Policy, everywhere: &ir::Guards) -> Vec<Change> {
    let (old, new) = (Entries::of(old), Entries::of(new));
    let mut changes = Vec::new();
    rules("*", &old.policy.all, &new.policy.all, &[], &mut changes);
    for tool in BTreeSet::from_iter(old.names().chain(new.names())) {
        entry(tool, &old, &new, &mut changes);
    }
    guards::compare(
        old.policy,
        new.policy,
        everywhere,
        |tool, what, allows_more| {
            let allows_more = allows_more && (Glob::is_glob(tool) || !new.closes(tool));
            changes.push(Change::Tool {
                tool: tool.to_owned(),
                what,
                allows_more,
            });
        },
    );
    limits(old.policy, &new, &mut changes);
    changes
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = PolicyChange::from(self);
        write!(f, "{}: {}", change.subject(), change.outcome())
    }
}

impl From<&Change> for PolicyChange {
    fn from(change: &Change) -> Self {
        let (part, name, what) = match change {
            Change::Policy { name, what, .. } => (PolicyPart::Setting, *name, what.clone()),
            Change::Tool { tool, what, .. } => (PolicyPart::Tool, tool.as_str(), what.clone()),
            Change::Item {
                kind, name, what, ..
            } => ((*kind).into(), name.as_str(), what.clone()),
            Change::Limit {
                rule,
                counter,
                what,
                ..
            } => {
                let counter = match counter {
                    CounterChange::Kept => "what was used so far still counts",
                    CounterChange::StartsOver => "counting starts at zero",
                    CounterChange::Ends => "this limit no longer applies",
                };
                (
                    PolicyPart::Limit,
                    rule.as_str(),
                    format!("{what}; {counter}"),
                )
            }
        };
        Self {
            part,
            name: name.to_owned(),
            what,
            allows_more: change.allows_more(),
        }
    }
}

fn whole(old: &ir::Policy, new: &ir::Policy) -> Vec<Change> {
    let word = |is: bool, yes: &'static str, no: &'static str| if is { yes } else { no }.to_owned();
    let has_fewer_methods = match (&old.methods, &new.methods) {
        (ir::Methods::All, _) => true,
        (ir::Methods::Deny { names: old, .. }, ir::Methods::Deny { names: new, .. })
        | (ir::Methods::Allow { names: new, .. }, ir::Methods::Allow { names: old, .. }) => {
            old.iter().all(|name| new.contains(name))
        }
        (ir::Methods::Deny { .. } | ir::Methods::Allow { .. }, _) => false,
    };
    let is_loose = |policy: &ir::Policy| {
        policy.dialect == ir::Dialect::Intercept
            && policy.steps().any(|(_, step)| {
                step.what
                    .conditions()
                    .iter()
                    .any(ir::Condition::equates_numbers)
            })
    };
    let dialect = |policy: &ir::Policy| {
        format!(
            "{}{}",
            policy.dialect.name(),
            word(is_loose(policy), " (in which 5 and \"5\" are equal)", "")
        )
    };
    let both = [old, new];
    let marks_last_ms =
        both.map(|policy| policy.marks_last_ms.unwrap_or(proto_ledger::marks::LAST_MS));
    let facts = [
        ("dialect", both.map(dialect), is_loose(new)),
        (
            "default",
            both.map(|policy| word(policy.unlisted == ir::Unlisted::Allow, "allow", "deny")),
            new.unlisted == ir::Unlisted::Allow,
        ),
        (
            "posture",
            both.map(|policy| policy.posture.as_str().to_owned()),
            new.posture < old.posture,
        ),
        (
            "mode",
            both.map(|policy| word(policy.shadow, "shadow", "enforce")),
            new.shadow,
        ),
        (
            "methods",
            both.map(|policy| json(&policy.methods)),
            !has_fewer_methods,
        ),
        (
            "list_denied",
            both.map(|policy| word(policy.list_denied, "show", "hide")),
            false,
        ),
        (
            "marks_last",
            marks_last_ms.map(|ms| Window::Duration(ms).name()),
            marks_last_ms[1] < marks_last_ms[0],
        ),
        (
            "denial_detail",
            both.map(|policy| word(policy.terse, "code", "full")),
            false,
        ),
    ];
    let changed = facts.into_iter().filter(|(name, [before, after], _)| {
        before != after && (*name != "dialect" || old.dialect != new.dialect)
    });
    changed
        .map(|(name, [before, after], allows_more)| Change::Policy {
            name,
            what: format!("{before} → {after}"),
            allows_more,
        })
        .collect()
}

/// The names and patterns of a policy, ready for many questions.
struct Entries<'p> {
    policy: &'p ir::Policy,
    hidden: Names<()>,
    listed: Names<&'p ir::Tool>,
    by_name: BTreeMap<&'p str, (Glob, &'p ir::Tool)>,
    /// The patterns that some entry names under `instead_of`.
    lifted: BTreeSet<&'p str>,
    /// How many more pairs [`Self::may_list_part_of`] compares.
    pairs_left: Cell<usize>,
}

impl<'p> Entries<'p> {
    fn of(policy: &'p ir::Policy) -> Self {
        let tools = || policy.tools.iter();
        let lifted = tools().flat_map(|tool| &tool.instead_of);
        Self {
            policy,
            hidden: Names::new(policy.hide.iter().map(|hidden| (&*hidden.name, ()))),
            listed: Names::new(tools().map(|tool| (&*tool.name, tool))),
            by_name: tools()
                .map(|tool| (&*tool.name, (Glob::new(&tool.name), tool)))
                .collect(),
            lifted: lifted.map(String::as_str).collect(),
            pairs_left: Cell::new(PAIRS_MAX),
        }
    }

    fn names(&self) -> impl Iterator<Item = &'p str> + use<'p> {
        let hidden = self.policy.hide.iter().map(|hidden| &*hidden.name);
        self.policy
            .tools
            .iter()
            .map(|tool| &*tool.name)
            .chain(hidden)
    }

    /// The steps that are written under exactly this name.
    fn steps(&self, name: &str) -> &'p [Step] {
        self.by_name.get(name).map_or(&[], |&(_, tool)| &tool.steps)
    }

    fn instead_of(&self, name: &str) -> &'p [String] {
        self.by_name
            .get(name)
            .map_or(&[], |&(_, tool)| &tool.instead_of)
    }

    /// Of a tool, or of the tools that match a pattern and no more exact entry.
    fn standing(&self, tool: &str) -> Standing<'p> {
        if self.hidden.find(tool).is_some() {
            return Standing::Hidden;
        }
        let entries = in_force(self.listed.matching(tool).copied());
        if entries.is_empty() {
            return Standing::Unlisted(self.policy.unlisted);
        }
        Standing::Listed(entries.into_iter().flat_map(|entry| &entry.steps).collect())
    }

    /// The steps of entries that every tool of this name or pattern meets, whatever else it
    /// matches.
    fn certain_steps(&self, tool: &str) -> Vec<&'p Step> {
        let entries = in_force(self.listed.matching(tool).copied()).into_iter();
        entries
            .filter(|entry| !Glob::is_glob(tool) || !self.lifted.contains(&*entry.name))
            .flat_map(|entry| &entry.steps)
            .collect()
    }

    /// Whether it is certain that no call of any tool of this name or pattern passes.
    fn closes(&self, tool: &str) -> bool {
        match self.standing(tool) {
            Standing::Hidden => true,
            Standing::Unlisted(ir::Unlisted::Allow) => false,
            Standing::Unlisted(ir::Unlisted::Deny) => !self.may_list_part_of(tool),
            Standing::Listed(_) => self
                .certain_steps(tool)
                .into_iter()
                .any(Step::always_denies),
        }
    }

    fn may_list_part_of(&self, pattern: &str) -> bool {
        if !Glob::is_glob(pattern) {
            return false;
        }
        let Some(left) = self.pairs_left.get().checked_sub(self.by_name.len()) else {
            return true;
        };
        self.pairs_left.set(left);
        let glob = Glob::new(pattern);
        self.by_name
            .values()
            .any(|(other, _)| other.overlaps(&glob))
    }
}

/// What is not compared may allow more.
pub(super) fn too_many(name: &'static str) -> Change {
    Change::Policy {
        name,
        what: "there are too many to compare, and tools that match several may follow another one"
            .to_owned(),
        allows_more: true,
    }
}

/// The changes under one name or pattern. A change of a pattern's rules is told at that pattern,
/// and not again at each entry to which it adds them.
fn entry(tool: &str, old: &Entries<'_>, new: &Entries<'_>, changes: &mut Vec<Change>) {
    let change = |what, allows_more| Change::Tool {
        tool: tool.to_owned(),
        what,
        allows_more,
    };
    let before = old.standing(tool);
    let after = new.standing(tool);
    let mut may_allow_more = !new.closes(tool);
    if before.word() != after.word() {
        let opens = may_allow_more && before.is_closed();
        let what = format!("{} → {}", before.word(), after.word());
        changes.push(change(what, opens));
        // That says it all.
        may_allow_more &= !opens;
    }
    let first = changes.len();
    let mut remaining = new.certain_steps(tool);
    remaining.extend(&new.policy.all);
    let had = old.instead_of(tool);
    let has = new.instead_of(tool);
    for pattern in has.iter().filter(|name| had.binary_search(name).is_err()) {
        for step in old.steps(pattern) {
            changes.push(match step.what.limit() {
                Some(limit) => {
                    let limit = short(limit);
                    let what = format!(
                        "its calls no longer count towards the limit of `{pattern}`, {limit}"
                    );
                    change(what, true)
                }
                None => change(
                    format!("lifted rule of `{pattern}`: {}", text::rule(step)),
                    !remaining.iter().any(|other| is_as_strict(other, step)),
                ),
            });
        }
    }
    for pattern in had.iter().filter(|name| has.binary_search(name).is_err()) {
        changes.push(change(format!("no longer lifts `{pattern}`"), false));
    }
    rules(tool, old.steps(tool), new.steps(tool), &remaining, changes);
    for change in changes.iter_mut().skip(first) {
        if let Change::Tool { allows_more, .. } = change {
            *allows_more &= may_allow_more;
        }
    }
}

/// Tells of each rule other than a limit that goes or comes. `others` are further new rules that
/// hold for the tool.
fn rules(tool: &str, old: &[Step], new: &[Step], others: &[&Step], changes: &mut Vec<Change>) {
    let mut tell = |what, allows_more| {
        changes.push(Change::Tool {
            tool: tool.to_owned(),
            what,
            allows_more,
        })
    };
    let [old, new] = [old, new]
        .map(|steps| Vec::from_iter(steps.iter().filter(|step| step.what.limit().is_none())));
    let meaning = |step: &&Step| {
        if step.always_denies() {
            String::new()
        } else {
            json(&(&step.what, &step.after))
        }
    };
    let [had, has] = [&old, &new].map(|steps| BTreeSet::from_iter(steps.iter().map(meaning)));
    for step in old.iter().filter(|step| !has.contains(&meaning(step))) {
        let mut present = new.iter().chain(others);
        let is_replaced = present.any(|other| is_as_strict(other, step));
        tell(format!("removed rule: {}", text::rule(step)), !is_replaced);
    }
    for step in new.iter().filter(|step| !had.contains(&meaning(step))) {
        tell(format!("new rule: {}", text::rule(step)), false);
    }
    if had == has && !old.iter().map(meaning).eq(new.iter().map(meaning)) {
        tell("the same rules in another order".to_owned(), false);
    } else if had == has
        && !old
            .iter()
            .map(|step| (&step.name, &step.message))
            .eq(new.iter().map(|step| (&step.name, &step.message)))
    {
        tell(
            "the name or the message of a rule changes".to_owned(),
            false,
        );
    }
}

/// How a tool is treated before its arguments are read.
enum Standing<'p> {
    Hidden,
    Unlisted(ir::Unlisted),
    /// With the steps of all entries that apply.
    Listed(Vec<&'p Step>),
}

impl<'p> Standing<'p> {
    /// Whether no call passes.
    fn is_closed(&self) -> bool {
        matches!(
            self,
            Standing::Hidden | Standing::Unlisted(ir::Unlisted::Deny)
        ) || self.steps().iter().any(|step| step.always_denies())
    }

    fn word(&self) -> &'static str {
        // Whether all calls of the tool are asked about, or some; `None` if none is.
        let asks = |whom: ir::Asked| {
            let asking = self
                .steps()
                .iter()
                .filter(|step| step.what.approval().is_some_and(|rule| rule.asked == whom));
            asking
                .map(|step| step.after.is_empty() && step.what.conditions().is_empty())
                .max()
        };
        match self {
            Standing::Hidden => "hidden",
            Standing::Unlisted(ir::Unlisted::Deny) => "denied by default",
            Standing::Unlisted(ir::Unlisted::Allow) => "allowed",
            Standing::Listed(steps) if steps.is_empty() => "allowed",
            Standing::Listed(_) if self.is_closed() => "always denied",
            Standing::Listed(_) => match (asks(ir::Asked::Approvers), asks(ir::Asked::User)) {
                (Some(true), _) => "needs approval",
                (Some(false), _) => "needs approval for some calls",
                (None, Some(true)) => "needs confirmation",
                (None, Some(false)) => "needs confirmation for some calls",
                (None, None) => "allowed under rules",
            },
        }
    }

    fn steps(&self) -> &[&'p Step] {
        match self {
            Standing::Listed(steps) => steps,
            Standing::Hidden | Standing::Unlisted(_) => &[],
        }
    }
}

/// A limit's identity within a policy on a server (docs/src/limits.md).
type Identity = (Option<String>, String, &'static str, String, bool, bool);

fn identities(policy: &ir::Policy) -> BTreeMap<Identity, (&Step, &Limit)> {
    let limits = policy
        .steps()
        .filter_map(|(tool, step)| Some((tool, step, step.what.limit()?)));
    limits
        .map(|(tool, step, limit)| {
            let identity = (
                tool.map(str::to_owned),
                limit.counter.clone(),
                limit.scope.as_str(),
                window(limit),
                limit.scale == Scale::Micro,
                policy.shadow,
            );
            (identity, (step, limit))
        })
        .collect()
}

fn window(limit: &Limit) -> String {
    match limit.kind {
        Kind::Rate(window) => window.name(),
        Kind::InFlight => String::new(),
    }
}

fn limits(old: &ir::Policy, new: &Entries<'_>, changes: &mut Vec<Change>) {
    let (before, after) = (identities(old), identities(new.policy));
    let mut tell = |rule: &str, counter, what, allows_more| {
        changes.push(Change::Limit {
            rule: rule.to_owned(),
            counter,
            what,
            allows_more,
        });
    };
    for (identity, (step, limit)) in &after {
        let Some((was_step, was)) = before.get(identity) else {
            // The counter has the same name but another window, scope or scale: the author may expect it to keep its
            // count.
            let other = before
                .iter()
                .find(|(other, _)| (&other.0, &other.1) == (&identity.0, &identity.1));
            let what = match other {
                Some((_, (_, was))) => format!("{} → {}", short(was), short(limit)),
                None => format!("new: {}", short(limit)),
            };
            tell(&step.rule, CounterChange::StartsOver, what, false);
            continue;
        };
        let counter = if was.key == limit.key {
            CounterChange::Kept
        } else {
            CounterChange::StartsOver
        };
        if short(was) != short(limit) {
            tell(
                &step.rule,
                counter,
                format!("{} → {}", short(was), short(limit)),
                !limits_as_much(limit, was),
            );
        } else if json(was) != json(limit) || was_step.message != step.message {
            tell(
                &step.rule,
                counter,
                "its message, increment, refunds or `on_unreachable` change".to_owned(),
                !limits_as_much(limit, was),
            );
        }
    }
    for ((tool, ..), (step, limit)) in before
        .iter()
        .filter(|(identity, _)| !after.contains_key(*identity))
    {
        tell(
            &step.rule,
            CounterChange::Ends,
            format!("gone: {}", short(limit)),
            tool.as_ref().is_none_or(|tool| !new.closes(tool)),
        );
    }
}

fn short(limit: &Limit) -> String {
    let max = limit
        .max
        .map_or("unbounded".to_owned(), |max| limit.scale.show(max));
    let per = match limit.kind {
        Kind::Rate(window) => text::per(&window.name()),
        Kind::InFlight => "in flight".to_owned(),
    };
    let of = match &limit.amount {
        ir::Amount::From(path) => format!(" of {path}"),
        ir::Amount::Fixed(_) => String::new(),
    };
    format!(
        "{max}{of} {per} {}{}",
        text::counted_for(limit),
        text::wait(limit.wait_ms)
    )
}
