//! Granting quota and taking it back.

use super::{
    ALLOWANCE_RULES, Balance, CHECKED_RULES, FLEET_RULES, Group, LeaseBatch, LeaseBatchReply,
    LeaseOutcome, LeaseRequest, LeaseReturn, LeaseStatus, Ledger, NodeSession, ROLLING_RULES,
    Refund, Refusal, SWEPT_PER_COUNTER, SpentReport, USED_UP,
    counter::{Counter, HolderTotals},
    deductions::Tally,
    nodes::SessionState,
    rolling::{self, Dates, Places, stored_key},
    table::{EntryIndex, Keys, Wide},
};
use crate::{
    faulty::planted,
    id::NodeId,
    limit::{CounterKey, Identity, amount::MICRO},
};

/// A session's row of a counter while a command changes it. [`Ledger::store`] writes it back.
struct OpenRow {
    identity: Identity,
    key: CounterKey,
    window: u64,
    end_ms: u64,
    /// When the window's last units stop counting.
    until_ms: u64,
    /// `None`: the key has no counter in its present window.
    place: Option<EntryIndex>,
    row: HolderTotals,
    /// The row as it was opened.
    before: HolderTotals,
    /// The sums of the counter when the row was opened.
    tally: Tally,
    /// The counter's stored total with this row, and the rest of what is used.
    stored: u64,
    implied: u64,
    generation: u64,
    /// The generation of the last window, whose credits count for a rolling limit too.
    carried_generation: u64,
    /// The row says something that the counter does not store yet.
    is_changed: bool,
    /// See [`Refund::charged_ms`].
    charged_ms: Option<u64>,
    /// The counter does not store the row yet: an allowance implies it.
    is_implied: bool,
    /// By a release, the session has said that it has reported all that it has spent here.
    is_final: bool,
}

impl OpenRow {
    fn used(&self) -> u64 {
        self.stored.saturating_add(self.implied)
    }

    /// Whether a node with these totals has spent units that it did not have, or that it had said
    /// it would not spend. An overtaken message has totals that were true once, so it is no such
    /// case.
    fn is_overspent(&self, returned_total: u128, spent_total: u64) -> bool {
        // A release has returned the units of an implied row, which the node's own total lacks.
        let is_newest = returned_total >= self.row.returned.0 || self.is_implied;
        returned_total.saturating_add(spent_total.into()) > self.row.granted()
            || self.is_final && is_newest && spent_total > self.row.spent
    }

    /// Totals only grow, except with a return.
    fn note_spent(&mut self, spent_total: u64) {
        let spent = spent_total.min(self.row.out);
        if spent > self.row.spent {
            self.row.spent = spent;
            self.is_changed = true;
        }
    }
}

/// Which window of a counter a command is about.
#[derive(Clone, Copy)]
enum RowWindow {
    Present(Places),
    /// The last window of a rolling limit, with its counter if the ledger has one.
    Last(Option<EntryIndex>),
}

/// The result of merging a total that a holder sent.
enum Merged {
    /// The new row, and the units that were credited.
    Row(HolderTotals, u64),
    /// The holder claims to have returned more than was granted.
    Forged,
}

impl Ledger {
    /// Records a node's balances, and then answers its orders.
    pub fn lease_batch(
        &mut self,
        session: NodeSession,
        batch: &LeaseBatch,
    ) -> Result<LeaseBatchReply, Refusal> {
        self.nodes.check_session(session)?;
        let mut reply = LeaseBatchReply::default();
        for balance in &batch.balances {
            reply
                .recorded
                .push(self.record(session, balance, None).is_ok());
        }
        for order in &batch.orders {
            let outcome = self.grant(session, &order.request, Some(order.spent_total));
            reply
                .leases
                .push(outcome.unwrap_or_else(|refusal| LeaseOutcome {
                    verdict: Err(refusal),
                    breakdown: None,
                }));
        }
        // A forged total has ended the session.
        self.nodes.check_session(session)?;
        Ok(reply)
    }

    /// Records balances with refunds. The batch that follows tells the node whether that has worked.
    pub fn refund(&mut self, session: NodeSession, refunds: &[Refund]) -> Result<(), Refusal> {
        for refund in refunds {
            let is_possible = refund.charged_ms <= self.now_ms || self.rules < CHECKED_RULES;
            let charged_ms = is_possible.then_some(refund.charged_ms);
            let _ = self.record(session, &refund.balance, charged_ms);
        }
        self.nodes.check_session(session).map(drop)
    }

