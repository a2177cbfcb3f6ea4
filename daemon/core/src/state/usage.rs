//! Keeps a copy of every node's totals on every voter, outside the Raft log.
//!
//! Voters fetch what is newer than their own copies. A node also hands its parts over when it
//! starts, so that a kill is noticed, and when it ends, since it may never come back. Both use one
//! exchange of frames, each of which begins with its length:
//!
//! ```text
//! ─► a greeting, the parts that are handed over, an empty frame
//! ◄─ the parts that are asked for, an empty frame, the number of the run that answers
//! ```

use super::peers::{Peers, Preface};
use cluster::handle::{Awaited, RelayStream, Relayed};
use daemon_base::{
    audit::totals::{DailyTotals, Day, Header, PART_BYTES_MAX},
    clock,
};
use futures_util::future::join_all;
use proto::admin::Unheard;
use proto_ledger::command::{NodeId, Role};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    task::spawn_blocking,
    time::{sleep, timeout},
};

const LOG: &str = "daemon::usage";

/// A node saves this often, and a voter fetches as often, so a kill loses less than a minute.
const PAUSE: Duration = Duration::from_secs(25);
/// Every so many rounds, a voter compares all days and not only the last.
const ROUNDS_TO_ALL_DAYS: u64 = 144;
/// How long a frame may take, and how long a node that ends waits for the voters.
const FRAME_WAIT: Duration = Duration::from_secs(10);
const END_WAIT: Duration = Duration::from_secs(3);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default, Serialize, Deserialize)]
struct Greeting {
    /// The first day that is asked for, and the parts that the voter has of those days.
    from: Option<Day>,
    known: Vec<Header>,
    /// The other node saves first.
    is_for_report: bool,
    /// The sender is about to be removed, so the other voter first fetches all that it has.
    #[serde(default)]
    is_leaving: bool,
}

/// This node's side of the exchanges.
pub struct Copies {
    pub totals: Arc<DailyTotals>,
    peers: Arc<Peers>,
    /// Since its start it has compared all days with another voter, or there is none.
    has_all_days: AtomicBool,
    /// Its first round of fetching is over.
    has_fetched: AtomicBool,
}

/// What one round of fetching has come to.
#[derive(Default)]
pub struct Fetched {
    /// The runs that have answered.
    pub runs: Vec<u64>,
    /// The members that have not.
    pub unheard: Vec<(NodeId, Unheard)>,
    /// This node may lack parts of any day.
    pub is_partial: bool,
}

impl Copies {
    pub fn new(totals: Arc<DailyTotals>, peers: Arc<Peers>) -> Arc<Self> {
        totals.belong_to(peers.own());
        Arc::new(Self {
            totals,
            peers,
            has_all_days: AtomicBool::new(false),
            has_fetched: AtomicBool::new(false),
        })
    }

    /// Opens today's part. To be called before any call runs, and after a leader has had time to
    /// tell the cluster's clock.
    pub async fn begin(&self) {
        self.follow_clock();
        // A disk that is full must not keep the gateway from starting. The next attempt reports it.
        let _ = on_disk(&self.totals, DailyTotals::save).await;
    }

    fn follow_clock(&self) {
        let now = clock::now();
        self.totals
            .follow_clock(self.peers.handle().ledger_ms(now), now);
    }

