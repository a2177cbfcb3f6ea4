//! Finds what masks cover in a message, as the model will read it: in decoded strings, and in the JSON inside them.
//!
//! A text is first searched as it is written, in one pass. Most texts have nothing, and are done then. Otherwise that pass only
//! says where to look: in JSON each string with a sighting is decoded and searched as a text of its own, and in prose the whole
//! text is decoded once more. The positions of the finds are then led back through each level to the written bytes.
//!
//! `json` walks the members of JSON, and `fields` finds the values of the names that a mask lists.
//! A value that only its name has revealed may stand elsewhere without it, so a message that has
//! one is searched a second time, with `repeated`.

mod fields;
mod json;
mod listed;
mod named;
mod repeated;

use super::{
    colours::{ESCAPE, Uncoloured},
    escapes::{self, WrittenPositions},
    handles::DeclaredHandles,
    lines::name_before,
    markup::{self, Unescaped},
    personal,
    place::Place,
    placeholder::{self, LEVELS_MAX},
    rule::{DataKind, DataKinds, Mask, MaskAction, MaskSide},
    secret_names::SecretName,
    secrets::{self, Sighting},
    tables,
    wide::Narrowed,
};
use listed::ListedFields;
use repeated::RepeatedValues;
use serde::de::IgnoredAny;
use std::{borrow::Cow, ops::Range, sync::Arc};

/// Most finds in one message.
pub(super) const FINDS_MAX: usize = 1_000_000;

/// Why a message cannot be searched. It must not pass then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsearchable {
    #[error("it is not valid JSON")]
    NoJson,
    #[error("it has more than {FINDS_MAX} values to mask")]
    TooManyFinds,
    #[error("it is nested too deeply")]
    TooDeep,
    #[error("a mask's pattern takes too long on it")]
    SlowPattern,
}

#[derive(Clone, Debug)]
pub(super) struct Find<'m> {
    pub range: Range<usize>,
    pub label: &'m str,
    pub mask: &'m Mask,
    pub digits: u16,
    /// The value is no string, so its placeholder needs quotes. They are escaped this many times.
    pub quote_level: Option<u8>,
    pub is_in_uri: bool,
    pub is_in_key: bool,
}

/// The search of one message.
pub(super) struct Search<'m> {
    masks: &'m [Arc<Mask>],
    credentials: &'m [Box<str>],
    key: &'m [u8; 16],
    tools: Option<&'m dyn DeclaredHandles>,
    kinds: DataKinds,
    has_excepted_fields: bool,
    /// The name of the field whose value is being searched, if any mask excepts fields.
    field_name: Vec<u8>,
    has_fields: bool,
    listed: ListedFields<'m>,
    /// `fields` reaches lines and tables too. It does not in arguments, where it may deny a call.
    reads_files: bool,
    has_patterns: bool,
    /// The string that is being searched is the value of a member such as `next_page_token`.
    is_in_position: bool,
    repeated: RepeatedValues<'m>,
    /// A field that is only recorded is searched for further ones, so each level of nesting reads its bytes again.
    field_bytes_left: usize,
    finds: Vec<Find<'m>>,
}

/// One bit for each eight bytes of a text, set where the first pass has seen something.
struct Sightings(Vec<u8>);

impl Sightings {
    fn note(&mut self, at: usize) {
        if self.0.len() <= at / 64 {
            self.0.resize(at / 64 + 1, 0);
        }
        self.0[at / 64] |= 1 << (at / 8 % 8);
    }

    #[inline]
    fn has(&self, range: &Range<usize>) -> bool {
        let is_set = |bit: usize| {
            self.0
                .get(bit / 8)
                .is_some_and(|byte| byte & 1 << (bit % 8) != 0)
        };
        // Nearly all bytes are zero, and most strings touch one or two.
        let bytes =
            (self.0.get(range.start / 64..).unwrap_or_default().iter()).take(range.len() / 64 + 2);
        bytes.fold(0, |any, byte| any | byte) != 0 && (range.start / 8..=range.end / 8).any(is_set)
    }
}

/// What the search of a text as it is written tells the search of its decoded form.
#[derive(Default)]
struct Hints {
    has_keyword: bool,
    /// The tokens of signed links. Decoding may put spaces into a link, which hide what it is.
    needed: Vec<Range<usize>>,
}

impl Hints {
    fn without_needed<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let mut text = Cow::Borrowed(text);
        for range in &self.needed {
            text.to_mut()[range.clone()].fill(b'x');
        }
        text
    }
}

