//! Paging and searching through grants, policies and servers.

use crate::roles::Office;
use daemon_tests_support::new_token;
use proto::admin::people::AdminRole::{Admin, Viewer};
use serde_json::{Value, json};

#[test]
fn pages_join_files_and_cluster_by_name_and_a_search_also_finds_labels() {
    let grant = |at: usize| json!({ "id": format!("g{at:03}"), "label": format!("Équipe {}", at % 10), "token_sha256": new_token().sha256 });
    let office = Office::start(&format!(
        "grants: {}\n",
        Value::from_iter((0..300).map(grant))
    ));
    let stored = json!({ "token_sha256": new_token().sha256 }).to_string();
    let put = office.send(
        Admin,
        "POST",
        "/v1/control/put?kind=grant&name=g100a",
        &stored,
    );
    assert_eq!(put.status, 200, "{}", put.text());
    for (query, total, names) in [
        ("skip=100&limit=3", 301, &["g100", "g100a", "g101"][..]),
        ("skip=300&limit=3", 301, &["g299"]),
        ("skip=999&limit=3", 301, &[]),
        ("text=G100&limit=9", 2, &["g100", "g100a"]),
        ("text=%C3%A9QUIPE+7&skip=1&limit=2", 30, &["g017", "g027"]),
    ] {
        let page = office.get(Viewer, &format!("/v1/control/search?kind=grant&{query}"));
        let found = page["resources"].as_array().unwrap().iter();
        let found: Vec<_> = found.filter_map(|row| row["name"].as_str()).collect();
        assert_eq!(
            (&page["total"], &found[..]),
            (&json!(total), names),
            "{query}"
        );
    }
    let one = office.get(Viewer, "/v1/grants/one?id=g017");
    assert_eq!(one["label"], "Équipe 7");
    let none = office.send(Viewer, "GET", "/v1/grants/one?id=g", "");
    assert_eq!(none.status, 404);
}

#[test]
fn a_policy_is_shown_as_it_was_written_wherever_it_is_and_whether_or_not_it_is_used() {
    let text = "# See https://example.com/?sha256:1\r\nversion: \"1\"\r\ndefault:   deny\r\n\r\n";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("policy.yaml");
    std::fs::write(&file, text).unwrap();
    let written = json!({ "version": "1", "default": "allow", "hide": ["no", "1e3"] });
    let policies = json!({ "filed": { "file": file }, "inline": { "inline": written } });
    let office = Office::start(&format!("policies: {policies}\n"));
    let put = office.send(Admin, "POST", "/v1/control/put?kind=policy&name=put", text);
    assert_eq!(put.status, 200, "{}", put.text());
    let shown = |name| {
        office.get(
            Viewer,
            &format!("/v1/control/resource?kind=policy&name={name}"),
        )
    };
    for name in ["filed", "put"] {
        assert_eq!(shown(name)["document"], text);
        assert_eq!(shown(name)["resources"][0]["state"], "not used");
    }
    let inline = proto::doc::parse(shown("inline")["document"].as_str().unwrap()).unwrap();
    assert_eq!(proto::doc::from_node::<Value>(&inline).unwrap(), written);
}
