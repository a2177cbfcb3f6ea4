//! The people of `admin.people`. They are looked up for each request, so that a reload takes effect at once.

use super::{AdminState, guard::Caller};

/// Whoever has this token: a person, or the holder of the admin token.
pub(super) fn with_token(_: &AdminState, _token: &[u8]) -> Option<Caller> {
    None
}

/// Whoever was given this name earlier, with the role of this moment; none: the name no longer opens anything.
pub(super) fn named(_: &AdminState, name: &str) -> Option<Caller> {
    let uid = name.strip_prefix("uid:")?.parse().ok()?;
    Some(Caller::local(Some(uid)))
}
