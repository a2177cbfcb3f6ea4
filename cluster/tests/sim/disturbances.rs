//! Disturbances, operators' actions, and how both end.

use super::{
    clock::{MS, SECOND},
    disk::{Disk, Failure},
    event::Event,
    plan::Disturbance,
    scenes::Scene,
    workload::GRANTS,
    world::{Departure, World},
};
use cluster::wire::{Operate, Response};
use proto_ledger::{
    command::{MemberRefusal, NodeId, RULES_VERSION, Role},
    control::{Change, Kind},
};
use std::sync::Arc;

/// Time between the last disturbance and the moment when everything must work.
const HEALING_NS: u64 = 9 * SECOND;
/// How long a stopping leader waits for its successor, and how often it looks.
const STOP_NS: u64 = 2 * SECOND;
const LOOK_NS: u64 = 10 * MS;

impl World {
    /// Performs one disturbance or action, and schedules the next one.
    pub fn disturbance(&mut self) {
        if self.healed || self.plan.disturbances.is_empty() {
            return;
        }
        let pause_ns = match self.rng.below(4) {
            0 => self.border_ns(),
            _ => self.rng.below(2 * self.plan.disturbance_every_ns),
        };
        self.later(pause_ns, Event::Disturbance);
        self.note(Scene::Disturbance);
        if self.is_idle() {
            self.note(Scene::DisturbedIdle);
        }
        let disturbance =
            self.plan.disturbances[self.rng.below(self.plan.disturbances.len() as u64) as usize];
        let host = self.rng.below(self.hosts.len() as u64) as usize;
        self.trace(|| format!("{disturbance:?} node {host}"));
        match disturbance {
            Disturbance::Partition => self.partition(),
            Disturbance::OneWay => self.one_way(host),
            Disturbance::Flap => self.flap(host, 8),
            Disturbance::Kill | Disturbance::PowerLoss => {
                let power = disturbance == Disturbance::PowerLoss;
                let all = power && self.rng.below(4) == 0;
                for other in 0..self.hosts.len() {
                    if all || other == host {
                        if self.hosts[other].process.is_some() {
                            self.note(if power {
                                Scene::PowerLost
                            } else {
                                Scene::Killed
                            });
                        }
                        self.end(other, power);
                        let delay_ns = self.between(50 * MS, 5 * SECOND);
                        self.later(delay_ns, Event::Start { host: other });
                    }
                }
            }
            Disturbance::Restart => self.begin_stop(host),
            Disturbance::Pause => {
                if self.hosts[host].process.is_some() && !self.hosts[host].paused {
                    self.note(Scene::Paused);
                    self.hosts[host].paused = true;
                    self.hosts[host].paused_ns = self.true_ns;
                    let delay_ns = self.between(20 * MS, 30 * SECOND);
                    self.later(delay_ns, Event::Resume { host });
                }
            }
            Disturbance::ClockJump if self.rng.below(10) == 0 => self.operate(Operate::AcceptClock),
            Disturbance::ClockJump => self.clock_jumps(host),
            Disturbance::SlowDisk if self.plan.has_long_syncs => self.disk_fails(host),
            Disturbance::SlowDisk => {
                self.note(Scene::SlowDisk);
                let delay_ns = self.between(SECOND, 6 * SECOND);
                self.hosts[host].slow_until_ns = self.true_ns + delay_ns;
            }
            Disturbance::Redefine => self.redefine(),
            Disturbance::Operate => self.credit_or_reset(),
            Disturbance::Control => self.change_control(),
            Disturbance::Members => self.change_members(),
            Disturbance::Rules => self.upgrade(host),
            Disturbance::Move => {
                self.hosts[host].is_moving = self.hosts[host].votes;
                self.begin_stop(host);
            }
            Disturbance::Scale => self.replace_client(),
            Disturbance::Forge => {
                let index = self.rng.below(self.plan.keys.len() as u64) as usize;
                let now = self.now(host);
                if !self.hosts[host].paused
                    && let Some(gateway) = self.gateway(host)
                {
                    gateway.forge(index, now);
                }
            }
        }
    }

