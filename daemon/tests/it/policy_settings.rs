//! Masks, marks, fixed arguments, deciders, resources and prompts in the policy editor.

use crate::{
    policy_editor::{EDIT, Screen, before, put, stored},
    policy_form::{edit, yaml},
};
use daemon_config::policy_form::{Action, EMPTY, Effect, Field, Row, SettingKey};
use daemon_tests_support::{
    setups::policy_form::{GUARDED, read},
    upstream,
};
use proto::mask::DataKind;
use serde_json::json;

#[test]
fn a_changed_rule_changes_no_other_byte() {
    type Change = fn(&mut Row);
    let changes: [(&str, Change, &str, &str); 7] = [
        (
            "customer",
            |row| row.set_masked(DataKind::Email, true),
            "[card]",
            "[card, email]",
        ),
        (
            "customer",
            |row| row.set_masked(DataKind::Card, false),
            "      - find: [card] # for the auditors\n",
            "",
        ),
        (
            "issues",
            |row| *row.settings.get_mut(&SettingKey::Set).unwrap() += "0",
            "top: 5",
            "top: 50",
        ),
        (
            "issues",
            |row| row.rules[0].conditions[0].op = "not_in".into(),
            "op: in",
            "op: not_in",
        ),
        (
            "issues",
            |row| row.rules[0].conditions[0].value = "\"{ claim: x }\"".into(),
            "{ claim: groups }",
            "[\"{ claim: x }\"]",
        ),
        (
            "mail",
            |row| row.rules[0].after += ", private",
            "after: [untrusted]",
            "after: [untrusted, private]",
        ),
        (
            "post",
            |row| row.rules[0].after.clear(),
            "after: untrusted",
            "conditions: []",
        ),
    ];
    for (tool, change, old, new) in changes {
        assert_eq!(edit(GUARDED, tool, change), Ok(GUARDED.replace(old, new)));
    }
}

#[test]
fn a_rule_keeps_its_marks_under_another_action_or_effect() {
    assert_eq!(read(GUARDED).row("post").action, Action::Allow);
    let limited = edit(GUARDED, "post", |row| row.action = Action::Limit).unwrap();
    assert!(limited.contains("- after: untrusted"), "{limited}");
    let denied = edit(GUARDED, "mail", |row| row.rules[0].effect = Effect::Deny).unwrap();
    assert_eq!(read(&denied).row("mail").rules[0].after, "untrusted");
}

#[test]
fn a_mask_neither_allows_a_denied_tool_nor_is_lost_under_a_pattern() {
    let saved = read(GUARDED);
    for tool in ["unnamed", "refund_card"] {
        let mut row = saved.row(tool);
        row.set_masked(DataKind::Iban, true);
        let written = saved
            .with_row_since(Some(&saved), tool, &row, &[])
            .unwrap()
            .row(tool);
        assert_eq!(
            (written.action, written.settings),
            (row.action, row.settings)
        );
    }
    assert!(
        saved
            .standing("refund_card")
            .notes
            .concat()
            .contains("adds: authorize, marks")
    );
}

#[test]
fn a_risk_changes_no_rule_and_no_rule_changes_a_risk() {
    let text =
        yaml("tools:\n  rated: { risk: low }\n  \"get_*\": { approve: [{}] }\n  plain: {}\n");
    let saved = read(&text);
    for (tool, action) in ["rated", "get_one", "plain", "unnamed"]
        .into_iter()
        .flat_map(|tool| Action::ALL.map(|action| (tool, action)))
    {
        let mut row = saved.row(tool);
        row.settings.insert(SettingKey::Risk, "high".into());
        let rated = saved.with_row_since(Some(&saved), tool, &row, &[]).unwrap();
        assert_eq!(rated.row(tool), row, "{}", rated.text());
        row.action = action;
        let switched = rated.with_row_since(Some(&saved), tool, &row, &[]).unwrap();
        let found = switched.row(tool);
        assert_eq!(
            (found.action, found.settings),
            (action, row.settings),
            "{}",
            switched.text()
        );
    }
}

