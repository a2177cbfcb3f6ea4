//! Finds a private key in PEM's form: whole, cut off at either end, or encoded once more in Base64,
//! as Kubernetes stores it.

use super::{
    escapes::{is_base64, run_end, run_start},
    passwords::VALUE_BYTES_MAX,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use memchr::memmem;
use std::ops::Range;

/// Gets a text, the position before which it need not look, and a keyword.
pub(super) type Finder = fn(&[u8], usize, Range<usize>) -> Option<Range<usize>>;

/// Twelve bytes of `PRIVATE KEY-----` in Base64, for each place that the label may have in a group
/// of three bytes.
pub(super) const ENCODED_LABELS: [&str; 3] =
    ["UFJJVkFURSBLRVkt", "UklWQVRFIEtFWS0t", "SVZBVEUgS0VZLS0t"];

const DASHES: &[u8] = b"-----";
/// A shorter run of Base64 may be a word.
const LINE_BYTES_MIN: usize = 32;
/// Most bytes between two whole lines of a key: a last short line, and what `grep` or a diff puts
/// before a line.
const GAP_BYTES_MAX: usize = 192;

/// A block in PEM's form, or as much of it as the text has.
pub(super) fn in_pem(text: &[u8], from: usize, keyword: Range<usize>) -> Option<Range<usize>> {
    let label = run_start(text, keyword.start, 32, is_in_label);
    let label_end = run_end(
        &text[..text.len().min(keyword.end + 8)],
        keyword.end,
        is_in_label,
    );
    if !(text[..label].ends_with(DASHES) && text[label_end..].starts_with(DASHES)) {
        return None;
    }
    let marker = label - DASHES.len()..label_end + DASHES.len();
    if text[label..].starts_with(b"BEGIN") {
        Some(marker.start..end_of_key(text, marker.end)?)
    } else if text[label..].starts_with(b"END") {
        Some(start_of_key(&text[..marker.start], from)?..marker.end)
    } else {
        None
    }
}

/// Where the key ends whose first line ends at `body`.
fn end_of_key(text: &[u8], body: usize) -> Option<usize> {
    let text = &text[..text.len().min(body + VALUE_BYTES_MAX)];
    let next = memmem::find(&text[body..], DASHES).map_or(text.len(), |at| body + at);
    let end = match text[next..].starts_with(b"-----END") {
        true => run_end(
            text,
            run_end(text, next + DASHES.len(), is_in_label),
            |byte| byte == b'-',
        ),
        false => {
            let end = run_end(text, body, |byte| {
                is_base64(byte) || byte.is_ascii_whitespace() || byte == b'\\'
            });
            // Prose may follow a key that was cut off, so the key ends with its last long line.
            let lines = text[body..end].split_inclusive(|byte| !is_base64(*byte));
            let ends = lines.scan(body, |end, line| {
                *end += line.len();
                Some((line.len() >= 16).then(|| *end - usize::from(!is_base64(text[*end - 1]))))
            });
            ends.flatten()
                .last()
                .max(end_of_prefixed_lines(&text[..next], body))?
        }
    };
    let mut lines = text[body..end].split(|byte| !is_base64(*byte));
    lines.any(|line| line.len() >= 32).then_some(end)
}

/// The end of the lines from `from` on that end in Base64. `grep` and editors put a name or a number before each line of a key.
fn end_of_prefixed_lines(text: &[u8], from: usize) -> Option<usize> {
    let line_end = |from: usize| run_end(text, from, |byte| !matches!(byte, b'\r' | b'\n'));
    let next = |end: &usize| {
        let start = run_end(text, *end, |byte| matches!(byte, b'\r' | b'\n'));
        let end = line_end(start);
        (end >= start + 32 && text[end - 32..end].iter().copied().all(is_base64)).then_some(end)
    };
    std::iter::successors(next(&line_end(from)), next).last()
}

/// Where a key begins whose first line is missing, as on the second page of a file. `text` ends
/// before its last line.
fn start_of_key(text: &[u8], from: usize) -> Option<usize> {
    let floor = from
        .max(text.len().saturating_sub(VALUE_BYTES_MAX))
        .min(text.len());
    let mut start = None;
    let mut end = text.len();
    while end > floor && start.unwrap_or(text.len()) - end <= GAP_BYTES_MAX {
        let run = run_start(text, end, end - floor, is_base64);
        if is_line_of_key(&text[run..end]) {
            start = Some(run);
        } else if text[..run].ends_with(DASHES) {
            break;
        }
        end = run.saturating_sub(1);
    }
    let start = start?;
    // The letter of an escape is no part of a line.
    if text[..start].ends_with(b"\\") && text[start] == b'n' {
        return Some(start + 1);
    }
    // A page may begin in the middle of a line.
    let end = run_start(text, start, 2, |byte| byte == b'\r' || byte == b'\n');
    let partial = run_start(text, end, LINE_BYTES_MIN, is_base64);
    let is_partial = partial < end && end < start && matches!(text[..partial], [] | [.., b'\n']);
    Some(if is_partial { partial } else { start })
}

fn is_line_of_key(run: &[u8]) -> bool {
    run.len() >= LINE_BYTES_MIN
        && run.iter().any(u8::is_ascii_uppercase)
        && run.iter().any(u8::is_ascii_lowercase)
}

/// The Base64 around a label that a line of a key follows. Encoders may break it into lines.
pub(super) fn in_base64(text: &[u8], from: usize, keyword: Range<usize>) -> Option<Range<usize>> {
    let near = text[keyword.start..].iter().take(4 * GAP_BYTES_MAX);
    let digits = near.filter(|byte| !byte.is_ascii_whitespace()).copied();
    let digits: Vec<u8> = digits
        .take_while(|byte| is_base64(*byte))
        .take(96)
        .collect();
    let decoded = STANDARD.decode(&digits[..digits.len() / 4 * 4]).ok()?;
    decoded
        .split(|byte| !is_base64(*byte))
        .find(|run| is_line_of_key(run))?;
    let start = run_start(text, keyword.start, keyword.start - from, |b| {
        is_base64(b) && b != b'='
    });
    let mut line = start..run_end(text, keyword.end, is_base64);
    let width = line.len();
    while line.len() == width && matches!(width, 60..=77) {
        let next = run_end(text, line.end, |byte| byte.is_ascii_whitespace());
        let end = run_end(text, next, is_base64);
        if !text[line.end..next].contains(&b'\n') || end == next || text.get(end) > Some(&b' ') {
            break;
        }
        line = next..end;
    }
    Some(start..line.end)
}

fn is_in_label(byte: u8) -> bool {
    matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    const LABEL: &str = "PRIVATE KEY";

    fn keys<'t>(text: &'t str, keyword: &str, finder: Finder) -> Option<&'t str> {
        let at = text.find(keyword)?;
        finder(text.as_bytes(), 0, at..at + keyword.len()).map(|key| &text[key])
    }

    fn lines() -> String {
        format!("{}\n{}", "QUjD".repeat(16), "REvG".repeat(16))
    }

    #[test]
    fn a_private_key_is_found_whole_or_cut_off() {
        let begin = format!("-----BEGIN RSA {LABEL}-----\n{}", lines());
        let whole = format!("{begin}\nQQ==\n-----END RSA {LABEL}-----");
        let grepped = begin.replace('\n', "\nkey.pem-");
        for (before, key, after) in [
            ("key: ", &whole, "\nmore"),
            ("", &begin, "\n\nand so on"),
            ("key.pem:", &grepped, "\nmore"),
        ] {
            let text = format!("{before}{key}{after}");
            assert_eq!(keys(&text, LABEL, in_pem), Some(&**key));
        }
    }

    #[test]
    fn the_end_of_a_key_is_found_without_its_beginning() {
        let end = format!("{}\nQQ==\n-----END {LABEL}-----", lines());
        for (before, key) in [
            ("Contents of the page:\n", format!("UjD\n{end}")),
            ("@@ -20,4 +20,5 @@ ", end.replace('\n', "\n ")),
            ("    20\t", end.replace('\n', "\n    21\t")),
            ("It says ", end.replace('\n', " ")),
        ] {
            let text = format!("{before}{key}\nmore");
            assert_eq!(keys(&text, LABEL, in_pem), Some(&*key));
        }
        let code = format!("if line == \"-----END {LABEL}-----\":");
        assert_eq!(keys(&code, LABEL, in_pem), None);
    }

    #[test]
    fn a_key_in_base64_is_found_at_each_offset() {
        for kind in ["", "EC ", "RSA ", "OPENSSH "] {
            let encoded = STANDARD.encode(format!("-----BEGIN {kind}{LABEL}-----\n{}", lines()));
            let lines = encoded.as_bytes().chunks(76).map(String::from_utf8_lossy);
            let wrapped = lines.collect::<Vec<_>>().join("\n");
            for key in [encoded, wrapped] {
                let text = format!("tls.key: {key}\nnext: 1");
                let found = ENCODED_LABELS
                    .iter()
                    .find_map(|label| keys(&text, label, in_base64));
                assert_eq!(found, Some(&*key), "{kind}");
            }
        }
    }
}
