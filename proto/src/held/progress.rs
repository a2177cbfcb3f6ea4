//! How far a held call has come. A client of 2026-07-28 keeps it for the gateway, sealed, as `requestState`.
//!
//! The `requestState` is valid for an hour, for one grant and call. The server never receives it.
//! If the server asks a question of its own about an approved call, its state travels inside the
//! gateway's, and one answer passes without a second approval. For a held call, every other
//! `requestState` gets JSON-RPC error −32602.

use super::inquiry::{CONSENT, DoubtedTool, Inquiry, REMEMBER};
use crate::{
    admit::{QUESTION_LIFE_MS, target_of},
    mcp::{self, bridge::with_params},
    scan::{Envelope, Object, Value},
};
use proto_ledger::approval::{ApprovalId, Fingerprint};
use serde::{Deserialize, Serialize};

/// How often the official clients repeat a call by themselves. The answer to the next must be final.
const ROUNDS_MAX: u8 = 10;
/// The key of the gateway's question among `inputRequests`.
const CONFIRMATION: &str = "dev.tollgate/confirmation";
/// Nobody reads a question and declines it sooner than this.
const READING_MS: u64 = 2_000;
/// What the gateway's states begin with, so that those of servers are not decrypted.
const PREFIX: &str = "held1.";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// See [`super::Origin::digest`]. Set when it is sealed.
    call: Option<Fingerprint>,
    until_ms: u64,
    /// How often the client was told to call again.
    round: u8,
    pub(super) confirmation: Option<(Fingerprint, Confirmation)>,
    /// Random. It can be taken once, so that a state with the user's yes runs one call. A session's
    /// question has none, since its state never leaves the gateway.
    #[serde(default)]
    confirmation_claim: Option<u128>,
    #[serde(default)]
    asked_ms: u64,
    /// The client has shown the form to nobody: it has declined at once, or has left the field out.
    #[serde(default)]
    pub(super) is_unseen: bool,
    /// The definition that the question offers to settle. The server may list another by the time
    /// of the answer, and that one must stay in doubt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    doubt: Option<DoubtedTool>,
    /// The approvals that this call waits for. It never opens a second one for the same question.
    approvals: Vec<(Fingerprint, ApprovalId)>,
    pub(super) sequel: Option<Sequel>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Confirmation {
    Asked,
    Accepted,
    Declined,
}

/// The call was forwarded, and its server has asked a question of its own. The answer needs no second yes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sequel {
    /// Random. It can be taken once, so that one yes pays for one answer.
    pub claim: u128,
    pub cleared: Vec<Fingerprint>,
    /// The server's `requestState`, JSON text.
    state: Option<String>,
}

/// Encrypts a state for the grant that may present it.
pub trait Seal {
    fn seal(&self, plain: &[u8]) -> String;
    fn open(&self, sealed: &str) -> Option<Vec<u8>>;
}

/// A state of the gateway that has expired, or belongs to another call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongState;

impl WrongState {
    pub const MESSAGE: &str =
        "This requestState is too old, was used, or belongs to another call: call again without it";
}

impl Progress {
    /// Whether a message may carry a state of the gateway.
    pub fn is_in(message: &Envelope<'_>) -> bool {
        target_of(message).is_some() && sealed(message).is_some()
    }

    /// The progress in a repeated call, and that call without what the gateway has added. `None`: it has no state that this
    /// grant was given.
    pub fn resume(
        message: &Envelope<'_>,
        seal: &dyn Seal,
        call: impl FnOnce() -> Fingerprint,
        unix_ms: u64,
    ) -> Option<Result<(Self, Vec<u8>), WrongState>> {
        let plain = seal.open(&sealed(message)?)?;
        let mut progress = match serde_json::from_slice::<Self>(&plain) {
            Ok(progress) if unix_ms < progress.until_ms && progress.call == Some(call()) => {
                progress
            }
            Ok(_) | Err(_) => return Some(Err(WrongState)),
        };
        let answers = message.input_responses.map(Value::new);
        if let Some(answer) = answers.and_then(|answers| answers.get(CONFIRMATION)) {
            progress.note_answer(Some(answer.raw()), unix_ms);
        }
        let request = with_params(message.raw, |params| {
            params.remove("requestState");
            match &progress.sequel {
                Some(Sequel {
                    state: Some(state), ..
                }) => params.set("requestState", state.as_bytes()),
                Some(_) => {}
                None => params.remove("inputResponses"),
            }
        });
        Some(Ok((progress, request)))
    }

    pub fn approval(&self, fingerprint: Fingerprint) -> Option<ApprovalId> {
        let mut known = self.approvals.iter();
        known.find_map(|(own, id)| (*own == fingerprint).then_some(*id))
    }

