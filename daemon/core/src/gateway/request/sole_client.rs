//! The gateway inside `tollgate wrap` and `tollgate connect`, which has one client and one server.
//!
//! [`SoleClient`] has what differs from a gateway that serves many. Nobody shares the server, so messages are not translated
//! and need not be kept apart from those of other grants. The user who runs the process is also its operator, so denials and
//! the reasons of failures go to standard error. Each request has a [`RequestReport`], through which its recorder tells the
//! front what a reply does not say.

use super::hook_receipt::{HookReceipt, ReceiptSource};
use crate::{
    auth::credentials::SharedSignIn,
    servers::{
        sessions::Access,
        upstream::{Connection, duplex::CANCEL_GRACE},
    },
    state::{limiter::Reservation, pins::Pins},
};
use daemon_base::{
    audit::DirectoryTrail,
    clock, lock,
    logs::tell_user,
    metrics::{HTTP_ERROR, THROTTLED},
    sys::{desktop, programs},
    tasks::spawn,
};
use proto::{
    admin::pins::Settlement,
    admit::Subject,
    audit::{Operation, Record},
    held::{DoubtedTool, Notice, headline},
    mcp::{self, Era, Violation},
    policy::{BASELINE_RULE, POSTURE_RULE},
    scan::{Envelope, Kind},
};
use proto_ledger::{
    approval::{Approval, ApprovalId},
    id::ServerName,
};
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::VecDeque,
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use tokio::sync::{SetOnce, watch};

/// A desktop wraps the text of a notice by itself.
const NOTICE_COLUMNS: usize = 190;
const NOTIFIED_MAX: usize = 256;

pub struct SoleClient {
    /// The connection to the server if that is a command. It takes every message of both eras.
    pub command: Option<Connection>,
    /// Methods pass that no version of MCP has.
    pub passes_any_method: bool,
    /// Of those methods, notifications pass.
    pub passes_any_notification: bool,
    /// The client makes the call by itself. The gateway only judges it, and sees no result.
    pub is_hook: bool,
    /// Under the hook: a `wrap` is expected to get the call, so its arguments may be changed.
    pub precedes_wrap: bool,
    /// Under the hook: the client would ignore changed arguments, and send the original ones.
    pub is_answer_garbled: bool,
    /// Under the hook: what its call has been charged and asked.
    pub issued: Mutex<HookReceipt>,
    /// Set for a `wrap` whose client may have a hook.
    pub receipts: Option<ReceiptSource>,
    /// Set under the hook.
    pub remedies: Option<Remedies>,
    /// A program may answer the client's forms in its user's place, so a posture asks approvers.
    pub has_other_answerer: bool,
    /// Where approvals are kept.
    pub state_directory: PathBuf,
    /// The file that exists once any `wrap` of the user has had a policy that masks or cuts.
    pub placeholder_key: Option<PathBuf>,
    pub trail: Option<DirectoryTrail>,
    pub sign_in: SharedSignIn,
    /// What the user can do if the server asks for credentials.
    pub advice_after_401: Option<String>,
    /// The name of this process, which counts as one session in limits and records.
    pub session: String,
    pub has_ended: AtomicBool,
    /// The approvals that the desktop has been told of, the latest first.
    pub notified: Mutex<VecDeque<ApprovalId>>,
}

/// How the user of the hook can stop a question, since her client's "don't ask again" does not.
#[derive(Clone)]
pub struct Remedies {
    /// A sentence for a question of the baseline's posture.
    pub for_baseline: String,
    /// The files that have all other rules.
    pub policies: String,
}

impl Default for SoleClient {
    fn default() -> Self {
        Self {
            command: None,
            passes_any_method: false,
            passes_any_notification: false,
            is_hook: false,
            precedes_wrap: false,
            is_answer_garbled: false,
            issued: Mutex::default(),
            receipts: None,
            remedies: None,
            has_other_answerer: false,
            state_directory: PathBuf::new(),
            placeholder_key: None,
            trail: None,
            sign_in: SharedSignIn::default(),
            advice_after_401: None,
            session: format!("{:016x}", u64::from_le_bytes(clock::random())),
            has_ended: AtomicBool::new(false),
            notified: Mutex::default(),
        }
    }
}

