//! What a node's holders have to tell the ledger and to ask of it, and when that is sent.
//!
//! Whatever has gathered goes in one [`Message`]. While the leader answers slowly, fewer messages are
//! in flight, so they become larger instead of more.

use super::{Balance, LogPosition, MS, PendingRequest, RoundTrip};
use crate::{
    limit::{
        CounterKey,
        ledger::{LEASE_BATCH_MAX, LeaseBatch, NodeSession, Refund},
    },
    time::Now,
};
use std::collections::{BTreeMap, VecDeque};

/// Most messages in flight.
const MESSAGES_MAX: usize = 16;
/// A leader is slow if a message takes this much longer than the way to it.
const SLOW_NS: u64 = 100 * MS;

/// It has at most one request for each active counter, and one balance for each of its windows.
#[derive(Debug, Default)]
pub struct Outbox {
    requests: VecDeque<PendingRequest>,
    balances: BTreeMap<(CounterKey, u64), PendingBalance>,
    /// A message is wanted even if it is empty, because its response has the ledger's time.
    asks_time: bool,
    /// When each message in flight was sent, the oldest first.
    in_flight_ns: Vec<u64>,
    last: LastMessage,
    heard: HeardTime,
    /// When the latest call was charged that has been refunded, boot clock.
    refunded_call_ns: u64,
}

#[derive(Clone, Copy, Debug)]
struct PendingBalance {
    session: NodeSession,
    balance: Balance,
    /// When the earliest call was charged whose refund it contains, boot clock.
    charged_ns: Option<u64>,
}

/// How the latest message has ended.
#[derive(Clone, Copy, Debug)]
enum LastMessage {
    Answered { took_ns: u64 },
    Unanswered,
}

impl Default for LastMessage {
    fn default() -> Self {
        Self::Answered { took_ns: 0 }
    }
}

/// Pass it to [`Outbox::message_ended`] when it has been answered or has failed.
#[derive(Debug)]
pub struct Message {
    pub session: NodeSession,
    pub requests: Vec<PendingRequest>,
    pub balances: Vec<Balance>,
    /// Those of the balances that contain refunds of a rolling limit.
    pub refunds: Vec<Refund>,
    sent_ns: u64,
}

impl Message {
    pub fn batch(&self) -> LeaseBatch {
        LeaseBatch {
            balances: self.balances.clone(),
            orders: self.requests.iter().map(PendingRequest::order).collect(),
        }
    }
}

impl Outbox {
    /// Requests for which a call waits go first.
    pub fn order(&mut self, request: PendingRequest) {
        if request.request.waiting {
            self.requests.push_front(request);
        } else {
            self.requests.push_back(request);
        }
    }

    /// Takes an [`Effect::SendBalance`](super::Effect::SendBalance), or with `charged_ns` an
    /// [`Effect::SendRefund`](super::Effect::SendRefund).
    pub fn report(&mut self, session: NodeSession, balance: Balance, charged_ns: Option<u64>) {
        let pending = PendingBalance {
            session,
            balance,
            charged_ns,
        };
        self.refunded_call_ns = self.refunded_call_ns.max(charged_ns.unwrap_or(0));
        self.balances.insert((balance.key, balance.window), pending);
    }

    pub fn ask_time(&mut self) {
        self.asks_time = true;
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight_ns.len()
    }

    /// How many messages the balances fill.
    pub fn balance_messages(&self) -> usize {
        self.balances.len().div_ceil(LEASE_BATCH_MAX)
    }

    /// The next message, unless too many are in flight. Ask again when one of them has ended.
    pub fn next_message(
        &mut self,
        session: NodeSession,
        round_trip: RoundTrip,
        now: Now,
    ) -> Option<Message> {
        if self.in_flight() >= self.in_flight_max(round_trip, now) {
            return None;
        }
        self.next_message_now(session, now)
    }

    fn in_flight_max(&self, round_trip: RoundTrip, now: Now) -> usize {
        let LastMessage::Answered { took_ns } = self.last else {
            return 1;
        };
        if self.refunded_call_ns > self.heard.received_ns {
            // Only a response that follows the call tells the ledger's time of its charge.
            return 1;
        }
        let oldest_ns = self.in_flight_ns.first().copied().unwrap_or(now.boot_ns);
        let takes_ns = took_ns.max(now.boot_ns.saturating_sub(oldest_ns));
        let is_slow = takes_ns > SLOW_NS.saturating_add(round_trip.ns());
        // A full message would not become larger by waiting.
        let is_full = self.requests.len().max(self.balances.len()) >= LEASE_BATCH_MAX;
        // A call that waited for an earlier message would take two commits, which a slow disk makes too long.
        let is_awaited = (self.requests.front()).is_some_and(|first| first.request.waiting);
        if !is_slow || is_full || is_awaited {
            MESSAGES_MAX
        } else {
            1
        }
    }

    /// The next message, however many are in flight.
    pub fn next_message_now(&mut self, session: NodeSession, now: Now) -> Option<Message> {
        let asks_time = std::mem::take(&mut self.asks_time);
        if self.requests.is_empty() && self.balances.is_empty() && !asks_time {
            return None;
        }
        // Holders have forgotten what they sent under an earlier session.
        let count = self.requests.len().min(LEASE_BATCH_MAX);
        let requests = self.requests.drain(..count);
        let mut message = Message {
            session,
            requests: requests.filter(|one| one.session == session).collect(),
            balances: Vec::new(),
            refunds: Vec::new(),
            sent_ns: now.boot_ns,
        };
        if self.requests.is_empty() {
            self.requests.shrink_to(LEASE_BATCH_MAX);
        }
        while message.balances.len() + message.refunds.len() < LEASE_BATCH_MAX
            && let Some((_, pending)) = self.balances.pop_first()
        {
            if pending.session != session {
                continue;
            }
            let balance = pending.balance;
            message.balances.push(balance);
            message.refunds.extend(pending.charged_ns.map(|ns| Refund {
                balance,
                charged_ms: self.heard.not_after_ms(ns),
            }));
        }
        self.in_flight_ns.push(now.boot_ns);
        Some(message)
    }

