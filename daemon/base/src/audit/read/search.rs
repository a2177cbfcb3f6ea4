//! A search for words in the audit trail, as a person types it.

use serde_json::{Map, Value};

const WORDS_MAX: usize = 8;
/// The fields that say who has done what.
#[rustfmt::skip]
const SEARCHED: [&str; 19] = [
    "person_name", "person_email", "event_name",
    "grant", "label", "person", "client", "project", "by", "server", "tool", "resource", "prompt",
    "action", "target", "code", "request", "approval", "decision",
];

pub(super) struct Search {
    /// In lower case.
    words: Vec<String>,
    reads_arguments: bool,
}

impl Search {
    pub(super) fn new(text: &str, reads_arguments: bool) -> Result<Self, String> {
        let words = Vec::from_iter(text.split_whitespace().map(str::to_lowercase));
        if words.len() > WORDS_MAX {
            return Err(format!("a `search` has at most {WORDS_MAX} words"));
        }
        Ok(Self {
            words,
            reads_arguments,
        })
    }

    pub(super) fn finds(&self, line: &[u8]) -> bool {
        // Most lines lack a word altogether, and need not be parsed. Quotes and backslashes are
        // escaped in a line.
        let whole = String::from_utf8_lossy(line).to_lowercase();
        let mut pieces = self.words.iter().flat_map(|word| word.split(['"', '\\']));
        if whole.is_ascii() && !whole.contains("\\u") && !pieces.all(|piece| whole.contains(piece))
        {
            return false;
        }
        let fields: Map<String, Value> = serde_json::from_slice(line).unwrap_or_default();
        let arguments = self.reads_arguments.then_some("arguments");
        let names = SEARCHED.into_iter().chain(arguments);
        let texts = names.filter_map(|name| fields.get(name)?.as_str());
        let texts = Vec::from_iter(texts.map(str::to_lowercase));
        let is_found = |word: &String| texts.iter().any(|text| text.contains(word));
        self.words.iter().all(is_found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_is_found_in_a_value_and_none_in_a_key() {
        let line = br#"{"event":"request","decision":"shadow","client":"Claude Code","tool":"read_file","arguments":"{\"path\":\"R\u00e9sum\u00e9.md\"}"}"#;
        for (text, reads_arguments, expected) in [
            ("shadow", false, true),
            ("claude READ", false, true),
            ("read r\u{e9}sum\u{e9}", true, true),
            ("\"path\"", true, true),
            ("read r\u{e9}sum\u{e9}", false, false),
            ("claude write", true, false),
            ("tool", true, false),
        ] {
            let search = Search::new(text, reads_arguments).unwrap();
            assert_eq!(search.finds(line), expected, "{text}");
        }
    }
}
