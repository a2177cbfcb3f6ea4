//! No decision reads a message, so rewording one cannot change what the program does.
//!
//! The check works on tokens. It finds prose that is searched for, compared or matched, also
//! through a constant, and searches in values that are named like messages.

use super::{
    code::{is_word, quoted, raw_quote},
    files, none, read,
};
use std::collections::{BTreeMap, BTreeSet};

/// The files that have to read words, on how many lines they do, and why.
#[rustfmt::skip]
const EXEMPT: &[(&str, usize, &str)] = &[
    // Other programs and libraries, which offer no type.
    ("cluster/src/replica/logger.rs", 1, "raft-rs's log"),
    ("daemon/core/src/auth/oauth/client.rs", 2, "the errors of authorization servers"),
    ("daemon/core/src/rules/scanners/nemo.rs", 1, "NeMo reports a failed rail only by a sentence"),
    ("daemon/laptop/src/protect/repository.rs", 1, "git's file HEAD"),
    ("loadtest/src/check.rs", 4, "the denials of any gateway under test"),
    ("loadtest/src/machine.rs", 1, "the files of /proc"),
    ("proto/src/doc/de/error.rs", 5, "serde's descriptions of types"),
    ("proto/src/doc/yaml.rs", 1, "the YAML parser's errors"),
    // Other releases, and the types that they have exported.
    ("daemon/base/src/bounds.rs", 1, "`upstream::Error` names a bound only by its key"),
    ("daemon/src/cli/call.rs", 2, "the note that any release adds to a masked result"),
    ("daemon/console/src/policies/review/rows.rs", 2, "`PolicyChange` has a rule only as a sentence"),
    ("proto/src/admin/sentences.rs", 7, "what the admin API states only in words"),
    ("proto/ledger/src/approval/entry.rs", 1, "approvals without terms"),
    ("proto/src/policy/risk.rs", 1, "the clause by which all releases find the same approval"),
    // The gateway's own sentences in a result, which a scanner must not read.
    ("proto/src/mask/placeholder.rs", 1, "the sentence of a cut"),
    ("proto/src/mask/texts.rs", 1, "the note on placeholders"),
    // Stored formats that consist of words.
    ("daemon/base/src/audit/read/effects.rs", 1, "the reason in an audit line"),
    ("daemon/core/src/auth/credentials/record.rs", 1, "why a stored connection has ended"),
    ("daemon/base/src/view/withdrawn_proofs.rs", 1, "the names of withdrawn proofs"),
    ("daemon/laptop/src/protect/server.rs", 1, "the label of a wrap's approval"),
    ("daemon/laptop/src/service/manager.rs", 1, "the comment that marks a service as Tollgate's"),
    ("proto/src/grant.rs", 1, "the label of an imported grant"),
    ("proto/src/policy/dialect/limit.rs", 1, "the syntax `5 per minute`"),
];

/// The methods of Rust and JavaScript that search a text.
const SEARCHES: &str = "contains starts_with ends_with strip_prefix strip_suffix find rfind split \
    rsplit split_once rsplit_once replace replacen trim_start_matches trim_end_matches eq \
    includes startsWith endsWith indexOf replaceAll match";
const MESSAGES: &str = "message detail why reason remark warning error textContent innerText";

fn is_among(names: &str, token: &str) -> bool {
    names.split(' ').any(|name| name == token)
}

