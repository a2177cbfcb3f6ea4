//! Postures, `risk`, the baseline and `audit_args` (docs/src/postures.md).

use super::calls::{Rated, SITE, compile};
use crate::chance::Chance;
use proto::{
    doc,
    held::{AUDITED_BYTES_MAX, audited_arguments},
    mask::MaskSide,
    policy::{
        self, Baseline, Policy, Rating, Risk, Target, TargetKind, ToolCall, Verdict,
        dialect::load_baseline, report,
    },
};
use serde_json::{Value, json};

const SEEDS: u64 = 2_000;
const TOOLS: [&str; 4] = ["a", "ab", "b", "ba"];
const NAMES: [&str; 7] = ["a", "ab", "b", "ba", "a*", "*a", "*"];
const POSTURES: [&str; 3] = ["open", "ask", "read-only"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Passes,
    Waits,
    Denied,
}

fn baseline(text: &str) -> Result<Baseline, String> {
    let document = doc::read(text).expect("a document");
    let loaded = load_baseline(&document.root, &document.doubts);
    loaded
        .map(|(baseline, _)| baseline)
        .map_err(|problems| format!("{problems:?}"))
}

fn folded(document: &Value, baseline: &Baseline) -> Policy {
    let loaded = policy::load(&document.to_string()).expect("a policy");
    policy::compile(&baseline.over(&loaded.policy, SITE.server), SITE).expect("a policy")
}

fn outcome(policy: &Policy, tool: &str, guess: Rating) -> Outcome {
    let call = ToolCall {
        tool,
        arguments: None,
        types: None,
        grant: "g",
        keys: None,
        session: None,
        unix_ms: 0,
    };
    match policy.evaluate(&call, &Rated(guess)) {
        Verdict::Admit { .. } => Outcome::Passes,
        Verdict::Hold(_) => Outcome::Waits,
        Verdict::Deny(_) => Outcome::Denied,
    }
}

fn by_posture(posture: &Value, risk: Risk) -> Outcome {
    match posture.as_str() {
        Some("ask") if risk >= Risk::High => Outcome::Waits,
        Some("read-only") if risk > Risk::Low => Outcome::Denied,
        _ => Outcome::Passes,
    }
}

/// A policy with a posture and risks, and the same without them.
fn documents(chance: &mut Chance) -> (Value, Value) {
    let mut plain = json!({
        "version": "1",
        "default": chance.pick(&["allow", "allow", "deny"]),
        "mode": chance.pick(&["enforce", "enforce", "shadow"]),
        "tools": {},
    });
    let mut whole = plain.clone();
    whole["posture"] = chance.pick(&POSTURES).into();
    for name in NAMES {
        if chance.permille(300) {
            let rules = [
                json!({ "require": [] }),
                json!({ "approve": [{}] }),
                json!({ "deny_if": [{ "conditions": [] }] }),
            ];
            // Rules under `*` are an error where they would lift the default.
            let is_bare = name == "*" && plain["default"] == "deny";
            let last = if is_bare { 0 } else { 2 };
            plain["tools"][name] = rules[chance.between(0, last) as usize].clone();
            whole["tools"][name] = plain["tools"][name].clone();
        }
        if chance.permille(300) {
            whole["tools"][name]["risk"] = chance.pick(&Risk::ALL).as_str().into();
        }
    }
    (whole, plain)
}

/// The name itself, and then the patterns from the longest to the shortest.
fn declared(document: &Value, tool: &str) -> Option<Risk> {
    let mut matching = NAMES
        .iter()
        .filter(|name| policy::Glob::new(name).matches(tool));
    matching.find_map(|name| serde_json::from_value(document["tools"][name]["risk"].clone()).ok())
}

#[test]
fn the_strictest_of_the_rules_the_posture_and_the_baseline_decides() {
    for seed in 0..SEEDS {
        let mut chance = Chance::new(seed);
        let (whole, plain) = documents(&mut chance);
        let except = json!([{ "server": chance.pick(&[SITE.server, "other"]), "tool": chance.pick(&TOOLS) }]);
        let written = json!({ "posture": chance.pick(&POSTURES), "except": except });
        let policy = folded(&whole, &baseline(&written.to_string()).unwrap());
        let rules = compile(&plain.to_string());
        for (tool, guess) in TOOLS
            .into_iter()
            .flat_map(|tool| Risk::ALL.map(|risk| (tool, risk)))
        {
            let mut expected = outcome(&rules, tool, Rating::declared(guess));
            let mut for_baseline = guess;
            if whole["mode"] == "enforce" {
                let risk = declared(&whole, tool).unwrap_or(guess);
                expected = expected.max(by_posture(&whole["posture"], risk));
                for_baseline = guess.max(risk);
            }
            if except[0] != json!({ "server": SITE.server, "tool": tool }) {
                expected = expected.max(by_posture(&written["posture"], for_baseline));
            }
            let found = outcome(&policy, tool, Rating::declared(guess));
            assert_eq!(
                found, expected,
                "seed {seed}: {tool} {guess:?} {whole} {written}"
            );
        }
    }
}