    /// Answers the request of a node that reports what it has spent apart from it.
    pub fn lease(
        &mut self,
        session: NodeSession,
        request: &LeaseRequest,
    ) -> Result<LeaseStatus, Refusal> {
        self.grant(session, request, None)?.verdict
    }

    fn grant(
        &mut self,
        session: NodeSession,
        request: &LeaseRequest,
        spent_total: Option<u64>,
    ) -> Result<LeaseOutcome, Refusal> {
        let node = self.nodes.check_session(session)?;
        self.move_to_variant(request.key, request.identity);
        let mut group = request.group;
        if self.rules >= CHECKED_RULES
            && let Some(former) = group.take_if(|group| group.keys_max == Group::TAKEN_OVER)
        {
            self.take_over(session, node, request, former.key)?;
        }
        let limit = self
            .limits
            .get(request.identity)
            .ok_or(Refusal::Undefined)?;
        let slot = self.nodes.node(node).map(|node| node.slot);
        let max = slot.map_or(limit.active_max, |slot| limit.max_for(slot));
        let window = limit.window.id(self.now_ms);
        // A request for the next window has what was spent in the last one.
        let is_recent = (window.saturating_sub(1)..=window).contains(&request.window_hint);
        let recent = spent_total.filter(|_| is_recent).unwrap_or(0);
        let ahead_likely = self.ahead_likely(limit, max, recent, request.min);
        let ahead_max = limit.window.ahead_max(max);
        let limit_generation = limit.generation;
        let span_ms = limit.window.span_ms();
        let is_next_used_up = limit.counts_as_used_up(window.saturating_add(1), self.used_up_ms);
        let mut open = self.open_row(
            session,
            node,
            request.identity,
            request.key,
            RowWindow::Present(self.places(request.key)),
        )?;
        if open.window != window {
            return Err(Refusal::Conflict);
        }

        let (mut seen, mut returned) = (0, 0);
        let is_present = request.window_hint == open.window;
        if is_present || planted!(self, MergeWithoutWindowCheck) {
            (seen, returned) = (request.seen_granted, request.returned_total);
        }
        // What a node has spent can shrink with a refund, so an overtaken message says nothing.
        let is_newest = returned >= open.row.returned.0;
        self.credit_return(&mut open, returned, spent_total.filter(|_| is_present))?;
        let spent = spent_total.filter(|_| is_present && is_newest).unwrap_or(0);
        open.note_spent(spent);

        let withheld = self.withheld(&open, seen, max);
        let offered = open.row.granted() - u128::from(withheld);
        let mut unseen = offered.saturating_sub(seen);
        if planted!(self, RetryGrantsTwice) {
            unseen = 0;
        }
        let unseen = units(unseen);
        let mut want = request.want.saturating_sub(unseen);
        let mut min = request.min.saturating_sub(unseen);
        // What the node will have spent once the waiting call has its units.
        let needed = units(seen.saturating_sub(returned)).saturating_add(request.min);
        if spent_total.is_some() {
            let lost = if planted!(self, LossesIgnored) {
                0
            } else {
                open.row.lost
            };
            let spent = if request.waiting { needed } else { spent };
            let ahead = open.row.out.saturating_add(min).saturating_sub(spent);
            let room = ahead_max.saturating_sub(lost).min(ahead_likely);
            let room = room.saturating_sub(ahead);
            let is_whole = want.is_multiple_of(MICRO) && min.is_multiple_of(MICRO);
            let room = if is_whole { room - room % MICRO } else { room };
            want = want.min(min.saturating_add(room));
            if request.window_hint > open.window && request.window_hint != u64::MAX {
                // The node's allowance has begun before the ledger's clock has reached its window.
                (want, min) = (0, 0);
            }
        }
        let mut available = max.saturating_sub(open.used());
        if planted!(self, UncappedGrant) {
            available = available.max(request.want).max(request.min);
        }
        let own = open.row.out.saturating_sub(open.row.spent);
        let mut share = want.min(self.part(open.tally, available, own, span_ms.is_some()));
        if self.rules >= 3 && want.is_multiple_of(MICRO) && min.is_multiple_of(MICRO) {
            // Where fractions can be counted but none is wanted, a fraction of a lease could not be spent.
            share = share.div_ceil(MICRO).saturating_mul(MICRO);
        }
        let grant = if available < min {
            0
        } else {
            available.min(min.max(share))
        };
        open.row.out = open.row.out.checked_add(grant).ok_or(Refusal::Overflow)?;
        open.stored = open.stored.checked_add(grant).ok_or(Refusal::Overflow)?;
        open.is_changed |= grant > 0;
        // A rolling limit must not date units before their call has them.
        let may_assume = span_ms.is_none() || planted!(self, DatedByGrant);
        let is_exact = may_assume && request.waiting && grant > 0 && open.row.out == needed;
        if is_exact && is_newest && spent_total.is_some() {
            // The call takes all that the node has, so no report has to follow.
            open.note_spent(needed);
        }
        self.store(&open, group)?;

        let used = open.used().saturating_sub(withheld);
        let mut end_ms = open.end_ms;
        if let Some(span_ms) = span_ms.filter(|_| available < min && open.used() <= USED_UP / 2) {
            let missing = used.saturating_add(min).saturating_sub(max);
            let missing = missing.saturating_sub(open.tally.held).max(1);
            let places = self.places(open.key);
            let last = self.last_window(open.identity, places);
            let present = self.counter_at(places.present);
            let room_ms = self.deductions().room_ms(present, last.as_deref(), missing);
            end_ms = room_ms.unwrap_or(end_ms.saturating_add(span_ms));
        } else if available < min && is_next_used_up {
            // After a recovery, a rolling limit stays closed for the window that follows.
            end_ms = end_ms.saturating_add(span_ms.unwrap_or(0));
        }
        let status = LeaseStatus {
            window: open.window,
            end_ms,
            granted_total: open.row.granted() - u128::from(withheld),
            returned_total: open.row.returned.0,
            used: used_shown(used, max).into(),
            remaining: available.saturating_sub(grant),
            ttl_ms: (open.end_ms.saturating_sub(self.now_ms)).min(self.bounds.hold_ms),
            generation: (open.generation.saturating_add(open.carried_generation))
                .saturating_add(limit_generation),
        };
        let mut breakdown = open.tally.breakdown(used, max, open.row.spent);
        if open.used() > USED_UP / 2 {
            breakdown.lost = max;
        }
        Ok(LeaseOutcome {
            verdict: if available < min {
                Err(Refusal::Exhausted(status))
            } else {
                Ok(status)
            },
            breakdown: Some(breakdown),
        })
    }

