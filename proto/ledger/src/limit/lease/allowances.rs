//! The allowances of one node: which to ask for, which may be spent, and which must be given up.
//!
//! ```text
//! serve ──► (length in use) ───next_request──► Asked ──handle_response──► Held ──serve──► a holder
//!                                                └───────── give_up ────────┴──► Ending ──► released
//! ```
//!
//! A holder takes an allowance once for each counter, because it remembers its totals. It forgets
//! them when the ledger has passed their window, so the same moment ends the allowance here.
//!
//! The allowance of a rolling limit is released only after that moment, and always then. Of the next
//! one, a counter may take as much as it has left unspent: see [`Holder::adopt_allowance`].
//!
//! A node that has served a call in this window or the last asks for the allowances of all its
//! limits with that length of window, shortly before the next one begins. After a start or a pause,
//! the first call asks for the present window. The ledger grants that only until it has a counter
//! of the limit, so a node that joins within a busy window uses leases until the next one, or under
//! a rolling limit until the one after that.

use super::{FAILED_NS, Holder, LogPosition, MS, until_ns};
#[cfg(feature = "faults")]
use crate::faults::Faults;
use crate::{
    faulty::planted,
    limit::{
        Identity, Window,
        lease::Subject,
        ledger::{ALLOWANCE_LEAD_MS_MAX, ALLOWANCES_MAX, LimitWindow, NodeSession},
    },
    time::Now,
};
use std::collections::{BTreeMap, BTreeSet};

/// An allowance is asked for this long before its window, or half a window if that is shorter. An
/// election can then pass before the window begins.
const LEAD_MS: u64 = ALLOWANCE_LEAD_MS_MAX / 2;
/// A node asks for this many windows after the last one of that length in which it has served a call.
const WINDOWS_AHEAD: u64 = 2;

/// The units of each counter of a limit that a session may spend in one window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Allowance {
    pub session: NodeSession,
    pub window: u64,
    pub units: u64,
    /// What the window before has kept for this node in every counter. Only a rolling limit needs it.
    pub carried: u64,
    /// The window on the boot clock, nanoseconds. It never begins too early or ends too late.
    pub start_ns: u64,
    pub end_ns: u64,
}

/// A request to the ledger. Pass it to [`Allowances::handle_response`], or to
/// [`Allowances::request_failed`] if there is no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowanceRequest {
    pub session: NodeSession,
    pub windows: Vec<LimitWindow>,
    /// Boot clock just before the request is sent, nanoseconds.
    pub sent_ns: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Allowances {
    session: Option<NodeSession>,
    /// The latest time of the ledger in a response of this session.
    heard_ms: u64,
    /// The node's limits that take allowances, by the length of their windows in milliseconds.
    lengths: BTreeMap<u64, Length>,
    limits: BTreeMap<Identity, ServedLimit>,
    /// No request is sent before this time of the boot clock.
    request_after_ns: u64,
    /// Whether a limit has become due earlier than [`Allowances::due_ms`] last said.
    is_due_sooner: bool,
    /// The last request got no response.
    has_failed: bool,
    #[cfg(feature = "faults")]
    faults: Faults,
}

/// The limits whose windows have one length. A call under one of them speaks for all, because an
/// agent's next call is often to another tool.
#[derive(Debug, Default)]
struct Length {
    /// Each has its own window, since a fixed and a rolling one can have the same length.
    limits: Vec<(Identity, Window)>,
    /// The last window in which all of them were marked as served.
    served: u64,
}

#[derive(Debug)]
struct ServedLimit {
    window: Window,
    /// The last window in which a call was served.
    served: u64,
    /// The last window that was asked for.
    asked: u64,
    windows: BTreeMap<u64, State>,
    /// The last window that the ledger has answered for, with the units.
    answered: (u64, u64),
    #[cfg(feature = "faults")]
    max: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The ledger may have granted it. The request is repeated until there is a response.
    Asked,
    Held(Allowance),
    /// No further counter draws on it, and the ledger has yet to release it.
    Ending,
}

impl ServedLimit {
    fn new(window: Window) -> Self {
        Self {
            window,
            served: 0,
            asked: 0,
            windows: BTreeMap::new(),
            answered: (0, 0),
            #[cfg(feature = "faults")]
            max: 0,
        }
    }

    fn is_rolling(&self) -> bool {
        self.window.span_ms().is_some()
    }

