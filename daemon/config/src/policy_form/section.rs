//! The parts of a policy that have rows. Their entries have the same keys, so one [`PolicyForm`] edits any of them, and
//! only this file knows where each is in the document.

use super::{Field, PolicyForm, Refusal, text::Step, value};
use proto::{
    doc::{Entry, Node},
    policy::{
        dialect::has_only_risk,
        ir::{self, Unlisted},
    },
};

/// The name of the only row of [`PolicySection::AllTools`].
pub const ALL_TOOLS: &str = "all_tools";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PolicySection {
    Tools,
    AllTools,
    Resources,
    Prompts,
    Events,
}

impl PolicySection {
    pub const ALL: [Self; 5] = [
        Self::Tools,
        Self::AllTools,
        Self::Resources,
        Self::Prompts,
        Self::Events,
    ];
    /// The sections that a policy may leave out, and that have a `default` of their own.
    pub const OPTIONAL: [Self; 3] = [Self::Resources, Self::Prompts, Self::Events];

    /// The section's key at the top of a document.
    pub fn key(self) -> &'static str {
        match self {
            Self::Tools => "tools",
            Self::AllTools => ALL_TOOLS,
            Self::Resources => "resources",
            Self::Prompts => "prompts",
            Self::Events => "events",
        }
    }

    /// The path of the mapping that has the section's entries.
    pub(super) fn entries_path(self) -> &'static [Step<'static>] {
        match self {
            Self::Tools => &[Step::Field("tools")],
            Self::AllTools => &[],
            Self::Resources => &[Step::Field("resources"), Step::Field("uris")],
            Self::Prompts => &[Step::Field("prompts"), Step::Field("names")],
            Self::Events => &[Step::Field("events"), Step::Field("names")],
        }
    }

    /// The path of an entry, continued by `rest`.
    pub(super) fn path<'a>(self, name: &'a str, rest: &[Step<'a>]) -> Vec<Step<'a>> {
        let entry = if self == Self::AllTools {
            Step::Field(ALL_TOOLS)
        } else {
            Step::Name(name)
        };
        [self.entries_path(), &[entry], rest].concat()
    }

    /// The section's default and entries in a loaded policy.
    pub(super) fn of(self, policy: &ir::Policy) -> Option<&ir::Policy> {
        match self {
            Self::Tools => Some(policy),
            Self::AllTools => None,
            Self::Resources => policy.resources.as_deref(),
            Self::Prompts => policy.prompts.as_deref(),
            Self::Events => policy.events.as_deref(),
        }
    }
}

impl PolicyForm {
    /// The same document with the rows of another section. Its changed copies stay in that section.
    pub fn in_section(&self, section: PolicySection) -> Self {
        Self {
            section,
            ..self.clone()
        }
    }

    /// Whether the document has the section's key.
    pub fn has_section(&self) -> bool {
        self.document.root.field(self.section.key()).is_some()
    }

    /// Whether what the section does not name is allowed.
    pub fn allows_others(&self) -> bool {
        self.section
            .of(&self.loaded.policy)
            .is_none_or(|section| section.unlisted == Unlisted::Allow)
    }

    /// The document that allows or denies what the section does not name.
    pub fn with_default(&self, allows: bool) -> Result<Self, Refusal> {
        let mut text = self.editable()?;
        let word = value::text(if allows { "allow" } else { "deny" });
        let default = Step::Field("default");
        match PolicySection::OPTIONAL.contains(&self.section) {
            true => text.set(&[Step::Field(self.section.key()), default], word)?,
            false => text.set(&[default], word)?,
        }
        self.reread(&text, Field::Row)
    }

    /// The document in which the section is written, with the meaning that its absence had.
    pub fn with_section(&self) -> Result<Self, Refusal> {
        if self.has_section() {
            return Ok(self.clone());
        }
        self.with_default(self.allows_others())
    }

    /// The document with a new entry without rules.
    pub fn with_entry(&self, name: &str) -> Result<Self, Refusal> {
        if self.position(name).is_some() {
            return Err(Refusal::new(
                Field::Row,
                "The policy has this entry already.",
            ));
        }
        let form = self.with_section()?;
        let mut text = form.editable()?;
        text.set(&self.section.path(name, &[]), value::map([]))?;
        form.checked(&text, name)
    }