/// The words, literals and signs of a source without its unit tests, each with its line.
fn tokens(source: &str, is_script: bool) -> (Vec<&str>, Vec<usize>) {
    let mut tokens = Vec::new();
    let mut lines = Vec::new();
    let mut line = 1;
    let mut rest = source.split("\nmod tests {").next().unwrap();
    while let Some(c) = rest.chars().next() {
        let length = match c {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '/' if rest.starts_with("/*") => rest.find("*/").map_or(rest.len(), |at| at + 2),
            'b' if rest.starts_with("br#") => 1,
            'r' if raw_quote(rest).is_some() => raw_quote(rest).unwrap(),
            '"' => quoted(rest, c),
            '\'' | '`' if is_script => quoted(rest, c),
            '\'' if rest.starts_with("'\\") || rest.chars().nth(2) == Some(c) => quoted(rest, c),
            '=' | '!' => 1 + rest[1..].find(|c| c != '=' && c != '>').unwrap_or(0),
            _ if is_word(c) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
            _ => c.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        if !c.is_whitespace() && c != '/' {
            tokens.push(token);
            lines.push(line);
        }
        line += token.matches('\n').count();
        rest = after;
    }
    (tokens, lines)
}

fn is_literal(token: &str) -> bool {
    token.len() > 3 && token.ends_with(['"', '\'', '`', '#']) && !token.starts_with("'\\")
}

/// Whether a literal has a word behind a space or before a colon, which `"Bearer "` has not.
fn is_prose(token: &str) -> bool {
    let is_document = token.contains("\\n") || token.starts_with("\"#");
    is_literal(token)
        && !is_document
        && !token.starts_with("\"application/")
        && token.as_bytes().windows(3).any(|three| match three {
            [b' ', b'[' | b'(' | b'`', letter] | [b' ', letter, _] | [letter, b':', b' '] => {
                letter.is_ascii_alphabetic()
            }
            _ => false,
        })
}

fn is_constant(token: &str) -> bool {
    token.starts_with(char::is_uppercase) && !token.contains(char::is_lowercase)
}

/// The constants that a source defines, and whether each is prose.
fn constants<'s>(tokens: &[&'s str]) -> BTreeMap<&'s str, bool> {
    let defined = (0..tokens.len()).filter_map(|at| match &tokens[at..] {
        ["const" | "static", name, rest @ ..] if is_constant(name) => {
            let value = rest.iter().skip_while(|token| **token != "=").nth(1)?;
            Some((*name, is_prose(value)))
        }
        _ => None,
    });
    defined.collect()
}

/// An expression and what follows it, without the path and the wrappers before its value.
fn operand<'t, 's>(tokens: &'t [&'s str]) -> &'t [&'s str] {
    match tokens {
        ["StatusCode", ..] => tokens,
        ["&" | "*" | "(" | "!" | "Some" | "Err" | "format", rest @ ..]
        | [_, ":", ":", rest @ ..] => operand(rest),
        _ => tokens,
    }
}

/// Whether these tokens end with a value that is named like a message.
fn ends_with_message(tokens: &[&str]) -> bool {
    match tokens {
        [
            value @ ..,
            ".",
            "to_string" | "as_str" | "to_lowercase" | "trim",
            "(",
            ")",
        ] => ends_with_message(value),
        [.., name] => is_among(MESSAGES, name),
        [] => false,
    }
}

/// The lines on which a source reads a message. `shared` has the prose constants of all sources.
fn readings(source: &str, is_script: bool, shared: &BTreeSet<&str>) -> BTreeSet<usize> {
    let (tokens, lines) = tokens(source, is_script);
    let own = constants(&tokens);
    let is_wording = |tokens: &[&str]| match operand(tokens) {
        [name, ".", "message", ..] => is_constant(name),
        [_, ".", ..] | [] => false,
        [first, ..] => is_prose(first) || *own.get(first).unwrap_or(&shared.contains(first)),
    };
    let ends_with_wording = |tokens: &[&str]| match tokens {
        [.., "StatusCode", ":", ":", _] | [.., "b", _] | [] => false,
        [.., name, ".", "message"] => is_constant(name),
        [.., "Some" | "Err", "(", last, ")"] | [.., last] => is_wording(&[*last]),
    };
    let reads = |at: &usize| {
        let (before, rest) = tokens.split_at(*at);
        match rest {
            [".", method, "(", needle @ ..] if is_among(SEARCHES, method) => {
                let is_text = operand(needle)
                    .first()
                    .is_some_and(|first| *first == "[" || is_literal(first));
                is_wording(needle) || is_text && ends_with_message(before)
            }
            ["==" | "!=" | "===" | "!==", other @ ..] => {
                is_wording(other) || ends_with_wording(before)
            }
            ["=>" | "|", ..] => ends_with_wording(before),
            ["case", pattern @ ..] => is_wording(pattern),
            ["matches", "!", rest @ ..] => rest
                .splitn(2, |token| *token == ",")
                .nth(1)
                .is_some_and(is_wording),
            _ => false,
        }
    };
    (0..tokens.len())
        .filter(reads)
        .map(|at| lines[at])
        .collect()
}