    /// When the next window ends that is to be released then. The node must hear of that moment.
    fn closes_ms(&self, heard_ms: u64) -> Option<u64> {
        let mut ends = self.windows.keys().map(|id| self.window.bounds_ms(*id).1);
        ends.find(|end_ms| self.is_rolling() && *end_ms > heard_ms)
    }

    fn is_to_release(&self, window: u64, state: State, heard_ms: u64) -> bool {
        if self.is_rolling() {
            state != State::Asked && self.window.bounds_ms(window).1 <= heard_ms
        } else {
            state == State::Ending
        }
    }

    /// The next window to ask for, and from when on.
    fn next(&self, ledger_ms: u64) -> Option<(u64, u64)> {
        let present = self.window.id(ledger_ms);
        if self.asked < present && self.served >= present {
            return Some((present, 0));
        }
        let window = present.max(self.asked).saturating_add(1);
        let (start_ms, end_ms) = self.window.bounds_ms(window);
        let lead_ms = LEAD_MS.min((end_ms - start_ms) / 2);
        let is_wanted = window <= self.served.saturating_add(WINDOWS_AHEAD);
        is_wanted.then_some((window, start_ms.saturating_sub(lead_ms)))
    }
}

impl Allowances {
    /// Sets the node's session. All allowances of another session are void.
    pub fn set_session(&mut self, session: NodeSession) {
        if self.session != Some(session) {
            self.session = Some(session);
            self.heard_ms = 0;
            self.limits.clear();
            (self.lengths.values_mut()).for_each(|length| length.served = 0);
        }
    }

    /// Replaces the node's limits that take allowances.
    pub fn define(&mut self, limits: impl IntoIterator<Item = (Identity, Window)>) {
        self.lengths.clear();
        for (identity, window) in limits {
            let length = self.lengths.entry(window.bounds_ms(0).1).or_default();
            length.limits.push((identity, window));
        }
        // The ledger may still know a limit that takes no allowances any more.
        let kept = self.lengths.values().flat_map(|length| &length.limits);
        let kept: BTreeSet<&Identity> = kept.map(|(identity, _)| identity).collect();
        for (_, limit) in (self.limits.iter_mut()).filter(|(id, _)| !kept.contains(id)) {
            limit.served = 0;
        }
    }

    /// Notes that all limits with this length of window are wanted after this window.
    fn mark_served(&mut self, length_ms: u64, served: u64) {
        let length = self.lengths.get_mut(&length_ms);
        let Some(length) = length.filter(|length| length.served < served) else {
            return;
        };
        length.served = served;
        self.is_due_sooner = true;
        for (identity, window) in &length.limits {
            let limit = (self.limits.entry(*identity)).or_insert_with(|| ServedLimit::new(*window));
            limit.served = limit.served.max(served);
        }
    }

    /// The latest time of the ledger in a response of this session. Holders may forget the windows
    /// that have ended by then.
    pub fn heard_ms(&self) -> u64 {
        self.heard_ms
    }

    /// Records the ledger's time in a response of this session.
    pub fn hear(&mut self, session: NodeSession, now_ms: u64) {
        if self.session == Some(session) {
            self.heard_ms = self.heard_ms.max(now_ms);
        }
    }

    /// Notes a call of a limit that takes allowances, and returns the allowance that holds now.
    /// `ledger_ms` is an estimate: it decides only what is asked for.
    ///
    /// Keep the counter's holder locked from this call until it has adopted the allowance.
    pub fn serve(&mut self, subject: &Subject, ledger_ms: u64, now: Now) -> Option<Allowance> {
        let served = subject.window.id(ledger_ms);
        self.mark_served(subject.window.bounds_ms(0).1, served);
        #[cfg(feature = "faults")]
        if planted!(self, NeighboursWindowTaken) || planted!(self, ReleasedEarly) {
            let new = self.limits.values_mut().filter(|limit| limit.asked == 0);
            for limit in
                new.filter(|limit| limit.window.bounds_ms(0) == subject.window.bounds_ms(0))
            {
                limit.window = subject.window;
            }
        }
        let limit = self.limits.get_mut(&subject.identity)?;
        #[cfg(feature = "faults")]
        {
            limit.max = subject.max;
        }
        let has_begun = |allowance: &Allowance| {
            allowance.start_ns <= now.boot_ns || planted!(self, AllowanceSpentEarly)
        };
        let allowance = limit.windows.values().rev().find_map(|state| match state {
            State::Held(allowance) if has_begun(allowance) => Some(*allowance),
            _ => None,
        })?;
        let is_remembered = limit.window.bounds_ms(allowance.window).1 > self.heard_ms
            || planted!(self, AllowanceOutlivesCounters);
        (is_remembered && now.boot_ns < allowance.end_ns).then_some(allowance)
    }

