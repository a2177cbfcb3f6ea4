//! Token exchange and ID-JAG at several nodes at once (docs/src/single-sign-on.md).

use daemon_tests_support::{
    issuer::Fault,
    nodes::four_patient,
    setups::{
        company::person,
        own_tokens::{App, Tokens},
        sign_in::has_keys,
        single_sign_on::{Federation, ID_JAG, call},
    },
    *,
};
use std::thread;

#[test]
fn parallel_calls_across_a_refresh_and_restarts_sign_nobody_out_and_ask_for_one_assertion() {
    let federation = Federation::default();
    let mut nodes = four_patient(&federation.config());
    nodes.iter().for_each(|node| has_keys(node.gate()));
    let app = App::new(nodes[0].gate().address);
    let mut tokens = federation.sign_in(&app, &person("ana", &[]));
    let issuer = &federation.company.issuer;
    for restarted in 0..3 {
        // In the first round the provider's answers are slow, so that all requests overlap.
        let fault = if restarted == 0 {
            Fault::Slow
        } else {
            Fault::None
        };
        issuer.change(|state| state.fault = fault);
        tokens = thread::scope(|scope| {
            for node in &nodes {
                for server in ["s", "t"] {
                    let access = &tokens.access;
                    scope.spawn(move || {
                        let reply = call(node.gate(), server, access);
                        assert_eq!(reply.status, 200, "{}", reply.text());
                    });
                }
            }
            Tokens::of(&app.at(nodes[3].gate().address).refresh(&tokens.refresh))
        });
        nodes[restarted].kill();
        nodes[restarted].start();
        for node in &nodes {
            eventually("the node serves again", || {
                ask(node.gate(), &["auth", "sign-ins"]).status.success()
                    && call(node.gate(), "t", &tokens.access).status == 200
            });
        }
    }
    assert_eq!(issuer.forms(ID_JAG).len(), 1);
    assert_eq!(issuer.forms("refresh_token").len(), 3);
}
