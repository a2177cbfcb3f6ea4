//! The calls of the simulated gateways, and the service that must work at the end.

use super::{
    check::Broken,
    clock::{MS, SECOND},
    event::Event,
    idle::Sleep,
    plan::Disturbance,
    policy::{LONG_MS, pick},
    scenes::Scene,
    world::{Departure, World},
};
use cluster::wire::Operate;

/// Every key must work for at least this many whole windows, of at most this length in all.
const DEMANDED: u64 = 2;
const DEMANDED_MS: u64 = 5_000;
/// A persistent call may fail only if its units were available for less than this time, or a fifth of its window.
const REACH_NS: u64 = 600 * MS;
/// A call is not repeated any more this long before the end of its window.
const LAST_NS: u64 = 500 * MS;

/// Time between a leader's departure and the moment when everything must work again.
const DEPARTED_NS: u64 = 12 * SECOND;

/// Grants stored in the cluster.
pub const GRANTS: [&str; 2] = ["g0", "g1"];

/// The number of windows of this length in which calls must succeed; none if the windows are too short, or
/// too long for a run.
fn demanded(length_ms: u64) -> u64 {
    match length_ms {
        ..2_000 | LONG_MS.. => 0,
        _ => (DEMANDED_MS / length_ms).clamp(1, DEMANDED),
    }
}

impl World {
    /// The next call of a gateway arrives.
    pub fn call_of_workload(&mut self, host: usize) {
        if !self.plan.is_stormy() {
            return;
        }
        let pause_ns = self.pause_ns();
        let run = self.hosts[host].run;
        self.later(pause_ns, Event::Call { host, run });
        if self.is_idle() {
            return;
        }
        self.call_of_tables(host);
        self.call_of_marks(host);
        let now = self.now(host);
        // After a jump of the ledger's time, only a quick sweep finds counters of the earlier window.
        let clocks_jump = self.plan.disturbances.contains(&Disturbance::ClockJump);
        let rests = self.rng.below(if clocks_jump { 2 } else { 16 }) == 0;
        if let Some(gateway) = self.gateway(host)
            && rests
        {
            let rested = gateway.rest(now);
            self.scenes.note_many(Scene::HolderRested, rested);
        }
        let counters: Vec<usize> = (0..self.plan.keys.len())
            .filter(|index| self.is_called_at(host, *index))
            .collect();
        if counters.is_empty() {
            return;
        }
        let counters = self.draw_counters(counters);
        // Callers who keep to one node make as many calls there as they would at all nodes.
        let calls = self.plan.stay_ns.map_or(1, |_| self.hosts.len() as u64);
        for _ in 0..1 + self.rng.below(calls) {
            let charges = counters.iter().map(|index| {
                let amount = self.plan.limit_of(*index).draw_amount(&mut self.rng);
                (*index, amount)
            });
            let charges = charges.collect();
            let grant = match self.rng.below(6) {
                n @ (0 | 1) => Some(GRANTS[n as usize]),
                _ => None,
            };
            self.call_arrives(host, grant, charges, None);
        }
    }

    /// Whether the callers of a key reach this host at present.
    fn is_called_at(&self, host: usize, index: usize) -> bool {
        self.plan.stay_ns.is_none_or(|stay_ns| {
            let moves = (self.true_ns / stay_ns) as usize;
            (index + moves) % self.hosts.len() == host
        })
    }

    /// One to three of these counters, in the order in which a call charges them.
    pub fn draw_counters(&mut self, mut counters: Vec<usize>) -> Vec<usize> {
        let count = pick(&mut self.rng, &[1, 1, 1, 2, 2, 3]).min(counters.len());
        (0..count)
            .map(|_| counters.swap_remove(self.rng.below(counters.len() as u64) as usize))
            .collect()
    }

    /// Usual pauses, and sometimes one that ends at a window's border.
    fn pause_ns(&mut self) -> u64 {
        if self.rng.below(8) == 0 {
            return self.border_ns();
        }
        self.rng.below(2 * SECOND / self.plan.calls_per_s)
    }

    /// The time until just before or after a window's border.
    pub fn border_ns(&mut self) -> u64 {
        let limit = self.rng.below(self.plan.limits.len() as u64) as usize;
        let length_ns = self.plan.limits[limit].window_ms.min(LONG_MS) * MS;
        let ledger_ns = self.ledger_ms() * MS + self.true_ns % MS;
        let left_ns = length_ns - ledger_ns % length_ns;
        (left_ns + self.rng.below(60 * MS)).saturating_sub(30 * MS)
    }

