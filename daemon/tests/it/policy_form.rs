//! The model behind the policy editor: rows are read from a document's text, and written back as small edits of it.

use daemon_config::policy_form::{
    Action, EMPTY, Effect, Field, Kind, Limit, Refusal, Row, arguments,
};
use daemon_tests_support::setups::policy_form::{RICH, read, shipped, when};
use proto::policy::report;
use serde_json::json;

/// A native policy in YAML whose default is to deny.
pub fn yaml(rest: &str) -> String {
    format!("{EMPTY}{rest}")
}

pub fn edit(text: &str, tool: &str, change: impl Fn(&mut Row)) -> Result<String, Refusal> {
    let form = read(text);
    let mut row = form.row(tool);
    change(&mut row);
    Ok(form.with_row(tool, &row, &[])?.text().to_owned())
}

const LIMIT: &str = "{ counter: calls, window: minute, max: 30 }";

#[test]
fn another_action_is_a_small_edit_in_the_style_of_the_document() {
    use Action::*;
    for (before, action, after) in [
        ("", Allow, "tools:\n  a: {}\n"),
        ("", Hide, "hide:\n  - a\n"),
        (
            "tools: {} # none yet\n",
            Allow,
            "tools: # none yet\n  a: {}\n",
        ),
        ("tools:\n  b: {}", Allow, "tools:\n  b: {}\n  a: {}"),
        (
            "Tools:\n    a: {}  # é\n    b: {}\n",
            Limit,
            "Tools:\n    a:  # é\n        limits:\n            - counter: calls\n              window: minute\n              max: 30\n    b: {}\n",
        ),
        (
            "tools:\n  a:\n    limits:\n    - LIMIT\n\n  # next\n  b: {}\n",
            Allow,
            "tools:\n  a: {}\n\n  # next\n  b: {}\n",
        ),
        (
            "tools:\n  a: { limits: [LIMIT] }\n",
            Approve,
            "tools:\n  a: { limits: [LIMIT], approve: [{ conditions: [] }] }\n",
        ),
        (
            "tools:\n  a: {}\n",
            Deny,
            "tools:\n  a:\n    deny_if:\n      - conditions: []\n",
        ),
        (
            "tools: {b: {}, a: {}}\nhide: [x]\n",
            Hide,
            "tools: {b: {}}\nhide: [x, a]\n",
        ),
        (
            "hide: [a, 'it''s', y]\n",
            Allow,
            "hide: ['it''s', y]\ntools:\n  a: {}\n",
        ),
        (
            "hide:\n  # why\n  - a # and more\n",
            Allow,
            "tools:\n  # why\n  # and more\n  a: {}\n",
        ),
        (
            "tools:\n  # Reading\n  a: {}\n  b: {}\n",
            Hide,
            "tools:\n  # Reading\n  b: {}\nhide:\n  - a\n",
        ),
        (
            "tools:\n  \"a*\": { limits: [LIMIT] }\n",
            Allow,
            "tools:\n  \"a*\": { limits: [LIMIT] }\n  a:\n    instead_of: \"a*\"\n",
        ),
        (
            "tools:\n  a: &same {}\n  b: *same\nhide: [x]\n",
            Allow,
            "tools:\n  a: &same {}\n  b: *same\nhide: [x]\n",
        ),
    ] {
        let [before, after] = [before, after].map(|text| yaml(&text.replace("LIMIT", LIMIT)));
        let changed = edit(&before, "a", |row| row.action = action);
        assert_eq!(changed, Ok(after), "{action:?} in\n{before}");
    }
}

#[test]
fn json_stays_json_with_its_comments_and_commas() {
    let json =
        |rest: &str| format!("{{\n\t\"version\": \"1\",\n\t\"default\": \"deny\"{rest}\n}}\n");
    for (before, action, after) in [
        (
            " // safe",
            Action::Allow,
            ", // safe\n\t\"tools\": {\n\t\t\"a\": {}\n\t}",
        ),
        (",", Action::Hide, ",\n\t\"hide\": [\"a\"],"),
        (
            ",\n\t\"hide\": [\n\t\t\"x\", /* kept, ] */\n\t\t\"a\"\n\t],\n\t\"tools\": {\"b\": {}}",
            Action::Allow,
            ",\n\t\"hide\": [\n\t\t\"x\" /* kept, ] */\n\t],\n\t\"tools\": {\"b\": {}, \"a\": {}}",
        ),
        (
            ",\n\t\"tools\": {\n\t\t\"a\": {}\n\t}",
            Action::Deny,
            ",\n\t\"tools\": {\n\t\t\"a\": {\n\t\t\t\"deny_if\": [\n\t\t\t\t{ \"conditions\": [] }\n\t\t\t]\n\t\t}\n\t}",
        ),
    ] {
        let changed = edit(&json(before), "a", |row| row.action = action);
        assert_eq!(changed, Ok(json(after)), "{before}");
    }
}

