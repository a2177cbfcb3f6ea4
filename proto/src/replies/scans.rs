//! Which outside scanners read a message of a reply, and what takes the place of a blocked one.
//!
//! The daemon asks the scanners about the bytes that the reader has let pass. So a scanner gets the
//! text after masks and `result_max`, and nothing changes a message after its scan.

use super::{lists, rules::ResponseKind, screen::withheld};
use crate::{
    mask::{MaskSide, TextSource, edit_texts},
    mcp::{Era, events},
    policy::{Policy, Scan, Target, TargetKind},
    scan::{Kind, Value, loose},
};
use std::sync::Arc;

/// A message that would grow by more bytes than these without its texts is dropped.
const WITHHELD_GROWTH_MAX: usize = 1 << 20;
const WITHHELD_TEXT: &str = "[Tollgate withheld this text: it has not passed a scanner.]";

#[derive(Clone, Debug)]
pub struct ReplyScans {
    /// The scans of the response. A response to no known call gets all.
    pub(super) own: Vec<Arc<Scan>>,
    all: Arc<[Arc<Scan>]>,
    is_call_known: bool,
    is_of_tool: bool,
    /// What the messages of the reply are.
    pub source: TextSource,
}

impl ReplyScans {
    /// `None`: the policy scans no result.
    pub(super) fn new(
        policy: &Policy,
        response: &ResponseKind,
        target: Option<Target<'_>>,
    ) -> Option<Self> {
        let all = &policy.uses.result_scans;
        all.first()?;
        let own = match target {
            Some(target) => policy.scans(target, None, MaskSide::Result),
            // No client could start without its lists, and pins guard those.
            None if response.is_of_events()
                || matches!(response, ResponseKind::Definitions | ResponseKind::Skills) =>
            {
                Vec::new()
            }
            None => all.to_vec(),
        };
        Some(Self {
            own,
            all: all.clone(),
            is_call_known: target.is_some(),
            source: if response.delivers_events() {
                TextSource::EventMessage
            } else {
                TextSource::Message
            },
            is_of_tool: matches!(response, ResponseKind::Of(TargetKind::Tool, _)),
        })
    }

    pub fn cover_response(&self) -> bool {
        !self.own.is_empty()
    }

    /// A server's questions, and the log of a command, arrive with whichever call is open. They may
    /// be about another call, so they get all scans.
    pub fn of(&self, message: &[u8], is_of_command: bool) -> &[Arc<Scan>] {
        let parts = Value::new(message);
        let Some(method) = parts.get("method") else {
            let is_list = !self.is_call_known && lists::is_list(message);
            return if is_list { &[] } else { &self.own };
        };
        let is_own = (method.as_str())
            .is_some_and(|method| method == "notifications/progress" || events::is_pushed(&method));
        let is_question = parts.get("id").is_some();
        if is_question || !is_own && (is_of_command || !self.is_call_known) {
            &self.all
        } else {
            &self.own
        }
    }

    /// What the client gets for a message that has not passed. `why` ends a sentence. A question
    /// loses only its texts, since a server would wait for ever for the answer to a dropped one.
    pub fn replacement(&self, message: &[u8], era: Era, why: &str) -> Option<Vec<u8>> {
        match loose::read(message) {
            Some(response) => {
                let is_tool_result = self.is_of_tool && response.kind == Kind::Result;
                Some(withheld(response.id, is_tool_result, era, why))
            }
            None => {
                let bytes_max = message.len() + WITHHELD_GROWTH_MAX;
                edit_texts(message, self.source, bytes_max, |_| {
                    Some(WITHHELD_TEXT.into())
                })
                .ok()?
            }
        }
    }
}
