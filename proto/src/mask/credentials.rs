//! Takes a server's own credentials out of its replies, under any policy.
//!
//! A [`Masker`](super::Masker) needs a whole message of valid JSON. A credential is known in
//! advance, so it can be found in any bytes, such as the page of an HTTP error or a piece of a long
//! result. That costs one substring search, and the reply is not held back for it.

use super::{
    escapes::{self, WrittenPositions},
    placeholder::{self, LEVELS_MAX},
    randomness::is_plain_word,
    rule::DataKind,
};
use memchr::{memchr, memmem::Finder};
use proto_ledger::limit::HashKey;
use std::ops::Range;

/// A shorter value stands in too many places where it means something else.
const BYTES_MIN: usize = 8;
/// From this length on, a run of letters is taken for a secret.
const LONG_BYTES: usize = 16;
/// Most bytes in which JSON writes one byte of a credential, also inside a string of other JSON.
const WRITTEN_BYTES_MAX: usize = 8;

/// A number in JSON is followed this far back from a credential inside it.
const NUMBER_BYTES_MAX: usize = 64;

/// Where a position in JSON is with respect to its strings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Quoting {
    #[default]
    Outside,
    InString,
    BehindBackslash,
}

impl Quoting {
    /// No string has a line end, so a stray quote in the comment of an event ends with its line.
    fn after(self, text: &[u8]) -> Self {
        text.iter()
            .fold(self, |quoting, byte| match (quoting, byte) {
                (_, b'\n') | (Self::InString, b'"') => Self::Outside,
                (Self::Outside, b'"') | (Self::BehindBackslash, _) => Self::InString,
                (Self::InString, b'\\') => Self::BehindBackslash,
                (Self::Outside | Self::InString, _) => quoting,
            })
    }
}

fn is_number_byte(byte: u8) -> bool {
    byte.is_ascii_digit() || b"+-.eE".contains(&byte)
}

/// A secret that the gateway gives a server, prepared for searching.
#[derive(Clone)]
pub struct Credential {
    finder: Finder<'static>,
    /// One bit for each ASCII character that it has.
    ascii: u128,
    /// It has a character that JSON writes with a short escape, such as `\"` or `\n`.
    needs_escapes: bool,
    /// It is a number or a JSON document, which a message may also have outside its strings.
    is_json: bool,
}

impl Credential {
    /// For a value that is only guessed to be a secret. `None`: ordinary text may have it too, as
    /// it has the password `postgres`, a number or a piece of JSON.
    pub fn new(value: &str) -> Option<Self> {
        let is_word = value.len() < LONG_BYTES && is_plain_word(value.as_bytes());
        Self::declared(value).filter(|credential| !is_word && !credential.is_json)
    }

    /// For a value that is known to be a secret, whatever it looks like. `None`: it is too short.
    pub fn declared(value: &str) -> Option<Self> {
        (value.len() >= BYTES_MIN).then(|| Self {
            finder: Finder::new(value).into_owned(),
            ascii: (value.bytes().filter(u8::is_ascii)).fold(0, |bits, byte| bits | 1 << byte),
            needs_escapes: value.contains(|c: char| matches!(c, '"' | '\\') || c.is_control()),
            is_json: value.bytes().all(|byte| byte.is_ascii_digit())
                || serde_json::from_str::<serde::de::IgnoredAny>(value).is_ok(),
        })
    }

    fn value(&self) -> &[u8] {
        self.finder.needle()
    }

    /// Characters beyond ASCII are not told apart.
    fn may_have(&self, character: char) -> bool {
        if character.is_ascii() {
            self.ascii & 1 << character as u32 != 0
        } else {
            !self.value().is_ascii()
        }
    }

    /// Whether a text has an escape that may stand for one of its characters.
    fn may_be_escaped_in(&self, text: &[u8]) -> bool {
        if self.needs_escapes {
            return memchr(b'\\', text).is_some();
        }
        escapes::hiding(text).any(|at| self.may_have(escapes::escape(text, at).0))
    }

    /// The position from which the end of a text may be the beginning of this credential.
    fn unfinished_from(&self, text: &[u8]) -> usize {
        let may_be_part = |byte: u8| {
            self.may_have(byte.into()) || byte.is_ascii_hexdigit() || br"\ubfnrt".contains(&byte)
        };
        let bytes_max = WRITTEN_BYTES_MAX * self.value().len();
        let run = escapes::run_start(text, text.len(), bytes_max, may_be_part);
        memchr::memchr2(self.value()[0], b'\\', &text[run..]).map_or(text.len(), |at| run + at)
    }
}

impl PartialEq for Credential {
    fn eq(&self, other: &Self) -> bool {
        self.value() == other.value()
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credential(***)")
    }
}

