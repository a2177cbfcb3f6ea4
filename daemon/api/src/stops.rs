//! What a request for a stop must have.

use proto::admin::{FieldError, stop::PutStop};

const REASON_BYTES_MAX: usize = 500;
const FOR_MS_MAX: u64 = 366 * 86_400_000;

/// Checks the reason and the duration of a stop, and returns the reason as it is stored.
pub fn check_stop(request: &PutStop) -> Result<String, FieldError> {
    // Agents and viewers read the reason.
    let reason = proto::grant::without_tokens(request.reason.trim());
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX || reason.contains(char::is_control) {
        let why = format!("a stop needs a reason: one line of at most {REASON_BYTES_MAX} bytes");
        return Err(FieldError::new("reason", why));
    }
    if (request.for_ms).is_some_and(|ms| !(1_000..=FOR_MS_MAX).contains(&ms)) {
        let why = "a stop that ends by itself lasts from 1 second to 366 days";
        return Err(FieldError::new("for_ms", why));
    }
    Ok(reason)
}
