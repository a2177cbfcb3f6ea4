//! What a reader sees of arguments depends on their role, and not on the node or on who else looks.
//!
//! The test finds the dashboard's pages and exports in its sources, and opens each with every role
//! on three nodes. It tries all 24 orders of the roles for Activity, and fewer for other pages.
//! `TOLLGATE_ALL_ORDERS=1` tries all orders of all pages.

use daemon_tests_support::{
    Token,
    approver::Approver,
    ask,
    dashboard::{Tab, request},
    eventually, free_port,
    issuer::Issuer,
    new_token,
    nodes::{Node, four_with},
    operator::done,
    setups::sign_in::client,
    upstream,
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    thread,
};

const ROLES: [&str; 4] = ["viewer", "approver", "operator", "admin"];
/// The argument of the one call that each node serves.
const VALUES: [&str; 4] = ["alder", "birch", "cedar", "dogwood"];
/// The argument of a call that waits for approval.
const HELD: &str = "elmwood";
/// Places in [`ROLES`]. Each of the 24 orders of the roles occurs in it, as four neighbours.
const VISITS: &str = "012301203120132010231021302103210";

/// Starts three voters and a lease client, and returns the addresses of their `admin.tcp` too.
fn cluster(files: &str, people: &[Token]) -> (Vec<Node>, Vec<SocketAddr>) {
    let entry = |(role, token): (&&str, &Token)| json!({ "name": role, "role": role, "token_sha256": token.sha256 });
    let people: Vec<_> = ROLES.iter().zip(people).map(entry).collect();
    let mut addresses = Vec::new();
    let nodes = four_with(files, |node| {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let admin = json!({ "socket": "admin/admin.sock", "tcp": { "address": address }, "people": people });
        let config = node.config.replace("max: 1s", "max: 60s");
        node.config = format!("admin: {admin}\n{config}");
        addresses.push(address);
    });
    (nodes, addresses)
}

/// The routes that answer GET in the sources below a directory, so that no page is forgotten here.
fn routes(directory: &Path) -> Vec<String> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(routes(&path));
            continue;
        }
        for route in fs::read_to_string(path).unwrap().split(".route(").skip(1) {
            let route = route.split("\n}").next().unwrap();
            if route.contains("get(") {
                all.push(route.split('"').nth(1).unwrap()[1..].to_owned());
            }
        }
    }
    all
}

/// An address of a route. A new route that needs a query fails the test until it has one here.
fn address(route: &str, approval: &str) -> String {
    let query = match route {
        "grants/show" | "grants/try" => "?name=staff",
        "grants/change" | "grants/rotate" => "?name=g",
        "grants/person" | "grants/exception" => "?name=ana",
        "servers/show" | "servers/change" | "servers/definitions" => "?name=s",
        "policies/edit" | "policies/history" => "?name=stored",
        "access" | "access.csv" => "?server=s",
        _ => "",
    };
    route.replace("{id}", approval) + query
}

/// The order in which the roles open a page. All orders of all pages take two minutes of CPU time,
/// so they need `TOLLGATE_ALL_ORDERS=1`.
fn visits(page: &str, has_arguments: bool) -> &'static str {
    if page == "activity" || std::env::var_os("TOLLGATE_ALL_ORDERS").is_some() {
        VISITS
    } else if has_arguments {
        // Each role comes both before and after each other one.
        "0123210"
    } else {
        "0123"
    }
}

/// The status of a page, and the arguments that it shows.
fn sight(tab: &Tab, page: &str, is_refresh: bool) -> (u16, Vec<&'static str>) {
    let live = [("Tollgate-Live", "1")];
    let reply = tab.get(page, if is_refresh { &live } else { &[] });
    let text = reply.text();
    let values = VALUES.into_iter().chain([HELD]);
    let shown = values.filter(|value| text.contains(value));
    (reply.status, shown.collect())
}

#[test]
fn the_visits_have_every_order_of_the_roles() {
    let windows = VISITS.as_bytes().windows(ROLES.len());
    let orders = windows.filter(|order| order.iter().collect::<BTreeSet<_>>().len() == ROLES.len());
    assert_eq!(orders.collect::<BTreeSet<_>>().len(), 24);
}

