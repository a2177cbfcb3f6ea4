//! A written rule holds, for generated policies of all three formats: a further rule never lets
//! more pass, no way to a tool is milder than the direct one, and a caller gains nothing by
//! reconnecting. `check --call` and **Try a call** agree.
//!
//! `TOLLGATE_RULES_FIRST` and `TOLLGATE_RULES_SEEDS` select other seeds.

use super::inner_calls::Toolbox;
use daemon_tests_support::{
    operator::admin_with,
    setups::{
        import::Project,
        rules::{card, code, done},
    },
    *,
};
use proto::{
    admin::editor::TryCall,
    policy::{Dialect, Glob},
};
use proto_ledger::rng;
use serde_json::{Value, json};

const TOOLS: [&str; 4] = ["refund", "refund_all", "deploy_prod", "deploy_test"];
/// The server runs these too, as it does the tools behind its own search.
const UNLISTED: [&str; 2] = ["refund_old", "wipe"];
const PATTERNS: [&str; 4] = ["refund*", "deploy_*", "*_prod", "*"];
const CALLS: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    /// With the arguments that the tool got, and whether the agent saw the card in its result.
    Runs(String, bool),
    Waits,
    Denied,
}

impl Fate {
    fn word(&self) -> &'static str {
        match self {
            Self::Runs(..) => "allow",
            Self::Waits => "hold",
            Self::Denied => "deny",
        }
    }

    fn is_as_strict_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Runs(..), Self::Runs(..)) => self == other,
            _ => self >= other,
        }
    }
}

struct Chance {
    state: u64,
    dialect: Dialect,
}

impl Chance {
    fn new(seed: u64) -> Self {
        let mut chance = Self {
            state: seed,
            dialect: Dialect::Native,
        };
        chance.dialect = chance.pick(&[&[Dialect::Native][..], &Dialect::ALL].concat());
        chance
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[(rng::next(&mut self.state) % from.len() as u64) as usize].clone()
    }

    fn conditions(&mut self) -> Value {
        let (key, op, value) = self.pick(&[
            ("amount", "gt", json!(100)),
            ("amount", "lte", json!(100)),
            ("amount", "exists", json!(true)),
            ("force", "eq", json!(true)),
            ("env", "neq", json!("test")),
            ("env", "like", json!("prod*")),
        ]);
        json!([{ "path": format!("args.{key}"), "op": op, "value": value }])
    }

    /// Adds a limit without a `scope`.
    fn limit(&self, entry: &mut Value, counter: usize, max: usize) {
        let name = format!("c{counter}");
        match self.dialect {
            Dialect::Native => {
                let limit = json!({ "counter": name, "window": "366d", "max": max });
                push(entry, "limits", limit);
            }
            Dialect::Intercept => {
                let own = json!({ "name": name, "rate_limit": format!("{max}/day") });
                // The counters of this format are named after their windows.
                let rules = entry["rules"].as_array().cloned().unwrap_or_default();
                let others = rules
                    .into_iter()
                    .filter(|rule| rule["rate_limit"].is_null());
                entry["rules"] = others.chain([own]).collect();
            }
            Dialect::Catalogue => {
                let rate = json!({ "max": max, "window": format!("{}d", 300 + counter) });
                push(entry, "rules", json!({ "rate_limit": rate }));
            }
        }
    }

    /// Adds a rule that only restricts. No call uses a limit up, so the order of calls is of no
    /// account.
    fn restrict(&mut self, entry: &mut Value, counter: usize) {
        if self.pick(&[true, false, false, false]) {
            return self.limit(entry, counter, 1_000_000);
        }
        let conditions = self.conditions();
        let when = json!({ "conditions": conditions });
        let name = format!("c{counter}");
        if self.dialect == Dialect::Native {
            let by_amount = json!({ "counter": name, "window": "366d", "max": 1_000_000, "increment_from": "args.amount" });
            let (list, rule) = self.pick(&[
                ("deny_if", when.clone()),
                ("require", when.clone()),
                ("approve", when),
                ("approve", json!({})),
                ("limits", by_amount),
            ]);
            return push(entry, list, rule);
        }
        let mut rule = self.pick(&[
            when.clone(),
            when,
            json!({ "action": "require_approval", "conditions": conditions }),
            json!({ "action": "require_approval" }),
            json!({ "action": "deny" }),
        ]);
        if self.dialect == Dialect::Intercept {
            rule["name"] = name.into();
        }
        push(entry, "rules", rule);
    }

