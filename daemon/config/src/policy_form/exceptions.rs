//! Writes `instead_of` where a change means to take away a rule that a pattern would still add.

use super::{
    Field, PolicyForm, Refusal,
    text::Step,
    value::{self, one_or_many},
};
use proto::policy::{Glob, ir};

const INSTEAD_OF: &str = "instead_of";

impl PolicyForm {
    /// After a change of a row in `before`: lifts the patterns that still add a rule which the row
    /// has had and has no more. A row that only gains rules stays under its patterns, and goes on
    /// sharing their counters.
    pub(super) fn with_exceptions_since(&self, before: &Self, name: &str) -> Result<Self, Refusal> {
        let shown = before
            .entry(name)
            .and_then(|(entry, _)| before.loaded_entry(entry));
        let shown = shown.map_or(&[][..], |entry| &entry.steps);
        // A denial is as strict as any rule, but whoever takes it away means only the denial.
        self.lifting(name, |rule| {
            shown.iter().any(|step| {
                step.always_denies() == rule.always_denies() && step.is_as_strict_as(rule)
            })
        })
    }

    /// Lets each empty entry of a tool lift its patterns. Under `default: deny` such an entry may
    /// only be there to allow its tool, so that policy stays as it is.
    pub fn with_empty_entries_as_exceptions(&self) -> Self {
        let policy = &self.loaded.policy;
        let empty = policy.tools.iter().filter(|entry| {
            policy.unlisted == ir::Unlisted::Allow
                && !Glob::is_glob(&entry.name)
                && entry.steps.is_empty()
                && entry.guards.is_empty()
        });
        empty.fold(self.clone(), |form, entry| {
            form.lifting(&entry.name, |_| true).unwrap_or(form)
        })
    }

    /// Lifts each pattern that adds an unwanted rule to an entry, unless another rule would be lost
    /// with it.
    pub(super) fn lifting(
        &self,
        name: &str,
        is_unwanted: impl Fn(&ir::Step) -> bool,
    ) -> Result<Self, Refusal> {
        let Some(entry) = self.loaded_entry(name) else {
            return Ok(self.clone());
        };
        let is_repeated =
            |rule: &&ir::Step| entry.steps.iter().any(|step| step.is_as_strict_as(rule));
        let mut lifted = Vec::new();
        for pattern in self.added_patterns(name) {
            let added = || pattern.steps.iter().filter(|rule| !is_repeated(rule));
            if !added().any(&is_unwanted) {
                continue;
            }
            if !added().all(&is_unwanted) {
                let why = format!(
                    "The pattern {0} has this rule too, and an exception would also lift its other \
                     rules. If that is meant, add `instead_of: \"{0}\"` to this entry in the text.",
                    pattern.name
                );
                return Err(Refusal::new(Field::Row, why));
            }
            lifted.push(value::text(&pattern.name));
        }
        if lifted.is_empty() {
            return Ok(self.clone());
        }
        let mut text = self.editable()?;
        let path = self.section.path(name, &[Step::Field(INSTEAD_OF)]);
        let mut names = [one_or_many(text.get(&path)), &lifted].concat();
        let node = if names.len() == 1 {
            names.remove(0)
        } else {
            value::list(names)
        };
        text.set(&path, node)?;
        self.checked(&text, name)
    }

    /// A sentence for each pattern whose rules apply beside those that a row shows.
    pub(super) fn notes_on_patterns(&self, name: &str) -> impl Iterator<Item = String> {
        let patterns = self.added_patterns(name).into_iter();
        patterns.map(|pattern| format!("The rules of the pattern {} apply as well.", pattern.name))
    }

    /// The patterns with rules that apply to a row, and that the row does not show.
    fn added_patterns(&self, name: &str) -> Vec<&ir::Tool> {
        let Some(section) = self.section.of(&self.loaded.policy) else {
            return Vec::new();
        };
        let shown = self
            .entry(name)
            .and_then(|(entry, _)| self.loaded_entry(entry));
        let name = self.loaded_entry(name).map_or(name, |entry| &entry.name);
        let mut patterns = section.entries_in_force(name);
        patterns.retain(|entry| {
            Glob::is_glob(&entry.name)
                && !entry.steps.is_empty()
                && shown.is_none_or(|shown| shown.name != entry.name)
        });
        patterns
    }

    /// The entry that is written under exactly this name.
    fn loaded_entry(&self, name: &str) -> Option<&ir::Tool> {
        self.loaded_entries().get(self.loaded_position(name)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_entry_becomes_an_exception_also_beside_a_rule_that_never_applies() {
        for (default, hide, is_lifted) in [
            ("allow", "drop", true),
            ("allow", "dro.*", true),
            ("deny", "drop", false),
        ] {
            let text = format!(
                "version: '1'\ndefault: {default}\nhide: [{hide}]\ntools:\n  '*_file': {{ approve: [{{}}] }}\n  write_file: {{}}\n"
            );
            let form = PolicyForm::read_kept(&text)
                .unwrap()
                .with_empty_entries_as_exceptions();
            assert_eq!(
                form.text().contains("instead_of"),
                is_lifted,
                "{}",
                form.text()
            );
        }
    }
}