    /// The document without the section, if that only repeats what its absence means.
    pub fn without_idle_section(&self) -> Option<Self> {
        let mut text = self.editable().ok().filter(|_| self.has_section())?;
        text.remove(&[Step::Field(self.section.key())]).ok()?;
        let without = self.reread(&text, Field::Row).ok()?;
        let is_idle = self.entries().is_empty() && without.allows_others() == self.allows_others();
        is_idle.then_some(without)
    }

    pub(super) fn loaded_entries(&self) -> &[ir::Tool] {
        self.section
            .of(&self.loaded.policy)
            .map_or(&[], |section| &section.tools)
    }

    /// The section's entries as they are written. The loaded ones have the same order, and lack those
    /// that have only `risk`.
    pub(super) fn entries(&self) -> &[Entry] {
        let entries = self
            .document
            .get(self.section.entries_path())
            .map_or(&[][..], Node::entries);
        if self.section != PolicySection::AllTools {
            return entries;
        }
        let own = entries
            .iter()
            .find(|entry| entry.key.eq_ignore_ascii_case(ALL_TOOLS));
        own.map_or(&[], std::slice::from_ref)
    }

    /// The index of the entry with exactly this name.
    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.entries()
            .iter()
            .position(|entry| self.section == PolicySection::AllTools || entry.key == name)
    }

    /// The index of the same entry in the loaded section.
    pub(super) fn loaded_position(&self, name: &str) -> Option<usize> {
        let (own, before) = self.entries()[..=self.position(name)?].split_last()?;
        let is_loaded = |entry: &&Entry| !has_only_risk(&entry.value);
        is_loaded(&own).then(|| before.iter().filter(is_loaded).count())
    }

    /// The name or pattern that applies to a row, with its rules. Only tools have rows that follow a pattern, because only
    /// their names come from the server.
    pub(super) fn entry(&self, name: &str) -> Option<(&str, &Node)> {
        let at = match self.section {
            PolicySection::Tools => self.listed.find(name)?.written,
            PolicySection::AllTools => return Some((ALL_TOOLS, &self.entries().first()?.value)),
            PolicySection::Resources | PolicySection::Prompts | PolicySection::Events => {
                self.position(name)?
            }
        };
        let entry = self.entries().get(at)?;
        Some((&entry.key, &entry.value))
    }

    /// Whether a row is decided under its own name, and not by a pattern or the default.
    pub fn has_own_entry(&self, name: &str) -> bool {
        self.section != PolicySection::Tools
            || self.loaded_position(name).is_some()
            || self.hide().iter().any(|hidden| hidden.name == name)
    }

    /// The entries of `hide`, which covers only tools.
    pub(super) fn hide(&self) -> &[ir::Hidden] {
        self.section
            .of(&self.loaded.policy)
            .map_or(&[], |section| &section.hide)
    }

    /// Whether this very name is hidden, and what the document says under it.
    pub(super) fn meaning(&self, name: &str) -> (bool, Option<String>) {
        let policy = &self.loaded.policy;
        let rules = self
            .loaded_position(name)
            .and_then(|at| match self.section.of(policy) {
                Some(section) => serde_json::to_string(section.tools.get(at)?).ok(),
                None => serde_json::to_string(&(&policy.all, &policy.guards)).ok(),
            });
        (self.hide().iter().any(|hidden| hidden.name == name), rules)
    }

    /// What the document says about everything but this name.
    pub(super) fn meaning_of_rest(&self, name: &str) -> Option<String> {
        let mut policy = self.loaded.policy.clone();
        let section = match self.section {
            PolicySection::Tools => Some(&mut policy),
            PolicySection::Resources => policy.resources.as_deref_mut(),
            PolicySection::Prompts => policy.prompts.as_deref_mut(),
            PolicySection::Events => policy.events.as_deref_mut(),
            PolicySection::AllTools => {
                policy.all.clear();
                policy.guards = ir::Guards::default();
                policy.marks_last_ms = None;
                None
            }
        };
        if let Some(section) = section {
            section.hide.retain(|hidden| hidden.name != name);
            section.risks.retain(|own| own.name != name);
            if let Some(at) = self
                .loaded_position(name)
                .filter(|at| *at < section.tools.len())
            {
                section.tools.remove(at);
            }
        }
        // Without rules for every tool, or without any tool, their order means nothing.
        policy.all_first &= !policy.all.is_empty() && !policy.tools.is_empty();
        serde_json::to_string(&policy).ok()
    }
}
