//! Bearer tokens of grants. Only their SHA-256 is stored.

use std::fmt;
use subtle::ConstantTimeEq;

/// Every token starts with this, so that secret scanners can find leaked ones.
pub const TOKEN_PREFIX: &str = "tg_";
/// Stands in the label of every grant that `tollgate import` has written.
pub const IMPORTED_FROM: &str = " (imported from ";
/// Random bytes in a token.
pub const TOKEN_BYTES: usize = 32;
/// Length of a whole token: the prefix and 43 characters of unpadded base64url.
pub const TOKEN_CHARS: usize = TOKEN_PREFIX.len() + 43;

/// The SHA-256 of a whole token, prefix included. Comparison takes constant time.
#[derive(Clone, Copy, Eq)]
pub struct TokenHash(pub [u8; 32]);

impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        // Eight bytes at a time: comparing single bytes takes eight times as long. All of them are compared, even if
        // the first ones differ.
        let (a, b) = (self.0.as_chunks::<8>().0, other.0.as_chunks::<8>().0);
        let word = |bytes: &[u8; 8]| u64::from_ne_bytes(*bytes);
        let differing = a
            .iter()
            .zip(b)
            .fold(0, |all, (a, b)| all | (word(a) ^ word(b)));
        differing.ct_eq(&0).into()
    }
}
impl std::hash::Hash for TokenHash {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}
impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash(sha256:{:02x}{:02x}…)", self.0[0], self.0[1])
    }
}
impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        self.0.iter().try_for_each(|b| write!(f, "{b:02x}"))
    }
}

impl TokenHash {
    /// Parses `sha256:` and 64 hexadecimal digits, as `Display` writes it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let want = "expected `sha256:` and 64 hexadecimal digits; `tollgate grant new` prints one";
        let hex = text.strip_prefix("sha256:").ok_or(want)?;
        if hex.len() != 64 || !hex.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(want.into());
        }
        let mut bytes = [0; 32];
        for (i, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).map_err(|_| want)?;
        }
        Ok(Self(bytes))
    }
}

/// Encodes 32 random bytes as a token.
pub fn encode_token(random: &[u8; TOKEN_BYTES]) -> String {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random))
}

/// Whether this text has the form of a token; whether any grant has this token is not checked.
pub fn is_token_shaped(text: &[u8]) -> bool {
    text.len() == TOKEN_CHARS
        && text.starts_with(TOKEN_PREFIX.as_bytes())
        && text[TOKEN_PREFIX.len()..]
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
}

/// The text without the tokens in it. Whoever wants a leaked token revoked may well type it in the place of its grant's id.
pub fn without_tokens(text: &str) -> String {
    let is_delimiter = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_');
    let words = text.split_inclusive(is_delimiter).flat_map(|part| {
        let word = part.trim_end_matches(is_delimiter);
        let is_of_jwt = word.starts_with("eyJ") && word.len() >= 16;
        let shown = if is_token_shaped(word.as_bytes()) || is_of_jwt {
            "(a token)"
        } else {
            word
        };
        [shown, &part[word.len()..]]
    });
    words.collect()
}

/// Whether commands can change a grant with this label, although it is in a file.
pub fn is_imported(label: Option<&str>) -> bool {
    label.is_some_and(|label| label.contains(IMPORTED_FROM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_tokens_are_taken_out_of_a_text() {
        let token = encode_token(&[7; TOKEN_BYTES]);
        assert_eq!(
            without_tokens(&format!("no “{token}”, tg_ops or {token}")),
            "no “(a token)”, tg_ops or (a token)"
        );
    }

    #[test]
    fn a_token_has_the_documented_shape() {
        let token = encode_token(&[0xfb; 32]);
        assert!(token.starts_with("tg_"));
        assert!(is_token_shaped(token.as_bytes()));
        assert!(!is_token_shaped(b"tg_short"));
    }

    #[test]
    fn a_hash_is_parsed_as_it_is_printed() {
        let hash = TokenHash([7; 32]);
        assert_eq!(TokenHash::parse(&hash.to_string()).unwrap(), hash);
        assert!(TokenHash::parse("sha256:zz").is_err());
        assert!(TokenHash::parse(&"a".repeat(64)).is_err());
    }
}
