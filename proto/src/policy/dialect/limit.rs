//! What the dialects share about limits: amounts, `N/window`, plain limits.

use super::Diagnostics;
use crate::{
    doc::{Any, Spanned, number_in, shortened},
    policy::ir::{Amount, Check, KEYS_MAX, Limit, Step},
};
use proto_ledger::{
    limit::{Kind, OnUnreachable, RefundOn, Scale, Scope, Window},
    time::unit_suffix,
};

/// A limit on the number of calls, with defaults for everything else.
pub(super) fn calls(counter: String, window: Window, max: u64, scope: Scope) -> Limit {
    Limit {
        counter,
        kind: Kind::Rate(window),
        scope,
        scale: Scale::Integer,
        max: Some(max),
        amount: Amount::Fixed(1),
        key: None,
        keys_max: KEYS_MAX,
        on_unreachable: OnUnreachable::Deny,
        refund_on: RefundOn::default(),
        refund_max: None,
        wait_ms: None,
        rolls_by_default: false,
    }
}

/// Applies the key `rolling`. Without it a short window rolls, because a caller could otherwise
/// spend twice `max` around its boundary. A longer one is an amount that starts over.
pub(super) fn roll(
    limit: Limit,
    rolling: Option<&Spanned<bool>>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<Limit> {
    let Kind::Rate(window) = limit.kind else {
        return Some(limit);
    };
    if !rolling.map_or(window.is_short(), |rolling| rolling.value) {
        return Some(limit);
    }
    let Some(window) = window.rolling() else {
        let why = "a month has no fixed length, so it cannot roll: write `window: 30d`";
        diagnostics.error(rolling?.at, pointer, why);
        return None;
    };
    Some(Limit {
        kind: Kind::Rate(window),
        rolls_by_default: rolling.is_none(),
        ..limit
    })
}

/// Keeps a limit fixed that would otherwise share its counter with one that says `rolling: true`.
pub(super) fn keep_apart(steps: &mut [Step], diagnostics: &mut Diagnostics) {
    let counter = |limit: &Limit| (limit.counter.clone(), limit.scope, limit.kind, limit.scale);
    let limits = steps.iter().filter_map(|step| step.what.limit());
    let taken: Vec<_> = limits
        .filter(|limit| !limit.rolls_by_default)
        .map(counter)
        .collect();
    for step in steps {
        if let Check::Limit(limit) = &mut step.what
            && let Some(fixed) = limit.as_fixed()
            && taken.contains(&counter(limit))
        {
            *limit = fixed;
            let note = "this limit has a fixed window, because another one with its `counter` rolls: give it another `counter`, or write `rolling: false`";
            diagnostics.note(step.place.at, step.place.pointer.as_str(), note);
        }
    }
}

/// Rejects a key without a value, which would otherwise be taken for an absent one.
pub(super) fn with_value<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// The counter's name for a rule that has none.
pub(super) fn rate_counter(window: Window) -> String {
    format!("_rate_{}", window.name())
}

/// The text of a number; reports an error for other values.
pub(super) fn number<'v>(
    value: &'v Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<&'v str> {
    let Any::Number(text) = &value.value else {
        let message = no_number(value)
            .unwrap_or_else(|| format!("expected a number, found {}", value.kind()));
        diagnostics.error(value.at, pointer, message);
        return None;
    };
    Some(text)
}

/// Why a text that begins like a number is none.
pub(super) fn no_number(value: &Any) -> Option<String> {
    let Any::String(text) = value else {
        return None;
    };
    if let Some(read) = number_in(text) {
        return read.err();
    }
    let words = text.trim_start_matches(|c: char| c.is_ascii_digit());
    (words.len() < text.len()).then(|| surplus(words, "the number"))
}

fn surplus(words: &str, what: &str) -> String {
    let words = shortened(words.trim());
    format!("`{words}` stands behind {what}: remove it, or put # before it")
}

/// A window as people write it: `minute`, `Minute`, `1m`, `1 minute`, `15 min`, `per day`, `daily`.
pub fn window(text: &str) -> Result<Window, String> {
    let text = text.trim();
    let text = text.strip_prefix("per ").unwrap_or(text);
    let behind = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let count = text.split_at(text.len() - behind.len()).0;
    let behind = behind.trim_start();
    let (word, words) = behind
        .split_once(char::is_whitespace)
        .unwrap_or((behind, ""));
    let one = ["", "1"].contains(&count);
    let window = match (unit_suffix(word), &*word.to_ascii_lowercase()) {
        (Some(suffix), _) if count.is_empty() => Window::parse(&format!("1{suffix}")),
        (Some(suffix), _) => Window::parse(&format!("{count}{suffix}")),
        (_, "hourly") if count.is_empty() => Window::parse("hour"),
        (_, "daily") if count.is_empty() => Window::parse("day"),
        (_, "week" | "weekly") if one => Ok(Window::Week),
        (_, "month" | "monthly") if one => Ok(Window::Month),
        (_, "") if !count.is_empty() => Err(format!(
            "`{count}` has no unit: write `{count}s` for seconds, or `minute`, `hour`, `day`"
        )),
        _ if !count.is_empty() && !words.is_empty() => Err(surplus(behind, "the number")),
        _ => Window::parse(text),
    }?;
    match words.is_empty() {
        true => Ok(window),
        false => Err(surplus(words, "the window")),
    }
}

/// An amount in units.
pub(super) fn units(
    value: &Spanned<Any>,
    scale: Scale,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<u64> {
    let text = number(value, pointer, diagnostics)?;
    scale
        .units(text)
        .map_err(|why| diagnostics.error(value.at, pointer, format!("`{text}`: {why}")))
        .ok()
}

/// Whether a number has a fraction, so that its limit counts in millionths.
pub(super) fn has_fraction(value: Option<&Spanned<Any>>) -> bool {
    let text = match value.map(|v| &v.value) {
        Some(Any::Number(text)) => text,
        _ => return false,
    };
    crate::policy::number::Decimal::read(text).is_ok_and(|n| !n.is_integer())
}

/// Whether a window is a minute, an hour or a day: the only ones of Intercept.
pub(super) fn is_common(window: Window) -> bool {
    ["minute", "hour", "day"].contains(&window.name().as_str())
}

/// `30/hour`, `30/min`, `30 per day`: a count and a window of a minute, an hour or a day.
pub(super) fn per_window(text: &str) -> Result<(u64, Window), String> {
    let shown = shortened(text);
    let wrong = || format!("`{shown}` is not a rate: write N/minute, N/hour or N/day");
    let parts = text.split_once('/').or_else(|| text.split_once(" per "));
    let (count, per) = parts.ok_or_else(wrong)?;
    let count = number_in(count).ok_or_else(wrong)??;
    let window = window(per).ok().filter(|window| is_common(*window));
    let plain = count.bytes().all(|b| b.is_ascii_digit()) && !count.starts_with('0');
    let window = window.filter(|_| plain).ok_or_else(wrong)?;
    let max = Scale::Integer
        .units(&count)
        .map_err(|why| format!("`{shown}`: {why}"))?;
    Ok((max, window))
}
