//! The sessions and streams that a test's server has, and whose calls each session has carried.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub struct Census {
    /// The agents that have called in each session, also in those that have ended.
    callers: BTreeMap<String, BTreeSet<String>>,
    living: BTreeSet<String>,
    pub streams: usize,
}

/// The most that the agents of a test can need at one server.
#[derive(Clone, Copy, Debug)]
pub struct Needed {
    pub sessions: usize,
    pub streams: usize,
}

impl Census {
    /// Returns the id of a new session, which begins with the name of its server.
    pub fn begin(&mut self, server: &str) -> String {
        let id = format!("{server}-{}", self.begun());
        self.callers.insert(id.clone(), BTreeSet::new());
        self.living.insert(id.clone());
        id
    }

    pub fn begun(&self) -> usize {
        self.callers.len()
    }

    pub fn is_living(&self, session: &str) -> bool {
        self.living.contains(session)
    }

    /// Clients that may share state, such as those of one grant without sessions, are one `agent`.
    pub fn note_call(&mut self, session: &str, agent: &str) {
        self.callers.get_mut(session).unwrap().insert(agent.into());
    }

    pub fn end(&mut self, session: &str) {
        self.living.remove(session);
    }

    pub fn faults(&self, needed: Needed) -> Vec<String> {
        let agents = Vec::from_iter(self.living.iter().flat_map(|id| &self.callers[id]));
        let rules = [
            (
                self.callers.values().any(|agents| agents.len() > 1),
                "agents share a session",
            ),
            (
                BTreeSet::from_iter(&agents).len() < agents.len(),
                "an agent calls in two sessions",
            ),
            (
                self.living.len() > needed.sessions,
                "a session is of no use",
            ),
            (self.streams > needed.streams, "a stream has no listener"),
        ];
        let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        broken
            .map(|(_, fault)| format!("{fault}: {needed:?}, {self:?}"))
            .collect()
    }
}
