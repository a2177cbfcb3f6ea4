//! Finds the files that protect a user among a call's arguments. An agent that could change them
//! could take its own restrictions away.

use crate::scan::{Value, value::Type};

/// A longer text, or one of several lines, is the content of a file and not its name.
const PATH_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Named {
    #[default]
    Nothing,
    /// A hidden folder that has such a file. Whoever moves it can edit the file under another path.
    Folder,
    File,
}

/// `parts` are parts of paths, in lower case.
pub(super) fn named(parts: &[String], arguments: Value<'_>) -> Named {
    let found = match arguments.kind() {
        Type::Object => arguments
            .members()
            .map(|(key, member)| named_by(parts, &key).max(named(parts, member)))
            .max(),
        Type::Array => arguments
            .elements()
            .map(|element| named(parts, element))
            .max(),
        Type::String => arguments.as_str().map(|text| named_by(parts, &text)),
        Type::Null | Type::Bool | Type::Number => None,
    };
    found.unwrap_or_default()
}

fn named_by(parts: &[String], text: &str) -> Named {
    if text.len() > PATH_BYTES_MAX || text.trim().contains('\n') {
        return Named::Nothing;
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
    let is_folder_of = |part: &String| {
        let mut folders = part.match_indices('/').map(|(end, _)| &part[..end]);
        part.starts_with('.')
            && folders.any(|folder| {
                resolved
                    .strip_suffix(folder)
                    .is_some_and(|above| above.is_empty() || above.ends_with('/'))
            })
    };
    if parts
        .iter()
        .any(|part| plain.contains(part) || resolved.contains(part))
    {
        Named::File
    } else if parts.iter().any(is_folder_of) {
        Named::Folder
    } else {
        Named::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_found_in_each_spelling_of_its_path_and_not_in_a_document() {
        let parts = [".config/tollgate".to_owned(), ".mcp.json".to_owned()];
        for (arguments, expected) in [
            (
                r#"{"path":"~/.config/tollgate/baseline.yaml"}"#,
                Named::File,
            ),
            (
                r#"{"paths":["a","/home/ana/.config//./x/../Tollgate"]}"#,
                Named::File,
            ),
            (
                r#"{"edits":[{"uri":"file:///shop/%2Emcp.json"}]}"#,
                Named::File,
            ),
            (r#"{"files":{"\u002emcp.json":"{}"}}"#, Named::File),
            (r#"{"source":"/home/ana/.config/"}"#, Named::Folder),
            (r#"{"source":"app.config"}"#, Named::Nothing),
            (
                r#"{"path":"src/tollgate/config.rs","lines":3}"#,
                Named::Nothing,
            ),
            (
                r#"{"content":"Servers are listed in\n.mcp.json"}"#,
                Named::Nothing,
            ),
        ] {
            assert_eq!(
                named(&parts, Value::new(arguments.as_bytes())),
                expected,
                "{arguments}"
            );
        }
    }
}
