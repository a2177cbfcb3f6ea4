//! The demo with an official client.

use crate::installed;
use daemon_tests_support::setups::demo::Demo;
use serde_json::{Value, json};

#[test]
fn the_client_configuration_works_in_an_official_client() {
    let demo = Demo::start();
    let config: Value =
        serde_json::from_str(demo.block("For an MCP client's configuration")).unwrap();
    let server = &config["mcpServers"]["images"];
    let token = server["headers"]["Authorization"]
        .as_str()
        .unwrap()
        .strip_prefix("Bearer ")
        .unwrap();
    let steps =
        json!([{ "list": true }, { "call": "generate_image", "arguments": { "prompt": "x" } }]);
    let client = installed::Client::TypeScript;
    let answers = client.run(server["url"].as_str().unwrap(), token, &steps);
    assert!(
        answers[0]["tools"]
            .as_array()
            .unwrap()
            .contains(&json!("generate_image")),
        "{answers:?}"
    );
    assert!(
        answers[1]["result"]["content"][0]["text"]
            .as_str()
            .unwrap()
            .contains("https://"),
        "{answers:?}"
    );
}
