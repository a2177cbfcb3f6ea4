//! One window: calls with every key over every connection until the maximum is passed, then a probe now and then.

use super::{Args, rolling::CallTimes};
use crate::{
    drive::exchange::{Exchange, McpClient, RequestSpec},
    plan::Plan,
    result::{Class, LimitWindow},
};
use loadtest_server::unix_ms;
use std::{
    cell::{Cell, RefCell},
    hash::{BuildHasher as _, RandomState},
    rc::Rc,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::task::JoinSet;

/// Refused below the maximum: every connection tries again after this, because quota may be on its way between nodes.
const AGAIN: Duration = Duration::from_millis(50);
/// After enough refusals one connection to each target probes whether they continue.
const PROBE: Duration = Duration::from_millis(250);

/// A counter, as the client can name it.
#[derive(Clone, Debug)]
pub(super) struct Key {
    /// The grant's name, and the value of the key's argument.
    pub(super) name: String,
    pub(super) grant: usize,
    /// The key's argument as a JSON member; may be empty.
    pub(super) member: String,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) number: u64,
    /// Milliseconds since 1970.
    pub(super) starts_ms: u64,
    /// Milliseconds since 1970.
    pub(super) ends_ms: u64,
    pub(super) guard_ms: u64,
}

/// What one key saw in one window.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Counts {
    pub(super) window: LimitWindow,
    pub(super) admitted: Vec<CallTimes>,
    /// The first outcome that is unknown.
    pub(super) odd: Option<String>,
    /// Why the window is inconclusive.
    pub(super) flaw: Option<String>,
}

impl Counts {
    /// Counts a reply; an error where the tool is refused for another reason than a limit.
    fn count(&mut self, exchange: &Exchange, reconnects: bool) -> Result<(), String> {
        let reply = &exchange.reply;
        let reconnecting = reconnects.then(|| self.window.reconnecting.get_or_insert_default());
        match (reply.class, reply.code.as_deref()) {
            // Whatever has refused the session, the call was not sent.
            _ if exchange.lacks_session() => self.window.unavailable += 1,
            (Class::Ok | Class::ToolError, _) => {
                self.window.admitted += 1;
                reconnecting
                    .into_iter()
                    .for_each(|calls| calls.admitted += 1);
            }
            (Class::RateLimited, _) | (Class::Denied, Some("limit")) => {
                self.window.refused += 1;
                reconnecting
                    .into_iter()
                    .for_each(|calls| calls.refused += 1);
            }
            (Class::Denied, Some("unreachable" | "overloaded" | "audit")) => {
                self.window.unavailable += 1
            }
            (Class::Denied, code) => {
                return Err(format!(
                    "the call is denied for another reason than a limit ({}): {}. Use a tool, arguments and a grant \
                     that the policy allows.",
                    code.unwrap_or("no code"),
                    reply.text.as_deref().unwrap_or_default()
                ));
            }
            (class, code) => {
                self.window.unknown += 1;
                if self.odd.is_none() {
                    let text = reply.text.as_deref().unwrap_or_default();
                    let code = code.map_or(String::new(), |code| format!(" {code}"));
                    self.odd = Some(format!("{}{code}: {text}", class.name()));
                }
            }
        }
        Ok(())
    }
}

/// Connections of all keys, kept from window to window.
pub(super) struct LimitDriver<'a> {
    args: &'a Args,
    plan: Arc<Plan>,
    keys: &'a [Key],
    workers: Vec<LimitWorker>,
    client: McpClient,
    ids: Rc<Cell<u64>>,
}

struct LimitWorker {
    client: McpClient,
    key: usize,
    target: usize,
    /// The first of its key and target: it probes while the others pause.
    first: bool,
    /// It opens a session for each call, beside others that keep theirs.
    reconnects: bool,
}

impl<'a> LimitDriver<'a> {
    /// With a `reconnecting` plan, each key has one more connection to each target, which follows
    /// that.
    pub(super) fn new(
        args: &'a Args,
        plan: Arc<Plan>,
        reconnecting: Option<Arc<Plan>>,
        keys: &'a [Key],
    ) -> Self {
        let connections = usize::from(args.connections);
        let client = McpClient::new(plan.clone(), connections * keys.len());
        let reconnecting = reconnecting.map(|plan| McpClient::new(plan, keys.len()));
        let mut workers = Vec::new();
        for key in 0..keys.len() {
            if let Some(client) = &reconnecting {
                workers.extend((0..plan.endpoints.len()).map(|target| LimitWorker {
                    client: client.for_worker(key),
                    key,
                    target,
                    first: true,
                    reconnects: true,
                }));
            }
            for n in 0..connections {
                for target in 0..plan.endpoints.len() {
                    workers.push(LimitWorker {
                        client: client.for_worker(key * connections + n),
                        key,
                        target,
                        first: n == 0,
                        reconnects: false,
                    });
                }
            }
        }
        Self {
            args,
            plan,
            keys,
            workers,
            client,
            ids: Rc::new(Cell::new(0)),
        }
    }

