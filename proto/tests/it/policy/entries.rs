//! The rules of all entries that match a name add up, and `default` covers a missing section.

use super::calls::{Fake, compile};
use crate::chance::Chance;
use proto::policy::{self, Target, TargetKind, ToolCall, Verdict};
use serde_json::{Value, json};

const SEEDS: u64 = 1_500;

fn word(chance: &mut Chance, letters: &[char]) -> String {
    (0..chance.between(1, 4))
        .map(|_| chance.pick(letters))
        .collect()
}

fn rules(chance: &mut Chance, kind: TargetKind) -> Value {
    let mut entry = json!({});
    for _ in 0..chance.between(0, 2) {
        let condition = match kind {
            TargetKind::Resource => {
                json!({ "path": "args.uri", "op": "contains", "value": word(chance, &['a', 'b']) })
            }
            _ => {
                json!({ "path": "args.n", "op": chance.pick(&["gt", "lt", "eq"]), "value": chance.between(0, 3) })
            }
        };
        let conditions = Vec::from_iter(chance.permille(600).then_some(condition));
        match chance.pick(&["deny_if", "require", "approve", "limits", "mask"]) {
            "limits" => {
                entry["limits"] = json!([{ "counter": "c", "window": "day", "max": 1_000 }])
            }
            "mask" => entry["mask"] = json!([{ "find": ["card"] }]),
            "require" if conditions.is_empty() => {}
            list => entry[list] = json!([{ "conditions": conditions }]),
        }
    }
    entry
}

fn document(kind: TargetKind, entries: &Value) -> String {
    let mut document = json!({ "version": "1", "default": "allow" });
    match kind {
        TargetKind::Tool => document["tools"] = entries.clone(),
        TargetKind::Resource => {
            document["resources"] = json!({ "default": "allow", "uris": entries })
        }
        TargetKind::Prompt => document["prompts"] = json!({ "default": "allow", "names": entries }),
        TargetKind::Event => document["events"] = json!({ "default": "allow", "names": entries }),
    }
    document.to_string()
}

/// 0: the request is admitted. 1: it is held. 2: it is denied.
fn strictness(policy: &policy::Policy, kind: TargetKind, name: &str, number: u64) -> u8 {
    let arguments = json!({ "n": number, "uri": name });
    let said = Fake::default().call(
        policy.section(kind).expect("a section"),
        &format!("{name} {arguments}"),
    );
    u8::from(!said.starts_with("admit"))
        + u8::from(!said.starts_with("admit") && !said.starts_with("hold"))
}

#[test]
fn a_request_is_judged_as_by_the_strictest_entry_that_is_not_lifted() {
    let mut added_up = 0;
    for seed in 0..SEEDS {
        let mut chance = Chance::new(seed);
        let kind = chance.pick(&[TargetKind::Tool, TargetKind::Resource, TargetKind::Prompt]);
        let start = if kind == TargetKind::Resource {
            "x:"
        } else {
            ""
        };
        let name = |chance: &mut Chance, letters| format!("{start}{}", word(chance, letters));
        let mut entries = json!({});
        for _ in 0..chance.between(2, 5) {
            entries[name(&mut chance, &['a', 'b', '*', '*'])] = rules(&mut chance, kind);
        }
        let plain = entries.as_object().expect("a map").clone();
        let alone: Vec<_> = plain
            .iter()
            .map(|(name, rules)| (name, compile(&document(kind, &json!({ name: rules })))))
            .collect();
        let exception = name(&mut chance, &['a', 'b']);
        let lifted = alone[0].0;
        let is_lifted = lifted.contains('*') && !plain.contains_key(&exception);
        if is_lifted {
            entries[&exception] = json!({ "instead_of": lifted });
        }
        let text = document(kind, &entries);
        let policy = compile(&text);
        for _ in 0..20 {
            let name = name(&mut chance, &['a', 'b']);
            let number = chance.between(0, 4);
            let mut each: Vec<u8> = alone
                .iter()
                .skip(usize::from(is_lifted && name == exception))
                .map(|(_, policy)| strictness(policy, kind, &name, number))
                .collect();
            each.retain(|strictness| *strictness > 0);
            assert_eq!(
                strictness(&policy, kind, &name, number),
                each.iter().copied().max().unwrap_or(0),
                "seed={seed}: {name} with {number} under {text}"
            );
            added_up += u32::from(each.len() > 1);
        }
    }
    assert!(added_up > 100, "{added_up} requests met several entries");
}

fn native(rest: &str) -> policy::Policy {
    compile(&format!("version: '1'\n{rest}"))
}

fn remedy(policy: &policy::Policy, kind: TargetKind, name: &str) -> Option<String> {
    let call = ToolCall {
        tool: name,
        arguments: None,
        types: None,
        grant: "g",
        keys: None,
        session: None,
        unix_ms: 0,
    };
    let section = policy.section(kind).expect("a section");
    let Verdict::Deny(denial) = section.evaluate(&call, &Fake::default()) else {
        panic!("{name} is not denied");
    };
    policy.remedy(Target { kind, name }, &denial)
}

#[test]
fn a_denial_by_a_pattern_tells_the_line_that_makes_an_exception() {
    let policy = native(
        "default: deny
tools:
  'deploy_*': { deny_if: [{ conditions: [] }] }
  '*_eu': { limits: [{ counter: c, window: day, max: 9, key: args.site }] }
  deploy_preview: {}
  deploy_eu: { instead_of: 'deploy_*' }
  deploy_never: { deny_if: [{ conditions: [] }] }",
    );
    let line = |name| remedy(&policy, TargetKind::Tool, name);
    assert_eq!(
        line("deploy_preview").as_deref(),
        Some(
            r#"To make an exception, add `instead_of: "deploy_*"` to the entry of `deploy_preview`"#
        )
    );
    let both = r#"`instead_of: ["deploy_*", "*_eu"]`"#;
    assert!(line("deploy_eu").is_some_and(|line| line.contains(both)));
    for name in ["deploy_never", "deploy_other", "other"] {
        assert_eq!(line(name), None, "{name}");
    }
}

