//! Times as people write them.

use crate::clock;
use jiff::{
    Timestamp,
    civil::{DateTime, Time},
    tz::TimeZone,
};
use proto_ledger::time::{duration, rfc3339};

/// This machine's zone, by `TZ` or the system's setting. Without either, it is UTC.
pub fn zone() -> TimeZone {
    TimeZone::try_system().unwrap_or(TimeZone::UTC)
}

/// A text that means in UTC what this one means in `zone`. A span such as `1h` stays, so that it
/// moves on with the clock, and so does a mistake.
pub fn in_utc(text: &str, zone: &TimeZone) -> String {
    let now = clock::timestamp();
    let [local, utc] = [zone, &TimeZone::UTC].map(|zone| moment(text.trim(), now, zone));
    match local {
        Some(at) if local != utc => rfc3339(at.max(0) as u64),
        _ => text.to_owned(),
    }
}

/// Milliseconds since 1970.
pub fn parse(text: &str, zone: &TimeZone) -> Result<u64, String> {
    let at = moment(text.trim(), clock::timestamp(), zone).ok_or(
        "write how long ago (90s, 15m, 1h, 7d, 2w), now, today, yesterday, a time of today (09:30), a date (2031-03-01), \
         both (\"2031-03-01 09:30\"), or RFC 3339 (2031-03-01T09:30:00Z)",
    )?;
    Ok(at.max(0) as u64)
}

fn moment(text: &str, now: Timestamp, zone: &TimeZone) -> Option<i64> {
    if let Some(ago) = duration(text.trim_start_matches('-').trim_end_matches("ago")) {
        let ago_ms = i64::try_from(ago.as_millis()).unwrap_or(i64::MAX);
        return Some(now.as_millisecond().saturating_sub(ago_ms));
    }
    if let Ok(at) = text.parse::<Timestamp>() {
        return Some(at.as_millisecond());
    }
    // The dashboard's rows have times such as `09:30:00 UTC` and `Mar 1 09:30:00`.
    let utc = TimeZone::UTC;
    let (text, zone) = match text.rsplit_once(' ') {
        Some((time, "UTC")) => (time, &utc),
        _ => (text, zone),
    };
    let today = zone.to_datetime(now).date();
    let in_year = |year| DateTime::strptime("%Y %b %d %H:%M:%S", format!("{year} {text}")).ok();
    let mut recent = [today.year(), today.year() - 1]
        .into_iter()
        .filter_map(in_year);
    if let Some(local) = recent.find(|local| local.date() <= today) {
        return Some(zone.to_timestamp(local).ok()?.as_millisecond());
    }
    let (day, time) = text.split_once(' ').unwrap_or((text, "00:00"));
    let time_of_day = |text: &str| {
        let (hour, rest) = text.trim().split_once(':')?;
        format!("{hour:0>2}:{rest}").parse::<Time>().ok()
    };
    let local = match &*day.to_ascii_lowercase() {
        "now" if day == text => return Some(now.as_millisecond()),
        "today" => today.to_datetime(time_of_day(time)?),
        "yesterday" => today.yesterday().ok()?.to_datetime(time_of_day(time)?),
        _ => match text.parse::<DateTime>() {
            Ok(local) => local,
            Err(_) => today.to_datetime(time_of_day(text).filter(|_| !text.contains(['-', '+']))?),
        },
    };
    Some(zone.to_timestamp(local).ok()?.as_millisecond())
}