    /// The present replicated time, if the clock of the newest entry still runs.
    pub fn ledger_ms(&self) -> u64 {
        self.true_ms().saturating_add_signed(-self.check.lag_ms)
    }

    /// There were no disturbances for a while: the cluster must be complete and calls must succeed.
    pub fn demand_service(&mut self) {
        if self.clock_is_lost() {
            self.done = true;
            return;
        }
        if let Some((invariant, how)) = self.defects() {
            if self.true_ns < self.heal_until_ns {
                return self.later(SECOND, Event::Settled);
            }
            return self.fail(invariant, how + &self.voters_in_words());
        }
        if let Some(plan) = self.plan.failing {
            return self.begin_failing(plan);
        }
        if let Some(plan) = self.plan.fleet {
            return self.begin_fleet(plan);
        }
        if self.plan.fitting.is_some() {
            return self.begin_fitting();
        }
        if self.plan.is_calm {
            return self.begin_calm();
        }
        if self.plan.incident.is_some() {
            return self.begin_paced();
        }
        if self.sleep == Sleep::Before && self.plan.sleep_ns > 0 {
            return self.begin_sleep();
        }
        if self.departure.is_none()
            && let Some(leader) = self.leading_host()
            && let Some(departure) = match self.rng.below(4) {
                0 => Some(Departure::Stop(leader)),
                1 => Some(Departure::Remove(leader)),
                _ => None,
            }
        {
            return self.depart(departure);
        }
        self.sleep = Sleep::After;
        for index in 0..self.plan.keys.len() {
            self.old_windows[index] = self.check.accounts.newest(index);
            self.probe_next(index, 0);
        }
        let longest_ms = self.plan.keys.iter().map(|key| {
            let length_ms = self.plan.limits[key.limit].window_ms;
            // The next window may still have allowances from the disturbances.
            let windows = demanded(length_ms);
            length_ms * (windows + windows.min(1) * 2)
        });
        let all_ns = longest_ms.max().unwrap_or(0) * MS;
        self.later(all_ns, Event::Done);
    }

    /// The host whose voter leads others.
    pub fn leading_host(&self) -> Option<usize> {
        let leads = |host: &usize| {
            let voter = self.hosts[*host].process.as_ref()?.voter.as_ref()?;
            let figures = voter.replica.figures(self.now(*host));
            let configuration = voter.replica.machine().configuration();
            let has_others = configuration.voters.len() > 1 && !configuration.is_joint();
            (figures.leads && has_others).then_some(figures.term)
        };
        let hosts = (0..self.hosts.len()).filter(|host| leads(host).is_some());
        hosts.max_by_key(leads)
    }

    /// Stops the leader while all disks are slow, or removes it. Then everything must work again.
    fn depart(&mut self, departure: Departure) {
        self.departure = Some(departure);
        match departure {
            Departure::Stop(leader) => {
                for host in &mut self.hosts {
                    host.slow_until_ns = self.true_ns + 3 * SECOND;
                }
                self.begin_stop(leader);
            }
            Departure::Remove(leader) => {
                let nodes = vec![self.hosts[leader].id];
                let is_other = |host: &usize| {
                    self.hosts[*host].votes && *host != leader && self.is_member(*host)
                };
                if let Some(other) = (0..self.hosts.len()).find(is_other) {
                    self.operate_on(other, Operate::Remove { nodes });
                }
            }
        }
        self.heal_until_ns = self.true_ns + DEPARTED_NS;
        self.later(4 * SECOND, Event::Settled);
    }

    /// Why the cluster is not complete, if it is not.
    fn defects(&mut self) -> Option<Broken> {
        for host in 0..self.hosts.len() {
            if !self.is_member(host) {
                continue;
            }
            let now = self.now(host);
            let id = self.hosts[host].id;
            let newest = self.check.newest_acknowledged(self.true_ns - 4 * SECOND);
            let Some(gateway) = self.gateway(host) else {
                // The response to its join was lost. An operator notices and starts it.
                self.start(host);
                return Some(("the cluster heals", format!("node {} is down", id.0)));
            };
            let has = gateway.control.position().upto;
            let fresh_ns = gateway.fresh_ns.unwrap_or(0);
            let is_stale = now.boot_ns.saturating_sub(fresh_ns) > 4 * SECOND;
            if is_stale && self.knows_nobody(host) {
                // The node must join again, as in the operators' manual. Rare, because all voters must change within
                // seconds.
                self.operate(Operate::Remove { nodes: vec![id] });
                return Some(("the cluster heals", format!("node {} knows no voter", id.0)));
            }
            // A node without a leader is reported below: that it lacks a version follows from it.
            if newest > has && !is_stale {
                let how = format!("node {} has version {has}, {newest} was acknowledged", id.0);
                return Some(("what is acknowledged is everywhere in the end", how));
            }
            let Some(gateway) = self.gateway(host) else {
                continue;
            };
            if gateway.in_force.is_none() || is_stale {
                let how = format!(
                    "node {}: session {:?}, limits in force: {}, fresh {} ms ago",
                    id.0,
                    gateway.session,
                    gateway.in_force.is_some(),
                    now.boot_ns.saturating_sub(fresh_ns) / MS
                );
                return Some(("the cluster heals", how));
            }
        }
        None
    }