    /// Moves what was spent of the counter `former` into the requested one.
    fn take_over(
        &mut self,
        session: NodeSession,
        node: NodeId,
        request: &LeaseRequest,
        former: CounterKey,
    ) -> Result<(), Refusal> {
        if former == request.key {
            return Ok(());
        }
        let Some(spent) = self.spent_of(former) else {
            return Ok(());
        };
        let window = RowWindow::Present(self.places(request.key));
        let mut open = self.open_row(session, node, request.identity, request.key, window)?;
        // A window that counts as used up grants nothing, so the move can wait until it is opened.
        if open.stored > USED_UP / 2 {
            return Ok(());
        }
        open.stored = open.stored.saturating_add(spent);
        open.is_changed = true;
        self.store(&open, None)?;
        self.reset(former)
    }

    /// The part of a node's allowance that a reply must not offer yet. That of a rolling limit is
    /// granted without regard to the carry, so a counter may have no room for all of it.
    fn withheld(&self, open: &OpenRow, seen: u128, max: u64) -> u64 {
        if open.until_ms == open.end_ms || planted!(self, AllowanceOfferedWithoutRoom) {
            return 0;
        }
        let key = (open.until_ms, open.identity);
        let own = self.allowances.of_node(key, open.row.node);
        // A lease beyond the allowance has been granted only where all of that had room.
        let is_unchecked = own.is_some_and(|own| u128::from(own.units) == open.row.granted());
        let unseen = (open.row.granted()).saturating_sub(seen.max(open.row.returned.0));
        if is_unchecked {
            units(unseen).min(open.used().saturating_sub(max))
        } else {
            0
        }
    }

