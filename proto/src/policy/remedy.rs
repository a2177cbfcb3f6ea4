//! Tells an operator which line would allow a denied call. Agents are not told.

use super::{
    compile::{Policy, Rules},
    decision::{Code, Denial},
    entries::exception_line,
    ir::{Target, TargetKind},
};

/// Longest name or URI that a line repeats, bytes.
const NAME_BYTES_MAX: usize = 256;

impl Policy {
    /// A sentence with the line to add, if the denial comes from a rule that is written elsewhere
    /// than its target's own entry.
    #[cold]
    pub fn remedy(&self, target: Target<'_>, denial: &Denial<'_>) -> Option<String> {
        self.section(target.kind)?
            .judging_rules()
            .filter(|rules| rules.restricted_by == denial.restricted_by)
            .find_map(|rules| {
                if rules.is_inherited {
                    (denial.code == Code::Default)
                        .then(|| rules.section_for(target.name))
                        .flatten()
                        .map(|line| line + rules.dialect.note_on_sections())
                } else {
                    rules.exception(target.name, denial)
                }
            })
    }
}

impl Rules {
    /// The section that allows a resource or a prompt, in the place of the inherited one.
    fn section_for(&self, name: &str) -> Option<String> {
        let (section, list) = match self.kind {
            TargetKind::Tool => return None,
            TargetKind::Resource => ("resources", "uris"),
            TargetKind::Prompt => ("prompts", "names"),
            TargetKind::Event => ("events", "names"),
        };
        // An agent chose the name. A star in it would allow more, and a query may have a secret.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.:/".contains(c);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(is_plain) {
            return Some(format!(
                "To allow all {section}, add `{section}: {{ default: allow }}` to the policy"
            ));
        }
        Some(format!(
            "To allow it, add `{section}: {{ default: deny, {list}: {{ \"{name}\": {{}} }} }}` to the policy"
        ))
    }

    /// For a denial by a pattern that adds its rules to those of a more specific entry.
    fn exception(&self, name: &str, denial: &Denial<'_>) -> Option<String> {
        let name = self.entry_name(name).ok()?;
        let mut matching = self.tools.matching(&name);
        let entry = matching.next()?;
        // A denial may name a part of its rule, such as the `key` of a limit.
        let is_cause = |rule: &str| {
            let rest = denial.rule.strip_prefix(rule);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        let pattern = matching.find(|pattern| {
            let mut steps = pattern.added_plan.iter().flat_map(|plan| &plan.steps);
            steps.any(|step| is_cause(&step.rule))
        })?;
        Some(format!(
            "To make an exception, add `{}` to the entry of `{}`",
            exception_line(entry, &pattern.name),
            entry.name
        ))
    }
}