#[test]
fn a_review_marks_whatever_a_posture_or_a_risk_lets_pass() {
    for seed in 0..SEEDS {
        let mut chance = Chance::new(seed);
        let (old, _) = documents(&mut chance);
        let mut new = old.clone();
        let name = chance.pick(&NAMES);
        match chance.between(0, 2) {
            0 => new["posture"] = chance.pick(&POSTURES).into(),
            1 => new["tools"][name]["risk"] = chance.pick(&Risk::ALL).as_str().into(),
            _ => drop(new["tools"].as_object_mut().unwrap().shift_remove(name)),
        }
        let [before, after] = [&old, &new].map(|document| compile(&document.to_string()));
        let widens = TOOLS.iter().any(|tool| {
            let mut guesses = Risk::ALL.into_iter().map(Rating::declared);
            guesses.any(|guess| outcome(&after, tool, guess) < outcome(&before, tool, guess))
        });
        let [before, after] =
            [&old, &new].map(|document| policy::load(&document.to_string()).unwrap());
        let is_marked = report::compare(&before, &after)
            .iter()
            .any(report::Change::allows_more);
        assert!(is_marked || !widens, "seed {seed}: {old} {new}");
    }
}

#[test]
fn a_slip_in_one_of_these_keys_is_an_error() {
    for keys in [
        "posture:",
        "posture: readonly!",
        "posture: [ask]",
        "posture: true",
        "postures: ask",
        "risk: low",
        "audit_args: true",
        "all_tools: { posture: ask }",
        "all_tools: { risk: high }",
        "all_tools: { audit_args: }",
        "all_tools: { audit_args: [] }",
        "all_tools: { audit_args: path }",
        "all_tools: { audit_args: [path] }",
        "tools: { a: { risk: } }",
        "tools: { a: { risk: none } }",
        "tools: { a: { posture: ask } }",
        "tools: { 'a, b': { risk: high } }",
        "prompts: { default: allow, names: { a: { risk: high } } }",
    ] {
        assert!(
            policy::load(&format!("version: '1'\ndefault: allow\n{keys}\n")).is_err(),
            "{keys}"
        );
    }
    for text in [
        "posture:",
        "posture: asks",
        "mask:",
        "mask: [secrets]",
        "masks: [{ find: [secrets] }]",
        "result_max: much",
        "all_tools: { mask: [{ find: [secrets] }] }",
        "{ posture: ask, except: [delete] }",
        "{ posture: ask, except: [{ server: s }] }",
        "{ posture: ask, except: [{ server: s, tool: a, unmask: b }] }",
        "{ posture: ask, except: [{ tool: delete }] }",
        "{ posture: ask, except: [{ server: '*', tool: delete }] }",
        "{ posture: ask, except: [{ server: s, tool: 'a, b' }] }",
    ] {
        assert!(baseline(text).is_err(), "{text}");
    }
}

