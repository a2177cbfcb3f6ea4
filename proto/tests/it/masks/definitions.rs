//! Masks in lists, and in a server's description of itself.

use super::policy;
use crate::policy::calls::compile;
use proto::{
    mcp::Era,
    policy::Policy,
    replies::{Awaited, Reader, Reading, ReplyRules, RequestKind, ResponseKind},
    scan::Bounds,
};
use serde_json::{Value, json};

const ADDRESS: &str = "ana@example.com";
const MASK: &str = "mask: [{ find: [email], fields: [name, title] }]";

/// Results that have `prose` wherever masks apply, and the address wherever it must stay.
fn results(prose: &str) -> [Value; 5] {
    let argument = json!({
        "title": prose, "description": prose, "markdownDescription": prose, "$comment": prose,
        "default": prose, "examples": [prose, { "to": prose }], "enumDescriptions": [prose],
        "enum": [ADDRESS, { "description": ADDRESS }], "const": ADDRESS, "pattern": ADDRESS,
    });
    let named = json!({ "description": argument, "enum": argument, "properties": argument, ADDRESS: argument });
    let schema = json!({
        "properties": named, "$defs": named, "required": [ADDRESS],
        "anyOf": [{ "items": argument }], "dependentRequired": { "title": [ADDRESS] },
    });
    let entry =
        |key: &str| json!({ key: ADDRESS, "name": ADDRESS, "title": prose, "description": prose });
    let tool = json!({ "name": ADDRESS, "description": prose, "inputSchema": schema, "annotations": { "title": prose } });
    let prompt = json!({ "name": ADDRESS, "description": prose, "arguments": [entry("name")] });
    [
        json!({ "tools": [tool], "nextCursor": ADDRESS }),
        json!({ "prompts": [prompt] }),
        json!({ "resources": [entry("uri")] }),
        json!({ "resourceTemplates": [entry("uriTemplate")] }),
        json!({ "instructions": prose, "serverInfo": entry("version"), "capabilities": {} }),
    ]
}

fn read(policy: &Policy, request: RequestKind, result: &Value) -> (Value, Reading) {
    let is_stream = request == RequestKind::Stream;
    let response = if is_stream {
        ResponseKind::Unknown
    } else {
        ResponseKind::Definitions
    };
    let mut rules = ReplyRules::new(response, Some(policy));
    rules.notes_definitions = true;
    let awaited = Awaited {
        request,
        id: (!is_stream).then_some(&b"7"[..]),
        era: Era::Legacy,
        policy: Some(policy),
        rules: Some(&rules),
        credentials: Default::default(),
        status: 200,
        has_tags: false,
        tag: None,
        notes_sequel: false,
        notes_tools: true,
        takes_question: false,
        is_translated: false,
        naming: None,
        generation: None,
        is_own_stream: false,
        bounds: &Bounds::default(),
        bytes_max: 1 << 20,
    };
    let response = json!({ "jsonrpc": "2.0", "id": 7, "result": result });
    let event = format!("data: {response}\n\n");
    let reading = Reader::events(&awaited).push(event.into(), true, &awaited);
    assert_eq!(reading.refusal, None);
    let data = reading.passed.strip_prefix(b"data: ").expect("an event");
    let mut received: Value = serde_json::from_slice(data).expect("valid JSON");
    (received["result"].take(), reading)
}

fn placeholder(policy: &Policy) -> String {
    let (result, _) = read(
        policy,
        RequestKind::Other,
        &json!({ "instructions": ADDRESS }),
    );
    let text = result["instructions"].as_str().expect("a text");
    assert!(text.starts_with("[masked email "), "{text}");
    text.to_owned()
}

#[test]
fn prose_is_masked_and_what_a_client_sends_back_stays_under_any_mask_that_acts() {
    let of_one_tool = format!("version: \"1\"\ndefault: allow\ntools: {{ other: {{ {MASK} }} }}\n");
    for policy in [
        policy(MASK),
        policy("mask: [{ find: [email], action: deny }], result_max: 1KiB"),
        policy("mask: [{ patterns: { email: '[a-z]+@[a-z.]+' } }]"),
        compile(&of_one_tool),
    ] {
        let expected = results(&placeholder(&policy));
        for (sent, expected) in results(ADDRESS).iter().zip(&expected) {
            let (received, reading) = read(&policy, RequestKind::Other, sent);
            assert_eq!(&received, expected);
            let findings = reading.findings.expect("the finds are counted");
            assert!(!findings.found.is_empty() && !findings.is_withheld);
            if sent.get("instructions").is_none() {
                assert_eq!(&read(&policy, RequestKind::Stream, sent).0, expected);
            }
        }
    }
}

#[test]
fn pins_and_the_catalog_get_the_list_as_it_was_sent_and_no_shared_cache_the_masked_one() {
    let sent =
        json!({ "tools": [{ "name": "t", "description": ADDRESS }], "cacheScope": "public" });
    let (received, reading) = read(&policy(MASK), RequestKind::ToolList, &sent);
    assert_eq!(received["cacheScope"], "private");
    let written = sent.to_string().into_bytes();
    assert_eq!(reading.tools.as_ref(), Some(&written));
    assert_eq!(reading.findings.expect("pins").definitions[0].1, written);
}

#[test]
fn a_mask_that_records_or_is_in_shadow_mode_only_counts() {
    let shadow = format!("version: \"1\"\nmode: shadow\ndefault: allow\nall_tools: {{ {MASK} }}\n");
    let recording = policy("mask: [{ find: [email], action: record }]");
    for policy in [recording, compile(&shadow)] {
        for sent in results(ADDRESS) {
            let (received, reading) = read(&policy, RequestKind::Other, &sent);
            assert_eq!(received, sent);
            assert!(!reading.findings.expect("finds").found.is_empty());
        }
    }
}

#[test]
fn a_resumed_result_that_only_resembles_a_list_is_masked_as_a_whole() {
    let sent =
        json!({ "tools": [{ "uri": ADDRESS }], "content": [{ "type": "text", "text": ADDRESS }] });
    let (received, _) = read(&policy(MASK), RequestKind::Stream, &sent);
    assert!(!received.to_string().contains(ADDRESS), "{received}");
}
