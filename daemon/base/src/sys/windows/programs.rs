//! How programs are named and found.
//!
//! The standard library looks only for `NAME.exe`, and npm installs `npx.cmd`. Given the whole name
//! of such a batch file, it starts `cmd.exe` with the arguments escaped, and refuses those that
//! cannot be.

use std::{
    env,
    ffi::OsStr,
    path::{self, Path, PathBuf},
};

/// The words before a URL that show it in the user's browser. `cmd /c start` would read its `&`.
pub const URL_COMMAND: [&str; 2] = ["rundll32.exe", "url.dll,FileProtocolHandler"];

/// The kinds of files that can be started, in the usual order of `PATHEXT`. Some clients keep that
/// variable from their servers.
const EXTENSIONS: [&str; 4] = ["com", "exe", "bat", "cmd"];

/// The words of a command line. Double quotes hold words together, and a backslash is part of a
/// path.
pub fn split_words(line: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let is_gap = |c: char| {
        is_quoted ^= c == '"';
        c.is_ascii_whitespace() && !is_quoted
    };
    let words = line.split(is_gap).filter(|word| !word.is_empty());
    let words = words.map(|word| word.replace('"', "")).collect();
    (!is_quoted).then_some(words)
}

/// A path as one word of a command that the user pastes into `cmd.exe` or PowerShell.
pub fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.display())
}

/// The same for any word, which gets quotes only if it needs them.
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || r"\/:._-".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        quoted(word.as_ref())
    }
}

/// The file that a bare name leads to with this value of `PATH`.
pub fn find(name: &Path, search_path: &OsStr) -> Option<PathBuf> {
    let mut folders = env::split_paths(search_path).filter(|folder| !folder.as_os_str().is_empty());
    folders.find_map(|folder| completed(&folder.join(name)))
}

/// What to start for a program's name. Without a `search_path`, that of this process applies.
pub fn resolve(name: &Path, search_path: Option<&OsStr>) -> PathBuf {
    let own = env::var_os("PATH").unwrap_or_default();
    let is_bare = name.components().count() == 1;
    let in_path = is_bare.then(|| find(name, search_path.unwrap_or(&own)));
    // The working directory comes last, because somebody else's project could have an `npx.cmd`.
    let found = in_path.flatten().or_else(|| completed(name));
    let found = found.and_then(|file| path::absolute(file).ok());
    found.unwrap_or_else(|| name.to_owned())
}

/// A file without an extension is no program: npm keeps a script for Git Bash beside each command.
fn completed(path: &Path) -> Option<PathBuf> {
    let extension = path.extension().unwrap_or_default();
    let is_complete = EXTENSIONS
        .iter()
        .any(|known| extension.eq_ignore_ascii_case(known));
    let added = EXTENSIONS.map(|known| path.with_added_extension(known));
    let mut files = is_complete
        .then(|| path.to_owned())
        .into_iter()
        .chain(added);
    files.find(|file| file.is_file())
}
