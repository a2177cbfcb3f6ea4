//! Text that a client, a server or a file has chosen stays text: it drives no terminal, begins no line, and reorders nothing
//! around it.

use std::borrow::Cow;

/// Whether a character controls a terminal, ends a line for some reader, or hides or reorders text (Unicode TR 9). The joiners
/// U+200C and U+200D are letters' business in several scripts, and pass.
pub fn is_active(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// A text on one line, with its active characters as escapes.
pub fn line(text: &str) -> Cow<'_, str> {
    escaped(text, is_active, |c| c.escape_default().to_string())
}

/// The same for a message whose line breaks are its own.
pub fn lines(text: &str) -> Cow<'_, str> {
    escaped(
        text,
        |c| c != '\n' && is_active(c),
        |c| c.escape_default().to_string(),
    )
}

/// The same for compact JSON, whose meaning stays.
pub fn json(text: &str) -> Cow<'_, str> {
    escaped(text, is_active, |c| format!("\\u{:04x}", u32::from(c)))
}

/// A cell of CSV that no spreadsheet takes for a formula. Where the decimal sign is a comma, a cell also begins behind a
/// semicolon.
pub fn cell(text: &str) -> String {
    let (mut inert, mut is_at_start) = (String::with_capacity(text.len()), true);
    for c in line(text).chars() {
        if is_at_start && matches!(c, '=' | '+' | '-' | '@' | '＝' | '＋' | '－' | '＠') {
            inert.push('\'');
        }
        is_at_start = c == ';' || is_at_start && (c.is_whitespace() || c == '"');
        inert.push(c);
    }
    inert
}

fn escaped(text: &str, needs_escape: fn(char) -> bool, escape: fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match needs_escape(c) {
            true => shown += &escape(c),
            false => shown.push(c),
        }
    }
    shown.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_characters_become_escapes_and_letters_stay() {
        let text = "é世\u{1b}[2J\u{7}\r\n\u{7f}\u{85}\u{9b}\u{2028}\u{202e}";
        assert_eq!(
            line(text),
            r"é世\u{1b}[2J\u{7}\r\n\u{7f}\u{85}\u{9b}\u{2028}\u{202e}"
        );
        assert_eq!(lines(text), line(text).replace("\\n", "\n"));
        let quoted = serde_json::Value::from(text).to_string();
        let quoted = json(&quoted);
        assert!(!quoted.contains(is_active));
        assert_eq!(serde_json::from_str::<String>(&quoted).unwrap(), text);
    }
}
