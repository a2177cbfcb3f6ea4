//! Tells whether a mask lists a name under `fields`. Each key, heading and word before a colon is
//! asked about, so most are ruled out by their last two letters, before they are folded.

use crate::{mask::rule::Mask, names::fold};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) struct ListedFields<'m> {
    masks: &'m [Arc<Mask>],
    /// The union of [`ending`] over all fields.
    endings: u128,
}

impl<'m> ListedFields<'m> {
    pub(super) fn of(masks: &'m [Arc<Mask>]) -> Self {
        let fields = masks.iter().flat_map(|mask| &mask.fields);
        let endings = fields.fold(0, |all, field| all | ending(field.as_str().as_bytes()));
        Self { masks, endings }
    }

    /// The folded name, if a mask lists it. A heading may be bold, and have spaces where a key has
    /// `_`.
    pub(super) fn find(self, name: &[u8]) -> Option<String> {
        let name = name
            .strip_suffix(b"**")
            .map_or(name, |name| name.strip_prefix(b"**").unwrap_or(name));
        if name.is_empty() || self.endings & ending(name) == 0 {
            return None;
        }
        let key = fold(name);
        let key = String::from_utf8_lossy(&key);
        let is_listed = |key: &str| self.masks.iter().any(|mask| mask.has_field(key));
        if is_listed(&key) {
            return Some(key.into_owned());
        }
        key.contains(' ')
            .then(|| key.replace(' ', ""))
            .filter(|key| is_listed(key))
    }
}

/// One bit for the last two letters of a name or a glob. All bits are set if those letters are not
/// known, as behind a star, or outside ASCII, where folding may change them.
fn ending(name: &[u8]) -> u128 {
    let is_letter = |byte: &&u8| !matches!(byte, b'_' | b'-' | b' ');
    let mut letters = name.iter().rev().filter(is_letter);
    let mut next = || letters.next().filter(|byte| byte.is_ascii_alphanumeric());
    match (next(), next()) {
        (Some(last), Some(before)) => {
            let [last, before] = [last, before].map(|byte| u32::from(byte.to_ascii_lowercase()));
            1 << ((before * 29 + last) % u128::BITS)
        }
        _ => u128::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_name_that_a_field_matches_is_ruled_out(
            field in "[ks1 _*K]{1,4}",
            names in prop::collection::vec("[kKsSſK1 _.-]{1,4}", 64),
        ) {
            let field = Mask::field(&field);
            for name in names {
                let key = String::from_utf8(fold(name.as_bytes()).to_vec()).unwrap();
                if field.matches(&key) || field.matches(&key.replace(' ', "")) {
                    let shared = ending(field.as_str().as_bytes()) & ending(name.as_bytes());
                    prop_assert_ne!(shared, 0, "{}", name);
                }
            }
        }
    }
}
