//! Workers: each has one request in flight. In a closed loop it sends one after the other, in an open loop those that
//! `pace` makes due.

use super::{
    exchange::{McpClient, RequestSpec},
    stats::{Ended, SecondPart, Stats, nanos},
    thread::ThreadRound,
    visit,
};
use crate::{
    plan::{Balance, Plan},
    result::Class,
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};
use tokio::task::JoinSet;

/// Counters of a thread that others read while it runs.
#[derive(Debug, Default)]
pub struct ThreadCounters {
    pub sent: AtomicU64,
    /// Requests that ended, by class.
    pub done: [AtomicU64; super::stats::CLASSES],
    /// Open loop: requests that could not be sent.
    pub unsent: AtomicU64,
    pub listened: AtomicU64,
    /// The streams that have opened or failed at least once.
    pub streams_tried: AtomicUsize,
    /// This thread's share of a processor in the last second, millionths.
    pub busy_ppm: AtomicU64,
    /// Seconds that are complete.
    pub seconds: Mutex<Vec<SecondPart>>,
}

/// A request whose time has come.
#[derive(Clone, Copy, Debug)]
pub struct DueRequest {
    pub due: Instant,
    /// The grant whose pause has ended. Without `--pause`, the grants take turns.
    pub grant: Option<usize>,
}

/// A round as a thread sees it.
#[derive(Debug)]
pub struct RoundState {
    pub plan: Arc<Plan>,
    pub thread: usize,
    pub round: ThreadRound,
    pub stats: RefCell<Stats>,
    pub live: Arc<ThreadCounters>,
    /// Clients without a request, the last used one at the end. Those whose connection has failed
    /// come first, because a target at its bound of connections refuses only new ones.
    pub idle: RefCell<VecDeque<McpClient>>,
    /// Open loop: the requests that wait for a client.
    pub waiting: RefCell<VecDeque<DueRequest>>,
    pub tasks: RefCell<JoinSet<()>>,
    pub stop: Cell<bool>,
    /// Requests of this thread so far, over all rounds.
    pub counter: Rc<Cell<u64>>,
    pub second: RefCell<SecondPart>,
    /// As [`Plan::weights`] has them.
    pub weights: Vec<u64>,
}

impl RoundState {
    /// Whether this is a closed loop: workers do not wait for a schedule.
    pub fn is_closed(&self) -> bool {
        self.round.rate.is_none()
    }

    /// Whether one more request may be measured.
    pub fn take_budget(&self) -> bool {
        self.round
            .budget
            .as_ref()
            .is_none_or(|budget| budget.fetch_sub(1, Relaxed) > 0)
    }

    /// The number of the next request or visit, which no other thread uses.
    fn next_turn(&self) -> u64 {
        let n = self.counter.get();
        self.counter.set(n + 1);
        n * self.plan.threads as u64 + self.thread as u64
    }

    /// What the next request is: its id, its call, its grant, its target.
    fn draw(&self, client: &McpClient, grant: Option<usize>) -> (u64, usize, usize, usize) {
        let plan = &self.plan;
        let turn = self.next_turn();
        let (targets, grants) = (plan.endpoints.len() as u64, plan.grants.len().max(1) as u64);
        let (target, grant) = match (plan.args.balance, grant) {
            (Balance::RoundRobin, None) => (turn % targets, turn / targets % grants),
            (Balance::Sticky, None) => (turn % grants % targets, turn % grants),
            // A grant that pauses stays with one thread, so each thread must visit every target.
            (Balance::RoundRobin, Some(grant)) => (self.counter.get() % targets, grant as u64),
            (Balance::Sticky, Some(grant)) => (grant as u64 % targets, grant as u64),
        };
        let call = match self.weights.as_slice() {
            [_] => 0,
            weights => {
                let drawn = client
                    .rng
                    .borrow_mut()
                    .below(weights.last().copied().unwrap_or(0));
                weights.partition_point(|sum| *sum <= drawn)
            }
        };
        (turn + 1, call, grant as usize, target as usize)
    }

    /// Gives a request to the client that was used last, so that no more connections are in use than are needed, or lets
    /// it wait for one. Too many that wait are not sent.
    pub fn push(self: &Rc<Self>, request: DueRequest, waiting_max: usize) {
        let idle = self.idle.borrow_mut().pop_back();
        if let Some(client) = idle {
            let work = run(self.clone(), client, Some(request));
            self.tasks.borrow_mut().spawn_local(work);
            return;
        }
        self.stats.borrow_mut().round.waited += u64::from(request.due >= self.round.measure);
        if self.waiting.borrow().len() < waiting_max {
            self.waiting.borrow_mut().push_back(request);
        } else {
            self.count_unsent(request.due);
        }
    }

