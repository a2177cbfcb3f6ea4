//! The grammar of JSON numbers (RFC 8259 §6), for the two exact readers: amounts of limits and numbers of policies.

/// The parts of a number's text.
pub struct NumberParts<'a> {
    pub negative: bool,
    pub whole: &'a [u8],
    pub fraction: &'a [u8],
    /// The exponent as written; a huge one saturates.
    pub power: i64,
}

impl<'a> NumberParts<'a> {
    /// `None` if the text is not a number.
    pub fn split(text: &'a [u8]) -> Option<Self> {
        let (negative, rest) = match text {
            [b'-', rest @ ..] => (true, rest),
            rest => (false, rest),
        };
        let (whole, rest) = digits(rest);
        if whole.is_empty() || (whole.len() > 1 && whole.first() == Some(&b'0')) {
            return None;
        }
        let (fraction, rest) = match rest {
            [b'.', rest @ ..] => Some(digits(rest)).filter(|(fraction, _)| !fraction.is_empty())?,
            rest => (&[][..], rest),
        };
        let power = match rest {
            [] => 0,
            [b'e' | b'E', b'-', rest @ ..] => -power(rest)?,
            [b'e' | b'E', b'+', rest @ ..] | [b'e' | b'E', rest @ ..] => power(rest)?,
            _ => return None,
        };
        Some(Self {
            negative,
            whole,
            fraction,
            power,
        })
    }
}

fn digits(text: &[u8]) -> (&[u8], &[u8]) {
    let end = text.iter().position(|c| !c.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}

fn power(text: &[u8]) -> Option<i64> {
    let (all, []) = digits(text) else { return None };
    (!all.is_empty()).then(|| {
        all.iter().fold(0i64, |n, c| {
            n.saturating_mul(10).saturating_add(i64::from(c - b'0'))
        })
    })
}
