//! A policy between one client and one server. `proto` decides and reads replies; this file remembers what is in flight, and
//! keeps the charges in the state directory.
//!
//! Calls and lists go to the server under random ids. Otherwise a client could have a call refunded by provoking an error
//! with the same id.

use super::{
    INTERNAL_ERROR, REQUESTS_MAX,
    approvals::{Approvals, ApprovedCall, Passage},
    counters::{CounterFile, Counters, Receipt},
    log,
    trail::{Recorder, Trail},
};
use crate::{bounds::Bounds, catalog::Catalog, clock, upstream::duplex::CANCEL_GRACE};
use proto::{
    admit::{Caller, PaidCall, Subject, admit, narrowed},
    held::HeldCall,
    id::{RequestId, ServerName},
    limit::{self, Charge, Outcome},
    mcp::{self, Era},
    policy::{ArgumentTypes, Code, Denial, Hold, Loaded, Policy, Verdict, report},
    replies::{Asked, Awaited, is_same_id},
    scan::{self, Body, Envelope, IdSearch, Sender, Value, loose, repair, reply::Sequel, splice},
};
use std::{
    borrow::Cow,
    collections::{HashMap, VecDeque},
    io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

pub struct Filter {
    policy: Policy,
    /// Until its names were compared with the server's tools.
    document: Option<Loaded>,
    /// The directory of the counters.
    state: PathBuf,
    /// This process, for limits with `scope: session`.
    session: String,
    server: ServerName,
    catalog: Catalog,
    bounds: scan::Bounds,
    /// By the id that the server received.
    pending: HashMap<u64, PendingRequest>,
    /// The client's own ids that look like those, of other requests that wait; oldest first.
    lookalikes: VecDeque<u64>,
    /// Calls that have ended with a question, oldest first.
    questions: Vec<PaidCall>,
    /// If the policy asks people.
    approvals: Option<Arc<Approvals>>,
    trail: Trail,
}

/// What an admitted message has taken.
#[derive(Default)]
struct Charged {
    receipts: Vec<Receipt>,
    paid: Option<PaidCall>,
    /// The place in `questions` of the call that it continues.
    answers: Option<usize>,
}

struct PendingRequest {
    /// As the client wrote it.
    id: Vec<u8>,
    era: Era,
    asked: Asked,
    charged: Charged,
    cancelled: Option<Instant>,
    approved: Option<Box<ApprovedCall>>,
    recorder: Recorder,
}

/// The reply to a message that is not forwarded; `None`: nobody waits for one.
pub(super) type Rejected = Option<Vec<u8>>;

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
            lookalikes: VecDeque::new(),
            questions: Vec::new(),
            trail: Trail::default(),
            approvals: None,
        }
    }

    pub fn recording(self, trail: Trail) -> Self {
        Self { trail, ..self }
    }

    /// Begins the record of a held call that is answered without another check.
    pub(super) fn recorder(&self, request: RequestId, call: &[u8], era: Era) -> Option<Recorder> {
        match scan::read(call, &self.bounds, Sender::Client) {
            Ok(Body::One(call)) => Some(self.trail.begin(request, &call, era, &self.policy)),
            Ok(Body::Batch(_)) | Err(_) => None,
        }
    }

    /// Lets calls to this server, a command or a URL, wait for a person for so long at a time.
    pub fn holding(mut self, server: &str, label: String, hold: Duration) -> Self {
        let approvals = || Approvals::new(self.state.clone(), (server, label), hold).into();
        self.approvals = self.policy.asks_people().then(approvals);
        self
    }

    pub(super) fn approvals(&self) -> Option<Arc<Approvals>> {
        self.approvals.clone()
    }

    /// Checks a message of the client, and returns what the server is sent. A call that is held is left in `passage`.
    pub(super) fn check(
        &mut self,
        message: &Envelope<'_>,
        passage: &mut Passage,
    ) -> Result<Vec<u8>, Rejected> {
        let era = (message.meta_version.as_ref()).map_or(Era::Legacy, |_| Era::Modern);
        let id = message.request_id();
        // The client and the server negotiate their version without this process.
        let subject = mcp::check_kind(message)
            .and_then(|()| Subject::of(message, era, None, &[]))
            .map_err(|violation| id.map(|id| violation.to_error(Some(id))))?;
        let request = clock::request_id();
        let recorder = self.trail.begin(request, message, era, &self.policy);
        recorder.approval(passage.approval);
        let failed = |why| mcp::error(id, INTERNAL_ERROR, why, None);
        let asked = match message.method {
            "tools/call" => Some(Asked::Other),
            "tools/list" => Some(Asked::ToolList),
            _ => None,
        };
        let is_over = |at: Instant| at.elapsed() >= CANCEL_GRACE;
        self.pending
            .retain(|_, request| !request.cancelled.is_some_and(is_over));
        if asked.is_some() && self.pending.len() >= REQUESTS_MAX {
            return Err(Some(failed("Too many requests wait for the server")));
        }
        let (tools, name) = (
            self.catalog.tools(&self.server),
            subject.tool().unwrap_or(message.method),
        );
        let types = tools.as_ref().and_then(|tools| tools.types(name));
        let clear = |hold: &Hold<'_>| self.clear(hold, message, passage);
        let charged = self.charge(&subject, types, name, clear, &recorder);
        if passage.clearance.holds() {
            recorder.discard();
            return Err(None);
        }
        let charged = charged.map_err(|denial| {
            recorder.denied(&denial);
            log_denial("denied", name, &denial);
            id.map(|_| subject.denied(&denial, Some(&self.policy), id, era, request))
        })?;
        if let Some(at) = charged.answers {
            self.questions.remove(at);
        }
        let is_counted = |receipt: &Receipt| {
            receipt.limit.kind == limit::Kind::InFlight && !receipt.limit.counts_only
        };
        let narrowed = (era == Era::Modern).then(|| {
            narrowed(
                message,
                &self.policy,
                charged.receipts.iter().any(is_counted),
                &self.bounds,
            )
        });
        let narrowed = narrowed
            .flatten()
            .transpose()
            .map_err(|refusal| failed(refusal.reason.text()))?;
        let (Some(asked), Some(id)) = (asked, id) else {
            if let Some(lookalike) = id.and_then(private_id) {
                self.lookalikes
                    .drain(..self.lookalikes.len().saturating_sub(REQUESTS_MAX));
                self.lookalikes.push_back(lookalike);
            }
            return narrowed.map_or_else(|| self.note_cancellation(message), Ok);
        };
        let private = clock::message_id();
        let private_id = typed_like(private, id);
        let renamed = |message: &Envelope<'_>| {
            splice::with_id_and_token(message, &private_id, None, &self.bounds, Sender::Client)
        };
        let forwarded = match narrowed
            .as_deref()
            .map(|bytes| scan::read(bytes, &self.bounds, Sender::Client))
        {
            None => renamed(message),
            Some(Ok(Body::One(narrowed))) => renamed(&narrowed),
            Some(_) => return Err(Some(failed("The request cannot be edited"))),
        };
        let forwarded = forwarded.map_err(|refusal| failed(refusal.reason.text()))?;
        let mut approved = passage.approved.take();
        if let Some(yes) = approved.as_mut().and_then(|call| call.yes.as_mut()) {
            yes.may_be_sent = true;
        }
        recorder.forwarded(&charged.receipts);
        let request = PendingRequest {
            id: id.to_vec(),
            era,
            asked,
            charged,
            cancelled: None,
            approved,
            recorder,
        };
        self.pending.insert(private, request);
        Ok(forwarded)
    }

    /// Fails unless a call that the policy holds has every yes that it needs.
    fn clear(
        &self,
        hold: &Hold<'_>,
        call: &Envelope<'_>,
        passage: &mut Passage,
    ) -> Result<(), Denial<'static>> {
        let held = || {
            Denial::new(
                Code::Approval,
                "(gateway)",
                "This call needs a person's yes",
            )
        };
        let approvals = self.approvals.as_ref().ok_or_else(held)?;
        let call = HeldCall::new(
            hold,
            call,
            &self.policy,
            &approvals.origin(),
            &approvals.sealer,
        )?;
        passage
            .clearance
            .lets_pass(call)
            .then_some(())
            .ok_or_else(held)
    }

    /// Has a message decided, and saves its charges. `name` is for the log.
    fn charge<'a>(
        &'a self,
        subject: &Subject<'a>,
        types: Option<&'a ArgumentTypes>,
        name: &str,
        clear: impl FnOnce(&Hold<'_>) -> Result<(), Denial<'static>>,
        recorder: &Recorder,
    ) -> Result<Charged, Denial<'a>> {
        recorder.check()?;
        let policy = &self.policy;
        let mut limits = policy.limits.iter();
        let counts =
            subject.tool().is_some() && limits.any(|limit| limit.kind != limit::Kind::InFlight);
        let (file, mut counters) = match counts.then(|| CounterFile::open(&self.state)) {
            None => (None, Counters::default()),
            Some(Ok((file, counters))) => (Some(file), counters),
            Some(Err(error)) => return self.without_counters(&error),
        };
        let caller = Caller {
            grant: "wrap",
            session: Some(&self.session),
            types,
            // Read under the lock: an earlier time could begin a window again that another process has ended.
            unix_ms: clock::now().unix_ms,
            ..Caller::default()
        };
        counters.expire(caller.unix_ms);
        let (mut charges, shadow) = match admit(subject, Some(policy), &caller, &counters) {
            Verdict::Deny(denial) => return Err(denial),
            Verdict::Admit { charges, shadow } => (charges, shadow),
            Verdict::Hold(hold) => {
                clear(&hold)?;
                (hold.charges, None)
            }
        };
        if let Some(denial) = shadow {
            recorder.shadow(&denial);
            log_denial("would deny", name, &denial);
        }
        let unix_ms = caller.unix_ms;
        let mut paid = PaidCall::of(name, &charges, unix_ms);
        let answers = paid.filter(|_| subject.is_answer()).and_then(|paid| {
            let is_continued = |call: &PaidCall| call.price == paid.price && call.waits_at(unix_ms);
            self.questions.iter().rposition(is_continued)
        });
        if let Some(earlier) = answers.map(|at| self.questions[at]) {
            paid = Some(earlier.answered(unix_ms));
            charges.retain(|charge| earlier.still_owes(charge, unix_ms));
        }
        if let Some(charge) = charges
            .iter()
            .find(|charge| self.has_too_many_in_flight(charge))
        {
            return Err(policy.limit_denial(charge.limit, 0, None));
        }
        let taken = charges
            .iter()
            .map(|charge| counters.take(policy, charge, caller.unix_ms));
        let receipts = taken.collect::<Result<Vec<_>, _>>()?;
        match file
            .filter(|_| !receipts.is_empty())
            .map(|file| file.save(&counters))
        {
            Some(Err(error)) => self.without_counters(&error),
            None | Some(Ok(())) => Ok(Charged {
                receipts,
                paid,
                answers,
            }),
        }
    }

    fn has_too_many_in_flight(&self, charge: &Charge<'_>) -> bool {
        let receipts = self
            .pending
            .values()
            .flat_map(|request| &request.charged.receipts);
        let in_flight = receipts.filter(|receipt| receipt.key == charge.key);
        charge.limit.kind == limit::Kind::InFlight
            && !charge.limit.counts_only
            && in_flight.count() as u64 >= charge.limit.max
    }

    fn without_counters(&self, error: &io::Error) -> Result<Charged, Denial<'static>> {
        log(format_args!(
            "the counters in {} cannot be used: {error}",
            self.state.display()
        ));
        let why = "The call could not be counted; no limit was reached";
        match self.policy.is_shadow() {
            true => Ok(Charged::default()),
            false => Err(Denial::new(Code::Unreachable, "(gateway)", why)),
        }
    }

    /// A cancellation names its request by the id that the server knows. Other messages pass as they are.
    fn note_cancellation(&mut self, message: &Envelope<'_>) -> Result<Vec<u8>, Rejected> {
        let found = message.cancelled_request_id().and_then(|id| {
            let mut pending = self.pending.iter_mut();
            pending.find(|(_, request)| request.cancelled.is_none() && is_same_id(&request.id, id))
        });
        let Some((private, request)) = found else {
            return Ok(message.raw.to_vec());
        };
        request.cancelled = Some(Instant::now());
        request.recorder.cancelled();
        splice::with_cancelled_id(
            message,
            &typed_like(*private, &request.id),
            &self.bounds,
            Sender::Client,
        )
        .map_err(|_| None)
    }

    /// Reads a message of the server, and returns what the client is sent.
    pub(super) fn inspect<'m>(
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
            asked: request.asked,
            id: Some(reply.id),
            era: request.era,
            policy: Some(&self.policy),
            has_failed: false,
            may_go_on: request.era == Era::Modern,
            bounds: &self.bounds,
        };
        let read = awaited.read(message);
        let repaired = read.as_ref().err().and_then(|why| {
            let repaired = repair::message(message, &self.bounds)?;
            if repaired.left_out > 0 {
                log(format_args!(
                    "{} tools are left out of a list: {why}",
                    repaired.left_out
                ));
            }
            Some(repaired.bytes)
        });
        let message = repaired.as_deref().unwrap_or(message);
        let passed = match read.or_else(|_| awaited.read(message)) {
            Ok(passed) => passed,
            Err(why) => return Some(refused(&request.id, &why).into()),
        };
        let outcome = outcome.or(passed.outcome).unwrap_or(Outcome::Acted);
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
        if let (Asked::ToolList, Some(list)) = (request.asked, passed.result.map(Value::new)) {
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
        let edited = question.or(passed.edited);
        let reply = loose::with_id(edited.as_deref().unwrap_or(message), &request.id);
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

/// An id of this process as JSON text, of the type of the client's id: some servers answer only integers.
fn typed_like(private: u64, id: &[u8]) -> Vec<u8> {
    match id.starts_with(b"\"") {
        true => format!("\"{private}\"").into(),
        false => private.to_string().into(),
    }
}

/// The value of an id, however it is spelled, if [`clock::message_id`] could have made it.
fn private_id(id: &[u8]) -> Option<u64> {
    let text = serde_json::from_slice::<String>(id).ok();
    let number = text
        .as_deref()
        .or(str::from_utf8(id).ok())?
        .parse::<f64>()
        .ok()? as u64;
    (number >> 52 == 1).then_some(number)
}

/// The error that takes the place of a reply, of either side.
pub(super) fn refused(id: &[u8], why: &str) -> Vec<u8> {
    let why = format!("The reply was refused: {why}");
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
