use super::*;
use crate::{policy, tagged_id::tagged};
use proptest::{
    prelude::*,
    test_runner::{Config, RngSeed},
};
use serde_json::{Value, json};

const BOUNDS: scan::Bounds = scan::Bounds {
    depth_max: 64,
    keys_object_max: 16_384,
    keys_body_max: 262_144,
};
const NAMING: Naming<'_> = Naming {
    server: "s",
    in_requests: true,
    in_result: false,
};

fn awaited() -> Awaited<'static> {
    Awaited {
        rules: None,
        credentials: Credentials::default(),
        request: RequestKind::Other,
        id: Some(b"7"),
        era: Era::Legacy,
        policy: None,
        status: 200,
        has_tags: false,
        tag: None,
        notes_sequel: true,
        notes_tools: false,
        takes_question: false,
        is_translated: false,
        naming: None,
        generation: None,
        is_own_stream: false,
        bounds: &BOUNDS,
        bytes_max: 1 << 20,
    }
}

/// All that a reply yields, in pieces of this size.
fn read(mut reader: Reader, body: &[u8], piece_bytes: usize, awaited: &Awaited<'_>) -> Reading {
    let mut all = Reading::default();
    let mut passed = Vec::new();
    let mut pieces = body.chunks(piece_bytes).peekable();
    while let Some(piece) = pieces.next().filter(|_| all.refusal.is_none()) {
        let one = reader.push(
            Bytes::copy_from_slice(piece),
            pieces.peek().is_none(),
            awaited,
        );
        passed.extend_from_slice(&one.passed);
        all.links.extend(one.links);
        all.questions_opened += one.questions_opened;
        all.is_resumable |= one.is_resumable;
        all.answer = all.answer.or(one.answer);
        all.sequel = all.sequel.or(one.sequel);
        all.question = all.question.or(one.question);
        all.refusal = one.refusal;
    }
    Reading {
        passed: passed.into(),
        ..all
    }
}

fn json_in_pieces(body: &[u8], piece_bytes: usize, awaited: &Awaited<'_>) -> Reading {
    read(
        Reader::json(awaited.buffering()),
        body,
        piece_bytes,
        awaited,
    )
}

fn events(body: &str, awaited: &Awaited<'_>) -> Reading {
    read(Reader::events(awaited), body.as_bytes(), 5, awaited)
}

fn response(id: &str, result: &Value, is_id_last: bool) -> Vec<u8> {
    match is_id_last {
        true => format!(r#"{{"result":{result},"jsonrpc":"2.0","id":{id}}}"#).into(),
        false => format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{result}}}"#).into(),
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(39), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_reply_means_the_same_in_any_pieces_and_as_an_event(
        text in ".{0,200}",
        uri in "[a-z\"é/:]{1,20}",
        (is_error, is_id_last, has_tags, is_prompt, is_translated) in any::<(bool, bool, bool, bool, bool)>(),
        piece_bytes in 1..400_usize,
    ) {
        let link = json!({ "uri": uri, "type": "resource_link" });
        let embedded = json!({ "type": "resource", "uri": "not:linked", "text": text });
        let result = match is_prompt {
            true => json!({ "messages": [{ "content": embedded }, { "content": link }], "isError": is_error }),
            false => json!({ "content": [embedded, link], "isError": is_error }),
        };
        let awaited = Awaited { has_tags, tag: has_tags.then_some(99), is_translated, naming: Some(NAMING), ..awaited() };
        let id = if has_tags { String::from_utf8(tagged(b"7", 99)).unwrap() } else { "7".into() };
        let sent = response(&id, &result, is_id_last);
        let expected = response("7", &result, is_id_last);
        let as_json = json_in_pieces(&sent, piece_bytes, &awaited);
        let as_event = read(Reader::events(&awaited), &sse::event(&sent), piece_bytes, &awaited);
        prop_assert_eq!(&as_json.passed, &expected);
        prop_assert_eq!(&as_event.passed, &sse::event(&expected));
        let outcome = if is_error { Outcome::ToolError } else { Outcome::Acted };
        for reading in [as_json, as_event] {
            prop_assert_eq!(reading.answer, Some((outcome, Kind::Result)));
            prop_assert_eq!(reading.links, [uri.clone()]);
        }
    }

    #[test]
    fn spaces_after_a_response_pass_up_to_the_bound(is_id_last: bool, piece_bytes in 1..100_usize) {
        let awaited = Awaited { bytes_max: 1_000, ..awaited() };
        let padded = |spaces| [response("7", &json!({}), is_id_last), vec![b' '; spaces]].concat();
        let fitting = json_in_pieces(&padded(1_000), piece_bytes, &awaited);
        prop_assert_eq!((fitting.passed.to_vec(), fitting.refusal), (padded(1_000), None));
        let excessive = json_in_pieces(&padded(1_000 + piece_bytes), piece_bytes, &awaited);
        prop_assert!(excessive.answer.is_some() && excessive.refusal.is_some());
    }

    #[test]
    fn the_same_id_with_another_tag_or_none_is_that_of_another_request(
        is_id_last: bool,
        has_tag: bool,
        piece_bytes in 1..100_usize,
    ) {
        let awaited = Awaited { has_tags: true, tag: Some(99), ..awaited() };
        let id = if has_tag { String::from_utf8(tagged(b"7", 98)).unwrap() } else { "7".into() };
        let sent = response(&id, &json!({}), is_id_last);
        let as_event = read(Reader::events(&awaited), &sse::event(&sent), piece_bytes, &awaited);
        for reading in [json_in_pieces(&sent, piece_bytes, &awaited), as_event] {
            prop_assert_eq!((reading.passed.len(), reading.answer), (0, None));
        }
    }

    #[test]
    fn no_byte_of_a_reply_to_another_request_passes(is_id_last: bool, is_translated: bool, piece_bytes in 1..100_usize) {
        let awaited = Awaited { is_translated, ..awaited() };
        let reading = json_in_pieces(&response("8", &json!({ "secret": {} }), is_id_last), piece_bytes, &awaited);
        prop_assert_eq!((reading.passed.len(), reading.refusal.as_deref()), (0, Some(ANOTHER)));
    }
}

