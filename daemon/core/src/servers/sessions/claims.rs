//! What a reply entitles its grant to, on any node: to use the task that it names, or to continue a call that is paid for.
//! At an endpoint for several servers also: to reach the same server again by a link or by a name without a prefix.
//! The ledger keeps claims beside the locations of sessions, under owners of their own: a grant's claims never count against the
//! bound on its sessions.

use super::hash;
use crate::state::peers::Peers;
use daemon_base::{clock, tasks::spawn};
use dashmap::DashMap;
use futures_util::future::join_all;
use proto::admit::{PaidCall, QUESTION_LIFE_MS};
use proto_ledger::{
    id::{GrantId, ServerName},
    location::{LOCATION_BYTES_MAX, Locate, LocationKey},
};
use std::{cell::Cell, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

/// A task stays its grant's for this long after it was last used, less `TASK_RENEWAL_MS`.
const TASK_LIFE_MS: u64 = 24 * 3_600_000;
const TASK_RENEWAL_MS: u64 = 600_000;
/// How long the tool of a task or a polled call is known after its end.
const CONCLUDED_LIFE_MS: u64 = 3_600_000;
/// The first byte of the value for such a call. The name of its tool follows.
const RUNNING: u8 = b'+';
const CONCLUDED: u8 = b'-';
/// The longest `expires` of a confirmation.
const CONFIRMATION_LIFE_MS: u64 = 24 * 3_600_000;
/// How long a link leads to the server that gave it.
const LINK_LIFE_MS: u64 = 3_600_000;
/// How long a name stays its server's after it was last confirmed.
const NAME_LIFE_MS: u64 = 24 * 3_600_000;
/// No reply waits for the ledger, so the next request may overtake its claim. It looks for that for this long.
const CLAIM_WAIT: Duration = Duration::from_secs(2);
/// How long a node tries to note a claim while others change the same value.
const NOTE_WAIT: Duration = Duration::from_secs(30);
/// Random bytes before a value, by which a node tells its own change from an equal one.
const STAMP_BYTES: usize = 8;
/// A call that waits for its answer is written as its time and its rounds.
const QUESTION_BYTES: usize = 9;
/// Most calls of one price that wait; the oldest make room.
const QUESTIONS_MAX: usize = (LOCATION_BYTES_MAX - STAMP_BYTES) / QUESTION_BYTES;

/// For how long a question that nobody answers keeps the timeouts of its session's calls from running.
const ANSWER_WAIT_MS: u64 = 15 * 60_000;
/// How long the time of a session's last answer is kept.
const ANSWER_LIFE_MS: u64 = 4 * 3_600_000;
/// How many answers may be noted before their questions, and for how long they then count.
const EARLY_ANSWERS_MAX: i32 = 8;
const EARLY_ANSWER_LIFE_MS: u64 = 5_000;
/// Most changes of one session's open questions that wait for the ledger. A server can ask without end.
const CHANGES_WAITING_MAX: usize = 16;

/// A lock for each value that this node is changing, so that its own changes do not compete.
pub(super) type Turns = DashMap<(u64, u64), Arc<Mutex<()>>>;

/// The claims of one grant at one server or endpoint.
#[derive(Clone)]
pub struct Claims {
    pub(super) peers: Arc<Peers>,
    pub(super) turns: Arc<Turns>,
    pub(super) grant: GrantId,
    pub(super) server: ServerName,
}

impl Claims {
    pub(super) fn key(&self, kind: &str, name: &[u8]) -> LocationKey {
        LocationKey {
            owner: hash(&[self.grant.as_bytes(), kind.as_bytes()]),
            id: hash(&[self.server.as_bytes(), name]),
        }
    }

    /// Notes in the background that a task is this grant's.
    pub fn note_task(&self, task: &str) {
        let (claims, key) = (self.clone(), self.key("task", task.as_bytes()));
        spawn(async move {
            let now = clock::now().unix_ms.to_le_bytes();
            let noted = claims.change(key, TASK_LIFE_MS, |_| Some((now.into(), ())));
            timeout(NOTE_WAIT, noted).await
        });
    }

    pub async fn has_task(&self, task: &str) -> bool {
        let key = self.key("task", task.as_bytes());
        let Some(noted) = patiently(async || self.peers.location(key).await).await else {
            return false;
        };
        let noted_ms = noted.last_chunk().map_or(0, |ms| u64::from_le_bytes(*ms));
        if clock::now().unix_ms.saturating_sub(noted_ms) > TASK_RENEWAL_MS {
            self.note_task(task);
        }
        true
    }

    /// Notes in the background which tool has begun a task. A session's own server may number its tasks as another does.
    pub fn note_task_tool(&self, session: Option<u64>, task: &str, tool: Box<str>) {
        let (claims, key) = (self.clone(), self.task_tool_key(session, task));
        spawn(async move {
            let value = |_: &[u8]| Some((tool.as_bytes().into(), ()));
            let _ = timeout(NOTE_WAIT, claims.change(key, TASK_LIFE_MS, value)).await;
        });
    }

    pub async fn task_tool(&self, session: Option<u64>, task: &str) -> Option<String> {
        let key = self.task_tool_key(session, task);
        text(&patiently(async || self.peers.location(key).await).await?)
    }

    fn task_tool_key(&self, session: Option<u64>, task: &str) -> LocationKey {
        self.key(
            "tool",
            &[&session.unwrap_or(0).to_le_bytes(), task.as_bytes()].concat(),
        )
    }

    /// Notes in the background that a call of this tool runs on without a request.
    pub(crate) fn note_detached(&self, call: &[u8], tool: &str) {
        let claims = self.clone();
        let key = self.key("detached", call);
        let value = [&[RUNNING], tool.as_bytes()].concat();
        spawn(async move {
            let noted = claims.change(key, TASK_LIFE_MS, |_| Some((value.clone(), ())));
            let _ = timeout(NOTE_WAIT, noted).await;
        });
    }

    pub(crate) async fn detached_tool(&self, call: &[u8]) -> Option<String> {
        let key = self.key("detached", call);
        let value = patiently(async || self.peers.location(key).await).await?;
        String::from_utf8(value.get(STAMP_BYTES + 1..)?.into()).ok()
    }

    /// Notes that a client has fetched the result of such a call.
    pub(crate) async fn conclude(&self, call: &[u8]) {
        self.note_end(call, CONCLUDED_LIFE_MS).await;
    }

    /// Notes that a cut has ended a task. Its tool stays known, so that a stop can deny its result.
    pub(crate) async fn conclude_by_cut(&self, call: &[u8]) {
        self.note_end(call, TASK_LIFE_MS).await;
    }

    async fn note_end(&self, call: &[u8], life_ms: u64) {
        let concluded =
            |value: &[u8]| Some(([&[CONCLUDED], value.strip_prefix(&[RUNNING])?].concat(), ()));
        let noted = self.change(self.key("detached", call), life_ms, concluded);
        let _ = timeout(CLAIM_WAIT, noted).await;
    }

    pub(crate) async fn is_concluded(&self, call: &[u8]) -> bool {
        let value = self.peers.location(self.key("detached", call)).await;
        value.is_some_and(|value| value.get(STAMP_BYTES) == Some(&CONCLUDED))
    }

    /// Tells the other nodes that follow a task that this one sees to its cancellation, for so
    /// long. Returns `false` if another node has said that first, unless this one `insists`.
    /// Without the ledger, every node cancels.
    pub(crate) async fn take_cancellation(
        &self,
        call: &[u8],
        lasts: Duration,
        insists: bool,
    ) -> bool {
        let life_ms = lasts.as_millis() as u64;
        let is_taken = Cell::new(false);
        let take = |value: &[u8]| {
            let now_ms = clock::now().unix_ms;
            let until_ms = value.first_chunk().map_or(0, |ms| u64::from_le_bytes(*ms));
            is_taken.set(now_ms < until_ms && !insists);
            (!is_taken.get()).then(|| ((now_ms + life_ms).to_le_bytes().into(), ()))
        };
        let taking = self.change(self.key("cancelling", call), life_ms, take);
        let _ = timeout(CLAIM_WAIT, taking).await;
        !is_taken.get()
    }

    /// Notes in the background which address of a host has begun a task, or has asked a question.
    pub(crate) fn note_address(&self, host: &str, name: &str, address: SocketAddr) {
        let claims = self.clone();
        let key = self.address_key(host, name);
        spawn(async move {
            let value = |_: &[u8]| Some((address.to_string().into(), ()));
            let _ = timeout(NOTE_WAIT, claims.change(key, TASK_LIFE_MS, value)).await;
        });
    }

    pub(crate) async fn address(
        &self,
        host: &str,
        name: &str,
        is_patient: bool,
    ) -> Option<SocketAddr> {
        let key = self.address_key(host, name);
        let value = if is_patient {
            patiently(async || self.peers.location(key).await).await
        } else {
            timeout(CLAIM_WAIT, self.peers.location(key)).await.ok()?
        };
        text(&value?)?.parse().ok()
    }

    /// Tasks and questions have owners of their own, so that many questions displace no task.
    fn address_key(&self, host: &str, name: &str) -> LocationKey {
        let kind = name.split(' ').next().unwrap_or_default();
        self.key(
            &format!("{kind} address"),
            format!("{host} {name}").as_bytes(),
        )
    }

    /// Notes in the background which server has linked to these URIs.
    pub fn note_links(&self, uris: Vec<String>, server: ServerName) {
        let claims = self.clone();
        spawn(async move {
            let value = |_: &[u8]| Some((server.as_bytes().into(), ()));
            let keys = uris.iter().map(|uri| claims.key("link", uri.as_bytes()));
            let noted = join_all(keys.map(|key| claims.change(key, LINK_LIFE_MS, value)));
            let _ = timeout(NOTE_WAIT, noted).await;
        });
    }

    /// The server that has linked to a URI last.
    pub async fn linker(&self, uri: &str) -> Option<String> {
        let key = self.key("link", uri.as_bytes());
        text(&patiently(async || self.peers.location(key).await).await?)
    }

    /// The server that a name was given to.
    pub async fn name_owner(&self, name: &str) -> Option<String> {
        let key = self.key("name", name.as_bytes());
        text(&timeout(CLAIM_WAIT, self.peers.location(key)).await.ok()??)
    }

    /// Notes in the background that a name is this server's.
    pub fn note_name(&self, name: &str, server: ServerName) {
        let (claims, key) = (self.clone(), self.key("name", name.as_bytes()));
        spawn(async move {
            let value = |_: &[u8]| Some((server.as_bytes().into(), ()));
            let _ = timeout(NOTE_WAIT, claims.change(key, NAME_LIFE_MS, value)).await;
        });
    }

    /// Notes in the background that a call has ended with a question.
    pub fn note_question(&self, call: PaidCall) {
        let (claims, key) = (
            self.clone(),
            self.key("question", &call.price.to_le_bytes()),
        );
        spawn(async move {
            let added = |value: &[u8]| {
                let mut calls = waiting(call.price, value);
                calls.drain(..calls.len().saturating_sub(QUESTIONS_MAX - 1));
                calls.push(call);
                Some((written(&calls), ()))
            };
            timeout(NOTE_WAIT, claims.change(key, QUESTION_LIFE_MS, added)).await
        });
    }

    /// Takes a call of this price that waits for its answer. Of all nodes that try at once, one gets it.
    pub async fn take_question(&self, price: u128) -> Option<PaidCall> {
        let key = self.key("question", &price.to_le_bytes());
        let taken = |value: &[u8]| {
            let mut calls = waiting(price, value);
            let newest = calls.pop()?;
            Some((written(&calls), newest))
        };
        patiently(async || self.change(key, QUESTION_LIFE_MS, taken).await).await
    }

    /// Notes in the background that a client's user is asked to confirm a call.
    pub(crate) fn note_confirmation(&self, claim: u128) {
        let claims = self.clone();
        let key = self.key("confirmation", &claim.to_le_bytes());
        spawn(async move {
            let noted = claims.change(key, CONFIRMATION_LIFE_MS, |_| Some((vec![RUNNING], ())));
            let _ = timeout(NOTE_WAIT, noted).await;
        });
    }

    /// Uses up the answer to that question. Of all nodes that try, one gets it.
    pub(crate) async fn take_confirmation(&self, claim: u128) -> bool {
        let key = self.key("confirmation", &claim.to_le_bytes());
        let taken = |value: &[u8]| Some((vec![CONCLUDED], *value.first()?));
        patiently(async || self.change(key, CONCLUDED_LIFE_MS, taken).await).await == Some(RUNNING)
    }

    /// Notes in the background that a session has so many more open questions. A question, its answer and the call that waits for
    /// them may each be on another node.
    pub fn note_open_questions(&self, session: u64, more: i32) {
        let key = self.key("open", &session.to_le_bytes());
        let turn = self.turns.entry((key.owner, key.id)).or_default().clone();
        if Arc::strong_count(&turn) > CHANGES_WAITING_MAX {
            return;
        }
        let claims = self.clone();
        spawn(async move {
            let changed = |value: &[u8]| {
                let now_ms = clock::now().unix_ms;
                let open = OpenQuestions::read(value).map_or(0, |before| before.count_at(now_ms));
                let least = if claims.peers.are_possible() {
                    -EARLY_ANSWERS_MAX
                } else {
                    0
                };
                let count = (i32::from(open) + more).clamp(least, i8::MAX.into()) as i8;
                (count != open).then(|| {
                    (
                        [&now_ms.to_le_bytes()[..], &count.to_le_bytes()].concat(),
                        (),
                    )
                })
            };
            let _ = timeout(NOTE_WAIT, claims.change(key, ANSWER_LIFE_MS, changed)).await;
            drop(turn);
        });
    }

    /// How long ago a session last had an open question; zero if it has one now.
    pub async fn since_last_question(&self, session: u64) -> Option<Duration> {
        let noted = self
            .peers
            .location(self.key("open", &session.to_le_bytes()))
            .await?;
        let questions =
            OpenQuestions::read(noted.get(STAMP_BYTES..)?).filter(|read| read.count >= 0)?;
        let since_ms = clock::now().unix_ms.saturating_sub(questions.until_ms());
        Some(Duration::from_millis(since_ms))
    }

    pub(super) async fn read(&self, key: LocationKey) -> Option<Vec<u8>> {
        Some(self.peers.location(key).await?.get(STAMP_BYTES..)?.into())
    }

    /// Replaces a value by what `change` makes of it. `None`: that has declined, or the ledger did not take it.
    pub(super) async fn change<T>(
        &self,
        key: LocationKey,
        life_ms: u64,
        change: impl Fn(&[u8]) -> Option<(Vec<u8>, T)>,
    ) -> Option<T> {
        let turn = self.turns.entry((key.owner, key.id)).or_default().clone();
        let _turn = turn.lock().await;
        let mut expected = self.peers.location(key).await;
        loop {
            let present = expected
                .as_deref()
                .and_then(|value| value.get(STAMP_BYTES..));
            let (value, result) = change(present.unwrap_or_default())?;
            let new: Arc<[u8]> = [&clock::random::<STAMP_BYTES>()[..], &value]
                .concat()
                .into();
            let locate = Locate {
                key,
                expected,
                new: new.clone(),
                life_ms,
            };
            match self.peers.locate(locate).await? {
                held if held == new => return Some(result),
                held => expected = Some(held),
            }
        }
    }
}

/// The questions that a server has asked in a session, and that have no answer yet.
struct OpenQuestions {
    changed_ms: u64,
    /// Below zero where an answer was noted before its question, by another node.
    count: i8,
}

impl OpenQuestions {
    fn read(value: &[u8]) -> Option<Self> {
        let (changed_ms, count) = value.split_first_chunk()?;
        Some(Self {
            changed_ms: u64::from_le_bytes(*changed_ms),
            count: count.first()?.cast_signed(),
        })
    }

    /// When the last of them was answered, or is given up.
    fn until_ms(&self) -> u64 {
        self.changed_ms
            + match self.count {
                1.. => ANSWER_WAIT_MS,
                0 => 0,
                ..0 => EARLY_ANSWER_LIFE_MS,
            }
    }

    fn count_at(&self, now_ms: u64) -> i8 {
        if now_ms < self.until_ms() {
            self.count
        } else {
            0
        }
    }
}

fn text(value: &[u8]) -> Option<String> {
    String::from_utf8(value.get(STAMP_BYTES..)?.into()).ok()
}

/// The calls in a value that can still be continued, oldest first.
fn waiting(price: u128, value: &[u8]) -> Vec<PaidCall> {
    let read = |[time @ .., rounds]: &[u8; QUESTION_BYTES]| PaidCall {
        price,
        unix_ms: u64::from_le_bytes(*time),
        rounds: *rounds,
    };
    let (calls, now) = (value.as_chunks().0.iter().map(read), clock::now());
    calls.filter(|call| call.waits_at(now.unix_ms)).collect()
}

fn written(calls: &[PaidCall]) -> Vec<u8> {
    let bytes = |call: &PaidCall| call.unix_ms.to_le_bytes().into_iter().chain([call.rounds]);
    calls.iter().flat_map(bytes).collect()
}

/// Tries again, at growing intervals, until `CLAIM_WAIT` has passed.
async fn patiently<T>(find: impl AsyncFn() -> Option<T>) -> Option<T> {
    let trying = async {
        let mut pause = Duration::from_millis(5);
        loop {
            match find().await {
                Some(found) => return found,
                None => sleep(pause).await,
            }
            pause = (pause * 2).min(CLAIM_WAIT / 8);
        }
    };
    timeout(CLAIM_WAIT, trying).await.ok()
}
