//! A thread of the client: a runtime, workers with their connections, and listen streams. It lasts for all rounds.

use super::{
    exchange::McpClient,
    listen::Stream,
    pace,
    stats::{SecondPart, Stats},
    worker::{self, RoundState, ThreadCounters},
};
use crate::{machine::ThreadUse, plan::Plan};
use loadtest_server::Rng;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
        mpsc as blocking,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task};

/// How long an interrupted round waits for replies.
const INTERRUPTED_WAIT: Duration = Duration::from_secs(1);
/// Between two checks for an interruption and for the end of a round.
const LOOK: Duration = Duration::from_millis(20);
/// Most time for deleting sessions at the end.
const END_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub struct ThreadRound {
    pub start: Instant,
    pub measure: Instant,
    /// When nothing more is due.
    pub end: Instant,
    /// Requests a second of this thread; `None` = closed loop.
    pub rate: Option<f64>,
    /// Requests to measure, of all threads together.
    pub budget: Option<Arc<AtomicI64>>,
    pub seed: u64,
}

/// What a thread measured in a round.
#[derive(Debug)]
pub struct ThreadResult {
    pub stats: Stats,
    /// What it used while measuring.
    pub used: ThreadUse,
    pub wall: Duration,
    pub error: Option<String>,
}

#[derive(Debug)]
pub struct Thread {
    rounds: mpsc::UnboundedSender<ThreadRound>,
    parts: blocking::Receiver<ThreadResult>,
    pub live: Arc<ThreadCounters>,
    join: Option<JoinHandle<()>>,
}

impl Thread {
    /// Starts it.
    ///
    /// # Errors
    /// There is no thread or no runtime to be had.
    pub fn start(plan: Arc<Plan>, number: usize) -> io::Result<Self> {
        let (rounds, incoming) = mpsc::unbounded_channel();
        let (outgoing, parts) = blocking::channel();
        let live = Arc::new(ThreadCounters::default());
        let seen = live.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()?;
        let join = std::thread::Builder::new()
            .name(format!("load-{number}"))
            .spawn(move || {
                let local = task::LocalSet::new();
                local.block_on(&runtime, work(plan, number, incoming, outgoing, seen));
                drop(local);
                runtime.shutdown_background();
            })?;
        Ok(Self {
            rounds,
            parts,
            live,
            join: Some(join),
        })
    }

    pub fn start_round(&self, round: ThreadRound) {
        // A thread that is gone is noticed when its part does not come.
        let _ = self.rounds.send(round);
    }

    /// The round's part, if it is over; an error when the thread is gone.
    pub fn part(&self, wait: Duration) -> Result<Option<ThreadResult>, String> {
        match self.parts.recv_timeout(wait) {
            Ok(part) => Ok(Some(part)),
            Err(blocking::RecvTimeoutError::Timeout) => Ok(None),
            Err(blocking::RecvTimeoutError::Disconnected) => {
                Err("a thread of the load tester ended before its time".into())
            }
        }
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        // Closes the channel: the thread ends its sessions and itself.
        self.rounds = mpsc::unbounded_channel().0;
        if let Some(join) = self.join.take() {
            let _ = join.join();
        }
    }
}

async fn work(
    plan: Arc<Plan>,
    number: usize,
    mut rounds: mpsc::UnboundedReceiver<ThreadRound>,
    parts: blocking::Sender<ThreadResult>,
    live: Arc<ThreadCounters>,
) {
    let connections = plan.share(plan.connections, number).max(1);
    let mut first = McpClient::new(plan.clone(), connections);
    let counter = Rc::new(Cell::new(0));
    let workers = plan.share(plan.workers, number);
    let mut clients: VecDeque<McpClient> = (0..workers).map(|n| first.for_worker(n)).collect();
    let listens = plan.share(plan.listens, number);
    let streams: Vec<_> = (0..listens)
        .map(|n| Stream::open(first.for_worker(n), n * plan.threads + number, live.clone()))
        .collect();
    while let Some(spec) = rounds.recv().await {
        // Every thread has numbers of its own, the same ones in every run.
        let seed = Rng::new(spec.seed ^ ((number as u64) << 32)).next();
        *first.rng.borrow_mut() = Rng::new(seed);
        let context = Rc::new(RoundState {
            plan: plan.clone(),
            thread: number,
            stats: RefCell::new(Stats::new(&plan, spec.measure)),
            round: spec,
            live: live.clone(),
            idle: RefCell::new(std::mem::take(&mut clients)),
            waiting: RefCell::default(),
            tasks: RefCell::default(),
            stop: Cell::new(false),
            counter: counter.clone(),
            second: RefCell::new(SecondPart::new(0)),
            weights: plan.weights(),
        });
        let mut part = round(&context).await;
        for stream in &streams {
            stream.record(context.round.measure, &mut part.stats);
        }
        clients = context.idle.take();
        if !context.is_closed() {
            // An overload leaves thousands of connections, which would burden the next round.
            clients.clear();
        }
        while clients.len() < workers {
            clients.push_back(first.for_worker(clients.len()));
        }
        if parts.send(part).is_err() {
            break;
        }
    }
    // The streams' tasks keep their sessions until they are dropped, which is after this poll.
    drop(streams);
    let _ = tokio::time::timeout(END_MAX, first.end_sessions()).await;
}

