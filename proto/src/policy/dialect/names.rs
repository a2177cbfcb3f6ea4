//! Names of tools and methods that can match nothing, and what they may stand for.

use super::{Diagnostics, slips::MeantName};
use crate::doc::{self, Pos};

/// Reports a name that no server has, as an error, and one that few have, as a warning.
pub(super) fn check(name: &str, at: Pos, pointer: &str, diagnostics: &mut Diagnostics) {
    if let Some(why) = fault(name) {
        return diagnostics.error(at, pointer, why);
    }
    let is_hidden = pointer.rsplit('/').nth(1) == Some("hide");
    if let Some(why) = void(name).or_else(|| dotted(name).filter(|_| is_hidden)) {
        return diagnostics.void(at, pointer, why);
    }
    let usual = |c: char| c.is_ascii_alphanumeric() || "_-./:*".contains(c);
    let message = match name.chars().find(|c| !usual(*c)) {
        Some(' ') => "this is one name with a space in it; if these are several, give each an entry of its own".to_owned(),
        Some(c) => format!(
            "`{c}` (U+{:04X}) is unusual in a name and matches only itself; the one wildcard is `*`",
            u32::from(c)
        ),
        None if name.ends_with(['.', ':']) => {
            "a dot or a colon is a part of this name; the one wildcard is `*`".to_owned()
        }
        None if dotted(name).is_some() => {
            let message = "this matches only names with a dot in that place: the wildcard is `*` alone";
            return diagnostics.note(at, pointer, message);
        }
        None => return,
    };
    diagnostics.warning(at, pointer, message);
}

/// Whether a policy cannot have this name, because it looks like a key, a URI or a pattern of
/// another program.
pub fn is_void_name(name: &str) -> bool {
    void(name).is_some() || MeantName::of(name).is_some()
}

fn void(name: &str) -> Option<String> {
    if name == "all_tools" {
        let why = "`all_tools` is read as the name of one tool here: for every tool, write `\"*\"`, \
                   or in the native format move `all_tools` to the top level";
        return Some(why.to_owned());
    }
    let is_regex = name.starts_with('^')
        || name.starts_with(".*")
        || name.ends_with('$')
        || ["_.*", "-.*", ".+"].iter().any(|part| name.contains(part));
    is_regex.then(|| {
        format!(
            "`{}` looks like a regular expression, and matches only names with those very \
             characters: the one wildcard is `*`, as in `drop_*`",
            doc::shortened(name)
        )
    })
}

/// What to write for a name with `.*`, which may be a regular expression or a prefix with a dot.
/// A second `*` matches nothing more, and says that the dot is meant.
fn dotted(name: &str) -> Option<String> {
    let mut wildcards = name.split(".*").skip(1);
    wildcards.any(|rest| !rest.starts_with('*')).then(|| {
        let name = doc::shortened(name);
        format!(
            "`{name}` matches only names with a dot in that place: write `{}`, or `{}` if the dot \
             is meant",
            name.replace(".*", "*"),
            name.replace(".*", ".**")
        )
    })
}

/// Why no server has this name.
pub(super) fn fault(name: &str) -> Option<String> {
    if name.trim_matches([' ', '\t', '\n', '\r']) != name || name.is_empty() {
        return Some("a tool's name is empty or has spaces around it".to_owned());
    }
    let is_mark = |c: char| matches!(c, '"' | '`') || (doc::is_quote(c) && c != '’') || is_dash(c);
    let at_edge = [name.chars().next(), name.chars().next_back()];
    let edge = at_edge.into_iter().flatten().find(|c| "'’".contains(*c));
    let words: Vec<&str> = name.split_whitespace().collect();
    // Some servers do name a tool `Get Weather`, but none `drop_y delete_x`.
    let several = words.len() > 1
        && (name.contains(['_', '#', '\n', '\t'])
            || words.contains(&"-")
            || words.iter().all(|word| word.contains(['-', '.', '/', '*'])));
    let what = if let Some(c) = name.chars().find(|c| doc::is_invisible(*c)) {
        format!("contains {}: remove it", doc::character_name(c))
    } else if name.starts_with("//") || name.contains(" //") || name.contains("/* ") {
        "has a comment in it: comments of YAML begin with #".to_owned()
    } else if let Some(c) = name.chars().find(|c| is_mark(*c)).or(edge) {
        match is_dash(c) {
            true => format!("contains the typographic dash {c}: write -"),
            false => {
                format!("contains the quotation mark {c}: use straight quotes around it, or none")
            }
        }
    } else if several || name.contains([',', ';', '|', '，', '、']) {
        "is several names in one: give each an entry of its own".to_owned()
    } else {
        return None;
    };
    Some(format!(
        "`{}` {what} (`*` stands for such a character where a name does have one)",
        doc::shortened(name)
    ))
}

fn is_dash(c: char) -> bool {
    matches!(c, '‐'..='―' | '−')
}

/// Every name that the author of a faulty one may have meant.
pub(super) fn candidates(name: &str) -> Vec<String> {
    let spaced: String = (name.chars())
        .map(|c| if is_dash(c) { '-' } else { c })
        .collect();
    let joined: String = spaced.chars().filter(|c| !doc::is_invisible(*c)).collect();
    let mut found = Vec::new();
    for text in [joined, spaced] {
        let text = text
            .replace("/*", " ")
            .replace("*/", " ")
            .replace("//", " ");
        let between = |c: char| !(c.is_alphanumeric() || "_-./:* ".contains(c));
        for item in text.split(between).map(str::trim) {
            found.extend(item.split(' ').chain([item]).map(str::to_owned));
        }
    }
    found.retain(|name| !name.is_empty());
    found.sort_unstable();
    found.dedup();
    found
}
