//! What the filter does with the server's messages: it restores ids, refunds, and edits lists.

use super::{Filter, private_id, refused};
use crate::wrap::{
    REQUESTS_MAX,
    counters::{CounterFile, Receipt},
    log,
    trail::Recorder,
};
use proto::{
    limit::Outcome,
    mcp::Era,
    policy::report,
    replies::{Awaited, Buffering, Reader, RequestKind},
    scan::{IdSearch, Value, loose, reply::Sequel},
};
use std::{borrow::Cow, io};

impl Filter {
    /// Reads a message of the server, and returns what the client is sent.
    pub(in crate::wrap) fn inspect<'m>(
        &mut self,
        message: &'m [u8],
        outcome: Option<Outcome>,
    ) -> Option<Cow<'m, [u8]>> {
        let Some(reply) = loose::read(message) else {
            return Some(
                self.refuse_broken_reply(message)
                    .map_or(message.into(), Cow::Owned),
            );
        };
        let Some(private) = private_id(reply.id) else {
            return Some(message.into());
        };
        let Some(request) = self.pending.remove(&private) else {
            // Nobody waits for a second reply, or for one long after a cancellation.
            let at = self.lookalikes.iter().position(|id| *id == private)?;
            return self.lookalikes.remove(at).map(|_| message.into());
        };
        request.recorder.replied(message, outcome);
        let awaited = Awaited {
            request: request.asked,
            id: Some(reply.id),
            era: request.era,
            policy: Some(&self.policy),
            status: 200,
            has_tags: false,
            notes_sequel: request.era == Era::Modern,
            notes_tools: request.asked == RequestKind::ToolList,
            takes_question: false,
            is_translated: false,
            naming: None,
            bounds: &self.bounds,
            bytes_max: usize::MAX,
        };
        let passed = Reader::json(Buffering::Whole).push(message.to_vec().into(), true, &awaited);
        if let Some(why) = &passed.refusal {
            return Some(refused(&request.id, why).into());
        }
        if passed.left_out > 0 {
            log(format_args!(
                "{} tools are left out of a list",
                passed.left_out
            ));
        }
        let message = &passed.passed[..];
        let outcome = outcome
            .or(passed.answer.map(|(outcome, _)| outcome))
            .unwrap_or(Outcome::Acted);
        if let Err(error) = self.refund(request.charged.receipts, outcome, &request.recorder) {
            log(format_args!(
                "a call stays charged, because {} cannot be used: {error}",
                self.state.display()
            ));
        }
        if let (Some(Sequel::Question), Some(paid)) = (&passed.sequel, request.charged.paid) {
            self.questions
                .drain(..self.questions.len().saturating_sub(REQUESTS_MAX));
            self.questions.push(paid);
        }
        if let Some(list) = passed.tools.as_deref().map(Value::new) {
            self.catalog.note(&self.server, list);
            self.warn_of_unmatched_names(list);
        }
        let question = request.approved.and_then(|mut approved| {
            if let Some(yes) = &mut approved.yes {
                yes.may_be_sent = outcome != Outcome::Unsent;
            }
            self.approvals
                .as_ref()?
                .with_sequel(&approved.call, message)
        });

        let reply = loose::with_id(question.as_deref().unwrap_or(message), &request.id);
        let reply = reply.unwrap_or_else(|refusal| refused(&request.id, refusal.reason.text()));
        Some(reply.into())
    }

    /// The error in the place of a reply that is not JSON, for example for a `NaN` in it. Its call stays charged.
    fn refuse_broken_reply(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let id = private_id(message.get(IdSearch::of_reply(message)?)?)?;
        let request = self.pending.remove(&id)?;
        Some(refused(&request.id, "it is no JSON-RPC response"))
    }

    fn refund(
        &self,
        mut receipts: Vec<Receipt>,
        outcome: Outcome,
        recorder: &Recorder,
    ) -> io::Result<()> {
        receipts.retain(|receipt| receipt.end_ms.is_some() && receipt.limit.refunds(outcome));
        if receipts.is_empty() {
            return Ok(());
        }
        let (file, mut counters) = CounterFile::open(&self.state)?;
        for receipt in &receipts {
            recorder.settled(&receipt.limit, counters.refund(receipt, outcome));
        }
        file.save(&counters)
    }

    /// At the first list, if it has only one page.
    fn warn_of_unmatched_names(&mut self, list: Value<'_>) {
        let cursor = list.get("nextCursor").and_then(|cursor| cursor.as_str());
        let (Some(document), Some(tools), None) = (self.document.take(), list.get("tools"), cursor)
        else {
            return;
        };
        let names: Vec<_> = tools
            .elements()
            .filter_map(|tool| tool.get("name")?.as_str())
            .collect();
        let problems = report::unmatched(&document, &names.iter().map(|name| &**name).collect());
        report::problems_text(&problems, &self.policy.name)
            .lines()
            .for_each(log);
    }
}
