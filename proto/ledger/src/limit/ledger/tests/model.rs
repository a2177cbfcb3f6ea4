//! The reference for the ledger: slow and simple, with plain maps. It keeps every grant and return of every session and
//! computes every sum anew.

mod allowances;

use super::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ended {
    /// It said goodbye: what it did not return it spent.
    Well,
    Badly,
    Quarantined,
}

#[derive(Clone)]
struct Session_ {
    node: NodeId,
    secret: u64,
    ended: Option<Ended>,
    /// Of the node: newer ones have replaced it.
    newest: bool,
    revision: u64,
    whole: bool,
    /// What it defines, and what it has named of a view that is not whole.
    words: BTreeMap<Identity, u64>,
    named: BTreeSet<Identity>,
}

#[derive(Clone)]
struct Limit {
    in_force: u64,
    generation: u64,
    retired_ms: Option<u64>,
    /// Its windows no longer count as used up.
    opened: bool,
}

#[derive(Clone)]
enum Used {
    /// The sum of what is granted and not returned.
    Summed,
    Counted(u128),
    /// All of it, until an operator opens the window. Then the units that are known count.
    Up(u128),
}

#[derive(Clone)]
struct Counter {
    identity: Identity,
    window: u64,
    end_ms: u64,
    generation: u64,
    used: Used,
    granted: BTreeMap<NodeSession, u128>,
    returned: BTreeMap<NodeSession, u128>,
    credited: BTreeMap<NodeSession, u128>,
    /// What each session reported as spent.
    spent: BTreeMap<NodeSession, u128>,
    /// Nodes with an allowance that have told the ledger nothing about this counter.
    unheard: BTreeSet<NodeId>,
}

impl Counter {
    fn of(map: &BTreeMap<NodeSession, u128>, session: NodeSession) -> u128 {
        map.get(&session).copied().unwrap_or(0)
    }
    fn out(&self, session: NodeSession) -> u128 {
        Self::of(&self.granted, session)
            - Self::of(&self.returned, session)
            - Self::of(&self.credited, session)
    }
    fn unspent(&self, session: NodeSession) -> u128 {
        self.out(session) - Self::of(&self.spent, session)
    }
    /// What is returned was not spent.
    fn give_back(&mut self, session: NodeSession, returned: u128) {
        self.returned.insert(session, returned);
        let out = self.out(session);
        let spent = self.spent.entry(session).or_default();
        *spent = out.min(*spent);
    }
    fn note_spent(&mut self, session: NodeSession, claimed: u128) {
        let claimed = self.out(session).min(claimed);
        let spent = self.spent.entry(session).or_default();
        *spent = claimed.max(*spent);
    }
    /// What is left of it after a recovery. Allowances that it has not heard of are not known.
    fn used_up(&self, sessions: &BTreeMap<NodeSession, Session_>) -> Self {
        let is_unheard = |session: &NodeSession| self.unheard.contains(&sessions[session].node);
        let out = |unheard: bool| {
            let chosen = self
                .granted
                .keys()
                .filter(|session| is_unheard(session) == unheard);
            chosen.map(|session| self.out(*session)).sum::<u128>()
        };
        let known = match self.used {
            Used::Summed => out(false),
            Used::Counted(used) => used - out(true),
            Used::Up(known) => known,
        };
        Self {
            used: Used::Up(known),
            generation: 0,
            granted: BTreeMap::new(),
            returned: BTreeMap::new(),
            credited: BTreeMap::new(),
            spent: BTreeMap::new(),
            unheard: BTreeSet::new(),
            ..*self
        }
    }
    fn take_off(&mut self, units: u128) {
        if let Used::Counted(used) = &mut self.used {
            *used = used.saturating_sub(units);
        }
    }
}

pub(super) struct Model {
    pub(super) now_ms: u64,
    used_up_ms: Option<u64>,
    nodes: BTreeMap<NodeId, (u64, NodeSession)>,
    sessions: BTreeMap<NodeSession, Session_>,
    last: u64,
    limits: BTreeMap<Identity, Limit>,
    counters: BTreeMap<CounterKey, Counter>,
    groups: BTreeMap<(CounterKey, u64), BTreeSet<CounterKey>>,
    /// The largest `max` in force in a window, and counters of which operators have forgiven something.
    largest: BTreeMap<(Identity, u64), u64>,
    forgiven: BTreeSet<(CounterKey, u64)>,
    /// Units that credits gave back.
    excess: BTreeMap<(CounterKey, u64), u128>,
    /// Which windows were opened: of one limit or of all, and until when they had begun.
    opened: Vec<(Option<Identity>, u64)>,
    allowances: BTreeMap<(LimitWindow, NodeId), allowances::Allowance>,
}

