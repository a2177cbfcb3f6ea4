//! Policies for the editor's form, and random changes to its rows.

use daemon_config::policy_form::{
    Action, Condition, Effect, Limit, PolicyForm, PolicySection, Row, Rule, SettingKey,
};
use proto::mask::DataKind;
use std::path::Path;

pub fn read(text: &str) -> PolicyForm {
    PolicyForm::read(text).unwrap_or_else(|problems| panic!("{problems:?} in\n{text}"))
}

pub fn when(effect: Effect, path: &str, op: &str, value: &str) -> Rule {
    Rule::new(effect, vec![Condition::new(path, op, value)])
}

/// The policies of `config/policies` and of the book.
pub fn shipped() -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let files = |dir: &str| {
        let entries = std::fs::read_dir(root.join(dir)).unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        (paths.into_iter()).filter_map(|path| std::fs::read_to_string(path).ok())
    };
    let mut policies: Vec<String> = files("config/policies").collect();
    for page in files("docs/src") {
        let blocks = page.split(",policy\n").skip(1);
        policies.extend(blocks.map(|block| block.split("```").next().unwrap().to_owned()));
    }
    assert!(policies.len() >= 10);
    policies
}

pub const RICH: &str = "# Payments
version: 1
default: allow
tools:
  refund:   # money
    limits:
      - counter: spend
        window: daily
        max: \"1000\"   # euros
        increment_from: args.amount
        key: args.customer
      - max_in_flight: 2
    approve:
      - by: [ana]
        message: >
          Over
          the bound
        conditions:
          - path: args.amount
            op: gt
            value: 100
          - {path: args.currency, op: in, value: [usd, 'a,b', '5', 5]}
  get_*: {}
  one: &same
    deny_if: [{conditions: [{path: args.x, op: regex, value: '^a]'}]}]
  two: *same
hide: [drop_*]
";

/// One random change of a row.
pub fn change(row: &mut Row, section: PolicySection, mut below: impl FnMut(usize) -> usize) {
    let (rule, limit) = (
        below(row.rules.len().max(1)),
        below(row.limits.len().max(1)),
    );
    let tests = [
        ("gt", "5"),
        ("in", "usd, \"x y\", no"),
        ("exists", "true"),
        ("like", "*@example.com, a*"),
        ("not_like", "https://example.com/*"),
        ("eq", "{ claim: sub }"),
        ("not_in", "{ claim: groups }"),
        ("regex", "^a#[,}]"),
    ];
    let (op, value) = tests[below(tests.len())];
    let settings = [
        (SettingKey::Mask, "{ find: [card], fields: [password] }"),
        (
            SettingKey::Mask,
            "{ find: [card] }, { find: [email], except: [\"*@example.com\"] }",
        ),
        (SettingKey::ResultMax, "64KiB"),
        (SettingKey::Marks, "untrusted, web"),
        (SettingKey::MarksLast, "2d"),
        (
            SettingKey::Set,
            "args.repo: acme/app, args.user: { claim: sub }",
        ),
        (SettingKey::Authorize, "opa"),
        (SettingKey::Scan, "{ with: guard, marks: [web] }"),
        (SettingKey::Confirm, "{ after: [web] }"),
    ];
    let (key, setting) = settings[below(settings.len())];
    let [amount, currency] = if section == PolicySection::Resources {
        ["args.uri"; 2]
    } else {
        ["args.amount", "args.currency"]
    };
    let is_open = row.action != Action::Deny;
    match (
        below(14),
        row.rules.get_mut(rule),
        row.limits.get_mut(limit),
    ) {
        (0, _, Some(limit)) => limit.max = below(1_000).to_string(),
        (1, _, Some(_)) => drop(row.limits.remove(limit)),
        (2, _, Some(_)) => row.limits.push(Limit::new(9, "hour")),
        (3, Some(_), _) => drop(row.rules.remove(rule)),
        (4, Some(rule), _) => rule.conditions.push(Condition::new(amount, op, value)),
        (5, Some(rule), _) => rule.message = format!("no: \"{}\"", below(9)),
        (6, ..) => row
            .rules
            .push(when(Effect::ALL[below(3)], currency, op, value)),
        (7, Some(rule), _) => rule.after = ["", "web", "untrusted, web"][below(3)].into(),
        (8 | 9, ..) if is_open && key.fits(section) => {
            drop(row.settings.insert(key, setting.into()))
        }
        (10, ..) => drop(row.settings.remove(&key)),
        (11, ..) if is_open => row.set_masked(DataKind::ALL[below(3)], below(2) == 0),
        _ => {
            row.action = Action::ALL[below(if section == PolicySection::Tools {
                5
            } else {
                4
            })]
        }
    }
}

/// A policy with each of these rules, in block and in flow style.
pub const GUARDED: &str = r#"version: "1"
default: deny
marks_last: 8h
all_tools:
  mask: [{ find: [secrets] }]
  result_max: 200KiB
  deny_if: [{ after: [burnt] }]
tools:
  customer:
    mask:
      - find: [card] # for the auditors
      - { in: args, find: [email], patterns: { ticket: 'T\.[0-9]+' } }
    marks: private
  mail:
    approve:
      - after: [untrusted]
        conditions: [{ path: "args.to[*]", op: not_like, value: "*@example.com" }]
    confirm: [{ after: [private] }]
  post:
    deny_if:
      - after: untrusted
  issues:
    set: { args.repo: acme/app, args.top: 5 }
    require: [{ conditions: [{ path: args.team, op: in, value: { claim: groups } }] }]
  "refund_*": { authorize: [cerbos], marks: [untrusted], confirm: [{}] }
resources:
  default: deny
  uris:
    "file:///srv/my%20docs/*": { marks: [untrusted], approve: [{ needs: 2 }] }
    "db://orders": {}
events:
  default: deny
  names:
    mail.received: { marks: [untrusted], scan: [{ with: guard }] }
prompts:
  default: allow
  names:
    mail: { result_max: 4096, set: { args.user: { claim: sub } } }
"#;
