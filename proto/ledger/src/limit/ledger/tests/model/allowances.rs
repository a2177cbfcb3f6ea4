//! The reference for allowances. Unlike the ledger, it writes each allowance into a counter as soon
//! as it makes one, and visits every counter when an allowance is released.

use super::*;

#[derive(Clone, Copy)]
pub(super) struct Allowance {
    session: NodeSession,
    units: u64,
    is_released: bool,
}

impl Model {
    fn allowances_of(&self, window: LimitWindow) -> impl Iterator<Item = (NodeId, Allowance)> {
        let all = self.allowances.iter();
        let own = all.filter(move |((of, _), _)| *of == window);
        own.map(|((_, node), allowance)| (*node, *allowance))
    }

    /// A counter in its present window, of which the ledger has heard nothing.
    pub(super) fn unseen(&self, identity: Identity, is_used_up: bool) -> Counter {
        let window = self.now_ms / length_ms(identity);
        let mut counter = Counter {
            identity,
            window,
            end_ms: (window + 1) * length_ms(identity),
            generation: 0,
            used: if is_used_up {
                Used::Up(0)
            } else {
                Used::Summed
            },
            granted: BTreeMap::new(),
            returned: BTreeMap::new(),
            credited: BTreeMap::new(),
            spent: BTreeMap::new(),
            unheard: BTreeSet::new(),
        };
        let allowances = self.allowances_of(LimitWindow { identity, window });
        for (node, allowance) in allowances.filter(|(_, allowance)| allowance.units > 0) {
            counter.unheard.insert(node);
            counter
                .granted
                .insert(allowance.session, allowance.units.into());
            if allowance.is_released {
                counter.give_back(allowance.session, allowance.units.into());
            }
        }
        counter
    }

    /// Half of the window after those of which nothing is known.
    pub(super) fn forgotten(&self, counter: &Counter) -> u128 {
        let follows = self.is_unknown(counter.identity, counter.window - 1)
            && !self.is_unknown(counter.identity, counter.window);
        let max = self
            .limits
            .get(&counter.identity)
            .map(|limit| limit.in_force);
        let max = max.filter(|max| follows && *max != u64::MAX);
        max.map_or(0, |max| u128::from(max / 2))
    }

    pub(super) fn allow(&mut self, session: NodeSession, wanted: LimitWindow) -> Answer {
        match self.stranger(session) {
            Some(refusal) => Answer::Refused(refusal),
            None => Answer::Allowed(self.allow_units(session, wanted).unwrap_or(0)),
        }
    }

    fn allow_units(&mut self, session: NodeSession, wanted: LimitWindow) -> Option<u64> {
        let now_ms = self.now_ms;
        (self.allowances).retain(|(of, _), _| now_ms < (of.window + 1) * length_ms(of.identity));
        let LimitWindow { identity, window } = wanted;
        let in_force = self.limits.get(&identity)?.in_force;
        let node = self.sessions[&session].node;
        match self.allowances.get(&(wanted, node)) {
            Some(own) if own.session == session => {
                return (!own.is_released).then_some(own.units);
            }
            Some(former) if !former.is_released => return None,
            _ => {}
        }
        let max = in_force.min(*self.sessions[&session].words.get(&identity)?);
        let start_ms = window * length_ms(identity);
        let mut counters = self.counters.values();
        let is_untouched = counters.all(|own| own.identity != identity || own.window != window);
        let begun = now_ms / length_ms(identity);
        if !(window == begun + 1 || window == begun && is_untouched)
            || start_ms > now_ms + ALLOWANCE_LEAD_MS_MAX
            || self.is_unknown(identity, window - 1)
            || self.allowances.len() >= BOUNDS.counters_max
        {
            return None;
        }
        let present = LimitWindow {
            identity,
            window: window - 1,
        };
        let asked = self
            .allowances_of(present)
            .chain(self.allowances_of(wanted));
        let mut nodes: BTreeSet<NodeId> = asked.map(|(node, _)| node).chain([node]).collect();
        if self.allowances_of(present).count() == 0 {
            let defining = (self.sessions.values()).filter(|s| s.words.contains_key(&identity));
            nodes.extend(defining.map(|defining| defining.node));
        }
        nodes.retain(|node| self.session_of(*node).is_some());
        let held = self
            .allowances_of(wanted)
            .filter(|(_, one)| !one.is_released);
        let granted: u64 = held.map(|(_, one)| one.units).sum();
        let share = (max / (2 * nodes.len() as u64)).min(max / 4);
        let units = share.min((in_force / 2).saturating_sub(granted));
        let largest = self.largest.entry((identity, window)).or_default();
        *largest = in_force.max(*largest);
        let allowance = Allowance {
            session,
            units,
            is_released: false,
        };
        self.allowances.insert((wanted, node), allowance);
        Some(units)
    }

    /// Releases one allowance of a session, or all of them.
    pub(super) fn release(&mut self, session: NodeSession, which: Option<LimitWindow>) -> Answer {
        if let Some(refusal) = self.stranger(session) {
            return Answer::Refused(refusal);
        }
        for ((window, node), allowance) in &mut self.allowances {
            let limit = self.limits.get_mut(&window.identity);
            let is_meant = which.is_none_or(|which| which == *window && limit.is_some());
            let is_over = self.now_ms >= (window.window + 1) * length_ms(window.identity);
            if allowance.session != session || allowance.is_released || !is_meant || is_over {
                continue;
            }
            allowance.is_released = true;
            limit.into_iter().for_each(|limit| limit.generation += 1);
            for counter in self.counters.values_mut() {
                let is_of = counter.identity == window.identity && counter.window == window.window;
                if is_of && counter.unheard.contains(node) {
                    counter.give_back(session, allowance.units.into());
                }
            }
        }
        Answer::Done
    }

    pub(super) fn lease_batch(&mut self, session: NodeSession, batch: &LeaseBatch) -> Answer {
        if let Some(refusal) = self.stranger(session) {
            return Answer::Refused(refusal);
        }
        let answer = match batch.orders.first() {
            Some(order) => {
                let outcome = self.lease(session, &order.request, Some(order.spent_total));
                Answer::Ordered(outcome.unwrap_or_else(|refusal| LeaseOutcome {
                    verdict: Err(refusal),
                    breakdown: None,
                }))
            }
            None => Answer::Recorded(self.record(session, &batch.balances[0]).is_some()),
        };
        self.stranger(session).map_or(answer, Answer::Refused)
    }

    fn record(&mut self, session: NodeSession, balance: &Balance) -> Option<()> {
        let known = self.live(balance.key).cloned();
        let is_new = known.is_none();
        let unseen =
            (self.limits.get(&balance.identity)).map(|_| self.unseen(balance.identity, false));
        let mut counter = known.or(unseen)?;
        if counter.identity != balance.identity || balance.window > counter.window {
            return None;
        }
        let granted = Counter::of(&counter.granted, session);
        if balance.window < counter.window || (is_new && granted == 0) {
            return Some(());
        }
        if balance.returned_total > granted {
            self.end(session, Ended::Quarantined);
            return None;
        }
        if is_new && self.live_count() >= BOUNDS.counters_max {
            return None;
        }
        counter.unheard.remove(&self.sessions[&session].node);
        let before = Counter::of(&counter.returned, session);
        if balance.returned_total > before {
            counter.give_back(session, balance.returned_total);
            counter.spent.remove(&session);
            counter.take_off(balance.returned_total - before);
            counter.generation += 1;
        }
        if balance.returned_total >= before {
            counter.note_spent(session, balance.spent_total.into());
        }
        self.counters.insert(balance.key, counter);
        Some(())
    }
}
