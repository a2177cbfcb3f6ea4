//! Finds the files that protect a user among a call's arguments. An agent that could change them
//! could take its own restrictions away.

use crate::scan::{Value, value::Type};

/// A longer text, or one of several lines, is the content of a file and not its name.
const PATH_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Named {
    #[default]
    Nothing,
    /// Any other folder that has such a file, such as the project. Many harmless calls name one.
    Ancestor,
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

fn is_path(text: &str) -> bool {
    text.len() <= PATH_BYTES_MAX && !text.trim().contains('\n')
}

/// Whether the last segments of `path` are those of `end`.
fn ends_with(path: &str, end: &str) -> bool {
    path.strip_suffix(end)
        .is_some_and(|above| above.is_empty() || above.ends_with('/'))
}

fn named_by(parts: &[String], text: &str) -> Named {
    // Each `..` can take a line break out of a path, and each `./` makes one longer.
    if !is_path(text) && !text.contains(['/', '\\', '%']) {
        return Named::Nothing;
    }
    let plain = text
        .to_lowercase()
        .replace("%2e", ".")
        .replace("%2f", "/")
        .replace("%20", " ");
    let mut segments = Vec::new();
    for segment in plain.trim_start_matches('~').split(['/', '\\']) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    let resolved = segments.join("/");
    if !is_path(&resolved) {
        return Named::Nothing;
    }
    // A server takes a relative path from its own folder, which may be any above the file.
    let is_file_name = resolved.contains('.') && !is_common_name(&resolved);
    let by = |part: &String| {
        let ends = part.match_indices('/').map(|(end, _)| end);
        let mut folders = ends.chain([part.len()]).map(|end| &part[..end]);
        if resolved.contains(part)
            || is_path(text) && plain.contains(part)
            || is_file_name && ends_with(part, &resolved)
        {
            Named::File
        } else if part.starts_with('.') && folders.clone().any(|own| ends_with(&resolved, own)) {
            Named::Folder
        } else if !resolved.is_empty() && folders.any(|own| ends_with(own, &resolved)) {
            Named::Ancestor
        } else {
            Named::Nothing
        }
    };
    parts.iter().map(by).max().unwrap_or_default()
}

/// Whether a path is only a name that many other files have too.
fn is_common_name(path: &str) -> bool {
    !path.contains('/') && (path.starts_with("settings.") || path.starts_with("config."))
}

/// Whether a tool's name says that it can give a folder another path.
pub(super) fn relocates(tool: &str) -> bool {
    let name = tool.to_lowercase();
    ["move", "rename", "link"]
        .iter()
        .any(|word| name.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_found_in_each_spelling_of_its_path_and_not_in_a_document() {
        let real = "home/ana/dotfiles/tg.yaml";
        let parts = [".config/tollgate", ".mcp.json", ".zed/settings.json", real].map(String::from);
        let padded = format!(r#"{{"path":"{}.mcp.json"}}"#, "./".repeat(PATH_BYTES_MAX));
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
            (r#"{"path":"a\n/../.mcp.json"}"#, Named::File),
            (&*padded, Named::File),
            (r#"{"path":"dotfiles/tg.yaml"}"#, Named::File),
            (r#"{"path":"tests/tg.yaml"}"#, Named::Nothing),
            (r#"{"path":"settings.json"}"#, Named::Ancestor),
            (r#"{"source":"tollgate"}"#, Named::Ancestor),
            (r#"{"source":"~/dotfiles"}"#, Named::Ancestor),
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
