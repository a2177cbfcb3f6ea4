//! Gives a catalogue's snippet the indentation that it lost in copying. Each key of that format has one place, so at
//! most one reading fits; a line that has no place in it is named, never dropped.

use crate::doc::{self, Document, Pos, Problem};

/// A snippet as it was read.
pub(super) struct Indented {
    pub document: Document,
    pub text: String,
}

/// What the lines so far leave open.
#[derive(Clone, Copy, PartialEq)]
enum Open {
    Document,
    Tools,
    Tool,
    Rules,
    Rule,
    Rate,
    Conditions,
    Condition,
    Values,
}

/// `None` unless the text has the rules of a tool and no indentation.
pub(super) fn read(text: &str) -> Option<Result<Indented, Vec<Problem>>> {
    if text.len() > doc::BYTES_MAX {
        return None;
    }
    let text = doc::without_fence(text.trim_start_matches('\u{feff}'));
    let is_content = |line: &&str| {
        let line = line.trim();
        !line.is_empty() && !line.starts_with('#') && line != "---"
    };
    let margin = |line: &str| line.chars().take_while(|c| c.is_whitespace()).count();
    let content = || text.lines().filter(is_content);
    let first = content().next().filter(|line| !line.contains('{'))?;
    let first = margin(first);
    let is_rules = |line| matches!(parts(line), (false, key, "") if key == "rules");
    if content().any(|line| margin(line) != first) || !content().any(is_rules) {
        return None;
    }
    let (mut out, mut added) = (String::new(), Vec::new());
    let mut open = Open::Document;
    let mut following = content().skip(1);
    for (number, line) in (1..).zip(text.lines()) {
        let mut depth = 0;
        if is_content(&line) {
            let before_rules = following
                .next()
                .is_some_and(|next| parts(next).1 == "rules");
            let Some(placed) = place(open, line, before_rules) else {
                return Some(Err(vec![misplaced(number, line)]));
            };
            (depth, open) = placed;
        }
        out.extend(["  ".repeat(depth).as_str(), line.trim_start(), "\n"]);
        added.push(u32::try_from((2 * depth).saturating_sub(first)).unwrap_or(0));
    }
    let added = |line: u32| added.get(line.wrapping_sub(1) as usize).map_or(0, |n| *n);
    Some(match doc::read(&out) {
        Ok(mut document) => {
            document.outdent(added);
            Ok(Indented {
                document,
                text: out.trim_matches('\n').to_owned(),
            })
        }
        Err(mut problems) => {
            for Problem { at, .. } in &mut problems {
                at.column = at.column.saturating_sub(added(at.line)).max(1);
            }
            Err(problems)
        }
    })
}

/// Whether a line begins an item, its key in lower case, and its value.
fn parts(line: &str) -> (bool, String, &str) {
    let line = line.trim();
    let item = line
        .strip_prefix('-')
        .filter(|rest| rest.starts_with(char::is_whitespace));
    let entry = item.map_or(line, str::trim_start);
    let (key, value) = entry.split_once(':').unwrap_or(("", entry));
    let value = value.trim();
    let value = if value.starts_with('#') { "" } else { value };
    (item.is_some(), key.to_ascii_lowercase(), value)
}

/// The depth of a line, and what is open after it.
fn place(open: Open, line: &str, before_rules: bool) -> Option<(usize, Open)> {
    use Open::*;
    let (item, key, value) = parts(line);
    let in_rule = matches!(open, Rule | Rate | Conditions | Condition | Values);
    let in_condition = matches!(open, Condition | Values);
    let opened = |inner, own| if value.is_empty() { inner } else { own };
    Some(match (item, key.as_str()) {
        // A fragment has no line `tools:`.
        (false, _) if before_rules && line.contains(':') && open != Tool => (1, Tool),
        (false, "tools") if value.is_empty() => (0, Tools),
        (false, "default") if !value.is_empty() => (0, Document),
        (false, "rules") if open == Tool => (2, Rules),
        (_, "action" | "reason" | "rate_limit" | "conditions" | "approval_timeout")
            if in_rule || (item && open == Rules) =>
        {
            let after = match key.as_str() {
                "rate_limit" => opened(Rate, Rule),
                "conditions" => opened(Conditions, Rule),
                _ => Rule,
            };
            (if item { 3 } else { 4 }, after)
        }
        (false, "max" | "window") if open == Rate => (5, Rate),
        (_, "path" | "op" | "value") if in_condition || (item && open == Conditions) => {
            let after = if key == "value" {
                opened(Values, Condition)
            } else {
                Condition
            };
            (if item { 5 } else { 6 }, after)
        }
        (true, _) if key.starts_with('{') => match open {
            Conditions | Condition | Values if !line.contains("action") => (5, Conditions),
            Rules | Rule | Rate => (3, Rules),
            Document | Tools | Tool | Conditions | Condition | Values => return None,
        },
        (true, _) if open == Values => (7, Values),
        _ => return None,
    })
}

fn misplaced(line: u32, text: &str) -> Problem {
    let message = format!(
        "the indentation is missing, and `{}` has no place in the catalogue's format: remove this line, or indent \
         the document",
        doc::shortened(text.trim())
    );
    Problem::error(Pos { line, column: 1 }, "", message)
}