#[test]
fn the_baselines_mask_is_lifted_only_at_the_excepted_server_and_that_allows_more() {
    let mask = "mask: [{ fields: [a, b] }]";
    let except = "except: [{ server: field, unmask: a }, { server: all, unmask: '*' }]";
    let lifted = baseline(&format!("{mask}\n{except}")).unwrap();
    let document = json!({ "version": "1", "default": "allow", "all_tools": { "mask": [{ "fields": ["c"] }] } });
    let source = policy::load(&document.to_string()).unwrap().policy;
    let mut policy = folded(&document, &lifted);
    let target = Target {
        kind: TargetKind::Tool,
        name: "t",
    };
    for (server, expected) in [("field", 2), ("all", 1), ("other", 3)] {
        policy = policy.for_server(server, &source, &lifted);
        for masks in [
            &policy.masks(target, MaskSide::Result)[..],
            &policy.uses.result_masks[..],
        ] {
            let masked = policy
                .masker(masks, &[])
                .value(br#"{"a":"one","b":"two","c":"six"}"#);
            let found: u64 = masked.unwrap().counts.iter().map(|(_, count)| count).sum();
            assert_eq!(found, expected, "{server}");
        }
    }
    let changes = report::baseline_changes(&baseline(mask).unwrap(), &lifted);
    assert_eq!(changes.iter().filter(|own| own.allows_more).count(), 2);
}

fn audited(all_tools: &Value, arguments: &Value) -> Option<String> {
    let policy =
        compile(&json!({ "version": "1", "default": "allow", "all_tools": all_tools }).to_string());
    let target = Target {
        kind: TargetKind::Tool,
        name: "t",
    };
    audited_arguments(
        &policy,
        target,
        None,
        Some(arguments.to_string().as_bytes()),
        &[],
    )
}

#[test]
fn the_trail_keeps_no_argument_that_is_secret_masked_hidden_or_unnamed() {
    let token = format!("{}_{}", "ghp", "aB3dE6gH9".repeat(4));
    let arguments = json!({
        "path": "a.txt", "text": format!("use {token}"), "password": "sesame", "to": "ana@example.com",
        "card": { "number": 5, "name": "Ana" }, "rows": [{ "id": 1, "note": "private" }],
    });
    let rules = json!({
        "audit_args": true,
        "mask": [{ "in": "args", "find": ["email"] }],
        "approve": [{ "hide": ["args.card.number"] }],
    });
    let kept = audited(&rules, &arguments).unwrap();
    assert!(
        kept.contains("a.txt") && kept.contains(r#""name":"Ana""#),
        "{kept}"
    );
    for secret in [&*token, "sesame", "ana@", r#""number":5"#] {
        assert!(!kept.contains(secret), "{kept}");
    }
    let named = audited(
        &json!({ "audit_args": ["args.path", "args.rows[*].id"] }),
        &arguments,
    );
    assert_eq!(named.unwrap(), r#"{"path":"a.txt","rows":[{"id":1}]}"#);
    assert_eq!(audited(&json!({ "audit_args": false }), &arguments), None);
}

#[test]
fn a_long_argument_is_cut_without_leaving_a_part_of_a_secret() {
    let token = format!("{}_{}", "ghp", "aB3dE6gH9".repeat(4));
    for words in 790..830 {
        let text = format!("{}{token} {}", "word ".repeat(words), "more ".repeat(2_000));
        let kept = audited(&json!({ "audit_args": true }), &json!({ "text": text })).unwrap();
        assert!(
            kept.contains("word word") && !kept.contains("aB3"),
            "{kept}"
        );
        assert!(kept.len() <= AUDITED_BYTES_MAX && serde_json::from_str::<Value>(&kept).is_ok());
    }
}

#[test]
fn a_large_call_keeps_its_short_values_and_the_beginnings_of_the_long_ones() {
    let rules = json!({ "audit_args": true, "mask": [{ "in": "args", "find": ["email"] }] });
    for count in [400, 30_000] {
        let rows = (0..count)
            .map(|at| json!({ "city": "Lisbon", "mail": format!("ana{at}@example.com") }));
        let arguments = json!({
            "rows": Vec::from_iter(rows),
            "content": "some words ".repeat(count),
            "url": format!("https://three.example/?password=x7Kq2Lm9&d={}", "ab12".repeat(count)),
            "path": "src/main.rs",
        });
        let kept = audited(&rules, &arguments).unwrap();
        assert!(kept.len() <= AUDITED_BYTES_MAX);
        let length = format!("… ({} bytes)", 11 * count);
        for part in ["Lisbon", "some words", "three.example", "&d=ab12", &length] {
            assert!(kept.contains(part), "{part}: {kept}");
        }
        assert!(!kept.contains("x7Kq") && !kept.contains("ana"), "{kept}");
        assert!(proto::held::summary(&kept, 80).contains("src/main.rs"));
    }
}

#[test]
fn the_end_of_a_long_value_masks_its_beginning() {
    let secret = "x7Kq2Lm9Zt4Vw8Jb";
    let text = format!(
        "try {secret}\n{}\nAPI_KEY={secret}\n",
        "word ".repeat(16_000)
    );
    let kept = audited(&json!({ "audit_args": true }), &json!({ "text": text })).unwrap();
    assert!(
        kept.contains("try [masked") && !kept.contains(secret),
        "{kept}"
    );
}

#[test]
fn a_text_that_is_too_large_to_search_leaves_its_length_and_the_short_values() {
    // Each of these characters is spelled out in eight bytes.
    let arguments = json!({ "text": "\u{7f}".repeat(3_200_000), "to": "eve" });
    let kept = audited(&json!({ "audit_args": true }), &arguments).unwrap();
    assert_eq!(kept, r#"{"text":"… (3200000 bytes)","to":"eve"}"#);
}

#[test]
fn a_collection_of_secrets_is_masked_in_any_shape() {
    for name in ["passwords", "api_keys", "clientSecrets", "tokens"] {
        for value in [json!(["sesame", 1, null]), json!({ "bob": "sesame" })] {
            let arguments = json!({ name: value, "max_tokens": 5 });
            let kept = audited(&json!({ "audit_args": true }), &arguments).unwrap();
            assert!(!kept.contains("sesame") && kept.contains(":5"), "{kept}");
        }
    }
}

#[test]
fn a_star_in_a_key_of_a_path_is_an_error() {
    for (path, errors) in [("args.*", 1), ("args.a[*]", 0), ("args[\"*\"]", 0)] {
        let policy =
            json!({ "version": "1", "default": "allow", "all_tools": { "audit_args": [path] } });
        let problems = policy::load(&policy.to_string()).err();
        assert_eq!(
            format!("{problems:?}").matches("no wildcard").count(),
            errors
        );
    }
}
