//! A webhook is called once, also when the leader changes.

use daemon_tests_support::{
    nodes::four,
    setups::webhooks::{Receiver, config, held},
    *,
};
use serde_json::{Value, json};

#[test]
fn slack_gets_an_agents_words_as_text_and_a_new_leader_does_not_repeat_them() {
    let (upstream, token, slack) = (upstream(), new_token(), Receiver::start(&["200 OK"]));
    let notify = json!([{ "url": slack.url, "format": "slack", "arguments": true }]);
    let mut nodes = four(&config(&upstream.url(), &token, &notify));
    held(
        nodes[3].gate(),
        &token,
        &format!("<!channel> {}", "&".repeat(2_000)),
    );
    let message = &slack.wait_for(1)[0].1;
    let text = message.to_string();
    assert!(
        text.contains("&lt;!channel&gt;") && text.contains("Says &lt;b&gt;"),
        "{text}"
    );
    assert_eq!(text.matches('<').count(), 1, "only the link: {text}");
    assert!(!text.contains("4111 1111"), "{text}");
    let arguments = &message["blocks"][1]["text"];
    assert_eq!(arguments["type"], "plain_text");
    assert!(arguments["text"].as_str().unwrap().chars().count() <= 3_000);

    // The second is sent once the delivery of the first is recorded.
    let second = held(nodes[3].gate(), &token, "second");
    slack.wait_for(2);
    let leads = |node: &daemon_tests_support::nodes::Node| {
        told(&ask(node.gate(), &["status", "--json"])).contains("\"leads\":true")
    };
    assert!(
        ask(nodes[0].gate(), &["approvals", "refuse", &second])
            .status
            .success()
    );
    nodes.iter_mut().find(|node| leads(node)).unwrap().kill();
    held(nodes[3].gate(), &token, "third");
    let third = |(_, body): &(String, Value)| body.to_string().contains("third");
    eventually("the new leader tells of it", || {
        slack.wait_for(3).iter().any(third)
    });
    assert_eq!(slack.wait_for(3).len(), 3);
}
