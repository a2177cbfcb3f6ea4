//! A server sees through three nodes what it would see of a direct connection.
//!
//! A seed gives a [`Case`], which is mostly the [`Habit`]s of a server. An [`Agent`] visits one
//! such server directly, one at its path and one at `/mcp`. What the agents are told must be equal,
//! and so must the sessions that have served their calls: the streams, the answers to the server's
//! own requests, and the end. All agents share one pause between their calls.

mod agent;
mod habits;
mod restarts;

use super::{first_difference, link::Link, seeds, server::command_to, ways::Way};
use agent::Agent;
use daemon_tests_support::*;
use habits::{Habit, HabitualServer, Seen};
use loadtest_server::Rng;
use serde_json::{Value, json};
use std::{net::SocketAddr, sync::Arc, time::Duration};

const SEEDS: u64 = 20;
const WAYS: [Way; 3] = [Way::Direct, Way::OwnPath, Way::Merged];
const PING_PAUSE: Duration = Duration::from_secs(20);

#[test]
fn a_server_sees_the_same_through_a_pause_of_three_minutes() {
    let _simulation = Simulation::beside_processes();
    compare(9, || pause(PING_PAUSE));
}

/// The nodes of a simulation share whatever a process has only once, and these do not.
#[test]
fn a_server_sees_the_same_through_three_processes() {
    compare(1, || ());
}

#[derive(Debug)]
struct Case {
    seed: u64,
    is_command: bool,
    /// The agent tries the Modern era first.
    knows_modern: bool,
    /// The server has `state: client`.
    needs_session: bool,
    habits: Vec<Habit>,
}

impl Case {
    /// Transports, eras and one of the habits take turns, so that twenty seeds cover all of them.
    fn generate(seed: u64) -> Self {
        use Habit::*;
        let mut rng = Rng::new(seed);
        let all = [
            Pings,
            EndsWithStream,
            MissesDisconnects,
            AsksAtStart,
            AcceptsOneInitialize,
        ];
        let first = all[seed as usize % all.len()];
        let mut habits = vec![first];
        let others = all[..4].iter().filter(|habit| **habit != first);
        habits.extend(others.filter(|_| rng.below(2) == 0));
        let case = Self {
            seed,
            is_command: seed.is_multiple_of(4),
            knows_modern: seed % 2 == 1,
            needs_session: seed % 4 == 3,
            habits: Vec::new(),
        };
        // The book has both limits: the bridge passes on no question outside a call, and the only
        // session of a server changes its stream when an agent at `/mcp` takes it over.
        let is_bridged = case.knows_modern && !case.needs_session;
        habits.retain(|habit| match habit {
            AsksAtStart => !is_bridged && first != AcceptsOneInitialize,
            EndsWithStream | MissesDisconnects => is_bridged || first != AcceptsOneInitialize,
            Pings | AcceptsOneInitialize | DescribesItself | SaysGone => true,
        });
        Self { habits, ..case }
    }
}

/// A server of its own, and the grant that has only this server.
struct Visit<'a> {
    case: &'a Case,
    way: Way,
    server: Arc<HabitualServer>,
    token: Token,
}

impl Visit<'_> {
    fn name(&self) -> String {
        format!("{:?}{}", self.way, self.case.seed).to_lowercase()
    }

    fn entry(&self) -> Value {
        let [program, args @ ..] = command_to(self.server.address);
        let mut entry = if self.case.is_command {
            json!({ "command": program, "args": args, "same_user": true })
        } else {
            json!({ "url": format!("http://{}/mcp", self.server.address) })
        };
        if self.case.needs_session {
            entry["state"] = "client".into();
        }
        entry
    }

    fn connect(&self, nodes: &[SocketAddr]) -> Agent {
        let is_direct = self.way == Way::Direct;
        let link = |is_modern| {
            let [program, args @ ..] = command_to(self.server.address);
            if is_direct && self.case.is_command {
                return Link::lines(daemon_tests_support::program(program).args(args), is_modern);
            }
            let path = match self.way {
                Way::OwnPath => format!("/mcp/{}", self.name()),
                _ => "/mcp".to_owned(),
            };
            let client = Client {
                address: self.server.address,
                path,
                token: self.token.text.clone(),
                session: None,
            };
            Link::http(client, is_modern)
        };
        let mut nodes = if is_direct {
            Vec::new()
        } else {
            nodes.to_vec()
        };
        let first = self.case.seed as usize % nodes.len().max(1);
        nodes.rotate_left(first);
        let prefix = match self.way {
            Way::Merged => format!("{}_", self.name()),
            _ => String::new(),
        };
        let server = self.server.clone();
        Agent::connect(server, self.case.knows_modern, link, nodes, prefix)
    }

    /// What must not depend on the way. Sessions that have only listed are the gateway's own.
    fn outcome(&self, agent: &Agent) -> Value {
        let mut sessions = self.server.seen();
        sessions.retain(|session| session.calls > 0);
        if self.case.habits.contains(&Habit::AcceptsOneInitialize) && self.way == Way::Merged {
            for session in &mut sessions {
                session.streams_opened = session.streams_opened.min(1);
                session.streams_refused = 0;
            }
        }
        json!({ "sessions": sessions, "told": agent.told })
    }
}

