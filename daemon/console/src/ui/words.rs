//! Numbers and times as people read them.

use daemon_base::clock;
use maud::{Markup, html};
use proto_ledger::time::{parse_rfc3339, rfc3339};

/// `12,345`
pub fn count(number: u64) -> String {
    amount(&number.to_string())
}

/// The same for a decimal number that is text already.
pub fn amount(decimal: &str) -> String {
    let whole = decimal.bytes().take_while(u8::is_ascii_digit).count();
    let mut grouped = String::new();
    for (at, c) in decimal.char_indices() {
        if at > 0 && at < whole && (whole - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(c);
    }
    grouped
}

/// The most decimals that any of these amounts has.
pub fn decimals_of<'a>(amounts: impl IntoIterator<Item = &'a str>) -> usize {
    let fractions = amounts
        .into_iter()
        .filter_map(|amount| amount.split_once('.'));
    fractions.map(|(_, digits)| digits.len()).max().unwrap_or(0)
}

/// An amount that is filled up with zeros to so many decimals: `2.70`.
pub fn padded(decimal: &str, decimals: usize) -> String {
    let (whole, digits) = decimal.split_once('.').unwrap_or((decimal, ""));
    if decimals == 0 || !whole.ends_with(|last: char| last.is_ascii_digit()) {
        return amount(decimal);
    }
    format!("{}.{digits:0<decimals$}", amount(whole))
}

/// `1 server`, `2 servers`
pub fn counted(number: usize, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", count(number as u64))
}

pub fn or_dash(figure: Option<String>) -> String {
    figure.unwrap_or_else(|| "–".to_owned())
}

/// The last part of a project's path, by which its user knows it.
pub(crate) fn folder(path: &str) -> &str {
    path.rsplit(['/', '\\'])
        .find(|part| !part.is_empty())
        .unwrap_or(path)
}

/// `950`, `1.5k`, `20M`
pub fn compact(number: u64) -> String {
    match number {
        0..1_000 => number.to_string(),
        1_000..1_000_000 => scaled(number, 1_000, "k"),
        _ => scaled(number, 1_000_000, "M"),
    }
}

/// `0.4 ms`, `120 ms`, `2.5 s`
pub fn latency(us: u64) -> String {
    match us {
        0..1_000_000 => scaled(us, 1_000, " ms"),
        _ => scaled(us, 1_000_000, " s"),
    }
}

/// `3.2%`
pub fn percent(part: u64, whole: u64) -> String {
    scaled(part.saturating_mul(1_000) / whole.max(1), 10, "%")
}

/// With one decimal while that says something.
fn scaled(number: u64, unit: u64, suffix: &str) -> String {
    let tenths = number.saturating_mul(10).saturating_add(unit / 2) / unit;
    match (tenths / 10, tenths % 10) {
        (whole, 0) | (whole @ 100.., _) => format!("{whole}{suffix}"),
        (whole, tenth) => format!("{whole}.{tenth}{suffix}"),
    }
}

/// A length of time in its largest unit: `40 s`, `3 min`, `2 days`.
pub fn span(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", count(seconds / 86_400)),
    }
}

/// `3 min ago` or `in 2 days`, with the exact time as its title.
pub fn relative(unix_ms: u64) -> Markup {
    let (now_ms, exact) = (clock::now().unix_ms, rfc3339(unix_ms));
    let distance = now_ms.abs_diff(unix_ms);
    html! {
        time datetime=(exact) title=(exact) {
            @if distance < 1_000 { "now" }
            @else if unix_ms < now_ms { (span(distance)) " ago" }
            @else { "in " (span(distance)) }
        }
    }
}

/// The same for a time in RFC 3339.
pub fn relative_text(time: &str) -> Markup {
    parse_rfc3339(time).map_or_else(|_| html! { (super::text(time)) }, relative)
}

/// The time of day in UTC, which the script turns into the reader's.
pub fn time_of_day(unix_ms: u64) -> Markup {
    let exact = rfc3339(unix_ms);
    html! { time datetime=(exact) title=(exact) data-clock { (exact.get(11..19).unwrap_or_default()) " UTC" } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_amounts_of_a_column_get_the_same_decimals() {
        let column = ["9.86", "2.7", "0.705", "1200", "unlimited"];
        let shown = column.map(|amount| padded(amount, decimals_of(column)));
        assert_eq!(shown, ["9.860", "2.700", "0.705", "1,200.000", "unlimited"]);
    }
}
