//! What is known of MCP's methods is in one table, so that a new method misses no list.

use super::{DAEMON, RULES, none, read, sources_in};

const TABLE: &str = "proto/src/mcp_names/method.rs";
/// These treat two methods alike for a reason of their own, which no new method shares.
const EXEMPT: [&str; 4] = [
    "daemon/core/src/gateway/request/sole_client.rs",
    "daemon/core/src/servers/upstream/duplex/message.rs",
    "daemon/core/src/auth/credentials/stand_in.rs",
    "daemon/core/src/gateway/request/record/health.rs",
];

fn is_request(literal: &str) -> bool {
    proto::mcp::sent_as(literal) == Some(proto::mcp::Sent::Request)
}

#[test]
fn no_file_has_a_list_of_methods_of_its_own() {
    let mut problems = Vec::new();
    for path in sources_in(&[&DAEMON[..], &RULES].concat()) {
        if path == TABLE || path.contains("tests") || EXEMPT.contains(&&*path) {
            continue;
        }
        let text = read(&path);
        let code = text.split("\nmod tests {").next().unwrap();
        let code: String = code.split_whitespace().collect();
        let parts: Vec<&str> = code.split('"').collect();
        for three in parts.windows(3) {
            let is_list = is_request(three[0]) && three[1] == "|" && is_request(three[2]);
            let is_affix = three[0].ends_with("_with(")
                && matches!(three[1], "tasks/" | "notifications/" | "/list");
            if is_list || is_affix {
                problems.push(format!(
                    "{path}: `{}` belongs in {TABLE}",
                    three[1..].concat()
                ));
            }
        }
    }
    none(problems);
}
