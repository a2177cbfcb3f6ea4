//! The comparison of two policies never overlooks what allows more.

#![allow(clippy::unwrap_used, reason = "a test ends at what it does not expect")]

use proptest::{prelude::*, sample::select, test_runner::RngSeed};
use proto::policy::{
    Glob, Loaded,
    dialect::load_kept,
    load,
    report::{self, Change},
};
use serde_json::{Value, json};

const ENTRIES: [&str; 7] = ["ab", "a", "b", "a*", "*b", "ac*", "*"];
const TOOLS: [&str; 7] = ["ab", "a", "b", "acb", "ac", "cb", "c"];

fn condition() -> impl Strategy<Value = Value> {
    let tests = (
        select(&["lt", "lte", "gt", "gte", "eq", "neq"][..]),
        select(&["args.n", "args.m"][..]),
        1..4,
    );
    tests.prop_map(|(op, path, value)| json!({ "path": path, "op": op, "value": value }))
}

/// One rule or limit, with the key of its list.
fn step() -> impl Strategy<Value = (&'static str, Value)> {
    let rule = (
        select(&["require", "deny_if", "approve", "confirm"][..]),
        prop::collection::vec(condition(), 0..3),
    );
    let limit = (0..4, select(&["args.n", "args.m"][..]));
    prop_oneof![
        4 => rule.prop_map(|(list, conditions)| (list, json!({ "conditions": conditions }))),
        1 => limit.prop_map(|(max, path)| ("limits", json!([{ "counter": "c", "window": "day", "max": max, "increment_from": path }]))),
    ]
}

