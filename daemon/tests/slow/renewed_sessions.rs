//! A call that outlasts the input of `connect` gets an error.

use daemon_tests_support::{
    piped::Piped, program, setups::renewed_sessions::server, tollgate_binary,
};
use serde_json::json;

#[test]
fn a_call_that_outlasts_the_input_of_connect_gets_an_error_and_the_command_fails() {
    let (server, _) = server();
    let mut connect = program(tollgate_binary());
    let mut connect =
        Piped::start(connect.args(["connect", server.entry()["url"].as_str().unwrap()]))
            .initialized();
    connect.send(json!({ "jsonrpc": "2.0", "id": "last", "method": "tools/call", "params": { "name": "hang" } }));
    drop(connect.child.stdin.take());
    let reply = std::iter::repeat_with(|| connect.receive())
        .find(|message| message["id"] == "last")
        .unwrap();
    assert!(
        reply["error"]["message"]
            .to_string()
            .contains("Keep the input open"),
        "{reply}"
    );
    assert_eq!(connect.finish().0, Some(1));
}