impl SoleClient {
    /// The era of a message. Its version is not checked: the client and the server negotiate that between them.
    pub(in crate::gateway) fn era(message: &Envelope<'_>) -> Result<Era, Violation> {
        mcp::check_kind(message)?;
        Ok(match message.meta_version {
            Some(_) => Era::Modern,
            None => Era::Legacy,
        })
    }

    /// The connection that takes a message as it is. `None`: it begins a session at a URL, or belongs to one.
    #[cold]
    pub(in crate::gateway) fn connection(
        &self,
        access: &Access<'_>,
        message: &Envelope<'_>,
        has_session: bool,
    ) -> Option<Connection> {
        let needs_session =
            has_session || message.method == "initialize" || access.profile.is_sse();
        match &self.command {
            Some(command) => Some(command.clone()),
            None if needs_session => None,
            None => Connection::direct(access.server, None),
        }
    }

    /// What a message asks for. The methods of all versions are known.
    #[cold]
    pub(in crate::gateway) fn subject<'m>(
        &self,
        message: &'m Envelope<'_>,
        era: Era,
        extra_methods: &[String],
    ) -> Result<Subject<'m>, Violation> {
        let method = message.method;
        let has_no_id = matches!(message.kind, Kind::Notification);
        // A server may run a request that lacks its id, so the name must say what it is too.
        let is_notification = has_no_id && message.mcp_method().is_notification();
        if self.passes_any_method || self.passes_any_notification && is_notification {
            return Subject::of(message, era, None, &[method.to_owned()]);
        }
        let subject = Subject::of(message, era, None, extra_methods);
        // No reply tells the client of this loss.
        if has_no_id && subject.is_err() {
            tell_user(format_args!(
                "dropped `{method:.200}`, which MCP does not have: --extra-method lets it pass"
            ));
        }
        subject
    }

    /// Tells the user how to approve a call. The agent is not told, because one with a shell would run the command.
    pub(in crate::gateway) fn announce(&self, approval: &Approval) {
        let directory = &self.state_directory;
        let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
        tell_user(format_args!(
            "{:?} waits for your approval. In a terminal, run: tollgate approvals approve {} --state {}",
            approval.question.tool,
            approval.id,
            programs::quoted(&directory)
        ));
        let mut notified = lock(&self.notified);
        // Whoever has chosen a posture does not expect to watch a log for its questions.
        if [POSTURE_RULE, BASELINE_RULE].contains(&&*approval.question.rule)
            && !notified.contains(&approval.id)
        {
            notified.push_front(approval.id);
            notified.truncate(NOTIFIED_MAX);
            desktop::show_notice(&format!(
                "{}\nThis call waits for your approval. In a terminal, run: tollgate approvals approve {}",
                headline(
                    &approval.question.tool,
                    &approval.question.arguments,
                    NOTICE_COLUMNS
                ),
                approval.id
            ));
        }
    }

    /// Settles a doubt as the user has asked. Only here is an agent's user also the operator.
    pub(in crate::gateway) async fn remember(
        &self,
        pins: &Pins,
        server: &ServerName,
        doubt: DoubtedTool,
    ) {
        let name = &doubt.name;
        let stored = match Settlement::new(name, &doubt.digest, clock::now().unix_ms) {
            Ok(_) if !self.trail.as_ref().is_none_or(DirectoryTrail::flush) => {
                Err("the audit trail cannot be written".to_owned())
            }
            Ok(answer) => pins.settle(server, answer).await,
            Err(why) => Err(why.to_owned()),
        };
        if let (Ok(()), Some(trail)) = (&stored, &self.trail) {
            let id = pins.store.fingerprint().unwrap_or(server);
            let target = format!("{id}/{name} {}", doubt.digest);
            trail.write_operation(&Operation::done(
                clock::now().unix_ms,
                "client",
                "server.settle",
                target,
            ));
        }
        match stored {
            Ok(()) => tell_user(format_args!("the doubt about {name:?} is settled")),
            Err(why) => tell_user(format_args!(
                "your answer about {name:?} cannot be remembered: {why}"
            )),
        }
    }

    /// Notes that the process is ending, so that requests without a reply are recorded as cut.
    pub fn end(&self) {
        self.has_ended.store(true, Relaxed);
    }
}

