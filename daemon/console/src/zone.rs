//! The time zone in which the script shows times. Filters read typed times in the same zone.

use daemon_base::audit::read::when;
use http::{HeaderMap, header};
use jiff::tz::{Offset, TimeZone};

/// The cookie that the script sets, with a value such as `America/New_York:-300`.
const COOKIE: &str = "tollgate-zone=";
const NAME_BYTES_MAX: usize = 64;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ReaderZone {
    pub name: String,
    /// The zone's present offset, for a machine that lacks its rules.
    offset: Offset,
}

impl ReaderZone {
    /// Without the script, pages show UTC.
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let lines = headers.get_all(header::COOKIE).iter();
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let zone = cookies.find_map(|cookie| Self::read(str::from_utf8(cookie).ok()?));
        zone.unwrap_or_else(|| Self {
            name: "UTC".to_owned(),
            offset: Offset::UTC,
        })
    }

    fn read(cookie: &str) -> Option<Self> {
        let (name, minutes) = cookie.trim().strip_prefix(COOKIE)?.rsplit_once(':')?;
        // Pages show the name, so it may have only the characters of zones' names.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/_+-".contains(&byte);
        let is_name = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(is_plain);
        let offset = Offset::from_seconds(i32::from(minutes.parse::<i16>().ok()?) * 60).ok()?;
        is_name.then(|| Self {
            name: name.to_owned(),
            offset,
        })
    }

    /// A typed time as the admin API takes it, which reads times in UTC.
    pub(super) fn for_api(&self, typed: &str) -> String {
        let zone = TimeZone::get(&self.name).unwrap_or(TimeZone::fixed(self.offset));
        when::in_utc(typed, &zone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(value: &str) -> Option<ReaderZone> {
        ReaderZone::read(&format!(" {COOKIE}{value}"))
    }

    #[test]
    fn an_unknown_zone_has_its_offset_and_a_span_stays_a_span() {
        let zone = zone("Nowhere/Town:-300").unwrap();
        assert_eq!(zone.for_api("2031-03-01 09:30"), "2031-03-01T14:30:00.000Z");
        for kept in ["1h", "2031-03-01T09:30:00Z", "09:30:00 UTC", "soon"] {
            assert_eq!(zone.for_api(kept), kept);
        }
    }

    #[test]
    fn a_cookie_names_no_other_file() {
        for value in ["/a/b:0", "a/../../b:0", ":0", "UTC", "UTC:32000"] {
            assert_eq!(zone(value), None, "{value}");
        }
    }
}
