//! What Rust files may name, and how long they may be.

use super::{files_ending, none, read, root};
use std::io::Write as _;

/// Files that may hold `unsafe`: the scanner's vector instructions and the journal's mapping.
const UNSAFE: &[&str] = &[
    "proto/src/scan/simd/neon.rs",
    "proto/src/scan/simd/x86.rs",
    "daemon/base/src/audit/journal.rs",
];

/// Longest Rust file, lines, the tests at its foot not counted.
const LINES_MAX: usize = 500;
/// Longest file of tests alone, lines.
const TEST_LINES_MAX: usize = 800;

/// Longer files and why: each is one state machine, one stage or one table that would be harder to read in pieces.
const LONG: &[(&str, usize)] = &[
    // The retries, targets and session of a node's requests.
    ("cluster/src/client.rs", 600),
    // The loop of a node, with every input and effect.
    ("cluster/src/driver.rs", 800),
    // One voter: Raft's messages, writes, entries and snapshots; what only a leader does is apart.
    ("cluster/src/replica.rs", 900),
    ("cluster/src/replica/leader.rs", 670),
    // What a node holds of one counter: its lease, its requests and whoever waits.
    ("proto/ledger/src/limit/lease/holder.rs", 800),
];

/// A Rust file's code without comments and without what stands in quotes, so that only names are left.
pub fn names_only(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let skip = if rest.starts_with("//") {
            rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |at| at + 2)
        } else if c == 'r' && raw_quote(rest).is_some() && !out.ends_with(is_word) {
            raw_quote(rest).unwrap_or(1)
        } else if c == '"' {
            quoted(rest, '"')
        } else if c == '\'' && (rest.starts_with("'\\") || rest.chars().nth(2) == Some('\'')) {
            quoted(rest, '\'')
        } else {
            out.push(c);
            rest = &rest[c.len_utf8()..];
            continue;
        };
        out.push(' ');
        rest = &rest[skip..];
    }
    out
}

/// Length of `r"…"` or `r##"…"##` at the start of the text.
pub fn raw_quote(text: &str) -> Option<usize> {
    let hashes = text[1..].bytes().take_while(|b| *b == b'#').count();
    let body = text[1 + hashes..].strip_prefix('"')?;
    let end = format!("\"{}", "#".repeat(hashes));
    Some(2 + hashes + body.find(&end)? + end.len())
}

/// Length of a literal in quotes at the start of the text, escapes respected.
pub fn quoted(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            _ if c == quote => return at + 1,
            _ => {}
        }
    }
    text.len()
}

pub fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Lines on which the name stands as a whole word, with what follows it on the line.
pub fn uses<'a>(code: &'a str, name: &'a str) -> impl Iterator<Item = (usize, &'a str, &'a str)> {
    let code = if code.contains(name) { code } else { "" };
    code.lines().enumerate().flat_map(move |(line, text)| {
        text.match_indices(name)
            .map(move |(at, _)| (line + 1, &text[..at], &text[at + name.len()..]))
            .filter(|(_, before, after)| !before.ends_with(is_word) && !after.starts_with(is_word))
    })
}

#[test]
fn comments_and_quotes_are_not_names() {
    let code = names_only(
        "let a = \"unsafe \\\" unsafe\"; // unsafe\n/* unsafe */ let b = r#\"unsafe\"#; let c: &'a str = 'u'; unsafe",
    );
    assert_eq!(uses(&code, "unsafe").count(), 1, "{code}");
    assert!(
        uses(&names_only("let unsafe_code = x;"), "unsafe")
            .next()
            .is_none()
    );
    assert!(
        uses(&names_only("let q = '\"'; unsafe"), "unsafe")
            .next()
            .is_some()
    );
}

/// The names in a file, or nothing if it lacks this text, which is quicker to find out.
fn code_with(path: &str, wanted: &str) -> String {
    let text = read(path);
    if text.contains(wanted) {
        names_only(&text)
    } else {
        String::new()
    }
}