#[test]
fn a_changed_field_changes_its_value_and_no_other_byte() {
    type Change = fn(&mut Row);
    let changes: [(Change, &str, &str); 7] = [
        (|row| row.limits[0].max = "2_000".into(), "\"1000\"", "2000"),
        (|row| row.limits[0].window = "week".into(), "daily", "week"),
        (
            |row| row.limits[0].scope = "all".into(),
            "customer\n",
            "customer\n        scope: all\n",
        ),
        (
            |row| row.rules[0].conditions[0].op = "gte".into(),
            "op: gt",
            "op: gte",
        ),
        (
            |row| row.rules[0].conditions[1].value += ", no",
            "[usd, 'a,b', '5', 5]",
            "[usd, \"a,b\", \"5\", 5, \"no\"]",
        ),
        (
            |row| row.rules[0].message = "a: #b".into(),
            ">\n          Over\n          the bound",
            "\"a: #b\"",
        ),
        (
            |row| drop(row.rules[0].conditions.remove(0)),
            "          - path: args.amount\n            op: gt\n            value: 100\n",
            "",
        ),
    ];
    for (change, old, new) in changes {
        assert_eq!(edit(RICH, "refund", change), Ok(RICH.replace(old, new)));
    }
}

#[test]
fn a_row_says_what_it_does_not_show() {
    let form = read(RICH);
    for (tool, action, note) in [
        ("refund", Action::Approve, ": key, max_in_flight"),
        ("get_user", Action::Allow, "pattern get_*"),
        ("two", Action::Allow, "anchor"),
        ("drop_all", Action::Hide, "pattern drop_*"),
    ] {
        assert_eq!(form.row(tool).action, action, "{tool}");
        let notes = form.standing(tool).notes.concat();
        assert!(notes.contains(note), "{tool}: {notes}");
    }
    assert_eq!(form.standing("other").line, None);
}

#[test]
fn an_edit_that_would_reach_other_tools_is_refused() {
    for (tool, why) in [
        ("one", "anchor"),
        ("two", "anchor"),
        ("drop_all", "pattern"),
        ("a*", "any characters"),
        ("a, b", "several names"),
    ] {
        let refusal = edit(RICH, tool, |row| row.action = Action::Limit).unwrap_err();
        assert!(refusal.message.contains(why), "{tool}: {refusal:?}");
    }
}

#[test]
fn a_wrong_entry_is_told_with_its_field() {
    for (op, value, why) in [
        ("gt", "much", "number"),
        ("gt", "1,000", "country"),
        ("regex", "(", "pattern"),
        ("eq", "", "value"),
        ("eq", "\"a", "quotes"),
        ("within", "../x", "directory"),
    ] {
        let add = |row: &mut Row| row.rules.push(when(Effect::Deny, "args.a", op, value));
        let refusal = edit(RICH, "refund", add).unwrap_err();
        assert_eq!(refusal.field, Field::Condition(1, 0), "{refusal:?}");
        assert!(refusal.message.contains(why), "{refusal:?}");
    }
    let refusal = edit(RICH, "refund", |row| row.limits[0].max = "-1".into());
    assert_eq!(refusal.unwrap_err().field, Field::Limit(0));
}

#[test]
fn stepping_through_the_actions_leaves_nothing_behind_and_keeps_conditions() {
    let guarded =
        "tools:\n  a:\n    require:\n      - conditions: [{ path: args.n, op: lt, value: 5 }]\n";
    for start in ["tools:\n  b: {}\n  a: {}\n", guarded].map(yaml) {
        let mut text = start.clone();
        for action in Action::ALL.into_iter().cycle().skip(1).take(5) {
            text = edit(&text, "a", |row| row.action = action).unwrap();
            assert_eq!(read(&text).row("a").action, action);
        }
        assert_eq!(text, start);
    }
}

#[test]
fn no_choice_loses_a_chosen_limit_or_a_key_without_a_field() {
    let limited = yaml("tools:\n  a: { limits: [{ counter: c, window: day, max: 5 }] }\n");
    let approved = edit(&limited, "a", |row| row.action = Action::Approve).unwrap();
    assert_eq!(
        edit(&approved, "a", |row| row.action = Action::Limit).unwrap(),
        limited
    );

    let named = yaml(
        "tools:\n  a:\n    approve: [{ conditions: [{ path: args.n, op: gt, value: 5 }], needs: 2 }]\n",
    );
    let refused = edit(&named, "a", |row| row.rules[0].effect = Effect::Deny).unwrap_err();
    assert!(
        refused.message.contains("only the text shows"),
        "{refused:?}"
    );
    let many = |row: &mut Row| row.limits = vec![Limit::new(1, "day"); 49];
    assert!(
        edit(&named, "a", many)
            .unwrap_err()
            .message
            .contains("at most 48")
    );
}

