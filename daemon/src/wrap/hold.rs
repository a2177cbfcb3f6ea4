//! Calls that wait for a person. Each has a thread, so that the client's other messages go on.

use super::{
    INTERNAL_ERROR, INVALID_PARAMS,
    approvals::{Approvals, ApprovedCall, Passage},
    filter::{Filter, Rejected},
    log,
};
use crate::{
    approvals::{HELD_MAX, Settled, Waiter},
    bounds::Bounds,
    clock,
    drain::{Drain, Phase},
    lock,
};
use proto::{
    approval::Approval,
    held::{Clearance, HeldCall, Inquiry, Notice, Progress, WrongState},
    mcp::{self, Capabilities, Era, bridge::legacy_question},
    policy::{Code, Denial},
    replies::is_same_id,
    scan::{self, Body, Envelope, Sender, Value},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// What the ids of the questions to the client's user begin with.
const QUESTION: &str = "tollgate-confirmation-";

/// What the server is sent, or else the client.
type Checked = Result<Vec<u8>, Rejected>;

pub(super) struct Holds<'a> {
    filter: &'a Mutex<Filter>,
    approvals: Arc<Approvals>,
    /// Writes to the client.
    print: fn(&[u8]),
    /// Of the session.
    capabilities: Mutex<Capabilities>,
    /// By the id of their question. A call that is removed from here is cancelled.
    calls: Mutex<HashMap<String, Entry>>,
    /// Draining once the client has closed its end.
    input: Drain,
}

struct Entry {
    /// Of the request, JSON text.
    id: Vec<u8>,
    /// For the result of its question; `None`: an error.
    answers: mpsc::Sender<Option<Vec<u8>>>,
}

/// A call that has its place, and needs its thread.
pub(super) struct HeldRequest {
    key: String,
    id: Vec<u8>,
    era: Era,
    can_confirm: bool,
    /// Without the state of this process.
    inner: Vec<u8>,
    progress: Progress,
    answers: mpsc::Receiver<Option<Vec<u8>>>,
}

impl<'a> Holds<'a> {
    /// `None`: the policy asks nobody.
    pub(super) fn of(filter: &'a Mutex<Filter>, print: fn(&[u8])) -> Option<Self> {
        let approvals = lock(filter).approvals()?;
        Some(Self {
            filter,
            approvals,
            print,
            capabilities: Mutex::default(),
            calls: Mutex::default(),
            input: Drain::default(),
        })
    }

    /// Checks a message of the client. A call that is held goes to `hold`, and has no reply yet.
    pub(super) fn check(&self, message: &Envelope<'_>, hold: impl FnOnce(HeldRequest)) -> Checked {
        if message.method == "initialize" {
            *lock(&self.capabilities) = Capabilities::of(message);
        }
        if let Some(id) = message.cancelled_request_id() {
            lock(&self.calls).retain(|_, call| !is_same_id(&call.id, id));
        }
        let answered = message.id.filter(|_| message.method.is_empty());
        if let Some(key) = answered.and_then(|id| Value::new(id).as_str())
            && key.starts_with(QUESTION)
        {
            if let Some(call) = lock(&self.calls).get(&*key) {
                let _ = call.answers.try_send(message.result.map(<[u8]>::to_vec));
            }
            return Err(None);
        }
        let id = message.request_id().unwrap_or_default();
        let (seal, unix_ms) = (self.approvals.seal(), clock::now().unix_ms);
        let digest = || self.approvals.origin().digest(message, seal.sealer);
        let resumed = (message.request_state && !id.is_empty() && Progress::is_in(message))
            .then(|| Progress::resume(message, &seal, digest, unix_ms));
        let (progress, inner) = match resumed.flatten() {
            Some(resumed) => resumed.map_err(|WrongState| wrong_state(id))?,
            None => {
                let mut passage = Passage::default();
                let checked = lock(self.filter).check(message, &mut passage);
                if !passage.clearance.holds() {
                    return checked;
                }
                (Progress::default(), message.raw.to_vec())
            }
        };
        let (era, capabilities) = match message.meta_version {
            Some(_) => (Era::Modern, Capabilities::of(message)),
            None => (Era::Legacy, lock(&self.capabilities).clone()),
        };
        let (key, (sender, answers)) = (
            format!("{QUESTION}{}", clock::request_id()),
            mpsc::channel(1),
        );
        let mut calls = lock(&self.calls);
        if calls.len() >= HELD_MAX {
            let denial = Denial::new(
                Code::Overloaded,
                "(gateway)",
                "Too many calls wait for a person",
            );
            return Err(Some(denial.to_message(id, era, clock::request_id(), false)));
        }
        let entry = Entry {
            id: id.to_vec(),
            answers: sender,
        };
        calls.insert(key.clone(), entry);
        drop(calls);
        hold(HeldRequest {
            key,
            id: id.to_vec(),
            era,
            can_confirm: capabilities.shows_forms(),
            inner,
            progress,
            answers,
        });
        Err(None)
    }

    /// Blocks until the call is admitted, answered or cancelled.
    pub(super) fn wait(&self, mut request: HeldRequest) -> Checked {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build();
        let checked = match runtime {
            Ok(runtime) => runtime.block_on(self.advance(&mut request)),
            Err(error) => Err(failed(&request.id, &error.to_string())),
        };
        match lock(&self.calls).remove(&request.key) {
            None if checked.is_err() => Err(None),
            Some(_) | None => checked,
        }
    }

