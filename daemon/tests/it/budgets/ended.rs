//! A counter is in force or has ended, and an ended one raises no alarm.

use super::{config, operator};
use daemon_tests_support::{dashboard::Tab, operator::admin, setups::stored::assert_has, *};
use loadtest_server::{Rng, Running};
use proto::admin::{Counter, GetLimits};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

fn start(server: &Running) -> Gate {
    let servers = json!({ "s": { "url": server.url(), "prices": { "echo": 0.25 } } });
    Gate::start(&format!("servers: {servers}\n"))
}

fn put_policy(gate: &Gate, name: &str, limits: &Value) {
    let policy =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": limits } } });
    let file = gate.path("policy.json");
    std::fs::write(&file, policy.to_string()).unwrap();
    operator(gate).done(&format!("policy put {name} {}", file.display()));
}

fn counters(gate: &Gate, top: Option<usize>) -> Vec<Counter> {
    let limits = admin(gate, &GetLimits { filter: None, top }).unwrap();
    assert!(limits.ledger);
    limits.counters
}

fn call(gate: &Gate, token: &Token) -> Reply {
    gate.client("s", token).call("echo", json!({ "text": "x" }))
}

/// Lets the ledger forget the limits that have ended, and the node its names.
fn restart_later(gate: Gate) -> Gate {
    pause(Duration::from_secs(61));
    let gate = skipping(|| gate.restart(Signal::TERM));
    eventually("it is ready", || {
        operator(&gate).run("status --ready").0 == 0
    });
    gate
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

fn some_limits(rng: &mut Rng) -> Value {
    let limits = (0..rng.below(3)).map(|index| {
        json!({
            "counter": format!("c{index}"),
            "window": pick(rng, &["week", "month"]),
            "scope": pick(rng, &["grant", "grant", "caller", "server", "all"]),
            "max": pick(rng, &[1_000, 2_000]),
        })
    });
    limits.collect()
}

/// Changes one grant. `grants` has the ids that exist, and whether each is revoked.
fn change_grant(gate: &Gate, rng: &mut Rng, grants: &mut BTreeMap<&str, bool>) -> Option<Token> {
    let id = pick(rng, &["ana", "bob"]);
    let policy = pick(rng, &["p", "q"]);
    let window = pick(rng, &["week", "month"]);
    let budget = format!(
        "--budget {} --budget-window {window}",
        pick(rng, &[100, 200])
    );
    let line = match (grants.get(id), rng.below(6)) {
        (None, _) => {
            grants.insert(id, false);
            let line = format!("grant create --id {id} --server s={policy} {budget}");
            return Some(operator(gate).token(&line));
        }
        (Some(true), _) | (_, 0) => {
            grants.remove(id);
            format!("grant delete {id}")
        }
        (_, 1) => {
            grants.insert(id, true);
            format!("grant revoke {id}")
        }
        (_, 2) => format!("grant set {id} --budget none"),
        (_, 3) => format!("grant set {id} --server s={policy}"),
        _ => format!("grant set {id} {budget}"),
    };
    operator(gate).done(&line);
    None
}

#[test]
fn a_counter_is_in_force_exactly_if_the_next_calls_are_charged_to_it() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let mut ended = 0;
    for seed in 0..2 {
        let mut rng = Rng::new(seed);
        let mut gate = start(&server);
        for name in ["p", "q"] {
            put_policy(&gate, name, &some_limits(&mut rng));
        }
        let mut grants = BTreeMap::new();
        let mut tokens = Vec::new();
        for step in 1..=44 {
            if step % 15 == 0 {
                gate = restart_later(gate);
            } else if rng.below(4) == 0 {
                put_policy(&gate, pick(&mut rng, &["p", "q"]), &some_limits(&mut rng));
            } else {
                tokens.extend(change_grant(&gate, &mut rng, &mut grants));
            }
            let before = counters(&gate, None);
            // A token that is refused stays so, and an address may show only so many wrong ones.
            tokens.retain(|token| call(&gate, token).status == 200);
            // While a node waits for a lease, it reports its calls only in the next round.
            pause(Duration::from_secs(5));
            for after in counters(&gate, None) {
                let place = format!("seed {seed}, step {step}: {after:?}");
                let earlier = before.iter().find(|known| known.counter == after.counter);
                let is_charged = earlier.is_none_or(|earlier| earlier.used != after.used);
                assert_eq!(after.has_ended(), !is_charged, "{place}");
                assert!(
                    earlier.is_none_or(|earlier| earlier.state == after.state),
                    "{place}"
                );
                assert!(is_charged || after.used_permille == 0, "{place}");
                ended += usize::from(after.has_ended());
            }
        }
    }
    assert!(ended > 50, "only {ended} counters were seen to have ended");
}

