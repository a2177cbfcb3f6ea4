//! Tokens that an agent must pass on as they are: those in a download link that expires, and those
//! that name the next page of a list. Such a token opens one file or one list, and without it the
//! result is of no use.

use super::{
    escapes::{run_end, run_start},
    lines::name_start,
    secret_names::names_position,
};
use memchr::memmem;
use std::ops::Range;

/// What a link must contain, and the parameters that pass then.
const SIGNED_LINKS: [(&[&str], &[&str]); 8] = [
    (
        &["X-Amz-Signature", "X-Amz-Expires"],
        &["X-Amz-Credential", "X-Amz-Security-Token"],
    ),
    (
        &["X-Goog-Signature", "X-Goog-Expires"],
        &["X-Goog-Credential"],
    ),
    (
        &["x-oss-signature", "x-oss-expires"],
        &["x-oss-credential", "x-oss-security-token"],
    ),
    // The older form of all three.
    (
        &["Signature", "Expires"],
        &["AccessKeyId", "GoogleAccessId", "security-token"],
    ),
    (&[".githubusercontent.com/"], &["jwt", "token"]),
    (&["/storage/v1/object/sign/"], &["token"]),
    (&["/_layouts/15/download.aspx"], &["tempauth"]),
    (&["firebasestorage.googleapis.com/"], &["token"]),
];

/// The link that was looked at last. Finds come in order, so each link is read once.
#[derive(Default)]
pub(super) struct Links {
    range: Range<usize>,
    has_form: [bool; SIGNED_LINKS.len()],
}

impl Links {
    /// Whether the token that begins at `at` is a parameter that a signed link needs.
    pub(super) fn needs(&mut self, text: &[u8], at: usize) -> bool {
        let Some(name) = name_before(text, at).filter(|name| is_parameter(text, name)) else {
            return false;
        };
        let name = &text[name];
        let is_listed = |names: &[&str]| {
            names.iter().any(|own| {
                let has_hyphen_or_capital = own.bytes().any(|byte| !byte.is_ascii_lowercase());
                let start = name.len().saturating_sub(own.len());
                (start == 0 || has_hyphen_or_capital)
                    && name[start..].eq_ignore_ascii_case(own.as_bytes())
            })
        };
        if !SIGNED_LINKS.iter().any(|(_, names)| is_listed(names)) {
            return false;
        }
        if !self.range.contains(&at) {
            self.read(text, at);
        }
        let mut forms = SIGNED_LINKS.iter().zip(self.has_form);
        forms.any(|((_, names), has_form)| has_form && is_listed(names))
    }

    fn read(&mut self, text: &[u8], at: usize) {
        let is_in_link = |byte: u8| byte > b' ' && !b"\"'<>".contains(&byte);
        self.range = run_start(text, at, at, is_in_link)..run_end(text, at + 1, is_in_link);
        let link = &text[self.range.start..self.range.end.min(text.len())];
        let contains = |part: &&str| memmem::find(link, part.as_bytes()).is_some();
        self.has_form = SIGNED_LINKS.map(|(parts, _)| parts.iter().all(contains));
    }
}

/// Whether the token that begins at `at` is the value of a name such as `next_page_token`.
pub(super) fn is_position(text: &[u8], at: usize) -> bool {
    name_before(text, at).is_some_and(|name| names_position(&text[name]))
}

/// The name that is given the value at `at`. A version such as `v1.` may precede the token.
fn name_before(text: &[u8], at: usize) -> Option<Range<usize>> {
    let at = if text[..at].ends_with(b".") {
        run_start(text, at - 1, 3, |byte| byte.is_ascii_alphanumeric())
    } else {
        at
    };
    let end = run_start(text, at, 12, |byte| b"=:\"'\\ `".contains(&byte));
    let has_sign = text[end..at].iter().any(|byte| b"=:".contains(byte));
    let mut start = name_start(text, end);
    if text[..start].ends_with(b"\\") && text[start..end].starts_with(b"u0026") {
        start += 5;
    }
    has_sign.then_some(start..end)
}

fn is_parameter(text: &[u8], name: &Range<usize>) -> bool {
    let before = &text[..name.start];
    [&b"?"[..], b"&", b"&amp;", b"\\u0026"]
        .iter()
        .any(|sign| before.ends_with(sign))
}
