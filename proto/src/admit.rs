//! What a client's message asks for, and what the caller's policy says about that.

#![warn(clippy::wildcard_enum_match_arm)]

mod items;

pub use items::named_pages;

use crate::{
    mcp::{self, Era, META_CAPABILITIES, Method, Named, Violation},
    policy::{
        ArgumentTypes, Denial, Keys, Policy, ServerLimit, Target, TargetKind, ToolCall, Usage,
        Verdict,
    },
    scan::{self, Envelope, Kind, Refusal, Value, splice},
};
use proto_ledger::{
    id::RequestId,
    limit::{self, Charge},
};
use std::borrow::Cow;

/// Most questions of one call that are answered without another charge.
const ROUNDS_MAX: u8 = 10;
/// How long a question may wait for its answer without another charge.
pub const QUESTION_LIFE_MS: u64 = 3_600_000;

/// How a request of 2026-07-28 lets its server answer with a task.
const TASKS: &[&str] = &[
    "_meta",
    META_CAPABILITIES,
    "extensions",
    "io.modelcontextprotocol/tasks",
];
/// Methods, each with the parameter by which a request of 2026-07-28 gets the same.
const SAME_AS_METHOD: [(&str, &[&str]); 3] = [
    (
        "resources/subscribe",
        &["notifications", "resourceSubscriptions"],
    ),
    ("tasks/get", &["notifications", "taskIds"]),
    (
        "logging/setLevel",
        &["_meta", "io.modelcontextprotocol/logLevel"],
    ),
];

/// What a message asks for, as far as policies have rules for it.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    ToolCall {
        tool: &'a str,
        arguments: Option<&'a [u8]>,
        /// The tool goes on working after its reply.
        is_task: bool,
        /// It says that it continues a call whose server has asked a question.
        is_answer: bool,
    },
    /// A request that names resources, prompts or events.
    Items(&'a Envelope<'a>),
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
                is_answer: era == Era::Modern
                    && (message.request_state || message.input_responses.is_some()),
            }),
            Kind::Request if Method::of(method).needs_rules_for_items() => Ok(Self::Items(message)),
            Kind::Request => Ok(Self::Request(method)),
            Kind::Notification => Ok(Self::Notification(method)),
        }
    }

    pub fn tool(&self) -> Option<&'a str> {
        match self {
            Self::ToolCall { tool, .. } => Some(tool),
            Self::Items(_) | Self::Request(_) | Self::Notification(_) | Self::Response => None,
        }
    }

    /// The tool, resource or prompt that it uses.
    #[inline]
    pub fn target(&self) -> Option<Target<'a>> {
        match *self {
            Self::ToolCall { tool, .. } => Some(Target {
                kind: TargetKind::Tool,
                name: tool,
            }),
            Self::Items(message) => target_of(message),
            Self::Request(_) | Self::Notification(_) | Self::Response => None,
        }
    }

    pub fn is_answer(&self) -> bool {
        match self {
            Self::ToolCall { is_answer, .. } => *is_answer,
            Self::Items(message) => {
                message.meta_version.is_some()
                    && (message.request_state || message.input_responses.is_some())
            }
            Self::Request(_) | Self::Notification(_) | Self::Response => false,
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
            None if self
                .target()
                .is_some_and(|target| target.kind == TargetKind::Event) =>
            {
                denial.to_error_of_events(id, request)
            }
            None => denial.to_error(id, request),
        }
    }
}

/// The tool, resource or prompt that a request uses.
#[inline]
pub fn target_of<'a>(request: &'a Envelope<'_>) -> Option<Target<'a>> {
    let method = request.mcp_method();
    let (kind, name) = match method.names() {
        _ if !method.uses_what_it_names() => return None,
        Named::Tool => (TargetKind::Tool, &request.name),
        Named::Prompt => (TargetKind::Prompt, &request.name),
        Named::Event => (TargetKind::Event, &request.name),
        Named::Resource | Named::Skill | Named::Directory => (TargetKind::Resource, &request.uri),
        Named::Nothing | Named::Reference | Named::Subscriptions | Named::Task => return None,
    };
    Some(Target {
        kind,
        name: name.as_deref().unwrap_or_default(),
    })
}

