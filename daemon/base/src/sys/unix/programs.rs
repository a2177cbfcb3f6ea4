//! How programs are named and found.

use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
};

pub use shlex::split as split_words;

/// The words before a URL that show it in the user's browser.
pub const URL_COMMAND: [&str; 1] = [super::URL_OPENER];

/// A path as one word of a command that the user pastes into a shell.
pub fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}

/// The same for any word, which gets quotes only if it needs them.
pub fn shell_word(word: &str) -> String {
    shlex::try_quote(word).map_or_else(|_| word.to_owned(), String::from)
}

/// The file that a bare name leads to with this value of `PATH`.
pub fn find(name: &Path, search_path: &OsStr) -> Option<PathBuf> {
    let mut files = env::split_paths(search_path).map(|folder| folder.join(name));
    files.find(|file| file.is_file())
}

/// What to start for a program's name. The system searches `PATH` itself.
pub fn resolve(name: &Path, _search_path: Option<&OsStr>) -> PathBuf {
    name.to_owned()
}