impl Model {
    pub(super) fn new() -> Self {
        Self {
            now_ms: 0,
            used_up_ms: None,
            nodes: BTreeMap::new(),
            sessions: BTreeMap::new(),
            last: 0,
            limits: BTreeMap::new(),
            counters: BTreeMap::new(),
            groups: BTreeMap::new(),
            largest: BTreeMap::new(),
            forgiven: BTreeSet::new(),
            excess: BTreeMap::new(),
            opened: Vec::new(),
            allowances: BTreeMap::new(),
        }
    }

    /// Whether it is not known what was charged in a window, and no operator opened it.
    fn is_unknown(&self, identity: Identity, window: u64) -> bool {
        let opened = self.limits.get(&identity).is_some_and(|l| l.opened);
        let length = length_ms(identity);
        let until_ms = self.used_up_ms.filter(|_| !opened);
        until_ms.is_some_and(|until| window <= until / length)
    }

    fn used(&self, counter: &Counter, max: u64) -> u128 {
        let known = match counter.used {
            Used::Summed => {
                let sessions = counter.granted.keys();
                sessions.map(|session| counter.out(*session)).sum()
            }
            Used::Counted(used) => used,
            Used::Up(_) if self.is_unknown(counter.identity, counter.window) => max.into(),
            Used::Up(known) => known,
        };
        known + self.forgotten(counter)
    }

    pub(super) fn apply(&mut self, command: &Command) -> Answer {
        match command {
            Command::OpenSession {
                node,
                nonce,
                secret_check,
                ..
            } => self.open_session(*node, *nonce, *secret_check),
            Command::Define {
                session,
                revision,
                definitions,
                last,
            } => self.define(*session, *revision, definitions, *last),
            Command::Lease { session, request } => match self.lease(*session, request, None) {
                Ok(outcome) => outcome.verdict.map_or_else(Answer::Refused, Answer::Lease),
                Err(refusal) => Answer::Refused(refusal),
            },
            Command::LeaseBatch { session, batch } => self.lease_batch(*session, batch),
            Command::Allow { session, windows } => self.allow(*session, windows[0]),
            Command::Release { session, windows } => self.release(*session, Some(windows[0])),
            Command::Return {
                session,
                lease_return: back,
            } => self.give_back(*session, back),
            Command::CloseSession { session } => match self.stranger(*session) {
                Some(refusal) => Answer::Refused(refusal),
                None => {
                    self.release(*session, None);
                    self.end(*session, Ended::Well)
                }
            },
            Command::ExpireSession { session } => {
                if self.stranger(*session).is_none() {
                    self.end(*session, Ended::Badly);
                }
                Answer::Done
            }
            Command::Member(Member::Remove { node }) => {
                if let Some((_, session)) = self.nodes.remove(node)
                    && self.stranger(session).is_none()
                {
                    self.end(session, Ended::Badly);
                }
                Answer::Done
            }
            Command::Credit { key } => self.credit(*key),
            Command::Reset { key } => self.reset(*key),
            Command::ReportSpent { session, reports } => self.report(*session, reports),
            Command::OpenWindows { limits } => self.open(limits.as_deref()),
            Command::SetClock { now_ms } if *now_ms < self.now_ms => {
                let former_ms = std::mem::replace(&mut self.now_ms, *now_ms);
                self.use_up(former_ms);
                let (limits, now_ms) = (&self.limits, self.now_ms);
                self.counters.retain(|_, counter| {
                    let has_begun = counter.window <= now_ms / length_ms(counter.identity);
                    has_begun && limits.contains_key(&counter.identity)
                });
                let kept = self.counters.values();
                let ends: BTreeSet<u64> = kept.map(|counter| counter.end_ms).collect();
                self.groups.retain(|(_, end_ms), _| ends.contains(end_ms));
                Answer::Done
            }
            Command::SetClock { now_ms } => {
                self.now_ms = *now_ms;
                Answer::Done
            }
            other => panic!("not the ledger's: {other:?}"),
        }
    }

    pub(super) fn recover(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        self.use_up(self.now_ms);
        self.last += SESSIONS_SKIPPED;
    }

