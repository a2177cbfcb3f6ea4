//! A text in UTF-16 that its server has read as UTF-8, so that a NUL stands beside each letter.
//! Windows PowerShell 5 writes such files, and a model reads through the NULs.

use std::ops::Range;

/// What a byte order mark becomes when it is read as UTF-8.
const MISREAD_MARK: &[u8] = "\u{fffd}\u{fffd}".as_bytes();

pub(super) struct Narrowed {
    pub text: Vec<u8>,
    /// For each byte that was taken out, the position in `text` where it stood.
    removed: Vec<usize>,
}

impl Narrowed {
    /// `None`: the text has no such NULs. Those that separate values, as in an environment, stay.
    pub(super) fn of(wide: &[u8]) -> Option<Self> {
        let is_nul = |at: usize| wide.get(at) == Some(&0);
        let mut padding = memchr::memchr_iter(0, wide)
            .filter(|at| is_nul(at + 2) || is_nul(at.wrapping_sub(2)))
            .peekable();
        padding.peek()?;
        let mut from = wide.len() - wide.strip_prefix(MISREAD_MARK).unwrap_or(wide).len();
        let mut text = Vec::with_capacity(wide.len() / 2);
        let mut removed = vec![0; from];
        for at in padding {
            text.extend_from_slice(&wide[from..at]);
            removed.push(text.len());
            from = at + 1;
        }
        text.extend_from_slice(&wide[from..]);
        Some(Self { text, removed })
    }

    /// The same range in the wide text, without the NULs around it.
    pub(super) fn in_wide(&self, range: &Range<usize>) -> Range<usize> {
        let removed_before = |position: usize| self.removed.partition_point(|at| *at < position);
        range.start + removed_before(range.start + 1)
            ..range.end + removed_before(range.end.max(range.start + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_keeps_the_nuls_inside_it_and_none_around_it() {
        let wide = "\u{fffd}\u{fffd}a\0b\0c\0d\0";
        let narrowed = Narrowed::of(wide.as_bytes()).unwrap();
        assert_eq!(narrowed.text, b"abcd");
        assert_eq!(&wide[narrowed.in_wide(&(0..1))], "a");
        assert_eq!(&wide[narrowed.in_wide(&(1..3))], "b\0c");
    }

    #[test]
    fn nuls_between_values_stay() {
        assert!(Narrowed::of(b"A=b\0HOME=/\0").is_none());
    }
}
