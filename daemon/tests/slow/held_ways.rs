//! An approved call can answer its server's question once, on every way in.

use daemon_tests_support::{
    calls::text,
    setups::held_ways::{on_every_way, params, received},
};
use serde_json::{Value, json};
use std::thread::scope;

#[test]
fn the_servers_own_question_is_answered_once_without_a_second_yes() {
    let tools = json!({ "ask": { "approve": [{}] } });
    on_every_way(&tools, "1m", |world, mut agent, mark| {
        if !agent.way.is_modern {
            return;
        }
        let approver = agent.approver.clone();
        let mut call = |earlier: Option<&Value>| {
            let mut params = params("ask", mark, earlier, "accept");
            // The server's state contains it.
            params["arguments"]["question"] = "long ".repeat(300).into();
            agent.request("tools/call", params)
        };
        let question = scope(|scope| {
            scope.spawn(|| approver.approve(mark));
            call(None)
        });
        let done = call(Some(&question));
        assert!(text(&done).starts_with("answered"), "{question}\n{done}");
        let again = call(Some(&question));
        assert_eq!(again["error"]["code"], -32602, "{again}");
        if agent.way.server == "both" {
            let bodies = received(world, &agent, mark).unwrap();
            assert!(
                matches!(&bodies[..], [_, answer] if answer.contains(r#""requestState":"state of long "#))
            );
        }
    });
}