    /// Whether a holder can rely on an allowance. Under a fixed limit it is one for the present
    /// window or the next, and under a rolling limit one for the holder's own window.
    pub fn covers(&self, holder: &Holder) -> bool {
        let Some(limit) = self.limits.get(&holder.subject().identity) else {
            return false;
        };
        limit.windows.iter().any(|(window, state)| {
            matches!(state, State::Held(_))
                && (!limit.is_rolling() || holder.window() == Some(*window))
        })
    }

    /// Whether the ledger is about to answer for the present window. A lease that it grants before
    /// then would leave all nodes without an allowance.
    pub fn is_expected(&self, identity: Identity, ledger_ms: u64) -> bool {
        let is_open = |limit: &ServedLimit| {
            let present = limit.window.id(ledger_ms);
            limit.asked < present || limit.windows.get(&present) == Some(&State::Asked)
        };
        !self.has_failed && self.limits.get(&identity).is_some_and(is_open)
    }

    /// Whether [`Allowances::due_ms`] may be earlier than when this was last asked.
    pub fn take_due_sooner(&mut self) -> bool {
        std::mem::take(&mut self.is_due_sooner)
    }

    /// The ledger's time at which the next request is due. `None`: nothing was served lately.
    pub fn due_ms(&self, ledger_ms: u64, now: Now) -> Option<u64> {
        let due = self.limits.values().filter_map(|limit| {
            let is_unanswered = limit.windows.values().any(|state| *state == State::Asked);
            let next_ms = limit.next(ledger_ms).map(|(_, from_ms)| from_ms);
            let closes_ms = limit.closes_ms(self.heard_ms);
            let times = [is_unanswered.then_some(0), next_ms, closes_ms];
            times.into_iter().flatten().min()
        });
        let pause_ms = (self.request_after_ns.saturating_sub(now.boot_ns)).div_ceil(MS);
        Some(due.min()?.max(ledger_ms.saturating_add(pause_ms)))
    }

    /// The request that is due, if there is one. No other is made until it has been answered or has
    /// failed. One without windows only asks for the ledger's time.
    pub fn next_request(&mut self, ledger_ms: u64, now: Now) -> Option<AllowanceRequest> {
        let session = self
            .session
            .filter(|_| now.boot_ns >= self.request_after_ns)?;
        let mut windows = Vec::new();
        let keeps_past = planted!(self, AllowanceOutlivesCounters);
        let mut needs_time = false;
        self.limits.retain(|identity, limit| {
            let present = limit.window.id(ledger_ms);
            let first = present.saturating_sub(limit.is_rolling().into());
            // An allowance that is forgotten here stays deducted for as long as its window counts.
            (limit.windows).retain(|window, _| *window >= first || keeps_past);
            let next = limit.next(ledger_ms);
            if let Some((window, _)) = next.filter(|(_, from_ms)| *from_ms <= ledger_ms) {
                // The answer for the last window says whether that has left room for this one.
                if window == present && limit.asked < first && first < present {
                    limit.windows.insert(first, State::Asked);
                }
                limit.asked = window;
                limit.windows.insert(window, State::Asked);
            }
            needs_time |=
                (limit.closes_ms(self.heard_ms)).is_some_and(|end_ms| end_ms <= ledger_ms);
            let asked = (limit.windows.iter()).filter(|(_, state)| **state == State::Asked);
            windows.extend(asked.map(|(window, _)| LimitWindow {
                identity: *identity,
                window: *window,
            }));
            next.is_some() || limit.asked >= first
        });
        windows.truncate(ALLOWANCES_MAX);
        if windows.is_empty() && !needs_time {
            return None;
        }
        self.request_after_ns = u64::MAX;
        Some(AllowanceRequest {
            session,
            windows,
            sent_ns: now.boot_ns,
        })
    }

