//! Fixed and rolling limits of one length, whose `max` is raised and lowered, counted at the server.

use super::{
    drive::{Plan, Tally, next_window, while_calling},
    fleet::{Fleet, Told},
    grants,
    judge::admitted_between,
    limited,
    net::Net,
    record,
    storms::pause,
};
use daemon_tests_support::{Token, tollgate_binary};
use loadtest_server::Running;
use std::{net::SocketAddr, path::Path, sync::atomic::Ordering::Relaxed, time::Duration};

const WINDOW_MS: u64 = 3_000;
/// Each change has an agent of its own, which has never called before.
const CHANGES_MAX: usize = 12;

#[derive(Clone, Copy, PartialEq)]
pub enum Kinds {
    RollingOnly,
    FixedAndRolling,
}

/// Three voters, with one agent that calls all of them and others that move between them.
pub struct Scene<'a> {
    net: &'a Net,
    upstream: Running,
    kinds: Kinds,
    pub fleet: Fleet,
    everywhere: Vec<(String, Token)>,
    moving: Vec<(String, Token)>,
    /// Each `max`, and when its reload began.
    maxima: Vec<(u64, u64)>,
    tally: Tally,
}

pub fn now_ms() -> u64 {
    daemon_base::clock::now().unix_ms
}

fn told(url: String, kinds: Kinds, sets: [&[(String, Token)]; 2], max: u64) -> Told {
    let policy = |is_rolling: bool| {
        let mut policy = limited(max, "3s");
        policy["tools"]["echo"]["limits"][0]["rolling"] = is_rolling.into();
        policy
    };
    let names = ["everywhere", "moving"];
    let bound = sets.into_iter().zip(names).flat_map(|(set, name)| {
        set.iter()
            .map(move |(id, token)| (id.clone(), token.clone(), name.to_owned()))
    });
    Told {
        upstream: url,
        policies: vec![
            (names[0].into(), policy(kinds == Kinds::RollingOnly)),
            (names[1].into(), policy(true)),
        ],
        grants: bound.collect(),
    }
}

fn plan<'a>(name: &'a str, nodes: &'a [SocketAddr], grants: &'a [(String, Token)]) -> Plan<'a> {
    Plan {
        name,
        nodes,
        grants,
        callers: 2,
        pause: Duration::from_millis(10),
        tool: "echo",
        amount: 1,
    }
}

impl<'a> Scene<'a> {
    pub fn new(net: &'a Net, program: &Path, kinds: Kinds, max: u64) -> Self {
        let upstream = record(net);
        let everywhere = grants("everywhere", 1);
        let moving = grants("moving", CHANGES_MAX);
        let told = told(upstream.url(), kinds, [&everywhere, &moving], max);
        Self {
            fleet: Fleet::form_with(program, net, &told, 3, 0),
            net,
            upstream,
            kinds,
            everywhere,
            moving,
            maxima: vec![(max, 0)],
            tally: Tally::default(),
        }
    }

    /// Changes `max` early in a window. An agent then uses it up at one node before the window
    /// ends, and moves to the other nodes, whose allowances it has not touched.
    pub fn change_to(&mut self, max: u64) {
        let round = self.maxima.len();
        let sets = [&self.everywhere[..], &self.moving];
        let told = told(self.upstream.url(), self.kinds, sets, max);
        let nodes = self.fleet.addresses();
        let names = ["all", "first", "others"].map(|name| format!("{name}{round}"));
        let agent = &self.moving[round - 1..round];
        let everywhere = plan(&names[0], &nodes, &self.everywhere);
        let first = plan(&names[1], &nodes[..1], agent);
        let others = plan(&names[2], &nodes[1..], agent);
        while_calling(self.net, &[(&everywhere, &self.tally)], || {
            next_window(WINDOW_MS);
            self.maxima.push((max, now_ms()));
            self.fleet.reload(self.net, &told);
            pause((WINDOW_MS * 2 / 3).saturating_sub(now_ms() % WINDOW_MS));
            while_calling(self.net, &[(&first, &self.tally)], || {
                next_window(WINDOW_MS);
            });
            while_calling(self.net, &[(&others, &self.tally)], || pause(WINDOW_MS / 3));
        });
    }

    /// The largest `max` that was active in the windows which a span touches, or when their
    /// allowances were granted. A reload reaches the nodes one by one, so a former `max` may have
    /// been active until the next window.
    fn max_from(&self, from_ms: u64) -> u64 {
        let until = self.maxima.iter().skip(1).map(|(_, ms)| *ms + WINDOW_MS);
        let granted_ms = from_ms - from_ms % WINDOW_MS - WINDOW_MS / 2;
        (self.maxima.iter().zip(until.chain([u64::MAX])))
            .filter(|((_, since_ms), until_ms)| {
                *since_ms < from_ms + WINDOW_MS && *until_ms > granted_ms
            })
            .map(|((max, _), _)| *max)
            .max()
            .unwrap()
    }

    /// Checks every fixed window and every rolling span that begins at this time or later.
    pub fn judge(&self, since_ms: u64) {
        let calls = self.upstream.recorder().executed();
        let mut full = 0;
        for call in &calls {
            let grant = call.arguments["grant"].as_str().unwrap();
            let mut from_ms = call.arguments["begun_ms"].as_u64().unwrap();
            if self.kinds == Kinds::FixedAndRolling && grant == self.everywhere[0].0 {
                from_ms -= from_ms % WINDOW_MS;
            }
            if from_ms >= since_ms {
                let admitted = admitted_between(&calls, grant, from_ms..from_ms + WINDOW_MS);
                let max = self.max_from(from_ms);
                assert!(
                    admitted <= max,
                    "{grant}: {admitted} of {max} from {from_ms}"
                );
                full += u64::from(admitted == max);
            }
        }
        println!("{}; {full} spans were full", self.tally.text());
        assert!(self.tally.limit.load(Relaxed) > 0 && full > 0);
    }

    /// The start of the second whole window after now.
    pub fn second_window_ms() -> u64 {
        (now_ms() / WINDOW_MS + 2) * WINDOW_MS
    }
}

#[test]
fn no_span_and_no_window_has_more_than_a_maximum_that_changes() {
    let net = Net::new(3);
    let mut scene = Scene::new(&net, tollgate_binary().as_ref(), Kinds::FixedAndRolling, 24);
    for max in [25, 24, 16, 17] {
        scene.change_to(max);
    }
    scene.judge(0);
}
