//! A policy as a form with one row for each tool. The document's text is the truth: rows are read from it, and a changed
//! row is written back as a small edit of it, so that comments, order and whatever no row shows stay as they are.
//!
//! ```text
//! text ──PolicyForm::read──► Row, Standing ──a person──► Row ──write──► text ──load, compare──► PolicyForm
//! ```
//!
//! `write` turns a changed `row` into edits, which `yaml_edit` makes. Only the native
//! format is edited; `convert` translates the others. `arguments` reads a tool's schema, `draft` writes a first policy
//! for a server, `recorded_use` one from the audit trail, and `merge` joins two people's changes.
//!
//! `all_tools`, resources and prompts have rows like tools: `section` says where they are. `setting` has the keys that take
//! one field each, such as `mask`.

pub mod arguments;
mod convert;
pub mod draft;
mod exceptions;
pub mod merge;
mod outcome;
mod posture;
pub mod recorded_use;
mod row;
mod section;
mod setting;
mod switch;
mod top_list;
mod write;

pub use arguments::{Argument, Kind, arguments};
pub use merge::merge;
pub use row::{Action, Condition, Effect, Limit, Row, Rule};
pub use section::{ALL_TOOLS, PolicySection};
pub use setting::SettingKey;
pub use top_list::TopList;
pub use write::{Field, Refusal};

use crate::yaml_edit::{
    self as text, Text,
    value::{self, items},
};
use proto::{
    doc::{self, Node, Problem},
    policy::{self, Dialect, Glob, Loaded, Names, ir},
};
use std::sync::Arc;

/// Most patterns that are named below one row.
const PATTERN_NOTES_MAX: usize = 8;

/// The text of a new policy.
pub const EMPTY: &str = "version: \"1\"\ndefault: deny\n";

/// A document that loads, with the rows of one of its sections: at first those of its tools.
#[derive(Clone, Debug)]
pub struct PolicyForm {
    /// It reads the text again after each change.
    load: Loader,
    /// Its text. The tree is that of the native format, into which the others are translated.
    document: Arc<Text>,
    loaded: Arc<Loaded>,
    section: PolicySection,
    /// Indexes into the document's `tools` and `hide`.
    listed: Arc<Names<EntryIndex>>,
    hidden: Arc<Names<usize>>,
}

/// Where an entry is among the tools of the text, and of the loaded policy.
#[derive(Clone, Copy, Debug)]
struct EntryIndex {
    written: usize,
    loaded: usize,
}

/// Why a tool's row is as it is, and what the row does not show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The line of the entry that decides; none: the default does.
    pub line: Option<u32>,
    /// Whether the policy has the tool's own name.
    pub named: bool,
    pub notes: Vec<String>,
}

type Loader = fn(&str) -> Result<Loaded, Vec<Problem>>;

impl PolicyForm {
    /// Reads a document of any format, with any line ends.
    pub fn read(text: &str) -> Result<Self, Vec<Problem>> {
        Self::read_by(policy::load, text)
    }

    /// Like [`Self::read`], for a policy that `protect` keeps. It may have rules that never apply.
    pub fn read_kept(text: &str) -> Result<Self, Vec<Problem>> {
        let load = |text: &str| match policy::dialect::load_kept(text)? {
            loaded if loaded.is_as_written() => Ok(loaded),
            loaded => Err(loaded.remarks),
        };
        Self::read_by(load, text)
    }

    fn read_by(load: Loader, text: &str) -> Result<Self, Vec<Problem>> {
        let text = with_line_feeds(text);
        let loaded = load(&text)?;
        let root = match loaded.dialect {
            Dialect::Native => doc::read(&text)?.root,
            Dialect::Intercept | Dialect::Catalogue => convert::native(&loaded.policy),
        };
        let written = root
            .field("tools")
            .map_or(&[][..], Node::entries)
            .iter()
            .enumerate();
        let written = written.filter(|(_, entry)| !policy::dialect::has_only_risk(&entry.value));
        let listed = loaded.policy.tools.iter().enumerate().zip(written);
        let listed =
            Names::new(listed.map(|((loaded, tool), (written, _))| {
                (&*tool.name, EntryIndex { written, loaded })
            }));
        let hidden = loaded.policy.hide.iter().map(|hidden| &*hidden.name);
        Ok(Self {
            document: Arc::new(Text { text, root }),
            listed: Arc::new(listed),
            hidden: Arc::new(Names::new(hidden.zip(0..))),
            loaded: Arc::new(loaded),
            section: PolicySection::Tools,
            load,
        })
    }

