//! Shortens JSON to a size. Short values stay whole, and the long ones share the rest of the room.

use super::labelled::LABELS;
use crate::scan::{Value, value::Type};

const OMITTED: &str = r#""…""#;
const OMITTED_MEMBERS: &str = r#""…":"…""#;
/// A value that would get less room is left out. Any label of a secret fits.
const VALUE_BYTES_MIN: usize = 96;
/// A list shows this many long elements at most, so that each of them still says something.
const LONG_ELEMENTS_MAX: usize = 8;
/// No secret that is one word is taken to be longer.
const SECRET_BYTES_MAX: usize = 8 << 10;

/// Where a text may be cut.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    /// Masks have yet to search it, and would not recognise half of a secret.
    BetweenWords,
    Anywhere,
    /// A text stays whole, even beyond the room. Only lists and objects are shortened.
    Nowhere,
    /// Only the length of a long text is kept.
    AtStart,
}

/// A member of an object, or an element of a list.
struct Item<'a> {
    position: usize,
    /// A member's name as JSON, with its colon.
    prefix: String,
    is_label: bool,
    value: Value<'a>,
}

/// Valid JSON within `room` bytes, which must be [`VALUE_BYTES_MIN`] or more.
pub(super) fn abridged(value: Value<'_>, room: usize, cut: Cut) -> String {
    if value.raw().len() <= room {
        return String::from_utf8_lossy(value.raw()).into_owned();
    }
    match value.kind() {
        Type::Object => {
            let members = value.members().take(room).enumerate();
            let mut items = Vec::from_iter(members.map(|(position, (key, value))| Item {
                position,
                prefix: format!("{}:", serde_json::Value::from(&*key)),
                is_label: LABELS.contains(&&*key),
                value,
            }));
            // A secret must not stay without the label by which it is recognised.
            items.sort_by_key(|item| (!item.is_label, item.prefix.len() + item.value.raw().len()));
            format!(
                "{{{}}}",
                joined(items, OMITTED_MEMBERS, VALUE_BYTES_MIN, room, cut)
            )
        }
        Type::Array => {
            let elements = value.elements().take(room).enumerate();
            let items = elements.map(|(position, value)| Item {
                position,
                prefix: String::new(),
                is_label: false,
                value,
            });
            let share_min = VALUE_BYTES_MIN.max(room / LONG_ELEMENTS_MAX);
            format!(
                "[{}]",
                joined(items.collect(), OMITTED, share_min, room, cut)
            )
        }
        Type::String | Type::Null | Type::Bool | Type::Number => value
            .as_str()
            .map_or_else(|| OMITTED.to_owned(), |text| beginning(&text, room, cut)),
    }
}

/// As many of the first items as can have `share_min` each, with room left for their brackets.
fn joined(
    mut items: Vec<Item<'_>>,
    omitted: &str,
    share_min: usize,
    room: usize,
    cut: Cut,
) -> String {
    let needed =
        |item: &Item<'_>, share: usize| item.prefix.len() + item.value.raw().len().min(share) + 1;
    let room = room.saturating_sub(omitted.len() + 2);
    let mut used = 0;
    let first_omitted = items.iter().position(|item| {
        used += needed(item, share_min);
        used > room
    });
    items.truncate(first_omitted.unwrap_or(usize::MAX));
    items.sort_by_key(|item| item.position);
    // This is a binary search for the largest share that fits.
    let mut share = share_min;
    for bit in (0..=room.max(1).ilog2()).rev() {
        let larger = share + (1 << bit);
        if items.iter().map(|item| needed(item, larger)).sum::<usize>() <= room {
            share = larger;
        }
    }
    let kept = items
        .into_iter()
        .map(|item| item.prefix + &abridged(item.value, share, cut));
    Vec::from_iter(kept.chain(first_omitted.map(|_| omitted.to_owned()))).join(",")
}

/// The beginning of a text and its length, as a JSON string.
fn beginning(text: &str, room: usize, cut: Cut) -> String {
    let note = format!("… ({} bytes)", text.len());
    let mut used = note.len() + 2;
    let end = text.find(|c: char| {
        used += match c {
            '"' | '\\' | '\n' | '\t' => 2,
            '\0'..' ' => 6,
            _ => c.len_utf8(),
        };
        used > room
    });
    let end = match (end, cut) {
        (None, _) | (_, Cut::Nowhere) => return serde_json::Value::from(text).to_string(),
        (Some(end), Cut::BetweenWords) => {
            let words = text[..end].trim_end_matches(|c: char| c.is_ascii_graphic() && c != ',');
            words.len().max(end.saturating_sub(SECRET_BYTES_MAX))
        }
        (Some(end), Cut::Anywhere) => end,
        (Some(_), Cut::AtStart) => 0,
    };
    serde_json::Value::from(format!("{}{note}", &text[..end])).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn any_shape_fits_as_json_and_keeps_a_short_value() {
        let members = (0..500).map(|at| (format!("member {at}"), at));
        for large in [
            json!("a\"\n\u{1}世 ".repeat(500)),
            json!(vec![0; 5_000]),
            json!(vec![json!({ "rows": vec!["word ".repeat(40); 9] }); 9]),
            json!({ "k".repeat(5_000): 1 }),
            (0..30).fold(json!("a".repeat(5_000)), |inner, _| json!([inner])),
            members.collect(),
        ] {
            let json = json!({ "large": large, "to": "eve" }).to_string();
            for room in (VALUE_BYTES_MIN..3_000).step_by(97) {
                for cut in [Cut::BetweenWords, Cut::Anywhere, Cut::AtStart] {
                    let kept = abridged(Value::new(json.as_bytes()), room, cut);
                    assert!(kept.len() <= room && kept.contains('…'), "{room}: {kept}");
                    let kept: serde_json::Value = serde_json::from_str(&kept).unwrap();
                    assert_eq!(kept["to"], "eve");
                }
            }
        }
    }

    #[test]
    fn what_masks_have_yet_to_search_keeps_whole_words_and_labels() {
        let json =
            json!({ "value": "1", "text": "sesame ".repeat(99), "label": "Password ".repeat(8) })
                .to_string();
        for room in VALUE_BYTES_MIN..300 {
            let kept = abridged(Value::new(json.as_bytes()), room, Cut::BetweenWords);
            assert!(
                kept.contains("Password") || !kept.contains("value"),
                "{kept}"
            );
            assert!(
                kept.contains("sesame …") || !kept.contains("text"),
                "{kept}"
            );
        }
    }
}
