//! A policy between one client and one server. The rules are the gateway's, from `proto`.
//!
//! Calls and lists go to the server under random ids. Otherwise a client could have a call refunded by provoking an error
//! with the same id.

use super::{
    INTERNAL_ERROR, INVALID_PARAMS, METHOD_NOT_FOUND, REQUESTS_MAX,
    counters::{CounterFile, Counters, Receipt},
    log,
};
use crate::{bounds::Bounds, catalog::Catalog, clock};
use proto::{
    id::ServerName,
    limit::{self, Charge, Outcome},
    mcp::{self, Era},
    policy::{Code, Denial, Loaded, Policy, ToolCall, Verdict, report},
    replies::{is_same_id, outcome_of},
    scan::{self, Body, Envelope, Kind, Refusal, Sender, Value, loose, splice, tools},
};
use std::{
    borrow::Cow,
    collections::HashMap,
    io,
    path::PathBuf,
    time::{Duration, Instant},
};

/// A cancelled call counts as in flight for this long: the server may still be working.
const CANCEL_GRACE: Duration = Duration::from_secs(5);

pub struct Filter {
    policy: Policy,
    /// Until its names were compared with the server's tools.
    document: Option<Loaded>,
    /// The directory of the counters.
    state: PathBuf,
    /// This process, for limits with `scope: session`. Its ids begin with it.
    session: String,
    server: ServerName,
    catalog: Catalog,
    bounds: scan::Bounds,
    /// By the id that the server received, as JSON text.
    pending: HashMap<Vec<u8>, PendingRequest>,
}

struct PendingRequest {
    /// As the client wrote it.
    id: Vec<u8>,
    era: Era,
    is_list: bool,
    receipts: Vec<Receipt>,
    cancelled: Option<Instant>,
}

/// What becomes of a message that is not forwarded.
pub(super) enum Rejected {
    Reply(Vec<u8>),
    /// Nobody waits for a reply.
    Dropped,
}

impl Rejected {
    pub(super) fn unreadable(refusal: &Refusal, bytes: &[u8]) -> Self {
        let why = format!("{} (at byte {})", refusal.reason.text(), refusal.at);
        Self::Reply(mcp::error(
            refusal.id.and_then(|id| bytes.get(id.start..id.end)),
            refusal.reason.code(),
            &why,
            None,
        ))
    }

    fn error(message: &Envelope<'_>, code: i64, why: &str) -> Self {
        message.id.map_or(Self::Dropped, |id| {
            Self::Reply(mcp::error(Some(id), code, why, None))
        })
    }
}

impl Filter {
    pub fn new(policy: Policy, document: Loaded, state: PathBuf) -> Self {
        Self {
            policy,
            document: Some(document),
            state,
            session: format!("{:016x}", u64::from_le_bytes(clock::random())),
            server: ServerName::new("wrap"),
            catalog: Catalog::default(),
            bounds: Bounds::default().scan(),
            pending: HashMap::new(),
        }
    }

    /// Checks a message of the client, and returns what the server is sent.
    pub(super) fn check(&mut self, message: &Envelope<'_>) -> Result<Vec<u8>, Rejected> {
        if matches!(message.kind, Kind::Request | Kind::Notification) {
            self.check_method(message)?;
        }
        match (message.method, message.id, message.cancelled_request_id()) {
            ("tools/call" | "tools/list", Some(id), _) => self.begin(message, id),
            (_, _, Some(id)) => self.cancel(message, id),
            _ => Ok(message.raw.to_vec()),
        }
    }

    fn check_method(&self, message: &Envelope<'_>) -> Result<(), Rejected> {
        mcp::check_kind(message)
            .map_err(|wrong| Rejected::error(message, wrong.code, &wrong.message))?;
        let method = mcp::known_method(message.method);
        let method =
            method.ok_or_else(|| Rejected::error(message, METHOD_NOT_FOUND, "Method not found"))?;
        if let Some(denial) = self.policy.shadow_method_denial(method) {
            log_denial("would deny", method, &denial);
        }
        self.policy.check_method(method).map_err(|denial| {
            log_denial("denied", method, &denial);
            message.id.map_or(Rejected::Dropped, |id| {
                Rejected::Reply(denial.to_error(Some(id), clock::request_id()))
            })
        })
    }

