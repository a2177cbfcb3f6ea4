//! The pages of grants and people say what holds now: for whom, until when, and what has ended.

use daemon_tests_support::{
    approver::Approver,
    dashboard::{Tab, between},
    issuer::Issuer,
    operator::done,
    setups::{
        sign_in::{client, start},
        stored::assert_has,
    },
    *,
};
use serde_json::json;

struct Company {
    gate: Gate,
    tab: Tab,
    issuer: Issuer,
    _server: loadtest_server::Running,
}

impl Company {
    /// Has the stored grant `bot`, whose token is returned.
    fn start() -> (Self, String) {
        let server = upstream();
        let issuer = Issuer::start();
        let tools = json!({ "slow": { "approve": [{}] }, "echo": {}, "fail": {} });
        let policy = json!({ "version": "1", "default": "deny", "tools": tools });
        let grants = json!([
            { "id": "design", "who": { "groups": "design" }, "servers": { "s": "p" }, "budget": { "max": 500, "per_person": 20 } },
            { "id": "interns", "who": { "groups": "interns" }, "restricts": true, "servers": { "*": "p" } },
            { "id": "old", "token_sha256": new_token().sha256, "servers": { "s": "p" }, "expires": "2020-01-01T00:00:00Z" },
        ]);
        let gate = start(&format!(
            "auth: {}\napprovals: {{ hold: 0s }}\nservers: {{ s: {{ url: '{}' }} }}\n\
             policies: {{ p: {{ inline: {policy} }} }}\ngrants: {grants}\n",
            issuer.auth(),
            server.url()
        ));
        let created = ask(&gate, &["grant", "add", "--id", "bot", "--server", "s=p"]);
        let token = String::from_utf8(created.stdout).unwrap().trim().to_owned();
        let company = Self {
            tab: Tab::open(&gate),
            gate,
            issuer,
            _server: server,
        };
        (company, token)
    }

    /// The row of a table that begins with a link with this text.
    fn row(&self, page: &str, name: &str) -> String {
        between(&self.tab.page(page), &format!(">{name}</a>"), "</tr>").to_owned()
    }
}

#[test]
fn the_list_of_grants_says_whom_each_is_for_and_its_budget() {
    let (company, _) = Company::start();
    done(&company.gate, &["grant", "revoke", "--who", "sub=eve"]);
    let row = |name| company.row("grants", name);
    let budget = "500 per month, and 20 for each person";
    assert_has(row("design"), &["groups=design", budget, "s: p"]);
    assert_has(row("interns"), &["groups=interns", "are restricted"]);
    assert_has(row("bot"), &["whoever has its token", ">none<"]);
    assert_has(company.tab.page("grants"), &["sub=eve", "are locked out"]);
}

#[test]
fn an_expired_grant_allows_no_call_and_gets_no_new_token() {
    let (company, _) = Company::start();
    let tab = &company.tab;
    let call = |name| {
        [
            ("name", name),
            ("server", "s"),
            ("tool", "echo"),
            ("others", r#"{"message":"x"}"#),
        ]
    };
    assert_has(
        tab.submit("grants/try", &call("bot")),
        &["allows this call"],
    );
    let tried = tab.submit("grants/try", &call("old"));
    assert!(tried.contains("This grant has expired") && !tried.contains("allows this call"));
    assert!(!tab.page("grants/show?name=old").contains("grants/rotate"));
    let rotated = tab.post("grants/rotate", &[("name", "old")]).text();
    assert_has(rotated, &["No new token was made. This grant has expired"]);
}

#[test]
fn after_a_rotation_the_page_says_which_token_ends_and_when() {
    let (company, _) = Company::start();
    let page = || company.tab.page("grants/show?name=bot");
    let first = between(&page(), "<dt>Token</dt><dd><code>", "<").to_owned();
    done(
        &company.gate,
        &["grant", "rotate", "bot", "--overlap", "630m"],
    );
    let page = page();
    assert_eq!(page.matches("<dt>Token</dt>").count(), 1);
    let old = between(&page, "<dt>Old token</dt>", "</dd>");
    assert_has(old, &[&first, "stops working", "in 10 h"]);
}

#[test]
fn a_form_that_was_open_does_not_change_a_revoked_grant_whose_approval_is_closed() {
    let (company, token) = Company::start();
    let Company { gate, tab, .. } = &company;
    client(gate, "/mcp/s", &token).call("slow", json!({ "ms": 123 }));
    let approval = Approver::at(gate).asked("123").id;
    done(gate, &["grant", "revoke", "bot"]);

    let form = [("name", "bot"), ("origin", "cluster"), ("label", "Renamed")];
    let reply = tab.post("grants/save", &form);
    assert_eq!(reply.status, 409);
    assert_has(reply.text(), &["has been revoked"]);
    assert!(!tab.page("grants").contains("Renamed"));
    eventually("the approval is closed", || {
        let page = tab.page(&format!("approvals/{approval}"));
        page.contains(">closed<") && page.contains("its grant was revoked")
    });
}

#[test]
fn whoever_is_stopped_is_marked_and_not_offered_to_be_stopped() {
    let (company, token) = Company::start();
    let Company { gate, tab, .. } = &company;
    for name in ["ana", "ben"] {
        let claims = json!({ "sub": name, "groups": ["design"] });
        client(gate, "/mcp/s", &company.issuer.token(claims))
            .call("echo", json!({ "message": "x" }));
    }
    done(gate, &["stop", "person", "ana", "--reason", "Drill"]);
    let is_marked = |name| company.row("grants/people", name).contains(">stopped<");
    assert_eq!(["ana", "ben"].map(is_marked), [true, false]);

    let bot = client(gate, "/mcp/s", &token);
    let offer = "what=grant&amp;target=bot";
    for _ in 0..12 {
        bot.call("fail", json!({}));
    }
    eventually("its calls keep failing", || tab.page("").contains(offer));
    done(gate, &["stop", "grant", "bot", "--reason", "Drill"]);
    let overview = tab.page("");
    assert!(overview.contains("in a row") && !overview.contains(offer));
}

#[test]
fn the_overview_names_a_failing_server_before_the_agents_whose_calls_fail() {
    let (company, token) = Company::start();
    let bot = client(&company.gate, "/mcp/s", &token);
    assert!(!company.tab.page("").contains("The server "));
    drop(company._server);
    for _ in 0..12 {
        bot.call("echo", json!({}));
    }
    let mut overview = String::new();
    eventually("its calls keep failing", || {
        overview = company.tab.page("");
        overview.contains("in a row")
    });
    let (above, _) = overview.split_once("in a row").unwrap();
    assert_has(above, &[" is failing: ", "it cannot be reached"]);
}

#[test]
fn the_path_of_a_backup_stays_on_the_page() {
    let (company, _) = Company::start();
    let page = company.tab.submit("cluster/backup", &[]);
    let path = between(&page, r#"<pre id="path">"#, "<");
    assert!(std::path::Path::new(path).is_file(), "{path}");
}

#[test]
fn a_node_says_that_it_keeps_its_first_name() {
    let config = |name: &str| format!("cluster: {{ name: {name} }}\nservers: {{}}\n");
    let gate = Gate::start(&config("first"));
    assert!(!told(&ask(&gate, &["status"])).contains("cluster.name"));
    gate.rewrite(&config("second"));
    let gate = gate.restart(rustix::process::Signal::INT);
    let warning = "`cluster.name` is `second`, but this node stays `first`";
    assert_has(told(&ask(&gate, &["status"])), &[warning]);
}