    /// An entry that allows its tool.
    fn open_entry(&self) -> Value {
        match self.dialect {
            Dialect::Native => json!({}),
            Dialect::Intercept => json!({ "rules": [] }),
            Dialect::Catalogue => json!({ "rules": [{ "action": "allow" }] }),
        }
    }

    fn policy(&mut self) -> Value {
        let is_native = self.dialect == Dialect::Native;
        let mut policy = json!({ "default": self.pick(&["allow", "deny"]) });
        if self.dialect != Dialect::Catalogue {
            policy["version"] = "1".into();
        }
        for outer in ["call_tool", "mcp-exec", "batch"] {
            policy["tools"][outer] = self.open_entry();
        }
        if self.pick(&[true, false]) {
            policy["tools"]["mcp-exec"]["unchecked_calls"] = "allow".into();
        }
        for counter in 0..self.pick(&[1, 2, 3, 4]) {
            let name = self.pick(&[&TOOLS[..], &UNLISTED, &PATTERNS].concat());
            let entry = &mut policy["tools"][name];
            match self.pick(&[0, 1, 2, 2, 2, 2]) {
                0 if is_native => entry["mask"] = json!([{ "find": ["card"] }]),
                1 if is_native && name != "*" => entry["set"] = json!({ "args.env": "test" }),
                _ => self.restrict(entry, counter),
            }
        }
        let mut policy = self.mended(policy);
        let tool = self.pick(&TOOLS);
        let pattern = self.pick(&PATTERNS);
        if policy["tools"].get(pattern).is_some()
            && Glob::new(pattern).matches(tool)
            && (is_native || pattern != "*")
        {
            if policy["tools"][tool].is_null() {
                policy["tools"][tool] = self.open_entry();
            }
            policy["tools"][tool]["instead_of"] = pattern.into();
        }
        if self.dialect != Dialect::Catalogue && self.pick(&[true, false, false, false, false]) {
            policy["hide"] = json!([self.pick(&TOOLS)]);
        }
        policy
    }

    /// The policy with one more rule for this tool, which `add` writes. An entry that names the
    /// tool would also allow it, so a tool that the default denies gets a rule for all tools.
    fn with_rule(
        &mut self,
        mut policy: Value,
        tool: &str,
        add: impl FnOnce(&mut Self, &mut Value),
    ) -> Value {
        let mut names = vec!["*"];
        if self.dialect == Dialect::Native {
            names.extend(["*", "all_tools"]);
        }
        let mut entries = policy["tools"].as_object().unwrap().keys();
        if policy["default"] == "allow"
            || entries.any(|name| name != "*" && Glob::new(name).matches(tool))
        {
            names.extend(
                PATTERNS
                    .into_iter()
                    .filter(|name| Glob::new(name).matches(tool)),
            );
            names.extend([tool; 3]);
        }
        match self.pick(&names) {
            "all_tools" => add(self, &mut policy["all_tools"]),
            name => add(self, &mut policy["tools"][name]),
        }
        self.mended(policy)
    }

    /// If `check` refuses the entry `"*"`, its rules move to where the message says.
    fn mended(&self, mut policy: Value) -> Value {
        if policy["tools"].get("*").is_none() {
            return policy;
        }
        let project = Project::with("p.json", &policy.to_string());
        let checked = tollgate(&["check", &project.path("p.json")]);
        if checked.status.success() {
            return policy;
        }
        assert!(
            self.dialect == Dialect::Native
                && policy["default"] == "deny"
                && told(&checked).contains("all_tools: "),
            "{policy}: {}",
            told(&checked)
        );
        let entry = policy["tools"]
            .as_object_mut()
            .unwrap()
            .remove("*")
            .unwrap();
        for (list, rules) in entry.as_object().unwrap() {
            for rule in rules.as_array().unwrap() {
                push(&mut policy["all_tools"], list, rule.clone());
            }
        }
        policy
    }

    fn arguments(&mut self) -> Value {
        let mut arguments = json!({});
        for (key, values) in [
            (
                "amount",
                [json!(5), json!(500), json!(5_000_000), Value::Null],
            ),
            (
                "force",
                [json!(true), json!(false), json!(false), Value::Null],
            ),
            (
                "env",
                [json!("test"), json!("test"), json!("production"), json!(7)],
            ),
        ] {
            if self.pick(&[true, true, false]) {
                arguments[key] = self.pick(&values);
            }
        }
        arguments
    }
}

fn push(entry: &mut Value, list: &str, rule: Value) {
    let mut rules = entry[list].as_array().cloned().unwrap_or_default();
    rules.push(rule);
    entry[list] = rules.into();
}

struct Case {
    seed: u64,
    policy: Value,
    tool: &'static str,
    token: Token,
    calls: Vec<Value>,
}

