use super::*;
use daemon_base::hash::hash_token;
use serde_json::{Value, json};
use std::path::Path;

fn configuration(edit: impl Fn(&mut Value)) -> Configuration {
    let mut document = json!({
        "auth": { "issuer": "https://id.example.com", "url": "https://gate.example.com" },
        "servers": { "s": { "url": "https://s.example.com" }, "t": { "command": "cat" } },
        "policies": { "p": { "inline": { "version": "1", "default": "deny" } } },
        "grants": [{
            "id": "g",
            "token_sha256": hash_token(b"g").to_string(),
            "servers": { "s": "p", "t": "p" },
        }],
    });
    edit(&mut document);
    let files = daemon_config::load_for_review(Path::new("-"), &document.to_string()).unwrap();
    Configuration::new(files.view.clone(), &files, Control::default())
}

fn after(edit: impl Fn(&mut Value)) -> Vec<String> {
    let found = compare_with_policies(&configuration(|_| {}), &configuration(edit));
    sentences(&found, usize::MAX)
}

#[test]
fn what_only_takes_access_from_a_token_is_harmless() {
    assert_eq!(
        after(|new| {
            new["log"]["level"] = json!("debug");
            new["grants"][0]["label"] = json!("Nightly");
            new["grants"][0]["revoked"] = json!(true);
        }),
        [
            "grant g: is revoked",
            "grant g: loses the server s",
            "grant g: loses the server t"
        ]
    );
}

#[test]
fn a_new_hold_max_is_named_and_allows_no_more() {
    assert_eq!(
        after(|new| new["grants"][0]["hold_max"] = json!("20s")),
        [r#"grant g: `hold_max` changes from nothing to "20s""#]
    );
}

#[test]
fn nodes_compare_the_order_of_patterns_and_not_that_of_other_keys() {
    let compared = |grant: Value, set: Value| {
        let files = configuration(|document| {
            document["grants"][0]["servers"] = grant.clone();
            document["access"]["a"]["servers"] = set.clone();
        });
        files.deciding_resources().collect::<Vec<_>>()
    };
    let (grant, set) = (
        json!({ "s": "p", "t": "p" }),
        json!({ "s*": "p", "*s": null }),
    );
    let usual = compared(grant.clone(), set.clone());
    assert_eq!(usual, compared(json!({ "t": "p", "s": "p" }), set));
    assert_ne!(usual, compared(grant, json!({ "*s": null, "s*": "p" })));
}

#[test]
fn a_setting_is_harmless_only_in_the_direction_that_admits_nothing_more() {
    let with = |key: &str, value: &Value| configuration(|own| own[key] = value.clone());
    let kept = |keep| json!({ "sink": { "file": { "path": "a", "keep": keep } } });
    for (key, wide, narrow, is_reversible) in [
        (
            "bounds",
            json!({}),
            json!({ "body_bytes": "1MiB", "calls": 9 }),
            false,
        ),
        (
            "bounds",
            json!({}),
            json!({ "upstream_timeout": "1h" }),
            true,
        ),
        (
            "cluster",
            json!({}),
            json!({ "backups": { "dir": "b" } }),
            false,
        ),
        (
            "cluster",
            json!({}),
            json!({ "freshness_max": "2s" }),
            false,
        ),
        ("audit", kept(None), kept(Some(30)), false),
    ] {
        let [wide, narrow] = [wide, narrow].map(|value| with(key, &value));
        let widens = |old, new| compare(old, new).iter().any(Difference::may_allow_more);
        assert!(!widens(&wide, &narrow), "{key}");
        assert_eq!(widens(&narrow, &wide), !is_reversible, "{key}");
    }
}

#[test]
fn a_longer_except_may_pass_people_on_to_a_wider_stored_grant() {
    for has_people in [false, true] {
        let [old, new] = [json!([]), json!(["t"])].map(|except| {
            configuration(|own| {
                own["access"]["a"] = json!({ "servers": { "*": "p" }, "except": except });
                if !has_people {
                    own["auth"] = json!({});
                }
            })
        });
        let widens = compare(&old, &new).iter().any(Difference::may_allow_more);
        assert_eq!(widens, has_people);
    }
}

#[test]
fn one_word_of_a_set_is_not_reported_for_each_grant_and_server() {
    let [old, new] = ["p", "q"].map(|policy| {
        configuration(|own| {
            own["policies"]["q"] = own["policies"]["p"].clone();
            own["access"]["all"]["servers"]["*"] = json!(policy);
            let url = json!({ "url": "https://s.example.com" });
            own["servers"] = (10..30).map(|n| (format!("s{n}"), url.clone())).collect();
            let grant = |id: String| json!({ "id": id, "token_sha256": hash_token(id.as_bytes()).to_string(), "access": "all" });
            own["grants"] = (10..60).map(|n| grant(format!("g{n}"))).collect();
        })
    });
    let said = sentences(&compare(&old, &new), usize::MAX);
    assert_eq!(said.len(), 2, "{said:?}");
    assert!(
        said[0].ends_with(
            "p → q, and likewise for 19 other servers, and likewise for 49 other grants"
        ),
        "{said:?}"
    );
}

#[test]
fn a_grant_that_goes_from_a_token_to_people_may_allow_more() {
    let grant = json!({ "id": "g", "who": { "groups": "x" }, "servers": { "s": "p", "t": "p" } });
    let said = after(|new| new["grants"][0] = grant.clone());
    let expected = "grant g: may allow more: names nobody → is for groups=x";
    assert!(said.iter().any(|line| line == expected), "{said:?}");
}

#[test]
fn a_new_text_of_a_policy_has_the_effect_of_its_rules() {
    assert_eq!(
        after(|new| new["policies"]["p"]["inline"]["default"] = json!("allow")),
        ["policy p: has a new text, which may allow more"]
    );
    assert_eq!(
        after(|new| new["policies"]["p"]["inline"]["hide"] = json!(["x"])),
        ["policy p: has a new text"]
    );
}

#[test]
fn a_key_that_no_rule_knows_may_allow_more_and_keeps_its_value_to_itself() {
    for kind in [Kind::Grant, Kind::Access, Kind::Server] {
        assert_eq!(
            of_stored_document(kind, Some(b"later: one"), Some(br#"{"later":"two"}"#)),
            [Difference::new(Effect::MayAllowMore, "`later` changes")]
        );
    }
}

#[test]
fn a_stored_grant_that_loses_a_server_may_get_it_from_a_set() {
    for (access, effect) in [("null", Effect::Harmless), ("all", Effect::MayAllowMore)] {
        let [old, new] = ["s: p", ""].map(|own| format!("access: {access}\nservers: {{ {own} }}"));
        let found = of_stored_document(Kind::Grant, Some(old.as_bytes()), Some(new.as_bytes()));
        let what = r#"`servers.s` changes from "p" to nothing"#;
        assert_eq!(found, [Difference::new(effect, what)]);
    }
}
