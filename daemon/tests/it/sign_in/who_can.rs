//! `tollgate auth who-can` and the page Access (docs/src/access.md).

use daemon_tests_support::{
    dashboard::Tab,
    issuer::Issuer,
    operator::Operator,
    setups::{
        sign_in::{client, config, echo, staff, start},
        stored::assert_has,
    },
    *,
};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = 10;
const PEOPLE: usize = 8;
const TOOLS: [&str; 3] = ["echo", "list_customers", "generate_image"];
const GROUPS: [&str; 4] = ["design", "finance", "sales", "contractors"];
const POLICIES: [&str; 4] = ["p0", "p1", "p2", "p3"];
/// The policies of restrictions, which cannot have `set`.
const RESTRICTING: [&str; 2] = ["p0", "p1"];

fn operator(gate: &Gate) -> Operator {
    Operator::today(gate.path("admin/admin.sock"))
}

struct Dice(u64);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        (proto_ledger::rng::next(&mut self.0) % end as u64) as usize
    }

    fn pick<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.below(all.len())]
    }
}

/// Each of its conditions lets `n: 1` pass, and denies or holds `n: 9`.
fn policy(dice: &mut Dice, may_set: bool) -> Value {
    let test = |op: &str| json!([{ "conditions": [{ "path": "args.n", "op": op, "value": 5 }] }]);
    let mut tools = Map::new();
    let mut hidden = Vec::new();
    for tool in TOOLS {
        let entry = match dice.below(11) {
            0 => json!({ "approve": [{}] }),
            1 => json!({ "approve": test("gt") }),
            2 => json!({ "require": test("lte") }),
            3 => json!({ "deny_if": test("gt"), "approve": [{}] }),
            4 => json!({ "limits": [{ "counter": "c", "window": "366d", "max": 1000 }] }),
            5 if may_set => json!({ "set": { "args.team": { "claim": "team" } } }),
            6 => {
                hidden.push(tool);
                continue;
            }
            7 => continue,
            _ => json!({}),
        };
        tools.insert(tool.to_owned(), entry);
    }
    let default = dice.pick(&["allow", "deny"]);
    json!({ "inline": { "version": "1", "default": default, "hide": hidden, "tools": tools } })
}

/// The grants of the files. Only `all` has the server `t`, at which people become known.
fn grants(dice: &mut Dice, bot: &Token) -> Value {
    let mut grants = vec![
        json!({ "id": "all", "who": "everyone", "servers": { "t": "open" } }),
        json!({ "id": "bot", "token_sha256": bot.sha256, "servers": { "s": dice.pick(&POLICIES) } }),
    ];
    for (id, restricts) in [("team", false), ("narrow", true), ("narrower", true)] {
        let who = json!({ "groups": dice.pick(&GROUPS) });
        let policies: &[&str] = if restricts { &RESTRICTING } else { &POLICIES };
        let servers = json!({ "s": dice.pick(policies) });
        grants.push(json!({ "id": id, "who": who, "restricts": restricts, "servers": servers }));
    }
    grants.into()
}

/// What an operator does after the people have called, so that their records predate it.
fn changes(dice: &mut Dice) -> Vec<String> {
    let mut lines = Vec::new();
    for id in ["a", "b", "c"] {
        let group = dice.pick(&GROUPS);
        let policy = dice.pick(&POLICIES);
        let rank = 1 + dice.below(9);
        lines.push(format!(
            "grant create --id {id} --who groups={group} --server s={policy} --rank {rank}"
        ));
    }
    let person = dice.below(PEOPLE);
    let policy = dice.pick(&POLICIES);
    lines.push(format!(
        "grant create --id extra --who sub=u{person} --extends all --expires 1d --server s={policy}"
    ));
    lines.push(format!("grant revoke --who sub=u{}", dice.below(PEOPLE)));
    let stopped = match dice.below(3) {
        0 => format!("person u{}", dice.below(PEOPLE)),
        1 => format!("grant {}", dice.pick(&["a", "team", "bot", "all"])),
        _ => format!("tool s/{}", dice.pick(&TOOLS)),
    };
    lines.push(format!("stop {stopped} --reason Drill"));
    lines
}

/// What really becomes of a caller's calls, in the words of `who-can --json`.
fn tried(gate: &Gate, token: &str, tool: &str) -> Option<&'static str> {
    let outcomes = [1, 9].map(|n| {
        let reply = client(gate, "/mcp/s", token).call(tool, json!({ "n": n }));
        assert!([200, 403].contains(&reply.status), "{}", reply.text());
        match reply.denial().as_deref() {
            None if reply.status == 200 => Some("yes"),
            Some("approval") => Some("with_approval"),
            _ => None,
        }
    });
    if outcomes[0] == outcomes[1] {
        outcomes[0]
    } else {
        Some("under_conditions")
    }
}