/// For each seed a policy, and then the same with a further rule.
fn cases() -> Vec<Case> {
    pairs(|chance, policy, tool| {
        let stricter = chance.with_rule(policy.clone(), tool, |chance, entry| {
            chance.restrict(entry, 9)
        });
        [policy, stricter]
    })
}

/// For each seed two cases with the same calls, whose policies `vary` makes of a generated one.
fn pairs(vary: impl Fn(&mut Chance, Value, &str) -> [Value; 2]) -> Vec<Case> {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = number("TOLLGATE_RULES_FIRST", 0);
    let pairs = (first..first + number("TOLLGATE_RULES_SEEDS", 60)).flat_map(|seed| {
        let mut chance = Chance::new(seed);
        let policy = chance.policy();
        let tool = chance.pick(&[&TOOLS[..], &UNLISTED].concat());
        let calls: Vec<_> = (0..CALLS).map(|_| chance.arguments()).collect();
        vary(&mut chance, policy, tool).map(|policy| Case {
            seed,
            policy,
            tool,
            token: new_token(),
            calls: calls.clone(),
        })
    });
    pairs.collect()
}

fn start(toolbox: &Toolbox, cases: &[Case]) -> Gate {
    let mut policies = json!({});
    let mut grants = Vec::new();
    for (at, case) in cases.iter().enumerate() {
        let id = format!("p{at}");
        policies[&id] = json!({ "inline": case.policy });
        grants.push(json!({ "id": id, "token_sha256": case.token.sha256, "servers": { "s": id } }));
    }
    Gate::start(&format!(
        "servers: {{ s: {} }}\npolicies: {policies}\ngrants: {}\napprovals: {{ hold: 0s }}\nendpoints: {{ found: {{ search: true }} }}\n",
        toolbox.server.entry(),
        Value::from(grants)
    ))
}

fn fate(toolbox: &Toolbox, client: &Client, tool: &str, arguments: Value) -> Fate {
    fate_of(toolbox, &client.call(tool, arguments).message())
}

fn fate_of(toolbox: &Toolbox, response: &Value) -> Fate {
    match (code(response), &toolbox.take_runs()[..]) {
        (None, [(_, arguments)]) => Fate::Runs(
            arguments.to_string(),
            response.to_string().contains(&card()),
        ),
        // A grant has room for only twenty open approvals.
        (Some("approval" | "overloaded"), []) => Fate::Waits,
        (Some("rule" | "limit" | "hidden" | "default"), []) => Fate::Denied,
        other => panic!("{other:?}: {response}"),
    }
}

#[test]
fn a_further_rule_never_lets_more_pass() {
    let toolbox = Toolbox::start();
    let cases = cases();
    let gate = start(&toolbox, &cases);
    let mut stricter = 0;
    for pair in cases.chunks(2) {
        let Case {
            seed, tool, calls, ..
        } = &pair[0];
        for arguments in calls {
            let [before, after] = [&pair[0], &pair[1]].map(|case| {
                fate(
                    &toolbox,
                    &gate.client("s", &case.token),
                    tool,
                    arguments.clone(),
                )
            });
            assert!(
                after.is_as_strict_as(&before),
                "seed {seed}: {tool} {arguments} went from {before:?} to {after:?}\n{}\n{}",
                pair[0].policy,
                pair[1].policy
            );
            stricter += usize::from(after != before);
        }
    }
    assert!(
        stricter > cases.len() / 4,
        "only {stricter} calls met the further rule"
    );
}

