//! The lines that the demo prints work with curl.

use daemon_tests_support::{program, setups::demo::Demo};
use serde_json::Value;

#[test]
fn the_curl_line_works_as_pasted_and_so_does_the_one_that_shows_a_rule() {
    program("curl")
        .arg("--version")
        .output()
        .expect("curl is installed");
    let demo = Demo::start();
    let paste = |block: &str| -> Value {
        let output = program("sh").arg("-c").arg(block).output().unwrap();
        serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|e| panic!("{e}: {block}\n{output:?}"))
    };
    let made = paste(demo.block("Call a tool"));
    assert!(
        made["result"]["content"][0]["text"]
            .as_str()
            .unwrap()
            .contains("https://images.example/"),
        "{made}"
    );
    // A pipe also gets the examples, which a terminal is spared.
    assert!(demo.text.contains("mcpServers"), "{}", demo.text);
    let screen = demo.text.replace(&format!("\n{}", demo.examples), "");
    assert!(screen.lines().count() <= 30, "{screen}");
    let calls = program("bash")
        .arg("-c")
        .arg(demo.block("See a limit"))
        .output();
    let replies = String::from_utf8(calls.unwrap().stdout).unwrap();
    let mut replies = replies.lines();
    assert_eq!(
        replies.position(|reply| reply.contains("[POLICY DENIED]")),
        Some(30)
    );
    let read = paste(demo.block("See a mask"));
    assert!(
        read.to_string().contains("Your card [masked card "),
        "{read}"
    );
    let refused = paste(demo.block("See a rule"));
    assert_eq!(
        refused["result"]["_meta"]["dev.tollgate/denial"]["code"], "rule",
        "{refused}"
    );
}