    /// The ledger has granted these units, in the order of the request.
    pub fn handle_response(
        &mut self,
        request: &AllowanceRequest,
        units: &[u64],
        at: LogPosition,
        now: Now,
    ) {
        self.request_after_ns = 0;
        self.has_failed = false;
        self.hear(request.session, at.now_ms);
        if self.session != Some(request.session) {
            return;
        }
        for (asked, units) in request.windows.iter().zip(units.iter().copied()) {
            let Some(limit) = self.limits.get_mut(&asked.identity) else {
                continue;
            };
            if limit.windows.get(&asked.window) != Some(&State::Asked) {
                continue;
            }
            #[cfg(feature = "faults")]
            let units = if planted!(self, OwnShareSpent) {
                limit.window.ahead_max(limit.max)
            } else {
                units
            };
            let (earlier, earlier_units) =
                std::mem::replace(&mut limit.answered, (asked.window, units));
            let carried = if planted!(self, FirstAllowanceSpent) {
                units
            } else if earlier.checked_add(1) == Some(asked.window) {
                earlier_units
            } else {
                0
            };
            if units == 0 {
                limit.windows.remove(&asked.window);
                continue;
            }
            let (start_ms, end_ms) = limit.window.bounds_ms(asked.window);
            // The clocks of two machines may differ by a thousandth.
            let wait_ns = (start_ms.saturating_sub(at.now_ms)).saturating_mul(MS / 1_000 * 1_001);
            let allowance = Allowance {
                session: request.session,
                window: asked.window,
                units,
                carried,
                start_ns: now.boot_ns.saturating_add(wait_ns),
                end_ns: until_ns(request.sent_ns, end_ms.saturating_sub(at.now_ms)),
            };
            limit.windows.insert(asked.window, State::Held(allowance));
        }
    }

    /// There was no response. The request may have been carried out, so it is repeated.
    pub fn request_failed(&mut self, now: Now) {
        self.has_failed = true;
        self.request_after_ns = now.boot_ns.saturating_add(FAILED_NS.1);
    }

    /// No further counter of these limits draws on their allowances, which are to be released.
    pub fn give_up(&mut self, is_meant: impl Fn(Identity) -> bool) {
        for (_, limit) in self.limits.iter_mut().filter(|(id, _)| is_meant(**id)) {
            for state in limit.windows.values_mut() {
                *state = State::Ending;
            }
        }
    }

    /// The allowances that are to be released. Ask the ledger for that once each holder of their
    /// limits [permits it](Holder::permits_release), and then call [`Allowances::released`].
    pub fn ending(&self) -> Option<(NodeSession, Vec<LimitWindow>)> {
        let windows = self.limits.iter().flat_map(|(identity, limit)| {
            let ending = (limit.windows.iter())
                .filter(|(window, state)| limit.is_to_release(**window, **state, self.heard_ms));
            ending.map(|(window, _)| LimitWindow {
                identity: *identity,
                window: *window,
            })
        });
        let windows: Vec<LimitWindow> = windows.take(ALLOWANCES_MAX).collect();
        (!windows.is_empty()).then_some((self.session?, windows))
    }

    pub fn released(&mut self, session: NodeSession, windows: &[LimitWindow]) {
        for released in windows.iter().filter(|_| self.session == Some(session)) {
            if let Some(limit) = self.limits.get_mut(&released.identity) {
                limit.windows.remove(&released.window);
            }
        }
    }

