//! Lets a record say whether its client has received the reply, which may be known only after the
//! server is done.

use super::Recorder;
use crate::{base::permit::Permit, gateway::request::cut::CutCause};
use std::{cell::Cell, rc::Rc};

/// Why a client has not received all of a reply.
#[derive(Clone, Copy, Debug)]
pub enum Undelivered {
    ClientLeft,
    /// The client has stopped reading while others needed the memory, or has taken too long.
    Unread,
    Cut(CutCause),
}

/// A recorder and the delivery of its reply share this. The record is written when both have ended.
#[derive(Default)]
pub struct Receipt {
    pub failure: Cell<Option<Undelivered>>,
    /// The permit of the grant bounds how much of the audit queue its unread replies take.
    waiting: Cell<Option<(Box<Recorder>, Permit)>>,
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if let Some((mut recorder, _permit)) = self.waiting.take() {
            recorder.note_receipt(self);
        }
    }
}

impl Recorder {
    pub fn receipt(&mut self) -> Rc<Receipt> {
        self.receipt.get_or_insert_default().clone()
    }

    /// Leaves the record to be written when the delivery has ended.
    pub fn await_receipt(mut self: Box<Self>, permit: Permit) {
        if let Some(receipt) = self.receipt.take() {
            receipt.waiting.set(Some((self, permit)));
        }
    }

    pub(super) fn note_receipt(&mut self, receipt: &Receipt) {
        let record = &mut self.record;
        match receipt.failure.get().filter(|_| record.decision != "error") {
            Some(Undelivered::ClientLeft) if record.end == "complete" => self.client_left(),
            Some(Undelivered::ClientLeft) | None => {}
            Some(Undelivered::Cut(cause)) => self.cut_by(cause),
            Some(Undelivered::Unread) => {
                record.decision = "error";
                record.side = Some("downstream");
                record.code = Some("unread");
                record.end = "cut";
            }
        }
    }
}
