//! The names of servers, policies and grants.

/// Longest name of a server, policy or grant.
pub const NAME_MAX: usize = 64;

/// Whether this may name a server, policy or grant.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'))
        && !matches!(name, "." | "..")
}
