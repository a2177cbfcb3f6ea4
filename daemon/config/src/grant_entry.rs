//! A grant's entry in a file, and edits of it that leave the file's other bytes as they are.

use super::raw;
use crate::yaml_edit::{self, Step, Text, value};
use anyhow::{Context as _, ensure};
use cluster_platform::{atomic_file::AtomicFile, sys};
use daemon_base::file;
use proto::doc::{self, Pos};
use serde_json::{Value, json};
use std::{fmt, io::Write as _, path::Path, sync::Mutex};

/// Begins the comment that stays in the place of an entry. Later imports read it.
const MOVED: &str = "# Moved into the gateway (see `tollgate grant list`). It was: ";

#[derive(Debug)]
pub struct GrantEntry {
    pub file: String,
    pub at: Pos,
    pub revoked: bool,
    /// It is a revocation that its file had before it became empty.
    pub is_kept: bool,
    pub expires_ms: Option<u64>,
    /// See [`written`]. As text it takes far less memory than as a tree.
    pub written: String,
}

impl fmt::Display for GrantEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.at)
    }
}

/// The keys of an entry as JSON, whatever their layout.
pub(crate) fn written(grant: &raw::Grant) -> String {
    serde_json::to_string(grant).unwrap_or_default()
}

/// Replaces a file's text in one step, and keeps its owner and its permissions.
pub fn rewrite(
    path: &Path,
    edit: impl FnOnce(&str) -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    static ONE_WRITER: Mutex<()> = Mutex::new(());
    let _turn = ONE_WRITER.lock();
    let path = path.canonicalize()?;
    let old = path.metadata()?;
    ensure!(!old.permissions().readonly(), "the file is read-only");
    let text = file::document_to_edit(&path)?;
    let edited = edit(&text)?;
    let mut new = AtomicFile::create_as(&path, path.with_added_extension("tollgate-edit"))?;
    sys::set_access(
        &new.file,
        sys::user_of(&old),
        sys::group_of(&old),
        sys::mode_of(&old),
    )?;
    new.file.write_all(edited.as_bytes())?;
    new.file.sync_all()?;
    ensure!(
        file::document_to_edit(&path)? == text,
        "somebody else is editing the file"
    );
    Ok(new.commit()?)
}

/// The text without a grant's entry, which must still be what was `loaded`.
pub fn remove(text: &str, id: &str, loaded: &str) -> anyhow::Result<String> {
    let grants = read(text).context("the file has errors")?;
    let Some(index) = grants.iter().position(|grant| grant.id.value == id) else {
        return Ok(text.to_owned());
    };
    let grant = &grants[index];
    ensure!(
        written(grant) == loaded,
        "the entry has an edit that is not in force"
    );
    let note = json!({ "id": id, "label": grant.label, "servers": grant.servers });
    yaml_edit::edit(text, |document| {
        Ok(document.comment_out(list_in(document), index, &format!("{MOVED}{note}"))?)
    })
}

/// The text with `revoked: true` in each of these grants.
pub fn revoke(text: &str, ids: &[&str]) -> anyhow::Result<String> {
    let grants = read(text).context("the file has errors")?;
    yaml_edit::edit(text, |document| {
        let mut keys = Vec::new();
        for (index, grant) in grants.iter().enumerate() {
            if !grant.revoked && ids.contains(&grant.id.as_str()) {
                let key = [Step::Item(index), Step::Field("revoked")];
                let path = [list_in(document), &key].concat();
                keys.push((path, value::node(doc::Value::Bool(true))));
            }
        }
        Ok(document.set_all(keys)?)
    })
}

/// The way to the grants: a configuration has a section of them, and a file of grants only a list.
fn list_in(document: &Text) -> &'static [Step<'static>] {
    match document.root.value {
        doc::Value::Map(_) => &[Step::Field("grants")],
        _ => &[],
    }
}

/// The `id`, `label` and `servers` that the removed entries of a file had.
pub fn moved(text: &str) -> Vec<Value> {
    let notes = text
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix(MOVED));
    notes
        .filter_map(|note| serde_json::from_str(note).ok())
        .collect()
}

/// The grants of a configuration, or of a file of grants.
pub fn read(text: &str) -> Option<Vec<raw::Grant>> {
    let root = doc::parse(text).ok()?;
    let list = match root.value {
        doc::Value::Map(_) => root.child("grants"),
        _ => Some(&root),
    };
    let grants = list.map_or(Ok(None), doc::from_node::<Option<Vec<raw::Grant>>>);
    Some(grants.ok()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_a(text: &str) -> anyhow::Result<String> {
        let grants = read(text).unwrap();
        let grant = grants.iter().find(|grant| grant.id.value == "a");
        remove(text, "a", &written(grant.unwrap()))
    }

    #[test]
    fn an_entry_is_edited_in_any_layout_and_the_rest_stays() {
        let note = format!(r#"{MOVED}{{"id":"a","label":null,"servers":{{"s":"p"}}}}"#);
        for (text, left) in [
            (
                "grants: # é\n  - id: a\n    # why\n    servers:\n      s: p\n\n  - id: b # mine\nx: 1",
                "grants: # é\n  NOTE\n    # why\n\n  - id: b # mine\nx: 1",
            ),
            (
                "\u{feff}grants:\r\n- access:\r\n  - x\r\n  id: a\r\n  servers: {s: p}\r\nx: 1\r\n",
                "\u{feff}grants:\r\nNOTE\r\nx: 1\r\n",
            ),
            ("- { id: a, servers: { s: p } }", "NOTE"),
            (
                "grants:\n- { id: a, servers: { s: p } }\nx: 1",
                "grants:\nNOTE\nx: 1",
            ),
            (
                "grants: [{ id: a, servers: {} }, { id: b }]",
                "grants: [{ id: b }]",
            ),
            (
                r#"{"grants":[{"id":"b"},{"servers":{},"id":"a"}]}"#,
                r#"{"grants":[{"id":"b"}]}"#,
            ),
        ] {
            let edited = without_a(text).unwrap();
            assert_eq!(edited, left.replace("NOTE", &note));
            assert_eq!(moved(&edited).len(), left.matches("NOTE").count());
            let grants = read(&revoke(text, &["a"]).unwrap()).unwrap();
            assert!(
                grants
                    .iter()
                    .all(|own| own.revoked == (own.id.value == "a")),
                "{text}"
            );
        }
    }

    #[test]
    fn an_entry_stays_if_another_needs_it_or_somebody_has_edited_it() {
        assert!(
            without_a("- id: a\n  servers: &all { s: p }\n- id: b\n  servers: *all\n").is_err()
        );
        let loaded = written(&read("- id: a\n").unwrap()[0]);
        assert!(remove("- id: a\n  revoked: true\n", "a", &loaded).is_err());
    }
}
