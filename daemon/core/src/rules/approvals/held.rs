//! Gets the answers that a held call needs, and spends its yes: the part of holding that `serve` and `wrap` share.
//! [`proto::held`] decides what each answer means.

use super::store::{ApprovalError, ApprovalStore, SpentApproval};
use daemon_base::{clock, seal::Sealer, tasks::spawn, view::ActiveView};
use futures_util::future::select_all;
use proto::{
    admit::QUESTION_LIFE_MS,
    held::{HeldCall, Inquiry, Need, Notice, Progress, Seal, Standing, WrongState},
    policy::{Code, Denial},
};
use proto_ledger::{
    approval::{Approval, ApprovalId, Fingerprint, Refusal, State},
    id::RequestId,
};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::runtime::Handle;

/// Most calls that one process holds. Others are answered at once.
pub const HELD_MAX: usize = 256;
/// How often one request reads its approvals at most: once for each answer, and after each race for a yes.
const READS_MAX: usize = 64;
/// How long a request leaves an approval to an equal one that came later. Some clients repeat a call after their own timeout
/// and keep the first connection open, and only the later request would be read.
const NEWER_FIRST: Duration = Duration::from_secs(1);

/// Seals the states of one grant's held calls.
#[derive(Clone, Copy)]
pub struct GrantSeal<'a> {
    pub sealer: &'a Sealer,
    pub grant: &'a str,
}

impl GrantSeal<'_> {
    /// See [`Progress::again`]. With an inquiry, the client's user is asked.
    pub fn again(
        &self,
        call: &HeldCall,
        progress: &mut Progress,
        id: &[u8],
        inquiry: Option<&Inquiry>,
    ) -> Option<Vec<u8>> {
        let life_ms = inquiry.map_or(QUESTION_LIFE_MS, |inquiry| {
            progress.note_question(inquiry, clock::now().unix_ms);
            inquiry.life_ms
        });
        let question = inquiry.map(Inquiry::elicitation);
        let until_ms = clock::now().unix_ms.saturating_add(life_ms);
        progress.again(id, question.as_deref(), call.digest, self, until_ms)
    }
}

impl Seal for GrantSeal<'_> {
    fn seal(&self, plain: &[u8]) -> String {
        let context: [&[u8]; 2] = [b"held call", self.grant.as_bytes()];
        self.sealer.seal(plain, &context, clock::now().unix_ms)
    }

    fn open(&self, sealed: &str) -> Option<Vec<u8>> {
        let context: [&[u8]; 2] = [b"held call", self.grant.as_bytes()];
        (self.sealer).open_any_length(sealed.as_bytes(), &context, clock::now().unix_ms)
    }
}

/// The approvals that are spent for one attempt to forward a call. They are given back when this is dropped, unless the call
/// may have been sent.
pub struct SpentApprovals {
    store: Arc<ApprovalStore>,
    spent: Vec<SpentApproval>,
    pub may_be_sent: bool,
}

impl SpentApprovals {
    fn new(store: &Arc<ApprovalStore>) -> Self {
        Self {
            store: store.clone(),
            spent: Vec::new(),
            may_be_sent: false,
        }
    }

    /// Gives them back now, so that the next attempt finds them.
    pub async fn release(mut self) {
        if let Some(releasing) = self.releasing() {
            // In a task of its own it ends although the client leaves.
            let _ = spawn(releasing).await;
        }
    }

    fn releasing(&mut self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (store, spent) = (self.store.clone(), std::mem::take(&mut self.spent));
        (!self.may_be_sent && !spent.is_empty()).then_some(async move {
            for yes in spent {
                store.release(yes).await;
            }
        })
    }
}

impl Drop for SpentApprovals {
    fn drop(&mut self) {
        if let (Some(releasing), Ok(runtime)) = (self.releasing(), Handle::try_current()) {
            runtime.spawn(releasing);
        }
    }
}

/// What has become of a held call.
pub enum Settled<'a> {
    /// It is judged again, and forwarded if the same rules hold it.
    Cleared(SpentApprovals),
    /// The same, once this claim is taken: it answers its server's question.
    Claim(u128),
    /// The client's user is to be asked.
    Confirm(&'a Inquiry),
    /// An approval is still open.
    Open(ApprovalId, Notice),
    /// It will not be forwarded.
    Over(Option<ApprovalId>, Notice),
    WrongState,
}

/// One request of a held call.
pub struct Waiter<'a> {
    pub store: &'a Arc<ApprovalStore>,
    pub views: &'a ActiveView,
    pub request: RequestId,
    /// The client shows forms to its user, and can be asked now.
    pub can_confirm: bool,
    /// The agent may know the ids of its approvals.
    pub names_approvals: bool,
    /// Hears of each open approval that the call begins to wait for.
    pub announce: &'a dyn Fn(&Approval),
}

