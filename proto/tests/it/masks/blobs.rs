//! Files that a server sends in Base64, as the `blob` of a resource.

use super::{MASKS, MASKS_WITH_FIELDS, policy, result, text_of, text_result, values};
use crate::chance::Chance;
use base64::{
    Engine,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use proto::mask::{is_written_back, token_formats};
use serde_json::{Value, json};

/// UTF-8, Latin-1, and UTF-16 in both byte orders.
const ENCODINGS: [fn(&str) -> Vec<u8>; 4] = [
    |text| text.into(),
    |text| text.chars().map(|letter| letter as u8).collect(),
    |text| units(text).flat_map(u16::to_le_bytes).collect(),
    |text| units(text).flat_map(u16::to_be_bytes).collect(),
];

/// How encoders write Base64 into a JSON string.
const SPELLINGS: [fn(&[u8]) -> String; 4] = [
    |file| BASE64_STANDARD.encode(file),
    |file| BASE64_URL_SAFE_NO_PAD.encode(file),
    |file| (BASE64_STANDARD.encode(file).replace('/', r"\/")).replace('=', r"\u003d"),
    |file| Vec::from_iter(file.chunks(57).map(|line| BASE64_STANDARD.encode(line))).join(r"\r\n"),
];

#[test]
fn a_text_file_in_a_blob_is_masked_like_its_text_and_is_not_written_back() {
    let policy = policy(MASKS_WITH_FIELDS);
    for seed in 0..400 {
        let mut chance = Chance::new(seed);
        let (before, secret, after) = values::in_context(&mut chance);
        let formats = token_formats();
        let planted = [
            format!("{before}{secret}{after}"),
            values::token(&formats[seed as usize % formats.len()], &mut chance),
            values::card(&mut chance),
            "own_pin: 4711".into(),
        ];
        let padding = "?".repeat(chance.pick(&[0, 1, 2, 2_000]));
        let file = format!("# Größe {padding}\r\n{}", planted[seed as usize % 4]);
        let saved = if planted.iter().all(|text| text.is_ascii()) {
            chance.pick(&ENCODINGS)
        } else {
            ENCODINGS[0]
        };
        let sent = media_result(&chance.pick(&SPELLINGS)(&saved(&file)));

        let as_text = result(&policy, &text_result(&json!(file).to_string()), &mut chance);
        let received = result(&policy, &sent, &mut chance);

        assert_ne!(text_of(&as_text), file, "seed={seed}");
        let expected = media_result(&BASE64_STANDARD.encode(saved(text_of(&as_text))));
        let received = super::notes::without_note(&received.to_string());
        assert_eq!(parsed(&received), parsed(&expected), "seed={seed}");
        assert!(is_written_back(expected.as_bytes()), "seed={seed}");
        assert!(!is_written_back(sent.as_bytes()), "seed={seed}");
    }
}

#[test]
fn a_text_with_nuls_or_in_two_encodings_is_masked() {
    let mut chance = Chance::new(1);
    let [first, second] = [0, 1].map(|at| values::token(&token_formats()[at], &mut chance));
    let [first, second] = [first, second].map(|token| format!("DB_PASSWORD={token}\r\n"));
    let wide = ENCODINGS[2];
    let files: [&[&[u8]]; 4] = [
        &[first.as_bytes(), &wide(&second)[2..]],
        &[&wide(&first), second.as_bytes()],
        &[&wide(&first)[2..], &wide(&second)[2..]],
        &[&[0; 500], first.as_bytes(), second.as_bytes()],
    ];
    for parts in files {
        let sent = media_result(&BASE64_STANDARD.encode(parts.concat()));
        let received = result(&policy(MASKS), &sent, &mut chance);
        let blob = received["content"][0]["resource"]["blob"].as_str().unwrap();
        let text =
            String::from_utf8_lossy(&BASE64_STANDARD.decode(blob).unwrap()).replace('\0', "");
        assert_eq!(text.matches("=[masked secret ").count(), 2, "{text}");
    }
}

#[test]
fn binary_files_and_harmless_texts_keep_their_spelling() {
    let mut chance = Chance::new(1);
    let tar = "\0".repeat(257) + "ustar\0 ana@example.com ";
    let files: [&[u8]; 6] = [
        tar.as_bytes(),
        b"%PDF-1.4\n/Author (ana@example.com)",
        b"PK\x03\x04\0\0 ana@example.com ",
        b"\x9c\x01\xe2 ana@example.com ",
        b"a [masked ball]???",
        b"",
    ];
    for file in files {
        for spelling in SPELLINGS {
            let sent = media_result(&spelling(file));
            assert_eq!(result(&policy(MASKS), &sent, &mut chance), parsed(&sent));
            assert!(!is_written_back(sent.as_bytes()), "{sent}");
        }
    }
}

#[test]
fn a_find_in_a_blob_has_the_action_of_its_mask() {
    let mut chance = Chance::new(1);
    let sent = media_result(&BASE64_STANDARD.encode(values::card(&mut chance)));
    let [denied, recorded] = ["deny", "record"].map(|action| {
        let mask = format!("mask: [{{ find: [card], action: {action} }}]");
        result(&policy(&mask), &sent, &mut chance)
    });
    assert_eq!(denied["isError"], true, "{denied}");
    assert!(!denied.to_string().contains("blob"), "{denied}");
    assert_eq!(recorded, parsed(&sent));
}

/// The official filesystem server sends a file twice: as content, and as structured content.
fn media_result(blob: &str) -> String {
    let content =
        format!(r#"[{{"type":"resource","resource":{{"uri":"file:///.env","blob" : "{blob}"}}}}]"#);
    format!(r#"{{"content":{content},"structuredContent":{{"content":{content}}}}}"#)
}

fn units(text: &str) -> impl Iterator<Item = u16> {
    [0xfeff].into_iter().chain(text.encode_utf16())
}

fn parsed(json: &str) -> Value {
    serde_json::from_str(json).expect("valid JSON")
}
