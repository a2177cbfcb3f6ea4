//! Where approvals are asked for, answered and spent.

use super::directory;
use crate::{clock, lock};
use cluster::handle::{Error, Handle};
use proto::{
    approval::{Answer, Approval, ApprovalId, Change, Fingerprint, Page, Query, Question, Refusal},
    command::MemberRefusal,
    id::RequestId,
};
use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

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

impl ApprovalError {
    /// Whether it fails until somebody upgrades the cluster.
    pub fn needs_upgrade(&self) -> bool {
        matches!(self, Self::Cluster(Error::Member(MemberRefusal::Rules)))
    }
}

fn cluster_problem(error: &Error) -> String {
    match error {
        Error::Member(MemberRefusal::Rules) => {
            "approvals need a newer release on every voter of the cluster".into()
        }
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
enum Backing {
    Cluster(Handle),
    Directory(PathBuf),
}

#[derive(Debug)]
pub struct ApprovalStore {
    backing: Backing,
    /// The approvals that were open at the last look, and when that began.
    open: Mutex<Option<(Instant, Vec<ApprovalId>)>>,
    looking: tokio::sync::Mutex<()>,
}

impl ApprovalStore {
    pub fn in_cluster(handle: Handle) -> Self {
        Self::new(Backing::Cluster(handle))
    }

    /// For `wrap`, whose processes share a state directory.
    pub fn in_directory(directory: PathBuf) -> Self {
        Self::new(Backing::Directory(directory))
    }

    fn new(backing: Backing) -> Self {
        Self {
            backing,
            open: Mutex::default(),
            looking: tokio::sync::Mutex::default(),
        }
    }

    /// The approval that answers this fingerprint now: open, approved or refused. If there is none, one is opened.
    pub async fn ask(
        &self,
        fingerprint: Fingerprint,
        question: Arc<Question>,
        life: Duration,
    ) -> Result<Approval, ApprovalError> {
        let change = Change::Ask {
            id: ApprovalId::new(u32::from_le_bytes(clock::random())),
            fingerprint,
            question,
            life_ms: u64::try_from(life.as_millis()).unwrap_or(u64::MAX),
        };
        self.change(change).await
    }

    pub async fn answer(
        &self,
        id: ApprovalId,
        by: &str,
        yes: bool,
        note: &str,
    ) -> Result<Approval, ApprovalError> {
        let answer = Answer {
            by: by.to_owned(),
            yes,
            note: note.trim().to_owned(),
            nonce: u64::from_le_bytes(clock::random()),
        };
        self.change(Change::Answer { id, answer }).await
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
            tracing::warn!(%id, %error, "a yes stays spent although its call was not sent");
        }
    }

    /// Returns once an approval that was open is no longer. It does not return while the approvals cannot be read.
    pub async fn wait_for_answer(&self, id: ApprovalId) {
        let mut after = Instant::now();
        loop {
            sleep(LOOK_PAUSE).await;
            let _turn = self.looking.lock().await;
            let is_recent = lock(&self.open).as_ref().is_some_and(|(at, _)| *at > after);
            if !is_recent {
                let began = Instant::now();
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
        match &self.backing {
            Backing::Cluster(handle) => Ok(handle.approvals(query).await?),
            Backing::Directory(path) => {
                let path = path.clone();
                blocking(move || directory::read(&path, query)).await
            }
        }
    }

    pub(super) async fn change(&self, change: Change) -> Result<Approval, ApprovalError> {
        let changed = match &self.backing {
            Backing::Cluster(handle) => handle.change_approval(change).await?,
            Backing::Directory(path) => {
                let path = path.clone();
                blocking(move || directory::change(&path, &change)).await?
            }
        };
        Ok(changed?)
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, ApprovalError> {
    Ok(spawn_blocking(work).await.map_err(io::Error::other)??)
}
