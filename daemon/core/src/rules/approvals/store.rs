//! Where approvals are asked for, answered and spent.

use super::{
    TrialCaller,
    asked::AskedCalls,
    large::{self, LargeArguments},
};
use crate::state::storage::{Storage, StorageError};
use cluster::handle::{ControlState, Error, Handle};
use daemon_base::{clock, lock};
use proto::{grant::TokenHash, held::Inquiry};
use proto_ledger::{
    approval::{Answer, Approval, ApprovalId, Approver, Change, Fingerprint, Page, Query, Refusal},
    command::Role,
    id::{NodeId, RequestId},
};
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

const LOG: &str = "daemon::approvals::store";

/// How often a node looks for answers while calls are held. All of them share one look.
const LOOK_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum ApprovalError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{}", cluster_problem(.0))]
    Cluster(#[from] Error),
    #[error("the approvals in the state directory cannot be used: {0}")]
    Directory(#[from] io::Error),
}

impl From<StorageError> for ApprovalError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Cluster(error) => Self::Cluster(error),
            StorageError::Directory { error, .. } => Self::Directory(error),
            StorageError::Content(why) => Self::Directory(io::Error::other(why)),
        }
    }
}

fn cluster_problem(error: &Error) -> String {
    match error {
        Error::Unreachable => "the cluster's leader did not reply".into(),
        other => other.to_string(),
    }
}

/// Proof that a yes was spent for one attempt to forward a call.
#[derive(Debug)]
pub struct SpentApproval {
    pub id: ApprovalId,
    attempt: u64,
}

#[derive(Debug)]
pub struct ApprovalStore {
    storage: Storage,
    /// The approvals that were open at the last look, and when that began.
    open: Mutex<Option<(Instant, Vec<ApprovalId>)>>,
    looking: tokio::sync::Mutex<()>,
    large: LargeArguments,
    /// The requests in flight that are trial calls.
    pub(super) trials: Mutex<Vec<(RequestId, TrialCaller)>>,
    pub(super) asked: AskedCalls,
    /// Some approval that this node has asked for, or has taken an answer to, may be pending.
    may_have_pending: AtomicBool,
}

impl ApprovalStore {
    pub fn in_cluster(handle: Handle) -> Self {
        Self::new(Storage::Cluster(handle))
    }

    /// For `wrap`, whose processes share a state directory.
    pub fn in_directory(directory: PathBuf) -> Self {
        Self::new(Storage::Directory(directory))
    }

    fn new(storage: Storage) -> Self {
        Self {
            storage,
            open: Mutex::default(),
            looking: tokio::sync::Mutex::default(),
            large: LargeArguments::default(),
            trials: Mutex::default(),
            asked: AskedCalls::default(),
            may_have_pending: AtomicBool::new(true),
        }
    }

    /// In a directory there are no nodes, and this is zero.
    pub fn node(&self) -> NodeId {
        self.storage.handle().map_or(NodeId(0), Handle::node)
    }

    pub(super) fn is_lease_client(&self) -> bool {
        let handle = self.storage.handle();
        handle.is_some_and(|handle| handle.role() != Role::Voter)
    }

    /// Whether other `wrap`s may keep their approvals here too, under the same node.
    pub(super) fn is_in_directory(&self) -> bool {
        self.storage.directory().is_some()
    }

    /// Whether this version of the control plane is the newest that a leader has confirmed here.
    pub(super) fn is_newest(&self, version: u64) -> bool {
        match self.storage.handle().map(Handle::control_state) {
            Some(ControlState::Unread | ControlState::Unconfirmed(_)) => false,
            Some(ControlState::Confirmed(control)) => version >= control.version(),
            None => true,
        }
    }

    /// The other voters, each with whether this one reaches it. `None`: this is no voter.
    pub(super) async fn other_voters(&self) -> Option<Vec<(NodeId, bool)>> {
        let handle = self.storage.handle()?;
        if handle.role() != Role::Voter {
            return None;
        }
        let others = handle
            .members()
            .await
            .into_iter()
            .filter(|member| member.role == Role::Voter && member.node != handle.node());
        Some(
            others
                .map(|member| (member.node, member.reachable != Some(false)))
                .collect(),
        )
    }

    pub(super) fn note_pending(&self) {
        self.may_have_pending.store(true, Relaxed);
    }

    pub(super) fn take_may_have_pending(&self) -> bool {
        self.may_have_pending.swap(false, Relaxed)
    }

    pub(super) fn sweep(&self) {
        self.large.sweep();
    }

