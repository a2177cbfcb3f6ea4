//! A policy between one client and one server. `proto` decides and reads replies; this file remembers what is in flight, and
//! keeps the charges in the state directory.
//!
//! Calls and lists go to the server under random ids. Otherwise a client could have a call refunded by provoking an error
//! with the same id.

mod replies;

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
    limit::{self, Charge},
    mcp::{self, Era},
    policy::{ArgumentTypes, Code, Denial, Hold, Loaded, Policy, Verdict},
    replies::{RequestKind, is_same_id},
    scan::{self, Body, Envelope, Sender, splice},
};
use std::{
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
    asked: RequestKind,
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
            "tools/call" => Some(RequestKind::Other),
            "tools/list" => Some(RequestKind::ToolList),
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
