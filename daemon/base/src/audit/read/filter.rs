//! Which lines a question asks for.

use super::{
    entry::{Entry, time_of},
    search::Search,
    when,
};
use jiff::tz::TimeZone;
use memchr::memmem::Finder;
use proto::{
    admin::{FieldError, trail::GetAudit},
    audit::bounded_tool,
    policy::Glob,
};
use proto_ledger::time::rfc3339;

use std::{cell::RefCell, collections::BTreeSet};

const GRANTS_NAMED_MAX: usize = 10;
/// Longest name or pattern, bytes.
const NAME_BYTES_MAX: usize = 1_024;
/// The end of the year 9998, up to which times sort as their texts do.
const LATEST_MS: u64 = 253_370_764_799_000;
/// The decisions and events of [`Entry::is_denied`].
const DENIED: [&str; 4] = ["deny", "refuse", "rejected", "suppressed"];

pub struct Filter {
    grant: Option<Glob>,
    person: Option<Glob>,
    server: Option<Glob>,
    tool: Option<Glob>,
    event: Option<String>,
    request: Option<String>,
    search: Option<Search>,
    /// If only denials are asked for: words of which each has one.
    denied: Option<[Finder<'static>; 4]>,
    only_failed: bool,
    /// `since` as it was asked; 0 if it was not.
    pub(super) asked_since_ms: u64,
    /// The question counts calls, or would not show the lines that count denials.
    pub(super) misses_counts: bool,
    /// The grants of which such lines were passed.
    pub(super) unrecorded: RefCell<BTreeSet<String>>,
    /// Arrivals from here on, and before `until_ms`.
    pub(super) since_ms: u64,
    until_ms: u64,
    /// The same as lines write them. With `words`, they rule out most lines before these are parsed.
    since: String,
    until: String,
    words: Vec<Finder<'static>>,
}

/// What a line is to a question.
pub(super) enum Judged {
    Wanted(Box<Entry>),
    Unwanted,
    Damaged,
}

/// Checks the fields of a question that select lines.
pub fn check_filter(query: &GetAudit) -> Result<(), FieldError> {
    Filter::new(query).map(drop)
}

impl Filter {
    /// Errors: what is wrong with the question.
    pub fn new(query: &GetAudit) -> Result<Self, FieldError> {
        // A form sends its empty fields too.
        let given = |text: &Option<String>| {
            let text = text.as_deref().map(str::trim);
            text.filter(|text| !text.is_empty()).map(str::to_owned)
        };
        let time = |name: &'static str, text: &Option<String>| {
            let at = given(text).map(|text| when::parse(&text, &TimeZone::UTC));
            at.transpose()
                .map_err(|why| FieldError::new(name, format!("`{name}`: {why}")))
        };
        let since_ms = time("since", &query.since)?.unwrap_or(0);
        let until_ms = time("until", &query.until)?.unwrap_or(u64::MAX);
        if since_ms >= until_ms {
            let why = format!(
                "`since` ({}) must be earlier than `until` ({}); a date alone is the start of its day",
                rfc3339(since_ms),
                rfc3339(until_ms)
            );
            let field = if since_ms == 0 { "until" } else { "since" };
            return Err(FieldError::new(field, why));
        }
        let request = given(&query.request).map(|id| id.to_ascii_lowercase());
        let is_id = |id: &String| id.len() <= 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !request.iter().all(is_id) {
            let why = "a request's id is 32 hexadecimal digits, or the first of them";
            return Err(FieldError::new("request", why));
        }
        let tool = given(&query.tool).map(|tool| match Glob::is_glob(&tool) {
            true => tool,
            false => bounded_tool(&tool),
        });
        let [grant, person, server, event] =
            [&query.grant, &query.person, &query.server, &query.event].map(given);
        let names = [
            ("request", &request),
            ("tool", &tool),
            ("grant", &grant),
            ("person", &person),
            ("server", &server),
            ("event", &event),
        ];
        let search = given(&query.search);
        for (field, name) in names.into_iter().chain([("search", &search)]) {
            if name
                .as_ref()
                .is_some_and(|name| name.len() > NAME_BYTES_MAX)
            {
                let why = format!("a name has at most {NAME_BYTES_MAX} bytes");
                return Err(FieldError::new(field, why));
            }
        }
        let names = names.into_iter().flat_map(|(_, name)| name);
        // Other characters may be escaped in a line.
        let is_special = |c: char| !c.is_ascii_alphanumeric() && !"_-.@".contains(c);
        let words = names.filter_map(|name| name.split(is_special).max_by_key(|word| word.len()));
        let words = words.map(|word| Finder::new(word).into_owned()).collect();
        let glob = |name: Option<String>| name.as_deref().map(Glob::new);
        let search = search.map(|text| Search::new(&text, !query.without_arguments));
        Ok(Self {
            search: search
                .transpose()
                .map_err(|why| FieldError::new("search", why))?,
            only_failed: query.failed,
            asked_since_ms: since_ms,
            misses_counts: !query.failed
                && event.as_deref() != Some("admin")
                && [&request, &tool, &grant, &person, &server, &event]
                    .iter()
                    .any(|name| name.is_some()),
            unrecorded: RefCell::default(),
            grant: glob(grant),
            person: glob(person),
            server: glob(server),
            tool: glob(tool),
            event,
            request,
            denied: query.denied.then(|| DENIED.map(Finder::new)),
            since_ms,
            until_ms,
            since: rfc3339(since_ms.min(LATEST_MS)),
            until: rfc3339(until_ms.min(LATEST_MS)),
            words,
        })
    }

