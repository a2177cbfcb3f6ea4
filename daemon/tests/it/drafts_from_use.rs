//! `policy draft --from-audit`, and Draft from use in the dashboard (docs/src/policies.md).

use crate::policy_editor::{EDIT, Screen, before, put};
use daemon_config::policy_form::{Action, PolicySection, recorded_use::RecordedUse};
use daemon_tests_support::{Token, ask, played::played, setups::policy_form::read, told};
use proto::admin::{
    Unheard,
    trail::{AuditLine, AuditPage, Reach},
};
use proto_ledger::time::rfc3339;
use serde_json::{Value, json};

/// The start of a day.
const START_MS: u64 = 20_000 * 86_400_000;

/// A successful call of `echo` so many seconds after the start, unless `fields` say otherwise.
fn line(second: u64, fields: Value) -> AuditLine {
    let mut line = json!({ "time": rfc3339(START_MS + second * 1_000), "server": "s", "grant": "g", "method": "tools/call", "tool": "echo", "decision": "allow", "result": "ok" });
    line.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    serde_json::from_value(line).unwrap()
}

/// Counts lines that were written in this order, in pages of seven.
fn recorded(lines: &[AuditLine]) -> RecordedUse {
    let mut recorded = RecordedUse::new("s", START_MS);
    let mut pages = lines.rchunks(7).peekable();
    while recorded.question().is_some() {
        recorded.add(AuditPage {
            lines: pages.next().unwrap().to_vec(),
            older: pages.peek().map(|_| "older".into()),
            reach: vec![Reach {
                node: "a".into(),
                oldest: Some(rfc3339(START_MS)),
            }],
            ..AuditPage::default()
        });
    }
    recorded
}

#[test]
fn limits_are_twice_the_peaks_of_the_busiest_caller() {
    let mut lines = Vec::new();
    lines.extend((0..20).flat_map(|second| {
        [
            line(second, json!({})),
            line(second, json!({ "person": "ana" })),
        ]
    }));
    lines.extend((1..=30).map(|hour| line(hour * 3_600, json!({}))));
    // This call belongs to the first minute, and was written last.
    lines.push(line(
        30,
        json!({ "latency_us": 31 * 3_600_000_000_u64, "approval": "a" }),
    ));
    let draft = recorded(&lines).draft().unwrap();
    for wanted in [
        "# 71 calls",
        "minute, max: 42 } # peak 21",
        "day, max: 88 } # peak 44",
    ] {
        assert!(draft.document.contains(wanted), "{}", draft.document);
    }
    assert_eq!(
        (read(&draft.document).row("echo").action, draft.gaps),
        (Action::Approve, vec![])
    );
}

#[test]
fn a_tool_that_was_called_through_another_gets_an_entry() {
    let lines = [line(
        0,
        json!({ "tool": "call_tool", "inner_tool": "get_issue" }),
    )];
    let draft = recorded(&lines).draft().unwrap();
    assert!(read(&draft.document).names().eq(["call_tool", "get_issue"]));
}

#[test]
fn an_agent_cannot_write_rules_into_a_draft() {
    let injected = "x\n  wipe: {}\r\u{2028}\u{1b}[2J";
    let mut lines = Vec::from(
        ["*", injected, "a\": {}, \"wipe", "ok:{}#"].map(|tool| line(0, json!({ "tool": tool }))),
    );
    let uris = [
        "file:///%2A",
        "file:///*",
        "file:///a/../b",
        "file:///%41",
        "file:///A",
    ];
    lines.extend(uris.map(|uri| line(0, json!({ "method": "resources/read", "resource": uri }))));
    lines.extend(
        [
            json!({ "decision": "deny" }),
            json!({ "result": "rpc_error" }),
            json!({ "server": "other" }),
        ]
        .map(|fields| line(0, fields)),
    );
    let draft = recorded(&lines).draft().unwrap();
    let form = read(&draft.document);
    assert_eq!(Vec::from_iter(form.names()), ["ok:{}#"]);
    assert_eq!(
        Vec::from_iter(form.in_section(PolicySection::Resources).names()),
        ["file:///%41"]
    );
    assert!(draft.document.chars().all(|c| c == '\n' || !c.is_control()));
    assert!(draft.gaps.concat().contains("tools with unusual names"));
    assert!(draft.is_incomplete);
}