#[test]
fn a_posture_is_one_click_and_the_trial_knows_the_tools_risk() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let open = "version: \"1\"\ndefault: allow\n";
    put(&gate, open);
    let mut tab = Screen::of(&gate);
    tab.open(EDIT)
        .set("posture", "ask")
        .set("tool", "delete_customer")
        .press("update");
    tab.says("Needs approval").says("it deletes");
    assert_eq!(*tab.field("text"), format!("{open}posture: ask\n"));
    tab.set("posture", "open").press("update");
    assert_eq!(tab.field("text"), open);
}

#[test]
fn a_slip_in_a_setting_is_told_beside_its_field() {
    for (key, typed, why) in [
        (SettingKey::Mask, "find: [cards]", "card"),
        (SettingKey::Mask, "{ find: [card }", "YAML"),
        (SettingKey::ResultMax, "much", "size"),
        (SettingKey::Risk, "grave", "critical"),
        (SettingKey::AuditArgs, "path", "args."),
        (SettingKey::Marks, "one two", "one name"),
        (SettingKey::Marks, "a]\ndefault: [allow", "one line"),
        (SettingKey::Set, "args.user: { claims: sub }", "claim: NAME"),
        (SettingKey::Authorize, " ", "Enter a value"),
    ] {
        let refusal = edit(GUARDED, "mail", |row| {
            drop(row.settings.insert(key, typed.into()))
        })
        .unwrap_err();
        assert!(
            refusal.field == Field::Setting(key) && refusal.message.contains(why),
            "{typed}: {refusal:?}"
        );
    }
}

#[test]
fn every_rule_is_written_by_the_form_alone() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    put(&gate, EMPTY);
    let mut tab = Screen::of(&gate);
    tab.open(EDIT)
        .set("resources", "allow")
        .press_in("all_tools", "mask card");
    tab.set("resources", "deny")
        .press_in("all_tools", "unmask card");
    let chosen = format!("{EMPTY}resources:\n  default: deny\n");
    assert_eq!(*tab.field("text"), chosen);
    tab.open(EDIT);

    for button in [
        "mask secrets",
        "mask card",
        "set result_max",
        "set marks_last",
    ] {
        tab.press_in("all_tools", button);
    }
    tab.choose("echo", "", "Approve")
        .press("update")
        .press_in("echo", "add args.message");
    tab.choose("echo", ".r0.0.op", "not_like")
        .choose("echo", ".r0.0.value", "*@example.com")
        .choose("echo", ".r0.after", "untrusted");
    tab.press_in("echo", "set set")
        .press_in("echo", "set authorize")
        .press("review")
        .says("Nothing is saved");
    tab.choose("echo", ".set", "args.user: { claim: sub }")
        .choose("echo", ".authorize", "cerbos");
    tab.set("resources.new", "db://{table}")
        .press("add resources")
        .says("template's variables");
    assert_eq!(tab.field("resources.new"), "db://{table}");
    tab.set("resources.new", "db://*")
        .press("add resources")
        .press_in("db%3A%2F%2F*", "set marks");
    tab.set("prompts.new", "leak")
        .set("prompts", "allow")
        .press("add prompts")
        .choose("leak", "", "Deny")
        .press("update");
    let expected = yaml(
        r#"all_tools: { mask: [{ find: [secrets, card] }], result_max: 200KiB }
marks_last: 1h
tools:
  echo:
    approve: [{ after: [untrusted], conditions: [{ path: args.message, op: not_like, value: ["*@example.com"] }] }]
    set: { args.user: { claim: sub } }
    authorize: [cerbos]
resources: { default: deny, uris: { "db://*": { marks: [untrusted] } } }
prompts: { default: allow, names: { leak: { deny_if: [{ conditions: [] }] } } }
"#,
    );
    let meaning = |text: &str| json!(read(text).loaded().policy);
    assert_eq!(meaning(tab.field("text")), meaning(&expected));
    tab.press_in("echo", "unset authorize")
        .press("save")
        .says("is saved");
    assert_eq!(
        meaning(&stored(&gate).0),
        meaning(&expected.replace("    authorize: [cerbos]\n", ""))
    );

    tab.set("text", GUARDED).press("update").press("update");
    assert_eq!(tab.field("text"), GUARDED);
    let drafted = read(tab.press("draft").says("Drafted a rule").field("text"));
    assert!(
        GUARDED.lines().all(|line| drafted.text().contains(line)),
        "{}",
        drafted.text()
    );
}
