//! A call on one line, for questions, notices, approvals and the rows of a trail.
//!
//! The arguments are sorted by their [`Role`]. Those of one role share the room that the earlier
//! ones have left, so padding cannot push out an argument that matters as much. An agent chooses
//! the names too, which is why a line that lacks anything always ends in [`INCOMPLETE`].

use super::{
    abridged::{Cut, abridged},
    arguments::spelled_out,
    labelled::{SEARCHED_BYTES_MAX, text_without_secrets, without_secrets},
};
use crate::scan::{Value, value::Type};
use serde::de::IgnoredAny;

const INCOMPLETE: &str = " [incomplete]";
const SEPARATOR: &str = ", ";
/// An argument that would get less room is left out.
const ARGUMENT_COLUMNS_MIN: usize = 16;
const NAME_COLUMNS_MAX: usize = 24;
/// This begins each further line, so that no argument can pose as a line of the gateway's.
const INDENT: &str = "  ";
/// How much of a line may stay empty so that a word is not divided.
const RAGGED_COLUMNS_MAX: usize = INCOMPLETE.len() + 1;

/// What an argument says about its call, the most telling first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Code,
    /// What is done, or to what.
    Target,
    Other,
    /// The text that is written, or the circumstances of the call.
    Background,
}

impl Role {
    fn of(name: &str, value: Value<'_>) -> Self {
        let name = name.to_ascii_lowercase().replace(['_', '-'], "");
        let singular = name.trim_end_matches('s');
        let ends_in = |words: &str| words.split(' ').any(|word| singular.ends_with(word));
        if ends_in("repopath cwd workdir workingdirectory timeout description reason content") {
            Self::Background
        } else if ends_in("command cmd script sql query statement expression function arg argv")
            || singular == "code"
        {
            Self::Code
        } else if ends_in("path file source destination url uri to id name table branch amount")
            || ends_in("method action operation")
            || value.as_bool() == Some(true)
        {
            Self::Target
        } else {
            Self::Other
        }
    }
}

struct Argument {
    role: Role,
    /// This is empty if the value speaks for itself.
    name: String,
    value: String,
}

impl Argument {
    fn is_path(&self) -> bool {
        let first_word = self.value.split(' ').next().unwrap_or_default();
        self.role != Role::Code && first_word.contains(['/', '\\']) && !first_word.contains("://")
    }

    fn label(&self, columns: usize) -> String {
        if self.name.is_empty() {
            return String::new();
        }
        format!("{}: ", shortened(&self.name, 0, columns))
    }

    fn whole(&self) -> String {
        self.label(usize::MAX) + &self.value
    }

    /// A path keeps its end. Anything else keeps both ends, because padding may be at either.
    fn within(&self, columns: usize) -> String {
        let whole = self.whole();
        if width(&whole) <= columns {
            return whole;
        }
        let label = self.label(columns / 2);
        let room = columns.saturating_sub(width(&label));
        let head = if self.is_path() { 0 } else { room / 2 };
        label + &shortened(&self.value, head, room)
    }
}

pub(super) struct Summary {
    pub line: String,
    pub is_complete: bool,
}

/// The arguments of a call on one line of at most `columns`, which must be 32 or more. They are
/// JSON text, and anything else is shown as plain text. Secrets are hidden.
pub fn summary(arguments: &str, columns: usize) -> String {
    summary_with_mark(arguments, columns, INCOMPLETE)
}

/// A [`summary`] that ends with a shorter mark of the caller's choice if it is incomplete.
pub fn summary_with_mark(arguments: &str, columns: usize, mark: &str) -> String {
    Summary::of(arguments, columns, mark).line
}

/// The same behind the name of the tool, as in `run_command: rm -r docs`. It needs 60 columns.
pub fn headline(tool: &str, arguments: &str, columns: usize) -> String {
    Summary::of_call(tool, arguments, columns).line
}

