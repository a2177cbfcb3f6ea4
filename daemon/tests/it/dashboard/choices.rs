//! The policy editor records each choice, and loses no rule.

use crate::policy_editor::{EDIT, Screen, before, put, stored};
use daemon_config::policy_form::{Action, EMPTY};
use daemon_tests_support::{
    operator::Operator,
    played::{played, tools},
    *,
};
use loadtest_server::Rng;
use serde_json::json;
use std::collections::BTreeMap;

const TOOLS: [&str; 3] = ["get_report", "delete_account", "send_mail"];
const STARTS: [&str; 5] = [
    EMPTY,
    "version: '1'\ndefault: allow\n",
    r#"{"version":"1","default":"deny","tools":{"send_mail":{"approve":[{}]},"get_report":{"risk":"low"}}}"#,
    "version: '1'\ndefault: allow\nhide: [get_report]\ntools:\n  'delete_*': { deny_if: [{ conditions: [] }] }\n  \
     send_mail: { limits: [{ counter: mails, window: day, max: 500 }] }\n",
    "version: '1'\ndefault: deny\ntools:\n  '*t': { limits: [{ counter: all, window: day, max: 500 }] }\n",
];

#[test]
fn the_last_choice_for_each_tool_is_what_the_saved_policy_does() {
    let server = played(true, |asked| asked.result(tools(TOOLS.map(String::from))));
    let gate = Gate::start(&format!(
        "servers:\n  s: {}\napprovals: {{ hold: 0s }}\n",
        server.entry()
    ));
    put(&gate, EMPTY);
    let operator = Operator::today(gate.path("admin/admin.sock"));
    let client = gate.client("s", &operator.token("grant create --id g --server s=p"));
    let mut tab = Screen::of(&gate);
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        put(&gate, STARTS[seed as usize % STARTS.len()]);
        tab.open(EDIT);
        // Each tool's last action, and whether Limit was chosen since the last Allow.
        let mut chosen = BTreeMap::<_, (Action, bool)>::new();
        let mut story = format!("seed {seed}:");
        for _ in 0..10 {
            let tool = TOOLS[rng.below(3) as usize];
            let action = Action::ALL[rng.below(5) as usize];
            let others = ["allow", "deny"][rng.below(2) as usize];
            match rng.below(10) {
                0 => {
                    story += " draft,";
                    tab.press("draft");
                }
                1..=3 => {
                    story += &format!(" {others} others,");
                    tab.set("others", others).press("update");
                }
                _ => {
                    story += &format!(" {action:?} {tool},");
                    tab.choose(tool, "", action.name()).press("update");
                    // The editor may refuse to drop a drafted rule that is not saved, but it says so.
                    if tab.html.contains(r#"value="undo""#) {
                        assert!(story.contains("draft"), "{story} {}", tab.field("text"));
                        tab.press_in(tool, "undo");
                        continue;
                    }
                    let was_limited = chosen.get(tool).is_some_and(|(_, is_limited)| *is_limited);
                    let is_limited =
                        action == Action::Limit || was_limited && action != Action::Allow;
                    chosen.insert(tool, (action, is_limited));
                }
            }
        }
        assert_eq!(tab.press("save").status, 200, "{story}");
        let text = stored(&gate).0;
        let policy = proto::policy::load(&text).unwrap().policy;
        for (tool, (action, is_limited)) in chosen {
            let story = format!("{tool} after {story}\n{text}");
            let denial = client.call(tool, json!({ "seed": seed })).denial();
            let is_hidden = policy.hide.iter().any(|hidden| hidden.name == tool);
            assert_eq!(is_hidden, action == Action::Hide, "{story}");
            match action {
                Action::Allow | Action::Limit => assert_eq!(denial, None, "{story}"),
                Action::Approve => assert_eq!(denial.as_deref(), Some("approval"), "{story}"),
                Action::Deny => assert_eq!(denial.as_deref(), Some("rule"), "{story}"),
                Action::Hide => {}
            }
            let row = daemon_config::policy_form::PolicyForm::read(&text)
                .unwrap()
                .row(tool);
            if is_limited || action == Action::Allow {
                assert_eq!(!row.limits.is_empty(), is_limited, "{story}");
            }
        }
    }
}

#[test]
fn a_choice_for_resources_outlasts_that_for_other_tools_and_rules_can_be_removed() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let mut tab = Screen::of(&gate);
    tab.open("policies/new").says("denied by default");
    tab.set("resources", "deny").press("update");
    for others in ["allow", "deny", "allow"] {
        tab.set("others", others).press("update");
    }
    let expected = "version: \"1\"\ndefault: allow\nresources:\n  default: deny\n";
    assert_eq!(tab.field("text"), expected);
    tab.choose("echo", "", "Allow").press("update");
    assert!(tab.field("text").contains("echo: {}"));
    assert!(
        !tab.press_in("echo", "forget")
            .field("text")
            .contains("echo")
    );
}

#[test]
fn a_policy_of_one_line_is_spread_so_that_two_changes_can_be_joined() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let line = r#"{"version":"1","default":"deny","tools":{"echo":{},"fail":{},"slow":{}}}"#;
    put(&gate, line);
    let mut ours = Screen::of(&gate);
    assert!(
        ours.open(EDIT)
            .field("text")
            .contains("\n    \"fail\": {},\n")
    );
    let mut theirs = ours.clone();
    ours.press("save").says("Nothing has changed");
    assert_eq!(stored(&gate).0, line);
    theirs.choose("slow", "", "Approve").press("save");
    ours.choose("echo", "", "Limit").press("save");
    ours.says("has that change too").press("save");
    let tools = &serde_json::from_str::<serde_json::Value>(&stored(&gate).0).unwrap()["tools"];
    assert!(tools["slow"]["approve"].is_array() && tools["echo"]["limits"].is_array());
}
