//! A call whose prefix is taken off in place is, byte for byte and part for part, what rewriting and scanning it gives.

use proptest::{prelude::*, sample::subsequence, test_runner::RngSeed};
use proto::{
    mcp::merged::renamed,
    scan::{Body, Bounds, Envelope, Sender, read, unprefix::Unprefixing},
};

/// Members of `params` beside the name, which repeat it in places that must stay.
const PARAMS: [&str; 8] = [
    r#""arguments":{"name":"NAME","n":[1,{"a":"\u00e9"}]}"#,
    r#""_meta":{"io.modelcontextprotocol/protocolVersion":"2026-07-28","progressToken":"NAME",
        "io.modelcontextprotocol/clientCapabilities":{"elicitation":{}},"traceparent":"00-NAME"}"#,
    r#""inputResponses":{"q":{"roots":[]}}"#,
    r#""task":{}"#,
    r#""requestState":"NAME""#,
    r#""other":["NAME"]"#,
    r#""long":"0123456789012345678901234567890123456789012345678901234567890123456789""#,
    r#""empty":null"#,
];

fn one(body: &[u8]) -> Envelope<'_> {
    match read(body, &Bounds::default(), Sender::Client) {
        Ok(Body::One(message)) => message,
        other => panic!("{other:?}: {}", String::from_utf8_lossy(body)),
    }
}

fn object(members: &[String], blank: &str) -> String {
    format!("{{{blank}{}{blank}}}", members.join(&format!(",{blank}")))
}

fn call(method: &str, params: &str) -> Vec<u8> {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{{{params}}}}}"#).into()
}

prop_compose! {
    fn request()(
        prefix in "([a-zé😀]{1,9}_)?",
        own in "[a-z_ é😀/-]{0,12}",
        members in subsequence(PARAMS.to_vec(), 0..=PARAMS.len()).prop_shuffle(),
        name_at in any::<usize>(),
        order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
        method in prop::sample::select(vec!["tools/call", "tools\\/call", "prompts/get"]),
        id in prop::sample::select(vec!["7", "\"a\\nb\""]),
        blank in "[ \n\t]{0,2}",
    ) -> (String, String) {
        let shown = format!("{prefix}{own}");
        let mut members: Vec<_> = members.iter().map(|member| member.replace("NAME", &shown)).collect();
        members.insert(name_at % (members.len() + 1), format!(r#""name"{blank}:{blank}"{shown}""#));
        let top = [
            r#""jsonrpc":"2.0""#.to_owned(),
            format!(r#""id":{id}"#),
            format!(r#""method":"{method}""#),
            format!(r#""params":{}"#, object(&members, &blank)),
        ];
        let top: Vec<_> = order.into_iter().map(|at: usize| top[at].clone()).collect();
        (format!("{blank}{}{blank}", object(&top, &blank)), own)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, rng_seed: RngSeed::Fixed(7), ..ProptestConfig::default() })]
    #[test]
    fn the_edit_in_place_equals_a_rewrite_and_a_second_scan((body, own) in request()) {
        let mut body = body.into_bytes();
        let message = one(&body);
        let expected = renamed(&message, &own).unwrap();
        let edit = Unprefixing::of(&body, &message, &own).unwrap();
        let kept = edit.apply(&mut body);
        prop_assert_eq!(&body[kept.clone()], &expected[..]);
        prop_assert_eq!(edit.read(&body[kept]), one(&expected));
    }
}

#[test]
fn what_takes_more_than_closing_a_gap_is_left_to_the_second_scan() {
    let version = r#""_meta":{"io.modelcontextprotocol/protocolVersion":"\u0032"}"#;
    for (method, params, own) in [
        ("tools/call", r#""name":"s\u005ft""#, "t"),
        ("tools/call", r#""name":"s_t""#, "another"),
        ("tools/call", r#""name":"s_t""#, "x_s_t"),
        ("tools/call", r#""name":"s_t","uri":"u""#, "t"),
        ("tools/call", &format!(r#""name":"s_t",{version}"#), "t"),
        ("resources/read", r#""name":"s_t""#, "t"),
    ] {
        let body = call(method, params);
        assert!(
            Unprefixing::of(&body, &one(&body), own).is_none(),
            "{params}"
        );
    }
    let (body, other) = (
        call("tools/call", r#""name":"s_t""#),
        call("tools/call", r#""name":"s_t""#),
    );
    assert!(Unprefixing::of(&other, &one(&body), "t").is_none());
    let padded = [&body[..], &[b' '; 1_000]].concat();
    assert!(Unprefixing::of(&padded, &one(&padded), "t").is_none());
}