    /// The client has closed its end: held calls are answered at once.
    pub(super) fn close(&self) {
        self.input.advance(Phase::Draining);
    }

    /// Judges the call, gets what it needs, and judges it again. The policy of a process never changes.
    async fn advance(&self, request: &mut HeldRequest) -> Checked {
        let mut passage = Passage::default();
        let checked = self.judge(request, &mut passage);
        let Some(call) = passage.clearance.take_held() else {
            return checked;
        };
        let approved = self.clear(request, &call).await?;
        let mut passage = Passage {
            clearance: Clearance::of(&call),
            approved: Some(approved.into()),
            approval: request.progress.last_approval(),
        };
        let is_cancelled = !lock(&self.calls).contains_key(&request.key);
        let checked = match is_cancelled {
            true => Err(None),
            false => self.judge(request, &mut passage),
        };
        if let Some(yes) = passage.approved.and_then(|unused| unused.yes) {
            yes.release().await;
        }
        checked
    }

    fn judge(&self, request: &HeldRequest, passage: &mut Passage) -> Checked {
        match scan::read(&request.inner, &Bounds::default().scan(), Sender::Client) {
            Ok(Body::One(message)) => lock(self.filter).check(&message, passage),
            Ok(Body::Batch(_)) | Err(_) => Err(failed(&request.id, "The request cannot be edited")),
        }
    }

    /// Waits for the call's people.
    async fn clear(
        &self,
        request: &mut HeldRequest,
        call: &HeldCall,
    ) -> Result<ApprovedCall, Rejected> {
        let approvals = &self.approvals;
        let waiter = Waiter {
            desk: &approvals.desk,
            request: clock::request_id(),
            can_confirm: request.can_confirm,
            names_approvals: false,
            announce: &|approval| self.announce(approval),
        };
        let is_modern = request.era == Era::Modern;
        let approved = |progress: &Progress, yes| ApprovedCall {
            call: call.forwarded(progress),
            yes,
        };
        let (notice, again) = loop {
            let answers = &mut request.answers;
            let patience = async {
                tokio::select! {
                    () = sleep(approvals.hold) => {}
                    () = self.closed() => {}
                    () = async { while answers.recv().await.is_some() {} } => {}
                }
            };
            match waiter.settle(call, &mut request.progress, patience).await {
                Settled::Cleared(yes) => return Ok(approved(&request.progress, Some(yes))),
                Settled::Claim(claim) if approvals.take_claim(claim) => {
                    return Ok(approved(&request.progress, None));
                }
                Settled::Claim(_) | Settled::WrongState => return Err(wrong_state(&request.id)),
                Settled::Confirm(inquiry) if is_modern => {
                    break (inquiry.unanswered(), Some(Some(inquiry)));
                }
                Settled::Confirm(inquiry) => {
                    if !self.confirm(request, inquiry).await {
                        break (inquiry.unanswered(), None);
                    }
                }
                Settled::Open(_, notice) => {
                    let goes_on = is_modern
                        && !approvals.hold.is_zero()
                        && self.input.phase() == Phase::Running;
                    break (notice, goes_on.then_some(None));
                }
                Settled::Over(_, notice) => break (notice, None),
            }
        };
        let again = again.and_then(|inquiry| {
            (approvals.seal()).again(call, &mut request.progress, &request.id, inquiry)
        });
        Err(Some(again.unwrap_or_else(|| {
            log_notice(&notice);
            if let Some(recorder) =
                lock(self.filter).recorder(waiter.request, &request.inner, request.era)
            {
                recorder.approval(request.progress.last_approval());
                recorder.denied(&Denial::new(notice.code, notice.rule.clone(), ""));
            }
            notice.to_message(&request.id, request.era, waiter.request, call.hides_rule)
        })))
    }

    /// Asks the user of the session, and notes the answer. Returns whether one came.
    async fn confirm(&self, request: &mut HeldRequest, inquiry: &Inquiry) -> bool {
        request.progress.note_question(inquiry);
        (self.print)(&legacy_question(&inquiry.elicitation(), &request.key));
        let answer = tokio::select! {
            biased;
            answer = timeout(Duration::from_millis(inquiry.life_ms), request.answers.recv()) => answer.ok().flatten(),
            () = self.closed() => None,
        };
        let noted = answer.map(|result| request.progress.note_answer(result.as_deref()));
        noted.is_some()
    }

    async fn closed(&self) {
        Drain::reached(&mut self.input.subscribe(), Phase::Draining).await;
    }

    /// The command goes to standard error alone: an agent with a shell would run it.
    fn announce(&self, approval: &Approval) {
        let directory = &self.approvals.directory;
        let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
        log(format_args!(
            "{:?} waits for your approval. In a terminal, run: tollgate approvals approve {} --state '{}'",
            approval.question.tool,
            approval.id,
            directory.display().to_string().replace('\'', r"'\''")
        ));
    }
}

/// Without its text, which may quote arguments.
fn log_notice(notice: &Notice) {
    let why = notice.state.unwrap_or(notice.code.as_str());
    log(format_args!(
        "a held call was not forwarded: {why} {}",
        notice.rule
    ));
}

fn wrong_state(id: &[u8]) -> Rejected {
    Some(mcp::error(
        Some(id),
        INVALID_PARAMS,
        WrongState::MESSAGE,
        None,
    ))
}

fn failed(id: &[u8], why: &str) -> Rejected {
    Some(mcp::error(Some(id), INTERNAL_ERROR, why, None))
}
