//! Masks and `result_max`, as a client meets them: generated replies pass through the reader of replies.
//!
//! `values` generates what must be found, and `draft` keeps track of it through every level of escapes. A failure names its seed.

mod blobs;
mod definitions;
mod draft;
mod handles;
mod notes;
mod values;

use crate::{chance::Chance, policy::calls::compile};
use bytes::Bytes;
use draft::Draft;
use proto::{
    mask::{TokenFormat, cut_sentence, token_formats},
    mcp::Era,
    policy::{Policy, TargetKind},
    replies::{Awaited, Reader, ReplyRules, RequestKind, ResponseKind},
    scan::{Bounds, lines::LineSplitter},
};
use serde_json::{Value, json};

const SEEDS: u64 = 750;
const MASKS: &str = "mask: [{ find: [secrets, card, iban, ssn, email, ip] }]";
const MASKS_WITH_FIELDS: &str =
    r#"mask: [{ find: [secrets, card, iban, ssn, email, ip], fields: [pass_word, "*_pin"] }]"#;
/// Texts that no mask may touch, although some look much like what masks find.
const HARMLESS: [&str; 10] = [
    "plain words",
    "größer als 😀",
    "C:\\Users\\ana",
    "say \"no\" & <leave>",
    "https://example.com/a?b=c",
    "1700000000004",
    "react@18.2.0",
    "2025-03-03T10:30:00Z",
    "{ [ half",
    "ghp_short",
];

