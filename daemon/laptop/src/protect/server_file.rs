//! The one file of a protected server: a policy of any dialect, with a further key `exceptions`.
//!
//! Only `protect` knows that key, so a gateway rejects such a file and ignores no part of it.

use super::{exceptions::StoredException, server::ProtectedServer};
use anyhow::{Context as _, anyhow};
use daemon_base::state_file::{make_private, private, wait_for_lock};
use daemon_config::{
    client_files::{
        changes::{Access, Changes},
        document::unreadable,
        read,
    },
    policy_form::{Refusal, TopList},
};
use proto::{
    doc::{self, Document, Node, Problem, Value},
    policy::{
        Loaded,
        dialect::{load_kept, load_kept_inline},
        report::problems_text,
    },
};
use std::{
    fs::File,
    path::{Path, PathBuf},
};

const KEY: &str = "exceptions";
const EXCEPTIONS_MAX: usize = 1_000;

pub(super) struct ServerFile {
    pub loaded: Loaded,
    pub exceptions: Vec<StoredException>,
}

/// Like [`load_kept`], for a text that may have exceptions.
pub(crate) fn load_server_file(text: &str) -> Result<Loaded, Vec<Problem>> {
    ServerFile::load(text).map(|file| file.loaded)
}

/// Like [`proto::policy::load`], for a text that may have exceptions: a rule that can never apply
/// fails.
pub fn check_server_file(text: &str) -> Result<Loaded, Vec<Problem>> {
    let loaded = load_server_file(text)?;
    if loaded.errors().next().is_some() {
        return Err(loaded.remarks);
    }
    Ok(loaded)
}