    fn begin(&mut self, message: &Envelope<'_>, id: &[u8]) -> Result<Vec<u8>, Rejected> {
        self.pending.retain(|_, request| {
            request
                .cancelled
                .is_none_or(|at| at.elapsed() < CANCEL_GRACE)
        });
        if self.pending.len() >= REQUESTS_MAX {
            return Err(Rejected::error(
                message,
                INTERNAL_ERROR,
                "Too many requests wait for the server",
            ));
        }
        let request = clock::request_id();
        let private_id = format!("\"{}-{request}\"", self.session).into_bytes();
        let forwarded =
            splice::with_id_and_token(message, &private_id, None, &self.bounds, Sender::Client)
                .map_err(|refusal| {
                    Rejected::error(message, INTERNAL_ERROR, refusal.reason.text())
                })?;
        let era = match message.meta_version {
            Some(_) => Era::Modern,
            None => Era::Legacy,
        };
        let (is_list, mut receipts) = (message.method == "tools/list", Vec::new());
        if !is_list {
            let unnamed = || {
                Rejected::error(
                    message,
                    INVALID_PARAMS,
                    "tools/call needs params.name, a string",
                )
            };
            let tool = message.name.as_deref().ok_or_else(unnamed)?;
            let tools = self.catalog.tools(&self.server);
            let call = ToolCall {
                tool,
                arguments: message.arguments,
                types: tools.as_ref().and_then(|tools| tools.types(tool)),
                grant: "wrap",
                keys: None,
                session: Some(&self.session),
                unix_ms: 0,
            };
            receipts = self.charge(call, message.task).map_err(|denial| {
                log_denial("denied", tool, &denial);
                Rejected::Reply(denial.to_message(id, era, request, self.policy.hides_detail()))
            })?;
        }
        let request = PendingRequest {
            id: id.to_vec(),
            era,
            is_list,
            receipts,
            cancelled: None,
        };
        self.pending.insert(private_id, request);
        Ok(forwarded)
    }

