//! What a seed draws: a server's habits, two agents, and what happens to their calls.

use loadtest_server::Rng;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub struct Habits {
    /// Without sessions, it stops a tool when the tool's request is closed.
    pub has_sessions: bool,
    /// It speaks the Modern era too.
    pub knows_modern: bool,
    pub replies_with_events: bool,
    /// Otherwise it stops a cancelled tool, says nothing, and leaves the request open.
    pub answers_cancellations: bool,
    /// It closes an idle connection after this time, and announces that nowhere.
    pub idle_max: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Callers {
    TwoGrants,
    /// One person, whose two agents have different values of this claim.
    OnePerson(&'static str),
}

/// What an ingress does with each request while its server is down.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outage {
    Answers(u16),
    HangsUp,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    /// The agent cancels a running call in the way of its era.
    Cancel,
    /// The agent is killed during a call, and another process goes on in its session.
    Leave,
    /// The agent ends its session during a call, and begins another.
    EndSession,
    /// The server closes a call's stream, and the agent fetches the result.
    Poll,
    /// The agent calls just as the server closes an idle connection.
    Pause,
    Outage(Outage),
    /// One tool answers 503 after it has begun.
    FailingTool,
    Restart,
    /// The server loses its sessions after a tool has begun, and then rejects that call.
    LossInCall,
    StalledAccept,
    /// The server is too busy to read a large call for longer than a dead peer is waited for.
    FullWindow,
    /// A result of more than 1 MiB comes after a long silence.
    LateResult,
}

const SHORT: [Event; 11] = [
    Event::Cancel,
    Event::Leave,
    Event::EndSession,
    Event::Poll,
    Event::Pause,
    Event::Outage(Outage::Answers(429)),
    Event::Outage(Outage::Answers(502)),
    Event::Outage(Outage::Answers(503)),
    Event::Outage(Outage::HangsUp),
    Event::Restart,
    Event::LossInCall,
];
/// Each case has one of these, in turn. Three of them take long.
const RARE: [Event; 5] = [
    Event::StalledAccept,
    Event::FullWindow,
    Event::LateResult,
    Event::FailingTool,
    Event::Cancel,
];

#[derive(Debug)]
pub struct Case {
    pub seed: u64,
    pub habits: Habits,
    pub callers: Callers,
    /// For each agent, whether it tries the Modern era first.
    pub knows_modern: [bool; 2],
    /// The agents call at `/mcp`.
    pub is_merged: bool,
    /// The server has `state: none`.
    pub is_common: bool,
    /// Each with the agent that it happens to.
    pub events: Vec<(usize, Event)>,
}

impl Case {
    pub fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut one_in = |count| rng.below(count) == 0;
        let has_sessions = !one_in(3);
        let habits = Habits {
            has_sessions,
            knows_modern: !has_sessions && one_in(2),
            replies_with_events: one_in(2),
            answers_cancellations: one_in(3),
            idle_max: Duration::from_secs(if one_in(2) { 2 } else { 5 }),
        };
        let callers = if one_in(2) {
            Callers::TwoGrants
        } else {
            Callers::OnePerson(if one_in(2) { "azp" } else { "sid" })
        };
        let knows_modern = [one_in(2), one_in(2)];
        let is_merged = one_in(3);
        let is_common = one_in(6);
        let mut events = vec![RARE[seed as usize % RARE.len()]];
        for _ in 0..4 {
            let event = SHORT[rng.below(SHORT.len() as u64) as usize];
            events.insert(rng.below(events.len() as u64 + 1) as usize, event);
        }
        let mut case = Self {
            seed,
            habits,
            callers,
            knows_modern,
            is_merged,
            is_common,
            events: Vec::new(),
        };
        let events = events
            .into_iter()
            .map(|event| (rng.below(2) as usize, event))
            // Few servers have no sessions, and only there does leaving stop a tool.
            .chain((!has_sessions).then_some((0, Event::Leave)));
        case.events = events
            .filter(|(agent, event)| case.allows(*agent, *event))
            .collect();
        case
    }

    fn allows(&self, agent: usize, event: Event) -> bool {
        let has_sessions = self.habits.has_sessions;
        // An agent that is Modern only through the gateway cannot leave there without cancelling.
        let keeps_era = !self.knows_modern[agent] || self.habits.knows_modern;
        match event {
            Event::Leave => keeps_era,
            Event::EndSession => has_sessions && keeps_era,
            Event::Poll | Event::Restart | Event::LossInCall => has_sessions,
            // The Python SDK refuses so large an event directly too.
            Event::LateResult => !self.habits.replies_with_events,
            _ => true,
        }
    }
}
