//! The OpenAPI 3.1 document of the admin API.

/// A tidy test writes the file from the table of routes. The code that does so is many times as large as its result.
pub const DOCUMENT: &str = include_str!("../../../../config/openapi.json");

pub fn openapi() -> serde_json::Value {
    serde_json::from_str(DOCUMENT).expect("invariant: a test has written this JSON")
}
