//! Applies masks to a message or to a call's arguments.

use super::{
    blobs::{self, BASE64},
    handles::DeclaredHandles,
    note::structured_content,
    place::Place,
    placeholder,
    rule::{Mask, MaskAction},
    search::{Find, Search, Unsearchable},
    secrets::{self, Sighting},
};
use base64::Engine;
use proto_ledger::limit::HashKey;
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// The masks that cover one message.
#[derive(Clone, Copy, Debug)]
pub struct Masker<'a> {
    pub masks: &'a [Arc<Mask>],
    /// What the gateway gave the server. `secrets` covers these too.
    pub credentials: &'a [Box<str>],
    /// The key of the digits in placeholders.
    pub key: &'a HashKey,
}

/// What masks make of a message.
#[derive(Debug, Default)]
pub struct Masked<'a> {
    /// The message with placeholders; `None`: it has none.
    pub bytes: Option<Vec<u8>>,
    pub counts: FindCounts,
    /// The first mask with the action `deny` that has found something, and the label of that find.
    pub denied_by: Option<(&'a Mask, &'a str)>,
    /// The first mask that has found something and does more than record it.
    pub acting: Option<&'a Mask>,
}

/// How many values of each kind were found, by their labels. It never has a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FindCounts(Vec<(Box<str>, u64)>);

impl FindCounts {
    pub fn add(&mut self, label: &str, count: u64) {
        match self.0.iter_mut().find(|(own, _)| **own == *label) {
            Some((_, sum)) => *sum += count,
            None => self.0.push((label.into(), count)),
        }
    }

    /// Structured content mostly repeats the text of its result, so a value counts as often as the
    /// one of the two has it that has it more often.
    fn add_finds(&mut self, finds: &[Find<'_>], structured: Range<usize>) {
        let mut seen = BTreeMap::<_, [u64; 2]>::new();
        for find in finds {
            let side = usize::from(structured.contains(&find.range.start));
            let counts = seen.entry((find.label, find.digits)).or_default();
            counts[side] += 1;
            self.add(find.label, u64::from(counts[side] > counts[1 - side]));
        }
    }

    pub fn extend(&mut self, other: &Self) {
        other
            .iter()
            .for_each(|(label, count)| self.add(label, count));
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(label, count)| (&**label, *count))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl std::fmt::Display for FindCounts {
    /// `2 card, 1 secret`
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let counts: Vec<_> = self
            .iter()
            .map(|(label, count)| format!("{count} {label}"))
            .collect();
        f.write_str(&counts.join(", "))
    }
}

impl<'a> Masker<'a> {
    /// Masks a whole JSON-RPC message of a server. What the protocol needs stays.
    pub fn message(&self, message: &[u8]) -> Result<Masked<'a>, Unsearchable> {
        self.message_of(message, None)
    }