/// Where a name stands in the code of files that are not allowed to have it.
fn named_outside(name: &str, allowed: impl Fn(&str) -> bool) -> Vec<String> {
    let mut problems = Vec::new();
    for path in files_ending(".rs").iter().filter(|path| !allowed(path)) {
        for (line, _, _) in uses(&code_with(path, name), name) {
            problems.push(format!("{path}:{line}: names `{name}`"));
        }
    }
    problems
}

#[test]
fn consensus_transport_and_codec_are_named_only_in_cluster() {
    let mut problems = Vec::new();
    for name in ["raft", "raft_engine", "quinn", "bincode"] {
        // The totals of usage travel between nodes too, but outside the log.
        let may = |path: &str| {
            path.starts_with("cluster/")
                || (name, path) == ("bincode", "daemon/base/src/audit/totals/part.rs")
        };
        problems.extend(named_outside(name, may));
    }
    none(problems);
}

/// The crate, not a field, a section of the configuration or a module of that name.
fn names_crate(before: &str, after: &str) -> bool {
    after.starts_with("::") && !before.ends_with(':') && !before.ends_with('.')
}

#[test]
fn only_the_composition_root_the_control_plane_the_limiter_the_admin_plane_and_cluster_commands_name_it()
 {
    let mut problems = Vec::new();
    let may = |path: &str| {
        let rooms = [
            "daemon/src/server",
            "daemon/src/cli/cluster",
            "daemon/base/src/hash",
            "daemon/admin/src",
            "daemon/core/src/state/limiter",
            "daemon/core/src/state/peers",
            "daemon/core/src/state/storage",
            "daemon/core/src/state/usage",
            "daemon/core/src/state/marks/store",
            "daemon/core/src/state/pins/store",
            "daemon/core/src/auth/credentials/store",
            "daemon/core/src/auth/identity/directory",
            "daemon/core/src/auth/own_tokens",
            "daemon/core/src/auth/portal",
            "daemon/core/src/rules/approvals",
            "daemon/core/src/rules/budgets",
        ];
        let inside = |room: &str| {
            path.strip_prefix(room)
                .is_some_and(|rest| rest.starts_with(['/', '.']))
        };
        rooms.into_iter().any(inside)
            || path.starts_with("cluster/")
            || path.starts_with("benches/")
            // The limiter over three real voters; in a process of its own, for their logs are open in it.
            || path == "daemon/tests/slow/units.rs"
            // A node that served ten days ago by its clock.
            || path == "daemon/tests/slow/outages.rs"
            // The state in data directories and backups of earlier releases.
            || path == "daemon/tests/it/stored/ledger.rs"
            || path == "daemon/tests/it/durable/backed_up_keys.rs"
            // It names the module of those commands.
            || path == "daemon/src/cli/mod.rs"
    };
    for path in files_ending(".rs").iter().filter(|path| !may(path)) {
        for (line, before, after) in uses(&code_with(path, "cluster::"), "cluster") {
            if names_crate(before, after) {
                problems.push(format!("{path}:{line}: names the crate `cluster`"));
            }
        }
    }
    none(problems);
}

#[test]
fn an_admitted_call_is_made_only_in_the_decide_stage() {
    let mut problems = Vec::new();
    for path in files_ending(".rs") {
        if path == "daemon/core/src/gateway/decide/mod.rs" || !path.starts_with("daemon/") {
            continue;
        }
        for (line, before, after) in uses(&code_with(&path, "Admitted"), "Admitted") {
            let after = after.trim_start();
            let before = before.trim_end();
            let declares = ["struct", "impl", "for", "->", "enum", "let"]
                .iter()
                .any(|word| before.ends_with(word));
            if after.starts_with('{') && !declares {
                problems.push(format!("{path}:{line}: makes an `Admitted`"));
            }
        }
    }
    none(problems);
}

#[test]
fn nothing_is_unsafe() {
    none(named_outside("unsafe", |path| UNSAFE.contains(&path)));
}

