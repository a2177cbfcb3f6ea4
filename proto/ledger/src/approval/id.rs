//! The names of approvals.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// Crockford's digits: none can be mistaken for another.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const ID_DIGITS: u32 = 6;

/// Names an approval for people, as in `apr_7k2m4q`. It is no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ApprovalId(pub u32);

impl ApprovalId {
    pub fn new(random: u32) -> Self {
        Self(random % (1 << (5 * ID_DIGITS)))
    }
}

impl fmt::Display for ApprovalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |place: u32| char::from(DIGITS[(self.0 >> (5 * place)) as usize % 32]);
        let digits: String = (0..ID_DIGITS).rev().map(digit).collect();
        write!(f, "apr_{digits}")
    }
}

impl FromStr for ApprovalId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let digits = text.strip_prefix("apr_").unwrap_or(&text);
        let value = |sum: u32, digit: u8| {
            Some(sum << 5 | DIGITS.iter().position(|known| *known == digit)? as u32)
        };
        let id = digits.bytes().try_fold(0, value);
        id.filter(|_| digits.len() == ID_DIGITS as usize)
            .map(Self)
            .ok_or("an approval's id looks like apr_7k2m4q")
    }
}