    /// The same for a server whose tools may be known. The handles that they take stay too.
    pub fn message_of(
        &self,
        message: &[u8],
        tools: Option<&'a dyn DeclaredHandles>,
    ) -> Result<Masked<'a>, Unsearchable> {
        let mut masked = Masked::default();
        if !self.masks.is_empty() {
            let changed = self.blobs(message, &mut masked)?;
            let message = changed.as_deref().unwrap_or(message);
            masked.bytes = self
                .apply(message, Place::Message, tools, &mut masked)?
                .or(changed);
        }
        Ok(masked)
    }

    /// Masks a message that may have events. Their cursors, ids, names and times stay.
    pub fn events(&self, message: &[u8]) -> Result<Masked<'a>, Unsearchable> {
        self.at(message, Place::EventMessage)
    }

    /// Masks any JSON value, such as the arguments of a call.
    pub fn value(&self, value: &[u8]) -> Result<Masked<'a>, Unsearchable> {
        self.at(value, Place::Data)
    }

    /// Masks the prose in a list or in a server's description of itself, such as descriptions and
    /// instructions. `json` may be the whole response.
    pub fn definitions(&self, json: &[u8]) -> Result<Masked<'a>, Unsearchable> {
        self.at(json, Place::Definition)
    }

    fn at(&self, json: &[u8], place: Place) -> Result<Masked<'a>, Unsearchable> {
        let mut masked = Masked::default();
        if !self.masks.is_empty() {
            masked.bytes = self.apply(json, place, None, &mut masked)?;
        }
        Ok(masked)
    }

    /// Masks the text in each blob as a string of its own. Returns the message if it has changed.
    fn blobs(&self, json: &[u8], masked: &mut Masked<'a>) -> Result<Option<Vec<u8>>, Unsearchable> {
        let mut changed: Option<Vec<u8>> = None;
        let mut kept = 0;
        for blob in blobs::blobs(json) {
            let Some((text, encoding)) = blobs::text_in(&json[blob.clone()]) else {
                continue;
            };
            let string = serde_json::Value::String(text).to_string();
            let Some(string) = self.apply(string.as_bytes(), Place::Text, None, masked)? else {
                continue;
            };
            let text = serde_json::from_slice(&string).map_err(|_| Unsearchable::NoJson)?;
            let out = changed.get_or_insert_default();
            out.extend_from_slice(&json[kept..blob.start]);
            out.extend_from_slice(BASE64.encode(encoding.encode(text)).as_bytes());
            kept = blob.end;
            check_growth(json, out)?;
        }
        if let Some(out) = &mut changed {
            out.extend_from_slice(&json[kept..]);
        }
        Ok(changed)
    }

    /// Adds the finds in `json` to `masked`. Returns the JSON with placeholders, if it has any.
    fn apply(
        &self,
        json: &[u8],
        place: Place,
        tools: Option<&'a dyn DeclaredHandles>,
        masked: &mut Masked<'a>,
    ) -> Result<Option<Vec<u8>>, Unsearchable> {
        let mut changed = None;
        let mut kept = 0;
        let mut keys = BTreeMap::<_, BTreeMap<&[u8], usize>>::new();
        let finds =
            Search::new(self.masks, self.credentials, &self.key.0, tools).run(json, place)?;
        if finds.is_empty() {
            return Ok(None);
        }
        let structured = (place == Place::Message)
            .then(|| structured_content(json))
            .flatten();
        masked
            .counts
            .add_finds(&finds, structured.unwrap_or_default());
        for find in finds {
            match find.mask.action {
                MaskAction::Record => continue,
                MaskAction::Mask => {}
                MaskAction::Deny => drop(masked.denied_by.get_or_insert((find.mask, find.label))),
            }
            masked.acting.get_or_insert(find.mask);
            let out = changed.get_or_insert_with(|| Vec::with_capacity(json.len() + 64));
            let quote = find
                .quote_level
                .map(|level| [b"\\".repeat((1 << level) - 1), b"\"".to_vec()].concat());
            out.extend_from_slice(&json[kept..find.range.start]);
            out.extend(quote.iter().flatten());
            placeholder::write(find.label, find.digits, find.is_in_uri, out);
            // Different values may have the same digits, and a parser keeps only one of two members with the same key.
            if find.is_in_key {
                let alike = keys.entry((find.label, find.digits)).or_default();
                let next = alike.len() + 1;
                if let ordinal @ 2.. = *alike.entry(&json[find.range.clone()]).or_insert(next) {
                    out.extend(format!(" ({ordinal})").bytes());
                }
            }
            out.extend(quote.iter().flatten());
            kept = find.range.end;
            check_growth(json, out)?;
        }
        if let Some(out) = &mut changed {
            out.extend_from_slice(&json[kept..]);
        }
        Ok(changed)
    }
}

/// A placeholder can be far longer than its value, because the quotes of deep levels are long.
fn check_growth(json: &[u8], masked: &[u8]) -> Result<(), Unsearchable> {
    if masked.len() > 8 * json.len() + (1 << 20) {
        return Err(Unsearchable::TooManyFinds);
    }
    Ok(())
}

/// Where a short text, such as a command line or a URL, has secrets as it is written. The places
/// are in order, and do not overlap.
pub fn secrets_in(text: &str) -> Vec<Range<usize>> {
    let mut all = Vec::new();
    secrets::search(text.as_bytes(), &[], |sighting| match sighting {
        Sighting::Shaped(range)
        | Sighting::Revealed(range)
        | Sighting::Named { value: range, .. }
        | Sighting::Needed(range) => {
            all.push(text.floor_char_boundary(range.start)..text.ceil_char_boundary(range.end));
        }
        Sighting::Given(_) | Sighting::Keyword(_) | Sighting::Heading(_) => {}
    });
    all.sort_by_key(|range| range.start);
    all.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    all
}
