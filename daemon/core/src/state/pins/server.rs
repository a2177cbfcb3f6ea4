//! What one node knows of one server's pins.

use super::{
    document::{BYTES_MAX, Definition, PinDocument, Sighting},
    served::{ChangesInResult, ServedChanges},
};
use daemon_base::{clock, lock};
use proto::{mcp::DefinitionKind, replies::AcceptedDefinitions};
use std::{
    any::{Any, TypeId},
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, Instant},
};

/// Most results that are recognised by their hash.
const RESULTS_MAX: usize = 256;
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
    /// Made when a posture first needs it since the document changed.
    tools: Option<Arc<ToolPins>>,
    /// The risks of the forms of each changed tool that has been called since the document changed.
    risks: HashMap<RatedFormsKey, Arc<dyn Any + Send + Sync>>,
    reports: Vec<Instant>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct RatedFormsKey {
    tool: String,
    is_listed_form_accepted: bool,
    rating: TypeId,
}

/// What postures need to know of a server's pins for each call.
#[derive(Debug)]
pub struct ToolPins {
    changed: HashSet<String>,
    /// The digests of the settled definitions of each tool.
    settled: HashMap<String, Vec<String>>,
    has_blanket_hint: OnceLock<bool>,
}

impl ToolPins {
    pub fn is_settled(&self, tool: &str, digest: &str) -> bool {
        self.settled
            .get(tool)
            .is_some_and(|all| all.iter().any(|own| own == digest))
    }

    /// Whether a tool has several forms, of which not all are accepted.
    #[inline]
    pub fn has_changed(&self, tool: &str) -> bool {
        self.changed.contains(tool)
    }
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
    pub(super) fn observe(&mut self, sighting: Sighting) -> bool {
        let is_news = self.document.as_mut().is_none_or(|document| {
            let before = document.clone();
            document.observe(&sighting);
            *document != before
        });
        if is_news {
            self.risks.clear();
            self.tools = None;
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

    /// See [`PinDocument::changes_seen`].
    pub(super) fn changes_seen(&self) -> u64 {
        self.document
            .as_ref()
            .map_or(0, |document| document.changes_seen)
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
        self.tools = None;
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
    }
}

impl ServerPins {
    /// Whether the pins have been read, and accept each of these forms.
    pub fn accepts_all(&self, kind: DefinitionKind, name: &str, digests: &[String]) -> bool {
        let now_ms = clock::now().unix_ms;
        let accepts = |document: &PinDocument| {
            digests
                .iter()
                .all(|digest| document.accepts(kind, name, digest, now_ms))
        };
        lock(&self.0).document.as_ref().is_some_and(accepts)
    }

    /// `None`: the pins have not been read.
    pub fn tools(&self) -> Option<Arc<ToolPins>> {
        let known = &mut *lock(&self.0);
        let document = known.document.as_ref()?;
        let tools = known.tools.get_or_insert_with(|| {
            let changed = document.changed_tools().cloned().collect();
            let mut settled = HashMap::<_, Vec<_>>::new();
            for answer in document.settled() {
                settled
                    .entry(answer.tool.clone())
                    .or_default()
                    .push(answer.digest.clone());
            }
            Arc::new(ToolPins {
                changed,
                settled,
                has_blanket_hint: OnceLock::new(),
            })
        });
        Some(tools.clone())
    }

    /// What `find` says of the document, which it reads once. The caller brings that function,
    /// because pins do not know the guess.
    pub fn has_blanket_hint(&self, find: fn(&PinDocument) -> bool) -> bool {
        let find = || lock(&self.0).document.as_ref().is_some_and(find);
        self.tools()
            .is_some_and(|tools| *tools.has_blanket_hint.get_or_init(find))
    }

    /// Rates [`PinDocument::forms_beside`], once for each document. The caller chooses the type,
    /// because pins do not know the guess. `None`: the pins have not been read.
    pub fn rated_forms_beside<T: Any + Send + Sync>(
        &self,
        tool: &str,
        digest: &str,
        rate: fn(&[u8]) -> T,
    ) -> Option<Arc<Vec<T>>> {
        let known = &mut *lock(&self.0);
        let document = known.document.as_ref()?;
        let texts = document.forms_beside(tool, digest);
        let key = RatedFormsKey {
            tool: tool.to_owned(),
            is_listed_form_accepted: document.has_accepted(tool, digest),
            rating: TypeId::of::<T>(),
        };
        let rated = known
            .risks
            .entry(key)
            .or_insert_with(|| Arc::new(Vec::from_iter(texts.map(|text| rate(text.as_bytes())))));
        rated.clone().downcast().ok()
    }

    /// Whether the pins have been read, and no other form of this tool can raise its risk.
    pub fn is_unchanged(&self, tool: &str) -> bool {
        self.tools().is_some_and(|tools| !tools.has_changed(tool))
    }

    /// Whether the node has accepted definitions of a first list that the store lacks.
    pub(crate) fn has_unstored(&self, kind: DefinitionKind) -> bool {
        let known = lock(&self.0);
        !known.unsaved.is_empty()
            && known.document.as_ref().is_some_and(|document| {
                document.count_pinned().get(&kind) > known.stored_pins.get(&kind)
            })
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
