//! The step that charges a request to its server's own limits (docs/src/server-limits.md).

use super::{Facts, Judge, inner::Reach};
use crate::{
    admit::Subject,
    mcp::Method,
    policy::{Code, Denial, ServerLimit},
};
use proto_ledger::limit::Kind;

impl<F: Facts> Judge<'_, '_, F> {
    /// These charges come last, so that a call which another limit refuses never holds their quota.
    #[inline(never)]
    pub(super) fn server_limits(&mut self) {
        let request = self.request;
        if request.subject.target().is_none() {
            return;
        }
        let is_task = matches!(request.subject, Subject::ToolCall { is_task: true, .. });
        for own in request.server_limits {
            if !self.is_counted_by(own) {
                continue;
            }
            if own.limit.max == 0 {
                let why = "The server takes no such calls now";
                return self.deny(Denial::new(Code::Limit, &*own.limit.rule, why));
            }
            let charge = own.charge(request.caller.grant);
            if is_task && let Some(denial) = Denial::of_task(std::slice::from_ref(&charge)) {
                return self.deny(denial);
            }
            if let Some(charges) = self.decision.verdict.charges() {
                charges.push(charge);
            }
        }
    }

    fn is_counted_by(&self, own: &ServerLimit) -> bool {
        let request = self.request;
        if own.tools.is_empty() {
            // A stream of events is open for as long as its agent listens.
            return own.limit.kind != Kind::InFlight
                || request.message.mcp_method() != Method::EventsStream;
        }
        request.subject.tool().is_some_and(|tool| own.names(tool))
            || match &self.reach {
                Reach::Nothing | Reach::Unnamed => false,
                Reach::Tool(inner) => own.names(inner.name),
                // It may reach one of these tools, and a limit must not fail open.
                Reach::Unclear { .. } | Reach::Untraceable(_) => true,
            }
    }
}