    #[cfg(feature = "faults")]
    pub fn set_faults(&mut self, faults: Faults) {
        self.faults = faults;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limit::CounterKey;

    const SESSION: NodeSession = NodeSession(3);
    const SUBJECT: Subject = Subject {
        identity: Identity(1),
        key: CounterKey(2),
        window: Window::Duration(60_000),
        group: None,
        max: 30,
        is_read: false,
    };

    /// The boot clock shows the ledger's time.
    fn at(ms: u64) -> Now {
        Now {
            unix_ms: 0,
            boot_ns: ms * MS,
        }
    }

    fn answer(allowances: &mut Allowances, request: &AllowanceRequest, ms: u64) {
        let position = LogPosition {
            now_ms: ms,
            term: 1,
        };
        allowances.handle_response(request, &[5], position, at(ms));
    }

    /// Has served a call in window 10, and has asked for window 11.
    fn asking() -> (Allowances, AllowanceRequest) {
        let mut allowances = Allowances::default();
        allowances.set_session(SESSION);
        allowances.define([(SUBJECT.identity, SUBJECT.window)]);
        assert_eq!(allowances.serve(&SUBJECT, 610_000, at(610_000)), None);
        let present = allowances.next_request(610_000, at(610_000)).unwrap();
        let position = LogPosition {
            now_ms: 610_000,
            term: 1,
        };
        allowances.handle_response(&present, &[0], position, at(610_000));
        assert_eq!(allowances.due_ms(610_000, at(610_000)), Some(655_000));
        assert_eq!(allowances.next_request(654_999, at(654_999)), None);
        let request = allowances.next_request(655_000, at(655_000)).unwrap();
        (allowances, request)
    }

    fn window_at(allowances: &mut Allowances, ms: u64) -> Option<u64> {
        Some(allowances.serve(&SUBJECT, ms, at(ms))?.window)
    }

    #[test]
    fn an_allowance_holds_only_while_the_node_is_sure_of_its_window() {
        let (mut allowances, request) = asking();
        answer(&mut allowances, &request, 655_002);
        let windows = [660_000, 660_010, 719_900, 719_990].map(|ms| window_at(&mut allowances, ms));
        assert_eq!(windows, [None, Some(11), Some(11), None]);
    }

    #[test]
    fn an_allowance_ends_when_the_ledger_has_passed_its_window() {
        let (mut allowances, request) = asking();
        answer(&mut allowances, &request, 655_002);
        allowances.hear(SESSION, 720_000);
        assert_eq!(window_at(&mut allowances, 700_000), None);
    }

    #[test]
    fn a_call_makes_the_node_ask_for_all_limits_with_that_length_of_window() {
        let mut allowances = Allowances::default();
        allowances.set_session(SESSION);
        let lengths = [(1, 60_000), (2, 60_000), (3, 10_000)];
        allowances.define(lengths.map(|(id, ms)| (Identity(id), Window::Duration(ms))));
        allowances.serve(&SUBJECT, 650_000, at(650_000));
        let request = allowances.next_request(655_000, at(655_000)).unwrap();
        let asked = request.windows.iter().map(|asked| asked.identity.0);
        assert_eq!(Vec::from_iter(asked), [1, 2]);
    }

    #[test]
    fn a_rolling_limit_keeps_its_window_beside_a_fixed_one_that_is_called_first() {
        let rolling = LimitWindow {
            identity: Identity(2),
            window: 10,
        };
        let mut allowances = Allowances::default();
        allowances.set_session(SESSION);
        allowances.define([
            (SUBJECT.identity, SUBJECT.window),
            (rolling.identity, Window::Rolling(60_000)),
        ]);
        allowances.serve(&SUBJECT, 610_000, at(610_000));
        let request = allowances.next_request(610_000, at(610_000)).unwrap();
        let position = LogPosition {
            now_ms: 610_000,
            term: 1,
        };
        allowances.handle_response(&request, &[5; 3], position, at(610_000));
        allowances.give_up(|identity| identity == rolling.identity);
        assert!(!allowances.ending().unwrap().1.contains(&rolling));
        allowances.hear(SESSION, 660_000);
        assert!(allowances.ending().unwrap().1.contains(&rolling));
    }

    #[test]
    fn a_limit_that_takes_no_allowances_any_more_is_not_asked_for() {
        let (mut allowances, request) = asking();
        answer(&mut allowances, &request, 655_002);
        allowances.define([]);
        assert_eq!(allowances.next_request(715_000, at(715_000)), None);
    }

    #[test]
    fn a_node_that_serves_nothing_stops_asking() {
        let (mut allowances, request) = asking();
        answer(&mut allowances, &request, 655_002);
        let second = allowances.next_request(715_000, at(715_000)).unwrap();
        answer(&mut allowances, &second, 715_002);
        assert_eq!(allowances.due_ms(716_000, at(716_000)), None);
        assert_eq!(allowances.next_request(775_000, at(775_000)), None);
    }

    #[test]
    fn a_request_without_a_response_is_repeated_also_in_its_window() {
        let (mut allowances, request) = asking();
        allowances.request_failed(at(660_000));
        let again = allowances.next_request(661_000, at(661_000)).unwrap();
        assert_eq!(again.windows, request.windows);
        answer(&mut allowances, &again, 661_002);
        assert_eq!(window_at(&mut allowances, 661_002), Some(11));
    }

    #[test]
    fn an_allowance_that_was_given_up_is_not_revived_by_a_late_response() {
        let (mut allowances, request) = asking();
        allowances.give_up(|_| true);
        answer(&mut allowances, &request, 655_002);
        assert_eq!(window_at(&mut allowances, 670_000), None);
        assert_eq!(
            allowances.ending(),
            Some((SESSION, request.windows.clone()))
        );
        allowances.released(SESSION, &request.windows);
        assert_eq!(allowances.ending(), None);
    }
}
