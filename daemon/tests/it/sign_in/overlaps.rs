//! People whom several grants match, or may match.

use super::explain;
use daemon_tests_support::{
    issuer::Issuer,
    setups::{
        import::assert_says,
        sign_in::{client, config, echo, start},
    },
    *,
};
use serde_json::{Value, json};

fn grant(id: &str, who: Value, servers: Value) -> Value {
    json!({ "id": id, "who": who, "servers": servers })
}

#[test]
fn a_claim_that_the_token_withholds_ends_the_search_only_where_it_could_decide() {
    let (server, issuer) = (upstream(), Issuer::start());
    let narrow = grant(
        "narrow",
        json!({ "groups": "contractors", "tid": "a" }),
        json!({ "s": "quiet" }),
    );
    let wide = grant(
        "wide",
        json!("everyone"),
        json!({ "s": "open", "t": "open" }),
    );
    let revocation =
        json!({ "id": "left", "who": { "Groups": "former", "tid": "b" }, "revoked": true });
    let grants = json!([narrow, wide, revocation]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let elsewhere = json!({ "groups": "src1" });
    for (claims, expected) in [
        (json!({ "tid": "a" }), [200, 200]),
        (json!({ "tid": "a", "_claim_names": elsewhere }), [403, 200]),
        (json!({ "tid": "a", "hasgroups": true }), [403, 200]),
        (json!({ "tid": "b", "_claim_names": elsewhere }), [403, 403]),
        (json!({ "tid": "c", "_claim_names": elsewhere }), [200, 200]),
        (
            json!({ "tid": "a", "_claim_names": { "address": "src1" } }),
            [200, 200],
        ),
    ] {
        let token = issuer.token(claims.clone());
        let call = |path| client(&gate, path, &token).call("echo", json!({})).status;
        assert_eq!(["/mcp/s", "/mcp/t"].map(call), expected, "{claims}");
    }
    let token = issuer.token(json!({ "tid": "a", "hasgroups": true }));
    let merged = client(&gate, "/mcp", &token)
        .modern("tools/list", json!({}))
        .text();
    assert!(
        merged.contains("t_echo") && !merged.contains("s_echo"),
        "{merged}"
    );
    let url = format!("http://{}/mcp/s", gate.address);
    let (said, is_accepted) = explain(&gate, &token, &["--url", &url]);
    assert!(!is_accepted);
    assert_says(
        &said,
        "the grant `narrow` is for groups=contractors, tid=a, and the provider left `groups` out",
    );
}

#[test]
fn a_stored_grant_that_wins_only_by_its_name_is_named_until_a_rank_decides() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &json!([])));
    let run = |line: &str| ask(&gate, &Vec::from_iter(line.split(' ')));
    let said = |line: &str| {
        let output = run(line);
        assert!(output.status.success(), "{}", told(&output));
        told(&output)
    };
    said("grant add --id staff --who groups=staff --server s=quiet");
    let note = "matches both `staff` and `support` gets `staff` at `s`";
    assert_says(
        &said("grant add --id support --who groups=support --server s=open"),
        note,
    );
    let both = issuer.token(json!({ "groups": ["staff", "support"] }));
    assert!(echo(&gate, &both).denial().is_some());
    assert!(!said("grant set support --rank 10").contains("note"));
    assert_eq!(echo(&gate, &both).denial(), None);
    assert_says(&said("grant set support --rank 0"), note);

    said("grant add --id robot --server s=open");
    assert_says(
        &told(&run("grant set robot --rank 1")),
        "only a grant with `who`",
    );
}

#[test]
fn a_reload_names_the_stored_grant_that_a_file_hides() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &json!([])));
    let add = "grant add --id interns --who groups=interns --server s=quiet";
    assert!(
        ask(&gate, &add.split(' ').collect::<Vec<_>>())
            .status
            .success()
    );
    let wide = grant("wide", json!("everyone"), json!({ "s": "open" }));
    gate.rewrite(&config(&server, &issuer.auth(), &json!([wide])));
    // The gateway may have noticed the change before the first command.
    for _ in 0..2 {
        let reloaded = ask(&gate, &["reload"]);
        assert!(reloaded.status.success());
        assert_says(&String::from_utf8_lossy(&reloaded.stderr), "`interns`");
    }
}

#[test]
fn check_names_a_hidden_grant_and_counters_of_one_name_and_still_passes() {
    let limit = json!({ "limits": [{ "counter": "c", "window": "day", "max": 3 }] });
    let config = json!({
        "auth": { "issuer": "https://id.example.com", "url": "https://gate.example.com" },
        "servers": { "s": { "url": "https://s.example.com" } },
        "policies": {
            "p": { "inline": { "version": "1", "default": "deny", "tools": { "a": limit, "b": limit } } },
            "q": { "inline": { "version": "1", "default": "deny" } },
        },
        "grants": [
            grant("staff", json!({ "groups": ["staff", "interns"] }), json!({ "s": "p" })),
            grant("interns", json!({ "groups": "interns" }), json!({ "s": "q" })),
        ],
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tollgate.yaml");
    std::fs::write(&file, config.to_string()).unwrap();
    let output = tollgate(&["check", "--strict", file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", told(&output));
    assert_says(
        &told(&output),
        "`staff` comes first and matches all people of `interns`",
    );
    assert_says(&told(&output), "`a` has a counter `c` too");
}