    /// The approval that audit lines name: the one that was asked for last.
    pub fn last_approval(&self) -> Option<ApprovalId> {
        self.approvals.last().map(|(_, id)| *id)
    }

    pub fn note_approval(&mut self, fingerprint: Fingerprint, id: ApprovalId) {
        self.approvals.retain(|(own, _)| *own != fingerprint);
        self.approvals.push((fingerprint, id));
    }

    /// Notes that the client's user is asked.
    pub fn note_question(&mut self, inquiry: &Inquiry, unix_ms: u64) {
        self.asked_ms = unix_ms;
        self.doubt.clone_from(&inquiry.doubt);
        self.confirmation = Some((inquiry.fingerprint, Confirmation::Asked));
    }

    pub fn note_confirmation_claim(&mut self, claim: u128) {
        self.confirmation_claim = Some(claim);
    }

    /// The claim that must be taken before the call runs on its user's yes.
    pub fn confirmation_claim(&self) -> Option<u128> {
        self.confirmation_claim
            .filter(|_| matches!(self.confirmation, Some((_, Confirmation::Accepted))))
    }

    /// Takes the result of the elicitation; `None`: the client answered with an error.
    pub fn note_answer(&mut self, result: Option<&[u8]>, unix_ms: u64) {
        let Some((_, confirmation @ Confirmation::Asked)) = &mut self.confirmation else {
            return;
        };
        let result = result.and_then(Object::read).unwrap_or_default();
        let is_accepted = result.text("action").as_deref() == Some("accept");
        let content = result.child("content");
        let consent = content.get(CONSENT);
        self.doubt
            .take_if(|_| content.get(REMEMBER).is_none_or(|field| field != b"true"));
        self.is_unseen = if is_accepted {
            consent.is_none()
        } else {
            unix_ms < self.asked_ms + READING_MS
        };
        *confirmation = if is_accepted && consent.is_some_and(|field| field == b"true") {
            Confirmation::Accepted
        } else {
            Confirmation::Declined
        };
    }

    /// Takes the definition that the user has asked to settle while letting its call run.
    pub fn take_remembered(&mut self) -> Option<DoubtedTool> {
        self.doubt
            .take_if(|_| matches!(self.confirmation, Some((_, Confirmation::Accepted))))
    }

    /// The response that makes a client of 2026-07-28 call again, after it has answered `question` if there is one. `None`:
    /// it would not.
    pub fn again(
        &self,
        id: &[u8],
        question: Option<&[u8]>,
        call: Fingerprint,
        seal: &dyn Seal,
        until_ms: u64,
    ) -> Option<Vec<u8>> {
        let next = Self {
            call: Some(call),
            until_ms,
            round: Some(self.round + 1).filter(|round| *round <= ROUNDS_MAX)?,
            ..self.clone()
        };
        let mut result = Object::default();
        result.set_text("resultType", "input_required");
        if let Some(question) = question {
            result.edit("inputRequests", |all| all.set(CONFIRMATION, question));
        }
        result.set_text("requestState", &next.sealed(seal));
        Some(mcp::result(id, result.to_json()))
    }

    fn sealed(&self, seal: &dyn Seal) -> String {
        // Serializing these types cannot fail.
        let plain = serde_json::to_vec(self).unwrap_or_default();
        format!("{PREFIX}{}", seal.seal(&plain))
    }
}

/// A call of 2026-07-28 that was forwarded after its yes, and whose server may still ask a question.
#[derive(Clone, Debug)]
pub struct ForwardedCall {
    pub(super) call: Fingerprint,
    pub(super) cleared: Vec<Fingerprint>,
    pub(super) progress: Progress,
}

impl ForwardedCall {
    /// If this message of the server is a question: the same with the server's state inside one of the gateway. Whoever sends
    /// it on notes `claim`.
    pub fn with_sequel(
        &self,
        response: &[u8],
        claim: u128,
        seal: &dyn Seal,
        unix_ms: u64,
    ) -> Option<Vec<u8>> {
        let mut response = Object::read(response)?;
        let result = response.child("result");
        if result.text("resultType")? != "input_required" {
            return None;
        }
        let state = result.get("requestState").map(String::from_utf8_lossy);
        let next = Progress {
            call: Some(self.call),
            until_ms: unix_ms.saturating_add(QUESTION_LIFE_MS),
            sequel: Some(Sequel {
                claim,
                cleared: self.cleared.clone(),
                state: state.map(Into::into),
            }),
            ..self.progress.clone()
        };
        let sealed = next.sealed(seal);
        response.edit("result", |result| result.set_text("requestState", &sealed));
        Some(response.to_json())
    }
}

fn sealed(message: &Envelope<'_>) -> Option<String> {
    let state = message.param("requestState")?.as_str()?;
    Some(state.strip_prefix(PREFIX)?.to_owned())
}
