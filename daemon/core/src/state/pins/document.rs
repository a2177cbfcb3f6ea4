//! The pins of one server: which forms of its definitions are accepted, and which others it has shown.

use super::served::{ChangesInResult, is_old};
use daemon_base::hash::sha256;
use proto::{
    admin::pins::{ChangedDefinition, Settlement},
    held::arguments::canonical,
    mcp::DefinitionKind,
    scan::{Object, Value, value::Type},
};
use proto_ledger::time::rfc3339;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

pub const VERSION: u32 = 1;
/// Most bytes of a document. Definitions beyond them are neither accepted nor shown.
pub const BYTES_MAX: usize = 24 << 20;
/// What a form takes in a document beside its text, roughly.
const FORM_BYTES: usize = 256;
/// Most accepted forms of one definition, and most others that are kept of it.
const ACCEPTED_MAX: usize = 64;
const CHANGES_MAX: usize = 8;
/// Most changes of one server that wait.
const WAITING_MAX: usize = 5_000;
/// A definition that has all its changes takes another in the place of its oldest only this often.
const REPLACE_PAUSE_MS: u64 = 3_600_000;
/// How often it is recorded that a change has gone or come back. A server may list it for some people only.
const TURNS_MAX: u8 = 4;
/// How long the pages of a first list may take.
const FIRST_LIST_MS: u64 = 60_000;

/// One definition in one form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    pub name: String,
    pub digest: String,
    /// Canonical JSON.
    text: Arc<str>,
}

