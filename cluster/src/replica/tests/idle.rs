//! What an idle cluster writes, and what must work without further entries.

use super::*;
use crate::clock::MARK_INTERVAL_MS;
use proto_ledger::{
    approval::{self, ApprovalId, Fingerprint, Query, Question, State},
    location::{Locate, LocationKey},
};

const HOUR_MS: u64 = 3_600_000;

impl Net {
    /// Runs while a gateway asks the leader once a second, and returns the number of new entries.
    fn idle(&mut self, ms: u64) -> u64 {
        let last = |net: &Net| net.replica(net.leader().unwrap()).machine().index();
        let before = last(self);
        for _ in 0..ms / 1_000 {
            self.run(1_000);
            let have = Position::default();
            let response = self.ask(Request::Fresh { have });
            assert!(matches!(response, Response::Fresh { .. }), "{response:?}");
        }
        last(self) - before
    }

    fn ask(&mut self, request: Request) -> Response {
        let leader = self.leader().unwrap();
        self.request(leader, leader, request).unwrap()
    }

    /// Restarts the only voter with a wall clock that is this far from the true time.
    fn restart_off_by(&mut self, ms: i64) {
        self.kill(1);
        self.wall_off_ms.insert(1, ms);
        self.start(1);
        self.settle();
    }
}

#[test]
fn idle_voters_write_the_time_every_ten_minutes_and_show_the_present_one() {
    let mut net = Net::grown(3, 1 << 20);
    assert_eq!(net.idle(MARK_INTERVAL_MS - 10_000), 0);
    assert_eq!(net.status().now_ms, T0 + net.ms);
    assert_eq!(net.idle(20_000), 1);
    net.assert_agreed();
}

#[test]
fn the_end_of_a_window_is_written_once_and_the_next_lease_is_of_the_present_window() {
    let mut net = Net::new(1 << 20);
    net.ms = HOUR_MS - 30_000;
    net.run(1_000);
    let session = net.session(1, 1, 10);
    let first = granted(net.lease(1, session, 10));
    assert_eq!((net.idle(28_000), net.status().counters), (0, 1));
    assert_eq!((net.idle(1_000), net.status().counters), (1, 0));
    assert_eq!(net.idle(60_000), 0);
    // No entry marks the end of a window without a counter.
    net.ms += 2 * HOUR_MS;
    let next = granted(net.lease(1, session, 10));
    assert_eq!((next.window, next.granted_total), (first.window + 3, 10));
}

#[test]
fn approvals_and_locations_expire_on_time() {
    let mut net = Net::grown(1, 1 << 20);
    let (id, key) = (ApprovalId::new(1), LocationKey { owner: 0, id: 0 });
    net.ask(Request::Approval(approval::Change::Ask {
        id,
        fingerprint: Fingerprint([1; 32]),
        question: Arc::new(Question {
            needs: 1,
            ..Question::default()
        }),
        life_ms: 10_000,
    }));
    net.ask(Request::Locate(Locate {
        key,
        expected: None,
        new: Arc::from(&b"here"[..]),
        life_ms: 20_000,
    }));
    for (ms, entries, state, is_located) in [
        (9_000, 0, State::Open, true),
        (1_000, 1, State::Expired, true),
        (9_000, 0, State::Expired, true),
        (1_000, 1, State::Expired, false),
        (60_000, 0, State::Expired, false),
    ] {
        assert_eq!(net.idle(ms), entries);
        let Response::Approvals(page) = net.ask(Request::Approvals(Query::One(id))) else {
            panic!("no page");
        };
        assert_eq!(page.approvals[0].state, state);
        let location = net.ask(Request::Location(key));
        assert_eq!(location != Response::Location(None), is_located);
    }
}

#[test]
fn a_window_that_counts_as_used_up_ends_on_time() {
    let mut net = Net::new(1 << 20);
    net.ms = HOUR_MS - 30_000;
    net.run(1_000);
    net.session(1, 1, 10);
    net.wall_off_ms.insert(1, -1_000);
    net.operate(Operate::AcceptClock);
    net.session(1, 2, 10);
    assert_eq!(net.idle(29_000), 0);
    assert_ne!(net.ask(Request::UsedUp), Response::UsedUp(None));
    assert_eq!(net.idle(1_000), 1);
    assert_eq!(net.ask(Request::UsedUp), Response::UsedUp(None));
}

#[test]
fn a_voter_that_was_off_for_less_than_a_week_leases_at_once() {
    for (hours, is_trusted) in [(2, true), (6 * 24, true), (8 * 24, false)] {
        let mut net = Net::grown(1, 1 << 20);
        let session = net.session(1, 1, 10);
        net.restart_off_by(hours * HOUR_MS as i64);
        let is_leased = net.lease(1, session, 1) != Some(Response::Unknown);
        assert_eq!(is_leased, is_trusted, "{hours} h");
    }
}

#[test]
fn a_voter_that_was_idle_for_more_than_a_week_restarts_without_an_operator() {
    let mut net = Net::grown(1, 1 << 20);
    let session = net.session(1, 1, 10);
    for _ in 0..8 {
        net.ms += 24 * HOUR_MS;
        net.ask(Request::Status);
        assert_eq!(net.idle(1_000), 1);
    }
    net.restart_off_by(0);
    granted(net.lease(1, session, 1));
}

#[test]
fn old_entries_do_not_vouch_for_a_clock_that_is_behind() {
    let mut net = Net::grown(1, 1 << 20);
    let session = net.session(1, 1, 10);
    net.ms += 3 * HOUR_MS;
    granted(net.lease(1, session, 1));
    net.restart_off_by(-3 * HOUR_MS as i64);
    assert_eq!(net.lease(1, session, 1), Some(Response::Unknown));
}

#[test]
fn a_follower_trusts_its_corrected_clock_without_a_new_entry() {
    let mut net = Net::grown(3, 1 << 20);
    let off = (1..=3).find(|node| Some(*node) != net.leader()).unwrap();
    let waits = |net: &Net| net.replica(off).figures(net.now(off)).clock_problem;
    net.kill(off);
    net.wall_off_ms.insert(off, -3 * HOUR_MS as i64);
    net.start(off);
    net.session(off, 1, 10);
    net.run(1_000);
    assert!(waits(&net));
    net.wall_off_ms.clear();
    assert_eq!((net.idle(1_000), waits(&net)), (0, false));
}

#[test]
fn an_idle_leader_hands_over_to_a_voter_whose_connection_was_lost_once() {
    let mut net = Net::grown(3, 1 << 20);
    let former = net.leader().unwrap();
    for node in (1..=3).filter(|node| *node != former) {
        net.with(former, |replica| replica.unreachable(NodeId(node)));
    }
    assert_eq!(net.idle(1_000), 0);
    net.with(former, Replica::resign);
    net.run(500);
    assert!(net.leader().is_some_and(|leader| leader != former));
}