#[test]
fn nothing_is_left_to_do() {
    let mut problems = Vec::new();
    for path in files_ending(".rs") {
        let text = read(&path);
        let code = names_only(&text);
        for name in ["todo", "unimplemented"] {
            let macros = uses(&code, name).filter(|(_, _, after)| after.starts_with('!'));
            problems.extend(macros.map(|(line, ..)| format!("{path}:{line}: `{name}!`")));
        }
        for word in [
            concat!("FIX", "ME"),
            concat!("XX", "X:"),
            concat!("TO", "DO"),
        ] {
            let lines = text
                .lines()
                .enumerate()
                .filter(|(_, line)| line.contains(word));
            problems.extend(lines.map(|(line, _)| format!("{path}:{}: {word}", line + 1)));
        }
    }
    none(problems);
}

/// The libraries have `doctest = false`, because looking for examples compiles each of them again.
#[test]
fn no_example_in_a_comment_goes_untested() {
    let mut problems = Vec::new();
    for path in files_ending(".rs")
        .iter()
        .filter(|path| path.contains("/src/"))
    {
        let text = read(path);
        let fences = text.lines().map(str::trim_start).filter_map(|line| {
            line.strip_prefix("/// ```")
                .or(line.strip_prefix("//! ```"))
        });
        if fences
            .step_by(2)
            .any(|language| matches!(language, "" | "rust"))
        {
            problems.push(format!(
                "{path}: make a test of the example, or name its language"
            ));
        }
    }
    none(problems);
}

/// `pause` refuses a real second there, and skips it in a simulation.
#[test]
fn the_quick_tests_of_the_daemon_never_sleep_by_themselves() {
    none(named_outside("sleep", |path| {
        !path.starts_with("daemon/tests/it/") && !path.starts_with("daemon/tests/essentials/")
    }));
}

/// Lines of a file of tests, or lines before the tests at a file's foot; and how many there should be at most.
fn lines(path: &str, text: &str) -> (usize, usize) {
    if path.contains("/tests/") || path.ends_with("/tests.rs") {
        return (text.lines().count(), TEST_LINES_MAX);
    }
    let is_foot = |pair: &[&str]| {
        (pair[0] == "#[cfg(test)]" || pair[0].starts_with("#[cfg(all(test"))
            && pair[1].ends_with('{')
    };
    let lines: Vec<&str> = text.lines().collect();
    (
        lines.windows(2).position(is_foot).unwrap_or(lines.len()),
        LINES_MAX,
    )
}

/// A long file only gets a warning: whether it has more than one job is for its author to judge.
#[test]
fn long_files_are_named() {
    let text = "#[cfg(test)]\nmod tests;\nfn a() {}\n#[cfg(test)]\nmod more {\n}";
    assert_eq!(lines("a.rs", text), (3, LINES_MAX));
    for path in files_ending(".rs") {
        let (lines, max) = lines(&path, &read(&path));
        let long = LONG.iter().find(|(name, _)| *name == path);
        if lines > long.map_or(max, |(_, allowed)| *allowed) {
            // The test harness would keep what `eprintln!` prints to itself.
            writeln!(
                std::io::stderr(),
                "warning: {path} has {lines} lines: does it still have one job?"
            )
            .unwrap();
        }
    }
    let gone = LONG.iter().filter(|(path, _)| !root().join(path).exists());
    none(
        gone.map(|(path, _)| format!("{path}: an exception for a file that does not exist"))
            .collect(),
    );
}

/// `quota` and `marking` deny what cannot be stored, and `prepare` what cannot be edited.
#[test]
fn the_gateway_leaves_the_denials_of_rules_to_proto() {
    let effects = ["/quota.rs", "/marking.rs", "/prepare.rs"];
    let mut problems = super::files("daemon/core/src/gateway/decide");
    problems.retain(|path| {
        let code = names_only(&read(path));
        let denies = code.contains("Denial::new") || code.contains("Denial::for_now");
        denies && !effects.iter().any(|name| path.ends_with(name))
    });
    none(problems);
}
