//! A grant's entry in a file, and edits of it that leave the file's other bytes as they are.
//!
//! An edit is made on the text, and counts only if the result reads as the intended document. So a
//! layout that is not foreseen here, or an anchor, makes it fail and damages nothing.

use super::raw;
use crate::file;
use anyhow::{Context as _, ensure};
use platform::{atomic_file::AtomicFile, sys};
use proto::doc::{self, Node, Pos};
use serde_json::{Value, json};
use std::{fmt, io::Write as _, path::Path, sync::Mutex};

/// Begins the comment that stays in the place of an entry. Later imports read it.
const MOVED: &str = "# Moved into the gateway (see `tollgate grant list`). It was: ";
/// Most closing braces that are tried as the end of an entry in flow style.
const BRACES_MAX: usize = 16;
const UNFIT: &str = "its layout cannot be edited safely";

#[derive(Debug)]
pub(crate) struct GrantEntry {
    pub(crate) file: String,
    pub(crate) at: Pos,
    pub(crate) revoked: bool,
    pub(crate) expires_ms: Option<u64>,
    /// See [`written`]. As text it takes far less memory than as a tree.
    pub(crate) written: String,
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
pub(crate) fn rewrite(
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
pub(crate) fn remove(text: &str, id: &str, loaded: &str) -> anyhow::Result<String> {
    let (rest, mut grants) = read(text).context("the file has errors")?;
    let Some(index) = grants.iter().position(|grant| grant.id.value == id) else {
        return Ok(text.to_owned());
    };
    let grant = grants.remove(index);
    ensure!(
        written(&grant) == loaded,
        "the entry has an edit that is not in force"
    );
    let at = offset(text, grant.id.at).context(UNFIT)?;
    let note = json!({ "id": id, "label": grant.label, "servers": grant.servers });
    let block = without_block(text, at, &format!("{MOVED}{note}"));
    let mut edits = block.into_iter().chain(without_braces(text, at));
    edits
        .find(|edited| reads_as(edited, &rest, &grants))
        .context(UNFIT)
}

/// The text with `revoked: true` before the `id` of each of these grants.
pub(crate) fn revoke(text: &str, ids: &[&str]) -> anyhow::Result<String> {
    let (rest, mut grants) = read(text).context("the file has errors")?;
    let mut edited = text.to_owned();
    for grant in grants.iter_mut().rev() {
        if grant.revoked || !ids.contains(&grant.id.as_str()) {
            continue;
        }
        grant.revoked = true;
        let at = offset(text, grant.id.at).context(UNFIT)?;
        let key = text[..at].rfind("id").context(UNFIT)?;
        let key = text[..key].trim_end_matches('"').len();
        if text[..key].trim_end().ends_with(['{', ',']) {
            edited.insert_str(key, "\"revoked\": true, ");
        } else {
            let indent = " ".repeat(key - line_start(text, key));
            edited.insert_str(key, &format!("revoked: true{}{indent}", line_end(text)));
        }
    }
    ensure!(reads_as(&edited, &rest, &grants), UNFIT);
    Ok(edited)
}

/// The `id`, `label` and `servers` that the removed entries of a file had.
pub(crate) fn moved(text: &str) -> Vec<Value> {
    let notes = text
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix(MOVED));
    notes
        .filter_map(|note| serde_json::from_str(note).ok())
        .collect()
}

/// The other sections and the grants of a configuration, or of a file of grants.
pub(crate) fn read(text: &str) -> Option<(Value, Vec<raw::Grant>)> {
    let root = doc::parse(text).ok()?;
    let grants = |list: &Node| doc::from_node::<Option<Vec<raw::Grant>>>(list).ok();
    let (rest, grants) = match doc::from_node(&root).ok()? {
        Value::Object(mut sections) => {
            sections.remove("grants");
            (
                sections.into(),
                root.child("grants").map_or(Some(None), grants)?,
            )
        }
        _ => (Value::Null, grants(&root)?),
    };
    Some((rest, grants.unwrap_or_default()))
}

fn reads_as(text: &str, rest: &Value, grants: &[raw::Grant]) -> bool {
    read(text).is_some_and(|(own_rest, own)| {
        own_rest == *rest && own.iter().map(written).eq(grants.iter().map(written))
    })
}

/// Puts a note in the place of the list item around `at`. Lines that are only comments stay.
fn without_block(text: &str, at: usize, note: &str) -> Option<String> {
    let depth = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let own = line_start(text, at);
    let mut start = own;
    let is_item = |start: usize| {
        let line = &text[start..];
        line[depth(line)..].starts_with('-') && (start == own || depth(line) < depth(&text[own..]))
    };
    while !is_item(start) {
        start = line_start(text, start.checked_sub(1)?);
    }
    let indent = depth(&text[start..]);
    let mut edited = format!("{}{note}{}", &text[..start + indent], line_end(text));
    let mut is_inside = true;
    for line in text[start..].split_inclusive('\n').skip(1) {
        let has_content = !line.trim().is_empty() && !line.trim_start().starts_with('#');
        is_inside &= !has_content || depth(line) > indent;
        if !is_inside || !has_content {
            edited += line;
        }
    }
    Some(edited)
}

/// The texts that may be this one without the mapping in flow style around `at`.
fn without_braces(text: &str, at: usize) -> impl Iterator<Item = String> {
    let mut depth = 0;
    let start = text[..at].rfind(|c| {
        depth += i32::from(c == '}') - i32::from(c == '{');
        depth < 0
    });
    let ends = text[at..].match_indices('}').take(BRACES_MAX);
    ends.filter_map(move |(end, _)| {
        let before = &text[..start?];
        let after = &text[at + end + 1..];
        Some(match after.trim_start().strip_prefix(',') {
            Some(after) => format!("{before}{}", after.trim_start()),
            None => format!("{}{after}", before.trim_end().trim_end_matches(',')),
        })
    })
}

fn offset(text: &str, at: Pos) -> Option<usize> {
    let mark = text.len() - text.trim_start_matches('\u{feff}').len();
    let lines = text
        .split_inclusive('\n')
        .take((at.line as usize).checked_sub(1)?);
    let line = lines.map(str::len).sum::<usize>().max(mark);
    let column = (at.column as usize).checked_sub(1)?;
    Some(line + text[line..].char_indices().nth(column)?.0)
}

fn line_start(text: &str, at: usize) -> usize {
    text[..at].rfind('\n').map_or(0, |end| end + 1)
}

fn line_end(text: &str) -> &'static str {
    if text.contains("\r\n") { "\r\n" } else { "\n" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_a(text: &str) -> anyhow::Result<String> {
        let grants = read(text).unwrap().1;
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
            ("- { id: a, servers: { s: p } }", "NOTE\n"),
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
            let grants = read(&revoke(text, &["a"]).unwrap()).unwrap().1;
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
        let loaded = written(&read("- id: a\n").unwrap().1[0]);
        assert!(remove("- id: a\n  revoked: true\n", "a", &loaded).is_err());
    }
}