#[test]
fn a_long_result_passes_before_its_end_also_where_a_short_one_is_edited() {
    let result = json!({ "content": [{ "text": "x".repeat(3 << 20) }, { "type": "resource_link", "uri": "a:b" }] });
    let body = response("7", &result, false);
    for is_translated in [false, true] {
        let awaited = Awaited {
            is_translated,
            naming: Some(NAMING),
            ..awaited()
        };
        let reading = json_in_pieces(&body, 64 << 10, &awaited);
        assert!(reading.passed == body && reading.refusal.is_none());
        assert_eq!(reading.links, ["a:b"]);
    }
}

#[test]
fn half_an_emoji_or_a_byte_order_mark_loses_neither_links_nor_tasks() {
    let result = r#"{"content":[{"text":"\ud83d"},{"type":"resource_link","uri":"a:\u00e9"}],"task":{"taskId":"1"}}"#;
    let awaited = Awaited {
        naming: Some(NAMING),
        ..awaited()
    };
    for (mark, piece_bytes) in [("", 7), ("", 999), ("\u{feff}", 7), ("\u{feff}", 999)] {
        let body = format!(r#"{mark}{{"jsonrpc":"2.0","id":7,"result":{result}}}"#);
        let reading = json_in_pieces(body.as_bytes(), piece_bytes, &awaited);
        assert!(reading.passed == body.as_bytes() && reading.answer.is_some());
        assert_eq!(
            (reading.links, reading.sequel),
            (vec!["a:é".into()], Some(Sequel::Task("1".into())))
        );
    }
}

#[test]
fn a_list_is_filtered_in_every_form_and_refused_if_it_is_too_long_for_that() {
    let site = policy::compile::Site {
        server: "s",
        policy: "p",
        secret: &proto_ledger::limit::HashKey([0; 16]),
        sessions_per_grant: 8,
    };
    let loaded = policy::load(r#"{"version":"1","default":"allow","hide":["secret"]}"#).unwrap();
    let policy = policy::compile(&loaded.policy, site).unwrap();
    let awaited = Awaited {
        request: RequestKind::ToolList,
        policy: Some(&policy),
        ..awaited()
    };
    let list = response(
        "7",
        &json!({ "tools": [{ "name": "secret" }, { "name": "open" }] }),
        false,
    );
    let text = String::from_utf8(list.clone()).unwrap();
    let stream = Awaited {
        request: RequestKind::Stream,
        id: None,
        ..awaited
    };
    for reading in [
        json_in_pieces(&list, 1, &awaited),
        json_in_pieces(
            &list,
            1_000,
            &Awaited {
                status: 500,
                ..awaited
            },
        ),
        events(
            &format!("event: other\ndata: {text}\n\ndata: {text}\n\n"),
            &awaited,
        ),
        events(&format!("data: {text}\n\n"), &stream),
    ] {
        let passed = String::from_utf8_lossy(&reading.passed);
        assert!(
            passed.contains("open") && !passed.contains("secret"),
            "{passed}"
        );
    }
    let reading = json_in_pieces(
        &list,
        8,
        &Awaited {
            bytes_max: 40,
            ..awaited
        },
    );
    assert!(reading.passed.is_empty() && reading.refusal.is_some());
}

#[test]
fn the_ids_of_events_and_questions_name_their_server() {
    let awaited = Awaited {
        naming: Some(NAMING),
        ..awaited()
    };
    for text in ["Sure?", r"Half \ud83d"] {
        let question = format!(
            r#"{{"jsonrpc":"2.0","id":0,"method":"elicitation/create","params":{{"message":"{text}"}}}}"#
        );
        let reading = events(
            &format!("id: 1\ndata:\n\ndata: {question}\nid: 2\n\n"),
            &awaited,
        );
        let named = question
            .replace(r#""id":0"#, r#""id":"s:0""#)
            .replace(text, &format!("s: {text}"));
        assert_eq!(
            String::from_utf8_lossy(&reading.passed),
            format!("id: s:1\ndata:\n\nid: s:2\ndata: {named}\n\n")
        );
        assert!(reading.is_resumable && reading.questions_opened == 1);
    }
}

#[test]
fn a_modern_servers_question_is_withheld_from_a_legacy_client_and_answers_nothing() {
    let awaited = Awaited {
        is_translated: true,
        ..awaited()
    };
    let question = response(
        "7",
        &json!({ "resultType": "input_required", "requestState": "x" }),
        true,
    );
    let event = format!("id: 1\ndata: {}\n\n", String::from_utf8_lossy(&question));
    for reading in [
        json_in_pieces(&question, 9, &awaited),
        json_in_pieces(&question, 999, &awaited),
        events(&event, &awaited),
    ] {
        assert!(reading.passed.is_empty() && reading.answer.is_none() && !reading.is_resumable);
        assert_eq!(reading.question.as_ref(), Some(&question));
    }
}

#[test]
fn a_modern_servers_failure_is_an_error_with_the_legacy_clients_id() {
    let error = br#"{"jsonrpc":"2.0","id":null,"error":{"code":-32020,"message":"m"}}"#;
    for (status, body) in [(400, &error[..]), (200, error), (502, b"<html>")] {
        let reading = json_in_pieces(
            body,
            9,
            &Awaited {
                is_translated: true,
                status,
                ..awaited()
            },
        );
        let passed: Value = serde_json::from_slice(&reading.passed).unwrap();
        assert_eq!(
            (&passed["id"], &passed["error"]["code"]),
            (&json!(7), &json!(-32603)),
            "{status}"
        );
    }
}

#[test]
fn a_credential_is_hidden_in_any_escapes_and_wherever_the_reply_is_split() {
    use crate::mask::Credential;
    let secrets = ["sk/a1+b2=c3", "pa\"ss\\w\u{f6}rd\n1"];
    let configured = secrets.map(|secret| Credential::new(secret).unwrap());
    let awaited = Awaited {
        credentials: Credentials {
            configured: &configured,
            presented: &[],
        },
        ..awaited()
    };
    let reply = |text: &str| format!(r#"{{"jsonrpc":"2.0","id":7,"result":{{"a":"{text}"}}}}"#);
    let padding = "a1".repeat(100);
    for written in [
        "sk/a1+b2=c3",
        r"sk\/a1\u002Bb2\u003dc3",
        r"\\u0073k\\\/a1+b2=c3",
        r#"pa\"ss\\w\u00f6rd\n1"#,
        r#"pa\\\"ss\\\\wörd\\n1"#,
    ] {
        let [sent, expected] = [written, "[masked secret 0000]"]
            .map(|value| reply(&format!(r"{padding}{value}{padding}\n{value} sk/a1")));
        for piece_bytes in 1..=sent.len() {
            let json = json_in_pieces(sent.as_bytes(), piece_bytes, &awaited);
            assert_eq!(json.passed, expected, "{written} by {piece_bytes}");
        }
        let event = sse::event(sent.as_bytes());
        let events = read(Reader::events(&awaited), &event, 5, &awaited);
        assert_eq!(events.passed, sse::event(expected.as_bytes()));
    }
    let begun = Bytes::from_static(br#"{"jsonrpc":"2.0","id":7,"result":{"a":"Use sk/a"#);
    let passed = (Reader::json(awaited.buffering()).push(begun, false, &awaited)).passed;
    assert!(passed.ends_with(b"Use "), "{passed:?}");
}

#[test]
fn a_declared_number_or_document_is_hidden_and_the_reply_stays_json() {
    use crate::mask::Credential;
    let secrets = ["48151623", r#"{"pin":7}"#, "sunshine"];
    let configured = secrets.map(|secret| Credential::declared(secret).unwrap());
    let awaited = Awaited {
        credentials: Credentials {
            configured: &configured,
            presented: &[],
        },
        ..awaited()
    };
    let reply = |value: &str| {
        format!(r#"{{"jsonrpc":"2.0","id":7,"result":{{"q":"\"\\","a":{value},"b":[{value}]}}}}"#)
    };
    for (written, replaced) in [
        ("48151623", r#""@""#),
        ("-9948151623.5e3", r#""@""#),
        ("4815162348151623", r#""@""#),
        (r#"{"pin":7}"#, r#""@""#),
        (r#""PIN 48151623, sunshine""#, r#""PIN @, @""#),
        (r#""is {\"pin\":7}""#, r#""is @""#),
        ("4815162", "4815162"),
    ] {
        let sent = reply(written);
        let expected = reply(&replaced.replace('@', "[masked secret 0000]"));
        for piece_bytes in 1..=sent.len() {
            let json = json_in_pieces(sent.as_bytes(), piece_bytes, &awaited);
            assert_eq!(json.passed, expected, "{written} by {piece_bytes}");
        }
        let event = sse::event(sent.as_bytes());
        let events = read(Reader::events(&awaited), &event, 5, &awaited);
        assert_eq!(events.passed, sse::event(expected.as_bytes()));
    }
}
