//! Tells a value that a generator has made from words, names and numbers.
//!
//! Words and the names of a program consist of few of the possible pairs of characters. A random
//! text has all of them, so the share of unusual pairs separates the two even in a short value.

/// The letters that commonly follow each letter in English words and in the names of programs.
/// These are 44 % of all pairs of letters.
#[rustfmt::skip]
const FOLLOWERS: [&str; 26] = [
    "bcdfgiklmnprstuvwxy", "aeijlorsuy", "acehikloprstuy", "adegilmorsuy",
    "abcdefghijlmnopqrstuvwxy", "aefilortu", "aehilnorsu", "aeiortu", "abcdefglmnoprstvxz", "eos",
    "eins", "adefgilostuy", "abceilmopsu", "acdefgiklnoprstuvwy", "abcdefgiklmnoprstuvwx",
    "aehiloprstuy", "u", "abcdefgiklmnoprstuvwy", "acehiklopstuwy", "acdehiloprstuwy",
    "abcdefgilmnoprst", "aeio", "aehinors", "aceipt", "enopst", "e",
];

/// [`FOLLOWERS`] with a bit for each letter.
const FOLLOWER_BITS: [u32; 26] = {
    let mut all = [0; 26];
    let mut letter = 0;
    while letter < all.len() {
        let mut rest = FOLLOWERS[letter].as_bytes();
        while let [follower, others @ ..] = rest {
            all[letter] |= 1 << (*follower - b'a');
            rest = others;
        }
        letter += 1;
    }
    all
};

/// Only so many bytes of a value are judged, which keeps a search linear.
pub(super) const JUDGED_BYTES: usize = 128;

/// Whether a value is a random string, a hash or a UUID. A value with a space is none of these.
pub fn looks_generated(value: &[u8]) -> bool {
    let value = &value[..value.len().min(JUDGED_BYTES)];
    if !value.iter().all(u8::is_ascii_graphic) {
        return false;
    }
    if is_hexadecimal(value) {
        return true;
    }
    let mut counted = 0;
    let mut unusual = 0;
    for at in 1..value.len() {
        if let Some(is_unusual) = judge_pair(&value[at - 1..]) {
            counted += 1;
            unusual += usize::from(is_unusual);
        }
    }
    unusual >= 5 && unusual * 3 >= counted
}

/// Whether a value is letters in one case, with at most a capital at its beginning, that no
/// generator has chosen.
pub(super) fn is_plain_word(value: &[u8]) -> bool {
    let Ok(word) = str::from_utf8(value) else {
        return false;
    };
    let is_one_case =
        word.chars().skip(1).all(char::is_lowercase) || word.chars().all(char::is_uppercase);
    is_one_case && word.chars().all(char::is_alphabetic) && !looks_generated(value)
}

fn is_hexadecimal(value: &[u8]) -> bool {
    let digits = value.iter().filter(|byte| byte.is_ascii_hexdigit()).count();
    let hyphens = value.iter().filter(|byte| **byte == b'-').count();
    digits >= 16
        && digits + hyphens == value.len()
        && value.iter().any(u8::is_ascii_digit)
        && value.iter().any(u8::is_ascii_alphabetic)
}

/// Whether the first two bytes are an unusual pair. `None`: they say nothing, as digits and the
/// separators of words do.
fn judge_pair(text: &[u8]) -> Option<bool> {
    let [first, second, rest @ ..] = text else {
        return None;
    };
    let is_separator = |byte: &u8| b"_-./:".contains(byte);
    if is_separator(first) || is_separator(second) || first == second {
        return None;
    }
    if first.is_ascii_digit() && second.is_ascii_digit() {
        return None;
    }
    if first.is_ascii_lowercase() && second.is_ascii_uppercase() {
        // In camel case a word begins here.
        let begins_word = matches!(rest, [third @ b'a'..=b'z', fourth @ b'a'..=b'z', ..]
            if is_common(*second, *third) && is_common(*third, *fourth));
        return Some(!begins_word);
    }
    Some(!is_common(*first, *second))
}

fn is_common(first: u8, second: u8) -> bool {
    let place = |letter: u8| letter.to_ascii_lowercase().wrapping_sub(b'a');
    let followers = FOLLOWER_BITS.get(usize::from(place(first)));
    place(second) < 26 && followers.is_some_and(|bits| bits >> place(second) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto_ledger::rng;

    #[test]
    fn words_names_and_numbers_are_not_generated() {
        for value in [
            "your-api-key-here",
            "getAccessTokenSilently",
            "self.config.refresh_token",
            "TOKEN_ENDPOINT_AUTH_METHOD",
            "2026-03-01T10:30:00Z",
            "1700000000004000",
            "xxxxxxxxxxxxxxxxxxxx",
            "large-2024-08-06",
            "eu-central-1",
            "correct horse battery staple",
        ] {
            assert!(!looks_generated(value.as_bytes()), "{value}");
        }
    }

    #[test]
    fn few_random_strings_pass_for_words() {
        let letters = "abcdefghijklmnopqrstuvwxyz";
        let base62 = format!("{letters}{}0123456789", letters.to_uppercase());
        let mut state = 1;
        for (alphabet, length, missed_max) in [
            (&base62[..], 16, 10),
            (&base62[..], 24, 0),
            ("0123456789abcdef", 32, 0),
            (&base62[26..], 20, 20),
            (letters, 32, 100),
        ] {
            let mut missed = 0;
            for _ in 0..5_000 {
                let mut pick = || rng::next(&mut state) as usize % alphabet.len();
                let value: Vec<u8> = (0..length).map(|_| alphabet.as_bytes()[pick()]).collect();
                missed += usize::from(!looks_generated(&value));
            }
            assert!(missed <= missed_max, "{alphabet}, {length}: {missed}");
        }
    }
}