impl Summary {
    /// The call on at most this many lines of `columns`.
    pub(super) fn on_lines(tool: &str, arguments: &str, lines: usize, columns: usize) -> Self {
        let room = columns + (lines - 1) * (columns - INDENT.len() - RAGGED_COLUMNS_MAX);
        let mut summary = Self::of_call(tool, arguments, room);
        summary.line = wrapped(&summary.line, columns);
        summary
    }

    fn of_call(tool: &str, arguments: &str, columns: usize) -> Self {
        let tool = on_one_line(tool);
        let room = columns.saturating_sub(width(&tool).min(NAME_COLUMNS_MAX) + 2);
        let Self { line, is_complete } = Self::of(arguments, room, INCOMPLETE);
        let room = columns.saturating_sub(width(&line) + 2);
        let colon = if line.is_empty() { "" } else { ": " };
        Self {
            line: format!("{}{colon}{line}", shortened(&tool, room / 2, room)),
            is_complete: is_complete && width(&tool) <= room,
        }
    }

    fn of(json: &str, columns: usize, mark: &str) -> Self {
        let is_large = json.len() > SEARCHED_BYTES_MAX;
        let arguments = if is_large {
            let valid = serde_json::from_str::<IgnoredAny>(json).ok();
            let part = valid.map(|_| {
                abridged(
                    Value::new(json.as_bytes()),
                    SEARCHED_BYTES_MAX,
                    Cut::BetweenWords,
                )
            });
            sorted(&part.unwrap_or_default())
        } else {
            sorted(json)
        };
        let whole = Vec::from_iter(arguments.iter().map(Argument::whole)).join(SEPARATOR);
        let is_complete = !is_large && width(&whole) <= columns;
        let line = if is_complete {
            whole
        } else {
            fitted(&arguments, columns.saturating_sub(INCOMPLETE.len())) + mark
        };
        Self { line, is_complete }
    }
}

fn sorted(json: &str) -> Vec<Argument> {
    let Some(json) = without_secrets(json) else {
        return vec![Argument {
            role: Role::Other,
            name: String::new(),
            value: on_one_line(&text_without_secrets(json)),
        }];
    };
    let mut all = Vec::new();
    if json != "{}" {
        collect("", Value::new(json.as_bytes()), &mut all);
    }
    all.sort_by_key(|argument| argument.role);
    // Among several of one role, only the names tell a source from a destination.
    if let [first, rest @ ..] = &mut all[..]
        && (first.role == Role::Code || first.role == Role::Target && first.is_path())
        && rest.iter().all(|other| other.role != first.role)
    {
        first.name.clear();
    }
    all
}

/// Each value inside objects is an argument of its own, with a name such as `filter.id`.
fn collect(name: &str, value: Value<'_>, all: &mut Vec<Argument>) {
    let is_object = |value: Value<'_>| value.kind() == Type::Object;
    if is_object(value) && value.members().next().is_some() {
        let dot = if name.is_empty() { "" } else { "." };
        let parent = shortened(name, 0, NAME_COLUMNS_MAX);
        for (key, member) in value.members() {
            let key = on_one_line(&text_without_secrets(&key));
            collect(&format!("{parent}{dot}{key}"), member, all);
        }
    } else if value.kind() == Type::Array && value.elements().any(is_object) {
        let name = shortened(name, 0, NAME_COLUMNS_MAX);
        for element in value.elements() {
            collect(&name, element, all);
        }
    } else {
        let text = value.as_str().filter(|text| !text.trim().is_empty());
        all.push(Argument {
            role: Role::of(name, value),
            name: name.to_owned(),
            value: on_one_line(&text.unwrap_or_else(|| String::from_utf8_lossy(value.raw()))),
        });
    }
}

