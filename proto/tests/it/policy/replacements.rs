//! If a new entry lets a request escape another entry's denial or approval, `check` warns at the
//! new one.

use super::calls::{Fake, compile};
use crate::chance::Chance;
use proto::policy::{self, TargetKind};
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
fn an_entry_that_lets_a_request_escape_gets_a_warning() {
    let mut escapes = 0;
    let mut silent = 0;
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
        for _ in 0..chance.between(1, 4) {
            entries[name(&mut chance, &['a', 'b', '*', '*'])] = rules(&mut chance, kind);
        }
        let added = name(&mut chance, &['a', 'b', '*']);
        let mut more = entries.as_object().expect("a map").clone();
        let place = chance.between(0, more.len() as u64) as usize;
        if more.contains_key(&added) {
            continue;
        }
        more.shift_insert(place, added.clone(), rules(&mut chance, kind));
        let [before, after] = [&entries, &more.into()].map(|entries| document(kind, entries));
        let remarks = policy::load(&after).expect("a policy").remarks;
        let is_said = remarks.iter().any(|remark| {
            remark.pointer.ends_with(&format!("/{added}"))
                && remark.message.contains("replaces that of")
        });
        let policies = [&before, &after].map(|text| compile(text));
        let escaping = (0..40).find_map(|_| {
            let name = name(&mut chance, &['a', 'b']);
            let number = chance.between(0, 4);
            let [was, is] = policies
                .each_ref()
                .map(|policy| strictness(policy, kind, &name, number));
            (is < was).then_some((name, number))
        });
        assert!(
            is_said || escaping.is_none(),
            "seed={seed}: {escaping:?} escapes by {added}: {after}"
        );
        escapes += u32::from(escaping.is_some());
        silent += u32::from(!is_said);
    }
    assert!(
        escapes > 100 && silent > 400,
        "{escapes} escapes, {silent} without a warning"
    );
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