    /// Records a balance. An error means that the node must send it again.
    fn record(
        &mut self,
        session: NodeSession,
        balance: &Balance,
        charged_ms: Option<u64>,
    ) -> Result<(), Refusal> {
        let node = self.nodes.check_session(session)?;
        let places = self.places(balance.key);
        let last_id = match self.counter_at(places.last) {
            Some(last) => Some(last.window),
            None => (self.limits.get(balance.identity))
                .filter(|limit| limit.window.span_ms().is_some())
                .and_then(|limit| limit.window.id(self.now_ms).checked_sub(1)),
        };
        let window = if last_id == Some(balance.window) {
            RowWindow::Last(places.last)
        } else {
            RowWindow::Present(places)
        };
        // Another node may have leased under another variant since this one did.
        let moved = self.counter_of_other_variant(balance.key, balance.identity);
        let identity = self
            .counter_at(moved)
            .map_or(balance.identity, Counter::identity);
        let mut open = self.open_row(session, node, identity, balance.key, window)?;
        if balance.window > open.window {
            return Err(Refusal::UnknownCounter);
        }
        let is_over = balance.window < open.window && !planted!(self, MergeWithoutWindowCheck);
        let is_unknown = open.place.is_none()
            && (open.row.granted() == 0 || planted!(self, UnknownBalanceDropped));
        if is_over || is_unknown {
            return Ok(());
        }
        open.charged_ms = charged_ms;
        let is_newest = balance.returned_total >= open.row.returned.0;
        self.credit_return(&mut open, balance.returned_total, Some(balance.spent_total))?;
        if is_newest {
            open.note_spent(balance.spent_total);
        }
        self.store(&open, None)
    }

    /// Credits returned units to the window in which they were granted.
    pub fn return_lease(
        &mut self,
        session: NodeSession,
        returned: &LeaseReturn,
    ) -> Result<(), Refusal> {
        let node = self.nodes.check_session(session)?;
        // Nothing is credited to a window that is over, whether or not its counter was already replaced.
        let places = self.places(returned.key);
        let Some(counter) = self.counter_at(places.present) else {
            return Ok(());
        };
        if counter.window != returned.window && !planted!(self, MergeWithoutWindowCheck) {
            return Ok(());
        }
        let window = RowWindow::Present(places);
        let identity = counter.identity();
        let used = counter.used;
        let mut open = self.open_row(session, node, identity, returned.key, window)?;
        if self.rules < ALLOWANCE_RULES {
            // Earlier releases credit the stored number, also where it is a mark for "used up".
            open.stored = used;
        }
        let before = open.generation;
        self.credit_return(&mut open, returned.returned_total, None)?;
        if open.generation == before {
            return Ok(());
        }
        self.store(&open, None)
    }

    /// Records what a session has spent. Totals only grow, except that a return shows that nothing else is left.
    pub fn report_spent(
        &mut self,
        session: NodeSession,
        reports: &[SpentReport],
    ) -> Result<(), Refusal> {
        let node = self.nodes.check_session(session)?;
        for report in reports {
            let Some(place) = self.counters.find(report.key) else {
                continue;
            };
            let (counter, _) = self.counters.at(place);
            let row = counter.row(node).copied();
            let row = row.filter(|row| {
                let is_present = counter.window == report.window && row.session == session;
                is_present && row.spent < report.spent_total.min(row.out)
            });
            if let Some(row) = row {
                let spent = report.spent_total.min(row.out);
                self.counters
                    .edit(place, |counter| counter.put(HolderTotals { spent, ..row }));
            }
        }
        Ok(())
    }

