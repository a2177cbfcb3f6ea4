//! Generated calls from their first byte to their last, with little memory and on a simulated clock.
//!
//! A seed gives a [`Plan`]: calls of all shapes, clients of all speeds, and one act of an operator.
//! What each [`Agent`] has received is then compared with what its [`Server`] saw, and with the
//! audit trail. `TOLLGATE_LIFETIMES_SEEDS` is the number of seeds, and `TOLLGATE_LIFETIMES_FIRST`
//! the first of them.

mod agent;
mod carried;
mod commands;
mod endless;
mod examples;
mod plan;
mod server;
mod spaces;
mod visits;

use agent::Agent;
use cluster_platform::simulated;
use daemon_tests_support::{
    census::{Census, Needed},
    operator::done,
    *,
};
use plan::{Call, Disturbance, GRANTS, Plan, Reading};
use rustix::process::Signal;
use serde_json::{Value, json};
use server::{Execution, Executions, Server};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// No timeout of a connection comes to the aid of a call that is blocked.
const BOUNDS: &str = "bounds: { reply_bytes: 640KiB, buffers_grant: 1MiB, buffers: 1536KiB, \
    upstream_timeout: 5s, idle_timeout: 10m, body_timeout: 10m, drain_delay: 0s, drain_timeout: 10m }\n";
const RUN_MAX: Duration = Duration::from_secs(120);
/// Within this time, the sessions and streams of agents that have left are ended.
const STREAM_END_MAX: Duration = Duration::from_secs(40);
/// What a connection and its writer hold together. The gateway cannot take that back.
const UNDER_WAY_BYTES: usize = 140_000;

#[test]
fn every_call_arrives_or_is_ended_everywhere_and_its_record_says_which() {
    check_seeds(faults_of);
}