/// The credentials that a server may repeat in one reply.
#[derive(Clone, Copy, Debug, Default)]
pub struct Credentials<'a> {
    /// Those in its headers, its URL, its arguments and its environment.
    pub configured: &'a [Credential],
    /// The tokens and personal keys that it was sent for the caller's account.
    pub presented: &'a [Credential],
}

impl<'a> Credentials<'a> {
    #[inline]
    pub fn is_empty(self) -> bool {
        self.configured.is_empty() && self.presented.is_empty()
    }

    fn iter(self) -> impl Iterator<Item = &'a Credential> {
        self.configured.iter().chain(self.presented)
    }

    /// Where a text has them, as they are or behind up to `levels` levels of JSON's escapes. The
    /// places are in order, and do not overlap.
    fn finds(self, text: &[u8], levels: u8) -> Vec<(Range<usize>, &'a Credential)> {
        let mut finds = Vec::new();
        for credential in self.iter() {
            for start in credential.finder.find_iter(text) {
                finds.push((start..start + credential.value().len(), credential));
            }
        }
        if levels > 0
            && self.iter().any(|one| one.may_be_escaped_in(text))
            && let decoded = escapes::decoded(text)
            && decoded.len() < text.len()
        {
            let mut written = WrittenPositions::new(text);
            for (place, credential) in self.finds(&decoded, levels - 1) {
                finds.push((written.of(place.start)..written.of(place.end), credential));
            }
        }
        finds.sort_by_key(|(place, _)| place.start);
        finds.dedup_by(|(next, _), (kept, _)| {
            let overlaps = next.start < kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        finds
    }

    /// The text with the placeholders that a mask with this key would write, and their number.
    /// `None`: it has no credential.
    pub fn masked(self, text: &[u8], key: Option<&HashKey>) -> Option<(Vec<u8>, u64)> {
        self.masked_piece(text, Quoting::Outside, key)
    }

    /// The same for a piece of a reply, which begins at `quoting`. A number or a document that
    /// stands outside the strings becomes a string, so that the reply stays valid JSON.
    pub(crate) fn masked_piece(
        self,
        text: &[u8],
        mut quoting: Quoting,
        key: Option<&HashKey>,
    ) -> Option<(Vec<u8>, u64)> {
        let finds = Some(self.finds(text, LEVELS_MAX)).filter(|finds| !finds.is_empty())?;
        let mut masked = Vec::with_capacity(text.len());
        let mut kept = 0;
        for (place, credential) in &finds {
            let (mut start, mut end) = (place.start.max(kept), place.end);
            // The number that was replaced last may have had this find in it too.
            if end <= kept {
                continue;
            }
            quoting = self.quoting_after(quoting, &text[kept..start]);
            let is_bare = credential.is_json && quoting == Quoting::Outside;
            if is_bare && is_number_byte(credential.value()[0]) {
                let reach = NUMBER_BYTES_MAX.min(start - kept);
                start = escapes::run_start(text, start, reach, is_number_byte);
                end = escapes::run_end(text, end, is_number_byte);
            }
            let quote = is_bare.then_some(b'"');
            let digits = key.map_or(0, |key| placeholder::digits(&key.0, credential.value()));
            masked.extend_from_slice(&text[kept..start]);
            masked.extend(quote);
            placeholder::write(DataKind::Secrets.label(), digits, false, &mut masked);
            masked.extend(quote);
            quoting = self.quoting_after(quoting, &text[start..end]);
            kept = end;
        }
        masked.extend_from_slice(&text[kept..]);
        Some((masked, finds.len() as u64))
    }

    fn has_json(self) -> bool {
        self.iter().any(|credential| credential.is_json)
    }

    /// Where a piece that begins at `quoting` ends. It is read only if a credential depends on
    /// that.
    pub(crate) fn quoting_after(self, quoting: Quoting, piece: &[u8]) -> Quoting {
        if self.has_json() {
            quoting.after(piece)
        } else {
            quoting
        }
    }

    /// How many bytes of a text can be masked without knowing what follows it.
    pub fn settled_bytes(self, text: &[u8]) -> usize {
        let starts = self.iter().map(|one| one.unfinished_from(text));
        let mut settled = starts.min().unwrap_or(text.len());
        // A number is replaced whole, so its beginning waits for its end.
        if self.has_json() {
            settled = escapes::run_start(text, settled, NUMBER_BYTES_MAX, is_number_byte);
        }
        if settled == text.len() {
            return settled;
        }
        // A whole credential may lie across that position.
        let longest = self.iter().map(|one| one.value().len()).max().unwrap_or(0);
        let near = settled.saturating_sub(WRITTEN_BYTES_MAX * longest);
        let finds = self.finds(&text[near..], LEVELS_MAX).into_iter();
        let begun = finds.filter(|(place, _)| near + place.start < settled);
        begun.fold(settled, |settled, (place, _)| settled.max(near + place.end))
    }
}
