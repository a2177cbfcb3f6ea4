//! A policy from real use: the least that the recorded calls of a server needed.
//!
//! [`RecordedUse`] does no I/O. Its caller asks the gateway each [`RecordedUse::question`] and hands it the page, so the
//! trail is read from the newest record to the oldest, and only counts are kept. `document` writes the draft from them.

mod document;

use super::PolicySection;
use proto::admin::{
    sentences::is_search_unfinished,
    trail::{AuditLine, AuditPage, GetAudit, LINES_MAX},
};
use proto_ledger::time::{parse_rfc3339, rfc3339};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{BuildHasher as _, RandomState},
};

/// The windows of the drafted limits, each with its length in milliseconds.
const WINDOWS: [(&str, u64); 2] = [("minute", 60_000), ("day", 86_400_000)];
/// Most tools, most resources and most prompts of a draft.
const NAMES_MAX: usize = 500;
/// The trail puts this between the beginning of a long name and its hash.
const CUT_MARK: &str = "…#";
/// Most windows that are counted at once.
const OPEN_WINDOWS_MAX: usize = 200_000;
/// Most remarks about missing records.
const GAPS_MAX: usize = 20;
/// How long after its request's end a record may have been written, also by another node's clock; milliseconds.
const WRITE_DELAY_MS: u64 = 600_000;

/// The counts of one server's calls.
pub struct RecordedUse {
    server: String,
    since_ms: u64,
    /// Where the next page begins; none before the first and after the last.
    older: Option<String>,
    is_finished: bool,
    names: HashMap<PolicySection, BTreeMap<String, CallCounts>>,
    /// Calls by the start of their window, and by a hash of the window's length, the name and the caller.
    open_windows: BTreeMap<(u64, u64), u64>,
    hasher: RandomState,
    /// What the counts lack, as sentences.
    gaps: BTreeSet<String>,
    is_incomplete: bool,
}

/// The forwarded calls of one tool, resource or prompt.
#[derive(Default)]
struct CallCounts {
    calls: u64,
    succeeded: u64,
    approved: u64,
    /// For each of [`WINDOWS`], the most calls of one caller in one window.
    peaks: [u64; WINDOWS.len()],
    /// The calls whose window found no room. They are added to the peak, so that no limit is too low.
    unplaced: [u64; WINDOWS.len()],
}

/// A policy in the native format.
pub struct DraftFromUse {
    pub document: String,
    /// What the draft may lack, and why. The document has these as comments too.
    pub gaps: Vec<String>,
    /// It may deny calls that were made in the span. A trail that is only younger than the span
    /// lacks none.
    pub is_incomplete: bool,
}

impl RecordedUse {
    pub fn new(server: &str, since_ms: u64) -> Self {
        Self {
            server: server.to_owned(),
            since_ms,
            older: None,
            is_finished: false,
            names: HashMap::new(),
            open_windows: BTreeMap::new(),
            hasher: RandomState::new(),
            gaps: BTreeSet::new(),
            is_incomplete: false,
        }
    }

    /// The request for the next page; none after the last.
    pub fn question(&self) -> Option<GetAudit> {
        (!self.is_finished).then(|| GetAudit {
            server: Some(self.server.clone()),
            event: Some("request".to_owned()),
            since: Some(rfc3339(self.since_ms)),
            limit: Some(LINES_MAX),
            before: self.older.clone(),
            ..GetAudit::default()
        })
    }

    pub fn add(&mut self, page: AuditPage) {
        self.note_gaps(&page);
        let mut newest_end_ms = None;
        for line in &page.lines {
            if let Ok(arrival_ms) = parse_rfc3339(&line.time) {
                self.count(line, arrival_ms);
                newest_end_ms =
                    newest_end_ms.max(Some(arrival_ms + line.latency_us.unwrap_or(0) / 1_000));
            }
        }
        // The remaining records were written before this page's, so none of their calls arrived in a later window.
        if let Some(end_ms) = newest_end_ms {
            self.open_windows.split_off(&(end_ms + WRITE_DELAY_MS, 0));
        }
        self.is_finished = page.older.is_none();
        self.older = page.older;
    }