#[test]
fn no_way_to_a_tool_is_milder_than_the_direct_one() {
    let toolbox = Toolbox::start();
    let cases = cases();
    let gate = start(&toolbox, &cases);
    let mut alike = 0;
    for Case {
        seed,
        policy,
        tool,
        token,
        calls,
    } in &cases
    {
        for arguments in calls {
            let by = |endpoint, tool: &str, arguments| {
                fate(&toolbox, &gate.client(endpoint, token), tool, arguments)
            };
            let named = |name: &str| json!({ "name": name, "arguments": arguments });
            let prefixed = format!("s_{tool}");
            let direct = by("s", tool, arguments.clone());
            let what = format!("seed {seed}: {tool} {arguments} {direct:?} under {policy}");
            assert_eq!(
                by("", &prefixed, arguments.clone()),
                direct,
                "at /mcp, {what}"
            );
            let is_listed = TOOLS.contains(tool);
            if is_listed {
                let found = by("found", "call_tool", named(&prefixed));
                assert_eq!(found, direct, "by search, {what}");
            }
            // Only its shape says that `mcp-exec` calls tools, so an unknown name may be anything
            // else. A policy accepts that by its default, or for this one tool.
            let accepts_doubt = policy["default"] == "allow"
                || policy["tools"]["mcp-exec"]["unchecked_calls"] == "allow";
            let doubtful = (is_listed || !accepts_doubt).then_some("mcp-exec");
            for outer in doubtful.into_iter().chain(["call_tool"]) {
                let through = by("s", outer, named(tool));
                assert!(
                    through.is_as_strict_as(&direct),
                    "{through:?} through {outer}, {what}"
                );
                alike += usize::from(through == direct);
            }
            // An approval of every call leaves a batch to a person.
            let batch = by(
                "s",
                "batch",
                json!({ "calls": [{ "tool": tool, "args": arguments }] }),
            );
            assert!(
                batch == Fate::Waits || batch.is_as_strict_as(&direct),
                "{batch:?} in a batch, {what}"
            );
        }
    }
    assert!(
        alike > cases.len() * CALLS * 5 / 4,
        "only {alike} inner calls were judged like direct ones"
    );
}

#[test]
fn a_caller_gains_nothing_by_reconnecting() {
    let toolbox = Toolbox::start();
    let cases = pairs(|chance, policy, tool| {
        let max = chance.pick(&[1, 2]);
        let limited = chance.with_rule(policy, tool, |chance, entry| chance.limit(entry, 9, max));
        [limited.clone(), limited]
    });
    let gate = start(&toolbox, &cases);
    let mut limited = 0;
    for [steady, restless] in cases.as_chunks::<2>().0 {
        let Case {
            seed,
            policy,
            tool,
            calls,
            ..
        } = steady;
        let mut chance = Chance::new(*seed);
        let mut client = gate.client("s", &restless.token);
        for (at, arguments) in calls.iter().enumerate() {
            let response = gate
                .client("s", &steady.token)
                .call(tool, arguments.clone())
                .message();
            limited += usize::from(code(&response) == Some("limit"));
            let expected = fate_of(&toolbox, &response);
            let reply = if chance.pick(&[true, false, false, false]) {
                gate.client("s", &restless.token)
                    .call(tool, arguments.clone())
            } else {
                if client.session.is_none() || chance.pick(&[true, true, false]) {
                    client.initialize("2025-11-25");
                }
                client.legacy_call(tool, arguments.clone())
            };
            assert_eq!(
                fate_of(&toolbox, &reply.message()),
                expected,
                "seed {seed}: call {at} of {tool} under {policy}"
            );
        }
    }
    assert!(
        limited > cases.len() / 4,
        "only {limited} calls met the limit"
    );
}

#[test]
fn check_and_the_dashboards_trial_agree_with_the_gateway() {
    let toolbox = Toolbox::start();
    let cases = cases();
    let gate = start(&toolbox, &cases);
    let [file, list] =
        ["policy.json", "tools.json"].map(|name| gate.path(name).display().to_string());
    std::fs::write(&list, done(&gate, "tools s --json")).unwrap();
    for Case {
        seed,
        policy,
        tool,
        token,
        calls,
    } in cases.iter().skip(1).step_by(2)
    {
        std::fs::write(&file, policy.to_string()).unwrap();
        for (arguments, outer) in calls.iter().zip([
            None,
            Some("call_tool"),
            None,
            Some("mcp-exec"),
            None,
            Some("batch"),
        ]) {
            let arguments = match outer {
                None => arguments.clone(),
                Some("batch") => json!({ "calls": [{ "tool": tool, "args": arguments }] }),
                Some(_) => json!({ "name": tool, "arguments": arguments }),
            };
            let tool = outer.unwrap_or(tool);
            let expected = fate(&toolbox, &gate.client("s", token), tool, arguments.clone()).word();
            let arguments = arguments.to_string();
            let what = format!("seed {seed}: {tool} {arguments} under {policy}");
            let checked = tollgate(&[
                "check",
                &file,
                "--definitions",
                &list,
                "--call",
                tool,
                "--args",
                &arguments,
                "--expect",
                expected,
            ]);
            assert!(checked.status.success(), "{what}: {}", told(&checked));
            let call = TryCall {
                tool: tool.into(),
                arguments: Some(arguments),
                server: Some("s".into()),
            };
            let tried = admin_with(&gate, &call, policy.to_string()).unwrap();
            let word = match &*tried.code {
                "admit" => "allow",
                "approval" => "hold",
                _ => "deny",
            };
            assert_eq!(word, expected, "{what}: {tried:?}");
        }
    }
}