fn check_seeds(faults_of: fn(u64) -> Vec<String>) {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first: u64 = number("TOLLGATE_LIFETIMES_FIRST", 0);
    let seeds = first..first + number("TOLLGATE_LIFETIMES_SEEDS", 7);
    let faults: Vec<String> = seeds.flat_map(faults_of).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// A binary that `TOLLGATE_TEST_BINARY` names can run only in real time.
fn simulation_unless_binary() -> Option<Simulation> {
    std::env::var_os("TOLLGATE_TEST_BINARY")
        .is_none()
        .then(Simulation::start)
}

/// A gateway before the two servers.
struct World {
    gate: Gate,
    config: String,
    tokens: [Token; GRANTS],
    executions: Executions,
    census: Arc<Mutex<Census>>,
}

impl World {
    fn start(calls: &[Call]) -> Self {
        let executions = Executions::default();
        let census = Arc::<Mutex<Census>>::default();
        let server = |is_modern| {
            let server = Server {
                is_modern,
                calls: calls.to_vec(),
                executions: executions.clone(),
                census: census.clone(),
            };
            json!({ "url": server.start() })
        };
        let servers = json!({ "legacy": server(false), "modern": server(true) });
        let tokens = [(); GRANTS].map(|()| new_token());
        let masked = json!({ "mask": [{ "find": ["card"] }] });
        let tools = json!({ "tool1": masked, "tool2": masked, "tool3": masked });
        let config = calls::config(&servers, &tools, &tokens.each_ref()) + BOUNDS;
        Self {
            gate: Gate::start(&config),
            config,
            tokens,
            executions,
            census,
        }
    }

    fn client(&self, call: &Call) -> Client {
        let mut client = self.gate.client(call.server, &self.tokens[call.grant]);
        if call.is_at_endpoint {
            client.path = "/mcp".into();
        }
        if call.has_session {
            assert_eq!(client.initialize("2025-11-25").status, 200);
        }
        client
    }

    /// Returns once the gateway has confirmed it.
    fn disturb(&self, disturbance: Disturbance) {
        let cut = |what: &[&str]| {
            done(
                &self.gate,
                &[&["stop"], what, &["--cut", "--reason", "Drill"]].concat(),
            );
        };
        let reload = |member: &str| {
            let grant = r#""id":"g0""#;
            (self.gate).rewrite(&self.config.replace(grant, &format!("{grant},{member}")));
            self.gate.signal(Signal::HUP);
            eventually("it is reloaded", || {
                let metrics = self.gate.metrics();
                let count = metrics.split_once("tollgate_config_reloads_total{result=\"ok\"} ");
                count.is_some_and(|(_, count)| !count.starts_with('0'))
            });
        };
        match disturbance {
            Disturbance::None => {}
            Disturbance::Reload => reload(r#""label":"New""#),
            Disturbance::Revocation => reload(r#""revoked":true"#),
            Disturbance::CutGrant => cut(&["grant", "g0"]),
            Disturbance::CutTools => cut(&["tool", "legacy/tool*"]),
            Disturbance::CutAll => cut(&["all"]),
            Disturbance::Drain => self.gate.signal(Signal::TERM),
        }
    }

    /// Ends the agents' sessions, and returns what is wrong at the server afterwards.
    fn faults_after_end<'a>(&self, agents: impl Iterator<Item = &'a Agent>) -> Vec<String> {
        let staying = agents.filter(|Agent { client, call, .. }| {
            let has_ended = call.has_session && client.request("DELETE", &[], b"").status < 300;
            !has_ended && (call.server == "legacy" || call.is_at_endpoint)
        });
        let staying: Vec<_> = staying.map(|agent| &agent.call).collect();
        let all: BTreeSet<_> = staying.iter().map(|call| call.agent()).collect();
        // A shared session keeps its stream until it is idle.
        let sharing = staying.iter().filter(|call| !call.has_session);
        let shared: BTreeSet<_> = sharing.map(|call| call.agent()).collect();
        let needed = Needed {
            sessions: all.len(),
            streams: shared.len(),
        };
        let faults = || self.census.lock().unwrap().faults(needed);
        poll(STREAM_END_MAX, || faults().is_empty().then_some(()));
        faults()
    }

    /// Whether no call is in flight, and a grant has nearly all of its memory for one request.
    fn is_idle(&self) -> bool {
        let metrics = self.gate.metrics();
        let mut gauges = (metrics.lines()).filter(|line| line.starts_with("tollgate_in_flight"));
        let has_memory = |token| {
            let status = self
                .gate
                .client("modern", token)
                .post(&vec![b'x'; 1_040_000])
                .status;
            matches!(status, 400 | 401)
        };
        gauges.all(|line| line.ends_with(" 0")) && self.tokens.iter().all(has_memory)
    }
}

fn faults_of(seed: u64) -> Vec<String> {
    let _simulation = Simulation::start();
    let plan = Plan::generate(seed);
    let mut world = World::start(&plan.calls);
    let clients: Vec<_> = plan.calls.iter().map(|call| world.client(call)).collect();
    let ended = Arc::new(Mutex::new(Vec::new()));
    let (running, others) = watch::channel(());
    for (call, client) in plan.calls.iter().zip(clients) {
        let running = (call.reading != Reading::Stuck).then(|| running.clone());
        let ended = ended.clone();
        let mut agent = Agent {
            client,
            call: call.clone(),
            others: others.clone(),
            reads: Vec::new(),
            has_several_responses: false,
        };
        simulated::current().unwrap().runtime.spawn(async move {
            let result = agent.run().await;
            ended.lock().unwrap().push((agent, result));
            drop(running);
        });
    }
    pause(plan.disturbed_after);
    world.disturb(plan.disturbance);
    let confirmed_at = clock::instant();
    drop(running);

    let mut faults = Vec::new();
    let have_ended = || (ended.lock().unwrap().len() == plan.calls.len()).then_some(());
    if poll(RUN_MAX, have_ended).is_none() {
        faults.push("a call has no end".to_owned());
    }
    pause(Duration::from_secs(6));
    if plan.disturbance != Disturbance::Drain {
        if !world.is_idle() {
            faults.push("permits or memory have not come back".to_owned());
        }
        if faults.is_empty() {
            faults = world.faults_after_end(ended.lock().unwrap().iter().map(|(agent, _)| agent));
        }
        world.gate.signal(Signal::TERM);
    }
    if faults.is_empty() {
        assert_eq!(world.gate.wait(), Some(0), "seed {seed}");
    }
    let trail = world.gate.audit(0, |_| true);
    for (agent, result) in ended.lock().unwrap().iter() {
        let call = &agent.call;
        let lines: Vec<_> = trail
            .iter()
            .filter(|line| line["tool"] == call.tool)
            .collect();
        let history = History {
            agent,
            has_arrived: (result.iter()).any(|result| result["content"][0]["text"] == call.text()),
            execution: world.executions.lock().unwrap().get(&call.tool).cloned(),
            lines: &lines,
            cut_at: plan.cuts(call).then_some(confirmed_at),
            is_drained: plan.disturbance == Disturbance::Drain,
        };
        let fields = ["method", "decision", "code", "side", "end", "result"];
        let shown = Value::from_iter(lines.iter().map(|line| json!(fields.map(|key| &line[key]))));
        faults.extend(
            history
                .faults()
                .map(|fault| format!("{fault}: {call:?} {shown}")),
        );
    }
    let named = |fault| format!("seed {seed}, {:?}: {fault}", plan.disturbance);
    faults.into_iter().map(named).collect()
}

/// One call as all three sides saw it.
struct History<'a> {
    agent: &'a Agent,
    has_arrived: bool,
    execution: Option<Execution>,
    lines: &'a [&'a Value],
    cut_at: Option<Instant>,
    is_drained: bool,
}

