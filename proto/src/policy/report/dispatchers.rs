//! Finds the rules that a call escapes by going through a tool that calls others.

use crate::{
    doc::{Pos, Problem},
    names::{Glob, Names},
    policy::{
        Loaded,
        ir::{Policy, Step, Subject, Tool, Unlisted},
        path::Segment,
    },
};

/// Most entries that one warning names.
const NAMED_MAX: usize = 3;

/// A server's tool that calls others.
#[derive(Clone, Copy, Debug)]
pub struct Dispatcher<'a> {
    pub tool: &'a str,
    /// The argument that names the other tool. `None`: calls cannot be followed.
    pub argument: Option<&'a str>,
}

/// A warning about the rules that do not hold for the tools which `dispatcher` calls.
pub fn bypassed_rules(loaded: &Loaded, dispatcher: Dispatcher<'_>) -> Option<Problem> {
    let policy = &loaded.policy;
    let tool = dispatcher.tool;
    let entries = Names::new(policy.tools.iter().map(|entry| (&*entry.name, entry)));
    let own = entries.find(tool).copied();
    let is_hidden = policy
        .hide
        .iter()
        .any(|hidden| Glob::new(&hidden.name).matches(tool));
    let is_guarded = own.map_or(policy.unlisted == Unlisted::Deny, |own| {
        own.steps.iter().any(|step| dispatcher.is_guarded_by(step))
    });
    let rules = dispatcher.escaped(policy, own);
    if is_hidden || is_guarded || rules.is_empty() {
        return None;
    }
    let message = format!(
        "`{tool}` seems to call other tools, and such calls escape {}: hide it, or give it a condition on {}",
        rules.join(", and "),
        dispatcher
            .argument
            .map_or("what it calls".to_owned(), |key| format!(
                "its argument `{key}`"
            ))
    );
    Some(match own {
        Some(own) => Problem::warning(own.place.at, own.place.pointer.as_str(), message),
        None => Problem::warning(Pos { line: 1, column: 1 }, "", message),
    })
}

impl Dispatcher<'_> {
    /// Whether a step stops all calls, or shows that its author has chosen what may be called.
    fn is_guarded_by(&self, step: &Step) -> bool {
        let conditions = step.what.conditions();
        let reads_name = conditions.iter().any(|condition| match &condition.subject {
            Subject::Args(path) => self.argument.is_none_or(
                |argument| matches!(path.segments(), [Segment::Key(key)] if **key == *argument),
            ),
            Subject::Counter { .. } => false,
        });
        let always_asks = step.what.approval().is_some() && conditions.is_empty();
        step.after.is_empty() && (reads_name || always_asks || step.always_denies())
    }

    fn escaped(&self, policy: &Policy, own: Option<&Tool>) -> Vec<String> {
        let others = policy.tools.iter().filter(|entry| {
            // The steps of a pattern that covers both tools see the call, but not its arguments.
            let is_shared = own.is_some_and(|own| own.name == entry.name);
            let has_rules = if is_shared {
                entry.name != self.tool
                    && (reads_arguments(&entry.steps) || !entry.guards.set.is_empty())
            } else {
                !entry.steps.is_empty() || !entry.guards.is_empty()
            };
            has_rules && !entry.steps.iter().any(Step::always_denies)
        });
        let mut names = Vec::from_iter(others.map(|entry| format!("`{}`", entry.name)));
        if names.len() > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push("…".to_owned());
        }
        let mut rules = Vec::new();
        if !names.is_empty() {
            rules.push(format!("the rules for {}", names.join(", ")));
        }
        let is_followed = self.argument.is_some();
        let has_risk = policy
            .risks
            .iter()
            .any(|own| Glob::new(&own.name).matches(self.tool));
        let general = [
            (
                reads_arguments(&policy.all) || !policy.guards.set.is_empty(),
                "the rules on the arguments of all tools",
            ),
            (
                !is_followed && policy.withholds_tools(),
                "`hide` and denials",
            ),
            (!is_followed && has_risk, "the other tools' risks"),
            (
                is_followed && policy.unlisted == Unlisted::Deny,
                "`default: deny` if the server does not list their tool",
            ),
        ];
        rules.extend(
            general
                .into_iter()
                .filter(|(applies, _)| *applies)
                .map(|(_, rule)| rule.to_owned()),
        );
        rules
    }
}

fn reads_arguments(steps: &[Step]) -> bool {
    let mut conditions = steps.iter().flat_map(|step| step.what.conditions());
    conditions.any(|condition| matches!(condition.subject, Subject::Args(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_that_a_call_can_escape_are_warned_of() {
        let on = |key| {
            format!("{{ require: [{{ conditions: [{{ path: args.{key}, op: eq, value: a }}] }}] }}")
        };
        let ruled = format!("allow\ntools:\n  pay: {}", on("to"));
        let name = Some("name");
        for (rest, argument, expected) in [
            ("allow", name, None),
            ("deny\ntools: { pay: {} }", name, None),
            ("deny\ntools: { call: {} }", name, Some("`default: deny`")),
            ("allow\nhide: [pay]", name, None),
            ("allow\nhide: [pay]\nposture: ask", name, None),
            ("allow\nhide: [pay]\nposture: ask", None, Some("denials:")),
            (
                "allow\nposture: ask\ntools: { call: { risk: low } }",
                None,
                Some("risks"),
            ),
            (
                &format!("allow\nall_tools: {}", on("to")),
                name,
                Some("of all tools"),
            ),
            (&ruled, name, Some("the rules for `pay`:")),
            (
                &format!("{ruled}\n  call: {}", on("to")),
                name,
                Some("the rules for `pay`:"),
            ),
            (&format!("{ruled}\n  call: {}", on("name")), name, None),
            (&format!("{ruled}\nhide: [call]"), name, None),
        ] {
            let loaded = crate::policy::load(&format!("version: '1'\ndefault: {rest}")).unwrap();
            let found = bypassed_rules(
                &loaded,
                Dispatcher {
                    tool: "call",
                    argument,
                },
            );
            let message = found.map(|problem| problem.message).unwrap_or_default();
            assert!(
                expected.map_or(message.is_empty(), |part| message.contains(part)),
                "{rest}: {message}"
            );
        }
    }
}
