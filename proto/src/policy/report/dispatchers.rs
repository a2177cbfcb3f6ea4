//! What `check` says about the tools that call others.

use super::{NOWHERE, compare::Change};
use crate::{
    doc::{Pos, Problem},
    names::Names,
    policy::{Dispatch, Loaded, compile, ir::Policy},
};

/// A warning for each allowed tool whose calls are all denied because they cannot be followed.
pub fn inner_calls(loaded: &Loaded, tools: &[(&str, &Dispatch)]) -> Vec<Problem> {
    let Some(Ok(policy)) = (!tools.is_empty()).then(|| compile(&loaded.policy, NOWHERE)) else {
        return Vec::new();
    };
    let places = Names::new(
        loaded
            .policy
            .tools
            .iter()
            .map(|entry| (&*entry.name, &entry.place)),
    );
    let allowed = tools
        .iter()
        .filter(|(tool, _)| policy.lists(tool) && policy.closure(tool).is_none());
    let warning = |(tool, dispatch): &(&str, &Dispatch)| {
        let message = match dispatch {
            Dispatch::Untraceable {
                keys,
                is_sure: true,
            } => format!(
                "`{tool}` seems to call other tools in a way that their rules cannot follow, so its calls are denied. {}",
                policy.untraceable_denial(tool, keys, false)?.remedy?
            ),
            Dispatch::By { .. } | Dispatch::Untraceable { .. } | Dispatch::None => format!(
                "`{tool}` has the shape of a tool that calls others, so `default: deny` denies its calls. {}",
                policy.doubt_denial(tool, dispatch)?.remedy?
            ),
        };
        Some(match places.find(tool) {
            Some(place) => Problem::warning(place.at, place.pointer.as_str(), message),
            None => Problem::warning(Pos { line: 1, column: 1 }, "", message),
        })
    };
    allowed.filter_map(warning).collect()
}

/// The entries that gain or lose `unchecked_calls: allow`.
pub(super) fn changes(old: &Policy, new: &Policy) -> Vec<Change> {
    let mut changes = Vec::new();
    for (has, lacks, allows_more) in [(new, old, true), (old, new, false)] {
        let others = Names::new(lacks.unchecked.iter().map(|name| (&**name, ())));
        let changed = has
            .unchecked
            .iter()
            .filter(|name| others.find(name).is_none());
        let outcome = if allows_more { "pass" } else { "are denied" };
        changes.extend(changed.map(|name| Change::Tool {
            tool: name.clone(),
            what: format!("calls of other tools that cannot be followed {outcome}"),
            allows_more,
        }));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tool_whose_calls_are_all_denied_is_warned_of() {
        let batch = Dispatch::Untraceable {
            keys: vec!["tool".into()],
            is_sure: true,
        };
        let by_name = Dispatch::By {
            name_key: "tool".into(),
            arguments_key: None,
            is_sure: true,
        };
        let doubtful = Dispatch::By {
            name_key: "tool".into(),
            arguments_key: None,
            is_sure: false,
        };
        let chosen = "{ require: [{ conditions: [{ path: args.tool, op: eq, value: a }] }] }";
        for (rest, dispatch, expected) in [
            ("allow", &batch, None),
            ("allow\nhide: [pay]", &batch, Some("unchecked_calls: allow")),
            ("allow\nhide: [pay]", &by_name, None),
            ("allow\nhide: [pay, call]", &batch, None),
            ("deny\ntools: { pay: {} }", &batch, None),
            ("allow\nhide: [pay]", &doubtful, None),
            ("deny\ntools: { call: {} }", &by_name, None),
            (
                "deny\ntools: { call: {} }",
                &doubtful,
                Some("under `require`"),
            ),
            (
                &format!("deny\ntools: {{ call: {chosen} }}"),
                &doubtful,
                None,
            ),
            (
                "deny\ntools: { call: { unchecked_calls: allow } }",
                &batch,
                None,
            ),
        ] {
            let loaded = crate::policy::load(&format!("version: '1'\ndefault: {rest}")).unwrap();
            let found = inner_calls(&loaded, &[("call", dispatch)]);
            let message: String = found.into_iter().map(|problem| problem.message).collect();
            assert!(
                expected.map_or(message.is_empty(), |part| message.contains(part)),
                "{rest}: {message}"
            );
        }
    }
}