impl History<'_> {
    fn faults(&self) -> impl Iterator<Item = &'static str> + use<> {
        let call = &self.agent.call;
        let count =
            |key: &str, value: &str| self.lines.iter().filter(|line| line[key] == value).count();
        let says = |key, value| count(key, value) > 0;
        let server_saw = |what: &dyn Fn(&Execution) -> bool| self.execution.iter().any(what);
        let is_after_cut = |time| self.cut_at.is_some_and(|cut_at| time > cut_at);

        let reads = !matches!(call.reading, Reading::Stuck | Reading::Leaves);
        // A gateway that has ended cannot be polled.
        let is_disturbed = self.cut_at.is_some() || self.is_drained && call.is_detached();
        let late_reads = self.agent.reads.iter().filter(|(at, _)| is_after_cut(*at));
        let late_bytes: usize = late_reads.map(|(_, bytes)| bytes).sum();
        let ran_at_cut = server_saw(&|run| is_after_cut(run.ends_at - Duration::from_millis(100)));
        let is_cancelled = server_saw(&|run| run.is_cancelled);
        let is_complete = count("end", "complete") == self.lines.len();
        let is_known_lost = !self.has_arrived
            && !call.is_detached()
            && (call.reading != Reading::Leaves || call.bytes > 2 * UNDER_WAY_BYTES);
        let rules = [
            (
                reads && !is_disturbed && !self.has_arrived,
                "the result is lost",
            ),
            (self.agent.has_several_responses, "it has several responses"),
            (!server_saw(&|run| !run.is_repeated), "it has not run once"),
            (count("method", "tools/call") != 1, "it has not one record"),
            (late_bytes > UNDER_WAY_BYTES, "it flows after the cut"),
            (
                ran_at_cut && !is_cancelled,
                "its server is not told of the cut",
            ),
            (
                reads && ran_at_cut && !says("end", "cut"),
                "its record lacks the cut",
            ),
            (
                reads && !is_disturbed && is_cancelled,
                "it is cancelled without a cause",
            ),
            (says("side", "upstream"), "the server is blamed"),
            (is_known_lost && is_complete, "it is recorded as delivered"),
            (
                self.has_arrived && !is_complete,
                "it is recorded as not delivered",
            ),
            (
                self.has_arrived && call.fails != says("result", "tool_error"),
                "its record has another result",
            ),
        ];
        (rules.into_iter()).filter_map(|(is_broken, fault)| is_broken.then_some(fault))
    }
}