    /// The approval that answers this inquiry now: open, approved or refused. If there is none, one is opened.
    pub async fn ask(&self, inquiry: &Inquiry) -> Result<Approval, ApprovalError> {
        self.keep_arguments(inquiry).await?;
        let id = ApprovalId::new(u32::from_le_bytes(clock::random()));
        let question = inquiry.for_approvers();
        let Inquiry {
            fingerprint,
            life_ms,
            terms,
            ..
        } = inquiry.clone();
        let change = Change::AskWith {
            id,
            fingerprint,
            question,
            life_ms,
            terms: terms.into(),
        };
        self.change(change).await
    }

    /// Keeps the arguments of an inquiry whose question has only an excerpt.
    pub(super) async fn keep_arguments(&self, inquiry: &Inquiry) -> Result<(), ApprovalError> {
        let Some((whole, text)) = inquiry
            .terms
            .whole_arguments
            .zip(inquiry.whole_arguments.clone())
        else {
            return Ok(());
        };
        let sha256 = TokenHash(whole.sha256);
        match self.storage.directory() {
            None => self.large.keep(
                sha256,
                &inquiry.question.grant,
                text,
                Duration::from_millis(inquiry.life_ms),
            ),
            Some(path) => {
                let path = path.to_owned();
                let saved = spawn_blocking(move || large::save(&path, sha256, &text)).await;
                saved.map_err(io::Error::other)??;
            }
        }
        Ok(())
    }

    /// The large arguments with this hash, if they are kept here.
    pub fn arguments(&self, sha256: TokenHash) -> Option<Arc<str>> {
        match self.storage.directory() {
            None => self.large.get(sha256),
            Some(path) => large::load(path, sha256),
        }
    }

    /// The answer of the user of `wrap`, whose role nothing withdraws.
    pub async fn answer(
        &self,
        id: ApprovalId,
        by: &str,
        yes: bool,
        note: &str,
    ) -> Result<Approval, ApprovalError> {
        let approver = Approver {
            node: self.node(),
            proof: String::new(),
            account: None,
        };
        self.answer_as(id, (by, approver), yes, note).await
    }

    pub async fn answer_as(
        &self,
        id: ApprovalId,
        (by, approver): (&str, Approver),
        yes: bool,
        note: &str,
    ) -> Result<Approval, ApprovalError> {
        let answer = Answer {
            by: by.to_owned(),
            yes,
            note: note.trim().to_owned(),
            nonce: u64::from_le_bytes(clock::random()),
        };
        self.change(Change::AnswerAs {
            id,
            answer,
            approver,
        })
        .await
    }

    /// Spends a yes; of all who try, one succeeds. After an error the call must not be forwarded.
    pub async fn spend(
        &self,
        id: ApprovalId,
        fingerprint: Fingerprint,
        request: RequestId,
    ) -> Result<SpentApproval, ApprovalError> {
        let attempt = u64::from_le_bytes(clock::random());
        let change = Change::Use {
            id,
            fingerprint,
            attempt,
            request: request.0,
        };
        self.change(change).await?;
        Ok(SpentApproval { id, attempt })
    }

    /// Gives a yes back whose call was certainly not sent. If that fails, the yes stays spent.
    pub async fn release(&self, SpentApproval { id, attempt }: SpentApproval) {
        if let Err(error) = self.change(Change::Release { id, attempt }).await {
            tracing::warn!(target: LOG, %id, %error, "an approval stays spent although its call was not sent");
        }
    }

    /// Returns once an approval that was open is no longer. It does not return while the approvals cannot be read.
    pub async fn wait_for_answer(&self, id: ApprovalId) {
        let mut after = clock::tokio_instant();
        loop {
            sleep(LOOK_PAUSE).await;
            let _turn = self.looking.lock().await;
            let is_recent = lock(&self.open).as_ref().is_some_and(|(at, _)| *at > after);
            if !is_recent {
                let began = clock::tokio_instant();
                let Ok(page) = self.read(Self::OPEN_IDS).await else {
                    continue;
                };
                *lock(&self.open) = Some((began, page.open));
            }
            if let Some((at, open)) = &*lock(&self.open) {
                if !open.contains(&id) {
                    return;
                }
                after = *at;
            }
        }
    }

    pub(super) const OPEN_IDS: Query = Query::List {
        open: true,
        skip: 0,
        most: 0,
    };

    pub async fn get(&self, id: ApprovalId) -> Result<Approval, ApprovalError> {
        let found = self.read(Query::One(id)).await?.approvals.pop();
        Ok(found.ok_or(Refusal::Unknown)?)
    }

    pub async fn read(&self, query: Query) -> Result<Page, ApprovalError> {
        Ok(self.storage.run(query).await?)
    }

    pub(super) async fn change(&self, change: Change) -> Result<Approval, ApprovalError> {
        let changed = self.storage.run(change).await;
        self.note_pending();
        Ok(changed??)
    }
}