fn is_product(path: &str) -> bool {
    let is_test = |part| is_among("tests tests.rs every_key fuzz benches docs", part);
    path.contains("/src/")
        && (path.ends_with(".rs") || path.ends_with(".js"))
        && !path.split('/').any(is_test)
}

#[test]
fn no_decision_reads_a_message() {
    let paths = files("").into_iter().filter(|path| is_product(path));
    let sources = Vec::from_iter(paths.map(|path| (read(&path), path.ends_with(".js"), path)));
    let defined = sources
        .iter()
        .flat_map(|(source, is_script, _)| constants(&tokens(source, *is_script).0));
    // A name that is prose in only some of its definitions counts only in their own files.
    let (prose, others): (BTreeSet<_>, _) = defined.partition(|(_, is_prose)| *is_prose);
    let names = prose.iter().map(|(name, _)| *name);
    let shared = BTreeSet::from_iter(names.filter(|name| !others.contains(&(*name, false))));
    let mut exempt = BTreeMap::from_iter(EXEMPT.iter().map(|(path, count, _)| (*path, *count)));
    let mut problems = Vec::new();
    for (source, is_script, path) in &sources {
        let lines = readings(source, *is_script, &shared);
        let allowed = exempt.remove(path.as_str()).unwrap_or(0);
        if lines.len() > allowed {
            problems.push(format!(
                "{path}: the lines {lines:?} read a message: decide by a type"
            ));
        } else if lines.len() < allowed {
            problems.push(format!("{path}: lower its count in EXEMPT, or remove it"));
        }
    }
    problems.extend(
        exempt
            .keys()
            .map(|path| format!("{path} is gone: remove it from EXEMPT")),
    );
    none(problems);
}

#[test]
fn each_way_to_read_a_message_is_found() {
    let shared = BTreeSet::from(["EXCUSE"]);
    for source in [
        r#"let allows_more = change.contains(" more: ");"#,
        r#"if error.detail.contains("check its") {}"#,
        r#"BAD_REQUEST if failure.message.contains("lasts from") => "time","#,
        r#"!problem.message.contains("did you mean")"#,
        r#"error.text("message").as_deref() == Some(error::CONNECT.message)"#,
        r#"error.to_string().contains("reason")"#,
        r#"text.replacen("This call", "It", 1)"#,
        r#"text.split_once(&format!(" of {client}"))"#,
        r#"match text { Some("it is gone") => {} }"#,
        r#"matches!(text, "it is gone")"#,
        r#"const GONE: &str = "it is gone"; GONE != text"#,
        "line.ends_with(ended::EXCUSE)",
    ] {
        assert_eq!(readings(source, false, &shared), [1].into(), "{source}");
    }
    for script in [
        "text.includes('not saved')",
        "text === `Not saved`",
        r#"node.textContent.startsWith("Saved")"#,
        r#"switch (text) { case "Not saved": }"#,
    ] {
        assert_eq!(readings(script, true, &shared), [1].into(), "{script}");
    }
}

#[test]
fn syntax_codes_comments_and_tests_are_no_messages() {
    for source in [
        r#"header.strip_prefix("Bearer ")"#,
        r#"error == "invalid_scope""#,
        r#"match kind { Gone => "it is gone" }"#,
        "message.trim_end_matches('.')",
        "old.message != new.message",
        r#"// text.contains("it is gone")"#,
        "\nmod tests { text.contains(\"it is gone\") }",
    ] {
        assert!(
            readings(source, false, &BTreeSet::new()).is_empty(),
            "{source}"
        );
    }
}
