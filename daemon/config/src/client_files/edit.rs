//! Changes a client's file, and leaves its other bytes as they are.

use super::{
    clients::Format,
    document::{Document, Entry, members},
};
use crate::yaml_edit::{self, Step, value};
use anyhow::Context as _;
use jsonc_parser::{ast, common::Ranged as _, parse_to_ast};
use serde::Serialize as _;
use serde_json::Value;
use std::{collections::HashMap, ops::Range};
use toml_edit::{Decor, DocumentMut, Item, TableLike, ser::ValueSerializer};

/// Most keys that lead to an entry.
const KEYS_MAX: usize = 4;

/// Entries of a file, each with what takes its place.
pub type Replacements<'a> = Vec<(&'a Entry, Value)>;

/// The client's file with these entries replaced.
pub fn replace(file: &Document, new: &Replacements<'_>) -> anyhow::Result<String> {
    match file.origin.app.client().format {
        Format::Json => replace_in_json(file, new),
        Format::Toml => replace_in_toml(file, new, None),
        Format::Yaml => replace_in_yaml(file, new),
    }
}

fn replace_in_json(file: &Document, new: &Replacements<'_>) -> anyhow::Result<String> {
    let (text, places) = (&file.text, Places::of(&file.text)?);
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let lines: Vec<usize> = text.match_indices('\n').map(|(at, _)| at + 1).collect();
    let mut edits = Vec::new();
    for (entry, value) in new {
        let range = places.get(entry)?;
        let value = file.origin.app.own_shape(value);
        let before = &lines[..lines.partition_point(|start| *start <= range.start)];
        let line = &text[before.last().copied().unwrap_or(0)..];
        let new_line = format!("{line_end}{}", indentation(line));
        edits.push((range, format!("{value:#}").replace('\n', &new_line)));
    }
    Ok(splice(text, edits))
}

fn replace_in_yaml(file: &Document, new: &Replacements<'_>) -> anyhow::Result<String> {
    let keys = new.iter().map(|(entry, value)| {
        let path = entry.keys.iter().map(|key| Step::Name(key)).collect();
        (path, value::of_json(&file.origin.app.own_shape(value)))
    });
    yaml_edit::edit(&file.text, |document| {
        document.set_all(keys.collect()).context(
            "its entries cannot be changed one by one: begin each on a line of its own, without anchors",
        )
    })
}

/// With a `backup`, the new entries are those that it has, and their keys get its layout.
fn replace_in_toml(
    file: &Document,
    new: &Replacements<'_>,
    backup: Option<&Document>,
) -> anyhow::Result<String> {
    let mut toml: DocumentMut = file.text.parse()?;
    let backup: DocumentMut = backup.map_or("", |backup| &backup.text).parse()?;
    for (entry, value) in new {
        let mut keys = entry.keys.iter();
        let item = keys.try_fold(toml.as_item_mut(), |item, key| item.get_mut(key));
        let table = item.and_then(Item::as_table_like_mut);
        let (table, old) = (table.context("a server is no table")?, &entry.value);
        let mut keys = entry.keys.iter();
        let first = keys.try_fold(backup.as_item(), |item, key| item.get(key));
        for (key, _) in members(old).filter(|(key, _)| value.get(key).is_none()) {
            table.remove(key);
        }
        for (key, value) in members(value).filter(|(key, value)| old[key] != **value) {
            set_in_toml(table, key, value, first.and_then(Item::as_table_like))?;
        }
    }
    // The library writes neither a byte order mark nor carriage returns.
    let mut text = toml.to_string();
    if file.text.contains("\r\n") {
        text = text.replace("\r\n", "\n").replace('\n', "\r\n");
    }
    if file.text.starts_with('\u{feff}') && !text.starts_with('\u{feff}') {
        text.insert(0, '\u{feff}');
    }
    Ok(text)
}

/// Sets a key, which keeps the comments above and behind it, or else gets those of `first`.
fn set_in_toml(
    table: &mut dyn TableLike,
    key: &str,
    value: &Value,
    first: Option<&dyn TableLike>,
) -> anyhow::Result<()> {
    let mut new = match first.and_then(|first| first.get(key)?.as_value()) {
        Some(written) => written.clone(),
        None => value.serialize(ValueSerializer::new())?,
    };
    let own = table.get(key).and_then(Item::as_value);
    if let Some(behind) = own
        .map(toml_edit::Value::decor)
        .filter(|decor| has_comment(decor))
    {
        behind.clone_into(new.decor_mut());
    }
    let comment_above = |table: &dyn TableLike| {
        let decor = table.get_key_value(key)?.0.leaf_decor();
        has_comment(decor).then(|| decor.clone())
    };
    let above = comment_above(&*table).or_else(|| first.and_then(comment_above));
    table.insert(key, Item::Value(new));
    if let Some(((mut key, _), above)) = table.get_key_value_mut(key).zip(above) {
        *key.leaf_decor_mut() = above;
    }
    Ok(())
}

