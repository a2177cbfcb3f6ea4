//! Generates values that masks must find, from the descriptions of their formats.

use super::draft::Draft;
use crate::chance::Chance;
use proto::mask::TokenFormat;
use regex_syntax::{
    ParserBuilder,
    hir::{Class, Hir, HirKind},
};

/// What the gateway gave the server. None looks like a secret, and most are written with escapes.
pub const CREDENTIALS: [&str; 7] = [
    "correct horse battery",
    "one/two/three",
    "quote\"and\\backslash",
    "grüße-aus-😀",
    "first line\nsecond line",
    r#"{"type":"account","key":"plain words"}"#,
    "pin77",
];

/// A random token of this format.
pub fn token(format: &TokenFormat, chance: &mut Chance) -> String {
    matching(format.pattern, chance)
}

/// Whether a full stop behind a token could be its last character.
pub fn may_end_in_full_stop(format: &TokenFormat) -> bool {
    let last_class = format
        .pattern
        .rsplit_once('[')
        .and_then(|(_, rest)| rest.split_once(']'));
    last_class.is_some_and(|(class, _)| class.contains('.'))
}

/// A value of any other kind, with the label of its placeholder.
pub fn other(chance: &mut Chance) -> (String, &'static str) {
    match chance.between(0, 7) {
        0 => (spaced(&card(chance), chance), "card"),
        1 => (spaced(&iban(chance), chance), "iban"),
        2 => (
            matching("[1-5][0-9]{2}-[1-9][0-9]-[1-9][0-9]{3}", chance),
            "ssn",
        ),
        3 => {
            let pattern =
                r"[a-z]{2,8}(ü|\.|\+|_)[a-z0-9]{1,8}@([a-z]{1,8}\.){1,2}(com|org|example)";
            (matching(pattern, chance), "email")
        }
        4 => (
            matching(r"(10|192|203)(\.(1[0-9]{2}|[1-9][0-9]?)){3}", chance),
            "ip",
        ),
        5 => {
            let pattern = "2001:db8(:[0-9a-f]{1,4}){6}|(2001:db8|fe80):(:[0-9a-f]{1,4}){1,4}";
            (matching(pattern, chance), "ip")
        }
        6 => (chance.pick(&CREDENTIALS).into(), "secret"),
        _ => {
            let body = matching("([0-9A-Za-z+/]{64}\n){1,3}", chance);
            let label = "PRIVATE KEY";
            (
                format!("-----BEGIN {label}-----\n{body}-----END {label}-----"),
                "secret",
            )
        }
    }
}

/// A secret that only its surroundings reveal, between the text before it and the text behind it.
pub fn in_context(chance: &mut Chance) -> (&'static str, String, &'static str) {
    let (before, after) = chance.pick(&[
        ("postgres://app:", "@db/orders"),
        ("Server=db;Password=", ";Encrypt=true"),
        ("DB_PASSWORD=", " "),
        ("Authorization: Bearer ", " "),
    ]);
    (before, matching("[a-w]{4}[0-9][a-w]{4,12}", chance), after)
}

/// A secret in one of the forms in which servers return files and pages, on lines of its own.
pub fn as_returned(chance: &mut Chance) -> Draft {
    let generated = matching("([A-Z][0-9][a-z]){8,12}", chance);
    let token = matching("[0-9A-Za-z]{36}", chance);
    let key_lines = matching("([0-9A-Za-z+/]{64}\n){3,5}", chance);
    // What stands shortly before the end of a key may be more of it.
    let distance = "- ".repeat(100);
    let (before, secret, after) = match chance.between(0, 6) {
        0 => (
            "",
            format!(
                "ghp{}{token}",
                chance.pick(&["\\_", "&#95;", "%5F", "\\x5f"])
            ),
            "",
        ),
        1 => (
            &*distance,
            format!("{key_lines}-----END {}-----", "RSA PRIVATE KEY"),
            "",
        ),
        2 => (
            "ana:",
            matching(r"\$2b\$12\$[./0-9A-Za-z]{53}", chance),
            ":19000",
        ),
        _ => {
            let (before, after) = chance.pick(&[
                ("JWT_SECRET=", ""),
                ("+export SESSION\\_SECRET=", ""),
                ("  12\tapi_key: ", " # rotated monthly"),
                ("-client_secret = ", ""),
                ("spring.datasource.password=", ""),
                ("x-api-key: ", ""),
                ("deploy --access-token ", " --yes"),
                ("const apiKey = '", "';"),
                ("<password>", "</password>"),
                ("db: POSTGRES_PASSWORD: ", " POSTGRES_DB: orders"),
            ]);
            (before, generated, after)
        }
    };
    Draft::planted(&secret, "secret").between(&format!("\n{before}"), &format!("{after}\n"))
}