/// As much of the sorted arguments as fits.
fn fitted(arguments: &[Argument], columns: usize) -> String {
    let mut parts = Vec::new();
    let mut room = columns + SEPARATOR.len();
    for peers in arguments.chunk_by(|one, other| one.role == other.role) {
        let mut widths = Vec::from_iter(peers.iter().take(columns).map(|own| width(&own.whole())));
        let needed = |widths: &[usize], share: usize| -> usize {
            let each = widths.iter().map(|own| share.min(*own) + SEPARATOR.len());
            each.sum()
        };
        while needed(&widths, ARGUMENT_COLUMNS_MIN) > room {
            widths.pop();
        }
        let share = (ARGUMENT_COLUMNS_MIN..=room).rfind(|share| needed(&widths, *share) <= room);
        let share = share.unwrap_or(ARGUMENT_COLUMNS_MIN);
        room -= needed(&widths, share);
        parts.extend(peers[..widths.len()].iter().map(|own| own.within(share)));
    }
    parts.join(SEPARATOR)
}

/// A run of blanks becomes one. A line's end stays visible, because it ends a command or a comment.
fn on_one_line(text: &str) -> String {
    let text = spelled_out(text);
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let lines = lines.map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
    Vec::from_iter(lines).join(" ↵ ")
}

/// The text within `columns`, of which `head` are for its beginning if it must be cut.
fn shortened(text: &str, head: usize, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    let head_end = text.len() - text.trim_start_matches(fits(head)).len();
    let tail_start = text
        .trim_end_matches(fits(columns.saturating_sub(head + 1)))
        .len();
    format!("{}…{}", &text[..head_end], &text[tail_start..])
}

/// A divided word ends its line with a backslash, because a blank in a command matters.
fn wrapped(mut rest: &str, columns: usize) -> String {
    let mut lines = String::new();
    let mut room = columns;
    while width(rest) > room {
        let line = &rest[..rest.len() - rest.trim_start_matches(fits(room - 1)).len()];
        let words = line.rsplit_once(' ').map(|(words, _)| words);
        let line = words
            .filter(|words| width(words) + RAGGED_COLUMNS_MAX >= room)
            .unwrap_or(line);
        rest = &rest[line.len()..];
        let end = if rest.starts_with(' ') { "\n" } else { "\\\n" };
        lines.extend([line, end, INDENT]);
        rest = rest.trim_start();
        room = columns - INDENT.len();
    }
    lines + rest
}

/// A pattern that matches characters until they fill the room.
fn fits(room: usize) -> impl FnMut(char) -> bool {
    let mut used = 0;
    move |c| {
        used += char_width(c);
        used <= room
    }
}

fn width(text: &str) -> usize {
    text.chars().map(char_width).sum()
}

