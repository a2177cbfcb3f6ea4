//! Finds the id of a reply that may be incomplete, or no valid JSON: a client with a lenient parser would still read it.

use std::ops::Range;

/// A search that follows only strings and brackets. It begins at the first `{`, so a byte order mark hides nothing.
#[derive(Debug, Default)]
pub struct IdSearch {
    at: usize,
    depth: usize,
    /// The last string with its quotes; empty while it is being read.
    text: Range<usize>,
    is_in_text: bool,
    /// Where the value of `id` begins, while it is being read.
    id_start: Option<usize>,
    has_method: bool,
    is_over: bool,
}

impl IdSearch {
    /// Goes on up to the end of the next id. `bytes` is the whole message so far.
    pub fn next(&mut self, bytes: &[u8]) -> Option<Range<usize>> {
        while let Some(rest @ [byte, ..]) = bytes.get(self.at..).filter(|_| !self.is_over) {
            if self.is_in_text {
                let length = memchr::memchr2(b'"', b'\\', rest);
                self.at += length.map_or(rest.len(), |length| length + 1);
                match length.and_then(|length| rest.get(length)) {
                    Some(b'"') => (self.is_in_text, self.text.end) = (false, self.at),
                    Some(_) => self.at += 1,
                    None => {}
                }
                continue;
            }
            let at = self.at;
            self.at += 1;
            match (byte, self.depth) {
                (b'{', _) | (b'[', 1..) => self.depth += 1,
                (b'}' | b']', 2..) => self.depth -= 1,
                (b'"', 1..) => (self.is_in_text, self.text) = (true, at..at),
                (b':', 1) => match bytes.get(self.text.clone()) {
                    Some(key) if is_key(key, "id") => self.id_start = Some(self.at),
                    Some(key) if is_key(key, "method") => self.has_method = true,
                    _ => {}
                },
                (b',' | b'}', 1) => {
                    self.is_over = *byte == b'}';
                    if let Some(start) = self.id_start.take() {
                        let value = bytes.get(start..at)?;
                        let start = at - value.trim_ascii_start().len();
                        return Some(start..start + value.trim_ascii().len());
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Whether the message has ended.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// The id of a whole message, unless that is a request.
    pub fn of_reply(message: &[u8]) -> Option<Range<usize>> {
        let mut search = Self::default();
        let id = search.next(message)?;
        while search.next(message).is_some() {}
        (!search.has_method).then_some(id)
    }
}

/// Whether a key with its quotes is this name, with or without escapes.
fn is_key(quoted: &[u8], name: &str) -> bool {
    let is_plain = matches!(quoted, [b'"', inner @ .., b'"'] if inner == name.as_bytes());
    is_plain
        || quoted.contains(&b'\\')
            && serde_json::from_slice::<String>(quoted).is_ok_and(|key| key == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_found_wherever_the_pieces_end() {
        for (message, id) in [
            (r#"{"id":1,"result":{}}"#, Some("1")),
            (r#"{"\u0069d":1,"result":{}}"#, Some("1")),
            (
                r#"{"result":{"id":2,"a":[{"id":3}]} , "id" : "x,}" }"#,
                Some(r#""x,}""#),
            ),
            (r#"{"result":"\\\",\"id\":4\\","id":5}"#, Some("5")),
            (
                "\u{feff}{\"result\":[NaN,\"\\ud83d\"],\"id\":null}",
                Some("null"),
            ),
            (r#"data: {"id":6,"error":{}}"#, Some("6")),
            (r#"{"result":"id","error":{"id":7}} {"id":8}"#, None),
            ("<html>", None),
        ] {
            let mut search = IdSearch::default();
            let found = (0..=message.len()).find_map(|end| search.next(&message.as_bytes()[..end]));
            assert_eq!(found.clone().map(|id| &message[id]), id, "{message}");
            assert_eq!(IdSearch::of_reply(message.as_bytes()), found, "{message}");
        }
        assert_eq!(IdSearch::of_reply(br#"{"id":1,"method":"ping"}"#), None);
    }
}