    fn count(&mut self, line: &AuditLine, arrival_ms: u64) {
        let field = |name: &str| line.rest.get(name).and_then(Value::as_str);
        let (section, name) = match line.method.as_deref() {
            Some("tools/call") => (PolicySection::Tools, line.tool.as_deref()),
            Some("resources/read") => (PolicySection::Resources, field("resource")),
            Some("prompts/get") => (PolicySection::Prompts, field("prompt")),
            Some(method) if proto::mcp::Method::of(method).uses_what_it_names() => {
                (PolicySection::Events, field("event_name"))
            }
            _ => return,
        };
        let decision = line.decision.as_deref().unwrap_or_default();
        if !matches!(decision, "allow" | "shadow" | "error")
            || line.server.as_ref() != Some(&self.server)
        {
            return;
        }
        self.count_name(section, name, line, arrival_ms);
        // The draft's default would deny a tool that was only called through another.
        if let Some(inner) = field("inner_tool") {
            self.count_name(section, Some(inner), line, arrival_ms);
        }
    }

    fn count_name(
        &mut self,
        section: PolicySection,
        name: Option<&str>,
        line: &AuditLine,
        arrival_ms: u64,
    ) {
        let Some(name) = name.filter(|name| !name.contains(CUT_MARK)) else {
            return self.note_gap(format!(
                "some {} are left out, because their records lack the whole name",
                section.key()
            ));
        };
        if line.rest.contains_key("resource_shortened") {
            self.note_gap(format!("{name} was read with a user, a query or a fragment, which records lack: write a pattern with `*` for it"));
        }
        let names = self.names.entry(section).or_default();
        if names.len() == NAMES_MAX && !names.contains_key(name) {
            return self.note_gap(format!("only the {NAMES_MAX} {} that were used last are counted: write patterns for the others", section.key()));
        }
        let counts = names.entry(name.to_owned()).or_default();
        counts.calls += 1;
        // Earlier releases wrote no `result`.
        let result = line.rest.get("result").and_then(Value::as_str);
        let is_error = line.decision.as_deref() == Some("error");
        counts.succeeded += u64::from(result.map_or(!is_error, |result| result == "ok"));
        counts.approved += u64::from(line.approval.is_some());
        let caller = line.person.as_ref().or(line.grant.as_ref());
        for (at, (_, length_ms)) in WINDOWS.into_iter().enumerate() {
            let window = (
                arrival_ms - arrival_ms % length_ms,
                self.hasher.hash_one((at, section, name, caller)),
            );
            if self.open_windows.len() == OPEN_WINDOWS_MAX
                && !self.open_windows.contains_key(&window)
            {
                counts.unplaced[at] += 1;
                continue;
            }
            let calls = self.open_windows.entry(window).or_default();
            *calls += 1;
            counts.peaks[at] = counts.peaks[at].max(*calls);
        }
    }

    fn note_gaps(&mut self, page: &AuditPage) {
        self.is_incomplete |= page.is_partial;
        for unheard in &page.unheard {
            self.note_gap(format!(
                "the records of {} are missing: {}",
                unheard.node, unheard.why
            ));
        }
        for reach in &page.reach {
            let has = match &reach.oldest {
                Some(oldest)
                    if parse_rfc3339(oldest).is_ok_and(|oldest_ms| oldest_ms <= self.since_ms) =>
                {
                    continue;
                }
                Some(oldest) => format!("no record before {oldest}"),
                None => "no records".to_owned(),
            };
            self.remark(format!(
                "the trail does not cover the span: node {} has {has}",
                reach.node
            ));
        }
        for remark in page
            .remarks
            .iter()
            .filter(|remark| !is_search_unfinished(remark))
        {
            self.remark(remark.clone());
        }
    }

    fn note_gap(&mut self, sentence: String) {
        self.is_incomplete = true;
        self.remark(sentence);
    }

    fn remark(&mut self, sentence: String) {
        if self.gaps.len() < GAPS_MAX {
            self.gaps.insert(sentence);
        }
    }
}