    /// Whether all voters that a node knows were removed while it was disconnected.
    fn knows_nobody(&self, host: usize) -> bool {
        let present = self.voters();
        let known = &self.hosts[host].voters;
        !known.iter().any(|node| present.contains(node))
    }

    pub fn voters_in_words(&self) -> String {
        let mut words = String::new();
        for host in 0..self.hosts.len() {
            let h = &self.hosts[host];
            let Some(voter) = h.process.as_ref().and_then(|p| p.voter.as_ref()) else {
                continue;
            };
            let f = voter.replica.figures(self.now(host));
            words += &format!(
                "\n  voter {} (member {}): term {} leader {:?} last {} committed {} applied {} snapshot {} clock {} ms off, waits {}, {:?}",
                h.id.0,
                self.is_member(host),
                f.term,
                voter.replica.leader(),
                f.last,
                f.committed,
                f.applied,
                f.snapshot,
                f.clock_offset_ms,
                f.clock_problem,
                voter.replica.machine().configuration(),
            );
        }
        words
    }

    /// Replicated time is far from all clocks, so windows do not end until an operator or time itself helps.
    fn clock_is_lost(&self) -> bool {
        self.check.lag_ms.abs() > 2_000
    }

    fn probe_next(&mut self, index: usize, after: u64) {
        let length_ms = self.plan.limits[self.plan.keys[index].limit].window_ms;
        let is_rolling = self.plan.limits[self.plan.keys[index].limit].is_rolling;
        if after == demanded(length_ms) || is_rolling {
            return;
        }
        let left_ms = length_ms - self.ledger_ms() % length_ms;
        let delay_ns = (left_ms + 20) * MS;
        let count = after + 1;
        self.later(delay_ns, Event::Probe { index, count });
    }

    /// A window begins. On every node a persistent caller requests one unit.
    pub fn probe(&mut self, index: usize, count: u64) {
        let length_ms = self.plan.limits[self.plan.keys[index].limit].window_ms;
        let ledger_ms = self.ledger_ms();
        let left_ns = (length_ms - ledger_ms % length_ms) * MS;
        if left_ns < 2 * LAST_NS {
            // The clock of another leader is behind, so the window has not begun yet.
            return self.probe_next(index, count - 1);
        }
        if self.old_windows[index].is_some_and(|old| ledger_ms / length_ms <= old) {
            // This leader's clock is behind by more than a window, so quota of dead nodes in it is lost.
            return self.probe_next(index, count - 1);
        }
        let until_ns = self.true_ns + left_ns - LAST_NS;
        self.probes[index] = 0;
        for host in 0..self.hosts.len() {
            if self.is_member(host) && self.hosts[host].process.is_some() {
                self.probes[index] += 1;
                self.call_arrives(host, None, vec![(index, 1)], Some(until_ns));
            }
        }
        let window = ledger_ms / length_ms;
        let delay_ns = until_ns + 150 * MS - self.true_ns;
        self.later(delay_ns, Event::Probed { index, window });
        self.probe_next(index, count);
    }

    /// No persistent caller may be left while units are available.
    pub fn probed(&mut self, index: usize, window: u64) {
        let length_ms = self.plan.limits[self.plan.keys[index].limit].window_ms;
        self.note(Scene::Demanded);
        let (charged, max, full_ns) = self.check.accounts.standing(index, window);
        let reach_ns = REACH_NS.max(length_ms * MS / 5);
        let was_full = full_ns > self.true_ns.saturating_sub(reach_ns);
        if self.probes[index] > 0 && charged < max && !was_full {
            let how = format!(
                "key {index} window {window}: {} callers were refused to the end, {charged} of {max} charged",
                self.probes[index]
            );
            self.fail("what may be admitted is not refused", how);
        }
    }

    pub fn probe_admitted(&mut self, index: usize) {
        self.probes[index] = self.probes[index].saturating_sub(1);
    }
}
