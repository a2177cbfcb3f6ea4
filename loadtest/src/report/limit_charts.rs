//! The charts of a test of a limit.

use super::{
    chart::{Axis, Chart, Group, LINES_MAX, Line},
    charts::values,
    scale::{Scale, Unit},
};
use crate::{
    format,
    result::{LimitKey, LimitWindow, Limits, Verdict},
};
use std::cmp::Reverse;

/// Most windows that are drawn; the tables have more.
const GROUPS_MAX: usize = 24;

/// The calls that count under the limit at each moment, for the keys that have admitted most.
pub fn over_time(limits: &Limits) -> Option<Chart> {
    let mut keys: Vec<_> = limits.keys.iter().collect();
    keys.sort_by_key(|key| Reverse(key.windows.iter().map(|window| window.admitted).max()));
    let windows = &keys.first()?.windows;
    let first_ms = windows.first()?.starts_ms;
    let seconds = |ms: u64| ms.saturating_sub(first_ms) as f64 / 1e3;
    let line = |key: &&LimitKey| {
        let mut points = Vec::new();
        for window in key
            .windows
            .iter()
            .filter(|window| !window.admitted_over_time.is_empty())
        {
            let mut level = 0.0;
            points.push((seconds(window.starts_ms), level));
            for (after_ms, count) in &window.admitted_over_time {
                let at = seconds(window.starts_ms.saturating_add(*after_ms));
                points.extend([(at, level), (at, *count as f64)]);
                level = *count as f64;
            }
            points.push((seconds(window.ends_ms), level));
        }
        Line {
            name: key.key.clone(),
            points,
            faint: false,
        }
    };
    let lines: Vec<_> = keys.iter().take(LINES_MAX).map(line).collect();
    let highest = values(&lines).reduce(f64::max)?;
    let max = format::count(limits.max);
    let mut caption = if limits.rolling {
        format!(
            "The calls that were admitted in the last {}.",
            format::length(limits.window_ms)
        )
    } else {
        "The calls that were admitted since the window began.".to_owned()
    };
    if keys.len() > lines.len() {
        caption += &format!(
            " Of {} keys, those that admitted most.",
            format::count(keys.len() as u64)
        );
    }
    let border = |window: &LimitWindow| {
        (
            seconds(window.starts_ms),
            format::time_of_day(window.starts_ms),
        )
    };
    Some(Chart {
        title: format!("Admitted calls over time against {max}"),
        caption,
        x: Axis::new(
            "Seconds",
            Scale::Linear {
                max: seconds(windows.last()?.ends_ms),
            },
            Unit::Seconds,
        ),
        y: Axis::new(
            "Calls admitted",
            Scale::from_zero(highest.max(limits.max as f64) * 1.12),
            Unit::Count,
        ),
        lines,
        borders: windows.iter().take(GROUPS_MAX).map(border).collect(),
        level: Some((limits.max as f64, format!("max {max}"))),
        ..Chart::default()
    })
}

/// A verdict as a word and as a sign.
pub fn verdict(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Exact => ("exact", "✓"),
        Verdict::Short => ("short", "▼"),
        Verdict::Over => ("over", "▲"),
        Verdict::Inconclusive => ("inconclusive", "?"),
    }
}

/// Windows with their keys, those that are wrong first, then in order of time.
pub fn windows(limits: &Limits) -> Vec<(&str, &LimitWindow)> {
    let mut all = Vec::new();
    for key in &limits.keys {
        all.extend(key.windows.iter().map(|window| (&*key.key, window)));
    }
    all.sort_by_key(|(_, window)| {
        let order = match window.verdict {
            Verdict::Over => 0,
            Verdict::Short => 1,
            Verdict::Exact | Verdict::Inconclusive => 2,
        };
        (order, window.starts_ms)
    });
    all
}

/// Admissions in each window against the maximum.
pub fn admissions(limits: &Limits) -> Option<Chart> {
    let mut chosen = windows(limits);
    let all = chosen.len();
    if limits.rolling && all == 1 {
        return None;
    }
    chosen.truncate(GROUPS_MAX);
    chosen.sort_by_key(|(key, window)| (window.starts_ms, *key));
    type Read = fn(&LimitWindow) -> Option<u64>;
    let views: [(bool, &str, Read); 3] = [
        (true, "client's view", |w| Some(w.admitted)),
        (limits.upstream_record, "upstream's record", |w| {
            w.admitted_upstream
        }),
        (!limits.audit_logs.is_empty(), "audit logs", |w| {
            w.admitted_audit
        }),
    ];
    let views = views.into_iter().filter(|(compared, ..)| *compared);
    let lines = views.map(|(_, name, read)| {
        let points = chosen.iter().enumerate();
        let point = |(at, (_, window)): (usize, &(&str, &LimitWindow))| {
            Some((at as f64 + 0.5, read(window)? as f64))
        };
        Line {
            name: name.into(),
            points: points.filter_map(point).collect(),
            faint: false,
        }
    });
    let lines: Vec<Line> = lines.collect();
    let groups = chosen.iter().map(|(key, window)| {
        let at = format::time_of_day(window.starts_ms);
        let (word, sign) = verdict(window.verdict);
        Group {
            name: format!("{key}, window of {at}: {word}"),
            label: at,
            sign,
        }
    });
    let groups: Vec<Group> = groups.collect();
    let highest = values(&lines).reduce(f64::max)?;
    let mut caption =
        "✓ exact, ▼ short although more was requested, ▲ over, ? inconclusive.".to_owned();
    if all > groups.len() {
        caption += &format!(
            " {} of {} windows: those that are not exact first, then the earliest.",
            groups.len(),
            format::count(all as u64)
        );
    }
    let max = format::count(limits.max);
    Some(Chart {
        title: format!("Admissions in each window against {max}"),
        caption,
        x: Axis::new(
            "Window's start (UTC)",
            Scale::Linear {
                max: groups.len() as f64,
            },
            Unit::Count,
        ),
        // Room above for the signs.
        y: Axis::new(
            "Calls admitted",
            Scale::from_zero(highest.max(limits.max as f64) * 1.12),
            Unit::Count,
        ),
        lines,
        groups,
        level: Some((limits.max as f64, format!("max {max}"))),
        ..Chart::default()
    })
}