    /// Drives one window; returns the counts of every key.
    ///
    /// # Errors
    /// A sentence: the calls are denied for another reason than the limit.
    pub(super) async fn window(
        &mut self,
        window: &Window,
        every: Duration,
        report: impl Fn(&[Counts]),
    ) -> Result<Vec<Counts>, String> {
        let counts = vec![Counts::default(); self.keys.len()];
        let state = Rc::new(WindowState {
            counts: RefCell::new(counts),
            failed: RefCell::new(None),
            last_ms: Cell::new(0),
            ids: self.ids.clone(),
            window: *window,
            max: self.args.max,
            goal: (self.args.max as f64 * self.args.overdrive).ceil() as u64 + 8,
            marks: self.args.record.is_some(),
            is_rolling: self.args.rolling,
        });
        let mut running = JoinSet::new();
        for worker in self.workers.drain(..) {
            let member = self.keys.get(worker.key).map(|k| k.member.clone());
            let grant = self.keys.get(worker.key).map_or(0, |k| k.grant);
            let member = member.unwrap_or_default();
            running.spawn_local(drive(worker, state.clone(), grant, member));
        }
        loop {
            tokio::select! {
                joined = running.join_next() => match joined {
                    Some(Ok(worker)) => self.workers.push(worker),
                    Some(Err(_)) => {}
                    None => break,
                },
                () = tokio::time::sleep(every) => report(&state.counts.borrow()),
            }
        }
        if let Some(error) = state.failed.borrow_mut().take() {
            return Err(error);
        }
        let mut counts = state.counts.take();
        // A call whose reply came this late may have been charged to the next window.
        let late = state.last_ms.get() + (window.guard_ms / 2) > window.ends_ms;
        for count in &mut counts {
            if self.plan.interrupted.load(Relaxed) {
                count.flaw = Some("interrupted".into());
            } else if late && !self.args.rolling {
                count.flaw = Some("replies came after the window's end".into());
            }
        }
        Ok(counts)
    }

    pub(super) async fn end(&mut self) {
        self.client.end_sessions().await;
    }
}

/// Shared by the workers of a window.
struct WindowState {
    counts: RefCell<Vec<Counts>>,
    failed: RefCell<Option<String>>,
    /// When the last reply came.
    last_ms: Cell<u64>,
    ids: Rc<Cell<u64>>,
    window: Window,
    max: u64,
    /// Calls of a key after which it only probes.
    goal: u64,
    /// Whether calls carry a `call_id`.
    marks: bool,
    is_rolling: bool,
}

/// What marks the calls of a key in a window.
pub(super) fn mark(key: usize, window: u64) -> String {
    static RUN: OnceLock<u64> = OnceLock::new();
    let run = RUN.get_or_init(new_run_id);
    format!("lt-{run:x}-{key}-{window}-")
}

/// Tells this run's calls from those of other runs in the same record. It is random, because runs
/// that overlap all send their first call at the same moment after a window's border.
fn new_run_id() -> u64 {
    RandomState::new().hash_one(unix_ms())
}

async fn drive(
    mut worker: LimitWorker,
    state: Rc<WindowState>,
    grant: usize,
    member: String,
) -> LimitWorker {
    let plan = worker.client.plan.clone();
    let Some(call) = plan.calls.first() else {
        return worker;
    };
    let stop_ms = state.window.ends_ms - state.window.guard_ms;
    let mut pause = Duration::ZERO;
    loop {
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let over = unix_ms() >= stop_ms || plan.interrupted.load(Relaxed);
        if over || state.failed.borrow().is_some() {
            return worker;
        }
        let (sent, admitted) = state.of(worker.key);
        let enough = sent >= state.goal && admitted >= state.max && !state.is_rolling;
        if enough && !worker.first {
            // Another worker probes; this one waits in case that changes.
            pause = PROBE;
            continue;
        }
        let id = state.ids.get() + 1;
        state.ids.set(id);
        let extra = match (state.marks, member.is_empty()) {
            (false, _) => member.clone(),
            (true, empty) => {
                let comma = if empty { "" } else { "," };
                let mark = mark(worker.key, state.window.number);
                format!(r#"{member}{comma}"call_id":"{mark}{id}""#)
            }
        };
        if let Some(counts) = state.counts.borrow_mut().get_mut(worker.key) {
            counts.window.sent += 1;
        }
        let spec = RequestSpec {
            id,
            call,
            target: worker.target,
            grant,
            extra: &extra,
        };
        let sent_ms = unix_ms();
        let exchange = worker.client.exchange(&spec).await;
        // The end of its session may have followed the reply.
        let answered_ms = unix_ms() - exchange.done.elapsed().as_millis() as u64;
        state.last_ms.set(state.last_ms.get().max(answered_ms));
        let counted = match state.counts.borrow_mut().get_mut(worker.key) {
            Some(counts) => counts.count(&exchange, worker.reconnects),
            None => Ok(()),
        };
        if let Err(error) = counted {
            *state.failed.borrow_mut() = Some(error);
            return worker;
        }
        let was_admitted = matches!(exchange.reply.class, Class::Ok | Class::ToolError);
        if was_admitted && let Some(counts) = state.counts.borrow_mut().get_mut(worker.key) {
            counts.admitted.push((sent_ms, answered_ms + 1));
        }
        let (sent, admitted) = state.of(worker.key);
        pause = match (sent >= state.goal, admitted >= state.max) {
            _ if state.is_rolling && was_admitted => Duration::ZERO,
            // Each session may start a process at the target.
            _ if worker.reconnects && !was_admitted => PROBE,
            _ if state.is_rolling => AGAIN,
            (true, true) => PROBE,
            (true, false) if !was_admitted => AGAIN,
            _ => Duration::ZERO,
        };
    }
}

impl WindowState {
    fn of(&self, key: usize) -> (u64, u64) {
        let counts = self.counts.borrow();
        counts
            .get(key)
            .map_or((0, 0), |c| (c.window.sent, c.window.admitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn runs_that_begin_together_mark_their_calls_differently() {
        let ids: HashSet<_> = (0..100).map(|_| new_run_id()).collect();
        assert_eq!(ids.len(), 100);
    }
}