    pub fn text(&self) -> &str {
        &self.document.text
    }

    pub fn loaded(&self) -> &Loaded {
        &self.loaded
    }

    /// Whether rows can be changed. Otherwise see [`Self::converted`].
    pub fn is_native(&self) -> bool {
        self.loaded.dialect == Dialect::Native
    }

    /// The names and patterns that it lists or hides, in its order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let hidden = self.hide().iter().map(|hidden| &*hidden.name);
        self.entries().iter().map(|entry| &*entry.key).chain(hidden)
    }

    pub fn row(&self, tool: &str) -> Row {
        let mut row = match self.entry(tool) {
            Some((_, entry)) => Row::read(entry),
            None if self.allows_others() => Row::plain(Action::Allow),
            None => Row::plain(Action::Deny),
        };
        row.settings = self.settings(tool);
        if self.hidden_by(tool).is_some() {
            row.action = Action::Hide;
        }
        row
    }

    pub fn standing(&self, tool: &str) -> Standing {
        if self.section != PolicySection::Tools {
            let entry = self.position(tool).map(|at| &self.entries()[at]);
            return Standing {
                line: entry.map(|entry| entry.key_at.line),
                named: entry.is_some(),
                notes: entry
                    .and_then(|entry| unshown(&entry.value))
                    .into_iter()
                    .chain(self.notes_on_patterns(tool).take(PATTERN_NOTES_MAX))
                    .collect(),
            };
        }
        let policy = &self.loaded.policy;
        let hidden = self.hidden_by(tool);
        let listed = self.listed.find(tool).map(|at| &policy.tools[at.loaded]);
        let mut notes = Vec::new();
        match (hidden, listed) {
            (Some(hidden), _) if hidden.name != tool => {
                notes.push(format!("Hidden by the pattern {}.", hidden.name));
            }
            (None, Some(listed)) if listed.name != tool => notes.push(format!(
                "Follows the pattern {}, and shares its counters. Loosening a rule here makes the tool an exception.",
                listed.name
            )),
            _ => {}
        }
        notes.extend(self.notes_on_patterns(tool).take(PATTERN_NOTES_MAX));
        if let Some((_, entry)) = self.entry(tool) {
            notes.extend(unshown(entry));
            if self.is_native() && listed.is_some_and(|listed| has_alias(entry, listed.place.at)) {
                notes.push("Its rules use an anchor: change those in the text.".to_owned());
            }
        }
        if listed.is_some_and(|listed| listed.steps.iter().any(convert::reads_counter)) {
            notes.push("It has conditions on counters, which only the text shows.".to_owned());
        }
        notes.extend(
            self.entries()
                .iter()
                .filter_map(|entry| added_by_pattern(entry, tool))
                .take(PATTERN_NOTES_MAX),
        );
        let rated = Names::new(policy.risks.iter().map(|own| (&*own.name, own)));
        if let Some(own) = rated.find(tool).filter(|own| own.name != tool) {
            notes.push(format!(
                "The pattern {} gives it a {} risk.",
                own.name,
                own.risk.as_str()
            ));
        }
        let place = hidden.map(|h| &h.place).or(listed.map(|l| &l.place));
        Standing {
            line: place.map(|place| place.at.line),
            named: hidden.is_some_and(|h| h.name == tool) || self.position(tool).is_some(),
            notes,
        }
    }

    /// What holds for the whole policy and only the text shows.
    pub fn notes(&self) -> Vec<String> {
        let (policy, mut notes) = (&self.loaded.policy, Vec::new());
        if policy.shadow {
            notes.push("Shadow mode: denials are recorded, and every call is forwarded.".into());
        }
        if let Some(first) = policy.all.first().filter(|_| !self.is_native()) {
            let line = first.place.at.line;
            notes.push(format!(
                "The rules from line {line} on apply to every tool as well."
            ));
        }
        notes
    }

    /// The argument whose amount a limit of a tool counts, if it does not count calls.
    pub fn counted(&self, tool: &str, limit: &Limit) -> Option<&str> {
        let limits = items(self.entry(tool)?.1.field("limits"));
        limits.get(limit.index?)?.field("increment_from")?.as_str()
    }

    /// The line of the deepest key or item that a JSON Pointer leads through.
    pub fn line_of(&self, pointer: &str) -> Option<u32> {
        let mut node = &self.document.root;
        let lines = pointer.split('/').skip(1).map_while(|token| {
            let entry = node.entry(&token.replace("~1", "/").replace("~0", "~"));
            node = match entry {
                Some(entry) => &entry.value,
                None => items(Some(node)).get(token.parse::<usize>().ok()?)?,
            };
            Some(entry.map_or(node.at, |entry| entry.key_at).line)
        });
        lines.last().filter(|_| self.is_native())
    }

    fn hidden_by(&self, tool: &str) -> Option<&ir::Hidden> {
        self.hide().get(*self.hidden.find(tool)?)
    }
}

