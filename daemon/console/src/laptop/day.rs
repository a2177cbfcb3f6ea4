//! The tool calls of a day, by their agent and by how they ended.

use crate::calls::other;
use proto::admin::trail::AuditLine;
use std::collections::HashSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    Passed,
    /// It has waited for a person, whatever the answer was.
    Asked,
    Denied,
}

impl CallKind {
    pub(super) fn of(line: &AuditLine) -> Self {
        match (line.decision.as_deref(), line.code.as_deref()) {
            (Some("deny"), Some("approval")) => Self::Asked,
            (Some("deny" | "refuse"), _) => Self::Denied,
            _ if line.has_waited() => Self::Asked,
            _ => Self::Passed,
        }
    }
}

/// A client in a project. A wrap that its user has written records neither.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Agent<'l> {
    pub client: Option<&'l str>,
    pub project: Option<&'l str>,
}

impl<'l> Agent<'l> {
    pub(super) fn of(line: &'l AuditLine) -> Self {
        Self {
            client: other(line, "client"),
            project: other(line, "project"),
        }
    }
}

#[derive(PartialEq, Eq, Hash)]
struct AskedCall<'l> {
    agent: Agent<'l>,
    server: Option<&'l str>,
    tool: Option<&'l str>,
    arguments: Option<&'l str>,
}

/// One line for each call, newest first like `lines`. A client repeats a call while its question
/// is open, and only the last attempt counts.
pub(super) fn calls(lines: &[AuditLine]) -> Vec<&AuditLine> {
    let mut later = HashSet::new();
    let mut calls = Vec::new();
    for line in lines {
        let call = AskedCall {
            agent: Agent::of(line),
            server: line.server.as_deref(),
            tool: line.tool.as_deref(),
            arguments: other(line, "arguments"),
        };
        let was_repeated = line.has_waited() && !later.insert(call);
        if !was_repeated || other(line, "consent") != Some("open") {
            calls.push(line);
        }
    }
    calls
}

/// The agents in the order of their first calls, which a new call does not change.
pub(super) fn agents<'l>(calls: &[&'l AuditLine]) -> Vec<Agent<'l>> {
    let mut seen = HashSet::new();
    let mut agents = Vec::from_iter(calls.iter().rev().map(|line| Agent::of(line)));
    agents.retain(|agent| seen.insert(*agent));
    agents
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_attempts_at_one_question_count_once_and_each_answer_counts() {
        let lines = [
            ("a", "approved"),
            ("a", "open"),
            ("b", "open"),
            ("b", "open"),
            ("a", "refused"),
        ];
        let lines = lines.map(|(tool, consent)| {
            serde_json::from_value(json!({ "tool": tool, "consent": consent })).unwrap()
        });
        assert_eq!(calls(&lines), [&lines[0], &lines[2], &lines[4]]);
    }
}