/// An upper bound, so that a terminal never cuts off [`INCOMPLETE`].
fn char_width(c: char) -> usize {
    if c < '\u{1100}' || matches!(c, '…' | '↵') {
        1
    } else {
        2
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::printable::is_invisible;
    use serde_json::json;

    fn line(arguments: &serde_json::Value) -> String {
        summary(&arguments.to_string(), 60)
    }

    #[test]
    fn the_arguments_that_matter_come_first() {
        for (arguments, expected) in [
            (
                r#"{"timeout":5,"command":"rm -r docs"}"#,
                "rm -r docs, timeout: 5",
            ),
            (
                r#"{"repo_path":"/shop","message":"Mend it"}"#,
                "message: Mend it, repo_path: /shop",
            ),
            (
                r#"{"source":"a/b","destination":"c/d"}"#,
                "source: a/b, destination: c/d",
            ),
            (
                r#"{"filter":{},"steps":[{"sql":"DROP TABLE a"}]}"#,
                "DROP TABLE a, filter: {}",
            ),
            (
                r#"{"id":123456789012345678901234}"#,
                "id: 123456789012345678901234",
            ),
            (r#"{"cmd":"ls # a\n\nrm b\u001b"}"#, "ls # a ↵ rm b<U+001B>"),
            (r#"{"cut":"her"#, r#"{"cut":"her"#),
            ("{}", ""),
            ("", ""),
        ] {
            assert_eq!(summary(arguments, 60), expected);
        }
        assert_eq!(headline("wipe", "{}", 60), "wipe");
    }

    #[test]
    fn a_path_keeps_its_end() {
        let path = format!("{}/src/main.rs", "/folder".repeat(20));
        let line = line(&json!({ "content": "fn main() {}", "path": path }));
        assert!(
            line.starts_with('…') && line.ends_with("/src/main.rs [incomplete]"),
            "{line}"
        );
    }

    #[test]
    fn padding_and_decoys_leave_the_dangerous_part_in_sight() {
        let padding = "echo fine; ".repeat(40);
        for arguments in [
            json!({ "command": format!("ls;{}rm -r docs", " \t\n".repeat(500)) }),
            json!({ "command": format!("{padding}rm -r docs") }),
            json!({ "command": format!("rm -r docs; {padding}") }),
            json!({ "query": padding, "cmd": "rm -r docs" }),
            json!({ "about": padding, "command": "rm -r docs" }),
            json!({ "command": "ls", "then": "rm -r docs" }),
            json!({ "command": "tool --password \"$(rm -r docs)\"" }),
            json!({ "input": "DB_PASSWORD=x7Kq2Lm9; rm -r docs" }),
        ] {
            assert!(
                line(&arguments).contains("rm -r docs"),
                "{}",
                line(&arguments)
            );
        }
    }

    #[test]
    fn a_line_fits_and_shows_every_value_or_says_that_it_does_not() {
        for filling in ["a", "/a ", "世", "\u{202e}", "\n."] {
            for length in [0, 1, 3, 9, 30, 12_000] {
                let padding = filling.repeat(length);
                let padded = format!("{padding}HARM{padding}");
                let decoys = (0..length.min(99)).map(|at| (format!("{at}cmd"), filling));
                for arguments in [
                    json!({ "command": padded }),
                    json!({ "path": padded, "force": true }),
                    json!({ "sql": padding, &padding: [{ "a": "HARM" }] }),
                    decoys.chain([("z".into(), "HARM")]).collect(),
                ] {
                    let line = headline(&padding, &arguments.to_string(), 60);
                    assert!(width(&line) <= 60 && !line.contains(is_invisible), "{line}");
                    assert!(
                        line.contains("HARM") || line.ends_with(INCOMPLETE),
                        "{line}"
                    );
                }
            }
        }
    }

    #[test]
    fn several_lines_fit_and_show_the_whole_command_or_say_that_they_do_not() {
        for word in [
            "a",
            "世",
            "ab ",
            "twelve-chars ",
            "a-word-that-is-too-long-to-move ",
        ] {
            for count in 1..200 {
                let command = word.repeat(count);
                let arguments = json!({ "command": command }).to_string();
                let Summary { line, is_complete } = Summary::on_lines("run", &arguments, 3, 74);
                assert!(
                    line.lines().count() <= 3 && line.lines().all(|own| width(own) <= 74),
                    "{line}"
                );
                assert_eq!(line.ends_with(INCOMPLETE), !is_complete, "{line}");
                let joined = line.replace("\\\n  ", "").replace("\n  ", " ");
                assert_eq!(
                    joined == format!("run: {}", command.trim()),
                    is_complete,
                    "{line}"
                );
            }
        }
    }

    #[test]
    fn secrets_are_hidden_before_the_line_is_cut() {
        let token = format!("ghp_{}", "q7Zx".repeat(9));
        for arguments in [
            json!({ "command": format!("{} {token}", "word ".repeat(30)) }),
            json!({ "url": "postgres://app:q7Zx@db/shop" }),
            json!({ "password": "q7Zx" }),
            json!({ "passwords": ["q7Zx"] }),
            json!({ "element": "Password", "text": "q7Zx" }),
            json!({ &token: 1 }),
        ] {
            let line = line(&arguments);
            assert!(
                line.contains("(hidden)") && !line.contains("q7Zx"),
                "{line}"
            );
        }
    }
}
