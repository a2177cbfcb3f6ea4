//! Finds the files that protect a user among a call's arguments. An agent that could change them
//! could take its own restrictions away.

use crate::scan::{Value, value::Type};

/// A longer text, or one of several lines, is the content of a file and not its name.
const PATH_BYTES_MAX: usize = 4 << 10;

/// Whether a text among the arguments contains one of these parts of a path, in lower case.
pub(super) fn are_named(parts: &[String], arguments: Value<'_>) -> bool {
    match arguments.kind() {
        Type::Object => arguments
            .members()
            .any(|(key, member)| is_named(parts, &key) || are_named(parts, member)),
        Type::Array => arguments
            .elements()
            .any(|element| are_named(parts, element)),
        Type::String => arguments
            .as_str()
            .is_some_and(|text| is_named(parts, &text)),
        Type::Null | Type::Bool | Type::Number => false,
    }
}

fn is_named(parts: &[String], text: &str) -> bool {
    if text.len() > PATH_BYTES_MAX || text.trim().contains('\n') {
        return false;
    }
    let lower = text.to_lowercase();
    let plain = lower
        .replace("%2e", ".")
        .replace("%2f", "/")
        .replace("%20", " ");
    let mut segments = Vec::new();
    for segment in plain.split(['/', '\\']) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    let resolved = segments.join("/");
    parts
        .iter()
        .any(|part| plain.contains(part) || resolved.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_found_in_each_spelling_of_its_path_and_not_in_a_document() {
        let parts = [".config/tollgate".to_owned(), ".mcp.json".to_owned()];
        for (arguments, expected) in [
            (r#"{"path":"~/.config/tollgate/baseline.yaml"}"#, true),
            (
                r#"{"paths":["a","/home/ana/.config//./x/../Tollgate"]}"#,
                true,
            ),
            (r#"{"edits":[{"uri":"file:///shop/%2Emcp.json"}]}"#, true),
            (r#"{"files":{"\u002emcp.json":"{}"}}"#, true),
            (r#"{"path":"src/tollgate/config.rs","lines":3}"#, false),
            (r#"{"content":"Servers are listed in\n.mcp.json"}"#, false),
        ] {
            assert_eq!(
                are_named(&parts, Value::new(arguments.as_bytes())),
                expected,
                "{arguments}"
            );
        }
    }
}