impl Waiter<'_> {
    /// Asks for what the call needs, and waits for the answers until `patience` ends.
    pub async fn settle<'c>(
        &self,
        call: &'c HeldCall,
        progress: &mut Progress,
        patience: impl Future<Output = ()>,
    ) -> Settled<'c> {
        match call.need(progress, self.can_confirm) {
            Err(WrongState) => return Settled::WrongState,
            Ok(Need::Claim(claim)) => return Settled::Claim(claim),
            Ok(Need::Confirmation(inquiry)) => return Settled::Confirm(inquiry),
            Ok(Need::Denied(notice)) => return Settled::Over(None, notice),
            Ok(Need::Approvals) => {}
        }
        let mut patience = pin!(patience);
        let mut failure = ApprovalError::Refused(Refusal::Is(State::Used));
        let mut asks = Vec::new();
        for _ in 0..READS_MAX {
            let approvals = match self.approvals(call, progress).await {
                Ok(approvals) => approvals,
                Err(error) => {
                    failure = error;
                    break;
                }
            };
            let last_asks: Vec<_> = approvals
                .iter()
                .map(|approval| approval.details.last_ask)
                .collect();
            if asks.is_empty() {
                asks.clone_from(&last_asks);
            }
            match call.standing(&approvals, self.names_approvals) {
                Standing::Over(id, notice) => return Settled::Over(Some(id), notice),
                Standing::Open(id, notice) => {
                    let open = approvals.iter().filter(|one| one.state == State::Open);
                    let answers = open.map(|one| Box::pin(self.store.wait_for_answer(one.id)));
                    tokio::select! {
                        biased;
                        () = &mut patience => return Settled::Open(id, notice),
                        _ = select_all(answers) => {}
                    }
                }
                Standing::Approved if asks != last_asks => {
                    asks = last_asks;
                    tokio::time::sleep(NEWER_FIRST).await;
                }
                Standing::Approved => match self.spend(&approvals).await {
                    Ok(yes) => return Settled::Cleared(yes),
                    // Another call was quicker, or the yes has ended: the next reading says which.
                    Err(ApprovalError::Refused(_)) => {}
                    Err(error) => {
                        failure = error;
                        break;
                    }
                },
            }
        }
        Settled::Over(progress.last_approval(), denial(&failure).into())
    }

    /// The approvals of a call as they are now. Those that it has none for yet are asked for.
    async fn approvals(
        &self,
        call: &HeldCall,
        progress: &mut Progress,
    ) -> Result<Vec<Approval>, ApprovalError> {
        let mut approvals = Vec::new();
        for inquiry in &call.approvals {
            let inquiry = &*self.store.inquiry_of(self.request, inquiry);
            if let Some(id) = progress.approval(inquiry.fingerprint)
                && let Ok(known) = self.store.get(id).await
                && known.fingerprint == inquiry.fingerprint
                && known.covers(&inquiry.terms)
            {
                self.store.keep_arguments(inquiry).await?;
                approvals.push(known);
                continue;
            }
            let asked = self.store.ask(inquiry).await?;
            progress.note_approval(inquiry.fingerprint, asked.id);
            if asked.state == State::Open {
                (self.announce)(&asked);
            }
            approvals.push(asked);
        }
        Ok(approvals)
    }

    /// Spends all or none. In a task of its own, a yes that is spent just as the client leaves is given back.
    async fn spend(&self, approvals: &[Approval]) -> Result<SpentApprovals, ApprovalError> {
        for (at, approval) in approvals.iter().enumerate() {
            // The admin API refuses such an answer, but two of them may have raced.
            for (_, answer) in &approval.answers {
                if let Some(account) = approval.details.account_of(answer)
                    && approvals[..at]
                        .iter()
                        .any(|other| other.has_under_another_name(account, &answer.by))
                {
                    self.store
                        .change(proto_ledger::approval::Change::Retract {
                            id: approval.id,
                            nonce: answer.nonce,
                        })
                        .await?;
                    return Err(Refusal::Is(State::Open).into());
                }
            }
            if let Some(view) = self.views.load()
                && self
                    .store
                    .retract_withdrawn(approval, self.views, &view)
                    .await?
            {
                return Err(Refusal::Is(State::Open).into());
            }
        }
        let (mut yes, request) = (SpentApprovals::new(self.store), self.request);
        let all: Vec<(ApprovalId, Fingerprint)> = (approvals.iter())
            .map(|approval| (approval.id, approval.fingerprint))
            .collect();
        let spending = spawn(async move {
            for (id, fingerprint) in all {
                let spent = yes.store.spend(id, fingerprint, request).await;
                match spent {
                    Ok(spent) => yes.spent.push(spent),
                    Err(error) => {
                        yes.release().await;
                        return Err(error);
                    }
                }
            }
            Ok(yes)
        });
        spending.await.map_err(std::io::Error::other)?
    }
}

/// For a call whose approval cannot be asked for, or spent.
fn denial(error: &ApprovalError) -> Denial<'static> {
    let (code, retry_after_ms) = match error {
        ApprovalError::Refused(_) => (Code::Overloaded, Some(60_000)),
        ApprovalError::Cluster(_) => (Code::Unreachable, Some(1_000)),
        ApprovalError::Directory(_) => (Code::Unreachable, None),
    };
    let message = format!("This call needs approval, and was not executed: {error}");
    Denial {
        retry_after_ms,
        ..Denial::new(code, "(gateway)", message)
    }
}
