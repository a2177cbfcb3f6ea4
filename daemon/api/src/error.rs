//! Why a call of the admin API failed.

use http::StatusCode;

/// The status of the reply, and a sentence for the operator.
pub type AdminError = (StatusCode, String);

pub fn bad(why: impl Into<String>) -> AdminError {
    (StatusCode::BAD_REQUEST, why.into())
}

pub fn conflict(why: impl Into<String>) -> AdminError {
    (StatusCode::CONFLICT, why.into())
}