    /// `at` is `None` if there was no response. Call this before the holders get the response.
    pub fn message_ended(&mut self, message: &Message, at: Option<LogPosition>, now: Now) {
        let sent_ns = message.sent_ns;
        if let Some(place) = self.in_flight_ns.iter().position(|ns| *ns == sent_ns) {
            self.in_flight_ns.remove(place);
        }
        self.last = LastMessage::Unanswered;
        if let Some(at) = at {
            let took_ns = now.boot_ns.saturating_sub(sent_ns);
            self.last = LastMessage::Answered { took_ns };
            self.heard.hear(at, sent_ns, now);
        }
    }
}

/// The ledger's time in the latest response. The other fields are on the boot clock.
#[derive(Debug, Default)]
struct HeardTime {
    at: Option<LogPosition>,
    sent_ns: u64,
    received_ns: u64,
    /// Since then, the ledger's time has run no faster than this node's clock.
    steady_since_ns: u64,
}

impl HeardTime {
    fn hear(&mut self, at: LogPosition, sent_ns: u64, now: Now) {
        let passed_ms = at_most_ms(now.boot_ns.saturating_sub(self.sent_ns));
        let continues = |last: LogPosition| {
            last.term == at.term && at.now_ms <= last.now_ms.saturating_add(passed_ms)
        };
        if !self.at.is_some_and(continues) {
            self.steady_since_ns = now.boot_ns;
        }
        self.at = Some(at);
        self.sent_ns = sent_ns;
        self.received_ns = now.boot_ns;
    }

    /// A time that the ledger had certainly reached at this moment. A later one would let a refund
    /// remove the date of a newer call, so in doubt it is 0.
    fn not_after_ms(&self, moment_ns: u64) -> u64 {
        let passed_ms = at_most_ms(self.received_ns.saturating_sub(moment_ns));
        let at = self.at.filter(|_| moment_ns >= self.steady_since_ns);
        at.map_or(0, |at| at.now_ms.saturating_sub(passed_ms))
    }
}

/// The most that the leader's clock counts meanwhile: two clocks may differ by a thousandth.
fn at_most_ms(ns: u64) -> u64 {
    ns.saturating_add(ns / 1_000).div_ceil(MS) + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::{Identity, ledger::LeaseRequest};

    const SESSION: NodeSession = NodeSession(1);

    fn at(ms: u64) -> Now {
        Now {
            unix_ms: 0,
            boot_ns: ms * MS,
        }
    }

    fn position(term: u64, now_ms: u64) -> LogPosition {
        LogPosition { now_ms, term }
    }

    /// Adds a request, and returns the message that may go now.
    fn send(outbox: &mut Outbox, waiting: bool, ms: u64) -> Option<Message> {
        let request = LeaseRequest {
            identity: Identity(1),
            key: CounterKey(ms.into()),
            window_hint: 0,
            want: 1,
            min: 0,
            seen_granted: 0,
            returned_total: 0,
            group: None,
            waiting,
        };
        outbox.order(PendingRequest {
            number: ms,
            sent_ns: ms * MS,
            session: SESSION,
            request,
            spent_total: 0,
        });
        outbox.next_message(SESSION, RoundTrip::default(), at(ms))
    }

    #[test]
    fn refills_gather_behind_a_slow_message_and_go_with_the_next_call() {
        let mut outbox = Outbox::default();
        assert!(send(&mut outbox, false, 0).is_some());
        assert!(send(&mut outbox, false, 50).is_some());
        assert!(send(&mut outbox, false, 200).is_none());
        assert!(send(&mut outbox, false, 300).is_none());
        assert_eq!(send(&mut outbox, true, 400).unwrap().requests.len(), 3);
        assert!(send(&mut outbox, false, 500).is_none());
        assert!(send(&mut outbox, true, 600).is_some());
    }

    #[test]
    fn after_a_failure_one_message_is_in_flight_until_the_leader_answers() {
        let mut outbox = Outbox::default();
        let failed = send(&mut outbox, true, 0).unwrap();
        outbox.message_ended(&failed, None, at(2_000));
        let probe = send(&mut outbox, true, 2_000).unwrap();
        assert!(send(&mut outbox, true, 2_001).is_none());
        outbox.message_ended(&probe, Some(position(1, 9)), at(2_002));
        let sent = (2_002..2_030).filter_map(|ms| send(&mut outbox, false, ms));
        assert_eq!(sent.count(), MESSAGES_MAX);
    }

    #[test]
    fn a_charge_is_dated_only_across_a_time_in_which_the_ledgers_clock_has_not_jumped() {
        let charged_ms = |then: LogPosition| {
            let mut heard = HeardTime::default();
            heard.hear(position(1, 50_000), 999 * MS, at(1_000));
            heard.hear(then, 4_999 * MS, at(5_000));
            heard.not_after_ms(3_000 * MS)
        };
        assert_eq!(charged_ms(position(1, 54_000)), 51_997);
        assert_eq!(charged_ms(position(2, 54_000)), 0);
        assert_eq!(charged_ms(position(1, 54_100)), 0);
    }
}