#[test]
fn planted_values_become_placeholders_and_every_other_byte_stays() {
    let formats = token_formats();
    assert!(
        SEEDS as usize >= 2 * formats.len(),
        "every format is planted"
    );
    let mut differences = Vec::new();
    let policies = [MASKS, MASKS_WITH_FIELDS].map(policy);
    for seed in 0..SEEDS {
        let mut chance = Chance::new(seed);
        let has_fields = chance.permille(500);
        let mut writer = ReplyWriter {
            chance: &mut chance,
            has_fields,
            format: Some(&formats[seed as usize % formats.len()]),
            is_in_prose: false,
        };
        let (reply, is_response) = writer.message();
        assert!(writer.format.is_none(), "seed={seed}: the token is planted");
        let sent = reply.sent();
        assert!(
            serde_json::from_str::<Value>(&sent).is_ok(),
            "seed={seed}: {sent}"
        );
        let transport = match is_response {
            true => chance.pick(&TRANSPORTS),
            false => Transport::Events,
        };
        let received = pass(
            &policies[usize::from(has_fields)],
            sent.as_bytes(),
            transport,
            &mut chance,
        );
        if let Err(difference) = reply.judge(&notes::without_note(&received)) {
            differences.push(format!(
                "seed={seed}, {transport:?}: {difference}\n  sent: {sent}"
            ));
        }
        assert!(
            serde_json::from_str::<Value>(&received).is_ok(),
            "seed={seed}: {received}"
        );
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn equal_values_have_equal_placeholders_in_any_escapes() {
    let policy = policy(MASKS);
    for seed in 0..100 {
        let mut chance = Chance::new(seed);
        let (value, label) = values::other(&mut chance);
        let [first, second] = [(); 2].map(|()| {
            let text = Draft::planted(&value, label)
                .between("see ", "")
                .quoted(&mut chance);
            text_of(&result(&policy, &text_result(&text.sent()), &mut chance)).to_owned()
        });
        assert!(first.starts_with("see [masked "), "seed={seed}: {first}");
        assert_eq!(first, second, "seed={seed}");
    }
}

#[test]
fn masked_keys_stay_apart_although_their_digits_collide() {
    let members = Value::from_iter((0..2_000).map(|n| (format!("user{n}@example.com"), n)));
    let sent = json!({ "content": [], "structuredContent": members }).to_string();
    let received = result(&policy(MASKS), &sent, &mut Chance::new(1));
    assert!(!received.to_string().contains('@'));
    assert_eq!(
        received["structuredContent"]
            .as_object()
            .map(|members| members.len()),
        Some(2_000)
    );
}

#[test]
fn fields_reach_the_lines_and_tables_of_a_result_and_no_prose() {
    let policy = policy("mask: [{ fields: [salary, date_of_birth] }]");
    for (text, is_masked) in [
        ("salary: 91000\n", true),
        ("name,salary\nAna,91000\n", true),
        (
            "| Name | **Salary** |\n| --- | --- |\n| Ana | 91000 |\n",
            true,
        ),
        ("* **Salary**: 91000\n", true),
        ("**Salary:** 91000\n", true),
        ("- `salary`: 91000\n", true),
        ("Date of Birth: 91000\n", true),
        (
            "We discussed name, salary, and title.\nThen we had lunch, 91000, and cake.",
            false,
        ),
    ] {
        let received = result(
            &policy,
            &text_result(&json!(text).to_string()),
            &mut Chance::new(1),
        );
        assert_eq!(
            !text_of(&received).contains("91000"),
            is_masked,
            "{received}"
        );
    }
}

#[test]
fn a_file_in_utf_16_that_was_read_as_utf_8_is_masked_like_its_text() {
    let policy = policy(MASKS_WITH_FIELDS);
    for seed in 0..100 {
        let mut chance = Chance::new(seed);
        let (before, secret, after) = values::in_context(&mut chance);
        let token = values::token(&token_formats()[seed as usize], &mut chance);
        let card = values::card(&mut chance);
        let file = format!("{before}{secret}{after}\r\nsee {token} \r\nown_pin: 4711\r\n{card}");
        let order = chance.pick(&[u16::to_le_bytes, u16::to_be_bytes]);
        let units = [0xfeff].into_iter().chain(file.encode_utf16());
        let bytes = Vec::from_iter(units.flat_map(order));
        let [wide, plain] = [String::from_utf8_lossy(&bytes), file.into()].map(|text| {
            let sent = text_result(&json!(text).to_string());
            text_of(&result(&policy, &sent, &mut chance)).replace(['\0', '\u{fffd}'], "")
        });
        assert!(!plain.contains(&secret), "seed={seed}: {plain}");
        assert_eq!(wide, plain, "seed={seed}");
    }
}

#[test]
fn a_header_that_is_a_pair_is_masked() {
    let sent = json!({ "content": [], "structuredContent": { "headers": [["Authorization", "Bearer abc123def"]] } });
    let received = result(&policy(MASKS), &sent.to_string(), &mut Chance::new(1)).to_string();
    assert!(received.contains("Bearer [masked secret"), "{received}");
}

#[test]
fn what_the_protocol_needs_stays_although_it_looks_like_a_secret() {
    let mut chance = Chance::new(1);
    let token = values::token(&token_formats()[0], &mut chance);
    let sent = json!({
        "content": [{ "type": "image", "mimeType": "image/png", "data": token }],
        "nextCursor": token,
        "requestState": token,
        "_meta": { "progressToken": token },
    });
    assert_eq!(result(&policy(MASKS), &sent.to_string(), &mut chance), sent);
}

#[test]
fn a_find_that_reaches_its_bound_takes_whole_characters() {
    let policy = policy(MASKS);
    let mut chance = Chance::new(1);
    for text in [
        format!("{}a@example.com", "é".repeat(100)),
        format!("DB_PASSWORD=a{}", "é".repeat(10_000)),
    ] {
        let received = result(&policy, &text_result(&json!(text).to_string()), &mut chance);
        assert!(text_of(&received).contains("[masked "));
    }
}

#[test]
fn a_long_password_in_a_url_is_masked() {
    let mut chance = Chance::new(1);
    let password = values::matching("[a-w]{600}@[a-w]{9}", &mut chance);
    let text = Draft::planted(&password, "secret").between("postgres://app:", "@db/orders");
    let received = result(
        &policy(MASKS),
        &text_result(&json!(text.sent()).to_string()),
        &mut chance,
    );
    assert_eq!(text.judge(text_of(&received)), Ok(()));
}

#[test]
fn a_text_is_masked_first_and_then_cut_at_a_character() {
    let uncut = policy(MASKS);
    let policies =
        [1, 2, 5].map(|kib| (policy(&format!("{MASKS}, result_max: {kib}KiB")), kib << 10));
    let mut cuts = 0;
    for seed in 0..200 {
        let mut chance = Chance::new(seed);
        let (policy, bytes_max) = &policies[seed as usize % policies.len()];
        let count = chance.between(1, 150);
        let mut writer = ReplyWriter {
            chance: &mut chance,
            has_fields: false,
            format: None,
            is_in_prose: false,
        };
        let text = (0..count).fold(Draft::default(), |text, _| text.then(writer.sentence()));
        let sent = text_result(&text.quoted(&mut chance).sent());
        let whole = result(&uncut, &sent, &mut chance);
        let received = result(policy, &sent, &mut chance);
        assert!(received.to_string().len() <= *bytes_max, "seed={seed}");
        if received == whole {
            continue;
        }
        cuts += 1;
        let (start, sentence) = text_of(&received)
            .rsplit_once('\n')
            .expect("a last sentence");
        let rest = text_of(&whole).strip_prefix(start);
        assert_eq!(
            Some(sentence.into()),
            rest.map(|rest| cut_sentence(rest.len())),
            "seed={seed}"
        );
        let is_placeholder_whole = start
            .rsplit_once("[m")
            .is_none_or(|(_, rest)| rest.contains(']'));
        assert!(is_placeholder_whole, "seed={seed}: {start}");
        let fills_its_room = received.to_string().len() > bytes_max - 300;
        assert!(
            fills_its_room || rest == Some(""),
            "seed={seed}: {received}"
        );
    }
    assert!((50..200).contains(&cuts), "{cuts} were cut");
}

#[test]
fn no_result_or_error_of_any_shape_exceeds_its_size() {
    let policy = policy("result_max: 1KiB");
    for seed in 0..400 {
        let mut chance = Chance::new(seed);
        let text = |chance: &mut Chance| {
            let most = chance.pick(&[10, 300, 1_500]);
            values::matching(&format!("[a-c é😀\"\\\\\n\\x01\\[]{{0,{most}}}"), chance)
        };
        let content: Vec<Value> = (0..chance.between(0, 5))
            .map(|_| match chance.between(0, 3) {
                0 => json!({ "type": "image", "mimeType": "image/png", "data": text(&mut chance) }),
                1 => json!({ "type": "resource", "resource": { "uri": "a:b", "text": text(&mut chance) } }),
                _ => json!({ "type": "text", "text": text(&mut chance) }),
            })
            .collect();
        let (key, sent) = match chance.between(0, 4) {
            0 => (
                "error",
                json!({ "code": -32000, "message": text(&mut chance), "data": content }),
            ),
            1 => (
                "result",
                json!({ "content": content, "structuredContent": { "a": text(&mut chance) } }),
            ),
            _ => ("result", json!({ "content": content })),
        };
        let response = json!({ "jsonrpc": "2.0", "id": 7, key: sent }).to_string();
        let received = pass(
            &policy,
            response.as_bytes(),
            chance.pick(&TRANSPORTS),
            &mut chance,
        );
        if sent.to_string().len() <= 1_024 {
            assert_eq!(received, response, "seed={seed}");
            continue;
        }
        let received: Value = serde_json::from_str(&received).expect("valid JSON");
        let cut = received[key].to_string();
        assert_eq!(received["id"], 7, "seed={seed}");
        assert!(
            cut.len() <= 1_024 && cut.contains("Ask for less"),
            "seed={seed}: {cut}"
        );
        // Clients accept a result without its structured content only if it is an error.
        let is_text = |result: &Value| result["structuredContent"]["a"].is_string();
        let is_accepted =
            is_text(&received[key]) == is_text(&sent) || received[key]["isError"] == true;
        assert!(is_accepted, "seed={seed}: {cut}");
    }
}

#[test]
fn a_broken_character_saves_no_result_from_being_cut_or_withheld() {
    let mut chance = Chance::new(1);
    let text = format!("{} {}", values::card(&mut chance), "x".repeat(5_000));
    for (rules, expected) in [
        ("result_max: 1KiB", "xxx\\n[Tollgate cut"),
        (
            "mask: [{ find: [card], action: deny }]",
            "[RESULT WITHHELD]",
        ),
    ] {
        for broken in [&b"\xff"[..], br"\ud83d"] {
            let before = br#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":""#;
            let sent = [before, broken, b" ", text.as_bytes(), br#""}]}}"#].concat();
            for transport in TRANSPORTS {
                let received = pass(&policy(rules), &sent, transport, &mut chance);
                assert!(
                    received.len() < 1_100 && received.contains(expected),
                    "{received}"
                );
            }
        }
    }
}

/// Writes messages with planted values.
struct ReplyWriter<'c> {
    chance: &'c mut Chance,
    has_fields: bool,
    /// The first sentence has a token of this format.
    format: Option<&'static TokenFormat>,
    /// Prose quotes what is being written. An escape behind a password could be a part of it there, and is masked with it.
    is_in_prose: bool,
}

impl ReplyWriter<'_> {
    /// A message of a server, and whether it is the response.
    fn message(&mut self) -> (Draft, bool) {
        // Each frame has a string or any value between its two halves.
        let (before, after, takes_any) = self.chance.pick(&[
            (r#""id":7,"result":{"content":[{"type":"text","text":"#, "}]}", false),
            (r#""result":{"content":[],"structuredContent":{"a":"#, r#"}},"id":7"#, true),
            (r#""id":7,"result":{"content":[{"type":"resource","resource":{"uri":"a:b","text":"#, "}}]}", false),
            (r#""id":7,"result":{"contents":[{"uri":"a:b","text":"#, "}]}", false),
            (r#""id":7,"result":{"messages":[{"role":"user","content":{"type":"text","text":"#, "}}]}", false),
            (r#""id":7,"result":{"taskId":"t","status":"completed","result":{"structuredContent":"#, "}}", true),
            (r#""id":7,"error":{"code":-32000,"message":"#, "}", false),
            (r#""id":7,"error":{"code":-32000,"message":"no","data":"#, "}", true),
            (r#""method":"notifications/progress","params":{"progressToken":1,"progress":1,"message":"#, "}", false),
            (r#""method":"notifications/message","params":{"level":"info","data":"#, "}", true),
            (r#""id":1,"method":"elicitation/create","params":{"message":"#, "}", false),
        ]);
        let levels = self.chance.between(0, 3);
        let inner = match takes_any {
            true => self.value(levels),
            false => self.string(levels),
        };
        let message = inner
            .between(before, after)
            .between(r#"{"jsonrpc":"2.0","#, "}");
        (message, !before.contains("method"))
    }

    /// A value with at most this many levels of containers, and of JSON in strings.
    fn value(&mut self, levels: u64) -> Draft {
        if levels == 0 || self.chance.permille(400) {
            return self.string(levels);
        }
        let is_object = self.chance.permille(600);
        let comma = self.chance.pick(&[",", ", "]);
        let mut all = self.value(levels - 1);
        if is_object {
            all = Draft::plain("\"first\":").then(all);
        }
        for _ in 0..self.chance.between(0, 2) {
            let next = match is_object {
                true => self.member(levels - 1),
                false => self.value(levels - 1),
            };
            all = all.then(Draft::plain(comma)).then(next);
        }
        match is_object {
            true => all.between("{", "}"),
            false => all.between("[", "]"),
        }
    }

    fn member(&mut self, levels: u64) -> Draft {
        let field = self
            .chance
            .pick(&["password", "PASS-WORD", "passWord", "door_pin"]);
        let (key, value) = match self.chance.between(0, 5) {
            0 if self.has_fields => {
                // A masked value is masked throughout its message, so no other text may have it.
                let text = format!("{} of a field", self.chance.pick(&HARMLESS));
                let value = Draft::planted(&text, "field");
                (Draft::plain(field), value.quoted(self.chance))
            }
            1 if self.has_fields => {
                let value = self
                    .chance
                    .pick(&["1234", "true", r#"{"a":["}",1]}"#, "[1, 2]"]);
                (Draft::plain(field), Draft::planted_json(value, "field"))
            }
            2 => {
                let (key, label) = values::other(self.chance);
                (Draft::planted(&key, label), Draft::plain("null"))
            }
            3 => (Draft::plain("count"), Draft::plain("1700000000004")),
            _ => (Draft::plain("other"), self.value(levels)),
        };
        let colon = Draft::plain(self.chance.pick(&[":", ": ", " : "]));
        key.quoted(self.chance).then(colon).then(value)
    }

    /// A string that has prose, JSON, or prose that quotes JSON.
    fn string(&mut self, levels: u64) -> Draft {
        let text = match (levels, self.chance.between(0, 3)) {
            (0, _) => {
                let count = self.chance.between(1, 3);
                (0..count).fold(Draft::default(), |text, _| text.then(self.sentence()))
            }
            (_, 0) => {
                let was_in_prose = std::mem::replace(&mut self.is_in_prose, true);
                let json = self.value(levels - 1);
                self.is_in_prose = was_in_prose;
                json.between("The answer was ", " and no more.")
            }
            (_, _) => self.value(levels - 1),
        };
        text.quoted(self.chance)
    }

    fn sentence(&mut self) -> Draft {
        let format = self.format.take();
        let stop = if format.is_some_and(values::may_end_in_full_stop) {
            "! "
        } else {
            ". "
        };
        let middle = match (format, self.chance.between(0, 6)) {
            (Some(format), _) => Draft::planted(&values::token(format, self.chance), "secret"),
            (None, 0 | 1) => Draft::plain(self.chance.pick(&HARMLESS)),
            (None, 2) if !self.is_in_prose => {
                let (before, secret, after) = values::in_context(self.chance);
                Draft::planted(&secret, "secret").between(before, after)
            }
            (None, 3) if !self.is_in_prose => values::as_returned(self.chance),
            (None, _) => {
                let (value, label) = values::other(self.chance);
                Draft::planted(&value, label)
            }
        };
        let (before, after) = self.chance.pick(&[
            ("", "\n"),
            ("", ", and "),
            ("see ", stop),
            ("a\n", "\r\n"),
            ("a\t", "\t"),
            ("a\u{c}", "\u{8} "),
            ("<", "> "),
            ("(", ") "),
            ("it is \"", "\" "),
            ("值是", "。 "),
        ]);
        middle.between(before, after)
    }
}

#[derive(Clone, Copy, Debug)]
enum Transport {
    Json,
    Events,
    /// The lines of a command, each of which reaches the reader whole.
    Lines,
}

const TRANSPORTS: [Transport; 3] = [Transport::Json, Transport::Events, Transport::Lines];

fn policy(guards: &str) -> Policy {
    compile(&format!(
        "version: \"1\"\ndefault: allow\nall_tools: {{ {guards} }}\n"
    ))
}

/// A result whose text is this string of JSON.
fn text_result(string: &str) -> String {
    format!(r#"{{"content":[{{"type":"text","text":{string}}}]}}"#)
}

fn text_of(result: &Value) -> &str {
    result["content"][0]["text"].as_str().expect("a text")
}

/// The result that the client receives, by any transport.
fn result(policy: &Policy, sent: &str, chance: &mut Chance) -> Value {
    let response = format!(r#"{{"jsonrpc":"2.0","id":7,"result":{sent}}}"#);
    let received = pass(
        policy,
        response.as_bytes(),
        chance.pick(&TRANSPORTS),
        chance,
    );
    serde_json::from_str::<Value>(&received).expect("valid JSON")["result"].take()
}

/// The message that the client receives when the server sends this one in random pieces, in the reply to a call.
fn pass(policy: &Policy, message: &[u8], transport: Transport, chance: &mut Chance) -> String {
    let mut rules = ReplyRules::new(ResponseKind::Of(TargetKind::Tool, "t".into()), Some(policy));
    rules.credentials = values::CREDENTIALS.map(Box::from).into();
    let awaited = Awaited {
        request: RequestKind::Other,
        id: Some(b"7"),
        era: Era::Legacy,
        policy: Some(policy),
        rules: Some(&rules),
        credentials: Default::default(),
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
        bounds: &Bounds::default(),
        bytes_max: 1 << 20,
    };
    let json = Reader::json(awaited.buffering());
    let (mut reader, pieces) = match transport {
        Transport::Json => (json, in_pieces(message, chance)),
        Transport::Events => {
            let event = [b"data: ", message, b"\n\n"].concat();
            (Reader::events(&awaited), in_pieces(&event, chance))
        }
        Transport::Lines => {
            let mut splitter = LineSplitter::new(awaited.bytes_max);
            let mut lines = Vec::new();
            for piece in in_pieces(&[message, b"\r\n"].concat(), chance) {
                let pushed = splitter.push(&piece, |line| lines.push(Bytes::copy_from_slice(line)));
                pushed.expect("the line is short");
            }
            (json, lines)
        }
    };
    let mut received = Vec::new();
    for (index, piece) in pieces.iter().enumerate() {
        let reading = reader.push(piece.clone(), index + 1 == pieces.len(), &awaited);
        assert_eq!(
            reading.refusal,
            None,
            "{}",
            String::from_utf8_lossy(message)
        );
        received.extend_from_slice(&reading.passed);
    }
    let received = String::from_utf8(received).expect("the client receives UTF-8");
    match transport {
        Transport::Json | Transport::Lines => received,
        Transport::Events => {
            let data = received
                .strip_prefix("data: ")
                .and_then(|rest| rest.strip_suffix("\n\n"));
            data.expect("one event").into()
        }
    }
}

fn in_pieces(mut bytes: &[u8], chance: &mut Chance) -> Vec<Bytes> {
    let bytes_max = chance.pick(&[3, 40, 1 << 20]);
    let mut pieces = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.len().min(chance.between(1, bytes_max) as usize);
        let (piece, rest) = bytes.split_at(length);
        pieces.push(Bytes::copy_from_slice(piece));
        bytes = rest;
    }
    pieces
}
