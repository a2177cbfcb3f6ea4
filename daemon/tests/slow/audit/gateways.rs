//! A voter merges the audit trails of all nodes.

use daemon_tests_support::{
    Gate, new_token,
    nodes::four,
    operator::{err, out},
    pause,
    setups::audit::{asked, calls, column, one_server, records},
    upstream,
};
use proto::admin::trail::{AuditPage, GetAudit};
use serde_json::json;

fn page(gate: &Gate, query: &GetAudit) -> Result<AuditPage, daemon_api::client::ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(daemon_api::client::call(
        &gate.path("admin/admin.sock"),
        query,
    ))
}

#[test]
fn a_voter_merges_all_nodes_by_time_pages_through_them_and_names_a_dead_one() {
    let (server, token) = (upstream(), new_token());
    let mut nodes = four(&one_server(&server.url(), &json!({}), &token));
    let order = [2, 0, 3, 1, 1, 2, 0, 3, 2];
    for at in order {
        nodes[at].gate().client("s", &token).call("echo", json!({}));
        pause(std::time::Duration::from_millis(5));
    }
    let names = order.map(|at| ["a", "b", "c", "d"][at]);
    assert_eq!(column(&calls(nodes[1].gate(), 9), "node"), names);

    let mut query = GetAudit {
        tool: Some("echo".into()),
        limit: Some(2),
        ..GetAudit::default()
    };
    let mut paged = Vec::new();
    for _ in 0..5 {
        let page = page(nodes[0].gate(), &query).unwrap();
        paged.extend(page.lines.into_iter().map(|line| line.node.unwrap()));
        query.before = page.older;
    }
    paged.reverse();
    assert_eq!(
        (paged, &query.before),
        (names.map(String::from).to_vec(), &None)
    );
    query.before = Some("page 2".into());
    let refused = page(nodes[0].gate(), &query).unwrap_err().to_string();
    assert!(
        refused.contains("400") && refused.contains("cursor"),
        "{refused}"
    );

    let usage = asked(nodes[0].gate(), &["--by", "grant,tool", "--csv"]);
    assert_eq!(
        out(&usage),
        "grant,tool,calls,denied,amounts\ng0,echo,9,0,\n"
    );
    let alone = asked(nodes[0].gate(), &["--tool", "echo", "--local", "--json"]);
    assert_eq!(column(&records(&alone), "node"), ["a", "a"]);

    nodes[2].kill();
    for (arguments, lines) in [(["--tool", "echo"], 1 + 6), (["--by", "server"], 1 + 1)] {
        let output = asked(nodes[0].gate(), &arguments);
        assert_eq!(
            (output.status.code(), out(&output).lines().count()),
            (Some(1), lines),
            "{output:?}"
        );
        assert!(
            err(&output).contains("the records of c are missing"),
            "{output:?}"
        );
    }
}