#[test]
fn a_missing_section_inherits_the_default_and_its_denial_tells_the_line_to_add() {
    let rest = "default: deny\ntools: { a: {} }";
    let policy = native(rest);
    assert!(policy.uses.has_sections && !policy.uses.any);
    let passes = |policy: &policy::Policy, kind, name: &str| {
        (policy.section(kind)).is_none_or(|section| section.closure(name).is_none())
    };
    let page = "ui://app/view.html?theme=dark";
    for (kind, name, other_passes) in [
        (TargetKind::Resource, "db://payroll", false),
        (TargetKind::Resource, "db://payroll?key=hush", true),
        (TargetKind::Prompt, "payroll", false),
        (TargetKind::Prompt, "*", true),
    ] {
        let sentence = remedy(&policy, kind, name).expect("a remedy");
        assert!(!sentence.contains("hush"), "{sentence}");
        let line = sentence.split('`').nth(1).expect("a line");
        let mended = native(&format!("{rest}\n{line}"));
        assert!(passes(&mended, kind, name), "{line}");
        assert!(!line.contains("ui://"), "{line}");
        assert_eq!(passes(&mended, kind, "db://other"), other_passes, "{line}");
        assert_ne!(mended.revision, policy.revision);
    }
    assert!(passes(&policy, TargetKind::Resource, page));
    assert!(!passes(&policy, TargetKind::Resource, "ui://app/../secret"));
    assert!(!native("default: allow").uses.has_sections);
    let foreign = "default: deny\ntools: { a: { rules: [] } }";
    for policy in [native(foreign), compile(foreign)] {
        assert!(passes(&policy, TargetKind::Resource, "db://payroll"));
        assert!(passes(&policy, TargetKind::Prompt, "payroll"));
        assert!(!passes(&policy, TargetKind::Event, "payroll"));
    }
}

#[test]
fn lists_and_hidden_arguments_follow_all_entries() {
    let policy = native(
        "default: allow
tools:
  'pay*': { approve: [{ hide: [args.card] }] }
  pay_out: { approve: [{ hide: [args.iban] }] }
resources:
  default: deny
  uris:
    'x://a%20b/*': { deny_if: [{ conditions: [] }] }
    'x://a%20b/closed/*': {}
    'x://a%20b/open/*': { instead_of: 'x://a%20b/*' }",
    );
    let hidden = policy.hidden_arguments("pay_out");
    let hidden: Vec<&str> = hidden.iter().map(|path| path.as_str()).collect();
    assert_eq!(hidden, ["args.iban", "args.card"]);
    let resources = policy.section(TargetKind::Resource).expect("a section");
    for (template, is_listed) in [
        ("x://a%20b/closed/file", false),
        ("x://a%20b/closed/{file}", false),
        ("x://a%20b/open/file", true),
        ("x://a%20b/{path}", true),
    ] {
        let closure = resources.template_closure(template);
        assert_eq!(closure.is_none(), is_listed, "{template}");
    }
}

#[test]
fn an_exception_is_part_of_the_revision() {
    let revision = |entry: &str| {
        let tools = format!("{{'a*': {{approve: [{{}}]}}, ab: {{{entry}}}}}");
        native(&format!("default: allow\ntools: {tools}")).revision
    };
    assert_ne!(revision(""), revision("instead_of: 'a*'"));
    assert_eq!(revision("instead_of: ['a*']"), revision("instead_of: 'a*'"));
}

#[test]
fn thousands_of_entries_add_up_and_too_many_for_one_name_deny() {
    let mut entries = json!({});
    let asks = json!({ "approve": [{}] });
    for n in 0..2_000 {
        entries[format!("t{n}_*")] = asks.clone();
        entries[format!("t{n}_x")] = json!({});
    }
    for n in 1..=65 {
        entries[format!("{}*", "z".repeat(n))] = asks.clone();
    }
    let policy = compile(&document(TargetKind::Tool, &entries));
    let said = |name: &str| Fake::default().call(&policy, name);
    assert_eq!(said("t1999_x"), "hold@/tools/t1999_*/approve/0");
    assert!(said(&"z".repeat(64)).starts_with("hold@"));
    assert!(said(&"z".repeat(65)).contains("More than 64 entries"));
}

#[test]
fn a_denial_names_the_ambiguity_that_has_caused_it() {
    let policy = compile(
        "version: '1'\ndefault: deny\ntools:\n  \
         sql: { require: [{ conditions: [{ path: args.q, op: like, value: 'SELECT *' }] }] }\n  \
         mail: { deny_if: [{ conditions: [{ path: 'args.to[*]', op: not_like, value: '*@example.com' }] }] }\n",
    );
    for (call, reason) in [
        (
            r#"sql {"q":"SELECT a, b FROM t"}"#,
            Some("args.q has a comma"),
        ),
        (r#"sql {"q":"DROP t"}"#, None),
        (
            r#"mail {"to":["a@example.com","Ana <b@example.com>"]}"#,
            Some("args.to[*] can be read in more than one way"),
        ),
    ] {
        let said = Fake::default().call(&policy, call);
        assert!(
            said.starts_with("rule@") && said.contains(reason.unwrap_or_default()),
            "{said}"
        );
        assert_eq!(
            said.contains("cannot be compared"),
            reason.is_some(),
            "{said}"
        );
    }
}
