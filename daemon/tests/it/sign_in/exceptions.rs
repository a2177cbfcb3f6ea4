//! Grants with `extends` (docs/src/exceptions.md).

use super::explain;
use daemon_tests_support::{
    dashboard::Tab,
    issuer::{Issuer, changed},
    operator::Operator,
    setups::{
        company::person,
        own_tokens::{Browser, Tokens},
        sign_in::{allowed, client, config, start},
        single_sign_on::{assertion, present},
        stored::assert_has,
    },
    *,
};
use proto::admin::people::GetPerson;
use serde_json::{Value, json};
use std::fs;

/// It costs 1, and the restriction allows it. `echo` is free, and the restriction denies it.
const PRICED: &str = "list_customers";
const TEAM: &str =
    "grant add --id design --who groups=design --server s=open --budget 9 --budget-per-person 2";
const RESTRICTION: &str =
    "grant add --id contractors --who groups=contractors --restricts --server *=quiet";
const LAUNCH: &str = "grant add --id launch --who sub=ana --extends design --expires 1d";

fn team() -> Value {
    json!({
        "id": "design", "who": { "groups": "design" }, "servers": { "s": "open" },
        "budget": { "max": 9, "per_person": 2 },
    })
}

fn restriction() -> Value {
    json!({ "id": "contractors", "who": { "groups": "contractors" }, "restricts": true, "servers": { "*": "quiet" } })
}

fn launch(keys: &Value) -> Value {
    let plain = json!({ "id": "launch", "who": { "sub": "ana" }, "extends": "design", "expires": "2199-01-01T00:00:00Z" });
    changed(plain, keys)
}