/// The rows of people and tokens, by their callers.
fn listed(operator: &Operator, question: &str) -> BTreeMap<String, Value> {
    let reply = operator.json(&format!("auth who-can {question}"));
    let rows = reply["rows"].as_array().unwrap().iter();
    rows.filter(|row| row["kind"] != "who")
        .map(|row| (row["caller"].as_str().unwrap().to_owned(), row.clone()))
        .collect()
}

/// Returns the answers that have occurred.
fn check_company(seed: u64, url: &str, issuer: &Issuer) -> BTreeSet<Option<&'static str>> {
    let dice = &mut Dice(seed);
    let bot = new_token();
    let mut policies = json!({ "open": { "inline": { "version": "1", "default": "allow" } } });
    for name in POLICIES {
        policies[name] = policy(dice, !RESTRICTING.contains(&name));
    }
    let sections = json!({
        "servers": { "s": { "url": url }, "t": { "url": url } },
        "policies": policies,
        "auth": issuer.auth(),
        "approvals": { "hold": "0s" },
        "grants": grants(dice, &bot),
    });
    let lines = sections.as_object().unwrap().iter();
    let lines = lines.map(|(key, value)| format!("{key}: {value}\n"));
    let gate = start(&lines.collect::<String>());
    let operator = operator(&gate);
    let mut callers = vec![("bot".to_owned(), bot.text)];
    for number in 0..PEOPLE {
        let subject = format!("u{number}");
        let groups: Vec<_> = GROUPS.iter().filter(|_| dice.below(5) < 2).collect();
        let team = (dice.below(2) == 0).then_some("north");
        let token = issuer.token(json!({ "sub": subject, "groups": groups, "team": team }));
        let reply = client(&gate, "/mcp/t", &token).call("echo", json!({}));
        assert_eq!(reply.status, 200, "seed={seed}: {}", reply.text());
        callers.push((subject, token));
    }
    eventually("all are known", || listed(&operator, "t").len() == PEOPLE);
    for line in changes(dice) {
        operator.done(&line);
    }

    let at_server = listed(&operator, "s");
    let mut seen = BTreeSet::new();
    for tool in TOOLS {
        let rows = listed(&operator, &format!("s {tool}"));
        for (caller, token) in &callers {
            let real = tried(&gate, token, tool);
            let row = rows.get(caller);
            let said = row.map(|row| row["access"].as_str().unwrap());
            assert_eq!(said, real, "seed={seed}: {caller} calls {tool}: {row:?}");
            assert!(
                real.is_none() || at_server.contains_key(caller),
                "seed={seed}"
            );
            if let Some(row) = row.filter(|row| row["kind"] == "person") {
                // The calls of an exception are recorded under the grant that it extends.
                let serving = row["grant"].as_str().unwrap().replace("extra", "all");
                gate.audit(1, |line| {
                    let grant = line["grant"].as_str().unwrap_or_default();
                    line["person"] == **caller
                        && line["tool"] == tool
                        && grant.split('/').next() == Some(&serving)
                });
            }
            seen.insert(real);
        }
    }
    seen
}

#[test]
fn who_can_equals_what_happens_when_each_caller_of_a_generated_company_calls() {
    let server = upstream();
    let issuer = Issuer::start();
    let seen: BTreeSet<_> = (0..SEEDS)
        .flat_map(|seed| check_company(seed, &server.url(), &issuer))
        .collect();
    assert_eq!(seen.len(), 4, "some answer never occurred: {seen:?}");
}

