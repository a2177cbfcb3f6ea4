//! Version 1 of names, sign-ins, access tokens, the notes of budgets, and the totals of usage.

use daemon_tests_support::{
    operator::Operator,
    setups::{
        own_tokens::App,
        sign_in::echo,
        stored::{Home, assert_has},
    },
    *,
};
use serde_json::{Value, json};

#[test]
fn a_token_a_name_and_a_days_totals_open_and_a_restore_ends_the_sign_in() {
    let home = Home::of("people-1");
    let server = upstream();
    home.move_server("tollgate.yaml", &server.url());
    let config = home
        .text("tollgate.yaml")
        .replace("vault.key", home.path("vault.key").to_str().unwrap());
    std::fs::write(home.path("tollgate.yaml"), config).unwrap();
    let restored = home
        .command("cluster restore backup.state -c tollgate.yaml")
        .output()
        .unwrap();
    assert!(restored.status.success(), "{}", told(&restored));
    // The restore has marked the day, which the stored totals do not.
    std::fs::remove_dir_all(home.path("data/usage")).unwrap();
    std::fs::rename(home.path("usage"), home.path("data/usage")).unwrap();
    let gate = home.serve("tollgate.yaml");
    let operator = Operator::today(gate.path("admin/admin.sock"));
    operator.done("resume all");
    let stored: Value = serde_json::from_str(&home.text("tokens.json")).unwrap();
    let text = |name: &str| stored[name].as_str().unwrap().to_owned();

    eventually("she is known", || {
        operator.run("auth people ana@").1.contains("Ana Silva")
    });
    let usage = operator.json("usage --from today --by person");
    assert_eq!(usage["days"][0]["incomplete"], false);
    assert_eq!(
        usage["total"],
        json!({ "calls": 3, "denied": 1, "failed": 0, "cost": "0.5" })
    );
    assert_has(&usage["rows"][0], &["alice", "Ana Silva"]);
    assert_has(
        echo(&gate, &text("access")).text(),
        &["the budget of `staff`"],
    );
    let app = App {
        node: gate.address,
        id: text("client"),
    };
    // The code may have been used since the backup.
    assert_has(
        app.redeem(&text("code"), &json!({})).text(),
        &["invalid_grant"],
    );
}

#[test]
fn the_claims_in_records_and_the_ends_of_sign_ins_open() {
    let home = Home::of("people-2");
    let server = upstream();
    home.move_server("tollgate.yaml", &server.url());
    let config = home
        .text("tollgate.yaml")
        .replace("vault.key", home.path("vault.key").to_str().unwrap());
    std::fs::write(home.path("tollgate.yaml"), config).unwrap();
    let mut restore = home.command("cluster restore backup.state -c tollgate.yaml");
    let restored = restore.output().unwrap();
    assert!(restored.status.success(), "{}", told(&restored));
    let gate = home.serve("tollgate.yaml");
    let operator = Operator::today(gate.path("admin/admin.sock"));
    let stored: Value = serde_json::from_str(&home.text("tokens.json")).unwrap();
    let call = |name: &str| echo(&gate, stored[name].as_str().unwrap());

    eventually("she is served", || call("in_many_groups").status == 200);
    assert_eq!(
        [call("ended_alone").status, call("ended_with_all").status],
        [401; 2]
    );
    assert_has(operator.done("auth sign-ins"), &["ANA (ana)", "dashboard"]);
    // Only her record has this group.
    operator
        .done("grant create --id late --who groups=department-999 --restricts --server s=quiet");
    assert!(call("in_many_groups").denial().is_some());
}