/// What the recorder of one request and the front know of it together.
pub struct RequestReport {
    client: Arc<SoleClient>,
    /// The front waits for this to be dropped before it closes a command's input.
    undecided: Cell<Option<watch::Receiver<()>>>,
    /// Set when the request is handed to the connection to its server.
    pub(in crate::gateway) forwarded: SetOnce<()>,
    /// Set when it needs a person.
    pub(in crate::gateway) held: SetOnce<()>,
    /// Why the server has failed, as a sentence for the user.
    failure: Cell<Option<String>>,
    /// Of limits on calls in flight, once the exchange has ended without the response. The front may still fetch that.
    permits: RefCell<Vec<Reservation>>,
    is_answered: Cell<bool>,
    /// The front sets this when the client cancels the request.
    is_cancelled: RefCell<Option<Rc<Cell<bool>>>>,
    /// The user has been told why the call was not forwarded.
    is_explained: Cell<bool>,
    /// It is one round of a held call, which is recorded when it is forwarded or finally answered.
    is_round: Cell<bool>,
    /// Set if the hook has admitted the call.
    pub(in crate::gateway) receipt: OnceCell<HookReceipt>,
}

impl std::fmt::Debug for RequestReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RequestReport")
    }
}

impl RequestReport {
    pub(in crate::gateway) fn new(client: &Arc<SoleClient>) -> Self {
        Self {
            client: client.clone(),
            undecided: Cell::default(),
            forwarded: SetOnce::new(),
            held: SetOnce::new(),
            failure: Cell::default(),
            permits: RefCell::default(),
            is_answered: Cell::default(),
            is_cancelled: RefCell::default(),
            is_explained: Cell::default(),
            is_round: Cell::default(),
            receipt: OnceCell::new(),
        }
    }

    /// Keeps `undecided` until the request is forwarded or has ended.
    pub(in crate::gateway) fn keep_until_forwarded(&self, undecided: watch::Receiver<()>) {
        self.undecided.set(Some(undecided));
    }

    pub(in crate::gateway) fn watch_cancellation(&self, is_cancelled: Rc<Cell<bool>>) {
        self.is_cancelled.replace(Some(is_cancelled));
    }

    pub(in crate::gateway) fn note_forwarding(&self, record: &mut Record) {
        if let Some(trail) = &self.client.trail
            && (record.tool.is_some() || record.notes.is_some())
            && !self.is_recorded_by_hook(record)
        {
            trail.note_forwarding(record);
        }
        self.undecided.set(None);
        let _ = self.forwarded.set(());
    }

    /// A denial, a failure and a further approval are news, and get a record beside the hook's.
    fn is_recorded_by_hook(&self, record: &Record) -> bool {
        self.receipt.get().is_some()
            && self.held.get().is_none()
            && !matches!(record.decision, "deny" | "error")
    }

    /// Whether a call can be recorded, which it cannot while earlier lines wait for the file.
    pub(in crate::gateway) fn can_record(&self) -> bool {
        (self.client.trail.as_ref()).is_none_or(DirectoryTrail::flush)
    }

    pub(in crate::gateway) fn note_failure(&self, code: &str, detail: &str) {
        let what = match code {
            // The client gets the server's own error.
            HTTP_ERROR | THROTTLED => return,
            "upstream_credentials" | "not_connected" => "cannot be used",
            "upstream_connect" | "overloaded" => "cannot be reached",
            _ => "failed",
        };
        let sentence = format!("The server {what}: {detail}");
        self.failure.set(Some(sentence));
    }

    pub(in crate::gateway) fn take_failure(&self) -> Option<String> {
        self.failure.take()
    }

    pub(in crate::gateway) fn keep_permits(&self, permits: Reservation) {
        if !permits.is_empty() {
            self.permits.borrow_mut().push(permits);
        }
    }