    /// Evaluates a call and saves its charges.
    fn charge<'a>(
        &'a self,
        mut call: ToolCall<'a>,
        is_task: bool,
    ) -> Result<Vec<Receipt>, Denial<'a>> {
        let policy = &self.policy;
        let counts = policy
            .limits
            .iter()
            .any(|limit| limit.kind != limit::Kind::InFlight);
        let (file, mut counters) = match counts.then(|| CounterFile::open(&self.state)) {
            None => (None, Counters::default()),
            Some(Ok((file, counters))) => (Some(file), counters),
            Some(Err(error)) => return self.without_counters(&error),
        };
        // Read under the lock: an earlier time could begin a window again that another process has ended.
        call.unix_ms = clock::now().unix_ms;
        counters.expire(call.unix_ms);
        let (charges, shadow) = match policy.evaluate(&call, &counters) {
            Verdict::Deny(denial) => return Err(denial),
            Verdict::Admit { charges, shadow } => (charges, shadow),
        };
        if let Some(denial) = shadow {
            log_denial("would deny", call.tool, &denial);
        }
        if is_task && let Some(denial) = Denial::of_task(&charges) {
            return Err(denial);
        }
        if let Some(charge) = charges
            .iter()
            .find(|charge| self.has_too_many_in_flight(charge))
        {
            return Err(policy.limit_denial(charge.limit, 0, None));
        }
        let taken = charges
            .iter()
            .map(|charge| counters.take(policy, charge, call.unix_ms));
        let receipts = taken.collect::<Result<Vec<_>, _>>()?;
        match file
            .filter(|_| !receipts.is_empty())
            .map(|file| file.save(&counters))
        {
            Some(Err(error)) => self.without_counters(&error),
            None | Some(Ok(())) => Ok(receipts),
        }
    }

    fn has_too_many_in_flight(&self, charge: &Charge<'_>) -> bool {
        let receipts = self.pending.values().flat_map(|request| &request.receipts);
        let in_flight = receipts.filter(|receipt| receipt.key == charge.key);
        charge.limit.kind == limit::Kind::InFlight
            && !charge.limit.counts_only
            && in_flight.count() as u64 >= charge.limit.max
    }

    fn without_counters(&self, error: &io::Error) -> Result<Vec<Receipt>, Denial<'static>> {
        log(format_args!(
            "the counters in {} cannot be used: {error}",
            self.state.display()
        ));
        let why = "The call could not be counted; no limit was reached";
        match self.policy.is_shadow() {
            true => Ok(Vec::new()),
            false => Err(Denial::new(Code::Unreachable, "(gateway)", why)),
        }
    }

    fn cancel(&mut self, message: &Envelope<'_>, id: &[u8]) -> Result<Vec<u8>, Rejected> {
        let mut pending = self.pending.iter_mut();
        let found =
            pending.find(|(_, request)| request.cancelled.is_none() && is_same_id(&request.id, id));
        let Some((private_id, request)) = found else {
            return Ok(message.raw.to_vec());
        };
        request.cancelled = Some(Instant::now());
        splice::with_cancelled_id(message, private_id, &self.bounds, Sender::Client)
            .map_err(|_| Rejected::Dropped)
    }

    /// Reads a message of the server, and returns what the client is sent.
    pub(super) fn inspect<'m>(
        &mut self,
        message: &'m [u8],
        outcome: Option<Outcome>,
    ) -> Option<Cow<'m, [u8]>> {
        let is_ours = |id: &[u8]| {
            id.get(1..)
                .is_some_and(|id| id.starts_with(self.session.as_bytes()))
        };
        let Some(reply) = loose::read(message).filter(|reply| is_ours(reply.id)) else {
            return Some(
                self.refuse_broken_reply(message)
                    .map_or(message.into(), Cow::Owned),
            );
        };
        // Nobody waits for a second reply, or for one long after a cancellation.
        let request = self.pending.remove(reply.id)?;
        let outcome = outcome.unwrap_or(outcome_of(reply.kind, reply.is_tool_error));
        if let Err(error) = self.refund(request.receipts, outcome) {
            log(format_args!(
                "a call stays charged, because {} cannot be used: {error}",
                self.state.display()
            ));
        }
        let reply = loose::with_id(message, &request.id).and_then(|reply| match request.is_list {
            true => self.filter_list(reply, request.era),
            false => Ok(reply),
        });
        Some(
            reply
                .unwrap_or_else(|refusal| refused(&request.id, &refusal))
                .into(),
        )
    }

    /// The error in the place of a reply that is not JSON, for example for a `NaN` in it. Its call stays charged.
    fn refuse_broken_reply(&mut self, message: &[u8]) -> Option<Vec<u8>> {
        let refusal = scan::read(message, &self.bounds, Sender::Server).err()?;
        let text = String::from_utf8_lossy(message);
        let is_reply =
            text.starts_with('{') && (text.contains("\"result\"") || text.contains("\"error\""));
        let id = text
            .split('"')
            .find(|part| is_reply && part.starts_with(&self.session))?;
        let request = self.pending.remove(format!("\"{id}\"").as_bytes())?;
        Some(refused(&request.id, &refusal))
    }

    fn refund(&self, mut receipts: Vec<Receipt>, outcome: Outcome) -> io::Result<()> {
        receipts.retain(|receipt| receipt.end_ms.is_some() && receipt.limit.refunds(outcome));
        if receipts.is_empty() {
            return Ok(());
        }
        let (file, mut counters) = CounterFile::open(&self.state)?;
        for receipt in &receipts {
            counters.refund(receipt, outcome);
        }
        file.save(&counters)
    }

    fn filter_list(&mut self, reply: Vec<u8>, era: Era) -> Result<Vec<u8>, Refusal> {
        if let Ok(Body::One(Envelope {
            result: Some(result),
            ..
        })) = scan::read(&reply, &self.bounds, Sender::Server)
        {
            self.catalog.note(&self.server, Value::new(result));
            self.warn_of_unmatched_names(Value::new(result));
        }
        if !self.policy.filters_lists() {
            return Ok(reply);
        }
        match tools::filter(&reply, &self.bounds, era == Era::Modern, |tool| {
            self.policy.lists(tool)
        })? {
            tools::Filtered::Unchanged => Ok(reply),
            tools::Filtered::Spliced { bytes, .. } => Ok(bytes),
        }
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

/// The error that takes the place of a reply, of either side.
pub(super) fn refused(id: &[u8], refusal: &Refusal) -> Vec<u8> {
    let why = format!("The reply was refused: {}", refusal.reason.text());
    mcp::error(Some(id), INTERNAL_ERROR, &why, None)
}

/// Without the denial's message, which may quote arguments.
fn log_denial(action: &str, name: &str, denial: &Denial<'_>) {
    let name = &name[..name.floor_char_boundary(128)];
    log(format_args!(
        "{action} {name:?}: {} {}",
        denial.code.as_str(),
        denial.rule
    ));
}
