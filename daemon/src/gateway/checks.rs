//! The single checks that `decide` makes of a message.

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
    mcp::{self, Era},
    policy::{Code, Denial, METHODS_ALWAYS, Policy, ToolCall, Verdict},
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
    /// Whether the method may be used at all: a version must know it, and the policy must allow it.
    pub fn method(
        &self,
        session_version: Option<&str>,
        recorder: &mut Recorder,
    ) -> Result<(), LocalReply> {
        let (method, id) = (self.message.method, self.id);
        if method.is_empty() {
            return Ok(());
        }
        let version = match self.era {
            Era::Modern => self
                .message
                .meta_version
                .as_deref()
                .unwrap_or(mcp::MODERN[0]),
            Era::Legacy => session_version.unwrap_or(mcp::LEGACY[0]),
        };
        let extra = &self.binding.server.extra_methods;
        if !mcp::knows_method(version, method) && !extra.iter().any(|extra| extra == method) {
            return Err(LocalReply::unknown_method(id, self.era, method));
        }
        let Some(policy) = &self.binding.policy else {
            if id.is_none() || METHODS_ALWAYS.contains(&method) {
                return Ok(());
            }
            let (denial, request) = (Denial::no_policy(), recorder.request());
            return Err(match (method, id) {
                ("tools/call", Some(id)) => {
                    LocalReply::denied_call(&denial, id, self.era, request, false)
                }
                _ => LocalReply::denied_method(&denial, id, request),
            });
        };
        if method == "tools/call" {
            return Ok(());
        }
        if let Some(denial) = policy.shadow_method_denial(method) {
            recorder.shadow(&denial);
        }
        policy
            .check_method(method)
            .map_err(|denial| LocalReply::denied_method(&denial, id, recorder.request()))
    }

    /// Evaluates the policy for a `tools/call` and reserves its quota, which the recorder holds from here on.
    pub async fn call(
        &self,
        session: Option<&Session>,
        recorder: &mut Recorder,
    ) -> Result<(), LocalReply> {
        let (Some(policy), Some(id)) = (&self.binding.policy, self.id) else {
            return Err(error::INTERNAL.reply(self.id));
        };
        let Some(tool) = self.message.name.as_deref() else {
            return Err(error::TOOL_NAME.reply(Some(id)));
        };
        let (context, limiter) = (self.context, &self.shared.limiter);
        let tools = match policy.reads_arguments() {
            true => self.shared.catalog.tools(&self.binding.server.name),
            false => None,
        };
        let session = session.map(|session| session.name.to_string());
        let call = ToolCall {
            tool,
            arguments: self.message.arguments,
            types: tools.as_ref().and_then(|tools| tools.types(tool)),
            grant: &context.caller.grant.id,
            keys: Some(&self.binding.keys),
            session: session.as_deref(),
            unix_ms: context.now.unix_ms,
        };
        let denied = |policy: &Policy, denial: &Denial<'_>, recorder: &Recorder| {
            let hide_detail = policy.hides_detail();
            LocalReply::denied_call(denial, id, self.era, recorder.request(), hide_detail)
        };
        let (charges, shadow) = match policy.evaluate(&call, limiter.usage()) {
            // The call itself may have used up the limit.
            Verdict::Deny(denial) if self.is_resumed && denial.code == Code::Limit => return Ok(()),
            Verdict::Admit { .. } if self.is_resumed => return Ok(()),
            Verdict::Deny(denial) => return Err(denied(policy, &denial, recorder)),
            Verdict::Admit { charges, shadow } => (charges, shadow),
        };
        if let Some(denial) = &shadow {
            recorder.shadow(denial);
        }
        if self.message.task
            && let Some(denial) = Denial::of_task(&charges)
        {
            return Err(denied(policy, &denial, recorder));
        }
        let refused = match limiter.reserve(&charges, context.now).await {
            Ok(reservation) => {
                recorder.hold(reservation);
                return Ok(());
            }
            Err(refused) => refused,
        };
        let Some(charge) = charges.get(refused.index) else {
            return Err(error::INTERNAL.reply(Some(id)));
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
        Err(denied(policy, &denial, recorder))
    }

    /// The permits of a message: of the grant, of the server, of the process. That of the grant was taken before the body
    /// was read.
    pub fn permits(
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
