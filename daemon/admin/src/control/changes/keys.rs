//! Finds the keys in which two documents differ, and describes them without showing a secret.

use super::configuration::Part;
use proto::grant::without_tokens;
use serde_json::Value;
use std::collections::BTreeSet;

/// Characters of a value in a sentence.
const VALUE_CHARS_MAX: usize = 200;

/// A key whose value differs. `None` stands for a key that is not there.
pub(super) struct ChangedKey<'d> {
    pub(super) path: Vec<&'d str>,
    pub(super) was: Option<&'d Value>,
    pub(super) is: Option<&'d Value>,
    pub(super) sentence: String,
}

/// Names the innermost keys that differ, so that a long value does not hide them.
pub(super) fn changed<'d>(part: Part, old: &'d Value, new: &'d Value) -> Vec<ChangedKey<'d>> {
    let mut all = Vec::new();
    walk(part, &mut Vec::new(), [Some(old), Some(new)], &mut all);
    all
}

fn walk<'d>(
    part: Part,
    path: &mut Vec<&'d str>,
    [was, is]: [Option<&'d Value>; 2],
    all: &mut Vec<ChangedKey<'d>>,
) {
    // Among the patterns of an access set, the order decides.
    let is_ordered = part == Part::Access;
    let sentences = match (was, is) {
        _ if was == is && !is_ordered => return,
        (Some(Value::Object(old)), Some(Value::Object(new)))
            if part != Part::Server || path.is_empty() =>
        {
            for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                path.push(key);
                walk(part, path, [old.get(key), new.get(key)], all);
                path.pop();
            }
            let kept = old.keys().filter(|key| new.contains_key(*key));
            let is_same_order = kept.eq(new.keys().filter(|key| old.contains_key(*key)));
            if is_same_order || !is_ordered || path.is_empty() {
                return;
            }
            vec![format!("the order of `{}` changes", path.join("."))]
        }
        _ if was == is => return,
        _ => described(part, path, was, is),
    };
    all.extend(sentences.into_iter().map(|sentence| ChangedKey {
        path: path.clone(),
        was,
        is,
        sentence,
    }));
}

/// At least one sentence about two values that differ.
fn described(part: Part, path: &[&str], was: Option<&Value>, is: Option<&Value>) -> Vec<String> {
    let key = path.join(".");
    match (was, is) {
        (Some(_), None | Some(Value::Null)) if matches!(part, Part::Server | Part::Settings) => {
            vec![format!("`{key}` is removed")]
        }
        // Any other key can hold a secret, for example in an address or a command.
        _ if !part.keys().shows(path) => vec![format!("`{key}` changes")],
        (Some(Value::Array(old)), Some(Value::Array(new))) => {
            let mut all = Vec::new();
            for (verb, these, those) in [("gains", new, old), ("loses", old, new)] {
                let those = BTreeSet::from_iter(those.iter().map(Value::to_string));
                let only = these
                    .iter()
                    .filter(|item| !those.contains(&item.to_string()));
                all.extend(only.map(|item| format!("`{key}` {verb} {}", shortened(item))));
            }
            if all.is_empty() {
                all.push(format!("the order of `{key}` changes"));
            }
            all
        }
        _ => {
            let [before, after] = [was, is].map(|own| own.map_or("nothing".to_owned(), shortened));
            vec![format!("`{key}` changes from {before} to {after}")]
        }
    }
}

fn shortened(value: &Value) -> String {
    let text = without_tokens(&value.to_string());
    let is_long = text.chars().nth(VALUE_CHARS_MAX).is_some();
    let cut = if is_long { "…" } else { "" };
    format!("{text:.VALUE_CHARS_MAX$}{cut}")
}