#[test]
fn the_full_counters_of_revoked_grants_hide_no_alarm_and_raise_none() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let gate = start(&server);
    let limits = json!([{ "counter": "c", "window": "month", "max": 5, "scope": "grant" }]);
    put_policy(&gate, "p", &limits);
    for (index, calls) in [4, 5, 5, 5, 5, 5, 5].into_iter().enumerate() {
        let token = operator(&gate).token(&format!(
            "grant create --id g{index} --server s=p --budget 10"
        ));
        (0..calls).for_each(|_| assert_eq!(call(&gate, &token).denial(), None));
        if index > 0 {
            operator(&gate).done(&format!("grant revoke g{index}"));
        }
    }
    assert_has(operator(&gate).done("limits show g1"), &["ended"]);
    assert_has(
        Tab::open(&gate).page("cluster"),
        &["1.25 used", "<b>1.00</b>", "<b>4</b>"],
    );

    let gate = restart_later(gate);
    let fullest = &counters(&gate, Some(1))[0];
    assert_eq!((&*fullest.scope_value, fullest.used_permille), ("g0", 800));
    let tab = Tab::open(&gate);
    assert_eq!(tab.page("").matches(r#"id="counter-"#).count(), 1);
    assert!(!tab.page("cluster").contains("1,250,000"));
    assert_has(
        tab.page("grants/show?name=g1"),
        &["None of its limits is in use"],
    );
}

#[test]
fn the_counter_of_a_grant_that_has_left_a_policy_is_not_taken_for_a_persons() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let issuer = issuer::Issuer::start();
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&format!("servers: {servers}\nauth: {}\n", issuer.auth()));
    put_policy(
        &gate,
        "p",
        &json!([{ "counter": "c", "window": "month", "max": 1 }]),
    );
    put_policy(&gate, "q", &json!([]));
    operator(&gate).done("grant create --id team --who everyone --server s=p");
    let token = operator(&gate).token("grant create --id agent --server s=p");
    assert_eq!(call(&gate, &token).denial(), None);
    operator(&gate).done("grant set agent --server s=q");

    let found = counters(&restart_later(gate), None);
    let states = found
        .iter()
        .map(|counter| (&*counter.scope_value, counter.has_ended()));
    assert_eq!(states.collect::<Vec<_>>(), [("agent", true)]);
}

#[test]
fn the_counter_of_a_value_ends_with_its_grant_although_the_id_is_used_again() {
    let server = upstream();
    let gate = start(&server);
    let limits = json!([{ "counter": "c", "window": "month", "max": 5, "scope": "grant", "key": "args.text" }]);
    put_policy(&gate, "p", &limits);
    let create = || operator(&gate).token("grant create --id g --server s=p");
    call(&gate, &create());
    operator(&gate).done("grant delete g");
    call(&gate, &create());
    let all = counters(&gate, None);
    let shown: Vec<_> = all
        .iter()
        .map(|counter| (&*counter.scope_value, counter.has_ended()))
        .collect();
    assert_eq!(shown, [("g", false), ("deleted:g", true)]);
}

#[test]
fn the_budget_of_a_grant_that_has_expired_is_no_trouble() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let token = new_token();
    let end = system_time().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(60);
    let end = proto_ledger::time::rfc3339(end.as_millis() as u64);
    let files = config(&server, &token, &json!({}), &json!({ "max": 1 }));
    let gate =
        Gate::start(&files.replace(r#""id":"g""#, &format!(r#""id":"g","expires":"{end}""#)));
    assert_eq!(
        super::draw(&gate.client("s", &token), json!(25)).denial(),
        None
    );
    let gauge = |ratio| format!("tollgate_budget_spent_ratio{{grant=\"g\"}} {ratio}\n");
    skipping(|| eventually("it is spent", || gate.metrics().contains(&gauge(1))));
    pause(Duration::from_secs(70));
    assert_has(
        gate.metrics(),
        &[&gauge(0), "tollgate_trouble{kind=\"budget\"} 0"],
    );
    assert!(counters(&gate, None)[0].has_ended());
}

#[test]
fn a_budget_that_only_another_nodes_files_have_is_in_force() {
    let server = upstream();
    let token = new_token();
    let port = free_port();
    let mut voter = nodes::Node::new("a", "voter", Some(port), &[], "");
    voter.init();
    voter.start();
    let files = config(&server, &token, &json!({}), &json!({ "max": 1 }));
    let mut client = nodes::Node::new("b", "client", None, &[port], &files);
    client.join(&voter, "client");
    eventually("the call passes", || {
        let reply = super::draw(&client.gate().client("s", &token), json!(25));
        reply.status == 200 && reply.denial().is_none()
    });
    eventually("the voter shows it as full", || {
        let all = counters(voter.gate(), None);
        all.first()
            .is_some_and(|counter| counter.used_permille == 1_000)
    });
    assert_has(
        Tab::open(voter.gate()).page("cluster"),
        &["another node", "<b>100%</b>"],
    );
}