#[test]
fn rows_say_why_and_names_stay_text_in_terminals_pages_and_spreadsheets() {
    let server = upstream();
    let issuer = Issuer::start();
    let bot = new_token();
    let grants = json!([
        { "id": "staff", "who": "everyone", "servers": { "s": "open" } },
        { "id": "temps", "who": { "groups": "temps" }, "restricts": true, "servers": { "s": "few" } },
        { "id": "bot", "token_sha256": bot.sha256, "servers": { "s": "quiet" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let name = "=Zoë<script>\u{1b}[2J";
    let token = issuer.token(json!({ "sub": "u1", "name": name, "groups": ["temps"] }));
    assert_eq!(echo(&gate, &token).denial(), None);
    let operator = operator(&gate);
    eventually("she is known", || listed(&operator, "s").contains_key("u1"));

    let rows = listed(&operator, "s echo");
    assert_eq!(rows.keys().collect::<Vec<_>>(), ["u1"]);
    assert_eq!(rows["u1"]["restrictions"], json!(["temps"]));
    assert!(rows["u1"]["claims_time"].is_string());
    let table = operator.done("auth who-can s");
    assert_has(&table, &["=Zoë", "everyone", "staff", "bot", " 1 of "]);
    assert!(!table.contains('\u{1b}'), "{table}");
    let csv = operator.done("auth who-can s echo --csv");
    assert!(csv.starts_with("\u{feff}kind,caller,"), "{csv}");
    assert_has(&csv, &["person,u1,'=Zoë", ",yes,staff,temps,"]);
    let tab = Tab::open(&gate);
    assert_eq!(tab.page("access.csv?server=s&tool=echo"), csv);
    let page = tab.page("access?server=s&tool=echo");
    assert_has(&page, &["=Zoë&lt;script&gt;", ">staff<", ">temps<"]);
    assert!(!tab.page("access?server=s&q=bot").contains("Zoë"));

    assert_has(operator.done("server show s"), &["grants: staff, bot\n"]);
    assert_has(
        operator.done("server show t"),
        &["no grant has this server"],
    );
    assert_has(tab.page("servers/show?name=s"), &[">staff<", ">bot<"]);
    assert_eq!(operator.done("auth who-can t"), "nobody can call this\n");
}

#[test]
fn what_is_unknown_or_stopped_is_said_to_be_so() {
    let server = upstream();
    let issuer = Issuer::start();
    let grants = json!([{ "id": "staff", "who": "everyone", "servers": { "s": "open" } }]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let operator = operator(&gate);
    let long = format!("s {}", "x".repeat(1_025));
    for (question, succeeds, told) in [
        ("x", false, "no server `x`; there are: s, t"),
        (&long, false, "at most 1024 bytes"),
        ("s --csv --json", false, "not both"),
        ("s ecko", true, "lists no tool"),
    ] {
        let (code, _, why) = operator.run(&format!("auth who-can {question}"));
        assert!((code == 0) == succeeds && why.contains(told), "{why}");
    }
    operator.done("stop server s --reason Drill");
    let (_, rows, why) = operator.run("auth who-can s echo");
    assert_eq!(rows, "nobody can call this\n");
    assert_has(why, &["the stop of server s is in force"]);
}

#[test]
fn a_person_is_listed_by_the_widest_of_their_clients_until_they_are_offboarded() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&format!(
        "servers: {}\npolicies: {}\nauth: {}\ngrants: {}\n",
        json!({ "s": { "url": server.url() }, "t": { "url": server.url() } }),
        json!({ "p": { "inline": { "version": "1", "default": "allow" } } }),
        issuer.auth(),
        json!([
            { "id": "desk", "who": { "sub": "ana", "client_id": "desk" }, "servers": { "s": "p" } },
            { "id": "web", "who": { "client_id": "web" }, "servers": { "t": "p" } },
        ])
    ));
    let operator = operator(&gate);
    for (app, name) in [("desk", "s"), ("web", "t")] {
        let token = issuer.token(json!({ "sub": "ana", "client_id": app }));
        let reply = client(&gate, &format!("/mcp/{name}"), &token).call("echo", json!({}));
        assert_eq!(reply.status, 200, "{}", reply.text());
        eventually("she is listed", || {
            listed(&operator, name).contains_key("ana")
        });
    }
    assert_eq!(listed(&operator, "s echo")["ana"]["grant"], "desk");
    operator.done("auth offboard ana --yes");
    let (_, rows, _) = operator.run("auth who-can s echo");
    assert_eq!(rows, "nobody can call this\n");
}

#[test]
fn a_server_that_lists_no_tools_still_has_its_rows() {
    let issuer = Issuer::start();
    let url = format!("http://127.0.0.1:{}/mcp", free_port());
    let gate = start(&format!(
        "servers: {}\npolicies: {}\nauth: {}\ngrants: {}\n",
        json!({ "s": { "url": url } }),
        json!({ "p": { "inline": { "version": "1", "default": "deny", "tools": { "pay": {} } } } }),
        issuer.auth(),
        json!([{ "id": "staff", "who": "everyone", "servers": { "s": "p" } }])
    ));
    for (question, said) in [
        ("s", "under conditions"),
        ("s pay", "yes"),
        ("s ask", "nobody"),
    ] {
        let (_, rows, why) = operator(&gate).run(&format!("auth who-can {question}"));
        assert_has(rows + &why, &[said, "did not list its tools"]);
    }
}

#[test]
fn every_node_lists_the_people_and_one_without_a_majority_says_that_they_are_missing() {
    let server = upstream();
    let issuer = Issuer::start();
    let mut nodes = nodes::four_patient(&config(&server, &issuer.auth(), &staff("few")));
    let token = issuer.token(json!({ "sub": "u1", "name": "Ana Silva" }));
    eventually("she is served", || {
        let reply = echo(nodes[1].gate(), &token);
        reply.status == 200 && reply.denial().is_none()
    });
    for node in &nodes {
        let tab = Tab::open(node.gate());
        eventually("she is listed, and her counter is named", || {
            listed(&operator(node.gate()), "s echo").contains_key("u1")
                && tab
                    .page("grants/show?name=staff")
                    .contains("Ana Silva (u1)")
        });
    }
    nodes[1].kill();
    nodes[2].kill();
    eventually("the list is partial", || {
        let (code, rows, why) = operator(nodes[0].gate()).run("auth who-can s echo");
        code == 1 && rows.contains("everyone") && why.contains("the people cannot be read")
    });
    let page = Tab::open(nodes[0].gate()).page("grants/show?name=staff");
    assert_has(page, &["cannot be read now"]);
}
