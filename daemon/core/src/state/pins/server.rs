//! What one node knows of one server's pins.

use super::{
    document::{BYTES_MAX, Definition, PinDocument, Sighting},
    served::{ChangesInResult, ServedChanges},
};
use crate::{base::clock, lock};
use proto::{
    mcp::DefinitionKind,
    policy::{Rating, ToolRisk},
    replies::AcceptedDefinitions,
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
    time::{Duration, Instant},
};

/// For how long a caller's calls are judged by the list that passed last, if no node reports a change meanwhile.
const LIST_LIFE: Duration = Duration::from_secs(60);
/// Most results that are recognised by their hash.
const RESULTS_MAX: usize = 256;
/// Most lists of readers. Each session has its own, and one that is forgotten is requested again.
const LISTS_MAX: usize = 4_096;
/// Most reports of one server in an hour.
const REPORTS_MAX: usize = 10;
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub struct ServerPins(pub(super) Mutex<KnownPins>);

#[derive(Debug, Default)]
pub(super) struct KnownPins {
    /// The stored document with the sightings that are not stored yet. `None`: it has not been read.
    pub document: Option<PinDocument>,
    pub version: u64,
    /// When the store last had this version.
    pub confirmed: Option<Instant>,
    pub unsaved: Vec<Sighting>,
    pub is_saving: bool,
    /// Whether the last write has failed.
    pub has_failed: bool,
    /// See [`PinDocument::count_pinned`], for the stored document.
    stored_pins: BTreeMap<DefinitionKind, usize>,
    /// The changes that the write under way is the first to record. They are kept here because a
    /// write can outlast its task.
    pub unreported: Vec<(DefinitionKind, String)>,
    /// How many definitions have changed, as the store said last.
    pub changed: usize,
    /// The results that were observed under this version, by their hashes.
    results: HashMap<u64, ChangesInResult>,
    served: ServedChanges,
    /// By reader. Only `enforce` keeps these.
    lists: HashMap<(String, DefinitionKind), ReadersList>,
    /// The risks of the forms of each changed tool that has been called since the document changed.
    risks: HashMap<String, Vec<ToolRisk>>,
    reports: Vec<Instant>,
    /// When the server last said that its lists have changed.
    outdated: Option<Instant>,
}

/// The forms that a server has listed to one reader.
#[derive(Debug)]
struct ReadersList {
    /// A name that one page has twice has both digests.
    digests: HashMap<String, Vec<String>>,
    is_whole: bool,
    listed: Instant,
    /// See [`PinDocument::changes_seen`].
    changes_seen: u64,
}

/// What pins say about a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinStanding {
    Accepted,
    Changed,
    /// The server's list lacks it.
    Unlisted,
    /// The node has no list of this reader that is recent enough.
    Unknown,
}

impl KnownPins {
    pub(super) fn has_result(&self, hash: u64) -> bool {
        self.results.contains_key(&hash)
    }

    /// Notes that a reader has got the result with this hash. Returns the changes that nobody is
    /// served any longer, if that is known. `sighting` is needed unless the node has the result.
    pub(super) fn serve(
        &mut self,
        reader: u64,
        hash: u64,
        sighting: Option<&Sighting>,
    ) -> Option<Vec<String>> {
        if let Some(sighting) = sighting.filter(|_| !self.has_result(hash)) {
            if self.results.len() == RESULTS_MAX {
                self.results.clear();
            }
            self.results
                .insert(hash, self.document.as_ref()?.changes_in(sighting));
        }
        Some(
            self.served
                .note(reader, self.results.get(&hash)?, clock::now().unix_ms),
        )
    }

    /// Takes a sighting into the node's document, and keeps it for the store if it may change that one.
    /// Returns whether it may.
    pub(super) fn observe(&mut self, sighting: Sighting, reader: Option<String>) -> bool {
        let is_news = self.document.as_mut().is_none_or(|document| {
            let before = document.clone();
            document.observe(&sighting);
            *document != before
        });
        if is_news {
            self.risks.clear();
        }
        if let Some(reader) = reader {
            self.note_list(reader, &sighting);
        }
        let is_kept = |kept: &Sighting| {
            (kept.kind, &kept.definitions, &kept.gone)
                == (sighting.kind, &sighting.definitions, &sighting.gone)
        };
        let has_room = self.unsaved.iter().map(Sighting::bytes).sum::<usize>() < BYTES_MAX;
        if is_news && has_room && !self.unsaved.last().is_some_and(is_kept) {
            self.unsaved.push(sighting);
        }
        is_news
    }

    fn note_list(&mut self, reader: String, sighting: &Sighting) {
        let changes_seen = self
            .document
            .as_ref()
            .map_or(0, |document| document.changes_seen);
        let key = (reader, sighting.kind);
        // The pages of one list follow each other.
        let earlier = self
            .lists
            .remove(&key)
            .filter(|list| !list.is_whole && clock::since(list.listed) < LIST_LIFE);
        let (mut digests, listed) = earlier.map_or_else(
            || (HashMap::new(), clock::instant()),
            |list| (list.digests, list.listed),
        );
        sighting
            .definitions
            .iter()
            .for_each(|definition| drop(digests.remove(&definition.name)));
        for Definition { name, digest, .. } in &sighting.definitions {
            digests
                .entry(name.clone())
                .or_default()
                .push(digest.clone());
        }
        if self.lists.len() >= LISTS_MAX {
            let mut times = Vec::from_iter(self.lists.values().map(|list| list.listed));
            let median = *times.select_nth_unstable(LISTS_MAX / 2).1;
            self.lists.retain(|_, list| list.listed > median);
        }
        self.lists.insert(
            key,
            ReadersList {
                digests,
                is_whole: sighting.is_last_page,
                listed,
                changes_seen,
            },
        );
    }

