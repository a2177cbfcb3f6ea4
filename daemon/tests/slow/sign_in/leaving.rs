//! Offboarding, and sign-ins without a majority, on three voters and a lease client.

use daemon_tests_support::{
    calls::listening,
    dashboard::{encoded, request},
    nodes::{Node, four_with},
    operator::done,
    setups::{
        company::{Company, admin_section, person},
        own_tokens::{App, error},
        sign_in::{client, echo, has_keys},
    },
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// The nodes, and the addresses of their dashboards. The tool `list_customers` needs an approval.
fn cluster(company: &Company) -> (Vec<Node>, Vec<SocketAddr>) {
    let asking = r#""default":"allow","tools":{"list_customers":{"approve":[{}]}}"#;
    let files = company
        .config()
        .replace(r#""default":"allow","tools":{}"#, asking);
    let mut dashboards = Vec::new();
    let nodes = four_with(&files, |node| {
        let (admin, address) = admin_section("admin/admin.sock".as_ref());
        node.config = admin
            + &node
                .config
                .replace("freshness_max: 1s", "freshness_max: 60s");
        dashboards.push(address);
    });
    nodes.iter().for_each(|node| has_keys(node.gate()));
    (nodes, dashboards)
}

#[test]
fn after_an_offboarding_nothing_of_that_person_works_anywhere_and_everybody_else_stays_in() {
    let mut company = Company::default();
    company.grants[0]["hold_max"] = "0s".into();
    let (mut nodes, dashboards) = cluster(&company);
    let app = App::new(nodes[3].gate().address);
    let [ana, ben] = ["ana", "ben"].map(|subject| person(subject, &["admins"]));
    let [anas, bens] = [&ana, &ben].map(|person| company.sign_in(&app, person));
    let open = |person| {
        company
            .open_dashboard(dashboards[1], &company.is_at_provider(person))
            .unwrap()
    };
    let [anas_tab, bens_tab] = [&ana, &ben].map(open);
    let mut streams: Vec<_> = nodes
        .iter()
        .map(|node| {
            let mut agent = client(node.gate(), "/mcp/s", &anas.access);
            agent.initialize("2025-11-25");
            listening(&agent)
        })
        .collect();
    for tokens in [&anas, &bens] {
        let asked =
            client(nodes[2].gate(), "/mcp/s", &tokens.access).call("list_customers", json!({}));
        assert!(asked.denial().is_some());
    }

    let report = done(
        nodes[0].gate(),
        &["auth", "offboard", "ana", "--yes", "--json"],
    );
    let report: Value = serde_json::from_str(&report).unwrap();
    let count = |list: &Value| list.as_array().unwrap().len();
    assert_eq!(
        [
            &report["sign_ins"],
            &report["approvals"],
            &report["nodes"]["confirmed"]
        ]
        .map(count),
        [2, 1, 4]
    );
    assert_eq!(
        (
            &report["revoked_at_provider"],
            company.issuer.asked("/revoke")
        ),
        (&json!(1), 1)
    );
    let approvals: Value =
        serde_json::from_str(&done(nodes[1].gate(), &["approvals", "list", "--json"])).unwrap();
    assert_eq!(
        (
            count(&approvals["approvals"]),
            &approvals["approvals"][0]["person"]
        ),
        (1, &json!("ben"))
    );
    for stream in &mut streams {
        while stream.data().is_some() {}
    }
    let is_out = |nodes: &[Node], status: u16| {
        for (node, dashboard) in nodes.iter().zip(&dashboards) {
            eventually("the other person is served", || {
                echo(node.gate(), &bens.access).status == 200
            });
            assert_eq!(echo(node.gate(), &anas.access).status, status);
            assert_eq!(
                error(&app.at(node.gate().address).refresh(&anas.refresh)),
                "invalid_grant"
            );
            let at_node = |tab: &dashboard::Tab| {
                dashboard::Tab {
                    address: *dashboard,
                    ..tab.clone()
                }
                .get("grants", &[])
                .status
            };
            assert_eq!([&anas_tab, &bens_tab].map(at_node), [403, 200]);
        }
    };
    is_out(&nodes, 403);
    for node in &mut nodes {
        node.gate = node.gate.take().map(|gate| gate.restart(Signal::TERM));
    }
    is_out(&nodes, 403);
    let renamed = company
        .is_at_provider(&json!({ "sub": "ana", "email": "new@example.com", "groups": ["admins"] }));
    assert_eq!(
        app.at(nodes[3].gate().address)
            .arrive(&company.issuer, &renamed)
            .status,
        403
    );
    assert!(company.open_dashboard(dashboards[2], &renamed).is_err());

    done(
        nodes[0].gate(),
        &["grant", "delete", report["revocation"].as_str().unwrap()],
    );
    for node in &nodes {
        eventually("the revocation is lifted", || {
            echo(node.gate(), &anas.access).status != 403
        });
    }
    is_out(&nodes, 401);
}

#[test]
fn a_lease_client_ends_a_sign_in_and_an_administrator_signs_in_without_a_majority() {
    let mut company = Company::default();
    let groups: Vec<_> = (0..1_000).map(|n| format!("department-{n}")).collect();
    company.grants[0]["who"] = json!({ "groups": ["admins", groups[500]] });
    let (mut nodes, dashboards) = cluster(&company);
    let app = App::new(nodes[3].gate().address);
    let ana = person("ana", &["admins"]);
    let tokens = company.sign_in(&app, &ana);
    let revoked = request(
        app.node,
        "POST /revoke",
        &[],
        &encoded(&[("token", &tokens.refresh)]),
    );
    assert_eq!(revoked.status, 200);
    for node in &nodes {
        eventually("the token is refused", || {
            echo(node.gate(), &tokens.access).status == 401
        });
    }

    let in_many_groups = company.sign_in(&app, &json!({ "sub": "ben", "groups": groups }));
    nodes[0].kill();
    nodes[1].kill();
    let tab = company
        .open_dashboard(dashboards[2], &company.is_at_provider(&ana))
        .unwrap();
    assert_eq!(tab.get("grants", &[]).status, 200);
    let served = echo(nodes[3].gate(), &in_many_groups.access);
    assert_eq!((served.status, served.denial()), (200, None));
}
