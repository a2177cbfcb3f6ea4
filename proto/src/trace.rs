//! The `traceparent` of W3C Trace Context, which names the span that a request belongs to.

use std::{fmt, ops::Range};

const VERSION: Range<usize> = 0..2;
const TRACE: Range<usize> = 3..35;
const SPAN: Range<usize> = 36..52;
const FLAGS: Range<usize> = 53..55;
/// The flag of a span that its maker exports.
pub const SAMPLED: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    pub trace: u128,
    pub span: u64,
    pub flags: u8,
}

/// A `traceparent` whose digits are not read yet: for most requests only its flag matters.
#[derive(Clone, Copy, Debug)]
pub struct TraceParentText([u8; FLAGS.end]);

impl TraceParentText {
    /// Takes a header's value. Later versions may add fields.
    #[inline]
    pub fn new(text: &[u8]) -> Option<Self> {
        let (known, rest) = text.split_first_chunk()?;
        let fits = rest.is_empty() || rest.starts_with(b"-") && !text.starts_with(b"00");
        fits.then_some(Self(*known))
    }

    /// Takes a JSON string as it is written.
    #[inline]
    pub fn from_json(string: &[u8]) -> Option<Self> {
        Self::new(string.strip_prefix(b"\"")?.strip_suffix(b"\"")?)
    }

    /// Whether it ends in the flags of a span that is not exported, as SDKs write them.
    #[inline]
    pub fn is_unsampled(&self) -> bool {
        self.0[SPAN.end] == b'-' && matches!(&self.0[FLAGS], b"00" | b"02")
    }

    /// `None`: it is malformed, and counts as absent.
    pub fn read(&self) -> Option<TraceParent> {
        let number = |place: Range<usize>| {
            if self.0.get(place.end).is_some_and(|after| *after != b'-') {
                return None;
            }
            self.0[place].iter().try_fold(0_u128, |sum, digit| {
                let value = match digit {
                    b'0'..=b'9' => digit - b'0',
                    b'a'..=b'f' => digit - b'a' + 10,
                    _ => return None,
                };
                Some(sum << 4 | u128::from(value))
            })
        };
        number(VERSION).filter(|version| *version != 0xff)?;
        Some(TraceParent {
            trace: number(TRACE).filter(|id| *id != 0)?,
            span: number(SPAN).filter(|id| *id != 0)? as u64,
            flags: number(FLAGS)? as u8,
        })
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { trace, span, flags } = self;
        write!(f, "00-{trace:032x}-{span:016x}-{flags:02x}")
    }
}