#[test]
fn every_role_sees_the_same_of_each_page_on_each_node_whoever_has_looked_before() {
    let upstream = upstream();
    let issuer = Issuer::start();
    let is_held = json!([{ "path": "args.ask", "op": "exists", "value": true }]);
    let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": { "approve": [{ "conditions": is_held }] } } });
    let grants = json!([
        { "id": "staff", "who": { "groups": "staff" }, "servers": { "s": "p" } },
        { "id": "g", "token_sha256": new_token().sha256, "servers": { "s": "p" } },
    ]);
    let files = format!(
        "servers: {}\npolicies: {{ p: {{ inline: {policy} }} }}\nauth: {}\ngrants: {grants}\n\
         baseline: {{ audit_args: true }}\napprovals: {{ hold: 0s }}\n",
        json!({ "s": { "url": upstream.url() } }),
        issuer.auth(),
    );
    let people = ROLES.map(|_| new_token());
    let (nodes, addresses) = cluster(&files, &people);
    let ana = issuer.token(json!({ "sub": "ana", "groups": ["staff"] }));
    for (node, value) in nodes.iter().zip(VALUES) {
        let client = client(node.gate(), "/mcp/s", &ana);
        eventually("the node serves", || {
            client.call("echo", json!({ "message": value })).status == 200
        });
        node.gate().audit(1, |line| line["arguments"].is_string());
    }
    let first = nodes[0].gate();
    client(first, "/mcp/s", &ana).call("echo", json!({ "message": HELD, "ask": true }));
    let approval = Approver::at(first).asked(HELD).id;
    first.audit(2, |line| line["arguments"].is_string());

    let file = first.path("stored.json").display().to_string();
    fs::write(&file, policy.to_string()).unwrap();
    done(first, &["policy", "put", "stored", &file]);
    for node in &nodes[1..3] {
        eventually("the node has the policy", || {
            ask(node.gate(), &["policy", "show", "stored"])
                .status
                .success()
        });
    }

    let routes = routes(&Path::new(env!("CARGO_MANIFEST_DIR")).join("console/src"));
    assert!(routes.len() > 25, "{routes:?}");
    let pages = routes.iter().map(|route| address(route, &approval));
    let mut pages: Vec<_> = pages.chain(["activity.csv?search=dogw".into()]).collect();
    pages.sort_by_key(|page| page != "activity");
    let tabs_at = |address: SocketAddr| {
        eventually("admin.tcp", || TcpStream::connect(address).is_ok());
        people.each_ref().map(|token| Tab::sign_in(address, token))
    };
    let tabs: Vec<_> = addresses[..3].iter().copied().map(tabs_at).collect();

    for page in &pages {
        let expected = tabs[0].each_ref().map(|tab| sight(tab, page, false));
        let [viewer, others @ ..] = &expected;
        assert_eq!(viewer.1, [""; 0], "a viewer opens {page}");
        assert_eq!(others[2].0, 200, "an admin opens {page}");
        let shown = match page.as_str() {
            "activity" | "activity.csv" => Some(VALUES.len() + 1),
            "approvals" => Some(1),
            _ => page.contains("?search=").then_some(1),
        };
        for (_, values) in others {
            assert!(shown.is_none_or(|count| values.len() == count), "{page}");
        }
        let visits = visits(page, !others[2].1.is_empty());
        let visit_node = |node: usize| {
            for role in visits.bytes().map(|digit| usize::from(digit - b'0')) {
                // Each node has another first reader, and only a refresh reads what others left.
                let role = (role + node + 1) % ROLES.len();
                let seen = sight(&tabs[node][role], page, true);
                let reader = ROLES[role];
                assert_eq!(seen, expected[role], "{reader} opens {page} on node {node}");
            }
        };
        thread::scope(|scope| {
            for node in 0..tabs.len() {
                scope.spawn(move || visit_node(node));
            }
        });
    }
    assert!(done(first, &["audit", "--search", "birch", "--json"]).contains("birch"));

    // The header by which nodes state a reader's right gives a person nothing.
    let bearer = format!("Bearer {}", people[0].text);
    let headers = [("Authorization", &*bearer), ("Tollgate-Arguments", "shown")];
    for address in &addresses[..3] {
        let listed = request(*address, "GET /v1/audit", &headers, "").text();
        assert!(listed.contains("echo"), "{listed}");
        assert!(!VALUES.iter().any(|value| listed.contains(value)));
    }
}