    /// Leaves out the arrivals outside these times too.
    pub(super) fn narrow(&mut self, since_ms: u64, until_ms: u64) {
        self.since_ms = self.since_ms.max(since_ms);
        self.until_ms = self.until_ms.min(until_ms);
    }

    pub(super) fn judge(&self, line: &[u8]) -> Judged {
        if self.misses_counts && line.starts_with(br#"{"event":"rejected""#) {
            self.note_unrecorded(line);
        }
        if let Some(time) = time_of(line) {
            let lacks = |word: &Finder<'_>| word.find(line).is_none();
            if !(self.since.as_bytes()..self.until.as_bytes()).contains(&time)
                || line.ends_with(b"}")
                    && (self.words.iter().any(lacks)
                        || self.denied.iter().any(|words| words.iter().all(lacks)))
            {
                return Judged::Unwanted;
            }
        }
        // The lost part of a damaged line may have had the words.
        let is_missed = self.search.iter().any(|search| !search.finds(line));
        if is_missed && line.ends_with(b"}") {
            return Judged::Unwanted;
        }
        match Entry::read(line) {
            Some(entry) if !is_missed && self.matches(&entry) => Judged::Wanted(entry.into()),
            Some(_) => Judged::Unwanted,
            None => Judged::Damaged,
        }
    }

    /// A grant with too many denials gets lines of rejections, without server and tool, and beyond those only a count.
    fn note_unrecorded(&self, line: &[u8]) {
        let is_denial = |entry: &Entry| {
            entry.status == Some(200) && (self.since_ms..self.until_ms).contains(&entry.unix_ms)
        };
        let grant = Entry::read(line)
            .filter(is_denial)
            .and_then(|entry| entry.grant);
        let mut unrecorded = self.unrecorded.borrow_mut();
        if unrecorded.len() < GRANTS_NAMED_MAX {
            unrecorded.extend(
                grant.filter(|grant| self.grant.as_ref().is_none_or(|glob| glob.matches(grant))),
            );
        }
    }

    fn matches(&self, entry: &Entry) -> bool {
        let fits = |glob: &Option<Glob>, name: &Option<String>| {
            glob.as_ref()
                .is_none_or(|glob| name.as_ref().is_some_and(|name| glob.matches(name)))
        };
        let id = entry.request.as_deref().unwrap_or_default();
        (self.since_ms..self.until_ms).contains(&entry.unix_ms)
            && fits(&self.grant, &entry.grant)
            && (fits(&self.person, &entry.person) || fits(&self.person, &entry.by))
            && fits(&self.server, &entry.server)
            && fits(&self.tool, &entry.tool)
            && self.event.iter().all(|event| *event == entry.event)
            && self.request.iter().all(|start| id.starts_with(start))
            && (self.denied.is_none() || entry.is_denied())
            && (!self.only_failed || entry.has_failed())
    }
}