    /// Reads a session's row of a counter. The counter need not exist.
    fn open_row(
        &mut self,
        session: NodeSession,
        node: NodeId,
        identity: Identity,
        key: CounterKey,
        window: RowWindow,
    ) -> Result<OpenRow, Refusal> {
        if matches!(window, RowWindow::Present(_)) {
            self.note_heard(node, identity);
        }
        let (place, last, windows_back) = match window {
            RowWindow::Present(places) => (places.present, self.last_window(identity, places), 0),
            RowWindow::Last(place) => (place, None, 1),
        };
        let unseen;
        let (counter, end_ms, until_ms) = match place.map(|place| self.counters.at(place)) {
            Some((counter, until_ms)) => {
                let end_ms = counter.dates().map_or(until_ms, |dates| dates.end_ms);
                (counter, end_ms, until_ms)
            }
            None => {
                let limit = self.limits.get(identity).ok_or(Refusal::Undefined)?;
                let id = limit.window.id(self.now_ms).saturating_sub(windows_back);
                let is_used_up =
                    limit.active_max != u64::MAX && limit.counts_as_used_up(id, self.used_up_ms);
                unseen = Counter::new(identity, id, if is_used_up { USED_UP } else { 0 });
                (
                    &unseen,
                    limit.window.bounds_ms(id).1,
                    limit.window.until_ms(id),
                )
            }
        };
        if counter.identity() != identity {
            return Err(Refusal::Conflict);
        }
        let deductions = self.deductions();
        let mut tally = deductions.tally(counter, until_ms, Some(node));
        if let Some(last) = &last {
            let carry = self.carry(last);
            // The nodes of the last window will ask for their part of this one.
            let earlier = last.rows().filter(|row| row.node != node && row.out > 0);
            let earlier = earlier.filter(|row| self.nodes.is_live(row.session));
            tally.others = tally.others.max(earlier.count() as u64);
            tally.used = tally.used.saturating_add(carry.used);
            tally.held = tally.held.saturating_add(carry.held);
            tally.lost = tally.lost.saturating_add(carry.lost);
            // These units must stay deducted in this window, but need no room beside the carry.
            let others = deductions
                .implied(counter, until_ms)
                .filter(|row| row.node != node);
            let others = others.filter(|row| self.nodes.is_live(row.session));
            let dormant: u64 = others.map(|row| rolling::dormant(&row, last)).sum();
            let dormant = dormant.min(carry.used.saturating_sub(carry.held + carry.lost));
            tally.used = tally.used.saturating_sub(dormant);
            tally.held = tally.held.saturating_sub(dormant);
            tally.unused_units = tally.unused_units.saturating_sub(dormant);
        }
        let (row, allowance) = deductions.own_row(counter, until_ms, node, session);
        let stored = (deductions.stored(counter)).saturating_add(allowance.unwrap_or(0));
        let own = self.allowances.of_node((until_ms, identity), node);
        let is_released = own.is_some_and(|own| own.session == session && own.is_released);
        Ok(OpenRow {
            identity,
            key,
            window: counter.window,
            end_ms,
            until_ms,
            place,
            row,
            before: row,
            tally,
            stored,
            implied: tally.used.saturating_sub(stored),
            generation: counter.generation,
            carried_generation: last.map_or(0, |last| last.generation),
            // A reply that contains an allowance lets the node spend it, so it must survive a release.
            is_changed: allowance.is_some(),
            charged_ms: None,
            is_implied: allowance.is_some(),
            // In a present window, a node goes on with leases, which have a stored row.
            is_final: is_released && (allowance.is_some() || windows_back > 0),
        })
    }

    /// Credits what a session has returned beyond what the ledger knew. Such a message is the
    /// newest, so what it says is spent holds, also if a refund has lowered that.
    fn credit_return(
        &mut self,
        open: &mut OpenRow,
        returned_total: u128,
        spent_total: Option<u64>,
    ) -> Result<(), Refusal> {
        let is_overspent = self.rules >= CHECKED_RULES
            && spent_total.is_some_and(|spent| open.is_overspent(returned_total, spent));
        let (Merged::Row(row, credited), false) =
            (self.merge(open.row, returned_total), is_overspent)
        else {
            self.quarantine(open.row.session);
            return Err(Refusal::Quarantined);
        };
        open.row = row;
        if credited > 0 {
            let corrects = self.rules >= ROLLING_RULES && !planted!(self, RefundStaysSpent);
            if let Some(spent) = spent_total.filter(|_| corrects) {
                open.row.spent = open.row.spent.min(spent);
            }
            // The total can be less than the credit only if the counter was reset meanwhile.
            open.stored = open.stored.saturating_sub(credited);
            open.generation = open.generation.saturating_add(1);
            open.is_changed = true;
        }
        Ok(())
    }

    /// Writes a row back, and creates its counter if there is something to store.
    fn store(&mut self, open: &OpenRow, group: Option<Group>) -> Result<(), Refusal> {
        let now_ms = self.now_ms;
        let write = |counter: &mut Counter| {
            if let Some(dates) = counter.dates_mut() {
                let refunded = open.before.spent.saturating_sub(open.row.spent);
                dates.remove(refunded, open.charged_ms, now_ms);
                dates.add(open.row.spent.saturating_sub(open.before.spent), now_ms);
            }
            counter.used = open.stored;
            counter.generation = open.generation;
            counter.put(open.row);
        };
        match open.place {
            Some(place) if open.is_changed => self.counters.edit(place, write),
            None if open.is_changed || open.stored == USED_UP => {
                let until_ms = open.until_ms;
                if until_ms <= self.now_ms {
                    return Err(Refusal::Overflow);
                }
                let limit = self.limits.get(open.identity);
                let dates = limit.and_then(|limit| Dates::of(limit.window, open.window));
                self.reserve_room(group, open.end_ms, until_ms)?;
                let mut counter =
                    Counter::new(open.identity, open.window, open.stored).with_dates(dates);
                if open.is_changed {
                    write(&mut counter);
                }
                if !self
                    .counters
                    .insert(stored_key(open.key, &counter), until_ms, counter)
                {
                    // What is not recorded must not be granted.
                    return Err(Refusal::Overflow);
                }
                self.counted.insert((until_ms, open.identity));
            }
            _ => {}
        }
        Ok(())
    }