impl<'m> Search<'m> {
    pub(super) fn new(
        masks: &'m [Arc<Mask>],
        credentials: &'m [Box<str>],
        key: &'m [u8; 16],
        tools: Option<&'m dyn DeclaredHandles>,
    ) -> Self {
        Self {
            masks,
            credentials,
            key,
            tools,
            has_excepted_fields: masks.iter().any(|mask| !mask.except_fields.is_empty()),
            field_name: Vec::new(),
            kinds: DataKinds::of(masks.iter().flat_map(|mask| &mask.find)),
            has_fields: masks.iter().any(|mask| !mask.fields.is_empty()),
            listed: ListedFields::of(masks),
            reads_files: (masks.iter())
                .any(|mask| !mask.fields.is_empty() && mask.side == MaskSide::Result),
            is_in_position: false,
            repeated: RepeatedValues::default(),
            has_patterns: masks.iter().any(|mask| !mask.patterns.is_empty()),
            field_bytes_left: 0,
            finds: Vec::new(),
        }
    }

    /// The finds in a JSON value. Those that are not only recorded are in order, and do not overlap.
    pub(super) fn run(mut self, json: &[u8], place: Place) -> Result<Vec<Find<'m>>, Unsearchable> {
        let sightings = self.sight(json);
        if !sightings.0.is_empty() || self.has_fields || self.has_patterns {
            serde_json::from_slice::<IgnoredAny>(json).map_err(|_| Unsearchable::NoJson)?;
            self.field_bytes_left = 4 * usize::from(LEVELS_MAX) * json.len();
            self.json(json, place, &sightings, 0)?;
            if self.field_bytes_left == 0 {
                return Err(Unsearchable::TooDeep);
            }
            if self.repeated.begin_search()? {
                self.repetitions(json, place)?;
            }
        }
        Ok(self.finds)
    }

    /// Searches the message again, for nothing but the values that it may repeat.
    fn repetitions(&mut self, json: &[u8], place: Place) -> Result<(), Unsearchable> {
        self.kinds = DataKinds::default();
        self.has_fields = false;
        self.reads_files = false;
        self.has_patterns = false;
        let acting = self
            .finds
            .partition_point(|find| find.mask.action != MaskAction::Record);
        let is_open = |at: usize| {
            let next = self.finds[..acting].partition_point(|find| find.range.end <= at);
            self.finds[..acting]
                .get(next)
                .is_none_or(|find| at < find.range.start)
        };
        let mut may_repeat = self.repeated.needs_escapes();
        self.repeated
            .search(json, |_, _, range| may_repeat |= is_open(range.start));
        if may_repeat
            || escapes::hiding(json)
                .chain(markup::hiding(json))
                .any(is_open)
        {
            self.json(json, place, &self.sight(json), 0)?;
            self.settle(0)?;
        }
        Ok(())
    }

    /// A find in the written bytes may run over several strings, each of which is searched again.
    fn sight(&self, json: &[u8]) -> Sightings {
        let mut sightings = Sightings(Vec::new());
        let mut note = |range: Range<usize>| {
            (range.start..=range.end)
                .step_by(8)
                .chain([range.end])
                .for_each(|at| sightings.note(at))
        };
        if self.kinds.has(DataKind::Secrets) {
            secrets::search(json, self.credentials, |sighting| match sighting {
                Sighting::Shaped(range)
                | Sighting::Given(range)
                | Sighting::Revealed(range)
                | Sighting::Named { value: range, .. }
                | Sighting::Needed(range) => note(range),
                Sighting::Keyword(at) | Sighting::Heading(at) => note(at..at),
            });
        }
        personal::search(json, self.kinds, |_, range| note(range));
        self.repeated.search(json, |_, _, range| note(range));
        if self.repeated.needs_escapes() {
            memchr::memchr_iter(b'\\', json).for_each(|at| note(at..at));
        }
        if self.kinds != DataKinds::default() || self.repeated.is_searched() {
            let hiding = escapes::hiding(json).chain(markup::hiding(json));
            hiding.for_each(|at| sightings.note(at));
        }
        sightings
    }

    /// Notes a find under the strongest of the masks that `covers` accepts, unless all of them make an exception.
    fn note(
        &mut self,
        label: &'m str,
        value: &[u8],
        range: Range<usize>,
        covers: impl Fn(&Mask) -> bool,
    ) -> Option<&mut Find<'m>> {
        let covering = self
            .masks
            .iter()
            .filter(|mask| covers(mask) && !mask.excepts(value));
        let mask = covering.rev().max_by_key(|mask| mask.action)?;
        self.push(label, mask, value, range)
    }

    fn push(
        &mut self,
        label: &'m str,
        mask: &'m Mask,
        value: &[u8],
        range: Range<usize>,
    ) -> Option<&mut Find<'m>> {
        if self.finds.len() > FINDS_MAX {
            return None;
        }
        self.finds.push(Find {
            range,
            label,
            mask,
            digits: placeholder::digits(self.key, value),
            quote_level: None,
            is_in_uri: false,
            is_in_key: false,
        });
        self.finds.last_mut()
    }

    /// Searches a decoded string.
    fn text(&mut self, text: &[u8], level: u8) -> Result<(), Unsearchable> {
        if level > LEVELS_MAX {
            return Err(Unsearchable::TooDeep);
        }
        if matches!(
            text.trim_ascii(),
            [b'{', .., b'}'] | [b'[', .., b']'] | [b'"', .., b'"']
        ) {
            let sightings = self.sight(text);
            if sightings.0.is_empty()
                && !self.has_fields
                && !self.has_patterns
                && !text.contains(&ESCAPE)
            {
                return Ok(());
            }
            if !self.has_json_credential(text) && serde_json::from_slice::<IgnoredAny>(text).is_ok()
            {
                return self.json(text, Place::Data, &sightings, level);
            }
        }
        self.prose(text, level, LEVELS_MAX)
    }

    /// Whether a text has a credential that is JSON itself, such as a service account's key. No single string contains that.
    fn has_json_credential(&self, text: &[u8]) -> bool {
        let spans_values =
            |credential: &&str| credential.contains('"') || credential.starts_with('[');
        let mut credentials = self
            .credentials
            .iter()
            .map(|credential| &**credential)
            .filter(spans_values);
        self.kinds.has(DataKind::Secrets)
            && credentials
                .any(|credential| memchr::memmem::find(text, credential.as_bytes()).is_some())
    }

    /// Searches a text that is no JSON. It is decoded `rounds` more times at most.
    fn prose(&mut self, text: &[u8], level: u8, rounds: u8) -> Result<(), Unsearchable> {
        let first = self.finds.len();
        let hints = self.data_in_prose(text);
        let masks = if self.has_patterns { self.masks } else { &[] };
        for mask in masks {
            for pattern in &mask.patterns {
                let note = |range: Range<usize>| {
                    self.note(pattern.name(), &text[range.clone()], range, |own| {
                        std::ptr::eq(own, &**mask)
                    });
                };
                pattern
                    .each_match(text, note)
                    .ok_or(Unsearchable::SlowPattern)?;
            }
        }
        // A colour code before a value would be taken for the value.
        if self.has_fields && !text.contains(&ESCAPE) {
            self.fields_in_prose(text, level);
        }
        self.settle(first)?;
        if rounds > 0
            && let Some(plain) = Narrowed::of(text)
        {
            let first_plain = self.finds.len();
            self.prose(&plain.text, level, rounds - 1)?;
            for find in &mut self.finds[first_plain..] {
                find.range = plain.in_wide(&find.range);
            }
            return self.settle(first);
        }
        if let Some(plain) = Uncoloured::of(text) {
            let first_plain = self.finds.len();
            self.prose(&plain.text, level, rounds)?;
            for find in &mut self.finds[first_plain..] {
                find.range = plain.in_coloured(&find.range);
            }
            return self.settle(first);
        }
        if rounds > 0 {
            self.behind_escapes(&hints.without_needed(text), &hints, level, rounds - 1)?;
            self.settle(first)?;
        }
        Ok(())
    }

    /// Notes the kinds of data, and the repeated values, that a text has as it is written.
    fn data_in_prose(&mut self, text: &[u8]) -> Hints {
        let mut hints = Hints::default();
        let mut has_heading = false;
        if self.kinds.has(DataKind::Secrets) {
            let is_position = self.is_in_position && secrets::is_jwt(text);
            secrets::search(text, self.credentials, |sighting| match sighting {
                Sighting::Shaped(range) if is_position && range.len() == text.len() => {}
                Sighting::Shaped(range) | Sighting::Given(range) => {
                    self.note_kind(DataKind::Secrets, text, range);
                }
                Sighting::Revealed(range) => self.note_revealed(text, range),
                Sighting::Named { name, value } => self.note_named(&text[name], text, value),
                Sighting::Needed(range) => hints.needed.push(range),
                Sighting::Keyword(_) => hints.has_keyword = true,
                Sighting::Heading(_) => has_heading = true,
            });
        }
        if has_heading {
            let is_secret = |heading: &[u8]| SecretName::of(heading).is_some();
            tables::cells_in_lines(text, is_secret, |heading, cell| {
                let kind = SecretName::of(heading).map(SecretName::needing_generated_value);
                self.named_secret(heading, kind, text, cell);
            });
        }
        personal::search(text, self.kinds, |kind, range| {
            self.note_kind(kind, text, range);
        });
        if self.repeated.is_searched() {
            let repeated = std::mem::take(&mut self.repeated);
            repeated.search(text, |label, mask, range| {
                self.push(label, mask, &text[range.clone()], range);
            });
            self.repeated = repeated;
        }
        hints
    }

    /// Prose may quote JSON, with its escapes, and may have those of other formats. Each round
    /// decodes only one of the two kinds, which keeps the time linear.
    fn behind_escapes(
        &mut self,
        text: &[u8],
        hints: &Hints,
        level: u8,
        rounds: u8,
    ) -> Result<(), Unsearchable> {
        let first = self.finds.len();
        let has_markup = markup::hiding(text).next().is_some();
        let looks_further = hints.has_keyword
            || has_markup
            || self.has_fields
            || self.has_patterns
            || self.repeated.needs_escapes()
            || escapes::hiding(text).next().is_some();
        if looks_further && level < LEVELS_MAX {
            let inner = decoded(text);
            if inner.len() < text.len() {
                self.prose(&inner, level + 1, rounds)?;
                self.lead_back(first, text, 0);
                return Ok(());
            }
        }
        if let Some(plain) = has_markup.then(|| Unescaped::of(text)).flatten() {
            self.prose(&plain.text, level, rounds)?;
            for find in &mut self.finds[first..] {
                find.range = plain.in_written(&find.range);
            }
        }
        Ok(())
    }

    fn note_revealed(&mut self, text: &[u8], range: Range<usize>) {
        if let Some(find) = self.note_kind(DataKind::Secrets, text, range) {
            let find = find.clone();
            self.repeated.add(&text[find.range.clone()], &find);
        }
    }

    fn note_kind(
        &mut self,
        kind: DataKind,
        text: &[u8],
        range: Range<usize>,
    ) -> Option<&mut Find<'m>> {
        // A find that reaches a bound of its length may end inside a character, whose rest would be no UTF-8.
        let is_inside = |at: &usize| matches!(text.get(*at), Some(0x80..0xc0));
        let before = (1..=range.start)
            .rev()
            .take(3)
            .take_while(is_inside)
            .count();
        let behind = (range.end..).take(3).take_while(is_inside).count();
        let range = range.start - before..range.end + behind;
        let names = self.has_excepted_fields.then(|| {
            [
                self.field_name.clone(),
                name_before(text, range.start).to_vec(),
            ]
        });
        self.note(kind.label(), &text[range.clone()], range, |mask| {
            mask.find.contains(&kind)
                && !names.iter().flatten().any(|name| mask.excepts_field(name))
        })
    }

    /// Turns the positions of the finds from `first` on, which are in the decoded text, into those of the text around `written`.
    fn lead_back(&mut self, first: usize, written: &[u8], offset: usize) {
        let (mut starts, mut ends) = (
            WrittenPositions::new(written),
            WrittenPositions::new(written),
        );
        let finds = &mut self.finds[first..];
        finds.sort_by_key(|find| find.range.end);
        finds
            .iter_mut()
            .for_each(|find| find.range.end = offset + ends.of(find.range.end));
        finds.sort_by_key(|find| find.range.start);
        finds
            .iter_mut()
            .for_each(|find| find.range.start = offset + starts.of(find.range.start));
    }

    /// Sorts the finds from `first` on, and joins those that overlap. Finds that are only recorded are joined with each other.
    fn settle(&mut self, first: usize) -> Result<(), Unsearchable> {
        if self.finds.len() > FINDS_MAX {
            return Err(Unsearchable::TooManyFinds);
        }
        if self.finds.len() < first + 2 {
            return Ok(());
        }
        let is_recorded = |find: &Find<'_>| find.mask.action == MaskAction::Record;
        let mut finds = self.finds.split_off(first);
        finds.sort_by_key(|find| {
            (
                is_recorded(find),
                find.range.start,
                std::cmp::Reverse(find.range.end),
            )
        });
        finds.dedup_by(|next, kept| {
            let overlaps =
                is_recorded(next) == is_recorded(kept) && next.range.start < kept.range.end;
            if overlaps {
                kept.range.end = kept.range.end.max(next.range.end);
                if next.mask.action > kept.mask.action {
                    (kept.mask, kept.label) = (next.mask, next.label);
                }
            }
            overlaps
        });
        self.finds.append(&mut finds);
        Ok(())
    }
}

fn decoded(written: &[u8]) -> Cow<'_, [u8]> {
    match memchr::memchr(b'\\', written) {
        Some(_) => escapes::decoded(written).into(),
        None => written.into(),
    }
}