pub fn card(chance: &mut Chance) -> String {
    let start = matching(
        "4[0-9]{14}|5[1-5][0-9]{13}|3[47][0-9]{12}|6011[0-9]{11}",
        chance,
    );
    let weigh = |(place, digit): (usize, u8)| match (u32::from(digit - b'0'), place % 2) {
        (digit, 0) => [0, 2, 4, 6, 8, 1, 3, 5, 7, 9][digit as usize],
        (digit, _) => digit,
    };
    let sum: u32 = start.bytes().rev().enumerate().map(weigh).sum();
    format!("{start}{}", (10 - sum % 10) % 10)
}

fn iban(chance: &mut Chance) -> String {
    let written = matching(
        "DE[0-9]{18}|GB[A-Z]{4}[0-9]{14}|FR[0-9]{23}|NO[0-9]{11}",
        chance,
    );
    let (country, account) = written.split_at(2);
    let as_number = |letter: char| {
        letter
            .to_digit(36)
            .expect("a letter or a digit")
            .to_string()
    };
    let digits: String = format!("{account}{country}00")
        .chars()
        .map(as_number)
        .collect();
    let rest = digits
        .bytes()
        .fold(0, |rest, digit| (rest * 10 + u32::from(digit - b'0')) % 97);
    format!("{country}{:02}{account}", 98 - rest)
}

/// The value as it is, or in groups of four.
fn spaced(value: &str, chance: &mut Chance) -> String {
    let groups = value.as_bytes().chunks(4).map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join(chance.pick(&["", " "]))
}

/// A random text that a pattern matches.
pub fn matching(pattern: &str, chance: &mut Chance) -> String {
    let parsed = ParserBuilder::new().build().parse(pattern);
    let mut text = Vec::new();
    write_matching(&parsed.expect("a pattern"), chance, &mut text);
    String::from_utf8(text).expect("the pattern matches only UTF-8")
}

fn write_matching(hir: &Hir, chance: &mut Chance, out: &mut Vec<u8>) {
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Literal(literal) => out.extend_from_slice(&literal.0),
        HirKind::Class(Class::Unicode(class)) => {
            let all: Vec<char> = class
                .iter()
                .flat_map(|range| range.start()..=range.end())
                .collect();
            out.extend_from_slice(chance.pick(&all).encode_utf8(&mut [0; 4]).as_bytes());
        }
        HirKind::Repetition(repeated) => {
            let most = repeated.max.unwrap_or(repeated.min + 3);
            for _ in 0..chance.between(repeated.min.into(), most.into()) {
                write_matching(&repeated.sub, chance, out);
            }
        }
        HirKind::Capture(group) => write_matching(&group.sub, chance, out),
        HirKind::Concat(parts) => parts
            .iter()
            .for_each(|part| write_matching(part, chance, out)),
        HirKind::Alternation(parts) => {
            let index = chance.between(0, parts.len() as u64 - 1);
            write_matching(&parts[index as usize], chance, out);
        }
        HirKind::Class(Class::Bytes(_)) | HirKind::Look(_) => panic!("{hir} cannot be generated"),
    }
}