    /// What this voter still needs before another one may stop. With a new volume, that includes
    /// the totals, since the next voter may lose its own.
    pub fn awaited(&self) -> Option<&'static str> {
        let handle = self.peers.handle();
        let has_copies = self.peers.are_possible() && handle.role() == Role::Voter;
        let totals = (has_copies && !self.has_fetched.load(Relaxed))
            .then_some("this voter has not fetched the totals of usage yet");
        handle.local().awaited.map(Awaited::text).or(totals)
    }

    /// Runs until it is dropped.
    pub async fn keep(self: Arc<Self>) {
        let following = async {
            let mut confirmations = self.peers.handle().freshness();
            while confirmations.changed().await.is_ok() {
                self.follow_clock();
            }
        };
        let catching_up = async {
            self.peers.handle().caught_up().await;
            self.fetch(self.totals.today(), false).await;
            self.has_fetched.store(true, Relaxed);
        };
        let announcing = async {
            while !self.hand_over().await {
                sleep(HAND_OVER_PAUSE).await;
            }
        };
        let saving = async {
            let mut has_failed = false;
            for round in 1..=u64::MAX {
                sleep(PAUSE).await;
                let saved = on_disk(&self.totals, |totals| {
                    totals.save().and(totals.store.sweep())
                })
                .await;
                if let Some(error) = saved.as_ref().err().filter(|_| !has_failed) {
                    tracing::warn!(target: LOG, %error, "the totals of usage cannot be saved, and stay in memory");
                }
                has_failed = saved.is_err();
                let days = if round % ROUNDS_TO_ALL_DAYS == 0 {
                    Day::KEPT
                } else {
                    1
                };
                self.fetch(self.totals.today().before(days), false).await;
            }
        };
        tokio::join!(following, catching_up, announcing, saving);
    }

    /// Closes this run's parts, and hands them over. To be called when no call runs any more.
    pub async fn end(&self) {
        self.totals.end();
        if let Err(error) = on_disk(&self.totals, DailyTotals::save).await {
            tracing::warn!(target: LOG, %error, "the last totals of usage are lost");
        }
        let _ = timeout(END_WAIT, self.hand_over()).await;
    }

    /// Brings this node's copies of these days up to date, for a report.
    pub async fn refresh(&self, from: Day) -> Fetched {
        let (saved, mut fetched) = tokio::join!(
            on_disk(&self.totals, DailyTotals::save),
            self.fetch(from, true)
        );
        fetched.is_partial |= saved.is_err();
        fetched
    }

    fn oldest_day(&self) -> Day {
        self.totals.today().before(Day::KEPT)
    }

    /// The parts for a backup, with what all nodes have counted until now.
    pub async fn backup(&self) -> Box<dyn Iterator<Item = Vec<u8>> + Send> {
        self.refresh(self.totals.today().before(1)).await;
        Box::new(self.totals.clone().backup())
    }

    /// Marks the days from this one to today as incomplete, for good. Errors: a sentence for the
    /// operator.
    pub async fn mark_incomplete(&self, first: Day) -> Result<(), String> {
        let marking = on_disk(&self.totals, move |totals| {
            totals.store.mark_incomplete(first, totals.today())
        });
        (marking.await)
            .map_err(|error| format!("the totals of usage cannot be marked as incomplete: {error}"))
    }

    /// Brings all that these nodes have to a voter that stays, and returns those for which that has
    /// failed.
    pub async fn save_from(&self, leaving: &[NodeId]) -> Vec<NodeId> {
        let fetched = self.refresh(self.oldest_day()).await;
        let unheard = fetched.unheard.into_iter().map(|(node, _)| node);
        let mut failed: Vec<_> = unheard.filter(|node| leaving.contains(node)).collect();
        let mut staying: Vec<_> = self.peers.handle().voters().into_keys().collect();
        staying.retain(|node| !leaving.contains(node));
        if leaving.contains(&self.peers.own()) && !staying.is_empty() {
            let greeting = Greeting {
                is_leaving: true,
                ..Greeting::default()
            };
            let asked = staying
                .iter()
                .map(|node| self.exchange(*node, &greeting, &[]));
            if !join_all(asked).await.iter().any(Result::is_ok) {
                failed.push(self.peers.own());
            }
        }
        failed
    }

    /// Returns whether another voter has the parts, or none is needed.
    async fn hand_over(&self) -> bool {
        let mut voters: Vec<_> = self.peers.handle().voters().keys().copied().collect();
        let is_voter = voters.contains(&self.peers.own());
        voters.retain(|node| *node != self.peers.own());
        let mut own = self.totals.store.headers(self.totals.today().before(1));
        own.retain(|header| header.run == self.totals.run);
        let is_needless = !self.peers.are_possible() || is_voter && voters.is_empty();
        let greeting = Greeting::default();
        let answers = join_all(
            voters
                .iter()
                .map(|node| self.exchange(*node, &greeting, &own)),
        )
        .await;
        is_needless || answers.iter().any(Result::is_ok)
    }

    async fn fetch(&self, mut from: Day, is_for_report: bool) -> Fetched {
        let handle = self.peers.handle();
        let mut fetched = Fetched::default();
        if handle.role() == Role::Client {
            fetched.is_partial = true;
            return fetched;
        }
        if !self.has_all_days.load(Relaxed) {
            from = from.min(self.oldest_day());
        }
        let greeting = Greeting {
            from: Some(from),
            known: self.totals.store.headers(from),
            is_for_report,
            is_leaving: false,
        };
        let mut others = handle.members().await;
        others.retain(|member| member.node != self.peers.own());
        let asked = others
            .iter()
            .map(|member| self.exchange(member.node, &greeting, &[]));
        let answers = join_all(asked).await;
        let mut has_all_days = others.iter().all(|member| member.role == Role::Client);
        for (member, answer) in others.into_iter().zip(answers) {
            has_all_days |= answer.is_ok() && member.role == Role::Voter;
            match answer {
                Ok(run) => fetched.runs.push(run),
                Err(why) => {
                    let node = member.name;
                    let why = why.to_string();
                    fetched.unheard.push((member.node, Unheard { node, why }));
                }
            }
        }
        fetched.is_partial = !(self.has_all_days.fetch_or(has_all_days, Relaxed) || has_all_days);
        fetched
    }

    /// Returns the other node's run.
    async fn exchange(
        &self,
        node: NodeId,
        greeting: &Greeting,
        parts: &[Header],
    ) -> io::Result<u64> {
        let preface = Preface {
            is_for_totals: true,
            ..Preface::of_node()
        };
        let stream = self.peers.try_connect(node, preface).await;
        let stream = &mut stream.map_err(|_| io::Error::other("it cannot be reached"))?;
        write_frame(stream, &serde_json::to_vec(greeting)?).await?;
        send_parts(&self.totals, stream, parts).await?;
        take_parts(&self.totals, stream).await?;
        timeout(FRAME_WAIT, stream.read_u64()).await?
    }
}