    fn use_up(&mut self, until_ms: u64) {
        self.used_up_ms = self.used_up_ms.max(Some(until_ms));
        let all: Vec<NodeSession> = self.sessions.keys().copied().collect();
        for session in all {
            let found = self.sessions.get_mut(&session).unwrap();
            found.ended = Some(Ended::Well);
            found.words.clear();
        }
        let is_unlimited = |identity| {
            self.limits
                .get(identity)
                .is_some_and(|limit| limit.in_force == u64::MAX)
        };
        let live = self
            .counters
            .iter()
            .filter(|(_, counter)| counter.end_ms > until_ms);
        let kept = live.filter(|(_, counter)| !is_unlimited(&counter.identity));
        self.counters = kept
            .map(|(key, counter)| (*key, counter.used_up(&self.sessions)))
            .collect();
        self.groups.retain(|(_, end_ms), _| *end_ms > until_ms);
        self.allowances.clear();
        for limit in self.limits.values_mut() {
            limit.retired_ms = Some(limit.retired_ms.unwrap_or(self.now_ms).min(self.now_ms));
            limit.opened = false;
        }
    }

    /// Why a session is not repeated.
    fn stranger(&self, session: NodeSession) -> Option<Refusal> {
        match self.sessions.get(&session) {
            Some(known) if known.ended.is_none() => None,
            Some(known) if known.ended == Some(Ended::Quarantined) && known.newest => {
                let of_node = self.nodes.get(&known.node).map(|(_, session)| *session);
                if of_node == Some(session) {
                    Some(Refusal::Quarantined)
                } else {
                    Some(Refusal::UnknownSession)
                }
            }
            _ => Some(Refusal::UnknownSession),
        }
    }

    fn open_session(&mut self, node: NodeId, nonce: u64, secret: u64) -> Answer {
        let others = self.sessions.values().filter(|other| other.node != node);
        if others
            .filter(|other| other.ended.is_none())
            .any(|other| other.secret != secret)
        {
            return Answer::Refused(Refusal::Secret);
        }
        if let Some((known, session)) = self.nodes.get(&node).copied() {
            if known == nonce {
                return match self.stranger(session) {
                    None => Answer::Session(session),
                    Some(refusal) => Answer::Refused(refusal),
                };
            }
            if known > nonce {
                return Answer::Refused(Refusal::UnknownSession);
            }
            if self.stranger(session).is_none() {
                self.end(session, Ended::Badly);
            }
            self.sessions.get_mut(&session).unwrap().newest = false;
        } else if self.nodes.len() >= BOUNDS.nodes_max {
            return Answer::Refused(Refusal::NodesFull);
        }
        self.last += 1;
        let session = NodeSession(self.last);
        self.nodes.insert(node, (nonce, session));
        let fresh = Session_ {
            node,
            secret,
            ended: None,
            newest: true,
            revision: 0,
            whole: false,
            words: BTreeMap::new(),
            named: BTreeSet::new(),
        };
        self.sessions.insert(session, fresh);
        Answer::Session(session)
    }

    fn end(&mut self, session: NodeSession, how: Ended) -> Answer {
        let known = self.sessions.get_mut(&session).unwrap();
        known.ended = Some(how);
        known.words.clear();
        self.agree();
        Answer::Done
    }

    /// The smallest word of live sessions of voters rules; that of lease clients only without one.
    fn agree(&mut self) {
        for (identity, limit) in &mut self.limits {
            let words = |clients: bool| {
                let sessions = self.sessions.values();
                let sessions = sessions.filter(move |s| is_client(s.node) == clients);
                sessions.filter_map(|s| s.words.get(identity)).min()
            };
            match words(false).or(words(true)) {
                Some(max) => {
                    if *max > limit.in_force {
                        limit.generation += 1;
                    }
                    limit.in_force = *max;
                    limit.retired_ms = None;
                }
                None => limit.retired_ms = limit.retired_ms.or(Some(self.now_ms)),
            }
        }
    }

    fn forget_retired(&mut self) {
        let now_ms = self.now_ms;
        self.limits
            .retain(|_, limit| limit.retired_ms.is_none_or(|at| at + RETIRED_MS > now_ms));
    }