/// Whether a key of a pattern also applies to the tools that name it under `instead_of`.
fn adds_up(key: &str) -> bool {
    SettingKey::named(key).is_some_and(SettingKey::adds_up)
}

/// A sentence about the keys that a tool gets from a pattern, whatever its own entry says.
fn added_by_pattern(pattern: &doc::Entry, tool: &str) -> Option<String> {
    let name = &pattern.key;
    if name == tool || !Glob::is_glob(name) || !Glob::new(name).matches(tool) {
        return None;
    }
    let keys = pattern.value.entries().iter().map(|entry| &*entry.key);
    let keys: Vec<_> = keys.filter(|key| adds_up(key) && *key != "risk").collect();
    (!keys.is_empty()).then(|| format!("The pattern {name} adds: {}.", keys.join(", ")))
}

/// A text with `\n` for line ends. Browsers send `\r\n`, whatever they were given.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The same, and a policy of one line spread over several. Changes are shown and joined by lines.
pub fn readable(text: &str) -> String {
    let text = with_line_feeds(text);
    let line = text.trim();
    let json = serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok();
    // A comment or an anchor of YAML would be lost.
    if !line.starts_with('{') || line.contains('\n') || !json && line.contains(['#', '&']) {
        return text;
    }
    let style = value::Style { json, step: "  " };
    let spread = doc::parse(line).ok().map(|root| {
        let members = value::joined(&root, ",\n", |key, member| {
            format!("  {}", style.flow(key, member, "  "))
        });
        format!("{{\n{members}\n}}\n")
    });
    spread
        .filter(|spread| policy::load(spread).is_ok())
        .unwrap_or(text)
}

/// A sentence about the keys of a tool's limits and rules that have no field.
fn unshown(entry: &Node) -> Option<String> {
    let of_limits = ["counter", "window", "max", "scope", "increment_from"];
    let of_rules = ["conditions", "reason", "on_deny", "message", "after", "by"];
    let lists = Effect::ALL.map(|effect| (effect.key(), &of_rules[..]));
    let mut keys: Vec<String> = Vec::new();
    for (list, shown) in lists.into_iter().chain([("limits", &of_limits[..])]) {
        let entries = items(entry.field(list)).iter().flat_map(Node::entries);
        let all = entries.map(|entry| entry.key.to_lowercase());
        keys.extend(all.filter(|key| !shown.contains(&key.as_str())));
    }
    keys.sort();
    keys.dedup();
    (!keys.is_empty()).then(|| format!("Only in the text: {}.", keys.join(", ")))
}

/// Whether a part of a value is written before the value's key, as only an anchor can be.
fn has_alias(node: &Node, key: doc::Pos) -> bool {
    let mut members = value::members(node).into_iter();
    node.at < key || members.any(|(_, member)| has_alias(member, key))
}