    /// Logarithmic, so that short times are as likely as long ones.
    pub fn between(&mut self, least_ns: u64, most_ns: u64) -> u64 {
        let doublings = (most_ns / least_ns).ilog2() + 1;
        let least_ns = least_ns << self.rng.below(doublings.into());
        (least_ns + self.rng.below(least_ns)).min(most_ns)
    }

    fn disk_fails(&mut self, host: usize) {
        self.note(Scene::FailingDisk);
        let length_ns = self.between(2 * SECOND, 10 * SECOND);
        self.hosts[host].disk.failure = Failure {
            sync_ns: self.between(SECOND, 10 * SECOND),
            until_ns: (self.true_ns + length_ns).min(self.plan.chaos_ns),
        };
    }

    fn partition(&mut self) {
        let length_ns = self.between(200 * MS, 8 * SECOND);
        let until_ns = self.true_ns + length_ns;
        let sides: Vec<bool> = self.hosts.iter().map(|_| false).collect();
        let sides: Vec<bool> = sides.iter().map(|_| self.rng.below(2) == 0).collect();
        let ids: Vec<NodeId> = self.hosts.iter().map(|host| host.id).collect();
        for (a, from) in ids.iter().enumerate() {
            for (b, to) in ids.iter().enumerate() {
                if sides[a] != sides[b] {
                    self.net.cut(*from, *to, until_ns);
                }
            }
        }
    }

    fn one_way(&mut self, host: usize) {
        let length_ns = self.between(200 * MS, 8 * SECOND);
        let until_ns = self.true_ns + length_ns;
        let (out, everybody) = (self.rng.below(2) == 0, self.rng.below(2) == 0);
        let only = self.rng.below(self.hosts.len() as u64) as usize;
        let node = self.hosts[host].id;
        for other in 0..self.hosts.len() {
            let peer = self.hosts[other].id;
            if !everybody && other != only {
                continue;
            }
            if out {
                self.net.cut(node, peer, until_ns);
            } else {
                self.net.cut(peer, node, until_ns);
            }
        }
    }

    /// Interrupts a host's links repeatedly for a moment.
    pub fn flap(&mut self, host: usize, left: u32) {
        if left == 0 || self.healed {
            return;
        }
        let node = self.hosts[host].id;
        let until_ns = self.true_ns + 50 * MS + self.rng.below(400 * MS);
        for other in 0..self.hosts.len() {
            let peer = self.hosts[other].id;
            self.net.cut(node, peer, until_ns);
            self.net.cut(peer, node, until_ns);
        }
        let delay_ns = until_ns - self.true_ns + self.rng.below(600 * MS);
        let left = left - 1;
        self.later(delay_ns, Event::Flap { host, left });
    }

    pub fn begin_stop(&mut self, host: usize) {
        if self.hosts[host].paused {
            return;
        }
        if let Some(gateway) = self.gateway(host) {
            gateway.stopping = true;
        }
    }

    /// A process that was stopped cleanly has closed its session. If it leads, it hands leadership over.
    pub fn stop(&mut self, host: usize) {
        let own = self.hosts[host].id;
        let mut until_ns = self.true_ns;
        if let Some(voter) = self.voter(host)
            && voter.replica.leader() == Some(own)
            && voter.replica.machine().configuration().voters.len() > 1
        {
            voter.replica.resign();
            until_ns += STOP_NS;
        }
        self.leave(host, until_ns);
    }