/// The other side of [`Copies::exchange`]. Only a voter is told what callers have done.
pub(crate) async fn answer(copies: &Copies, relayed: &mut Relayed) -> io::Result<()> {
    let totals = &copies.totals;
    let stream = &mut relayed.stream;
    let greeting: Greeting = serde_json::from_slice(&read_frame(stream).await?)?;
    take_parts(totals, stream).await?;
    let is_voter = copies.peers.handle().voters().contains_key(&relayed.origin);
    if !is_voter && (greeting.from.is_some() || greeting.is_leaving) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    if greeting.is_leaving {
        let fetched = Box::pin(copies.refresh(copies.oldest_day())).await;
        if fetched
            .unheard
            .iter()
            .any(|(node, _)| *node == relayed.origin)
        {
            return Err(io::ErrorKind::NotConnected.into());
        }
    }
    let mut newer = Vec::new();
    if let Some(from) = greeting.from {
        if greeting.is_for_report {
            on_disk(totals, DailyTotals::save).await?;
        }
        let known: HashMap<_, _> = greeting
            .known
            .iter()
            .map(|own| (own.id, own.revision))
            .collect();
        newer = totals.store.headers(from);
        newer.retain(|own| own.revision > known.get(&own.id).copied().unwrap_or(0));
    }
    send_parts(totals, stream, &newer).await?;
    stream.write_u64(totals.run).await?;
    stream.shutdown().await
}

async fn send_parts(
    totals: &Arc<DailyTotals>,
    stream: &mut RelayStream,
    parts: &[Header],
) -> io::Result<()> {
    for &header in parts {
        let bytes = on_disk(totals, move |totals| totals.store.read(&header)).await?;
        write_frame(stream, &bytes).await?;
    }
    write_frame(stream, &[]).await
}

async fn take_parts(totals: &Arc<DailyTotals>, stream: &mut RelayStream) -> io::Result<()> {
    loop {
        let bytes = read_frame(stream).await?;
        if bytes.is_empty() {
            return Ok(());
        }
        on_disk(totals, move |totals| totals.store.put(&bytes)).await?;
    }
}

async fn write_frame(stream: &mut RelayStream, bytes: &[u8]) -> io::Result<()> {
    let writing = async {
        stream.write_u32(bytes.len() as u32).await?;
        stream.write_all(bytes).await
    };
    timeout(FRAME_WAIT, writing).await?
}

async fn read_frame(stream: &mut RelayStream) -> io::Result<Vec<u8>> {
    let reading = async {
        let length = stream.read_u32().await? as usize;
        if length > PART_BYTES_MAX {
            return Err(io::Error::other("its reply cannot be read"));
        }
        let mut bytes = vec![0; length];
        stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    };
    timeout(FRAME_WAIT, reading).await?
}

async fn on_disk<T: Send + 'static>(
    totals: &Arc<DailyTotals>,
    work: impl FnOnce(&DailyTotals) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let totals = totals.clone();
    spawn_blocking(move || work(&totals)).await?
}