    fn count_unsent(&self, due: Instant) {
        self.live.unsent.fetch_add(1, Relaxed);
        if due >= self.round.measure {
            self.stats.borrow_mut().round.unsent += 1;
        }
    }

    fn count_sent(&self, due: Instant) {
        self.live.sent.fetch_add(1, Relaxed);
        if due >= self.round.measure {
            self.second.borrow_mut().sent += 1;
        }
    }

    fn count_reply(&self, ended: Ended<'_>) {
        let Ended { due, exchange, .. } = ended;
        let class = exchange.reply.class as usize;
        if let Some(count) = self.live.done.get(class) {
            count.fetch_add(1, Relaxed);
        }
        let ThreadRound { measure, end, .. } = self.round;
        let done = exchange.done;
        let mut stats = self.stats.borrow_mut();
        if due >= measure {
            if done > end && exchange.reply.class.is_answer() {
                stats.overhang_s += (done - end).as_secs_f64();
            }
        } else if !self.is_closed() || done <= measure {
            return;
        } else if exchange.reply.class == Class::Timeout {
            // It hung since the warm-up, and has kept its worker from the measurement.
            stats.round.due += 1;
        } else {
            stats.overhang_s -= (done.min(end) - measure).as_secs_f64();
            return;
        }
        stats.record(ended);
        drop(stats);
        self.roll(exchange.done);
        let mut second = self.second.borrow_mut();
        let latency = exchange.done.saturating_duration_since(due);
        second.latency.saturating_record(nanos(latency));
        if let Some(count) = second.done.get_mut(class) {
            *count += 1;
        }
    }

    /// Hands the current second over when it is past.
    pub fn roll(&self, now: Instant) {
        let number = now.saturating_duration_since(self.round.measure).as_secs();
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        let mut second = self.second.borrow_mut();
        if number > second.second {
            let past = std::mem::replace(&mut *second, SecondPart::new(number));
            super::lock(&self.live.seconds).push(past);
        }
    }

    /// Hands the last second over.
    pub fn finish(&self) {
        let past = std::mem::replace(&mut *self.second.borrow_mut(), SecondPart::new(u32::MAX));
        if past.second != u32::MAX {
            super::lock(&self.live.seconds).push(past);
        }
    }
}

/// Begins the next request of a closed loop.
fn begin(context: &RoundState) -> Option<DueRequest> {
    let now = Instant::now();
    if context.stop.get() || now >= context.round.end {
        return None;
    }
    if now >= context.round.measure {
        if !context.take_budget() {
            return None;
        }
        context.stats.borrow_mut().round.due += 1;
    }
    Some(DueRequest {
        due: now,
        grant: None,
    })
}

/// Works until there is nothing more to do. In an open loop, `next` is the first request.
pub async fn run(context: Rc<RoundState>, mut client: McpClient, mut next: Option<DueRequest>) {
    let plan = context.plan.clone();
    let mut is_connected = true;
    loop {
        if context.is_closed() {
            next = begin(&context);
        }
        let Some(DueRequest { due, grant }) = next else {
            break;
        };
        if !context.is_closed() && due.elapsed() > plan.args.timeout {
            // A caller would have given up long ago.
            context.count_unsent(due);
        } else if let Some(calls) = plan.visit_calls {
            context.count_sent(due);
            let (target, visit) = visit::run(&mut client, context.next_turn(), calls).await;
            is_connected = visit.reply.class.is_answer();
            context.count_reply(Ended {
                due,
                target,
                call: 0,
                exchange: &visit,
            });
        } else {
            let (id, call, grant, target) = context.draw(&client, grant);
            let spec = RequestSpec {
                id,
                call: &plan.calls[call],
                target,
                grant,
                extra: "",
            };
            context.count_sent(due);
            let exchange = client.exchange(&spec).await;
            is_connected = exchange.reply.class.is_answer();
            context.count_reply(Ended {
                due,
                target,
                call,
                exchange: &exchange,
            });
        }
        next = context.waiting.borrow_mut().pop_front();
    }
    let mut idle = context.idle.borrow_mut();
    if is_connected {
        idle.push_back(client);
    } else {
        idle.push_front(client);
    }
}
