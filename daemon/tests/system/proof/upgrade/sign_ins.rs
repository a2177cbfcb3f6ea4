//! People stay signed in while the nodes are replaced, and their old sign-ins can then be ended.

use super::last_release;
use daemon_tests_support::{
    nodes::{Node, four_with},
    operator::done,
    setups::{
        company::{Company, person},
        own_tokens::{App, Tokens, error},
        sign_in::{echo, has_keys},
    },
    *,
};
use rustix::process::Signal;

fn is_served_everywhere(nodes: &[Node], token: &str) {
    for node in nodes {
        eventually("the token works", || echo(node.gate(), token).status == 200);
    }
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn sign_ins_and_tokens_of_the_last_release_survive_a_rolling_upgrade() {
    let company = Company::default();
    let mut nodes = four_with(&company.config(), |node| {
        node.program = last_release().into();
        node.config = node
            .config
            .replace("freshness_max: 1s", "freshness_max: 60s");
    });
    nodes.iter().for_each(|node| has_keys(node.gate()));
    let app = App::new(nodes[0].gate().address);
    let [ana, ben] = ["ana", "ben"].map(|subject| person(subject, &["staff"]));
    let dormant = company.sign_in(&app, &ben);
    let first = company.sign_in(&app, &ana);
    let mut latest = first.clone();
    for upgraded in [3, 1, 0, 2] {
        let mut gate = nodes[upgraded].gate.take().unwrap();
        gate.signal(Signal::TERM);
        gate.wait();
        nodes[upgraded].program = tollgate_binary().into();
        nodes[upgraded].start();
        // Each release refreshes what the other has written, and reads its tokens.
        for node in &nodes {
            let app = app.at(node.gate().address);
            let reply = poll(PATIENCE, || {
                Some(app.refresh(&latest.refresh)).filter(|reply| reply.status != 503)
            });
            latest = Tokens::of(&reply.unwrap());
            is_served_everywhere(&nodes, &latest.access);
        }
        is_served_everywhere(&nodes, &first.access);
    }

    let gate = nodes[0].gate();
    let app = app.at(gate.address);
    done(gate, &["auth", "sign-out", "ana"]);
    for token in [&first.access, &latest.access] {
        assert_eq!(echo(nodes[3].gate(), token).status, 401);
    }
    assert_eq!(error(&app.refresh(&latest.refresh)), "invalid_grant");
    company.is_at_provider(&ben);
    is_served_everywhere(&nodes, &Tokens::of(&app.refresh(&dormant.refresh)).access);
}