impl ServerFile {
    pub(super) fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        Self::load(text).map_err(|problems| {
            let why = problems_text(&problems, &path.display().to_string());
            anyhow!("the policy cannot be used\n{}", why.trim_end())
        })
    }

    fn load(text: &str) -> Result<Self, Vec<Problem>> {
        let Some((document, items)) = split(text) else {
            return Ok(Self {
                loaded: load_kept(text)?,
                exceptions: Vec::new(),
            });
        };
        if let Some(surplus) = items.get(EXCEPTIONS_MAX) {
            let why = format!("a server has at most {EXCEPTIONS_MAX} exceptions: remove some");
            return Err(vec![Problem::error(surplus.at, "/exceptions", why)]);
        }
        Ok(Self {
            loaded: load_kept_inline(&document.root, &document.doubts)?,
            exceptions: items
                .iter()
                .map(StoredException::read)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// The policy and the exceptions, if a text has their key.
fn split(text: &str) -> Option<(Document, Vec<Node>)> {
    let mut document = doc::read(text).ok()?;
    let Value::Map(entries) = &mut document.root.value else {
        return None;
    };
    let at = entries
        .iter()
        .position(|own| own.key.eq_ignore_ascii_case(KEY))?;
    match entries.remove(at).value.value {
        Value::List(items) => Some((document, items)),
        Value::Null => Some((document, Vec::new())),
        // A fragment of the catalogue may have a tool of this name.
        _ => None,
    }
}

pub(super) fn refused(refusal: Refusal) -> anyhow::Error {
    anyhow!(refusal.message)
}

/// The text of a file without its exceptions.
pub(super) fn policy_part(text: &str) -> anyhow::Result<String> {
    if split(text).is_none() {
        return Ok(text.to_owned());
    }
    without_exceptions(text, |_| true)
}

/// The text of a file with another policy, and the same exceptions.
pub(super) fn with_policy(text: &str, policy: &str) -> anyhow::Result<String> {
    match split(text) {
        Some((_, items)) => with_items(policy, &items),
        None => Ok(policy.to_owned()),
    }
}

pub(super) fn with_exception(text: &str, new: &StoredException) -> anyhow::Result<String> {
    let item = doc::read(&serde_json::to_string(new)?).map_err(unreadable)?;
    with_items(text, &[item.root])
}

fn with_items(text: &str, items: &[Node]) -> anyhow::Result<String> {
    // Rules without their indentation are no document to which a key could be added.
    let indented = load_kept(text).ok().and_then(|loaded| loaded.indented);
    let list = TopList::read(indented.as_deref().unwrap_or(text), KEY);
    list.and_then(|list| list.with(items)).map_err(refused)
}

pub(super) fn without_exceptions(
    text: &str,
    goes: impl Fn(usize) -> bool,
) -> anyhow::Result<String> {
    TopList::read(text, KEY)
        .and_then(|list| list.without(goes))
        .map_err(refused)
}

/// Writes all of these files or none. One that is a link stays a link.
pub(super) fn save(files: impl IntoIterator<Item = (PathBuf, String)>) -> anyhow::Result<()> {
    let mut changes = Changes::default();
    for (path, text) in files {
        changes.folder(path.parent().unwrap_or(&path).to_owned(), 0o700);
        changes.file(
            dunce::canonicalize(&path).unwrap_or(path),
            text,
            Access::AsBefore(0o600),
        );
    }
    changes.commit(|| Ok(()))
}

impl ProtectedServer {
    /// Keeps other commands and dashboards from changing any server's file, until it is dropped.
    pub(super) fn lock_files(&self) -> anyhow::Result<File> {
        super::release::note();
        let path = self.state().with_file_name("policies.lock");
        let file = make_private(&self.state()).and_then(|()| private().open(&path));
        file.and_then(wait_for_lock)
            .with_context(|| path.display().to_string())
    }

    /// The files that may have its exceptions. Only the first format of `protect` wrote the second.
    pub(super) fn files(&self) -> [PathBuf; 2] {
        [self.policy(), self.first_exceptions()]
    }

    /// The exceptions in the text of one of [`Self::files`].
    pub(super) fn exceptions_in(
        &self,
        path: &Path,
        text: &str,
    ) -> anyhow::Result<Vec<StoredException>> {
        if path == self.policy() {
            return Ok(ServerFile::parse(text, path)?.exceptions);
        }
        StoredException::of_first_format(text).with_context(|| path.display().to_string())
    }

    /// Fails if one of its files has a mistake.
    pub(super) fn stored_exceptions(&self) -> anyhow::Result<Vec<StoredException>> {
        let mut all = Vec::new();
        for path in self.files() {
            if let Some(text) = read(&path)? {
                all.extend(self.exceptions_in(&path, &text)?);
            }
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(item: &str) -> String {
        format!(
            "version: \"1\"\ndefault: allow\nexceptions:\n- {{ {item}, target: {{ entry: a, values: b }} }}\n"
        )
    }

    #[test]
    fn exceptions_come_and_go_in_any_dialect_and_leave_the_policy_as_it_was() {
        let old =
            file_with(r#"tool: run, arguments: { cmd: "a: b\n# c", n: 1.5, e: null, l: [] }"#);
        let expected = ServerFile::load(&old).unwrap().exceptions;
        for policy in [
            "# Mine.\nversion: \"1\"\ndefault: allow # Really.\n",
            r#"{"version":"1","default":"allow"}"#,
            "version: \"1\"\ntools:\n  a:\n    rules:\n      - { name: never, action: deny }\n",
        ] {
            let text = with_policy(&old, policy).unwrap();
            assert_eq!(
                ServerFile::load(&text).unwrap().exceptions,
                expected,
                "{text}"
            );
            assert_eq!(policy_part(&text).unwrap(), policy);
        }
    }

    #[test]
    fn a_slip_in_an_exception_is_an_error_and_never_widens_it() {
        for item in [
            "tool: run, arguments: null",
            "tool: run, argument: { cmd: ls }",
            "tool: run, any: [cwd]",
            "tool: run, unmask: '*'",
            "unmask: key, arguments: {}",
            "client: Codex",
        ] {
            assert!(ServerFile::load(&file_with(item)).is_err(), "{item}");
        }
    }
}
