//! When a certificate is valid (RFC 5280 §4.1). rustls checks that of a peer, and tells none.

use jiff::{civil::DateTime, tz::TimeZone};

const VERSION_TAG: u8 = 0xa0;
const UTC_TIME_TAG: u8 = 0x17;
/// Certificates are renewed well before only this part of their life is left, however long that is.
const LAST_PART: u64 = 10;

/// Milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from_ms: u64,
    pub until_ms: u64,
}

impl Validity {
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let (_, mut whole) = take(&mut &*certificate)?;
        let (_, mut signed) = take(&mut whole)?;
        // The serial number, the algorithm and the issuer come first, perhaps after a version.
        let skipped = 3 + usize::from(signed.first() == Some(&VERSION_TAG));
        for _ in 0..skipped {
            take(&mut signed)?;
        }
        let (_, mut times) = take(&mut signed)?;
        Some(Self {
            from_ms: time_ms(take(&mut times)?)?,
            until_ms: time_ms(take(&mut times)?)?,
        })
    }

    /// Whether it has ended, or its renewal is overdue. That begins 30 days before the end at most.
    pub fn is_ending(self, now_ms: u64) -> bool {
        let last_ms = self.until_ms.saturating_sub(self.from_ms) / LAST_PART;
        now_ms + last_ms.min(30 * 86_400_000) >= self.until_ms
    }
}

/// Takes the next value of DER, and returns its tag and its content.
fn take<'d>(der: &mut &'d [u8]) -> Option<(u8, &'d [u8])> {
    let (&[tag, first], rest) = der.split_first_chunk()?;
    let is_long = first >= 0x80;
    let (digits, rest) = rest.split_at_checked(if is_long {
        usize::from(first - 0x80)
    } else {
        0
    })?;
    let start = if is_long { 0 } else { usize::from(first) };
    let length = digits.iter().try_fold(start, |sum, digit| {
        Some(sum.checked_mul(256)? + usize::from(*digit))
    })?;
    let (content, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some((tag, content))
}

fn time_ms((tag, text): (u8, &[u8])) -> Option<u64> {
    let text = str::from_utf8(text).ok()?;
    let century = match tag {
        UTC_TIME_TAG if text < "50" => "20",
        UTC_TIME_TAG => "19",
        _ => "",
    };
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{text}")).ok()?;
    let unix_ms = TimeZone::UTC.to_timestamp(time).ok()?.as_millisecond();
    Some(unix_ms.try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_a_time_are_read_and_a_cut_certificate_is_not() {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.not_before = rcgen::date_time_ymd(2031, 1, 1);
        parameters.not_after = rcgen::date_time_ymd(2051, 1, 1);
        let made = parameters
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap();
        let found = Validity::of(made.der()).unwrap();
        assert_eq!(
            [found.from_ms, found.until_ms],
            [1_924_992_000_000, 2_556_144_000_000]
        );
        assert!(!found.is_ending(found.until_ms - 31 * 86_400_000));
        assert!(found.is_ending(found.until_ms - 29 * 86_400_000));
        assert_eq!(Validity::of(&made.der()[..90]), None);
    }
}
