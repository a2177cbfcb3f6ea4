//! A policy as a form with one row for each tool. The document's text is the truth: rows are read from it, and a changed
//! row is written back as a small edit of it, so that comments, order and whatever no row shows stay as they are.
//!
//! ```text
//! text ──PolicyForm::read──► Row, Standing ──a person──► Row ──write──► text ──load, compare──► PolicyForm
//! ```
//!
//! `write` turns a changed `row` into edits, which `text` makes with the help of `span` and `value`. Only the native
//! format is edited; `convert` translates the others. `arguments` reads a tool's schema, `draft` writes a first policy
//! for a server, and `merge` joins two people's changes.

mod arguments;
mod convert;
pub mod draft;
mod merge;
mod row;
mod span;
mod switch;
mod text;
mod value;
mod write;

pub use arguments::{Argument, Kind, arguments};
pub use merge::merge;
pub use row::{Action, Condition, Effect, Limit, Row, Rule};
pub use write::{Field, Refusal};

use proto::{
    doc::{self, Node, Problem},
    policy::{self, Dialect, Loaded, Names, ir::Unlisted},
};
use text::Text;
use value::items;

/// The text of a new policy.
pub const EMPTY: &str = "version: \"1\"\ndefault: deny\n";

/// A document that loads.
#[derive(Debug)]
pub struct PolicyForm {
    /// Its text. The tree is that of the native format, into which the others are translated.
    document: Text,
    loaded: Loaded,
    /// Indexes into the document's `tools` and `hide`.
    listed: Names<usize>,
    hidden: Names<usize>,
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

impl PolicyForm {
    /// Reads a document of any format, with any line ends.
    pub fn read(text: &str) -> Result<Self, Vec<Problem>> {
        let text = with_line_feeds(text);
        let loaded = policy::load(&text)?;
        let root = match loaded.dialect {
            Dialect::Native => doc::read(&text)?.root,
            Dialect::Intercept | Dialect::Catalogue => convert::native(&loaded.policy),
        };
        let listed = loaded.policy.tools.iter().map(|tool| &*tool.name);
        let hidden = loaded.policy.hide.iter().map(|hidden| &*hidden.name);
        Ok(Self {
            document: Text { text, root },
            listed: Names::new(listed.zip(0..)),
            hidden: Names::new(hidden.zip(0..)),
            loaded,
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

    /// Whether tools that it does not name are allowed.
    pub fn allows_others(&self) -> bool {
        self.loaded.policy.unlisted == Unlisted::Allow
    }

    /// The names and patterns that it lists or hides, in its order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let policy = &self.loaded.policy;
        let hidden = policy.hide.iter().map(|hidden| &*hidden.name);
        policy.tools.iter().map(|tool| &*tool.name).chain(hidden)
    }

    pub fn row(&self, tool: &str) -> Row {
        let mut row = match self.entry(tool) {
            Some((_, entry)) => Row::read(entry),
            None if self.allows_others() => Row::plain(Action::Allow),
            None => Row::plain(Action::Deny),
        };
        if self.hidden.find(tool).is_some() {
            row.action = Action::Hide;
        }
        row
    }

    pub fn standing(&self, tool: &str) -> Standing {
        let policy = &self.loaded.policy;
        let hidden = self.hidden.find(tool).map(|at| &policy.hide[*at]);
        let listed = self.listed.find(tool).map(|at| &policy.tools[*at]);
        let mut notes = Vec::new();
        match (hidden, listed) {
            (Some(hidden), _) if hidden.name != tool => {
                notes.push(format!("Hidden by the pattern {}.", hidden.name));
            }
            (None, Some(listed)) if listed.name != tool => notes.push(format!(
                "Follows the pattern {}, and shares its counters. A change here gives the tool rules of its own.",
                listed.name
            )),
            _ => {}
        }
        if let Some((_, entry)) = self.entry(tool) {
            notes.extend(unshown(entry));
            if self.is_native() && listed.is_some_and(|listed| has_alias(entry, listed.place.at)) {
                notes.push("Its rules use an anchor: change those in the text.".to_owned());
            }
        }
        if listed.is_some_and(|listed| listed.steps.iter().any(convert::reads_counter)) {
            notes.push("It has conditions on counters, which only the text shows.".to_owned());
        }
        let place = hidden.map(|h| &h.place).or(listed.map(|l| &l.place));
        Standing {
            line: place.map(|place| place.at.line),
            named: hidden.is_some_and(|h| h.name == tool) || listed.is_some_and(|l| l.name == tool),
            notes,
        }
    }

    /// What holds for the whole policy and only the text shows.
    pub fn notes(&self) -> Vec<String> {
        let (policy, mut notes) = (&self.loaded.policy, Vec::new());
        if policy.shadow {
            notes.push("Shadow mode: denials are recorded, and every call is forwarded.".into());
        }
        if let Some(first) = policy.all.first() {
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

    /// The name or pattern under `tools` that applies to a tool, with its rules.
    fn entry(&self, tool: &str) -> Option<(&str, &Node)> {
        let tools = self.document.root.field("tools")?.entries();
        let entry = tools.get(*self.listed.find(tool)?)?;
        Some((&entry.key, &entry.value))
    }
}

/// A text with `\n` for line ends. Browsers send `\r\n`, whatever they were given.
pub fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// A sentence about the keys of a tool's limits and rules that have no field.
fn unshown(entry: &Node) -> Option<String> {
    let of_limits = ["counter", "window", "max", "scope", "increment_from"];
    let of_rules = ["conditions", "reason", "on_deny", "message"];
    let lists = Effect::ALL.map(|effect| (effect.key(), &of_rules[..]));
    let mut keys: Vec<String> = Vec::new();
    for (list, shown) in lists.into_iter().chain([("limits", &of_limits[..])]) {
        let entries = items(entry.field(list)).iter().flat_map(Node::entries);
        let all = entries.map(|entry| entry.key.to_lowercase());
        keys.extend(all.filter(|key| !shown.contains(&key.as_str())));
    }
    keys.extend(entry.field("confirm").map(|_| "confirm".to_owned()));
    keys.sort();
    keys.dedup();
    (!keys.is_empty()).then(|| format!("Only in the text: {}.", keys.join(", ")))
}

/// Whether a part of a value is written before the value's key, as only an anchor can be.
fn has_alias(node: &Node, key: doc::Pos) -> bool {
    let mut members = value::members(node).into_iter();
    node.at < key || members.any(|(_, member)| has_alias(member, key))
}