    fn define(
        &mut self,
        session: NodeSession,
        revision: u64,
        definitions: &[Definition],
        last: bool,
    ) -> Answer {
        if let Some(refusal) = self.stranger(session) {
            return Answer::Refused(refusal);
        }
        let known = &self.sessions[&session];
        if revision < known.revision {
            return Answer::Done;
        }
        if self.limits.len() + definitions.len() > BOUNDS.limits_max {
            self.forget_retired();
        }
        let all = self.limits.keys().copied();
        let all: BTreeSet<Identity> = all.chain(definitions.iter().map(|d| d.identity)).collect();
        if all.len() > BOUNDS.limits_max {
            return Answer::Refused(Refusal::LimitsFull);
        }
        let known = self.sessions.get_mut(&session).unwrap();
        if revision > known.revision {
            (known.revision, known.whole) = (revision, false);
            known.named.clear();
        }
        for definition in definitions {
            let known = self.sessions.get_mut(&session).unwrap();
            known.words.insert(definition.identity, definition.max);
            known.named.insert(definition.identity);
            self.limits.entry(definition.identity).or_insert(Limit {
                in_force: 0,
                generation: 0,
                retired_ms: None,
                opened: false,
            });
            self.agree();
        }
        let known = self.sessions.get_mut(&session).unwrap();
        if last && !known.whole {
            known.whole = true;
            let named = std::mem::take(&mut known.named);
            known.words.retain(|identity, _| named.contains(identity));
            self.agree();
            self.forget_retired();
        }
        Answer::Done
    }

    fn live(&self, key: CounterKey) -> Option<&Counter> {
        self.counters
            .get(&key)
            .filter(|counter| counter.end_ms > self.now_ms)
    }

    fn live_count(&self) -> usize {
        let counters = self.counters.values();
        counters
            .filter(|counter| counter.end_ms > self.now_ms)
            .count()
    }