    /// Notes that the client gets its response now, so the call is no longer in flight.
    pub(in crate::gateway) fn note_response(&self) {
        self.is_answered.set(true);
        self.permits.take();
    }

    /// Notes that a held call is answered with a request to call again.
    pub(in crate::gateway) fn note_round(&self) {
        self.is_round.set(true);
    }

    /// Tells the user why a held call ends. The notice's text is left out, because it may quote arguments.
    pub(in crate::gateway) fn note_notice(&self, notice: &Notice) {
        self.is_explained.set(true);
        let why = notice.state.unwrap_or(notice.code.as_str());
        tell_user(format_args!(
            "a held call was not forwarded: {why} {}",
            notice.rule
        ));
    }

    pub(in crate::gateway) fn finish(&self, record: &mut Record) {
        self.report(record);
        if let Some(trail) = &self.client.trail {
            trail.note_end(record.request);
        }
    }

    /// Reports a denial, and records it, like calls and lists of tools and reads of resources and prompts.
    fn report(&self, record: &mut Record) {
        let is_denial = matches!(record.decision, "deny" | "shadow");
        let is_withdrawn = record.decision == "deny" && record.end != "complete";
        if self.is_round.get() || record.decision == "refuse" || self.is_recorded_by_hook(record) {
            return;
        }
        if self.client.is_hook {
            // The client has asked for no list.
            if record.tool.is_none() {
                return;
            }
            forget_stand_in(record);
        }
        if is_withdrawn {
            let rule = record.rule.as_deref().unwrap_or_default();
            tell_user(format_args!(
                "a held call was not forwarded: cancelled {rule}"
            ));
            record.end = "complete";
        } else if is_denial && !self.is_explained.get() {
            tell_denial(record);
        }
        if record.code == Some("session_restarted") {
            tell_user("the server lost the session; a new one is open");
        }
        let is_about_tools = record.tool.is_some()
            || matches!(record.method.as_deref(), Some("tools/call" | "tools/list"));
        let trail = self.client.trail.as_ref();
        let Some(trail) = trail.filter(|_| is_denial || is_about_tools || record.notes.is_some())
        else {
            return;
        };
        record.session = Some(self.client.session.clone());
        let is_cancelled = self.is_cancelled.take().is_some_and(|flag| flag.get());
        // The front leaves a resumed stream as soon as that has brought the response.
        let has_ended_call = record.verb == "GET" && record.tool.is_some();
        if is_cancelled && record.decision != "deny" {
            // A command may answer all the same.
            record.end = "cancelled";
        } else if record.end == "cancelled" && (self.is_answered.get() || has_ended_call) {
            record.end = "complete";
        } else if record.end == "cancelled" && self.client.has_ended.load(Relaxed) {
            record.end = "cut";
        }
        // This trail has no HTTP status that could show the failure.
        if record.upstream_status.is_some_and(|status| status >= 400) {
            record.decision = "error";
            record.side = Some("upstream");
        }
        trail.write(record);
    }
}

impl Drop for RequestReport {
    /// The server may go on with a call that has no response, so that call counts as in flight for a while.
    fn drop(&mut self) {
        let permits = self.permits.take();
        if !permits.is_empty() && !self.client.has_ended.load(Relaxed) {
            spawn(async move {
                tokio::time::sleep(CANCEL_GRACE).await;
                drop(permits);
            });
        }
    }
}

/// Takes out of a hook's record what only its stand-ins for the server and the user have said.
fn forget_stand_in(record: &mut Record) {
    record.result = None;
    record.bytes_out = 0;
    if let Some(notes) = &mut record.notes
        && notes.consent == Some("approved")
        && record.approval.is_none()
    {
        notes.consent = Some("asked");
    }
}

/// The denial's message is left out, because it may quote arguments.
fn tell_denial(record: &Record) {
    let action = match record.decision {
        "shadow" => "would deny",
        _ => "denied",
    };
    let name = record.tool.as_deref().or(record.method.as_deref());
    tell_user(format_args!(
        "{action} {:?}: {} {}",
        name.unwrap_or_default(),
        record.code.unwrap_or_default(),
        record.rule.as_deref().unwrap_or_default()
    ));
}