fn configuration(visits: &[Visit<'_>]) -> String {
    let through = || visits.iter().filter(|visit| visit.way != Way::Direct);
    let servers: Value = through().map(|own| (own.name(), own.entry())).collect();
    let grant = |own: &Visit<'_>| {
        let servers = json!({ own.name(): "p" });
        json!({ "id": own.name(), "token_sha256": own.token.sha256, "servers": servers })
    };
    let grants: Value = through().map(grant).collect();
    let policy = calls::allow();
    // On a busy machine, the visits of all other agents add minutes to the pause of each.
    let bounds = "{ session_idle: 1h, drain_delay: 0s, drain_timeout: 1s }";
    format!("servers: {servers}\ngrants: {grants}\nbounds: {bounds}\npolicies:\n{policy}")
}

/// The agents pause for so many of their servers' pings, with `wait` before each.
fn compare(pings: usize, wait: impl Fn()) {
    let cases: Vec<_> = seeds(SEEDS).map(Case::generate).collect();
    let visits = cases.iter().flat_map(|case| {
        WAYS.map(|way| Visit {
            case,
            way,
            server: HabitualServer::start(&case.habits, case.is_command),
            token: new_token(),
        })
    });
    let visits: Vec<_> = visits.collect();
    let nodes = nodes::voter_and_two_clients(&configuration(&visits));
    let addresses: Vec<_> = nodes.iter().map(|node| node.gate().address).collect();
    let begin = |visit: &Visit<'_>| {
        let mut agent = visit.connect(&addresses);
        agent.list();
        let listens = !agent.is_modern && agent.told[0].is_array();
        agent.serve_until(|agent| !listens || agent.server.has_stream());
        agent.serve_until(|agent| !agent.server.awaits_answer());
        agent.call(false);
        agent.list();
        agent
    };
    let mut agents: Vec<_> = visits.iter().map(begin).collect();
    for _ in 0..pings {
        wait();
        for agent in &mut agents {
            agent.server.ping();
            agent.serve_until(|agent| !agent.server.awaits_answer());
            agent.server.end_silent_sessions();
        }
    }
    let finish = |(visit, agent): (&Visit<'_>, &mut Agent)| {
        agent.call(true);
        let mut outcome = visit.outcome(agent);
        agent.leave();
        // Nobody says when a session that has served the Modern era is no longer needed.
        let must_end = |own: &Seen| !visit.case.knows_modern || own.calls > 0;
        let left = |agent: &Agent| {
            let mut open = agent.server.seen();
            open.retain(|own| own.end.is_none() && !agent.is_modern && must_end(own));
            open.len()
        };
        agent.serve_until(|agent| left(agent) == 0);
        outcome["sessions left"] = left(agent).into();
        outcome
    };
    let outcomes: Vec<_> = visits.iter().zip(&mut agents).map(finish).collect();
    let mut faults = Vec::new();
    for (at, visit) in visits.iter().enumerate() {
        let direct = &outcomes[at - at % WAYS.len()];
        assert_eq!(direct["sessions"][0]["calls"], 2, "{:?}", visit.case);
        if let Some((path, direct, through)) =
            first_difference(String::new(), direct, &outcomes[at])
        {
            let Visit { case, way, .. } = visit;
            faults.push(format!(
                "{way:?}, {case:?}\n  at:      {path}\n  direct:  {direct}\n  through: {through}"
            ));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