#[test]
fn a_quote_inside_an_item_swallows_no_other() {
    let rule = when(Effect::Deny, "args.x", "in", r#"5" disk, "a, b", prod"#);
    let text = edit(&yaml("tools:\n  a: {}\n"), "a", |row| {
        row.rules = vec![rule.clone()]
    })
    .unwrap();
    let document: serde_json::Value =
        proto::doc::from_node(&proto::doc::parse(&text).unwrap()).unwrap();
    let items = &document["tools"]["a"]["deny_if"][0]["conditions"][0]["value"];
    assert_eq!(*items, json!(["5\" disk", "a, b", "prod"]));
}

#[test]
fn two_changes_are_joined_only_if_each_keeps_its_tool() {
    let base = "version: '1'\ndefault: allow\ntools:\n  a:\n    require:\n      - conditions: [{ path: args.n, op: lt, value: 5 }]\n";
    let with = |tool, action| edit(base, tool, |row| row.action = action).unwrap();
    let theirs = with("b", Action::Limit);
    assert_eq!(
        daemon_config::policy_form::merge(base, &theirs, &with("a", Action::Deny)),
        None
    );
    let joined =
        read(&daemon_config::policy_form::merge(base, &theirs, &with("c", Action::Deny)).unwrap());
    assert_eq!(
        ["a", "b", "c"].map(|tool| joined.row(tool).action),
        [Action::Allow, Action::Limit, Action::Deny]
    );
}

#[test]
fn a_schema_gives_arguments_with_their_kinds() {
    let found = arguments(&json!({
        "required": ["id"],
        "properties": {
            "id": { "type": "string", "enum": ["5", "6"] },
            "a.b": { "anyOf": [{ "type": "integer" }, { "type": "null" }] },
            "paths": { "type": "array", "items": { "type": "string" } },
            "tree": { "$ref": "#/$defs/tree" },
        },
        "$defs": { "tree": { "type": "object", "properties": { "up": { "$ref": "#/$defs/tree" } } } },
    }));
    let kinds: Vec<_> = found.iter().map(|a| (&*a.path, a.kind)).collect();
    let expected = [
        ("args.id", Kind::Text),
        ("args[\"a.b\"]", Kind::Number),
        ("args.paths", Kind::List),
        ("args.tree", Kind::Object),
        ("args.paths[*]", Kind::File),
        ("args.tree.up", Kind::Object),
        ("args.tree.up.up", Kind::Object),
    ];
    assert_eq!(kinds, expected);
    let mut row = Row::plain(Action::Allow);
    row.rules.push(when(Effect::Require, "args.id", "eq", "5"));
    let form = read(EMPTY).with_row("a", &row, &found).unwrap();
    assert!(form.text().contains("value: \"5\""), "{}", form.text());
}

#[test]
fn a_converted_policy_keeps_its_counters_and_its_rows() {
    let foreign = shipped().into_iter().map(|text| read(&text));
    for old in foreign.filter(|form| !form.is_native()) {
        let new = old
            .converted()
            .unwrap_or_else(|why| panic!("{why}\n{}", old.text()));
        assert!(new.is_native());
        assert!(old.names().all(|name| old.row(name) == new.row(name)));
        for change in report::compare(old.loaded(), new.loaded()) {
            if let report::Change::Limit { counter, .. } = &change {
                assert_eq!(*counter, report::CounterChange::Kept, "{change}");
            }
        }
    }
    let reading = "version: '1'\ntools:\n  a: {rules: [{name: n, rate_limit: 5/hour}]}\n  b:
    rules: [{name: n, conditions: [{path: state.a._rate_hour, op: gt, value: 0}]}]\n";
    assert!(read(reading).converted().unwrap_err().contains("line 5"));
}

#[test]
fn a_budget_and_approvers_are_written_and_taken_back() {
    let before = yaml(
        "tools:\n  pay:\n    limits: [{ counter: c, window: day, max: 500 }]\n    approve: [{ conditions: [], needs: 2 }]\n",
    );
    let set = |text: &str, amount: &str, by: &str| {
        let change = |row: &mut Row| {
            row.limits[0].amount = amount.into();
            row.rules[0].by = by.into();
        };
        edit(text, "pay", change).unwrap()
    };
    let after = set(&before, "args.amount", "finance, legal");
    assert_eq!(
        after,
        before
            .replace("500", "500, increment_from: args.amount")
            .replace("needs: 2", "needs: 2, by: [finance, legal]")
    );
    assert_eq!(set(&after, "", ""), before);
}

#[test]
fn a_counter_that_the_form_has_named_says_what_it_counts() {
    let before = yaml(&format!(
        "tools:\n  a: {{ limits: [{LIMIT}, {{ counter: budget, window: day, max: 9 }}] }}\n"
    ));
    let count = |text: &str, amount: &str| {
        edit(text, "a", |row| row.limits[0].amount = amount.into()).unwrap()
    };
    let after = count(&before, "args.amount");
    assert!(
        after.contains("counter: budget_2,") && !after.contains("calls"),
        "{after}"
    );
    assert_eq!(count(&after, ""), before);
}

#[test]
fn no_rule_that_a_row_does_not_show_or_an_action_does_not_name_is_lost() {
    let approval = yaml("tools:\n  a: { approve: [{ by: [ana] }] }\n");
    let refusal = edit(&approval, "a", |row| row.action = Action::Limit).unwrap_err();
    assert!(
        refusal
            .message
            .contains("would remove this tool's approval")
    );

    let denied = yaml(
        "resources:\n  default: deny\n  uris: { '*.env': { deny_if: [{ conditions: [] }] } }\n",
    );
    let form = read(&denied).in_section(daemon_config::policy_form::PolicySection::Resources);
    let uri = "file:///srv/prod.env";
    let allowed = form.with_row(uri, &Row::plain(Action::Allow), &[]).unwrap();
    assert!(!allowed.text().contains("instead_of"));
    assert_eq!(
        allowed.standing(uri).notes,
        ["The rules of the pattern *.env apply as well."]
    );
}

/// The code of the decision about a call of `ab`, and the rules of the limits that count it.
fn decision(text: &str) -> (&'static str, Vec<String>) {
    let report = proto::trial::trial(
        Default::default(),
        read(text).loaded(),
        &proto::trial::Trial::of_tool("ab", "{}", 0),
    )
    .unwrap();
    let rule = |charge: &String| charge.split(':').next().unwrap().to_owned();
    (report.code, report.charges.iter().map(rule).collect())
}

#[test]
fn a_row_leaves_its_pattern_only_when_a_rule_is_loosened() {
    let before = yaml("tools:\n  a*: { limits: [{ counter: c, window: day, max: 10 }] }\n");
    let with_max = |text: &str, max: &str| edit(text, "ab", |row| row.limits[0].max = max.into());
    let tighter = with_max(&before, "5").unwrap();
    assert_eq!(
        decision(&tighter).1,
        ["/tools/ab/limits/c", "/tools/a*/limits/c"]
    );
    for start in [&before, &tighter] {
        let looser = with_max(start, "50").unwrap();
        assert_eq!(decision(&looser).1, ["/tools/ab/limits/c"], "{looser}");
    }

    let unshown = yaml(
        "tools:\n  a*: { approve: [{}], limits: [{ counter: c, window: day, max: 10 }] }\n  \
         ab: { limits: [{ counter: c, window: day, max: 5 }] }\n",
    );
    let refusal = with_max(&unshown, "50").unwrap_err();
    assert!(refusal.message.contains("also lift its other rules"));
}

#[test]
fn a_tool_that_is_to_pass_becomes_an_exception_to_its_pattern() {
    for entry in ["", "  ab: { mask: [{ find: [card] }] }\n"] {
        let under = |rules: &str| read(&yaml(&format!("tools:\n  a*: {{ {rules} }}\n{entry}")));
        let asking = under("approve: [{}]");
        let denying = under("deny_if: [{ conditions: [] }]");
        for changed in [asking.without_questions("ab"), denying.without_denial("ab")] {
            let text = changed.unwrap().text().to_owned();
            assert_eq!(decision(&text).0, "admit", "{text}");
        }
    }
}

#[test]
fn a_converted_policy_keeps_its_exceptions() {
    let old = read("tools: { a*: { rules: [{ action: deny }] }, ab: { instead_of: a* } }");
    assert_eq!(decision(old.converted().unwrap().text()).0, "admit");
}

#[test]
fn a_conversion_and_a_new_entry_keep_what_a_missing_section_meant() {
    let resources = daemon_config::policy_form::PolicySection::Resources;
    let catalogue = read("default: deny\ntools: { a: { rules: [] } }");
    let converted = catalogue.converted().unwrap();
    for section in daemon_config::policy_form::PolicySection::OPTIONAL {
        let is_open = section != daemon_config::policy_form::PolicySection::Events;
        assert_eq!(converted.in_section(section).allows_others(), is_open);
    }

    let inherited = read("version: '1'\ndefault: deny\ntools: { a: {} }\n").in_section(resources);
    let added = inherited.with_entry("db://notes").unwrap();
    assert!(!added.allows_others());
    assert!(added.names().eq(["db://notes"]));
    let emptied = added.without("db://notes").unwrap();
    assert_eq!(
        emptied.without_idle_section().unwrap().text(),
        inherited.text()
    );
    let opened = inherited.with_default(true).unwrap();
    assert!(opened.without_idle_section().is_none());
}
