//! Takes two agents through the events of a case, at a server of their own.

use super::{
    agent::{Agent, Answer},
    case::{Case, Event},
    server::{CLOSE_TRAVEL, Server},
};
use daemon_tests_support::*;
use serde_json::{Value, json};
use std::time::Duration;

/// More than there are nodes, so that most are made after their node has seen the outage.
const CALLS_IN_OUTAGE: usize = 10;
/// For so long a tool is watched that is expected to run on.
const RUNS_ON: Duration = Duration::from_secs(1);

pub struct Call {
    pub tag: String,
    /// The event that it belongs to, and that event's place in the case.
    pub event: Option<(usize, Event)>,
    /// `None`: its agent has not waited for one.
    pub answer: Option<Answer>,
}

pub struct Visit<'a> {
    pub case: &'a Case,
    pub server: &'a Server,
    pub agents: [Agent<'a>; 2],
    pub is_direct: bool,
    pub calls: Vec<Call>,
    pub faults: Vec<String>,
}

impl Visit<'_> {
    pub fn run(&mut self) {
        for agent in 0..2 {
            self.agents[agent].connect(self.case.knows_modern[agent]);
            self.call(agent, None, &does("nothing"));
        }
        for (at, &(agent, event)) in self.case.events.iter().enumerate() {
            self.meet(agent, (at, event));
            if self.faults.is_empty() && !self.is_direct && !self.has_all_places(agent) {
                self.faults
                    .push(format!("a place is still taken after {event:?}"));
            }
            if !self.faults.is_empty() {
                break;
            }
            for agent in 0..2 {
                self.call(agent, None, &does("nothing"));
            }
        }
        self.agents.iter_mut().for_each(Agent::end_session);
    }

    fn meet(&mut self, agent: usize, (at, event): (usize, Event)) {
        let of_event = Some((at, event));
        match event {
            Event::Cancel | Event::Leave | Event::EndSession => self.interrupt(agent, (at, event)),
            Event::Poll => self.call(agent, of_event, &does("poll")),
            Event::FailingTool => self.call(agent, of_event, &does("fail")),
            Event::LateResult => self.call(agent, of_event, &does("be late")),
            Event::Pause => {
                self.call(agent, of_event, &does("nothing"));
                pause(self.case.habits.idle_max + CLOSE_TRAVEL / 3);
                self.agents[agent].turn -= 1;
                self.call(agent, of_event, &does("nothing"));
            }
            Event::Outage(outage) => {
                self.server.state().outage = Some(outage);
                for _ in 0..CALLS_IN_OUTAGE {
                    self.call(agent, of_event, &does("nothing"));
                }
                self.server.state().outage = None;
            }
            Event::Restart | Event::LossInCall => {
                if event == Event::Restart {
                    self.server.state().sessions.clear();
                }
                let script = if event == Event::Restart {
                    "nothing"
                } else {
                    "lose"
                };
                self.call(agent, of_event, &does(script));
                self.call(1 - agent, of_event, &does("nothing"));
            }
            Event::StalledAccept => {
                let _queue = self.server.stall();
                self.call(agent, of_event, &does("nothing"));
            }
            Event::FullWindow => {
                let arguments = json!({ "does": "nothing", "file": "x".repeat(3_000_000) });
                self.call(agent, of_event, &arguments);
            }
        }
    }

    fn next_tag(&self) -> String {
        format!("call{}", self.calls.len())
    }

    fn call(&mut self, agent: usize, event: Option<(usize, Event)>, arguments: &Value) {
        let tag = self.next_tag();
        let answer = Some(self.agents[agent].call(&tag, arguments));
        self.calls.push(Call { tag, event, answer });
    }

    fn interrupt(&mut self, at_agent: usize, (at, event): (usize, Event)) {
        let tag = self.next_tag();
        let server = self.server;
        let has_sessions = self.case.habits.has_sessions;
        let agent = &mut self.agents[at_agent];
        let request = agent.begin_call(&tag, &does("hold"));
        poll(PATIENCE, || (server.run(&tag).began > 0).then_some(()));
        let (left_open, will_stop) = match event {
            Event::Cancel => (agent.cancel(request), has_sessions || agent.is_modern),
            Event::EndSession => {
                agent.end_session();
                agent.connect(false);
                (Some(request), true)
            }
            _ => {
                drop(request);
                (None, !has_sessions)
            }
        };
        let patience = if will_stop { PATIENCE } else { RUNS_ON };
        let runs_on = poll(patience, || server.run(&tag).was_stopped.then_some(())).is_none();
        if event == Event::Leave && runs_on && !self.is_direct && self.is_free_now(at_agent) {
            self.faults.push(format!("{tag} runs on without its place"));
        }
        server.state().released.insert(tag.clone());
        // The place must come back although the agent keeps its request open.
        if !self.is_direct && !self.has_all_places(at_agent) {
            self.faults
                .push(format!("{tag} keeps its place after {event:?}"));
        }
        drop(left_open);
        let event = Some((at, event));
        self.calls.push(Call {
            tag,
            event,
            answer: None,
        });
    }

    /// Whether each node admits a call, under a limit of one in flight.
    fn is_free_now(&mut self, agent: usize) -> bool {
        let agent = &mut self.agents[agent];
        (0..agent.addresses.len())
            .all(|_| !agent.call("probe", &json!({})).text.contains("in flight"))
    }

    /// A place comes back within five seconds. The rest of the patience is for a busy machine.
    fn has_all_places(&mut self, agent: usize) -> bool {
        poll(PATIENCE, || self.is_free_now(agent).then_some(())).is_some()
    }
}

fn does(script: &str) -> Value {
    json!({ "does": script })
}
