//! What the filter and the held calls share under a policy that asks people.

use super::REQUESTS_MAX;
use crate::{
    approvals::{Desk, GrantSeal, Yes},
    clock,
    hash::sha256,
    lock,
    seal::Sealer,
};
use proto::{
    approval::ApprovalId,
    held::{Clearance, ForwardedCall, Origin},
    limit::HashKey,
};
use std::{
    collections::VecDeque,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

const ORIGIN: Origin<'static> = Origin {
    server: "wrap",
    grant: "wrap",
    label: None,
    person: None,
};

pub(super) struct Approvals {
    pub desk: Arc<Desk>,
    pub directory: PathBuf,
    /// How long a call is held before its client gets an answer.
    pub hold: Duration,
    pub sealer: Sealer,
    /// The server, as its user knows it.
    label: String,
    /// Of the server's questions about approved calls, newest first.
    claims: Mutex<VecDeque<u128>>,
}

/// What a message brings to the filter, and learns from it.
#[derive(Default)]
pub(super) struct Passage {
    pub clearance: Clearance,
    /// Taken when the message is admitted.
    pub approved: Option<Box<ApprovedCall>>,
    /// For its record.
    pub approval: Option<ApprovalId>,
}

pub(super) struct ApprovedCall {
    pub call: ForwardedCall,
    pub yes: Option<Yes>,
}

impl Approvals {
    /// `server` is all that decides where a call goes: a yes is for one server and account, although all servers under a
    /// policy share the directory.
    pub(super) fn new(directory: PathBuf, (server, label): (&str, String), hold: Duration) -> Self {
        // The key is no secret. Fingerprints stay in the user's own directory, and a forged state gains nothing: it names an
        // approval or a claim, which are looked up, or says that the user has confirmed, which is the client's to say anyway.
        let mut key = HashKey([0; 16]);
        key.0.copy_from_slice(&sha256(server.as_bytes())[..16]);
        Self {
            desk: Desk::in_directory(directory.clone()).into(),
            directory,
            hold,
            sealer: Sealer::new(&key),
            label,
            claims: Mutex::default(),
        }
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin {
            label: Some(&self.label),
            ..ORIGIN
        }
    }

    pub(super) fn seal(&self) -> GrantSeal<'_> {
        GrantSeal {
            sealer: &self.sealer,
            grant: ORIGIN.grant,
        }
    }

    /// See [`ForwardedCall::with_sequel`].
    pub(super) fn with_sequel(&self, call: &ForwardedCall, response: &[u8]) -> Option<Vec<u8>> {
        let claim = u128::from_le_bytes(clock::random());
        let question = call.with_sequel(response, claim, &self.seal(), clock::now().unix_ms)?;
        let mut claims = lock(&self.claims);
        claims.truncate(REQUESTS_MAX);
        claims.push_front(claim);
        Some(question)
    }

    pub(super) fn take_claim(&self, claim: u128) -> bool {
        let mut claims = lock(&self.claims);
        let at = claims.iter().position(|own| *own == claim);
        at.and_then(|at| claims.remove(at)).is_some()
    }
}