    /// Merges a session's absolute total into its row. Repeating it changes nothing.
    fn merge(&self, row: HolderTotals, returned_total: u128) -> Merged {
        if planted!(self, DeltasInsteadOfTotals) {
            let credit = u64::try_from(returned_total)
                .unwrap_or(u64::MAX)
                .min(row.out);
            return Merged::credited(row, credit);
        }
        if returned_total > row.granted() && !planted!(self, ForgedReturnAccepted) {
            return Merged::Forged;
        }
        // The credit is at most `out`, which is a u64.
        let credit = returned_total.saturating_sub(row.returned.0);
        Merged::credited(row, u64::try_from(credit).unwrap_or(u64::MAX))
    }

    /// Refuses all further commands of a session whose totals cannot be true. What it holds is
    /// lost.
    fn quarantine(&mut self, session: NodeSession) {
        self.end(session, SessionState::Quarantined, true);
    }

    /// Checks that there is room for one more counter, and counts it in its group. Its window ends
    /// at `end_ms`, and it is kept until `until_ms`.
    fn reserve_room(
        &mut self,
        group: Option<Group>,
        end_ms: u64,
        until_ms: u64,
    ) -> Result<(), Refusal> {
        if self.counters.len() >= self.bounds.counters_max {
            return Err(Refusal::CountersFull);
        }
        self.sweep(SWEPT_PER_COUNTER);
        let Some(Group { key, mut keys_max }) = group else {
            return Ok(());
        };
        let is_of_calls = self.rules >= FLEET_RULES && keys_max & Group::OF_CALLS != 0;
        if is_of_calls {
            keys_max &= !Group::OF_CALLS;
            let counts = self
                .groups
                .ends()
                .map(|end_ms| self.keys_in(ALL_CALLS, end_ms));
            if counts.map(u64::from).sum::<u64>() >= self.bounds.counters_max as u64 / 4 {
                return Err(Refusal::CountersFull);
            }
        }
        if self.keys_in(key, end_ms) >= keys_max {
            return Err(Refusal::KeysFull { end_ms });
        }
        self.count_key(key, end_ms);
        if is_of_calls {
            self.count_key(ALL_CALLS, until_ms);
        }
        Ok(())
    }

    fn keys_in(&self, group: CounterKey, end_ms: u64) -> u32 {
        let place = self.groups.find(of_window(group, end_ms));
        place.map_or(0, |place| self.groups.at(place).0.count)
    }

    fn count_key(&mut self, group: CounterKey, end_ms: u64) {
        let key = of_window(group, end_ms);
        if let Some(place) = self.groups.find(key) {
            self.groups
                .edit(place, |keys| keys.count = keys.count.saturating_add(1));
        } else {
            self.groups.insert(key, end_ms, Keys { count: 1 });
        }
    }
}

/// The group in which the counters of distinct calls count besides their own.
const ALL_CALLS: CounterKey = CounterKey(u128::MAX);

/// Each window has its own entry, so that keys of the last window do not count in this one.
fn of_window(group: CounterKey, end_ms: u64) -> CounterKey {
    CounterKey(group.0 ^ u128::from(end_ms))
}

impl Merged {
    fn credited(row: HolderTotals, credit: u64) -> Self {
        let (out, returned) = (row.out.saturating_sub(credit), row.returned.0);
        let row = HolderTotals {
            out,
            // A refund may have reduced it.
            spent: row.spent.min(out),
            returned: Wide(returned.saturating_add(credit.into())),
            ..row
        };
        Self::Row(row, credit)
    }
}

fn units(total: u128) -> u64 {
    u64::try_from(total).unwrap_or(u64::MAX)
}

/// The units to show as used: `max` if the whole window counts as used up.
pub(super) fn used_shown(used: u64, max: u64) -> u64 {
    if used > USED_UP / 2 { max } else { used }
}