    /// Ends a process once another node leads, and starts it again.
    pub fn leave(&mut self, host: usize, until_ns: u64) {
        let own = self.hosts[host].id;
        let leader = self.voter(host).and_then(|voter| voter.replica.leader());
        let is_succeeded = leader.is_some_and(|leader| leader != own);
        if !is_succeeded && self.true_ns < until_ns {
            let run = self.hosts[host].run;
            return self.later(
                LOOK_NS,
                Event::Leave {
                    host,
                    run,
                    until_ns,
                },
            );
        }
        if self.departure == Some(Departure::Stop(host)) {
            if !is_succeeded {
                let how = format!("node {}", own.0) + &self.voters_in_words();
                return self.fail("a leader that stops is succeeded", how);
            }
            self.note(Scene::Succeeded);
        }
        self.note(Scene::Stopped);
        self.end(host, false);
        if std::mem::take(&mut self.hosts[host].is_scaled_away) && !self.healed {
            self.note(Scene::ClientDrained);
            return self.operate(Operate::Remove { nodes: vec![own] });
        }
        let delay_ns = self.between(20 * MS, SECOND);
        self.later(delay_ns, Event::Start { host });
    }

    fn clock_jumps(&mut self, host: usize) {
        self.note(Scene::ClockJumped);
        // Mostly the same clock is wrong.
        let host = if self.rng.below(8) == 0 { host } else { 0 };
        // A small jump ends a window early, and leaves the next one to be served.
        let longest_ns = if self.rng.below(3) == 0 { 3 } else { 20_000 } * SECOND;
        let size_ms = self.between(100 * MS, longest_ns) / MS;
        let sign = if self.rng.below(2) == 0 { 1 } else { -1 };
        self.hosts[host].clock.offset_ms = match self.rng.below(3) {
            0 => 0,
            _ => sign * size_ms as i64,
        };
    }

    fn redefine(&mut self) {
        let limit = self.rng.below(self.plan.limits.len() as u64) as usize;
        let terms = self.plan.limits[limit].changed_terms(&mut self.rng);
        let together = self.rng.below(2) == 0;
        for host in 0..self.hosts.len() {
            let most_ns = if together { 50 * MS } else { 3 * SECOND };
            let delay_ns = self.rng.below(most_ns);
            let run = self.hosts[host].run;
            // A stopped node finds it in its configuration at the next start.
            if self.hosts[host].process.is_none() {
                self.hosts[host].wanted[limit] = terms;
            } else {
                self.later(
                    delay_ns,
                    Event::Configure {
                        host,
                        run,
                        limit,
                        terms,
                    },
                );
            }
        }
    }

    /// A running voter, through which an operator can act.
    fn operator(&mut self) -> Option<usize> {
        let voters: Vec<usize> = (0..self.hosts.len())
            .filter(|host| {
                let h = &self.hosts[*host];
                h.votes && self.is_member(*host) && !h.paused && h.process.is_some()
            })
            .collect();
        let at = self.rng.below(voters.len() as u64) as usize;
        voters.get(at).copied()
    }

    pub fn operate(&mut self, operate: Operate) {
        if let Some(host) = self.operator() {
            self.operate_on(host, operate);
        }
    }

    pub fn operate_on(&mut self, host: usize, operate: Operate) {
        let now = self.now(host);
        if let Some(gateway) = self.gateway(host) {
            gateway.operate(operate, now);
        }
    }

    fn credit_or_reset(&mut self) {
        let index = self.rng.below(self.plan.keys.len() as u64) as usize;
        let key = self.plan.keys[index].key;
        let identity = self.plan.limits[self.plan.keys[index].limit].identity;
        let operate = match self.rng.below(12) {
            0 => Operate::OpenWindows { limits: None },
            1 => Operate::OpenWindows {
                limits: Some(vec![identity]),
            },
            2..5 => Operate::Reset { key },
            _ => Operate::Credit { key },
        };
        self.operate(operate);
    }

