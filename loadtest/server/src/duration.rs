//! Durations on a command line.

use std::time::Duration;

/// `250ms`, `10s`, `2m`, `1h`; a bare number is seconds.
///
/// # Errors
/// A sentence with examples.
pub fn duration(text: &str) -> Result<Duration, String> {
    proto_ledger::time::duration(text)
        .or_else(|| proto_ledger::time::duration(&format!("{}s", text.parse::<f64>().ok()?)))
        .ok_or_else(|| format!("`{text}` is no duration: write 250ms, 10s, 2m or 1h"))
}
