//! Time is always an argument: one reading of the clocks serves a whole request.

use jiff::fmt::temporal::DateTimePrinter;
use std::time::Duration;

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Now {
    /// Wall clock, milliseconds since 1970-01-01T00:00:00Z.
    pub unix_ms: u64,
    /// A clock that never jumps and continues during suspend (CLOCK_BOOTTIME), nanoseconds.
    pub boot_ns: u64,
}

/// Formats a wall-clock reading as RFC 3339 in UTC with milliseconds, e.g. `2026-07-28T09:30:00.125Z`.
pub fn rfc3339(unix_ms: u64) -> String {
    let mut text = Vec::new();
    write_rfc3339(unix_ms, &mut text);
    text.into_iter().map(char::from).collect()
}

/// Appends the same.
pub fn write_rfc3339(unix_ms: u64, out: &mut Vec<u8>) {
    const PRINTER: DateTimePrinter = DateTimePrinter::new().precision(Some(3));
    let at = jiff::Timestamp::from_millisecond(unix_ms.min(i64::MAX as u64) as i64);
    if at
        .and_then(|at| PRINTER.print_timestamp(&at, &mut *out))
        .is_err()
    {
        out.extend(unix_ms.to_string().bytes());
    }
}

/// Parses an RFC 3339 date and time into milliseconds since 1970; dates before 1970 become 0. A date alone is the start
/// of that day in UTC.
pub fn parse_rfc3339(text: &str) -> Result<u64, String> {
    let at = text
        .parse::<jiff::Timestamp>()
        .or_else(|error| format!("{text}T00:00:00Z").parse().map_err(|_| error))
        .map_err(|e| {
            format!(
                "not a date and time like 2027-01-31T00:00:00Z, nor a date like 2027-01-31: {e}"
            )
        })?;
    Ok(at.as_millisecond().max(0) as u64)
}

/// The suffix (`ms`, `s`, `m`, `h`, `d`) for a unit of time as people write it. `M` has none: it may be a month.
pub fn unit_suffix(word: &str) -> Option<&'static str> {
    Some(match &*word.to_ascii_lowercase() {
        "ms" | "msec" | "millisecond" | "milliseconds" => "ms",
        "s" | "sec" | "secs" | "second" | "seconds" => "s",
        "m" | "min" | "mins" | "minute" | "minutes" if word != "M" => "m",
        "h" | "hr" | "hrs" | "hour" | "hours" => "h",
        "d" | "day" | "days" => "d",
        _ => return None,
    })
}

/// Reads a duration such as `250ms`, `1h30m`, `1.5d` or `2 weeks`. jiff's own grammar has no
/// fractions of days, and no units in capitals.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut sum_ns = None;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let after = after.trim_start();
        let letters = after.find(|c: char| !c.is_alphabetic());
        let (unit, after) = after.split_at(letters.unwrap_or(after.len()));
        let unit_ns = match unit_suffix(unit).unwrap_or(unit) {
            "us" | "µs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            "d" => 86_400e9,
            "w" | "week" | "weeks" => 604_800e9,
            _ => return None,
        };
        *sum_ns.get_or_insert(0.0) += number.parse::<f64>().ok()? * unit_ns;
        rest = after.trim_start();
    }
    Duration::try_from_secs_f64(sum_ns? / 1e9).ok()
}

/// A span of time in its two largest units: `41 s`, `3 min 20 s`, `2 h 5 min`, `12 d 3 h`.
pub fn span(seconds: u64) -> String {
    let (d, h, min, s) = (
        seconds / 86_400,
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60,
    );
    match (d, h, min) {
        (0, 0, 0) => format!("{s} s"),
        (0, 0, _) => format!("{min} min {s} s"),
        (0, _, _) => format!("{h} h {min} min"),
        _ => format!("{d} d {h} h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_survives_formatting_and_parsing() {
        let at = 1_785_230_400_125;
        assert_eq!(rfc3339(at), "2026-07-28T09:20:00.125Z");
        assert_eq!(parse_rfc3339(&rfc3339(at)).unwrap(), at);
        assert!(parse_rfc3339("tomorrow").is_err());
    }

    #[test]
    fn a_date_alone_is_the_start_of_its_day_and_a_time_needs_its_zone() {
        let start = parse_rfc3339("2031-03-04").unwrap();
        assert_eq!(rfc3339(start), "2031-03-04T00:00:00.000Z");
        for text in ["2031-03-04 10:00", "03/04/2031", "04.03.2031", "2031-02-30"] {
            assert!(parse_rfc3339(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_may_have_fractions_words_and_several_units() {
        for (text, us) in [
            ("250µs", 250),
            ("100ms", 100_000),
            ("1 Minute", 60_000_000),
            ("1h30m", 5_400_000_000),
            ("1.5d", 129_600_000_000),
            ("520 weeks", 520 * 604_800_000_000),
        ] {
            assert_eq!(duration(text), Some(Duration::from_micros(us)), "{text}");
        }
        for text in ["", "5", "h", "1M", "-1s", "1h30", "1.2.3s", "1e99s"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn spans_are_shown_in_two_units() {
        for (seconds, text) in [
            (0, "0 s"),
            (59, "59 s"),
            (200, "3 min 20 s"),
            (7_500, "2 h 5 min"),
            (1_047_600, "12 d 3 h"),
        ] {
            assert_eq!(span(seconds), text);
        }
    }
}
