//! Codes and refresh tokens in a cluster, and the room that sign-ins take in its ledger.

use daemon_tests_support::{
    issuer::Issuer,
    nodes::four_patient,
    operator::done,
    setups::{
        own_tokens::{App, Tokens, auth, error},
        sign_in::{config, echo, has_keys, staff, start},
    },
    *,
};
use serde_json::json;
use std::{collections::BTreeSet, thread};

fn at_once(apps: &[App], ask: impl Fn(&App) -> Reply + Sync) -> Vec<Reply> {
    thread::scope(|scope| {
        let asking: Vec<_> = apps.iter().map(|app| scope.spawn(|| ask(app))).collect();
        asking.into_iter().map(|own| own.join().unwrap()).collect()
    })
}

#[test]
fn a_code_and_a_refresh_token_that_are_used_at_all_nodes_at_once_give_one_sign_in() {
    let server = upstream();
    let issuer = Issuer::start();
    let keys = tempfile::tempdir().unwrap();
    let nodes = four_patient(&config(
        &server,
        &auth(&issuer, keys.path()),
        &staff("open"),
    ));
    nodes.iter().for_each(|node| has_keys(node.gate()));
    let app = App::new(nodes[0].gate().address);
    let apps: Vec<_> = nodes
        .iter()
        .map(|node| app.at(node.gate().address))
        .collect();
    for app in &apps {
        let code = app.code(&issuer, &json!({}));
        let mut replies = at_once(&apps, |app| app.redeem(&code, &json!({})));
        replies.retain(|reply| error(reply) != "invalid_grant");
        assert_eq!(replies.len(), 1, "{replies:?}");
        let first = Tokens::of(&replies[0]);

        let before = issuer.asked("/token");
        let replies = at_once(&apps, |app| app.refresh(&first.refresh));
        let next: BTreeSet<_> = replies.iter().map(|own| Tokens::of(own).refresh).collect();
        assert_eq!((next.len(), issuer.asked("/token") - before), (1, 1));
        let third = Tokens::of(&app.refresh(next.first().unwrap()));
        for node in &nodes {
            assert_eq!(echo(node.gate(), &third.access).status, 200);
        }
        assert_eq!(error(&apps[3].refresh(&first.refresh)), "invalid_grant");
        assert_eq!(error(&apps[1].refresh(&third.refresh)), "invalid_grant");
    }
}

/// docs/src/own-tokens.md states the size of 10,000 such people.
#[test]
fn a_person_with_ten_groups_and_one_sign_in_takes_under_two_kilobytes_of_the_ledger() {
    const PEOPLE: u64 = 200;
    let server = upstream();
    let issuer = Issuer::start();
    let keys = tempfile::tempdir().unwrap();
    let gate = start(&config(
        &server,
        &auth(&issuer, keys.path()),
        &staff("open"),
    ));
    let size = |name: &str| {
        let path = gate.path(name);
        done(&gate, &["cluster", "snapshot", path.to_str().unwrap()]);
        path.metadata().unwrap().len()
    };
    let empty = size("empty");
    let app = App::new(gate.address);
    let groups: Vec<_> = (0..10).map(|n| format!("department-{n}")).collect();
    for n in 0..PEOPLE {
        let claims = json!({
            "sub": format!("{n:020}"), "name": format!("Employee {n}"),
            "email": format!("employee{n}@example.com"), "groups": groups,
        });
        assert_eq!(
            echo(&gate, &app.sign_in(&issuer, &claims).access).status,
            200
        );
    }
    let each = (size("full") - empty) / PEOPLE;
    assert!((500..2_000).contains(&each), "{each}");
}
