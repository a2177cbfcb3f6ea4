//! Independent accounting of quota for the invariants: what the log granted, what calls took on the nodes, and what was
//! permitted.
//!
//! Nothing here reads usage from the ledger, because that is what is being checked.

pub mod allowances;
pub mod spans;

use super::{
    check::Broken,
    plan::{Disturbance, Plan},
    scenes::{Scene, Scenes},
};
use proto_ledger::{
    command::{Command, Member, NodeId, Reply, Role},
    limit::{
        CounterKey, Identity, Window,
        lease::{LeaseRequest, LeaseReturn},
        ledger::{LeaseStatus, Ledger, LimitWindow, NodeSession, Refusal, SpentReport},
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// More than fits into the packed word of a bucket.
const WIDE: u64 = 1 << 40;

/// Units taken from a bucket.
#[derive(Clone, Copy, Debug)]
pub struct Taken {
    /// Index of the key in the plan.
    pub index: usize,
    pub session: NodeSession,
    pub window: u64,
    pub amount: u64,
}

/// One session's share of a counter's window.
#[derive(Clone, Copy, Debug, Default)]
struct Line {
    granted: u128,
    returned: u128,
    /// Units taken for calls, minus those put back.
    taken: u128,
    /// The part of `granted` and not `returned` that was reported as spent.
    reported: u128,
    /// Units that an operator credited after the session had died.
    credited: u128,
    /// The session has an allowance, and has told the ledger nothing about this counter.
    is_implied: bool,
    /// The ledger has confirmed a message about the line, so it must know the counter.
    is_confirmed: bool,
    /// The session had ended when an operator opened the window, which then starts at zero.
    precedes_opening: bool,
}

impl Line {
    fn out(&self) -> u128 {
        let out = self.granted.saturating_sub(self.returned);
        out.saturating_sub(self.credited)
    }
}

#[derive(Clone, Debug, Default)]
struct Book {
    /// The largest active `max` during the window, and the smallest that any node defined.
    max: u64,
    least: Option<u64>,
    /// Units in use when an operator reset the counter.
    forgiven: u128,
    was_reset: bool,
    /// Units that credits gave back: the limit may be exceeded by as many.
    credited: u128,
    lines: BTreeMap<NodeSession, Line>,
    /// Greatest delay of replicated time behind true time for an entry in this window, milliseconds.
    behind_ms: i64,
    /// The same for replicated time that is ahead.
    ahead_ms: i64,
    /// Allowances that the ledger has forgotten.
    forgotten: u128,
    /// Whether it was ever used up.
    was_full: bool,
    /// When it was last used up, true time.
    full_ns: u64,
}

impl Book {
    fn charged(&self) -> u128 {
        self.lines.values().map(|line| line.taken).sum()
    }
    fn out(&self) -> u128 {
        self.lines.values().map(Line::out).sum()
    }
    /// An operator forgets what was used.
    fn reset(&mut self) {
        self.forgiven += self.out() + std::mem::take(&mut self.forgotten);
        self.was_reset = true;
    }
    fn is_full(&self) -> bool {
        self.charged() >= u128::from(self.least.unwrap_or(0)) + self.forgiven
    }
}

/// Windows of every counter, sessions and limits.
pub struct QuotaAccounts {
    scenes: Scenes,
    keys: Vec<(CounterKey, Identity, Window)>,
    accounts: BTreeMap<(CounterKey, u64), Book>,
    /// Nodes that are lease clients, and their sessions.
    clients: BTreeSet<NodeId>,
    client_sessions: BTreeSet<NodeSession>,
    /// The newest session of each node.
    sessions: BTreeMap<NodeId, NodeSession>,
    nodes: BTreeMap<NodeSession, NodeId>,
    live: BTreeSet<NodeSession>,
    /// Closed sessions. Quota that they did not return counts as spent, not as lost.
    closed: BTreeSet<NodeSession>,
    /// The definitions of each limit by live sessions.
    defined: BTreeMap<Identity, BTreeMap<NodeSession, (u64, u64)>>,
    in_force: BTreeMap<Identity, u64>,
    strictest: BTreeMap<Identity, u64>,
    /// Limits that live sessions define differently.
    differing: BTreeSet<Identity>,
    now_ms: u64,
    /// The delay of the batch that is being applied.
    lag_ms: i64,
    allowances: allowances::Granted,
    dated: Vec<spans::Dated>,
    /// The newest view of each session. Parts of older views are ignored.
    revisions: BTreeMap<NodeSession, u64>,
    /// Windows that began before this replicated time count as used up.
    used_up_ms: u64,
    /// Limits whose windows were opened since.
    opened: BTreeSet<Identity>,
    /// The run of the node's process that each session belongs to.
    runs: BTreeMap<NodeSession, (NodeId, u64)>,
    /// Nodes may return more than they were granted.
    has_forgers: bool,
    /// The accounts follow a planted early release, so that it shows in what calls are admitted.
    pub releases_early: bool,
}

impl QuotaAccounts {
    pub fn new(plan: &Plan, scenes: Scenes, clients: BTreeSet<NodeId>) -> Self {
        let key = |k: &super::policy::KeyPlan| {
            let limit = plan.limits[k.limit];
            (k.key, limit.identity, limit.window())
        };
        Self {
            scenes,
            keys: plan.keys.iter().map(key).collect(),
            accounts: BTreeMap::new(),
            clients,
            client_sessions: BTreeSet::new(),
            sessions: BTreeMap::new(),
            nodes: BTreeMap::new(),
            live: BTreeSet::new(),
            closed: BTreeSet::new(),
            defined: BTreeMap::new(),
            in_force: BTreeMap::new(),
            strictest: BTreeMap::new(),
            differing: BTreeSet::new(),
            now_ms: 0,
            lag_ms: 0,
            allowances: BTreeMap::new(),
            dated: Vec::new(),
            revisions: BTreeMap::new(),
            used_up_ms: 0,
            opened: BTreeSet::new(),
            runs: BTreeMap::new(),
            releases_early: false,
            has_forgers: plan.disturbances.contains(&Disturbance::Forge),
        }
    }

    /// A session's totals belong to one run of one process.
    pub fn session_began(
        &mut self,
        node: NodeId,
        run: u64,
        session: NodeSession,
    ) -> Result<(), Broken> {
        let known = *self.runs.entry(session).or_insert((node, run));
        if known != (node, run) {
            let how = format!("{session:?} of {known:?} and of {:?}", (node, run));
            return Err(("a session belongs to one start of one node", how));
        }
        Ok(())
    }

    /// An applied command and its result.
    pub fn apply(
        &mut self,
        command: &Command,
        reply: &Reply,
        now_ms: u64,
        is_removed: impl Fn(NodeId) -> bool,
        ledger: &Ledger,
    ) -> Result<(), Broken> {
        if let (Some(session), Some(Refusal::Quarantined)) =
            (session_of(command), refusal_of(reply))
        {
            if !self.has_forgers {
                return Err(("an honest node is not quarantined", format!("{command:?}")));
            }
            self.end(session);
            self.scenes.note(Scene::Quarantined);
        }
        match (command, reply) {
            (Command::OpenSession { node, .. }, Reply::Session(session)) => {
                if let Some(former) = self.sessions.insert(*node, *session)
                    && former != *session
                {
                    self.end(former);
                }
                self.nodes.insert(*session, *node);
                self.live.insert(*session);
                if self.clients.contains(node) {
                    self.client_sessions.insert(*session);
                }
            }
            (
                Command::Member(Member::Join {
                    node,
                    role: Role::Client,
                    ..
                }),
                Reply::Done,
            ) => {
                self.clients.insert(*node);
            }
            (Command::CloseSession { session }, Reply::Done) => {
                self.released(*session, |_| true);
                self.credit_rests(*session);
                self.closed.insert(*session);
                self.live.remove(session);
                self.end(*session);
                self.scenes.note(Scene::SessionClosed);
            }
            (Command::ExpireSession { session }, Reply::Done) => self.end(*session),
            (Command::Member(Member::Remove { node }), Reply::Done) => {
                // A voter is removed in two steps.
                if is_removed(*node)
                    && let Some(session) = self.sessions.remove(node)
                {
                    self.end(session);
                }
            }
            (
                Command::Define {
                    session,
                    revision,
                    definitions,
                    last,
                },
                Reply::Done,
            ) => {
                let newest = self.revisions.entry(*session).or_default();
                if revision < newest {
                    return Ok(());
                }
                *newest = *revision;
                for definition in definitions {
                    let known = self.defined.entry(definition.identity).or_default();
                    known.insert(*session, (*revision, definition.max));
                }
                if *last {
                    for known in self.defined.values_mut() {
                        known.retain(|by, (at, _)| by != session || *at >= *revision);
                    }
                }
                self.agree();
            }
            (
                Command::Lease {
                    session,
                    request: ask,
                },
                Reply::Lease(verdict),
            ) => {
                self.leased(*session, ask, verdict)?;
            }
            (
                Command::Return {
                    session,
                    lease_return: back,
                },
                Reply::Done,
            ) => {
                self.returned(*session, back, now_ms)?;
            }
            (Command::LeaseBatch { session, batch }, Reply::LeaseBatch(reply)) => {
                self.lease_batch(*session, batch, reply, now_ms)?;
            }
            (Command::Refund { session, refunds }, Reply::Done) => {
                self.scenes.note(Scene::RefundDated);
                for refund in refunds {
                    self.balance(*session, &refund.balance, now_ms)?;
                }
            }
            (Command::Allow { session, windows }, Reply::Allowed(units)) => {
                for (window, units) in windows.iter().zip(units) {
                    let is_first = self.allowances.keys().all(|(of, _)| of != window);
                    self.allowed(*session, *window, *units, now_ms)?;
                    if is_first && *units > 0 {
                        self.allowed_to_fleet(*window, ledger, now_ms)?;
                    }
                }
            }
            (Command::Release { session, windows }, Reply::Done) => {
                let is_due = |window: &LimitWindow| {
                    let key = self.keys_of(*window)[0];
                    let is_over = self.window_of(key, now_ms) > Some(window.window);
                    is_over || !self.is_rolling(key) || self.releases_early
                };
                let due: Vec<LimitWindow> = windows.iter().copied().filter(is_due).collect();
                self.released(*session, |window| due.contains(&window));
            }
            (Command::Credit { key }, Reply::Credited(units)) => {
                self.store_implied(*key, now_ms);
                self.credited(*key, *units, now_ms)?
            }
            (Command::Reset { key }, Reply::Done) => {
                self.store_implied(*key, now_ms);
                self.forgive_last(*key, now_ms);
                let mut out = 0;
                let holders = self.live.clone();
                if let Some(book) = self.present(*key, now_ms) {
                    out = book.out();
                    book.reset();
                    // What live sessions may still spend is not forgiven.
                    for line in holders.iter().filter_map(|one| book.lines.get(one)) {
                        book.forgiven -= line.out().saturating_sub(line.reported);
                    }
                }
                if out > 0 {
                    self.scenes.note(Scene::Reset);
                }
            }
            (Command::ReportSpent { session, reports }, Reply::Done) => {
                for report in reports {
                    self.reported(*session, report, now_ms);
                }
            }
            (Command::OpenWindows { limits }, Reply::Done) => self.opened(limits.as_deref()),
            _ => {}
        }
        Ok(())
    }

    /// The clock was set back: all sessions end, and every window that had begun counts as used up.
    pub fn set_back(&mut self, former_ms: u64) {
        self.used_up_ms = self.used_up_ms.max(former_ms);
        self.opened.clear();
        self.forget_allowances();
        let live = std::mem::take(&mut self.live);
        live.into_iter().for_each(|session| self.end(session));
    }

    /// Whether a window had begun when the clock was set back.
    fn is_used_up(&self, key: CounterKey, window: u64) -> bool {
        let of = self.keys.iter().find(|(k, _, _)| *k == key);
        of.is_some_and(|(_, identity, length)| {
            let carried_ms = length.span_ms().unwrap_or(0);
            let had_begun = length.bounds_ms(window).0 <= self.used_up_ms + carried_ms;
            had_begun && !self.opened.contains(identity)
        })
    }

    /// Windows that count as used up start at zero.
    fn opened(&mut self, limits: Option<&[Identity]>) {
        let used_up: Vec<(CounterKey, u64)> = self
            .accounts
            .keys()
            .filter(|(key, window)| self.is_used_up(*key, *window) || self.is_halved(*key, *window))
            .copied()
            .collect();
        let fits = |key: CounterKey| {
            let of = self.keys.iter().find(|(k, _, _)| *k == key);
            limits.is_none_or(|limits| of.is_some_and(|(_, identity, _)| limits.contains(identity)))
        };
        let used_up: Vec<_> = used_up.into_iter().filter(|(key, _)| fits(*key)).collect();
        for at in used_up {
            if let Some(book) = self.accounts.get_mut(&at) {
                book.reset();
                for (session, line) in &mut book.lines {
                    line.precedes_opening = !self.live.contains(session);
                }
                self.scenes.note(Scene::Opened);
            }
        }
        match limits {
            Some(limits) => self.opened.extend(limits),
            None => {
                self.used_up_ms = 0;
                self.opened.clear();
            }
        }
    }

    fn reported(&mut self, session: NodeSession, report: &SpentReport, now_ms: u64) {
        if self.window_of(report.key, now_ms) != Some(report.window) {
            return;
        }
        let book = self.present(report.key, now_ms);
        if let Some(line) = book.and_then(|book| book.lines.get_mut(&session)) {
            let spent = u128::from(report.spent_total).min(line.out());
            line.reported = line.reported.max(spent);
            self.scenes.note(Scene::Reported);
        }
    }

    fn leased(
        &mut self,
        session: NodeSession,
        ask: &LeaseRequest,
        verdict: &Result<LeaseStatus, Refusal>,
    ) -> Result<(), Broken> {
        let (Ok(standing) | Err(Refusal::Exhausted(standing))) = verdict else {
            return Ok(());
        };
        let own = self.defined.get(&ask.identity);
        let own = own.and_then(|known| known.get(&session));
        let own = own.map_or(u64::MAX, |(_, max)| *max);
        let in_force = self.in_force.get(&ask.identity).copied().unwrap_or(0);
        let in_force = in_force.min(own);
        let used_up = self.is_used_up(ask.key, standing.window);
        let half = self.half(ask.key, standing.window);
        let window = LimitWindow {
            identity: ask.identity,
            window: standing.window,
        };
        // A reply leaves out the part of a rolling limit's allowance that has no room yet.
        let allowed = self.allowances.get(&(window, session));
        let allowed = allowed.filter(|_| self.is_rolling(ask.key));
        let standing = LeaseStatus {
            granted_total: (standing.granted_total).max(allowed.map_or(0, |units| (*units).into())),
            ..*standing
        };
        let book = self.accounts.entry((ask.key, standing.window)).or_default();
        let line = book.lines.entry(session).or_default();
        let before = *line;
        line.is_implied = false;
        line.is_confirmed = true;
        let missed = ask.window_hint != u64::MAX && ask.window_hint != standing.window;
        if verdict.is_err() {
            self.scenes.note(Scene::Exhausted);
        } else if standing.granted_total > before.granted {
            self.scenes.note(if missed {
                Scene::WindowMissed
            } else {
                Scene::Leased
            });
        }
        if standing.granted_total < before.granted || standing.returned_total < before.returned {
            let how = format!("{before:?} -> {standing:?}");
            return Err(("totals are monotone", how));
        }
        line.granted = standing.granted_total;
        line.returned = standing.returned_total;
        let spent_max = before.granted.saturating_sub(line.returned);
        line.reported = line.reported.min(spent_max);
        let seen = if ask.window_hint == standing.window {
            ask.seen_granted
        } else {
            0
        };
        let had = before.granted.saturating_sub(seen);
        if had > 0 {
            self.scenes.note(Scene::OfferedAgain);
        }
        let got = standing.granted_total.saturating_sub(seen);
        if got > had.max(ask.want.max(ask.min).into()) {
            let how = format!("{ask:?} had {had} unseen, got {got}");
            return Err(("a repeated question grants nothing new", how));
        }
        let recall = if ask.window_hint == standing.window {
            ask.returned_total
        } else {
            0
        };
        if standing.returned_total > before.returned.max(recall) {
            let how = format!("{ask:?}: {before:?} -> {standing:?}");
            return Err(("a window is credited only with its own returns", how));
        }
        if standing.granted_total > before.granted {
            let out = book.out();
            // A limit that only counts has no `max` that could be used up.
            if used_up && !book.was_reset && book.max != u64::MAX {
                return Err((
                    "a window that counts as used up grants nothing",
                    format!("{ask:?}"),
                ));
            }
            if out > u128::from(in_force) + book.forgiven {
                let how = format!("{out} are out of {in_force}");
                return Err(("nothing is leased past max", how));
            }
            if out + half > u128::from(in_force) + book.forgiven {
                let how = format!("{out} are out of {in_force}");
                return Err((allowances::FORGOTTEN_COUNT, how));
            }
        }
        self.check_keys(ask, window)
    }

    /// A window has quota for at most `keys_max` values of a key.
    fn check_keys(&self, ask: &LeaseRequest, window: LimitWindow) -> Result<(), Broken> {
        let Some(group) = ask.group else {
            return Ok(());
        };
        let keys = self.keys_of(window).into_iter();
        let books = keys.filter_map(|key| self.accounts.get(&(key, window.window)));
        let granted = books
            .filter(|book| !book.was_reset && book.out() > 0)
            .count();
        if granted > group.keys_max as usize {
            let how = format!("{granted} keys in {window:?}");
            return Err(("a window has at most keys_max keys", how));
        }
        Ok(())
    }

    fn returned(
        &mut self,
        session: NodeSession,
        back: &LeaseReturn,
        now_ms: u64,
    ) -> Result<(), Broken> {
        if self.window_of(back.key, now_ms) != Some(back.window) {
            self.scenes.note(Scene::ReturnedLate);
            return Ok(());
        }
        let used_up = self.is_used_up(back.key, back.window);
        let Some(book) = self.present(back.key, now_ms) else {
            return Ok(());
        };
        let checked = !book.was_reset && !used_up;
        let Some(line) = book.lines.get_mut(&session) else {
            return Ok(());
        };
        if back.returned_total > line.granted {
            // The ledger has no row of the session, so there is nothing to credit.
            return match checked && line.granted > 0 && !line.is_implied {
                true => Err(("returned <= granted", format!("{back:?} {line:?}"))),
                false => Ok(()),
            };
        }
        if line.returned < back.returned_total {
            line.is_implied = false;
            line.returned = back.returned_total;
            line.reported = line.reported.min(line.out());
            self.scenes.note(Scene::Returned);
        }
        Ok(())
    }

    fn credited(&mut self, key: CounterKey, units: u128, now_ms: u64) -> Result<(), Broken> {
        let used_up = self
            .window_of(key, now_ms)
            .is_some_and(|window| self.is_used_up(key, window));
        if units > 0 {
            self.scenes.note(Scene::Credited);
        }
        let is_rolling = self.is_rolling(key);
        let kept: BTreeSet<NodeSession> = self.live.union(&self.closed).copied().collect();
        let Some(book) = self.present(key, now_ms) else {
            return Ok(());
        };
        let mut expected = 0;
        for (session, line) in &mut book.lines {
            if !kept.contains(session) {
                let unspent = line.out().saturating_sub(line.reported);
                expected += unspent;
                line.credited += unspent;
            }
        }
        book.credited += units;
        if units != expected && !book.was_reset && !used_up && !is_rolling {
            let how = format!("{units}, but {expected} were lost");
            return Err(("a credit gives back what dead sessions held unspent", how));
        }
        Ok(())
    }

    fn window_of(&self, key: CounterKey, now_ms: u64) -> Option<u64> {
        let (_, _, window) = self.keys.iter().find(|(k, _, _)| *k == key)?;
        Some(window.id(now_ms))
    }

    fn present(&mut self, key: CounterKey, now_ms: u64) -> Option<&mut Book> {
        let window = self.window_of(key, now_ms)?;
        self.accounts.get_mut(&(key, window))
    }

    fn end(&mut self, session: NodeSession) {
        let was_live = self.live.remove(&session);
        if was_live && self.holds_any(session) {
            self.scenes.note(Scene::SessionLost);
        }
        for known in self.defined.values_mut() {
            known.remove(&session);
        }
        self.agree();
    }

    /// Applies the strictest definition of a voter, or of a lease client if there is none. If no live session defines the
    /// limit, the last definition stays.
    fn agree(&mut self) {
        let mut overdrawn = Vec::new();
        for (identity, known) in &self.defined {
            let values = || known.values().map(|(_, max)| *max);
            let Some(strictest) = values().min() else {
                continue;
            };
            self.strictest.insert(*identity, strictest);
            let is_voter = |session: &NodeSession| !self.client_sessions.contains(session);
            let by_voters = known.iter().filter(|(session, _)| is_voter(session));
            let max = by_voters.map(|(_, (_, max))| *max).min();
            let max = max.unwrap_or(strictest);
            if values().max() == Some(strictest) {
                self.differing.remove(identity);
            } else if self.differing.insert(*identity) {
                self.scenes.note(Scene::Differing);
            }
            let former = self.in_force.insert(*identity, max);
            if former.is_some_and(|former| former < max) {
                self.scenes.note(Scene::MaxRaised);
            } else if former.is_some_and(|former| former > max) {
                self.scenes.note(Scene::MaxLowered);
                overdrawn.push((*identity, max));
            }
        }
        for (key, identity, window) in &self.keys {
            let book = self.accounts.get(&(*key, window.id(self.now_ms)));
            let is_over = |book: &Book| {
                let of = |(lowered, max): &(Identity, u64)| {
                    lowered == identity && book.out() > u128::from(*max)
                };
                overdrawn.iter().any(of)
            };
            if book.is_some_and(is_over) {
                self.scenes.note(Scene::Overdrawn);
            }
        }
        self.observe(self.now_ms, 0);
    }

    fn holds_any(&self, session: NodeSession) -> bool {
        self.keys.iter().any(|(key, _, window)| {
            let book = self.accounts.get(&(*key, window.id(self.now_ms)));
            let line = book.and_then(|book| book.lines.get(&session));
            line.is_some_and(|line| line.granted > line.returned.max(line.taken))
        })
    }

    pub fn begin_batch(&mut self, now_ms: u64, lag_ms: i64) {
        self.lag_ms = lag_ms;
        self.observe(now_ms, lag_ms);
    }

    /// Records this `max` and this delay for all current windows.
    fn observe(&mut self, now_ms: u64, lag_ms: i64) {
        self.now_ms = now_ms;
        for (key, identity, window) in &self.keys {
            let max = self.in_force.get(identity).copied().unwrap_or(0);
            let strictest = self.strictest.get(identity).copied().unwrap_or(0);
            let book = self.accounts.entry((*key, window.id(now_ms))).or_default();
            book.behind_ms = book.behind_ms.max(lag_ms);
            book.ahead_ms = book.ahead_ms.max(-lag_ms);
            book.max = book.max.max(max);
            book.least = Some(book.least.map_or(strictest, |least| least.min(strictest)));
        }
    }

    /// The ledger's usage must equal what was granted and not returned, in every current window.
    pub fn compare(&self, ledger: &Ledger) -> Result<(), Broken> {
        for (key, _, window) in &self.keys {
            let window = window.id(ledger.now_ms());
            let Some(book) = self.accounts.get(&(*key, window)) else {
                continue;
            };
            if self.is_used_up(*key, window) || book.was_reset || self.is_rolling(*key) {
                continue;
            }
            if ledger.identity_of(*key).is_none() {
                let is_known = |line: &Line| line.is_confirmed && line.out() > 0;
                if book.lines.values().any(is_known) {
                    return Err((allowances::RECORDED, format!("{key:?}: {book:?}")));
                }
                continue;
            }
            if self.is_halved(*key, window) {
                continue;
            }
            let (used, out) = (ledger.used(*key), book.out());
            if used != out {
                let how = format!("{key:?}: used {used}, but {out} are out: {book:?}");
                return Err(("used = granted - returned", how));
            }
        }
        Ok(())
    }

    /// Units were taken for a call.
    pub fn took(&mut self, taken: &Taken) -> Result<(), Broken> {
        let key = self.keys[taken.index].0;
        let book = self.accounts.entry((key, taken.window)).or_default();
        if book.charged() == 0 {
            self.scenes.note(Scene::Window);
        }
        if taken.amount > WIDE {
            self.scenes.note(Scene::Wide);
        }
        let line = book.lines.entry(taken.session).or_default();
        line.taken += u128::from(taken.amount);
        self.scenes
            .note_many(Scene::SpentUnseen, line.is_implied.into());
        let most = u128::from(book.max) + book.forgiven + book.credited;
        if book.charged() > most {
            let how = format!("charged {} > {most}: {taken:?} {book:?}", book.charged());
            return Err(("charged <= max", how));
        }
        if book.is_full() {
            book.full_ns = u64::MAX;
            if !book.was_full {
                book.was_full = true;
                self.scenes.note(Scene::UsedUp);
            }
        }
        Ok(())
    }

    /// Units of a call were put back into the bucket.
    pub fn gave_back(&mut self, taken: &Taken, true_ns: u64) -> Result<(), Broken> {
        let key = self.keys[taken.index].0;
        let book = self.accounts.entry((key, taken.window)).or_default();
        let was_full = book.is_full();
        let line = book.lines.entry(taken.session).or_default();
        line.taken = line
            .taken
            .checked_sub(taken.amount.into())
            .ok_or_else(|| ("what comes back was taken", format!("{taken:?}")))?;
        if was_full && !book.is_full() {
            book.full_ns = true_ns;
        }
        Ok(())
    }

    /// What a holder has and has spent must have been granted by the log.
    pub fn holds(
        &self,
        index: usize,
        (session, window, granted, returned): (NodeSession, u64, u128, u128),
        in_hand: u64,
    ) -> Result<(), Broken> {
        let line = self
            .accounts
            .get(&(self.keys[index].0, window))
            .and_then(|book| book.lines.get(&session))
            .copied()
            .unwrap_or_default();
        let has = line.taken + returned + u128::from(in_hand);
        if has > line.granted || granted > line.granted {
            let how = format!(
                "key {index} window {window} {session:?}: {} spent + {returned} returned + {in_hand} in hand > {} granted ({granted} seen)",
                line.taken, line.granted
            );
            return Err(("spent + returned + bucket <= granted", how));
        }
        // A holder that has had nothing learns of a released allowance with its first lease.
        if line.returned > returned && granted > 0 {
            let how = format!(
                "key {index} window {window}: {} credited, {returned} returned",
                line.returned
            );
            return Err(("only what was returned is credited", how));
        }
        Ok(())
    }

    /// Begin and end of a window in replicated time, and how far that may be behind true time, milliseconds.
    pub fn bounds_ms(&self, taken: &Taken) -> (u64, u64, i64) {
        let (key, _, window) = self.keys[taken.index];
        let (start_ms, end_ms) = window.bounds_ms(taken.window);
        let behind_ms = self.accounts.get(&(key, taken.window)).map(|b| b.behind_ms);
        (start_ms, end_ms, behind_ms.unwrap_or(0))
    }

    /// How far replicated time may have been ahead of true time for a window, milliseconds.
    pub fn ahead_ms(&self, taken: &Taken) -> i64 {
        let book = self.accounts.get(&(self.keys[taken.index].0, taken.window));
        book.map_or(0, |book| book.ahead_ms)
    }

    /// The newest recorded window.
    pub fn newest(&self, index: usize) -> Option<u64> {
        let key = self.keys[index].0;
        let own = self.accounts.keys().filter(|(of, _)| *of == key);
        own.map(|(_, window)| *window).max()
    }

    /// Units charged in a window, its smallest `max`, and when it was last used up (`u64::MAX`: now).
    pub fn standing(&self, index: usize, window: u64) -> (u128, u128, u64) {
        match self.accounts.get(&(self.keys[index].0, window)) {
            Some(_) if self.is_used_up(self.keys[index].0, window) => (0, 0, u64::MAX),
            Some(_) if self.is_halved(self.keys[index].0, window) => (0, 0, u64::MAX),
            Some(book) => (
                book.charged(),
                u128::from(book.least.unwrap_or(0)) + book.forgiven,
                book.full_ns,
            ),
            None => (0, 0, 0),
        }
    }
}

/// The session that a command belongs to.
fn session_of(command: &Command) -> Option<NodeSession> {
    match command {
        Command::Define { session, .. }
        | Command::Lease { session, .. }
        | Command::LeaseBatch { session, .. }
        | Command::Refund { session, .. }
        | Command::Return { session, .. } => Some(*session),
        _ => None,
    }
}

fn refusal_of(reply: &Reply) -> Option<Refusal> {
    match reply {
        Reply::Refused(refusal) | Reply::Lease(Err(refusal)) => Some(*refusal),
        _ => None,
    }
}