fn priced_config(server: &loadtest_server::Running, issuer: &Issuer, grants: &Value) -> String {
    let url = format!(r#""url":"{}""#, server.url());
    let priced = format!(r#"{url},"prices":{{"{PRICED}":1}}"#);
    config(server, &issuer.auth(), grants).replace(&url, &priced)
}

struct Company {
    gate: Gate,
    operator: Operator,
    issuer: Issuer,
    server: loadtest_server::Running,
}

impl Company {
    fn start(grants: &Value) -> Self {
        let server = upstream();
        let issuer = Issuer::start();
        let gate = start(&priced_config(&server, &issuer, grants));
        Self {
            operator: Operator::today(gate.path("admin/admin.sock")),
            gate,
            issuer,
            server,
        }
    }

    fn client(&self, name: &str, groups: &[&str], server: &str) -> Client {
        let token = self.issuer.token(json!({ "sub": name, "groups": groups }));
        client(&self.gate, &format!("/mcp/{server}"), &token)
    }

    fn may_echo(&self, name: &str, groups: &[&str], server: &str) -> bool {
        allowed(&self.client(name, groups, server), "echo", 1) == 1
    }

    /// All that a command which must succeed prints.
    fn says(&self, line: &str) -> String {
        let (code, out, remarks) = self.operator.run(line);
        assert_eq!(code, 0, "{line}: {out}{remarks}");
        out + &remarks
    }

    fn refuses(&self, line: &str, why: &str) {
        let (code, _, said) = self.operator.run(line);
        assert!(code != 0 && said.contains(why), "{line}: {said}");
    }
}

#[test]
fn an_exception_adds_a_server_and_an_amount_within_the_budget_of_its_team() {
    let keys = json!({ "servers": { "t": "open" }, "budget": { "per_person": 40 } });
    let company = Company::start(&json!([team(), launch(&keys)]));
    let spends =
        |name, server, calls| allowed(&company.client(name, &["design"], server), PRICED, calls);
    assert_eq!(spends("ben", "t", 1), 0);
    assert_eq!(spends("ben", "s", 4), 2);
    assert_eq!(spends("ana", "s", 3), 3);
    assert_eq!(spends("ana", "t", 10), 4);
    assert_eq!(company.server.recorder().count(PRICED), 9);
    company.gate.audit(4, |line| {
        let is_charged = line["server"] == "t" && !line["cost"].is_null();
        is_charged && line["grant"] == "design" && line["label"] == "exception launch"
    });
}

#[test]
fn without_an_amount_of_its_own_it_shares_the_persons_counter_of_the_team() {
    let company = Company::start(&json!([team()]));
    let spends =
        |server, calls| allowed(&company.client("ana", &["design"], server), PRICED, calls);
    assert_eq!(spends("s", 1), 1);
    company.says(&format!("{LAUNCH} --server t=open"));
    assert_eq!(spends("t", 5), 1);
}

#[test]
fn its_amount_is_all_that_the_person_spends_in_the_window() {
    let company = Company::start(&json!([team()]));
    let spends = |calls| allowed(&company.client("ana", &["design"], "s"), PRICED, calls);
    let add = |amount| company.says(&format!("{LAUNCH} --budget-per-person {amount}"));
    assert_eq!(spends(1), 1);
    add(4);
    assert_eq!(spends(2), 2);
    company.says("grant delete launch");
    assert_eq!(spends(2), 0, "the team's share is spent");
    add(4);
    assert_eq!(spends(3), 1, "a later exception goes on with the count");
    company.says("grant set launch --budget-per-person 5");
    assert_eq!(spends(3), 1);
    let shown = || company.operator.json("limits show per_person")["counters"].clone();
    let counters = shown();
    assert_eq!(counters.as_array().unwrap().len(), 1, "{counters}");
    let figures = |all: &Value| json!([all[0]["limit"], all[0]["used"], all[0]["max"]]);
    let label = "(budget)/design/per_person";
    assert_eq!(figures(&counters), json!([label, "5", "5"]));
    company.says("grant delete launch");
    assert_eq!(figures(&shown()), json!([label, "5", "2"]));
}

#[test]
fn its_amount_stays_exact_when_the_share_of_the_team_changes() {
    for share in [1, 3] {
        let company = Company::start(&json!([]));
        let spends = |calls| allowed(&company.client("ana", &["design"], "s"), PRICED, calls);
        company.says(TEAM);
        company.says(&format!("{LAUNCH} --budget-per-person 4"));
        assert_eq!(spends(6), 4);
        company.says(&format!("grant set design --budget-per-person {share}"));
        assert_eq!(spends(2), 0, "{share}");
        company.says("grant delete launch");
        company.says("grant set design --budget-per-person 5");
        assert_eq!(spends(3), 1, "{share}");
    }
}

#[test]
fn quota_that_a_node_has_leased_under_it_ends_with_it() {
    let company = Company::start(&json!([]));
    let spends = |calls| allowed(&company.client("ana", &["design"], "s"), PRICED, calls);
    company.says(TEAM);
    company.says("grant set design --budget none");
    company.says(&format!("{LAUNCH} --budget-per-person 100000"));
    assert_eq!(spends(40), 40);
    company.says("grant set launch --expires 2s");
    eventually("it has ended", || {
        company.says("grant show launch").contains("expired")
    });
    assert_eq!(spends(3), 0);
}

#[test]
fn it_never_lowers_the_share_of_the_team() {
    let company = Company::start(&json!([team()]));
    let said = company.says(&format!("{LAUNCH} --budget-per-person 1"));
    assert_has(said, &["an exception only raises it"]);
    let ana = company.client("ana", &["design"], "s");
    assert_eq!(allowed(&ana, PRICED, 3), 2);
}

#[test]
fn it_bounds_a_person_whose_team_has_no_share_and_a_later_share_keeps_the_count() {
    let company = Company::start(&json!([]));
    let spends = |calls| allowed(&company.client("ana", &["design"], "s"), PRICED, calls);
    company.says("grant add --id design --who groups=design --server s=open");
    company.says(&format!("{LAUNCH} --budget-per-person 3"));
    assert_eq!(spends(5), 3);
    let counters = &company.operator.json("limits show")["counters"];
    assert_eq!(counters[0]["state"], "in_force", "{counters}");
    company.says("grant set design --budget-per-person 4");
    assert_eq!(spends(3), 1);
}

#[test]
fn the_person_is_shown_what_is_left_of_its_amount() {
    let mut company = setups::company::Company::default();
    let mut design = team();
    design["budget"]["per_person"] = json!(1.5);
    company.grants = json!([design, launch(&json!({ "budget": { "per_person": 3.25 } }))]);
    let url = format!(r#""url":"{}""#, company.server.url());
    let priced = format!(r#"{url},"prices":{{"{PRICED}":1}}"#);
    let gate = start(&company.config().replace(&url, &priced));
    let ana = person("ana", &["design"]);
    let asserted = assertion(&company.issuer, &ana);
    let token = Tokens::of(&present(gate.address, &asserted, &json!({}))).access;
    let client = client(&gate, "/mcp/s", &token);
    assert_eq!(allowed(&client, PRICED, 5), 3);
    assert_has(
        client.call(PRICED, json!({})).text(),
        &["3.25", "0.25", "your own budget"],
    );
    let mut browser = Browser::at(gate.address);
    let page = company.open_connect(&mut browser, &company.is_at_provider(&ana));
    assert_has(page.text(), &["<strong>0.25</strong>", "left of 3.25"]);
    assert_eq!(page.text().matches("Your budget in").count(), 1);
}

#[test]
fn it_applies_only_while_its_person_has_the_extended_grant() {
    let company = Company::start(&json!([]));
    company.says(TEAM);
    company.says(&format!("{LAUNCH} --server t=open"));
    let has_it = || company.may_echo("ana", &["design"], "t");
    assert!(has_it());
    for server in ["s", "t"] {
        assert!(!company.may_echo("ana", &["sales"], server));
    }
    let mut merged = company.client("ana", &["design"], "t");
    merged.path = "/mcp".into();
    assert_eq!(allowed(&merged, "t_echo", 1), 1);
    for id in ["design", "launch"] {
        company.says(&format!("stop grant {id} --reason Drill"));
        assert!(!has_it(), "{id}");
        assert_eq!(allowed(&merged, "t_echo", 1), 0, "{id}");
        company.says(&format!("resume grant {id}"));
        assert!(has_it(), "{id}");
    }
    company.says("grant set design --without s");
    assert!(has_it() && !company.may_echo("ana", &["design"], "s"));

    assert_has(company.says("grant delete design"), &["`launch`"]);
    assert!(!has_it());
    assert_has(
        company.operator.run("grant show launch").1,
        &["not active", "there is no grant `design`"],
    );
    // It must not stand in the way of the person's other grants either.
    company.says("grant add --id other --who groups=design --server t=open");
    assert!(has_it());
}

#[test]
fn it_ends_with_an_expired_or_revoked_team_and_by_itself() {
    let past = json!({ "expires": "2001-01-01T00:00:00Z" });
    let revoked = json!({ "revoked": true });
    for (of_team, own, has_server) in [
        (json!({}), json!({}), true),
        (past.clone(), json!({}), false),
        (revoked, json!({}), false),
        (json!({}), past, false),
    ] {
        let exception = changed(launch(&json!({ "servers": { "t": "open" } })), &own);
        let company = Company::start(&json!([exception, changed(team(), &of_team)]));
        let may_echo = company.may_echo("ana", &["design"], "t");
        assert_eq!(may_echo, has_server, "{of_team} {own}");
    }
}

#[test]
fn a_restriction_is_lifted_for_one_person_in_an_open_session_until_the_end() {
    let company = Company::start(&json!([team()]));
    company.says(RESTRICTION);
    company.says("grant add --id other --who groups=design --server t=open");
    let groups = ["design", "contractors"];
    let mut session = company.client("ana", &groups, "s");
    session.initialize("2025-11-25");
    let is_denied = || session.legacy_call("echo", json!({})).denial().is_some();
    assert!(is_denied());

    company.says(&format!("{LAUNCH} --lifts contractors"));
    let reply = session.legacy_call("echo", json!({}));
    assert_eq!((reply.status, reply.denial()), (200, None));
    assert!(!company.may_echo("ben", &groups, "s"));
    assert!(!company.may_echo("ana", &groups, "t"));
    let url = format!("http://{}/mcp/s", company.gate.address);
    let (explained, _) = explain(&company.gate, &session.token, &["--url", &url]);
    assert!(
        explained.contains("`launch`") && !explained.contains("by `contractors`"),
        "{explained}"
    );

    company.says("grant set launch --expires 3s");
    eventually("the restriction applies again", is_denied);
}

#[test]
fn only_a_file_lifts_the_restriction_of_a_file() {
    let groups = ["design", "contractors"];
    let lifting = launch(&json!({ "lifts": ["contractors"] }));
    let company = Company::start(&json!([team(), restriction(), lifting]));
    assert!(company.may_echo("ana", &groups, "s"));
    company.refuses(
        "grant add --who sub=ben --extends design --expires 1d --lifts contractors",
        "only an exception in a file can lift it",
    );

    // A stored restriction that moves into a file is no longer lifted.
    let company = Company::start(&json!([team()]));
    company.says(RESTRICTION);
    company.says(&format!("{LAUNCH} --lifts contractors"));
    assert_has(company.says("grant delete contractors"), &["`launch`"]);
    let grants = json!([team(), restriction()]);
    let moved = priced_config(&company.server, &company.issuer, &grants);
    company.gate.rewrite(&moved);
    operator::reload(&company.gate);
    assert!(!company.may_echo("ana", &groups, "s"));
    assert!(company.may_echo("ben", &["design"], "s"));
}

/// Runs `tollgate check` on a file with the grants `new`, against one with `old` if it is given.
fn check(new: &Value, old: Option<&Value>) -> (String, bool) {
    let server = upstream();
    let issuer = Issuer::start();
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, grants: &Value| {
        let path = dir.path().join(name);
        fs::write(&path, priced_config(&server, &issuer, grants)).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let new = write("new.yaml", new);
    let old = old.map(|grants| write("old.yaml", grants));
    let mut arguments = vec!["check", &new];
    arguments.extend(old.iter().flat_map(|old| ["--strict", "--against", old]));
    let output = tollgate(&arguments);
    (told(&output), output.status.success())
}

#[test]
fn a_mistake_in_an_exception_is_an_error_that_says_what_to_do() {
    let first = launch(&json!({ "id": "first", "who": { "sub": "ben" } }));
    let bot =
        json!({ "id": "bot", "token_sha256": new_token().sha256, "servers": { "s": "open" } });
    let with = |exception: Value| json!([team(), restriction(), first, bot, exception]);
    let (said, is_valid) = check(&with(launch(&json!({}))), None);
    assert!(is_valid, "{said}");
    let (said, is_valid) = check(&with(launch(&json!({ "who": { "sub": "ben" } }))), None);
    assert!(
        !is_valid && said.matches("cannot add up").count() == 1,
        "{said}"
    );
    for (keys, why) in [
        (json!({ "extends": "desing" }), "did you mean `design`"),
        (json!({ "extends": "first" }), "is an exception itself"),
        (json!({ "extends": "launch" }), "is an exception itself"),
        (json!({ "extends": "contractors" }), "under `lifts`"),
        (json!({ "extends": "bot" }), "no grant `bot` with `who`"),
        (
            json!({ "lifts": ["contractor"] }),
            "did you mean `contractors`",
        ),
        (json!({ "lifts": ["first"] }), "`first` is no restriction"),
        (json!({ "who": { "groups": "design" } }), "one person"),
        (json!({ "who": { "sub": ["ana", "ben"] } }), "one person"),
        (json!({ "budget": { "max": 50 } }), "write `per_person`"),
        (
            json!({ "budget": { "per_person": 5, "window": "day" } }),
            "no `window`",
        ),
        (json!({ "revoked": true }), "delete it"),
        (json!({ "restricts": true }), "make two grants"),
    ] {
        let (said, is_valid) = check(&with(launch(&keys)), None);
        assert!(!is_valid && said.contains(why), "{keys}: {said}");
    }
    let end = "2199-01-01T00:00:00Z";
    for (keys, why) in [
        (json!({ "extends": "design" }), "needs `expires`"),
        (
            json!({ "extends": null, "expires": end }),
            "`extends` has no value",
        ),
        (
            json!({ "lifts": "contractors", "expires": end }),
            "add `extends`",
        ),
    ] {
        let mut grant = keys.clone();
        grant["id"] = "launch".into();
        grant["who"] = json!({ "sub": "ana" });
        let (said, is_valid) = check(&with(grant), None);
        assert!(!is_valid && said.contains(why), "{keys}: {said}");
    }
}

#[test]
fn a_comparison_calls_an_exception_and_each_change_of_it_widening() {
    let with = |keys: Value| json!([team(), restriction(), launch(&keys)]);
    let without = json!([team(), restriction()]);
    for (old, new, sentence) in [
        (
            &without,
            with(json!({})),
            "allows more: is an exception to the grant design",
        ),
        (
            &with(json!({})),
            with(json!({ "lifts": ["contractors"] })),
            "`lifts` gains",
        ),
        (
            &with(json!({})),
            with(json!({ "budget": { "per_person": 1 } })),
            "may allow more",
        ),
    ] {
        let (said, passes) = check(&new, Some(old));
        assert!(!passes && said.contains(sentence), "{new}: {said}");
    }
    let expired = with(json!({ "expires": "2001-01-01T00:00:00Z" }));
    let (said, passes) = check(&without, Some(&expired));
    assert!(passes, "{said}");
}

#[test]
fn a_new_server_fails_a_comparison_only_if_an_access_set_matches_it() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, servers: &[&str]| {
        let entry = |server: &&str| {
            (
                server.to_string(),
                json!({ "url": "http://127.0.0.1:1/mcp" }),
            )
        };
        let document = json!({
            "servers": servers.iter().map(entry).collect::<Value>(),
            "policies": { "p": { "inline": { "version": "1", "default": "deny" } } },
            "access": { "dev": { "servers": { "dev-*": "p" } } },
        });
        let path = dir.path().join(name);
        fs::write(&path, document.to_string()).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let old = write("old.yaml", &["dev-a"]);
    for (server, passes) in [("billing", true), ("dev-b", false)] {
        let new = write("new.yaml", &["dev-a", server]);
        let output = tollgate(&["check", &new, "--strict", "--against", &old]);
        assert_eq!(output.status.success(), passes, "{}", told(&output));
    }
}

#[test]
fn apply_stores_an_exception_with_the_grant_that_it_extends() {
    let company = Company::start(&json!([]));
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("grants")).unwrap();
    let exception = launch(&json!({ "id": "a-launch", "servers": { "t": "open" } }));
    for mut grant in [team(), exception] {
        let id = grant.as_object_mut().unwrap().remove("id").unwrap();
        let name = format!("grants/{}.yaml", id.as_str().unwrap());
        fs::write(folder.path().join(name), grant.to_string()).unwrap();
    }
    let apply = format!("apply {}", folder.path().display());
    assert_has(
        company.says(&format!("{apply} --dry-run")),
        &["allows more: is an exception to the grant design"],
    );
    company.says(&apply);
    assert!(company.may_echo("ana", &["design"], "t"));
}

#[test]
fn a_grant_that_escapes_a_budget_or_is_hidden_says_so_when_it_is_stored() {
    let company = Company::start(&json!([]));
    company.says(TEAM);
    assert_has(
        company.says("grant add --id extra --who sub=cy --server s=open"),
        &["`design`", "comes first", "`extends`"],
    );
    assert_has(
        company.says("grant add --id ahead --who sub=ben --server s=open --rank 1"),
        &["outside the budget of `design`", "`extends`"],
    );
    assert!(company.may_echo("ana", &["design"], "s"));
    let first = company.says(&format!("{LAUNCH} --server t=open"));
    assert!(
        !first.contains("note") && !first.contains("warning"),
        "{first}"
    );
    assert_has(
        company.says(
            "grant add --id more --who sub=cy --extends design --expires 90d --budget-per-person 5",
        ),
        &["starts over"],
    );
}

#[test]
fn creating_a_grant_warns_of_a_name_and_of_an_address_as_a_subject() {
    let company = Company::start(&json!([team()]));
    let add = |who: &str| company.says(&format!("grant add --who {who} --server t=open"));
    assert_has(add("name=Ana"), &["change their `name`"]);
    assert_has(add("sub=ana@example.com"), &["looks like an address"]);
    // Some providers do use addresses as subjects.
    assert!(company.may_echo("ben@example.com", &["design"], "s"));
    let said = add("sub=ben@example.com");
    assert!(!said.contains("address"), "{said}");
}

#[test]
fn an_exception_that_cannot_give_what_it_seems_to_is_stored_with_a_warning() {
    let company = Company::start(&json!([team()]));
    company.says(RESTRICTION);
    company.says("grant add --id sales --who groups=sales --server s=open");
    let people: [(_, &[_]); 3] = [
        ("ana", &["design"]),
        ("ben", &["sales"]),
        ("cy", &["design", "contractors"]),
    ];
    for (name, groups) in people {
        company.may_echo(name, groups, "s");
    }
    let terms = "--extends design --expires 1d --server t=open";
    let add = |name: &str| company.says(&format!("grant add --who sub={name} {terms}"));
    let said = add("ana");
    assert!(!said.contains("warning"), "{said}");
    assert_has(add("ben"), &["ben does not have the grant `design`"]);
    assert_has(add("cy"), &["the restriction `contractors` still limits"]);
    assert_has(
        add("anna"),
        &["may have no effect: nobody with the subject"],
    );
}

#[test]
fn the_page_of_a_person_makes_an_exception_and_lists_it() {
    let company = Company::start(&json!([team()]));
    company.says(RESTRICTION);
    let groups = ["design", "contractors"];
    assert!(!company.may_echo("ana", &groups, "s"));
    let tab = Tab::open(&company.gate);
    assert_has(tab.page("grants/person?name=ana"), &["Make an exception"]);
    assert_has(
        tab.page("grants/exception?name=ana"),
        &["design", "contractors"],
    );

    let mut fields = vec![("name", "ana"), ("extends", "design"), ("ends", "7d")];
    assert_has(
        tab.post("grants/exception", &fields).text(),
        &["Say why", "Choose a server, an amount or a restriction"],
    );
    fields.extend([
        ("server", "t"),
        ("policy", "open"),
        ("per_person", "4"),
        ("lifts", "contractors"),
        ("reason", "The <b>launch</b>"),
    ]);
    assert_has(
        tab.submit("grants/exception", &fields),
        &["The &lt;b&gt;launch", "lifts contractors", "t: open"],
    );
    let person = operator::admin(
        &company.gate,
        &GetPerson {
            person: "ana".into(),
        },
    )
    .unwrap();
    assert_eq!(person.grants, [&person.exceptions[0], "design"]);
    assert_eq!(person.restrictions, [""; 0]);
    assert!(company.may_echo("ana", &groups, "t"));
    assert_eq!(allowed(&company.client("ana", &groups, "t"), PRICED, 6), 4);
}

#[test]
fn no_exceptions_let_a_team_overspend_or_change_the_verdicts_of_others() {
    let designers: [(&str, &[&str]); 3] = [
        ("ana", &["design", "contractors"]),
        ("ben", &["design"]),
        ("cy", &["design", "contractors"]),
    ];
    // `dee` gets exceptions too, but is no designer. `cy` and `eve` get none.
    let others: [(&str, &[&str]); 3] = [
        designers[2],
        ("dee", &["sales", "contractors"]),
        ("eve", &["sales"]),
    ];
    let mut spent_most = 0;
    for seed in 1..=6_u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % bound
        };
        let company = Company::start(&json!([team()]));
        company.says(RESTRICTION);
        company.says("grant add --id sales --who groups=sales --server t=open --budget 3");
        let verdicts = || {
            others.map(|(name, groups)| {
                ["s", "t"].map(|server| company.may_echo(name, groups, server))
            })
        };
        let before = verdicts();
        let mut spent = 0;
        let mut stored = std::collections::HashMap::new();
        for step in 0..5 {
            let person = ["ana", "ben", "dee"][below(3)];
            let server = ["", " --server t=open", " --server s=quiet"][below(3)];
            let amount = ["", " --budget-per-person 1", " --budget-per-person 40"][below(3)];
            let lifts = ["", " --lifts contractors"][below(2)];
            let id = format!("e{}-{step}", below(9));
            if let Some(earlier) = stored.insert(person, id.clone()) {
                company.says(&format!("grant delete {earlier}"));
            }
            company.says(&format!(
                "grant add --id {id} --who sub={person} --extends design --expires 1d{server}{amount}{lifts}"
            ));
            for (name, groups) in designers {
                let client = company.client(name, groups, ["s", "t"][below(2)]);
                spent += allowed(&client, PRICED, 3);
            }
            assert!(spent <= 9, "seed={seed}: spent {spent} > 9");
            assert_eq!(verdicts(), before, "seed={seed}, step {step}");
            if below(4) == 0 {
                company.says(&format!("grant delete {id}"));
                stored.remove(person);
            }
        }
        let of_sales = allowed(&company.client("dee", others[1].1, "t"), PRICED, 5);
        assert_eq!(of_sales, 3, "seed={seed}");
        spent_most = spent_most.max(spent);
    }
    // Without exceptions, the three designers could spend only 6.
    assert_eq!(spent_most, 9);
}
