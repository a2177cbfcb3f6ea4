//! `Retry-After` (RFC 9110 §10.2.3), and the receivers that are left alone because of it.

use crate::clock;
use dashmap::DashMap;
use proto::http1::{FieldName, Fields};
use std::time::{Duration, Instant};

/// Most receivers that are paused at once.
const PAUSED_MAX: usize = 4_096;

/// The pause that a reply asks for, in seconds or as a date. A date counts from the reply's own `Date`, since clocks differ.
pub fn retry_after(headers: &Fields) -> Option<Duration> {
    let text = headers.get(FieldName::RetryAfter)?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = |text| httpdate::parse_http_date(text).ok();
    let now = headers
        .named("date")
        .and_then(date)
        .unwrap_or_else(clock::system_time);
    Some(date(text)?.duration_since(now).unwrap_or_default())
}

/// When each receiver may be sent a request again.
#[derive(Default)]
pub struct Pauses(DashMap<String, Instant>);

impl Pauses {
    pub fn begin(&self, receiver: String, pause: Duration) {
        let now = clock::instant();
        if self.0.len() >= PAUSED_MAX {
            self.0.retain(|_, until| *until > now);
        }
        if self.0.len() < PAUSED_MAX {
            self.0.insert(receiver, now + pause);
        }
    }

    pub fn remaining(&self, receiver: &str) -> Option<Duration> {
        self.0
            .get(receiver)?
            .checked_duration_since(clock::instant())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_read_as_seconds_or_as_a_date() {
        for (text, seconds) in [
            ("30", Some(30)),
            ("Mon, 03 Mar 2025 12:00:20 GMT", Some(20)),
            ("Mon, 03 Mar 2025 11:00:00 GMT", Some(0)),
            ("-1", None),
            ("soon", None),
        ] {
            let mut headers = Fields::default();
            headers.insert_named("date", "Mon, 03 Mar 2025 12:00:00 GMT");
            headers.insert(FieldName::RetryAfter, text);
            assert_eq!(
                retry_after(&headers),
                seconds.map(Duration::from_secs),
                "{text}"
            );
        }
    }
}