fn has_comment(decor: &Decor) -> bool {
    let mut sides = decor.prefix().into_iter().chain(decor.suffix());
    sides.any(|side| side.as_str().is_some_and(|text| text.contains('#')))
}

/// The client's file with its imported entries as the backup has them. Whatever else was changed since stays.
pub fn restore(file: &Document, backup: &Document) -> anyhow::Result<String> {
    restore_some(file, backup, |_| true)
}

/// The same for those of the entries that are chosen.
pub fn restore_some(
    file: &Document,
    backup: &Document,
    is_chosen: impl Fn(&Entry) -> bool,
) -> anyhow::Result<String> {
    let originals = backup.entries.iter().filter(|entry| !entry.is_imported());
    let originals: HashMap<_, _> = originals.map(|entry| (&entry.keys, entry)).collect();
    let pairs = file.imported().filter(|entry| is_chosen(entry));
    let pairs = pairs.filter_map(|entry| Some((entry, *originals.get(&entry.keys)?)));
    let pairs: Vec<(&Entry, &Entry)> = pairs.collect();
    if file.origin.app.client().format != Format::Json {
        // An entry is not one piece of text here. Its layout comes back only if nothing else was changed.
        let forth = pairs.iter().map(|(now, was)| (*was, now.value.clone()));
        let back = pairs.iter().map(|(now, was)| (*now, was.value.clone()));
        let unedited = replace(backup, &forth.collect())?;
        let back: Replacements<'_> = back.collect();
        if unedited == file.text {
            return Ok(backup.text.clone());
        }
        if file.origin.app.client().format == Format::Yaml {
            return replace(file, &back);
        }
        // Earlier releases dropped the comments of changed keys, so both texts get them back.
        let restored = replace_in_toml(file, &back, Some(backup))?;
        if restored == replace_in_toml(&file.with_text(&unedited)?, &back, Some(backup))? {
            return Ok(backup.text.clone());
        }
        return Ok(restored);
    }
    let (here, there) = (Places::of(&file.text)?, Places::of(&backup.text)?);
    let mut edits = Vec::new();
    for (now, was) in pairs {
        edits.push((here.get(now)?, backup.text[there.get(was)?].to_owned()));
    }
    Ok(splice(&file.text, edits))
}

/// Where the values are in JSON, which may have comments, by the keys that lead to them.
struct Places(HashMap<Vec<String>, Range<usize>>);

impl Places {
    fn of(text: &str) -> anyhow::Result<Self> {
        let json = text.trim_start_matches('\u{feff}');
        let skipped = text.len() - json.len();
        // Some editors leave these behind the text.
        let json = json.trim_end_matches(['\0', '\u{1a}']);
        let parsed = parse_to_ast(json, &Default::default(), &Default::default());
        let mut places = Self(HashMap::new());
        if let Some(root) = &parsed.context("it is not JSON")?.value {
            places.add(root, &mut Vec::new(), skipped);
        }
        Ok(places)
    }

    fn add(&mut self, value: &ast::Value<'_>, keys: &mut Vec<String>, skipped: usize) {
        let object = value.as_object().filter(|_| keys.len() < KEYS_MAX);
        for member in object.into_iter().flat_map(|object| &object.properties) {
            let range = member.value.range();
            keys.push(member.name.as_str().to_owned());
            self.0
                .insert(keys.clone(), skipped + range.start..skipped + range.end);
            self.add(&member.value, keys, skipped);
            keys.pop();
        }
    }

    fn get(&self, entry: &Entry) -> anyhow::Result<Range<usize>> {
        let range = self.0.get(&entry.keys).cloned();
        range.with_context(|| format!("`{}` is not written as JSON", entry.name))
    }
}

/// The text with these ranges replaced. Of ranges that overlap, the first counts.
pub(crate) fn splice(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_by_key(|(range, _)| range.start);
    let (mut out, mut done) = (String::new(), 0);
    for (range, new) in edits {
        if let Some(kept) = text.get(done..range.start) {
            out.extend([kept, &new]);
            done = range.end;
        }
    }
    out + &text[done..]
}

pub(crate) fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start_matches([' ', '\t']).len()]
}