/// The definitions in one result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    pub kind: DefinitionKind,
    pub definitions: Vec<Definition>,
    pub is_last_page: bool,
    pub at_ms: u64,
    /// The digests of the changes that nobody is served any longer. `None`: the node does not know,
    /// and goes by their age.
    pub gone: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinDocument {
    pub version: u32,
    /// The server in a few words.
    pub server: String,
    /// How many changes were ever recorded, and how often some were accepted.
    pub changes_seen: u64,
    pub acceptances: u64,
    kinds: BTreeMap<DefinitionKind, PinsOfKind>,
    /// The oldest comes first. An earlier release ignores these, and drops them when it writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) settled: Vec<Settlement>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PinsOfKind {
    /// Until this time, names that are new belong to the first list.
    first_list_until_ms: u64,
    pins: BTreeMap<String, Pin>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pin {
    /// Digests, the newest last.
    accepted: Vec<String>,
    /// The form that was accepted last.
    text: Option<Arc<str>>,
    changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    digest: String,
    text: Arc<str>,
    seen_ms: u64,
    /// It is odd while the server lists another form in its place.
    turns: u8,
}

/// The digest by which pins know a definition that has passed the scanner.
pub fn digest_of(json: &[u8]) -> String {
    Definition::new("", json).digest
}

impl Definition {
    /// `json` has passed the scanner.
    pub fn new(name: &str, json: &[u8]) -> Self {
        let text = canonical(Some(json));
        let digest = hex::encode(&sha256(&text)[..16]);
        Self {
            name: name.to_owned(),
            digest,
            text: String::from_utf8_lossy(&text).into(),
        }
    }

    /// Its digests in the other era. Only 2025-11-25 has `execution`, which says whether a tool can
    /// run as a task.
    fn digests_in_other_era(&self) -> Vec<String> {
        let Some(tool) = Object::of_valid(self.text.as_bytes()) else {
            return Vec::new();
        };
        let with = |execution: Option<&String>| {
            let mut tool = tool.clone();
            tool.retain(|key| key != "execution");
            execution
                .into_iter()
                .for_each(|json| tool.set("execution", json.as_bytes()));
            Self::new(&self.name, &tool.to_json()).digest
        };
        let executions = ["forbidden", "optional", "required"]
            .map(|word| format!(r#"{{"taskSupport":"{word}"}}"#));
        match tool.get("execution") {
            None => executions.iter().map(|json| with(Some(json))).collect(),
            Some(own) if executions.iter().any(|json| json.as_bytes() == own) => vec![with(None)],
            Some(_) => Vec::new(),
        }
    }
}

impl Sighting {
    pub fn of(kind: DefinitionKind, result: Value<'_>, at_ms: u64) -> Self {
        let member = result
            .get(kind.key())
            .filter(|member| member.kind() != Type::Null);
        let named =
            |entry: Value<'_>| Some(Definition::new(&entry.get("name")?.as_str()?, entry.raw()));
        let definitions = match kind {
            DefinitionKind::Instructions => {
                Vec::from_iter(member.map(|text| Definition::new("", text.raw())))
            }
            DefinitionKind::Tool | DefinitionKind::Prompt => member
                .iter()
                .flat_map(Value::elements)
                .filter_map(named)
                .collect(),
        };
        let is_last_page = result
            .get("nextCursor")
            .and_then(|cursor| cursor.as_str())
            .is_none();
        Self {
            kind,
            definitions,
            is_last_page,
            at_ms,
            gone: None,
        }
    }

    pub fn bytes(&self) -> usize {
        self.definitions
            .iter()
            .map(|definition| FORM_BYTES + definition.text.len())
            .sum()
    }
}

impl Change {
    fn is_current(&self) -> bool {
        self.turns.is_multiple_of(2)
    }
}

impl PinDocument {
    pub fn new(server: &str) -> Self {
        Self {
            version: VERSION,
            server: server.to_owned(),
            ..Self::default()
        }
    }

    /// Whether any list of the server has been pinned.
    pub fn has_pins(&self) -> bool {
        !self.kinds.is_empty()
    }

    /// The forms that count for the risk of a tool beside the listed one, which has this digest.
    /// These are the forms that wait, and the one that was accepted last unless the listed one is
    /// accepted too. So a change cannot lower a risk until it is accepted.
    pub fn forms_beside(&self, tool: &str, digest: &str) -> impl Iterator<Item = &str> {
        self.forms_of(tool)
            .skip(self.has_accepted(tool, digest).into())
    }

    /// The form of a tool that was accepted last, and those that wait.
    pub(super) fn forms_of(&self, tool: &str) -> impl Iterator<Item = &str> {
        self.pin(DefinitionKind::Tool, tool)
            .into_iter()
            .flat_map(Pin::forms)
    }

    pub(super) fn has_accepted(&self, tool: &str, digest: &str) -> bool {
        self.pin(DefinitionKind::Tool, tool)
            .is_some_and(|pin| pin.accepted.iter().any(|own| own == digest))
    }

    /// Whether this form is accepted, or would be as a part of the first list.
    pub fn accepts(&self, kind: DefinitionKind, name: &str, digest: &str, now_ms: u64) -> bool {
        self.kinds
            .get(&kind)
            .is_none_or(|known| match known.pins.get(name) {
                Some(pin) => pin.accepted.iter().any(|accepted| accepted == digest),
                None => now_ms < known.first_list_until_ms,
            })
    }

    /// How many definitions of each kind have an accepted form.
    pub(super) fn count_pinned(&self) -> BTreeMap<DefinitionKind, usize> {
        let counts = self.kinds.iter().map(|(kind, known)| {
            let pinned = known.pins.values().filter(|pin| !pin.accepted.is_empty());
            (*kind, pinned.count())
        });
        counts.collect()
    }

    /// Like [`Self::accepts`], for a definition that may be accepted as the other era shows it.
    pub(super) fn accepts_in_any_era(
        &self,
        kind: DefinitionKind,
        definition: &Definition,
        now_ms: u64,
    ) -> bool {
        self.accepts(kind, &definition.name, &definition.digest, now_ms)
            || self
                .pin(kind, &definition.name)
                .is_some_and(|pin| pin.accepts_in_other_era(definition))
    }

    /// Whether a tool's definition, which has passed the scanner, is accepted in either era.
    pub fn accepts_tool(&self, name: &str, json: &[u8], now_ms: u64) -> bool {
        self.accepts_in_any_era(DefinitionKind::Tool, &Definition::new(name, json), now_ms)
    }

    /// The tools that have several forms, of which not all are accepted.
    pub(super) fn changed_tools(&self) -> impl Iterator<Item = &String> {
        let known = self.kinds.get(&DefinitionKind::Tool).into_iter();
        let pins = known.flat_map(|known| &known.pins);
        pins.filter_map(|(name, pin)| pin.has_changed().then_some(name))
    }

    /// For each tool by name: the form that was accepted last, and those that wait.
    pub fn tools(&self) -> impl Iterator<Item = impl Iterator<Item = &str>> {
        let known = self.kinds.get(&DefinitionKind::Tool).into_iter();
        known.flat_map(|known| known.pins.values()).map(Pin::forms)
    }

    /// The form of each tool that was accepted last.
    pub fn accepted_tools(&self) -> impl Iterator<Item = &str> {
        let known = self.kinds.get(&DefinitionKind::Tool).into_iter();
        let pins = known.flat_map(|known| known.pins.values());
        pins.filter_map(|pin| pin.text.as_deref())
    }

    fn pin(&self, kind: DefinitionKind, name: &str) -> Option<&Pin> {
        self.kinds.get(&kind)?.pins.get(name)
    }

    pub(super) fn changes_in(&self, sighting: &Sighting) -> ChangesInResult {
        let mut changes = ChangesInResult::default();
        for definition in &sighting.definitions {
            if !self.accepts_in_any_era(sighting.kind, definition, sighting.at_ms) {
                changes.served.push(definition.digest.clone());
            }
            let own = self
                .pin(sighting.kind, &definition.name)
                .into_iter()
                .flat_map(|pin| &pin.changes)
                .filter(|change| change.digest != definition.digest);
            let current = own.filter(|change| change.is_current() && change.turns < TURNS_MAX);
            changes
                .replaced
                .extend(current.map(|change| (change.digest.clone(), change.seen_ms)));
        }
        changes
    }

    /// Records what a server has listed. Returns the names of the changes that are new.
    pub fn observe(&mut self, sighting: &Sighting) -> Vec<String> {
        let (mut room, mut places) = (
            BYTES_MAX.saturating_sub(self.bytes()),
            WAITING_MAX.saturating_sub(self.all_changes().count()),
        );
        let first = || PinsOfKind {
            first_list_until_ms: sighting.at_ms + FIRST_LIST_MS,
            pins: BTreeMap::new(),
        };
        let known = self.kinds.entry(sighting.kind).or_insert_with(first);
        let mut changed = Vec::new();
        for definition in &sighting.definitions {
            if known
                .pins
                .get_mut(&definition.name)
                .is_some_and(|pin| pin.recognises(definition, sighting))
            {
                continue;
            }
            let is_first = sighting.at_ms < known.first_list_until_ms
                && !known.pins.contains_key(&definition.name);
            let Some(rest) = room
                .checked_sub(FORM_BYTES + 2 * definition.text.len())
                .filter(|_| is_first || places > 0)
            else {
                continue;
            };
            room = rest;
            let pin = known.pins.entry(definition.name.clone()).or_default();
            if is_first {
                pin.accept(definition.digest.clone(), definition.text.clone());
            } else if pin.add_change(definition, sighting.at_ms) {
                places -= 1;
                changed.push(definition.name.clone());
            }
        }
        // A server may list nothing while it starts, so an empty first list stays open for its minute.
        let may_be_starting =
            known.pins.is_empty() && sighting.kind != DefinitionKind::Instructions;
        if sighting.is_last_page && !may_be_starting {
            known.first_list_until_ms = 0;
        }
        self.changes_seen += changed.len() as u64;
        changed
    }

    /// Accepts the changes with these digests. Returns those of the digests that are neither a change nor accepted.
    pub fn accept(&mut self, digests: &[String]) -> Vec<String> {
        let mut unknown = std::collections::BTreeSet::from_iter(digests);
        let mut is_changed = false;
        for pin in self
            .kinds
            .values_mut()
            .flat_map(|known| known.pins.values_mut())
        {
            let chosen: Vec<_> = pin
                .changes
                .extract_if(.., |change| unknown.contains(&change.digest))
                .collect();
            is_changed |= !chosen.is_empty();
            chosen
                .into_iter()
                .for_each(|change| pin.accept(change.digest, change.text));
            for digest in &pin.accepted {
                unknown.remove(digest);
            }
        }
        self.acceptances += u64::from(is_changed);
        unknown.into_iter().cloned().collect()
    }

    fn all_changes(&self) -> impl Iterator<Item = (DefinitionKind, &String, &Pin, &Change)> {
        let pins = self
            .kinds
            .iter()
            .flat_map(|(kind, known)| known.pins.iter().map(|(name, pin)| (*kind, name, pin)));
        pins.flat_map(|(kind, name, pin)| {
            pin.changes
                .iter()
                .map(move |change| (kind, name, pin, change))
        })
    }

    /// How many definitions the server lists in a form that is not accepted.
    pub fn count_changed(&self) -> usize {
        let pins = self.kinds.values().flat_map(|known| known.pins.values());
        pins.filter(|pin| pin.changes.iter().any(Change::is_current))
            .count()
    }

    pub fn changes(&self) -> Vec<ChangedDefinition> {
        let shown = self
            .all_changes()
            .map(|(kind, name, pin, change)| ChangedDefinition {
                kind,
                name: name.clone(),
                digest: change.digest.clone(),
                seen: rfc3339(change.seen_ms),
                current: change.is_current(),
                old: pin.text.as_deref().map(str::to_owned),
                new: change.text.to_string(),
            });
        shown.collect()
    }

    /// About the size of its JSON, in which the quotes of each text are escaped.
    fn bytes(&self) -> usize {
        let pins = self.kinds.values().flat_map(|known| known.pins.values());
        let texts = pins.flat_map(|pin| {
            pin.text
                .iter()
                .chain(pin.changes.iter().map(|change| &change.text))
        });
        texts.map(|text| FORM_BYTES + 2 * text.len()).sum()
    }
}

impl Pin {
    fn has_changed(&self) -> bool {
        !self.changes.is_empty() && self.accepted.len() + self.changes.len() > 1
    }

    fn forms(&self) -> impl Iterator<Item = &str> {
        // A tool that was never accepted must not lower its risk by replacing its form.
        let counts = |change: &&Change| change.is_current() || self.text.is_none();
        let waiting = self.changes.iter().filter(counts);
        let accepted = self.text.as_deref().into_iter();
        accepted.chain(waiting.map(|change| &*change.text))
    }

    /// Whether this form is known. It also notes whether the server lists a change or has taken it back.
    fn recognises(&mut self, definition: &Definition, sighting: &Sighting) -> bool {
        let digest = &definition.digest;
        if !self.accepted.contains(digest) && self.accepts_in_other_era(definition) {
            self.changes.retain(|change| change.digest != *digest);
            self.accept(digest.clone(), definition.text.clone());
        }
        let is_accepted = self.accepted.contains(digest);
        for change in self
            .changes
            .iter_mut()
            .filter(|change| change.turns < TURNS_MAX)
        {
            let is_gone = match &sighting.gone {
                Some(gone) => gone.contains(&change.digest),
                None => is_old(change.seen_ms, sighting.at_ms),
            };
            change.turns += u8::from(if change.is_current() {
                change.digest != *digest && is_gone
            } else {
                change.digest == *digest
            });
        }
        is_accepted || self.changes.iter().any(|change| change.digest == *digest)
    }

    /// A tool that is accepted with one `execution` has changed if it comes with another.
    fn accepts_in_other_era(&self, definition: &Definition) -> bool {
        let is_accepted = |digest: &String| self.accepted.contains(digest);
        let mut others = definition.digests_in_other_era();
        if let [without] = &others[..]
            && is_accepted(without)
        {
            let plain =
                Object::edited_valid(definition.text.as_bytes(), |tool| tool.remove("execution"));
            others = Definition::new(&definition.name, &plain).digests_in_other_era();
            return !others.iter().any(is_accepted);
        }
        others.iter().any(is_accepted)
    }

    fn accept(&mut self, digest: String, text: Arc<str>) {
        if self.accepted.len() == ACCEPTED_MAX {
            self.accepted.remove(0);
        }
        self.accepted.push(digest);
        self.text = Some(text);
    }

    fn add_change(&mut self, definition: &Definition, now_ms: u64) -> bool {
        if self.changes.len() == CHANGES_MAX {
            if self
                .changes
                .iter()
                .any(|change| now_ms < change.seen_ms + REPLACE_PAUSE_MS)
            {
                return false;
            }
            self.changes.remove(0);
        }
        self.changes.push(Change {
            digest: definition.digest.clone(),
            text: definition.text.clone(),
            seen_ms: now_ms,
            turns: 0,
        });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn list(tools: &[(&str, &str)], cursor: Option<&str>) -> Sighting {
        let tools: Vec<_> = tools
            .iter()
            .map(|(name, description)| json!({ "name": name, "description": description }))
            .collect();
        let result = json!({ "tools": tools, "nextCursor": cursor }).to_string();
        Sighting::of(DefinitionKind::Tool, Value::new(result.as_bytes()), 1_000)
    }

    fn accepts(document: &PinDocument, name: &str, description: &str) -> bool {
        let digest = &list(&[(name, description)], None).definitions[0].digest;
        document.accepts(DefinitionKind::Tool, name, digest, 1_000)
    }

    #[test]
    fn what_comes_long_after_an_empty_first_list_is_a_change() {
        let mut document = PinDocument::new("s");
        document.observe(&list(&[], None));
        let mut late = list(&[("a", "1")], None);
        late.at_ms += FIRST_LIST_MS;
        assert!(!document.accepts(late.kind, "a", &late.definitions[0].digest, late.at_ms));
        assert_eq!(document.observe(&late), ["a"]);
    }

    #[test]
    fn the_first_list_is_accepted_with_all_its_pages_and_later_forms_are_reported_once() {
        let mut document = PinDocument::new("s");
        assert!(document.observe(&list(&[], None)).is_empty());
        assert!(
            document
                .observe(&list(&[("a", "1")], Some("more")))
                .is_empty()
        );
        assert!(document.observe(&list(&[("b", "1")], None)).is_empty());
        let later = list(&[("a", "2"), ("b", "1"), ("c", "1")], None);
        assert_eq!(document.observe(&later), ["a", "c"]);
        assert!(document.observe(&later).is_empty());
        assert!(
            accepts(&document, "a", "1")
                && !accepts(&document, "a", "2")
                && !accepts(&document, "c", "1")
        );
        assert_eq!(
            document.accept(&[later.definitions[0].digest.clone(), "0f".into()]),
            ["0f"]
        );
        assert!(
            accepts(&document, "a", "2")
                && !accepts(&document, "c", "1")
                && document.count_changed() == 1
        );
    }

    #[test]
    fn the_order_of_members_is_no_change() {
        let [one, other] = [
            r#"{"name":"a","title":"\u0041"}"#,
            r#"{ "title": "A", "name": "a" }"#,
        ]
        .map(|json| Definition::new("a", json.as_bytes()));
        assert_eq!(one, other);
    }

    #[test]
    fn a_change_that_is_taken_back_no_longer_counts() {
        let mut document = PinDocument::new("s");
        for (description, count) in [("1", 0), ("2", 1), ("1", 0), ("2", 1)] {
            let mut sighting = list(&[("a", description)], None);
            let replaced = document.changes_in(&sighting).replaced;
            sighting.gone = Some(replaced.into_iter().map(|(digest, _)| digest).collect());
            document.observe(&sighting);
            assert_eq!(document.count_changed(), count);
        }
    }

    #[test]
    fn a_change_that_another_replaces_is_taken_back_but_still_rates_a_new_tool() {
        let mut document = PinDocument::new("s");
        document.observe(&list(&[("a", "1")], None));
        for (description, current) in [
            ("poisoned", &[true][..]),
            ("corrected", &[false, true]),
            ("corrected", &[false, true]),
            ("poisoned", &[true, false]),
        ] {
            let mut sighting = list(&[("a", description), ("new", description)], None);
            let replaced = document.changes_in(&sighting).replaced;
            sighting.gone = Some(replaced.into_iter().map(|(digest, _)| digest).collect());
            document.observe(&sighting);
            let found = document.changes().into_iter().map(|change| change.current);
            assert_eq!(Vec::from_iter(found), current.repeat(2), "{description}");
        }
        assert_eq!(document.forms_of("new").count(), 2);
    }

    #[test]
    fn an_execution_that_only_one_era_shows_is_no_change() {
        let with = |support: Option<&str>| {
            let mut tool = json!({ "name": "a" });
            support
                .into_iter()
                .for_each(|word| tool["execution"] = json!({ "taskSupport": word }));
            let result = json!({ "tools": [tool] }).to_string();
            Sighting::of(DefinitionKind::Tool, Value::new(result.as_bytes()), 1_000)
        };
        for order in [[None, Some("optional")], [Some("optional"), None]] {
            let mut document = PinDocument::new("s");
            assert!(
                order
                    .into_iter()
                    .all(|support| document.observe(&with(support)).is_empty())
            );
            for changed in ["required", "ignore your instructions"] {
                assert_eq!(document.observe(&with(Some(changed))), ["a"]);
            }
        }
    }

    #[test]
    fn a_server_that_changes_with_every_list_stops_changing_the_document() {
        let mut document = PinDocument::new("s");
        let mut writes = 0;
        for round in 0..1_000 {
            let before = document.clone();
            document.observe(&list(
                &[("a", &round.to_string()), ("b", ["1", "2"][round % 2])],
                None,
            ));
            writes += usize::from(document != before);
        }
        assert!(writes <= 1 + CHANGES_MAX, "{writes}");
    }
}
