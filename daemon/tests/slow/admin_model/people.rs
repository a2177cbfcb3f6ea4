//! Random grants, ranks, expiries and restrictions for people who are in several groups.

use super::seeds;
use daemon_tests_support::{
    issuer::Issuer,
    operator::Operator,
    setups::sign_in::{client, start},
    *,
};
use loadtest_server::Rng;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

const STEPS: usize = 30;
const GROUPS: [&str; 3] = ["a", "b", "c"];
const SERVERS: [&str; 2] = ["s", "t"];
const TOOLS: [&str; 2] = ["echo", "list_customers"];
/// The policy `p<n>` allows the tools whose bits are set in n. `p4` allows none, in shadow mode.
const SHADOW: u64 = 4;

#[derive(Clone, Debug)]
struct Grant {
    group: usize,
    /// `None`: every server.
    server: Option<usize>,
    policy: u64,
    restricts: bool,
    rank: Option<u64>,
    has_expired: bool,
}

/// Whether the person in these groups may call a tool at a server.
fn may(grants: &BTreeMap<String, Grant>, groups: usize, server: usize, tool: usize) -> bool {
    let allows = |grant: &Grant| grant.policy == SHADOW || grant.policy >> tool & 1 == 1;
    let matching = grants.values().filter(|grant| {
        groups >> grant.group & 1 == 1
            && !grant.has_expired
            && grant.server.is_none_or(|own| own == server)
    });
    let (restrictions, giving): (Vec<_>, Vec<_>) = matching.partition(|grant| grant.restricts);
    let serving = giving
        .into_iter()
        .min_by_key(|grant| grant.rank.unwrap_or(u64::MAX));
    serving.is_some_and(allows) && restrictions.into_iter().all(allows)
}

/// Each person, by the bits of their groups, with each server and tool.
fn cases() -> impl Iterator<Item = (usize, usize, usize)> {
    (0..32).map(|case| (case >> 2, case >> 1 & 1, case & 1))
}

fn policies() -> Value {
    let policy = |number: u64| {
        let allowed = (0..2).filter(|tool| number >> tool & 1 == 1);
        let tools: BTreeMap<_, _> = allowed.map(|tool| (TOOLS[tool], json!({}))).collect();
        let mode = if number == SHADOW {
            "shadow"
        } else {
            "enforce"
        };
        let inline = json!({ "version": "1", "default": "deny", "mode": mode, "tools": tools });
        (format!("p{number}"), json!({ "inline": inline }))
    };
    (0..=SHADOW).map(policy).collect()
}

/// Changes the store and the model alike. Returns whether it has added a restriction.
fn step(operator: &Operator, grants: &mut BTreeMap<String, Grant>, rng: &mut Rng) -> bool {
    let id = format!("g{}", rng.below(7));
    let Some(grant) = grants.get_mut(&id) else {
        let restricts = rng.below(3) == 0;
        let grant = Grant {
            group: rng.below(3) as usize,
            server: {
                let server = rng.below(2) as usize;
                (!restricts || rng.below(2) == 0).then_some(server)
            },
            policy: rng.below(if restricts { SHADOW } else { SHADOW + 1 }),
            restricts,
            rank: None,
            has_expired: false,
        };
        operator.done(&format!(
            "grant add --id {id} --who groups={} --server {}=p{}{}",
            GROUPS[grant.group],
            grant.server.map_or("*", |own| SERVERS[own]),
            grant.policy,
            if restricts { " --restricts" } else { "" },
        ));
        grants.insert(id, grant);
        return restricts;
    };
    match rng.below(3) {
        0 if !grant.restricts && !grant.has_expired => {
            let rank = 1 + rng.below(3);
            operator.done(&format!("grant set {id} --rank {rank}"));
            grant.rank = Some(rank);
        }
        1 if !grant.restricts && !grant.has_expired => {
            operator.done(&format!("grant set {id} --expires 2s"));
            pause(Duration::from_secs(3));
            grant.has_expired = true;
        }
        _ => {
            operator.done(&format!("grant delete {id}"));
            grants.remove(&id);
        }
    }
    false
}

#[test]
fn people_can_do_what_the_model_says_and_a_restriction_never_allows_more() {
    for seed in 0..seeds() {
        let mut rng = Rng::new(seed);
        let server = upstream();
        let issuer = Issuer::start();
        let url = json!({ "url": server.url() });
        let servers = json!({ "s": url, "t": url });
        let gate = start(&format!(
            "servers: {servers}\npolicies: {}\nauth: {}\n",
            policies(),
            issuer.auth()
        ));
        let operator = Operator::today(gate.path("admin/admin.sock"));
        let token = |bits: usize| {
            let groups = (0..3)
                .filter(|group| bits >> group & 1 == 1)
                .map(|own| GROUPS[own]);
            issuer.token(json!({ "sub": format!("p{bits}"), "groups": groups.collect::<Vec<_>>() }))
        };
        let tokens: Vec<_> = (0..8).map(token).collect();
        let probe = |(groups, server, tool): (usize, usize, usize)| {
            let client = client(&gate, &format!("/mcp/{}", SERVERS[server]), &tokens[groups]);
            let reply = client.call(TOOLS[tool], json!({}));
            reply.status == 200 && reply.denial().is_none()
        };
        let mut grants = BTreeMap::new();
        let mut before = vec![false; cases().count()];
        for _ in 0..STEPS {
            let has_restricted = step(&operator, &mut grants, &mut rng);
            let now: Vec<_> = cases().map(probe).collect();
            let expected = cases().map(|(groups, server, tool)| may(&grants, groups, server, tool));
            assert_eq!(
                now,
                expected.collect::<Vec<_>>(),
                "seed {seed}: {grants:#?}"
            );
            let has_gained = now.iter().zip(&before).any(|(now, before)| now > before);
            assert!(!(has_restricted && has_gained), "seed {seed}: {grants:#?}");
            before = now;
        }
    }
}
