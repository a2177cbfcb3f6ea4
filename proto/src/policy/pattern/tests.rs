use super::*;
use proptest::{prelude::*, test_runner::RngSeed};

fn compile(text: &str, syntax: Syntax) -> Result<Pattern, String> {
    Patterns::default().compile(text, syntax)
}

#[test]
fn a_pattern_of_intercept_matches_what_it_does_in_go() {
    let rows: &[(&str, &[&str], &[&str])] = &[
        (r"^[^;&&|]+$", &["ab"], &["a;b", "a&b", "a|b"]),
        (r"^\w+$", &["main_1"], &["m\u{430}in", "é"]),
        (r"^\d\s\S$", &["1 \u{a0}"], &["٣ x", "1\u{b}x", "1\u{a0}x"]),
        (r"^\<b\>$", &["<b>"], &["b"]),
        (r"\bdrop\b", &["édropé"], &["drops"]),
        (r"^[\w-.]+$", &["a-b.c"], &["a/b", ","]),
        (r"^[^[]$", &["]"], &["["]),
        (r"^[]a]$", &["]", "a"], &["b"]),
        (r"^[a[b]]$", &["a]", "[]"], &["a", "b"]),
        (r"^[+--~~]$", &[",", "~"], &["a"]),
        (r"^\Qa.b*\E+$", &["a.b*", "a.b**"], &["axb"]),
        (r"^a{,2}x{ 1}y{01}{$", &["a{,2}x{ 1}y{01}{"], &["axy"]),
        (r"^\101\0\x41\x{1F600}$", &["A\0A😀"], &["101"]),
        (r"^\p{^Greek}\PL$", &["a1"], &["α1", "ab"]),
        (r"(?i)^k\W$", &["\u{212a}-"], &["k\u{17f}"]),
        (r"^a(?i)*b$", &["aaB"], &["Ab"]),
        (r"^(a(?i)b|c)d$", &["aBd", "Cd"], &["Abd", "cD"]),
        (r"(?sm)^a.b$", &["x\na\nb\ny"], &["xa\nb"]),
        (r"^(?P<1st>[[:^alpha:]:])$", &["1", ":"], &["a"]),
        (r"^\w{1,2000}$", &["a"], &["é"]),
    ];
    for (text, matching, others) in rows {
        let pattern = compile(text, Syntax::Go).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert_eq!(pattern.not_go(), None, "{text}");
        for value in *matching {
            assert!(pattern.is_match(value), "{text} {value:?}");
        }
        for value in *others {
            assert!(!pattern.is_match(value), "{text} {value:?}");
        }
    }
}

#[test]
fn a_pattern_is_hashed_as_written_unless_go_reads_it_differently() {
    let hashed = |text| serde_json::to_value(compile(text, Syntax::Go).unwrap()).unwrap();
    for same in [
        r"^(?P<a>[a-z]+?)(?i:\.md|\.txt)$",
        r"(?i)rm -rf|^[^/]*$",
        r"(?x) \w",
    ] {
        assert_eq!(hashed(same), same);
    }
    assert_eq!(hashed(r"^\w+$"), "^[0-9A-Za-z_]+$");
}

#[test]
fn ordinary_patterns_are_small_in_both_syntaxes() {
    for syntax in [Syntax::Rust, Syntax::Go] {
        for (text, most) in [(r"^\w{1,64}$", 64), (r"^.{1,2000}$", 2000)] {
            let mut patterns = Patterns::default();
            let pattern = patterns.compile(text, syntax).unwrap();
            let letter = if syntax == Syntax::Go { "a" } else { "é" };
            assert!(pattern.is_match(&letter.repeat(most)), "{text}");
            assert!(!pattern.is_match(&letter.repeat(most + 1)), "{text}");
            assert!(
                patterns.bytes() < most * 1024,
                "{text}: {}",
                patterns.bytes()
            );
        }
    }
}

#[test]
fn what_is_too_large_or_can_match_nothing_is_refused() {
    for (text, why) in [
        (&*r"\w".repeat(300_000), "at most 65536 bytes"),
        (&*r"\w".repeat(30_000), "more than 4194304 bytes"),
        (&*r"(?i)[\s\S]".repeat(20), "more than 4194304 bytes"),
        ("/^prod$/", "can match nothing"),
        ("^prod$\n", "can match nothing"),
        ("\u{8}drop\u{8}", "is a backspace"),
    ] {
        let said = compile(text, Syntax::Rust).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn the_patterns_of_a_policy_share_one_bound_and_equal_ones_count_once() {
    let mut patterns = Patterns::default();
    patterns.compile("a", Syntax::Rust).unwrap();
    patterns.take(POLICY_BYTES_MAX - patterns.bytes()).unwrap();
    assert!(patterns.compile("a", Syntax::Rust).is_ok());
    let why = patterns.compile("b", Syntax::Rust).unwrap_err();
    assert!(why.contains("together"), "{why}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn the_small_alphabet_changes_no_match(
        text in r"(\(\?i\))?((\\d|\\s|\.|é|α|k|\[\^é\]|\[α-ω😀\]|\\p\{Greek\})[*+?]?|\\b|\\B|\|){1,5}",
        values in proptest::collection::vec("[akKéÉαΩω٣😀\u{a0}\u{212a}\u{80}\u{d7ff}\u{e000}\u{10ffff} ]{0,4}", 30),
    ) {
        let text = format!("^(?:{text})$");
        let (small, whole) = (compile(&text, Syntax::Rust).unwrap(), Regex::new(&text).unwrap());
        for value in &values {
            prop_assert_eq!(small.is_match(value), whole.is_match(value), "{:?}", value);
        }
    }
}