    /// Only the order of a batch says what is spent.
    fn lease(
        &mut self,
        session: NodeSession,
        request: &LeaseRequest,
        spent_total: Option<u64>,
    ) -> Result<LeaseOutcome, Refusal> {
        if let Some(refusal) = self.stranger(session) {
            return Err(refusal);
        }
        let Some(limit) = self.limits.get(&request.identity).cloned() else {
            return Err(Refusal::Undefined);
        };
        let length = length_ms(request.identity);
        let window = self.now_ms / length;
        let end_ms = (window + 1) * length;
        let own = self.sessions[&session].words.get(&request.identity);
        let max = own.map_or(limit.in_force, |own| limit.in_force.min(*own));
        let highest = self.largest.entry((request.identity, window)).or_default();
        *highest = max.max(*highest);
        let is_used_up = limit.in_force != u64::MAX && self.is_unknown(request.identity, window);
        let known = self.live(request.key).cloned();
        let is_new = known.is_none();
        let mut counter = known.unwrap_or_else(|| self.unseen(request.identity, is_used_up));
        if counter.identity != request.identity {
            return Err(Refusal::Conflict);
        }
        let mine = self.sessions[&session].node;
        let has_allowance = counter.unheard.remove(&mine);
        let (seen, returned) = if request.window_hint == window {
            (request.seen_granted, request.returned_total)
        } else {
            (0, 0)
        };
        let granted = Counter::of(&counter.granted, session);
        if returned > granted {
            self.end(session, Ended::Quarantined);
            return Err(Refusal::Quarantined);
        }
        let is_newest = returned >= Counter::of(&counter.returned, session);
        let credit = returned.saturating_sub(Counter::of(&counter.returned, session));
        if credit > 0 {
            counter.give_back(session, returned);
            if spent_total.is_some() {
                counter.spent.remove(&session);
            }
            counter.take_off(credit);
            counter.generation += 1;
        }
        let unseen = granted.saturating_sub(seen) as u64;
        let mut want = request.want.saturating_sub(unseen);
        let mut min = request.min.saturating_sub(unseen);
        let needed = seen.saturating_sub(returned) + u128::from(request.min);
        if let Some(spent) = spent_total {
            // It has at most an allowance's worth ahead, or half of what it has lately spent.
            let words = self.sessions.values().map(|session| &session.words);
            let nodes = words.filter(|words| words.contains_key(&request.identity));
            let is_recent = [window - 1, window].contains(&request.window_hint);
            let recent = u128::from(if is_recent { spent } else { 0 });
            let by_use = recent.min((recent + u128::from(request.min)).div_ceil(2));
            let likely = by_use.max(u128::from(max / 2) / nodes.count().max(1) as u128);
            let counts = is_newest && request.window_hint == window;
            let spent = if counts { spent.into() } else { 0 };
            counter.note_spent(session, spent);
            // With what its node has lost, the session has at most a quarter beyond its needs.
            let lost = self.lost(&counter).into_iter();
            let lost = lost.filter(|(of, _)| self.sessions[of].node == mine);
            let lost: u128 = lost.map(|(_, units)| units).sum();
            let used = if request.waiting { needed } else { spent };
            let ahead = (counter.out(session) + u128::from(min)).saturating_sub(used);
            let room = u128::from(max / 4).saturating_sub(lost).min(likely);
            let room = room.saturating_sub(ahead);
            want = want.min(min + room as u64);
            if request.window_hint > window {
                (want, min) = (0, 0);
            }
        }
        let used = self.used(&counter, max);
        let available = u128::from(max).saturating_sub(used) as u64;
        let others = counter.granted.keys().filter(|other| {
            let found = &self.sessions[other];
            found.node != mine && found.ended.is_none() && counter.out(**other) > 0
        });
        let held: u128 = others.clone().map(|other| counter.unspent(*other)).sum();
        let users = others.filter(|other| !counter.unheard.contains(&self.sessions[other].node));
        let with_users: u128 = users.clone().map(|user| counter.unspent(*user)).sum();
        let own = counter.unspent(session);
        let part = (u128::from(available) + with_users + own).div_ceil(users.count() as u128 + 1);
        let part = part.saturating_sub(own) as u64;
        let grant = if available < min {
            0
        } else {
            available.min(min.max(want.min(part)))
        };
        let is_stored = !is_new || grant > 0 || is_used_up || has_allowance;
        if is_new && is_stored {
            if self.live_count() >= BOUNDS.counters_max {
                return Err(Refusal::CountersFull);
            }
            if let Some(group) = request.group {
                let keys = self.groups.entry((group.key, end_ms)).or_default();
                if keys.len() >= group.keys_max as usize {
                    return Err(Refusal::KeysFull { end_ms });
                }
                keys.insert(request.key);
            }
        }
        if grant > 0 {
            *counter.granted.entry(session).or_default() += u128::from(grant);
            match &mut counter.used {
                Used::Counted(used) => *used += u128::from(grant),
                Used::Up(known) => counter.used = Used::Counted(*known + u128::from(grant)),
                Used::Summed => {}
            }
        }
        let is_exact = request.waiting && grant > 0 && counter.out(session) == needed;
        if is_exact && is_newest && spent_total.is_some() {
            counter.note_spent(session, needed);
        }
        let used = self.used(&counter, max);
        let left = |used: u128| u128::from(max).saturating_sub(used) as u64;
        let is_up =
            matches!(counter.used, Used::Up(_)) && self.is_unknown(request.identity, window);
        let lost = self.lost(&counter).values().sum::<u128>() + self.forgotten(&counter);
        let breakdown = Breakdown {
            max,
            silent: 0,
            spent_total: Counter::of(&counter.spent, session) as u64,
            held: left(used.saturating_sub(held)) - left(used),
            lost: if is_up { max } else { max.min(lost as u64) },
        };
        let status = LeaseStatus {
            window,
            end_ms,
            granted_total: Counter::of(&counter.granted, session),
            returned_total: Counter::of(&counter.returned, session),
            used: self.used(&counter, max),
            remaining: available - grant,
            ttl_ms: (end_ms - self.now_ms).min(BOUNDS.hold_ms),
            generation: counter.generation + limit.generation,
        };
        if is_stored {
            self.counters.insert(request.key, counter);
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

    fn give_back(&mut self, session: NodeSession, back: &LeaseReturn) -> Answer {
        if let Some(refusal) = self.stranger(session) {
            return Answer::Refused(refusal);
        }
        let now_ms = self.now_ms;
        let Some(counter) = self.counters.get_mut(&back.key) else {
            return Answer::Done;
        };
        if counter.end_ms <= now_ms || counter.window != back.window {
            return Answer::Done;
        }
        if back.returned_total > Counter::of(&counter.granted, session) {
            self.end(session, Ended::Quarantined);
            return Answer::Refused(Refusal::Quarantined);
        }
        let before = Counter::of(&counter.returned, session);
        if back.returned_total > before {
            counter.unheard.remove(&self.sessions[&session].node);
            counter.give_back(session, back.returned_total);
            counter.take_off(back.returned_total - before);
            counter.generation += 1;
        }
        Answer::Done
    }

    fn report(&mut self, session: NodeSession, reports: &[SpentReport]) -> Answer {
        if let Some(refusal) = self.stranger(session) {
            return Answer::Refused(refusal);
        }
        for report in reports {
            let now_ms = self.now_ms;
            let counter = self.counters.get_mut(&report.key);
            let counter = counter.filter(|c| c.end_ms > now_ms && c.window == report.window);
            let node = self.sessions[&session].node;
            if let Some(counter) = counter.filter(|c| !c.unheard.contains(&node)) {
                counter.note_spent(session, report.spent_total.into());
            }
        }
        Answer::Done
    }

    fn open(&mut self, limits: Option<&[Identity]>) -> Answer {
        let known = |identity: &Identity| self.limits.contains_key(identity);
        if limits.is_some_and(|limits| !limits.iter().all(known)) {
            return Answer::Refused(Refusal::Undefined);
        }
        if let Some(until_ms) = self.used_up_ms {
            let which = limits.map_or(vec![None], |l| l.iter().copied().map(Some).collect());
            let opened = which.into_iter().map(|identity| (identity, until_ms));
            self.opened.extend(opened);
        }
        for (identity, limit) in &mut self.limits {
            if limits.is_none_or(|limits| limits.contains(identity)) {
                limit.opened = limits.is_some();
                limit.generation += 1;
            }
        }
        if limits.is_none() {
            self.used_up_ms = None;
        }
        Answer::Done
    }

    /// What ended sessions held, without a report that it was spent, and will never return.
    fn lost(&self, counter: &Counter) -> BTreeMap<NodeSession, u128> {
        let badly = |session: &&NodeSession| {
            let ended = self.sessions[session].ended;
            matches!(ended, Some(Ended::Badly | Ended::Quarantined))
        };
        let sessions = counter.granted.keys().filter(badly);
        sessions
            .map(|session| (*session, counter.unspent(*session)))
            .collect()
    }

    fn credit(&mut self, key: CounterKey) -> Answer {
        let Some(mut counter) = self.live(key).cloned() else {
            return Answer::Refused(Refusal::UnknownCounter);
        };
        counter.unheard.clear();
        let mut units = 0;
        for (session, lost) in self.lost(&counter) {
            *counter.credited.entry(session).or_default() += lost;
            units += lost;
        }
        if units > 0 {
            counter.take_off(units);
            counter.generation += 1;
            *self.excess.entry((key, counter.window)).or_default() += units;
        }
        self.counters.insert(key, counter);
        Answer::Credited(units)
    }

    fn reset(&mut self, key: CounterKey) -> Answer {
        let Some(mut counter) = self.live(key).cloned() else {
            return Answer::Refused(Refusal::UnknownCounter);
        };
        counter.unheard.clear();
        let live = (counter.granted.keys()).filter(|one| self.sessions[one].ended.is_none());
        counter.used = Used::Counted(live.map(|one| counter.unspent(*one)).sum());
        counter.generation += 1;
        for (session, lost) in self.lost(&counter) {
            *counter.credited.entry(session).or_default() += lost;
        }
        self.forgiven.insert((key, counter.window));
        self.counters.insert(key, counter);
        Answer::Done
    }

    /// Units that may be charged to a counter in a window; `None` where an operator has forgiven some.
    pub(super) fn bound(&self, key: CounterKey, identity: Identity, window: u64) -> Option<u128> {
        let length = length_ms(identity);
        let is_opened = |(of, until_ms): &(Option<Identity>, u64)| {
            of.is_none_or(|of| of == identity) && window <= until_ms / length + 1
        };
        if self.forgiven.contains(&(key, window)) || self.opened.iter().any(is_opened) {
            return None;
        }
        let largest = self.largest.get(&(identity, window)).copied();
        let excess = self.excess.get(&(key, window)).copied();
        Some(u128::from(largest.unwrap_or(0)) + excess.unwrap_or(0))
    }

    /// Used and lost, as operators are shown it.
    pub(super) fn shown(&self, key: CounterKey) -> Option<(u128, u128)> {
        let counter = self.live(key)?;
        let max = self.limits.get(&counter.identity).map_or(0, |l| l.in_force);
        let lost = self.lost(counter).values().sum::<u128>() + self.forgotten(counter);
        Some((self.used(counter, max), lost))
    }

    /// Live counters, defined limits.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.live_count(), self.limits.len())
    }

    pub(super) fn session_of(&self, node: NodeId) -> Option<NodeSession> {
        let session = self.nodes.get(&node)?.1;
        self.stranger(session).is_none().then_some(session)
    }
}