    /// Takes the document that the store has now.
    pub(super) fn adopt(&mut self, mut document: PinDocument, version: u64) {
        self.changed = document.count_changed();
        self.stored_pins = document.count_pinned();
        self.unsaved
            .iter()
            .for_each(|sighting| drop(document.observe(sighting)));
        if version != self.version {
            self.results.clear();
        }
        self.risks.clear();
        (self.document, self.version) = (Some(document), version);
    }

    /// Whether another report fits into this hour.
    pub(super) fn may_report(&mut self) -> bool {
        self.reports.retain(|at| clock::since(*at) < HOUR);
        let has_room = self.reports.len() < REPORTS_MAX;
        self.reports.extend(has_room.then(clock::instant));
        has_room
    }

    pub(super) fn sweep(&mut self) {
        self.served.sweep();
        self.lists
            .retain(|_, list| clock::since(list.listed) < LIST_LIFE);
    }
}

impl ServerPins {
    /// `has_listed`: the gateway has requested the whole list for this very call, so that list counts whatever has happened since.
    pub fn standing(
        &self,
        reader: String,
        kind: DefinitionKind,
        name: &str,
        has_listed: bool,
    ) -> PinStanding {
        let known = lock(&self.0);
        let (Some(document), Some(list)) = (&known.document, known.lists.get(&(reader, kind)))
        else {
            return PinStanding::Unknown;
        };
        let is_recent = clock::since(list.listed) < LIST_LIFE
            && list.changes_seen == document.changes_seen
            && known.outdated < Some(list.listed);
        let is_accepted =
            |digest: &String| document.accepts(kind, name, digest, clock::now().unix_ms);
        match list.digests.get(name) {
            _ if !is_recent && !has_listed => PinStanding::Unknown,
            Some(digests) if digests.iter().all(is_accepted) => PinStanding::Accepted,
            // The server may have taken the change back.
            Some(_) | None if !has_listed && clock::since(list.listed) > Duration::from_secs(1) => {
                PinStanding::Unknown
            }
            Some(_) => PinStanding::Changed,
            None if has_listed => PinStanding::Unlisted,
            None => PinStanding::Unknown,
        }
    }

    /// The worst that the accepted form of a tool, or a change of it, says about a call. `None`: the
    /// pins have not been read.
    pub fn worst_rating(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        listed: Rating,
        risk_of: fn(&[u8]) -> ToolRisk,
    ) -> Option<Rating> {
        let known = &mut *lock(&self.0);
        let document = known.document.as_ref()?;
        if document.changes_seen == 0 {
            return Some(listed);
        }
        let mut forms = document.forms_of_changed_tool(tool).peekable();
        if forms.peek().is_some() && !known.risks.contains_key(tool) {
            let risks = forms.map(|form| risk_of(form.as_bytes()));
            known.risks.insert(tool.to_owned(), risks.collect());
        }
        let risks = known.risks.get(tool).into_iter().flatten();
        Some(
            risks
                .map(|risk| risk.of_call(arguments))
                .fold(listed, Rating::worse),
        )
    }

    /// Whether the pins have been read, and know only one form of this tool, or none.
    pub fn is_unchanged(&self, tool: &str) -> bool {
        let known = lock(&self.0);
        let document = known.document.as_ref();
        document.is_some_and(|document| document.forms_of_changed_tool(tool).next().is_none())
    }

    /// Whether the node has accepted definitions of a first list that the store lacks.
    pub(crate) fn has_unstored(&self, kind: DefinitionKind) -> bool {
        let known = lock(&self.0);
        !known.unsaved.is_empty()
            && known.document.as_ref().is_some_and(|document| {
                document.count_pinned().get(&kind) > known.stored_pins.get(&kind)
            })
    }

    /// Makes the next call of each reader list first.
    pub fn outdate_lists(&self) {
        lock(&self.0).outdated = Some(clock::instant());
    }

    /// Changes whenever definitions may have left the lists or come back.
    pub fn revision(&self) -> u64 {
        lock(&self.0)
            .document
            .as_ref()
            .map_or(0, |document| document.acceptances)
    }

    pub fn is_read(&self) -> bool {
        lock(&self.0).document.is_some()
    }
}

impl AcceptedDefinitions for ServerPins {
    fn accepts(&self, kind: DefinitionKind, name: &str, definition: &[u8]) -> bool {
        let definition = Definition::new(name, definition);
        let known = lock(&self.0);
        known.document.as_ref().is_some_and(|document| {
            document.accepts_in_any_era(kind, &definition, clock::now().unix_ms)
        })
    }
}
