//! Changes files that people wrote, and leaves their other bytes as they are.

use super::{
    app::{App, is_imported},
    client::Document,
};
use crate::config;
use anyhow::{Context as _, ensure};
use jsonc_parser::{common::Ranged as _, parse_to_ast};
use serde::Serialize as _;
use serde_json::Value;
use std::ops::Range;
use toml_edit::{DocumentMut, Item, ser::ValueSerializer};

/// The client's file with these entries in the place of those of the same names.
pub(super) fn replace(file: &Document, entries: &[(String, Value)]) -> anyhow::Result<String> {
    if file.app == App::Codex {
        return replace_in_toml(file, entries);
    }
    let mut text = file.text.clone();
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    for (name, entry) in entries {
        let range = find(&text, file.key, name)?;
        let line = text[..range.start].rsplit('\n').next().unwrap_or_default();
        let new_line = format!("{line_end}{}", indentation(line));
        text.replace_range(range, &format!("{entry:#}").replace('\n', &new_line));
    }
    Ok(text)
}

fn replace_in_toml(file: &Document, entries: &[(String, Value)]) -> anyhow::Result<String> {
    let mut toml: DocumentMut = file.text.parse()?;
    for (name, entry) in entries {
        let table = toml[file.key][name]
            .as_table_like_mut()
            .context("a server is no table")?;
        let old = &file.servers[name];
        for (key, _) in members(old).filter(|(key, _)| entry.get(key).is_none()) {
            table.remove(key);
        }
        for (key, value) in members(entry).filter(|(key, value)| old[key] != **value) {
            table.insert(key, Item::Value(value.serialize(ValueSerializer::new())?));
        }
    }
    Ok(toml.to_string())
}

/// The client's file with its imported entries as the backup has them. Whatever else was changed since stays.
pub(super) fn restore(file: &Document, backup: &Document) -> anyhow::Result<String> {
    let imported = members(&file.servers).filter(|(_, entry)| is_imported(entry));
    let originals =
        imported.filter_map(|(name, _)| Some((name.clone(), backup.servers.get(name)?.clone())));
    let originals: Vec<_> = originals.filter(|(_, entry)| !is_imported(entry)).collect();
    if file.app == App::Codex {
        // An entry is not one piece of text here. Its layout comes back only if nothing else was changed.
        let present: Vec<_> = originals
            .iter()
            .map(|(name, _)| (name.clone(), file.servers[name].clone()))
            .collect();
        return match replace_in_toml(backup, &present)? == file.text {
            true => Ok(backup.text.clone()),
            false => replace_in_toml(file, &originals),
        };
    }
    let mut text = file.text.clone();
    for (name, _) in &originals {
        let original = &backup.text[find(&backup.text, backup.key, name)?];
        text.replace_range(find(&text, file.key, name)?, original);
    }
    Ok(text)
}

/// Where a server's entry is in JSON, which may have comments.
fn find(text: &str, key: &str, name: &str) -> anyhow::Result<Range<usize>> {
    let json = text.trim_start_matches('\u{feff}');
    let (root, skipped) = (
        parse_to_ast(json, &Default::default(), &Default::default())?.value,
        text.len() - json.len(),
    );
    let entry = root
        .as_ref()
        .and_then(|root| root.as_object()?.get_object(key)?.get(name));
    let range = entry
        .with_context(|| format!("`{name}` is not in `{key}`"))?
        .value
        .range();
    Ok(skipped + range.start..skipped + range.end)
}

/// Adds members or elements at the beginning of a section of the gateway's configuration.
pub(super) fn add_to_section(
    text: &mut String,
    section: &str,
    exists: bool,
    new: &Value,
) -> anyhow::Result<()> {
    let heading = format!("{section}:");
    if !exists {
        *text += &format!("\n{heading}\n");
    }
    let content = |line: &str| {
        line.split('#')
            .next()
            .unwrap_or_default()
            .trim_end()
            .to_owned()
    };
    let (mut lines, mut at) = (text.split_inclusive('\n'), 0);
    let found = lines.any(|line| {
        at += line.len();
        content(line) == heading && line.ends_with('\n')
    });
    ensure!(
        found,
        "nothing can be added to `{section}` unless `{heading}` is on a line of its own"
    );
    let first = lines.find(|line| !content(line).is_empty());
    let indent = first
        .filter(|line| line.starts_with([' ', '-']))
        .map_or("  ", indentation);
    let added: String = config::yaml(new)
        .lines()
        .map(|line| format!("{indent}{line}\n"))
        .collect();
    text.insert_str(at, &added);
    Ok(())
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start_matches([' ', '\t']).len()]
}

pub(super) fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