/// The target whose masks and `set` edit a request's arguments. A server finds the subscription
/// that it is to end by its arguments, so those get the same edits as when it began.
#[inline]
pub fn edited_target<'a>(request: &'a Envelope<'_>) -> Option<Target<'a>> {
    target_of(request).or_else(|| {
        let name = request.name.as_deref()?;
        let kind = TargetKind::Event;
        (request.mcp_method() == Method::EventsUnsubscribe).then_some(Target { kind, name })
    })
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
    match (*subject, policy) {
        (
            Subject::ToolCall {
                tool,
                arguments,
                is_task,
                ..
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
            if !is_task {
                return policy.evaluate(&call, usage);
            }
            match policy.evaluate(&call, usage) {
                Verdict::Admit { charges, shadow } => Denial::of_task(&charges)
                    .map_or(Verdict::Admit { charges, shadow }, Verdict::Deny),
                Verdict::Hold(hold) => {
                    Denial::of_task(&hold.charges).map_or(Verdict::Hold(hold), Verdict::Deny)
                }
                denied @ Verdict::Deny(_) => denied,
            }
        }
        (Subject::Items(message), _) => items::admit(message, policy, caller, usage),
        // A subscription of the Legacy era is what `subscriptions/listen` is in the Modern one.
        (Subject::Request("resources/subscribe"), Some(policy))
            if policy.names_as_denied("subscriptions/listen") =>
        {
            admit(
                &Subject::Request("subscriptions/listen"),
                Some(policy),
                caller,
                usage,
            )
        }
        (Subject::Request(method) | Subject::Notification(method), Some(policy)) => {
            match policy.check_method(method) {
                Ok(()) => Verdict::free(policy.shadow_method_denial(method)),
                Err(denial) => Verdict::Deny(denial),
            }
        }
        (Subject::Request(method), None) if Method::of(method).is_always_allowed() => {
            Verdict::free(None)
        }
        (Subject::Response, _) | (Subject::Notification(_), None) => Verdict::free(None),
        (Subject::ToolCall { .. } | Subject::Request(_), None) => {
            Verdict::Deny(Denial::no_policy())
        }
    }
}

/// A call whose charges are taken. If its server asks a question, one answer of the same price is not charged again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaidCall {
    /// The tool, the counters and the amounts, as one number.
    pub price: u128,
    /// When it was admitted. It has paid for the windows of that moment.
    pub unix_ms: u64,
    /// How many of its questions were answered.
    pub rounds: u8,
}

impl PaidCall {
    /// `None`: the call takes nothing that it would not give back at its end.
    #[inline]
    pub fn of(tool: &str, charges: &[Charge<'_>], unix_ms: u64) -> Option<Self> {
        let spent = charges.iter().filter(|charge| !counts_in_flight(charge));
        // The keys are hashes, so different amounts do not add up to the same.
        let sum = spent
            .map(|charge| charge.key.0.wrapping_mul(charge.amount.into()))
            .reduce(u128::wrapping_add)?;
        let name = tool
            .bytes()
            .fold(0_u64, |hash, byte| hash.wrapping_mul(257) ^ u64::from(byte));
        Some(Self {
            price: sum ^ u128::from(name),
            unix_ms,
            rounds: 0,
        })
    }

    /// A call that is charged to no limit, and whose cost must be recorded only once.
    pub fn of_cost(cost: u64, unix_ms: u64) -> Self {
        Self {
            price: cost.into(),
            unix_ms,
            rounds: 0,
        }
    }

    /// Whether an answer at this time can still continue it.
    pub fn waits_at(&self, unix_ms: u64) -> bool {
        self.rounds < ROUNDS_MAX && unix_ms < self.unix_ms.saturating_add(QUESTION_LIFE_MS)
    }

    /// Whether an answer at this time must still take this charge. One whose window has ended is taken again: questions could
    /// otherwise be saved up, and all be answered in one window.
    /// A server's own limit is always taken again, since each answer is another request to it.
    pub fn still_owes(&self, charge: &Charge<'_>, unix_ms: u64) -> bool {
        match charge.limit.kind {
            limit::Kind::InFlight => true,
            limit::Kind::Rate(_) if ServerLimit::is(charge.limit) => true,
            limit::Kind::Rate(window) => window.id(self.unix_ms) != window.id(unix_ms),
        }
    }

    /// The same call after an answer at this time.
    pub fn answered(self, unix_ms: u64) -> Self {
        Self {
            unix_ms,
            rounds: self.rounds.saturating_add(1),
            ..self
        }
    }
}

#[inline]
pub fn counts_in_flight(charge: &Charge<'_>) -> bool {
    charge.limit.kind == limit::Kind::InFlight
}

/// An admitted request of 2026-07-28 without the parameters that would get it what the policy denies as a method. With
/// `without_tasks` its server may not answer with a task, which a limit on calls in flight could not count. `None`: it stays
/// as it is.
#[inline]
pub fn narrowed(
    message: &Envelope<'_>,
    policy: &Policy,
    without_tasks: bool,
    bounds: &scan::Bounds,
) -> Option<Result<Vec<u8>, Refusal>> {
    if !without_tasks && !policy.denies_by_name() {
        return None;
    }
    let denied = SAME_AS_METHOD
        .iter()
        .filter(|(method, _)| policy.names_as_denied(method) && !policy.is_shadow());
    let paths: Vec<_> = denied
        .map(|(_, path)| *path)
        .chain(without_tasks.then_some(TASKS))
        .collect();
    splice::without(
        message,
        Some(&paths).filter(|paths| !paths.is_empty())?,
        bounds,
    )
}

/// The ids of the tasks that a request uses, in every spelling. One that is no string is `None`.
pub fn named_tasks<'a>(message: &Envelope<'a>) -> Vec<Option<Cow<'a, str>>> {
    let params = message.params.map(Value::new).into_iter();
    let method = message.mcp_method();
    let ids: Vec<Value<'a>> = if method.names() == Named::Subscriptions {
        params
            .flat_map(|params| splice::spelled_like(params, "notifications"))
            .flat_map(|wanted| splice::spelled_like(wanted, "taskIds"))
            .flat_map(|ids| ids.elements())
            .collect()
    } else if method.is_about_tasks() {
        params
            .flat_map(|params| splice::spelled_like(params, "taskId"))
            .collect()
    } else {
        Vec::new()
    };
    ids.iter().map(Value::as_str).collect()
}
