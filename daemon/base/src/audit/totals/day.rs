//! Days of UTC, and the periods that people ask about.

use jiff::{SignedDuration, Timestamp, ToSpan as _, civil::Date, tz::TimeZone};
use proto::admin::usage::GetTotals;
use serde::{Deserialize, Serialize};
use std::{fmt, ops::RangeInclusive};

const DAY_MS: u64 = 86_400_000;

/// Counted from 1 January 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(pub u32);

impl Day {
    /// Most days of one period, and how many are kept.
    pub const KEPT: u32 = 400;

    #[inline]
    pub fn of(unix_ms: u64) -> Self {
        Self((unix_ms / DAY_MS) as u32)
    }

    pub fn before(self, days: u32) -> Self {
        Self(self.0.saturating_sub(days))
    }

    fn date(self) -> Date {
        let start = Timestamp::from_duration(SignedDuration::from_hours(i64::from(self.0) * 24));
        TimeZone::UTC
            .to_datetime(start.unwrap_or(Timestamp::MAX))
            .date()
    }

    fn of_date(date: Date) -> Option<Self> {
        let hours = date.duration_since(Self(0).date()).as_hours();
        u32::try_from(hours / 24).ok().map(Self)
    }

    pub(super) fn parse(date: &str) -> Option<Self> {
        Self::of_date(
            date.parse()
                .ok()
                .filter(|_| date.len() == "2031-03-01".len())?,
        )
    }

    fn read(text: &str, today: Self) -> Result<Self, String> {
        let last_days = text
            .strip_suffix('d')
            .and_then(|days| days.parse::<u32>().ok());
        let day = match text {
            "today" => Some(today),
            "yesterday" => Some(today.before(1)),
            _ => Self::parse(text)
                .or(last_days.and_then(|days| Some(today.before(days.checked_sub(1)?)))),
        };
        day.ok_or_else(|| "a day is a date such as 2031-03-01, `today`, `yesterday`, or `7d` for the last seven days".into())
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.date().fmt(f)
    }
}

fn month(text: &str, today: Day) -> Option<(Day, Day)> {
    let date = match text {
        "this" => today.date(),
        "last" => today.date().checked_sub(1.month()).ok()?,
        _ => Day::parse(&format!("{text}-01"))?.date(),
    };
    Day::of_date(date.first_of_month()).zip(Day::of_date(date.last_of_month()))
}

/// The days that a request is about. Errors: a sentence for whoever has asked.
pub fn period(request: &GetTotals, today: Day) -> Result<RangeInclusive<Day>, String> {
    let [named, from, to] = [&request.month, &request.from, &request.to]
        .map(|text| text.as_deref().map(str::trim).filter(|own| !own.is_empty()));
    let (first, last) = match (named, from, to) {
        (named, None, None) => month(named.unwrap_or("this"), today)
            .ok_or("a month is `this`, `last`, or one such as 2031-03")?,
        (Some(_), ..) => return Err("give a month or days, not both".into()),
        (None, None, Some(_)) => return Err("a last day needs a first one".into()),
        (None, Some(from), to) => (
            Day::read(from, today)?,
            Day::read(to.unwrap_or("today"), today)?,
        ),
    };
    let oldest = today.before(Day::KEPT - 1);
    if first < oldest {
        return Err(format!(
            "totals are kept for {} days: begin on {oldest} or later",
            Day::KEPT
        ));
    }
    if first > last.min(today) {
        return Err(format!(
            "the period begins on {first}, which is after its end or after today"
        ));
    }
    Ok(first..=last.min(today))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(month: &str, from: &str, to: &str) -> Result<String, String> {
        let [month, from, to] = [month, from, to].map(|text| Some(text.to_owned()));
        let request = GetTotals {
            month,
            from,
            to,
            ..GetTotals::default()
        };
        let days = period(&request, Day::parse("2032-03-31").unwrap())?;
        Ok(format!("{} {}", days.start(), days.end()))
    }

    #[test]
    fn a_period_includes_both_ends_and_no_day_after_today() {
        for ([month, from, to], expected) in [
            (["", "", ""], "2032-03-01 2032-03-31"),
            (["last", "", ""], "2032-02-01 2032-02-29"),
            (["2031-12", "", ""], "2031-12-01 2031-12-31"),
            (["", "7d", ""], "2032-03-25 2032-03-31"),
            (["", "yesterday", "yesterday"], "2032-03-30 2032-03-30"),
            (["", "400d", "2040-01-01"], "2031-02-26 2032-03-31"),
        ] {
            assert_eq!(days(month, from, to).unwrap(), expected);
        }
    }

    #[test]
    fn a_period_that_cannot_be_answered_is_an_error() {
        for [month, from, to] in [
            ["2032-13", "", ""],
            ["2032-04", "", ""],
            ["last", "7d", ""],
            ["", "0d", ""],
            ["", "401d", ""],
            ["", "", "today"],
            ["", "today", "yesterday"],
            ["", "2032-03-01T10:00", ""],
        ] {
            assert!(days(month, from, to).is_err(), "{month} {from} {to}");
        }
    }
}