async fn round(context: &Rc<RoundState>) -> ThreadResult {
    let spec = &context.round;
    let listened = context.live.listened.load(Relaxed);
    tokio::time::sleep_until(spec.start.into()).await;
    let failed: Rc<RefCell<Option<String>>> = Rc::default();
    if let Some(rate) = spec.rate {
        let (pacing, failed) = (context.clone(), failed.clone());
        let mut rng = Rng::new(spec.seed.wrapping_add(context.thread as u64));
        context.tasks.borrow_mut().spawn_local(async move {
            if let Err(error) = pace::run(&pacing, rate, &mut rng).await {
                *failed.borrow_mut() = Some(format!("no timer: {error}"));
            }
        });
    } else {
        for client in context.idle.take() {
            let work = worker::run(context.clone(), client, None);
            context.tasks.borrow_mut().spawn_local(work);
        }
    }
    let mut watch = CpuWatch::new(context);
    let mut interrupted: Option<Instant> = None;
    loop {
        while context.tasks.borrow_mut().try_join_next().is_some() {}
        if context.tasks.borrow().is_empty() {
            break;
        }
        tokio::time::sleep(LOOK).await;
        watch.look(context);
        if context.plan.interrupted.load(Relaxed) && interrupted.is_none() {
            interrupted = Some(Instant::now());
            context.stop.set(true);
            let waiting = context.waiting.take().len() as u64;
            context.stats.borrow_mut().round.unsent += waiting;
        }
        if interrupted.is_some_and(|at| at.elapsed() > INTERRUPTED_WAIT) {
            let mut tasks = context.tasks.take();
            context.stats.borrow_mut().round.abandoned = tasks.len() as u64;
            tasks.shutdown().await;
        }
    }
    let (used, wall) = watch.end();
    context.finish();
    let mut stats = std::mem::replace(
        &mut *context.stats.borrow_mut(),
        Stats::new(&context.plan, spec.measure),
    );
    stats.round.listen_events = context.live.listened.load(Relaxed) - listened;
    let error = failed.borrow_mut().take();
    ThreadResult {
        stats,
        used,
        wall,
        error,
    }
}

/// Reads this thread's use of the processor while measuring.
struct CpuWatch {
    began: Option<(Instant, ThreadUse)>,
    last: (Instant, Duration),
}

impl CpuWatch {
    fn new(context: &RoundState) -> Self {
        let began = Instant::now() >= context.round.measure;
        Self {
            began: began.then(|| (Instant::now(), ThreadUse::now())),
            last: (Instant::now(), ThreadUse::now().cpu),
        }
    }

    fn look(&mut self, context: &RoundState) {
        let now = Instant::now();
        if self.began.is_none() && now >= context.round.measure {
            self.began = Some((now, ThreadUse::now()));
        }
        if now.duration_since(self.last.0) >= Duration::from_millis(500) {
            let cpu = ThreadUse::now().cpu;
            let share = cpu.saturating_sub(self.last.1).as_secs_f64()
                / now.duration_since(self.last.0).as_secs_f64();
            // A thread that polls without pause always uses a whole processor.
            if context.is_closed() || !context.plan.busy_poll {
                context.live.busy_ppm.store((share * 1e6) as u64, Relaxed);
            }
            self.last = (now, cpu);
        }
        if now >= context.round.measure {
            context.roll(now);
        }
    }

    fn end(self) -> (ThreadUse, Duration) {
        match self.began {
            Some((at, used)) => (ThreadUse::now().since(used), at.elapsed()),
            None => (ThreadUse::default(), Duration::ZERO),
        }
    }
}
