//! Acts on the verdict about a message: takes its permits and reserves its quota.

use super::{
    context::RequestContext,
    error::{self, LocalReply, Rejection},
    record::Recorder,
    state::SharedState,
};
use crate::{
    permit::Permit,
    sessions::Session,
    view::{Binding, View},
};
use proto::{
    admit::{Caller, Subject, admit},
    mcp::{self, Era},
    policy::{Code, Denial, Verdict},
    scan::Envelope,
};
use smallvec::SmallVec;
use std::sync::Arc;

/// A message and what it is checked by.
#[derive(Clone, Copy)]
pub struct Checks<'a> {
    pub shared: &'a Arc<SharedState>,
    pub context: &'a RequestContext,
    pub message: &'a Envelope<'a>,
    /// Of a request, as JSON text.
    pub id: Option<&'a [u8]>,
    pub era: Era,
    pub view: &'a View,
    pub binding: &'a Binding,
    /// It continues a call that is charged and in flight.
    pub is_resumed: bool,
}

impl Checks<'_> {
    /// Returns the permits of a message that may be sent. The recorder holds its quota from here on.
    pub async fn admit(
        &self,
        session: Option<&Session>,
        of_grant: Option<Permit>,
        recorder: &mut Recorder,
    ) -> Result<SmallVec<[Permit; 4]>, LocalReply> {
        let (binding, limiter, id) = (self.binding, &self.shared.limiter, self.id);
        let version = match self.era {
            Era::Modern => (self.message.meta_version.as_deref()).unwrap_or(mcp::MODERN[0]),
            Era::Legacy => session.map_or(mcp::LEGACY[0], |session| session.version),
        };
        let subject = Subject::of(
            self.message,
            self.era,
            Some(version),
            &binding.server.extra_methods,
        )
        .map_err(|violation| LocalReply::violation(&violation, id))?;
        let policy = binding.policy.as_deref();
        let tools = policy
            .filter(|policy| policy.reads_arguments())
            .and_then(|_| self.shared.catalog.tools(&binding.server.name));
        let session = session.filter(|_| policy.is_some_and(|policy| policy.limits_sessions()));
        let session = session.map(|session| session.name.to_string());
        let caller = Caller {
            grant: &self.context.caller.grant.id,
            keys: Some(&binding.keys),
            session: session.as_deref(),
            types: tools
                .as_ref()
                .and_then(|tools| tools.types(subject.tool()?)),
            is_resumed: self.is_resumed,
            unix_ms: self.context.now.unix_ms,
        };
        let denied = |denial: &Denial<'_>, recorder: &Recorder| {
            let body = subject.denied(denial, policy, id, self.era, recorder.request());
            LocalReply::denied(denial, id.is_some(), body)
        };
        let verdict = admit(&subject, policy, &caller, limiter.usage());
        let (charges, shadow) = match &verdict {
            Verdict::Deny(denial) => return Err(denied(denial, recorder)),
            Verdict::Admit { charges, shadow } => (charges, shadow),
        };
        if let Some(denial) = shadow {
            recorder.shadow(denial);
        }
        if !recorder.has_permit() {
            return Err(self.reject(error::AUDIT, Code::Audit, recorder));
        }
        let permits = self.permits(of_grant, recorder)?;
        let (Some(policy), Some(_), false) = (policy, subject.tool(), self.is_resumed) else {
            return Ok(permits);
        };
        let refused = match limiter.reserve(charges, self.context.now).await {
            Ok(reservation) => {
                recorder.hold(reservation);
                return Ok(permits);
            }
            Err(refused) => refused,
        };
        let Some(charge) = charges.get(refused.index) else {
            return Err(error::INTERNAL.reply(id));
        };
        let denial = match refused.code {
            Code::Limit => {
                policy.limit_denial(charge.limit, refused.remaining, refused.retry_after_ms)
            }
            Code::Rule => policy.keys_denial(charge.limit),
            Code::Unreachable => Denial::unreachable(charge.limit),
            other @ (Code::Overloaded
            | Code::Hidden
            | Code::Default
            | Code::NoPolicy
            | Code::Audit) => Denial::new(
                other,
                "(gateway)",
                "The gateway keeps too many counters to begin another",
            ),
        };
        Err(denied(&denial, recorder))
    }

    /// The permits of a message: of the grant, of the server, of the process. That of the grant was taken before the body
    /// was read.
    fn permits(
        &self,
        of_grant: Option<Permit>,
        recorder: &Recorder,
    ) -> Result<SmallVec<[Permit; 4]>, LocalReply> {
        let (in_flight, bounds) = (&self.shared.in_flight, &self.view.bounds);
        let caller = &self.context.caller;
        if self.message.method == "subscriptions/listen" {
            let permit = self.shared.stream_permit(self.context);
            let permit = permit.ok_or_else(|| error::STREAMS_GRANT.reply(self.id))?;
            return Ok(SmallVec::from_iter([permit]));
        }
        if self.is_resumed {
            return Ok(SmallVec::new());
        }
        let reject = |row| self.reject(row, Code::Overloaded, recorder);
        let mut permits = SmallVec::from_iter([
            of_grant.ok_or_else(|| reject(error::CALLS_GRANT))?,
            (in_flight.calls.try_take(bounds.calls)).ok_or_else(|| reject(error::CALLS))?,
        ]);
        // Cancellations and replies to a server's own requests end calls: they must not wait for one to end.
        if self.id.is_some() {
            let to_server = caller.calls.server.try_take(self.binding.server.calls);
            permits.push(to_server.ok_or_else(|| reject(error::CALLS_SERVER))?);
        }
        Ok(permits)
    }

    /// Rejects for a reason that is the gateway's: a `tools/call` with a tool result, anything else with an error.
    pub fn reject(&self, row: Rejection, code: Code, recorder: &Recorder) -> LocalReply {
        match (self.message.method, self.id) {
            ("tools/call", Some(id)) => row.tool_result(code, id, self.era, recorder.request()),
            _ => row.reply(self.id),
        }
    }
}