    pub fn change_control(&mut self) {
        let first = self.rng.below(GRANTS.len() as u64) as usize;
        // Deleting a grant that does not exist is refused, also as the second of two changes.
        let [one, other] = [first, 1 - first].map(|index| Change {
            kind: Kind::Grant,
            name: GRANTS[index].into(),
            body: (self.rng.below(2) == 0).then(|| Arc::from(&b"{}"[..])),
            expect: None,
            by: "operator".into(),
        });
        let operate = match self.rng.below(3) {
            0 => Operate::ControlAll(vec![one, other]),
            _ => Operate::Control(one),
        };
        self.operate(operate);
    }

    /// Adds or removes a machine, and replaces lost ones.
    fn change_members(&mut self) {
        let members: Vec<usize> = (0..self.hosts.len())
            .filter(|host| self.is_member(*host))
            .collect();
        let voters = members.iter().filter(|h| self.hosts[**h].votes).count();
        let picked = members[self.rng.below(members.len() as u64) as usize];
        let removes = self.rng.below(2) == 0 && (!self.hosts[picked].votes || voters > 1);
        if removes {
            let mut nodes = vec![self.hosts[picked].id];
            if voters > 2 && self.rng.below(3) == 0 {
                let others = members.iter().map(|host| &self.hosts[*host]);
                let another = others.filter(|h| h.votes && h.id != nodes[0]).nth(1);
                nodes.extend(another.map(|h| h.id));
            }
            if self.rng.below(4) == 0 {
                let delay_ns = self.between(MS, 2 * SECOND);
                self.later(delay_ns, Event::RemoveAgain);
            }
            return self.operate(Operate::Remove { nodes });
        }
        let votes = self.rng.below(3) > 0;
        self.add_member(votes);
    }

    /// Nothing reaches a voter at its new address until the others have learned it.
    pub fn arrive_elsewhere(&mut self, host: usize) {
        let (node, run) = (self.hosts[host].id, self.hosts[host].run);
        if self.healed {
            return;
        }
        for other in 0..self.hosts.len() {
            let until_ns = self.true_ns + self.between(10 * MS, 2 * SECOND);
            self.net.cut(self.hosts[other].id, node, until_ns);
        }
        let address = format!("n{}-{run}:1", node.0);
        self.operate_on(host, Operate::Address { address });
    }

    /// Drains or kills a lease client, as an autoscaler does.
    fn replace_client(&mut self) {
        let is_client = |host: &usize| !self.hosts[*host].votes && self.is_member(*host);
        if let Some(host) = (0..self.hosts.len()).find(is_client) {
            if self.rng.below(4) == 0 {
                self.end(host, false);
                let nodes = vec![self.hosts[host].id];
                self.operate(Operate::Remove { nodes });
            } else {
                self.hosts[host].is_scaled_away = true;
                self.begin_stop(host);
            }
        }
        self.add_member(false);
    }

    fn add_member(&mut self, votes: bool) {
        let members = (0..self.hosts.len()).filter(|host| self.is_member(*host));
        if members.count() >= 7 {
            return;
        }
        let role = if votes { Role::Voter } else { Role::Client };
        let id = NodeId(self.next_node);
        self.next_node += 1;
        let host = self.add_host(id, votes, Disk::default());
        if self.plan.disturbances.contains(&Disturbance::Rules) {
            self.hosts[host].rules_max = RULES_VERSION + 1;
        }
        self.operate(Operate::Token {
            hash: token(id),
            role,
            ttl_ms: 60_000,
        });
    }

    /// Restarts a node with a newer build. When every voter has it, the rules version is raised.
    fn upgrade(&mut self, host: usize) {
        if self.hosts[host].rules_max < RULES_VERSION + 1 {
            self.hosts[host].rules_max = RULES_VERSION + 1;
            self.begin_stop(host);
        } else {
            self.operate(Operate::Rules {
                version: RULES_VERSION + 1,
            });
        }
    }