#[derive(Clone, Debug)]
enum Edit {
    Add(Option<&'static str>, (&'static str, Value)),
    Remove(Option<&'static str>, &'static str),
    Forget(&'static str),
    Hide(&'static str),
    Lift(&'static str, &'static str),
    Default,
    Reverse,
}

fn edit() -> impl Strategy<Value = Edit> {
    let entry = || prop::option::weighted(0.9, select(&ENTRIES[..]));
    let lists = select(&["require", "deny_if", "approve", "confirm", "limits"][..]);
    prop_oneof![
        8 => (entry(), step()).prop_map(|(entry, step)| Edit::Add(entry, step)),
        4 => (entry(), lists).prop_map(|(entry, list)| Edit::Remove(entry, list)),
        2 => select(&ENTRIES[..]).prop_map(Edit::Forget),
        1 => select(&ENTRIES[..6]).prop_map(Edit::Hide),
        4 => (select(&ENTRIES[..]), select(&ENTRIES[3..])).prop_map(|(name, pattern)| Edit::Lift(name, pattern)),
        1 => Just(Edit::Default),
        1 => Just(Edit::Reverse),
    ]
}

#[derive(Clone, Default)]
struct Document {
    denies: bool,
    hide: Vec<&'static str>,
    entries: Vec<(Option<&'static str>, Value)>,
}

impl Document {
    fn entry(&mut self, name: Option<&'static str>) -> &mut Value {
        if self.entries.iter().all(|(known, _)| *known != name) {
            self.entries.push((name, json!({})));
        }
        &mut self
            .entries
            .iter_mut()
            .find(|(known, _)| *known == name)
            .unwrap()
            .1
    }

    fn edited(mut self, edits: Vec<Edit>) -> Self {
        for edit in edits {
            match edit {
                Edit::Add(name, ("limits", mut limits)) => {
                    limits[0]["counter"] = json!(name.map_or("all", |_| "own"));
                    self.entry(name)["limits"] = limits;
                }
                Edit::Add(name, (list, rule)) => self.entry(name)[list] = json!([rule]),
                Edit::Remove(name, list) => {
                    drop(self.entry(name).as_object_mut().unwrap().remove(list))
                }
                Edit::Forget(name) => self.entries.retain(|(known, _)| *known != Some(name)),
                Edit::Hide(name) if self.hide.contains(&name) => {
                    self.hide.retain(|known| *known != name)
                }
                Edit::Hide(name) => self.hide.push(name),
                Edit::Lift(name, pattern) => self.entry(Some(name))["instead_of"] = json!(pattern),
                Edit::Default => self.denies = !self.denies,
                Edit::Reverse => self.entries.reverse(),
            }
        }
        self
    }

    fn text(&self) -> String {
        let tools = self
            .entries
            .iter()
            .filter_map(|(name, rules)| Some(format!("\"{}\": {rules}", (*name)?)));
        let all = self
            .entries
            .iter()
            .find(|(name, _)| name.is_none())
            .map_or(json!({}), |(_, rules)| rules.clone());
        let (default, tools) = (
            if self.denies { "deny" } else { "allow" },
            Vec::from_iter(tools).join(", "),
        );
        format!(
            r#"{{"version": "1", "default": "{default}", "hide": {}, "all_tools": {all}, "tools": {{{tools}}}}}"#,
            json!(self.hide)
        )
    }
}

fn is_about(change: &Change, tool: &str) -> bool {
    match change {
        Change::Policy { .. } => true,
        Change::Item { .. } => false,
        Change::Tool { tool: names, .. } => names
            .split(" and ")
            .all(|name| Glob::new(name).matches(tool)),
        Change::Limit { rule, .. } => rule
            .strip_prefix("/tools/")
            .is_none_or(|rest| Glob::new(rest.split('/').next().unwrap()).matches(tool)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, rng_seed: RngSeed::Fixed(40), failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn a_tool_whose_call_passes_only_under_the_new_policy_is_said_to_allow_more(
        first in prop::collection::vec(edit(), 1..10),
        then in prop::collection::vec(edit(), 1..3),
    ) {
        let old = Document::default().edited(first);
        let texts = [old.text(), old.edited(then).text()];
        let [old, new] = texts.each_ref().map(|text| load_kept(text).unwrap());
        let changes = report::compare(&old, &new);
        prop_assert!(changes.is_sorted_by_key(|change| !change.allows_more()));
        let values = [json!(1), json!(2), json!(3), json!("x")];
        let both = values.iter().flat_map(|n| values.iter().map(move |m| json!({ "n": n, "m": m })));
        let arguments: Vec<_> = both.chain([json!({}), json!({ "n": 2 })]).map(|arguments| arguments.to_string()).collect();
        for tool in TOOLS.iter().filter(|tool| !changes.iter().any(|change| change.allows_more() && is_about(change, tool))) {
            for arguments in &arguments {
                let call = proto::trial::Trial::of_tool(tool, arguments, 0);
                let passes = |policy: &Loaded| proto::trial::trial(Default::default(), policy, &call).unwrap().admitted;
                prop_assert!(passes(&old) || !passes(&new), "{tool} {arguments}: {texts:#?} {changes:#?}");
            }
        }
    }
}

fn lines(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new]
        .map(|tools| load(&format!("version: '1'\ndefault: deny\ntools: {{{tools}}}")).unwrap());
    report::compare(&old, &new)
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn rules_that_go_are_listed_first_and_in_words() {
    let at_most = |max: u32| {
        format!(
            "refund: {{require: [{{conditions: [{{path: args.amount, op: lte, value: {max}}}]}}]}}"
        )
    };
    let asking = "refund: {approve: [{conditions: [{path: args.reason, op: eq, value: fraud}]}]}";
    assert_eq!(
        lines(&at_most(500), asking),
        [
            "tool refund: allows more: removed rule: requires that args.amount is at most 500",
            "tool refund: allowed under rules → needs approval for some calls",
            "tool refund: new rule: a call where args.reason is \"fraud\" needs the approval of any approver within 30m",
        ]
    );
    assert!(lines(&at_most(500), &at_most(500_000))[0].contains("allows more"));
    assert!(
        !lines(&at_most(500), &at_most(50))
            .concat()
            .contains("allows more")
    );
}

#[test]
fn a_tool_that_leaves_a_shared_budget_allows_more() {
    let budget = |max: u32| format!("{{limits: [{{counter: c, window: day, max: {max}}}]}}");
    let shared = format!("'refund_*': {}", budget(1_000));
    let added = format!("{shared}, refund_card: {}", budget(500));
    assert!(!lines(&shared, &added).concat().contains("allows more"));
    let lifting = added.replace("refund_card: {", "refund_card: {instead_of: 'refund_*', ");
    assert_eq!(
        lines(&shared, &lifting)[0],
        "tool refund_card: allows more: its calls no longer count towards the limit of `refund_*`, 1000 per day for each grant"
    );
}

#[test]
fn a_limit_that_moves_from_all_tools_to_a_pattern_allows_more() {
    let limits = "{limits: [{counter: c, window: day, max: 2}]}";
    let texts = [
        format!("all_tools: {limits}\ntools: {{t: {{}}}}"),
        format!("tools: {{t: {{instead_of: '*'}}, '*': {limits}}}"),
    ];
    let [old, new] =
        texts.map(|rest| load(&format!("version: '1'\ndefault: allow\n{rest}")).unwrap());
    assert!(
        report::compare(&old, &new)
            .iter()
            .any(|change| change.allows_more() && is_about(change, "t"))
    );
}
