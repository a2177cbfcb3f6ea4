//! The decision about a client's message, for every way in: may this caller send it, and what does it cost?

#![warn(clippy::wildcard_enum_match_arm)]

use crate::{
    id::RequestId,
    mcp::{self, Era, Violation},
    policy::{ArgumentTypes, Code, Denial, Keys, METHODS_ALWAYS, Policy, ToolCall, Usage, Verdict},
    scan::{Envelope, Kind},
};

/// What a message asks for, as far as policies have rules for it.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    ToolCall {
        tool: &'a str,
        arguments: Option<&'a [u8]>,
        /// The tool goes on working after its reply.
        is_task: bool,
    },
    Request(&'a str),
    Notification(&'a str),
    /// The answer to a request of the server.
    Response,
}

/// Who sends a message, and when.
#[derive(Clone, Copy, Debug, Default)]
pub struct Caller<'a> {
    pub grant: &'a str,
    /// The keys of the grant's counters, if they are kept between calls.
    pub keys: Option<&'a Keys>,
    pub session: Option<&'a str>,
    /// The types that the server has declared for the tool's arguments.
    pub types: Option<&'a ArgumentTypes>,
    /// The message continues a call that is charged already.
    pub is_resumed: bool,
    pub unix_ms: u64,
}

impl<'a> Subject<'a> {
    /// Rejects a method that neither `version` nor `extra_methods` has. Without a version, those of all versions pass.
    #[inline]
    pub fn of(
        message: &'a Envelope<'_>,
        era: Era,
        version: Option<&str>,
        extra_methods: &[String],
    ) -> Result<Self, Violation> {
        let method = message.method;
        let is_known = || match version {
            Some(version) => mcp::knows_method(version, method),
            None => mcp::known_method(method).is_some(),
        };
        match message.kind {
            Kind::Result | Kind::Error(_) => Ok(Self::Response),
            kind if !is_known() && !extra_methods.iter().any(|extra| extra == method) => {
                Err(Violation::unknown_method(kind, era, method))
            }
            Kind::Request if method == "tools/call" => Ok(Self::ToolCall {
                tool: message.name.as_deref().ok_or_else(Violation::no_tool)?,
                arguments: message.arguments,
                is_task: message.task,
            }),
            Kind::Request => Ok(Self::Request(method)),
            Kind::Notification => Ok(Self::Notification(method)),
        }
    }

    pub fn tool(&self) -> Option<&'a str> {
        match self {
            Self::ToolCall { tool, .. } => Some(tool),
            Self::Request(_) | Self::Notification(_) | Self::Response => None,
        }
    }

    /// The message that tells the client of a denial: a tool result, which an agent can reason about, or else an error.
    pub fn denied(
        &self,
        denial: &Denial<'_>,
        policy: Option<&Policy>,
        id: Option<&[u8]>,
        era: Era,
        request: RequestId,
    ) -> Vec<u8> {
        match self.tool().and(id) {
            Some(id) => {
                denial.to_message(id, era, request, policy.is_some_and(Policy::hides_detail))
            }
            None => denial.to_error(id, request),
        }
    }
}

/// Decides about a message. Whoever forwards it takes all its charges first. Without a policy only what every connection
/// needs is admitted.
#[inline]
pub fn admit<'a>(
    subject: &Subject<'a>,
    policy: Option<&'a Policy>,
    caller: &Caller<'a>,
    usage: &dyn Usage,
) -> Verdict<'a> {
    let free = |shadow| Verdict::Admit {
        charges: Default::default(),
        shadow,
    };
    match (*subject, policy) {
        (
            Subject::ToolCall {
                tool,
                arguments,
                is_task,
            },
            Some(policy),
        ) => {
            let call = ToolCall {
                tool,
                arguments,
                types: caller.types,
                grant: caller.grant,
                keys: caller.keys,
                session: caller.session,
                unix_ms: caller.unix_ms,
            };
            if !is_task && !caller.is_resumed {
                return policy.evaluate(&call, usage);
            }
            match policy.evaluate(&call, usage) {
                // The call itself may have used up the limit.
                Verdict::Deny(denial) if caller.is_resumed && denial.code == Code::Limit => {
                    free(None)
                }
                Verdict::Admit { .. } if caller.is_resumed => free(None),
                Verdict::Admit { charges, shadow } => Denial::of_task(&charges)
                    .map_or(Verdict::Admit { charges, shadow }, Verdict::Deny),
                denied @ Verdict::Deny(_) => denied,
            }
        }
        (Subject::Request(method) | Subject::Notification(method), Some(policy)) => {
            match policy.check_method(method) {
                Ok(()) => free(policy.shadow_method_denial(method)),
                Err(denial) => Verdict::Deny(denial),
            }
        }
        (Subject::Request(method), None) if METHODS_ALWAYS.contains(&method) => free(None),
        (Subject::Response, _) | (Subject::Notification(_), None) => free(None),
        (Subject::ToolCall { .. } | Subject::Request(_), None) => {
            Verdict::Deny(Denial::no_policy())
        }
    }
}
