//! The note that tells a model what a placeholder is.

use super::{MASKS, policy, result, text_result};
use crate::chance::Chance;
use proto::mask::PLACEHOLDER_NOTE;
use serde_json::{Value, json};

pub fn without_note(message: &str) -> String {
    let block = json!({ "type": "text", "text": PLACEHOLDER_NOTE });
    let entry = json!({ "text": PLACEHOLDER_NOTE, "mimeType": "text/plain", "uri": "a:b" });
    message
        .replacen(&format!(",{block}"), "", 1)
        .replacen(&format!(",{entry}"), "", 1)
        .replacen(&format!(" {PLACEHOLDER_NOTE}"), "", 1)
}

fn notes(part: &Value) -> usize {
    part.to_string().matches(PLACEHOLDER_NOTE).count()
}

#[test]
fn a_model_reads_the_note_once_whichever_part_it_gets_and_also_after_a_cut() {
    let policy = policy(&format!("{MASKS}, result_max: 2KiB"));
    for words in (0..400).step_by(7) {
        let text = format!("ana@example.com, ben@example.com {}", "word ".repeat(words));
        let data = json!({ "cy@example.com": 1, "text": text });
        for sent in [
            json!({ "content": [{ "type": "text", "text": text }], "structuredContent": data }),
            json!({ "contents": [{ "uri": "a:b", "text": text }] }),
        ] {
            let received = result(&policy, &sent.to_string(), &mut Chance::new(1));
            assert!(received.to_string().len() <= 2_048, "{received}");
            for pointer in ["/content", "/contents", "/structuredContent/text"] {
                let expected = sent.pointer(pointer).map(|_| 1);
                assert_eq!(received.pointer(pointer).map(notes), expected, "{received}");
            }
        }
    }
}

#[test]
fn neither_an_unchanged_result_nor_the_page_of_an_app_has_the_note() {
    let page = json!({ "contents": [{ "uri": "ui://a", "text": "ana@example.com" }] });
    for (guards, sent) in [
        (MASKS, text_result(r#""plain""#)),
        (
            "mask: [{ find: [email], action: record }]",
            text_result(r#""ana@example.com""#),
        ),
        (MASKS, page.to_string()),
    ] {
        assert_eq!(
            notes(&result(&policy(guards), &sent, &mut Chance::new(1))),
            0,
            "{sent}"
        );
    }
}