    /// The result of an operator's write.
    pub fn operated(&mut self, host: usize, operate: &Operate, response: Option<Response>) {
        self.trace(|| format!("node {host}: {operate:?} -> {response:?}"));
        let true_ns = self.true_ns;
        match (operate, response) {
            (Operate::Control(_) | Operate::ControlAll(_), Some(Response::Version(version))) => {
                self.check.acknowledged(version, true_ns);
            }
            // A clock that was set back leaves windows used up, and some operators open them at once.
            (Operate::AcceptClock, Some(Response::Done { .. })) if self.rng.below(3) == 0 => {
                self.operate(Operate::OpenWindows { limits: None });
            }
            (Operate::Token { hash, role, .. }, Some(Response::Done { .. })) => {
                if let Some(new) = self.hosts.iter().find(|h| token(h.id) == *hash) {
                    let node = new.id;
                    self.operate(Operate::Join {
                        token: *hash,
                        node,
                        name: format!("n{}", node.0),
                        address: match role {
                            Role::Voter => format!("n{}:1", node.0),
                            Role::Client => String::new(),
                        },
                        role: *role,
                    });
                }
            }
            (Operate::Address { .. }, Some(Response::Done { .. })) => self.note(Scene::Moved),
            (Operate::Join { node, .. }, Some(Response::Done { .. })) => {
                if let Some(new) = self.host_of(*node) {
                    self.hosts[new].voters = self.voters();
                    self.start(new);
                }
            }
            (Operate::Remove { nodes }, Some(Response::Done { .. })) => {
                for node in nodes {
                    if let Some(old) = self.host_of(*node) {
                        self.hosts[old].removed = true;
                        // It may run for a while, because nobody tells it.
                        let delay_ns = self.between(100 * MS, 10 * SECOND);
                        self.later(delay_ns, Event::Retire { host: old });
                    }
                }
                if self.departs_by_removal(nodes) {
                    self.note(Scene::LeaderRemoved);
                }
            }
            (Operate::Remove { .. }, Some(Response::Member(MemberRefusal::NoMajority))) => {
                self.note(Scene::RemovalRefused);
            }
            (Operate::CancelRemoval { .. }, Some(Response::Done { .. })) => {
                self.note(Scene::RemovalCancelled);
            }
            (Operate::Remove { nodes }, None | Some(Response::Unknown))
                if self.departs_by_removal(nodes) =>
            {
                let how = format!("node {host}: {nodes:?}") + &self.voters_in_words();
                self.fail("a removal is confirmed", how);
            }
            _ => {}
        }
    }

    /// Whether these nodes are the leader that is removed from a healthy cluster.
    fn departs_by_removal(&self, nodes: &[NodeId]) -> bool {
        match self.departure {
            Some(Departure::Remove(leader)) => *nodes == [self.hosts[leader].id],
            _ => false,
        }
    }

    /// Ends all disturbances.
    pub fn heal(&mut self) {
        self.trace(|| "everything is well again".into());
        self.healed = true;
        self.net.heal();
        for host in 0..self.hosts.len() {
            let skew = self.plan.skew_ms;
            let h = &mut self.hosts[host];
            h.slow_until_ns = 0;
            if h.votes {
                h.clock.offset_ms = h.clock.offset_ms.clamp(-skew, skew);
            }
            self.resume(host);
            self.start(host);
        }
        self.later(HEALING_NS / 3, Event::Mend);
        self.heal_until_ns = self.true_ns + HEALING_NS;
        self.later(HEALING_NS / 2, Event::Settled);
    }

    /// An operator checks whether a clock needs confirmation.
    pub fn mend(&mut self) {
        let waits = |world: &World, host: usize| {
            let now = world.now(host);
            let voter = world.hosts[host].process.as_ref()?.voter.as_ref()?;
            Some(voter.replica.figures(now).clock_problem)
        };
        if (0..self.hosts.len()).any(|host| waits(self, host) == Some(true)) {
            self.operate(Operate::AcceptClock);
        }
    }
}

/// The hash of the token with which a node joins.
fn token(node: NodeId) -> [u8; 32] {
    let mut hash = [0; 32];
    hash[..8].copy_from_slice(&node.0.to_le_bytes());
    hash
}
