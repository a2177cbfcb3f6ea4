//! Telling people of approvals: webhooks, and `tollgate approvals`.

use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_tests_support::{
    setups::webhooks::{Receiver, config, held},
    *,
};
use serde_json::json;

const KEY: &[u8] = b"a test key of thirty-two bytes..";

fn header<'a>(head: &'a str, name: &str) -> &'a str {
    let value = |line: &'a str| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim());
    head.lines().find_map(value).unwrap()
}

#[test]
fn a_failing_webhook_is_sent_the_same_signed_message_again_and_holds_up_nobody() {
    let _simulation = Simulation::start();
    let (upstream, token, dir) = (upstream(), new_token(), tempfile::tempdir().unwrap());
    let hanging = Receiver::start(&["hangs"]);
    let failing = Receiver::start(&["500 No", "307 Elsewhere", "204 Fine"]);
    std::fs::write(
        dir.path().join("key"),
        format!("whsec_{}\r\n", STANDARD.encode(KEY)),
    )
    .unwrap();
    let notify =
        [&hanging, &failing].map(|to| json!({ "url": to.url, "secret": { "file": "key" } }));
    let gate = Gate::start_in(dir, &config(&upstream.url(), &token, &json!(notify)));
    let id = held(&gate, &token, "private");
    hanging.wait_for(1);
    assert_eq!(
        gate.client("s", &token).call("echo", json!({})).denial(),
        None
    );

    let got = failing.wait_for(3);
    for (head, body) in &got {
        let [message, time] = ["webhook-id", "webhook-timestamp"].map(|name| header(head, name));
        let signed = format!("{message}.{time}.{body}");
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY), signed.as_bytes());
        assert_eq!(
            header(head, "webhook-signature"),
            format!("v1,{}", STANDARD.encode(tag))
        );
        assert_eq!(
            (message, body),
            (header(&got[0].0, "webhook-id"), &got[0].1)
        );
    }
    let body = &got[0].1;
    assert_eq!(body["type"], "approval.requested");
    assert_eq!(
        body["link"],
        format!("https://gate.example.com/approvals/{id}")
    );
    assert!(!body.to_string().contains("private"), "{body}");
    let log = gate.log();
    assert!(
        log.contains("it answered 500") && !log.contains("s3cr3t"),
        "{log}"
    );
}

#[test]
fn a_webhook_that_others_could_read_or_forge_does_not_load() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("short"), "whsec_c2hvcnQ=").unwrap();
    for (webhook, why) in [
        (
            json!({ "url": "https://hooks.example.com/x" }),
            "a webhook needs `secret",
        ),
        (
            json!({ "url": "http://hooks.example.com/x", "format": "slack" }),
            "use https",
        ),
        (
            json!({ "url": "https://hooks.example.com/x", "secret": { "file": "short" } }),
            "24 to 64 bytes",
        ),
    ] {
        let path = dir.path().join("tollgate.yaml");
        std::fs::write(
            &path,
            json!({ "approvals": { "notify": [webhook] } }).to_string(),
        )
        .unwrap();
        let output = tollgate(&["check", path.to_str().unwrap()]);
        assert!(
            !output.status.success() && told(&output).contains(why),
            "{}",
            told(&output)
        );
    }
}

#[test]
fn the_command_lists_shows_and_answers_and_says_why_it_cannot() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::start(&config(&upstream.url(), &token, &json!([])));
    let says = |arguments: &[&str], code: i32, part: &str| {
        let output = ask(&gate, &[&["approvals"], arguments].concat());
        let text = told(&output);
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "{arguments:?}: {text}"
        );
        assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text:?}");
    };
    says(&[], 0, "no call waits");
    says(&[], 0, "--state");
    let id = &held(&gate, &token, "pay \u{1b}[2J\u{202e}");
    says(&[], 0, id);
    says(&["show", id], 0, "pay <U+001B>[2J<U+202E>");
    says(&["show", "apr_000000"], 1, "there is no such approval");
    says(&["approve", "7"], 1, "looks like apr_");
    says(
        &["approve", &id.to_uppercase(), "--note", "checked"],
        0,
        "approved: s/echo for g",
    );
    says(&["approve", id], 1, "it is approved");
    says(&["refuse", id], 0, "refused");
    says(&["--closed", "--json"], 0, "\"note\":\"checked\"");
    let answers = gate.audit(3, |line| line["target"] == **id);
    let answers: Vec<_> = answers
        .iter()
        .map(|line| format!("{} {}", line["action"], line["outcome"]))
        .collect();
    assert_eq!(
        answers,
        [
            r#""approval.approve" "done""#,
            r#""approval.approve" "refused""#,
            r#""approval.refuse" "done""#
        ]
    );
}

#[test]
fn a_webhook_that_asks_for_a_pause_or_is_gone_gets_none_of_the_other_messages() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let busy = Receiver::start(&["429 Busy\r\nretry-after: 600"]);
    let gone = Receiver::start(&["410 Gone"]);
    let failing = Receiver::start(&["400 No"]);
    let notify = [&busy, &gone, &failing].map(|to| json!({ "url": to.url, "format": "slack" }));
    let gate = Gate::start(&config(&upstream.url(), &token, &json!(notify)));
    for text in ["a", "b", "c"] {
        held(&gate, &token, text);
    }
    failing.wait_for(7);
    assert_eq!([busy, gone].map(|to| to.wait_for(1).len()), [1, 1]);
}
