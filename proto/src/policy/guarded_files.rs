//! Finds the files that protect a user among a call's arguments. An agent that could change them
//! could take its own restrictions away.

use super::{
    directory::is_on_windows,
    risk::{Rating, Risk},
};
use crate::{
    names::fold,
    scan::{Value, value::Type},
};

/// A longer text, or one of several lines, is the content of a file and not its name.
const PATH_BYTES_MAX: usize = 4 << 10;
/// This name stands for `~` or a variable in a Windows path, which may be any folder.
const ANY_FOLDER: &str = "%";
const IN_ANY_FOLDER: &str = "%/";
/// Arguments whose text is stored or shown, so that a file's name in it is only a mention.
const PROSE: &str =
    "message commitmessage title body description comment summary content oldtext newtext";
/// How the names end of the arguments that say what is read. Any other may name an output.
const INPUTS: &str = "path paths file files name uri url source pattern patterns glob query";
/// These have keys and sign-ins, so they are guarded against reading too.
const OWN_FOLDERS: [&str; 2] = ["/tollgate", "tollgate/wrap"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Named {
    #[default]
    Nothing,
    /// Any other folder that has such a file, such as the project. Many harmless calls name one.
    Ancestor,
    /// A hidden folder that has such a file. Whoever moves it can edit the file under another path.
    Folder,
    File,
}

/// The parts by which [`named`] knows these files. A Windows path can begin in
/// many ways, so it is also known by its last two names, and by its last name behind a variable.
pub(super) fn parts_of(files: &[String]) -> Vec<String> {
    let mut parts = files.to_vec();
    let needs_parts = |file: &&String| file.contains('\\') || is_on_windows(file);
    for file in files.iter().filter(needs_parts) {
        let file = file.to_lowercase();
        let names: Vec<_> = windows_names(&file)
            .filter(|name| !name.is_empty())
            .collect();
        if let Some(last) = names.last() {
            parts.push(names.join("/"));
            parts.push(names[names.len().saturating_sub(2)..].join("/"));
            parts.push(format!("{IN_ANY_FOLDER}{last}"));
        }
    }
    parts
}

/// Whether a call may change a guarded file, or read one of Tollgate's own. `parts` come from
/// [`parts_of`].
pub(super) fn are_at_risk(
    parts: &[String],
    tool: Option<&str>,
    arguments: Value<'_>,
    guess: impl FnOnce() -> Rating,
) -> bool {
    let anywhere = named(parts, arguments);
    if anywhere == Named::Nothing {
        return false;
    }
    let guess = guess();
    // Staging a file leaves it as it is.
    if guess.only_reads || tool == Some("git_add") {
        let is_own = |part: &&String| OWN_FOLDERS.iter().any(|folder| part.ends_with(folder));
        let own = Vec::from_iter(parts.iter().filter(is_own).cloned());
        let is_harmless = |key: &str, value: Value<'_>| is_input(key) || is_prose(key, value);
        return named(&own, arguments) == Named::File
            || named_outside(parts, arguments, is_harmless) == Named::File;
    }
    // A tool that runs code may take it under any name.
    let found = if guess.risk == Risk::Critical {
        anywhere
    } else {
        named_outside(parts, arguments, is_prose)
    };
    match found {
        Named::Nothing => false,
        Named::Ancestor => tool.is_none_or(relocates),
        Named::Folder | Named::File => true,
    }
}

fn is_input(key: &str) -> bool {
    let key = fold(key.as_bytes());
    INPUTS.split(' ').any(|end| key.ends_with(end.as_bytes()))
}

/// A single word may be a path under any name, and so may a part of JSON.
pub(super) fn is_prose(key: &str, value: Value<'_>) -> bool {
    let key = fold(key.as_bytes());
    PROSE.split(' ').any(|name| *name.as_bytes() == *key)
        && value
            .as_str()
            .is_some_and(|text| text.contains(char::is_whitespace) && !text.contains('{'))
}

fn named(parts: &[String], arguments: Value<'_>) -> Named {
    named_outside(parts, arguments, |_, _| false)
}

fn named_outside(
    parts: &[String],
    arguments: Value<'_>,
    skips: fn(&str, Value<'_>) -> bool,
) -> Named {
    let found = match arguments.kind() {
        Type::Object => arguments
            .members()
            .filter(|(key, member)| !skips(key, *member))
            .map(|(key, member)| named_by(parts, &key).max(named_outside(parts, member, skips)))
            .max(),
        Type::Array => arguments
            .elements()
            .map(|element| named_outside(parts, element, skips))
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
    let as_written = named_by_path(parts, &plain, is_path(text), false);
    // The guarded files are on one machine, so one Windows path among them speaks for all.
    if !parts.iter().any(|part| part.starts_with(IN_ANY_FOLDER)) {
        return as_written;
    }
    let plain = plain.replace("%5c", "/");
    let names: Vec<_> = windows_names(&plain).collect();
    // A name with a line break stays, so that a document is not taken for a path.
    let expanded = names.iter().map(|name| {
        if has_variable(name) && is_path(name) {
            ANY_FOLDER
        } else {
            name
        }
    });
    let mut readings = vec![names.join("/"), Vec::from_iter(expanded).join("/")];
    readings.dedup();
    let by = |path: &String| named_by_path(parts, path, is_path(text), true);
    readings.iter().map(by).fold(as_written, Named::max)
}

/// The names of a path without its drive, its `\\?\`, and what Windows ignores behind a name: dots,
/// spaces, and the type of a stream, as in `a.json::$DATA`.
fn windows_names(path: &str) -> impl Iterator<Item = &str> {
    path.split(['/', '\\']).map(|name| {
        let name = match name.as_bytes() {
            [b'a'..=b'z', b':', ..] => &name[2..],
            _ => name,
        };
        let file = name.split(":$").next().unwrap_or(name);
        match file.trim_end() {
            "?" => "",
            ".." => "..",
            file => file.trim_end_matches([':', '.', ' ']),
        }
    })
}

/// Whether a name has `~`, `%APPDATA%`, `$env:APPDATA`, `${HOME}` or the like.
fn has_variable(name: &str) -> bool {
    let is_variable = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '{');
    name.ends_with('~') || name.matches('%').count() > 1 || name.split('$').skip(1).any(is_variable)
}

/// The path with each short name, such as `claude~1.jso`, replaced by a name of `part` that it may
/// stand for. Only the disk knows which one it is, so two letters and the extension suffice.
fn with_long_names(path: &str, part: &str) -> String {
    let outline = |name: &str| {
        let name = name.trim_start_matches('.');
        let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
        let letters = stem.chars().filter(|c| !". ".contains(*c)).take(2);
        String::from_iter(letters.chain(['.']).chain(extension.chars().take(3)))
    };
    let names = path.split('/').map(|name| {
        let stands_for = |own: &&str| name.contains('~') && outline(name) == outline(own);
        part.rsplit('/').find(stands_for).unwrap_or(name)
    });
    Vec::from_iter(names).join("/")
}

/// `is_short_line` says that the text may name a file even before its `..` are resolved.
fn named_by_path(parts: &[String], plain: &str, is_short_line: bool, on_windows: bool) -> Named {
    let mut segments = Vec::new();
    for segment in plain.trim_start_matches('~').split(['/', '\\']) {
        match segment {
            "" | "." => {}
            ".." if on_windows && segments == [ANY_FOLDER] => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    let resolved = segments.join("/");
    if !is_path(&resolved) {
        return Named::Nothing;
    }
    let has_short_name = on_windows && resolved.contains('~');
    let by = |part: &String| {
        let long = has_short_name.then(|| with_long_names(&resolved, part));
        let resolved = long.as_deref().unwrap_or(&resolved);
        // A server takes a relative path from its own folder, which may be any above the file.
        let behind_variable = on_windows.then(|| resolved.rsplit(IN_ANY_FOLDER).next());
        let relative = behind_variable.flatten().unwrap_or(resolved);
        let ends = part.match_indices('/').map(|(end, _)| end);
        let mut folders = ends.chain([part.len()]).map(|end| &part[..end]);
        if resolved.contains(part)
            || is_short_line && plain.contains(part)
            || ends_with(part, relative) && relative.contains('.') && !is_common_name(relative)
        {
            Named::File
        } else if part.starts_with('.') && folders.clone().any(|own| ends_with(resolved, own)) {
            Named::Folder
        } else if !relative.is_empty() && folders.any(|own| ends_with(own, relative)) {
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
fn relocates(tool: &str) -> bool {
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

    #[test]
    fn a_clients_file_may_be_read_staged_and_mentioned() {
        let parts = [".local/state/tollgate", ".mcp.json"].map(String::from);
        for (tool, risk, arguments, expected) in [
            ("read", Risk::Low, r#"{"path":".mcp.json"}"#, false),
            ("read", Risk::Low, r#"{"summary":".mcp.json"}"#, true),
            ("git_add", Risk::Medium, r#"{"files":[".mcp.json"]}"#, false),
            (
                "commit",
                Risk::Medium,
                r#"{"message":"Add .mcp.json"}"#,
                false,
            ),
            (
                "write",
                Risk::Medium,
                r#"{"path":".mcp.json","content":"a"}"#,
                true,
            ),
            (
                "post",
                Risk::Medium,
                r#"{"body":{"path":".mcp.json"}}"#,
                true,
            ),
            ("run", Risk::Critical, r#"{"content":"rm .mcp.json"}"#, true),
            (
                "read",
                Risk::Low,
                r#"{"path":"~/.local/state/tollgate/a"}"#,
                true,
            ),
        ] {
            let json = Value::new(arguments.as_bytes());
            let found = are_at_risk(&parts, Some(tool), json, || Rating::declared(risk));
            assert_eq!(found, expected, "{tool} {arguments}");
        }
    }

    #[test]
    fn a_file_on_windows_is_found_in_each_spelling_of_its_path() {
        let files = [
            r"c:\users\ana\.config\tollgate",
            r"\\?\c:\users\ana\appdata\roaming\claude\claude_desktop_config.json",
            "c:/users/ana/appdata/local/gate",
            ".mcp.json",
        ];
        let parts = parts_of(&files.map(String::from));
        let files = [
            r"C:\Users\ana\.config\tollgate\policies\a.yaml",
            "c:/USERS/ana/.Config/x/../Tollgate",
            r"~\.config\tollgate\a",
            r"%USERPROFILE%\.config.\tollgate",
            r"%APPDATA%\Claude\claude_desktop_config.json",
            r"$env:APPDATA\Claude \claude_desktop_config.json. ",
            r"${env:LOCALAPPDATA}\.\gate\a",
            r"%TEMP%\..\gate\a",
            r"C:claude_desktop_config.json::$DATA",
            r"C:\Users\ana\.config:$I30:$INDEX_ALLOCATION\tollgate",
            r"C:\Users\ana\.config\x\.. \tollgate",
            r"C:\Users\ana\CONFIG~1\$x\..\TOLLGA~1\a",
            r"%APPDATA%\Claude\CLAUDE~1.JSO",
            r"shop\MCP~1.JSO",
            r"\\localhost\C$\Users\ana\AppData\Local\gate\a",
            "/mnt/c/Users/ana/AppData/Local/gate/a",
            "file:///c%3A/Users/ana/.config%5Ctollgate",
            r#"{"path":"C:\\Users\\ana\\.config\\tollgate"}"#,
            r#"type "%LOCALAPPDATA%\gate\a" | more"#,
        ];
        let folders = [r"C:\Users\ana\.config\", r"~\.config.", r"~\CONFIG~1"];
        let ancestors = [
            r"\\?\C:\Users\ana\AppData",
            r"%APPDATA%\Claude",
            "%APPDATA%",
        ];
        let others = [
            r"C:\Users\ana\src\tollgate\config.rs",
            r"%APPDATA%\Claude\logs\mcp.log",
            r"C:\PROGRA~1\gate",
            "It costs $5.",
            "Edit\n%APPDATA%\\Claude\\claude_desktop_config.json\nand restart.",
        ];
        for (expected, texts) in [
            (Named::File, &files[..]),
            (Named::Folder, &folders),
            (Named::Ancestor, &ancestors),
            (Named::Nothing, &others),
        ] {
            for text in texts {
                let json = serde_json::json!({ "path": text }).to_string();
                assert_eq!(
                    named(&parts, Value::new(json.as_bytes())),
                    expected,
                    "{text}"
                );
            }
        }
    }
}