#[test]
fn a_draft_has_every_whole_name_that_a_policy_can_have() {
    let names = ["Get Weather", "größe", "what's", "搜索"];
    let mut lines = Vec::from(names.map(|tool| line(0, json!({ "tool": tool }))));
    assert!(!recorded(&lines).draft().unwrap().is_incomplete);
    lines.push(line(
        0,
        json!({ "tool": proto::audit::bounded_tool(&"a".repeat(129)) }),
    ));
    let draft = recorded(&lines).draft().unwrap();
    assert_eq!(Vec::from_iter(read(&draft.document).names()), names);
    assert!(draft.is_incomplete);
}

#[test]
fn a_draft_says_what_it_lacks() {
    let methods = ["tools/call", "resources/read", "prompts/get"];
    let lines = (0..600).flat_map(|n| methods.map(|method| line(n, json!({ "method": method, "tool": format!("t{n}"), "prompt": format!("p{n}"), "resource": format!("db://r/{n}") }))));
    let mut recorded = recorded(&Vec::from_iter(lines));
    recorded.add(AuditPage {
        unheard: vec![Unheard {
            node: "b".into(),
            why: "no answer".into(),
        }],
        older: Some("older".into()),
        ..AuditPage::default()
    });
    let draft = recorded.draft().unwrap();
    assert_eq!(read(&draft.document).names().count(), 500);
    for gap in [
        "only the 500 tools",
        "the records of b are missing",
        "only the newest records",
    ] {
        assert!(
            draft.document.contains(&format!("# Incomplete: {gap}")),
            "{:?}",
            draft.gaps
        );
    }
}

#[test]
fn a_draft_allows_what_a_gateway_has_recorded_and_nothing_else() {
    let server = played(true, |asked| {
        asked.result(json!({ "content": [], "contents": [], "messages": [], "tools": [] }))
    });
    let gate = before(&server.entry());
    put(&gate, "version: '1'\ndefault: allow\nhide: [wipe]\n");
    let created = ask(&gate, &["grant", "create", "--id", "g", "--server", "s=p"]);
    let text = String::from_utf8(created.stdout).unwrap().trim().to_owned();
    let client = gate.client(
        "s",
        &Token {
            text,
            sha256: String::new(),
        },
    );
    let passes = |name: &str| {
        [
            client.call(name, json!({})).denial().is_none(),
            client
                .modern("resources/read", json!({ "uri": format!("db://{name}") }))
                .message()["error"]
                .is_null(),
            client
                .modern("prompts/get", json!({ "name": name }))
                .message()["error"]
                .is_null(),
        ]
    };
    assert_eq!(passes("used"), [true; 3]);
    assert!(client.call("wipe", json!({})).denial().is_some());
    gate.audit(4, |line| line["event"] == "request");

    let draft = |words: &[&str]| {
        ask(
            &gate,
            &[&["policy", "draft", "--from-audit"], words].concat(),
        )
    };
    for (words, why) in [
        (&["7d", "misspelt"][..], "no successful call"),
        (&["soon", "s"], "how long ago"),
        (&["7d", "s", "--dialect", "intercept"], "only the native"),
    ] {
        let refused = draft(words);
        assert!(
            !refused.status.success() && refused.stdout.is_empty() && told(&refused).contains(why),
            "{refused:?}"
        );
    }
    let output = draft(&["7d", "s"]);
    assert!(
        output.status.success()
            && told(&output).contains("warning: the trail does not cover the span"),
        "{output:?}"
    );
    let document = String::from_utf8(output.stdout).unwrap();
    assert!(
        document.contains("find: [secrets]") && !document.contains("wipe"),
        "{document}"
    );

    let mut tab = Screen::of(&gate);
    tab.open("policies/new?server=s")
        .press("draft 7d")
        .says("does not cover the span");
    assert!(
        tab.field("text")
            .lines()
            .skip(1)
            .eq(document.lines().skip(1))
    );
    let joined = read(tab.open(EDIT).press("draft 7d").field("text"));
    assert_eq!(
        ["used", "wipe", "other"].map(|tool| joined.row(tool).action),
        [Action::Limit, Action::Hide, Action::Deny]
    );

    client.modern("resources/read", json!({ "uri": "db://rows?page=2" }));
    gate.audit(1, |line| line["resource"] == "db://rows");
    let output = draft(&["7d", "s"]);
    assert!(
        output.status.code() == Some(1) && told(&output).contains("db://rows was read with"),
        "{output:?}"
    );

    put(&gate, &document);
    assert_eq!((passes("used"), passes("other")), ([true; 3], [false; 3]));
}
