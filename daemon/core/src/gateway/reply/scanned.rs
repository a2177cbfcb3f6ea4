//! Holds back what the reader of replies has let pass, until outside scanners have read it.

use crate::{
    gateway::{
        decide::scanning::Scanning,
        exchange::{Decision, Exchange},
        request::scan_report::{RefusalCause, ScanRefusal, ScanReport},
    },
    rules::scanners::HARMLESS,
};
use bytes::Bytes;
use daemon_base::clock;
use futures_util::{FutureExt, future::LocalBoxFuture};
use proto::{
    audit::{ScanNote, ScanVerdict},
    mask::{MaskSide, TextSource},
    policy::{Policy, Scan},
    replies::{
        Findings, ReplyScans, ResponseKind, events_in, has_cursor, with_events, withheld_event,
    },
    scan::{
        Value,
        sse::{self, Event},
    },
};
use proto_ledger::id::RequestId;
use serde_json::json;
use std::{
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::time::sleep;

const LOG: &str = "daemon::gateway::scanned";

const UNSCANNABLE: &str = "a scanner has failed on its text again and again";
const TOO_LONG: &str = "a scanner's rewrite makes its message longer than `bounds.reply_bytes`";
/// A failed scan of an event is repeated within its request for this long. A client would back off
/// for up to a minute after each failure, and its server keeps events only for a while.
const TRYING_MAX: Duration = Duration::from_secs(10);
/// The pause between two tries doubles from the first of these to the second.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A piece of a reply that scanners are reading.
pub struct PendingScan {
    scanned: LocalBoxFuture<'static, (Bytes, Outcome)>,
    began: Instant,
}

impl PendingScan {
    /// `None`: the JSON, which is a whole response or spaces before it, may pass as it is.
    #[inline]
    pub fn of_response(json: &Bytes, exchange: &Exchange) -> Option<Self> {
        let scans = exchange.progress.rules.as_ref()?.scans.as_ref()?;
        if json.trim_ascii_start().is_empty() || !scans.cover_response() {
            return None;
        }
        let json = json.clone();
        Self::begin(exchange, async |reply| {
            reply.message(json).await.unwrap_or_default()
        })
    }

    /// `None`: the exchange has no scans.
    pub fn of_event(event: Event, exchange: &Exchange) -> Option<Self> {
        Self::begin(exchange, async |reply| reply.event(event).await)
    }

    #[cold]
    fn begin(
        exchange: &Exchange,
        scan: impl AsyncFnOnce(&mut ScannedReply) -> Bytes + 'static,
    ) -> Option<Self> {
        let rules = exchange.progress.rules.as_ref()?;
        let target = if let ResponseKind::OfTask(tool) = &rules.response {
            tool
        } else {
            exchange.recorder.target_name()
        };
        let mut reply = ScannedReply {
            decision: exchange.decision.clone(),
            policy: exchange.progress.policy.as_ref()?.arc().clone(),
            scans: rules.scans.as_ref()?.clone(),
            target: target.into(),
            request: exchange.recorder.request(),
            outcome: Outcome::default(),
        };
        let scanned = async move { (scan(&mut reply).await, reply.outcome) };
        Some(Self {
            scanned: scanned.boxed_local(),
            began: clock::instant(),
        })
    }

    /// Ready with what the client gets of the piece, and whether the reply must end after that.
    pub fn poll(&mut self, cx: &mut Context<'_>, exchange: &mut Exchange) -> Poll<(Bytes, bool)> {
        let (passed, outcome) = ready!(self.scanned.poll_unpin(cx));
        exchange.excuse_wait(self.began);
        for report in &outcome.reports {
            exchange.recorder.scanned(report);
        }
        if outcome.is_withheld {
            let findings = Findings {
                is_withheld: true,
                ..Findings::default()
            };
            exchange.recorder.screened(findings, false);
        }
        Poll::Ready((passed, outcome.is_interrupted))
    }
}

struct ScannedReply {
    decision: Rc<Decision>,
    policy: Arc<Policy>,
    scans: ReplyScans,
    target: Box<str>,
    request: RequestId,
    outcome: Outcome,
}

/// What the record is to say about a piece.
#[derive(Default)]
struct Outcome {
    reports: Vec<ScanReport>,
    /// A response was replaced, and not only the text of a notification.
    is_withheld: bool,
    /// The reply ends before an event of the piece.
    is_interrupted: bool,
}

impl ScannedReply {
    /// What the client gets of one event of a stream.
    async fn event(&mut self, mut event: Event) -> Bytes {
        let data = event.data.as_mut().map(std::mem::take).unwrap_or_default();
        let data = Bytes::from(data);
        if data.trim_ascii().is_empty() {
            return event.raw.into();
        }
        match self.message(data.clone()).await {
            Some(message) if message == data => event.raw.into(),
            Some(message) => sse::with_data(&event, &message).into(),
            None => Bytes::new(),
        }
    }

    /// What the client gets of one message. `None`: nothing.
    async fn message(&mut self, message: Bytes) -> Option<Bytes> {
        let mut upstream = self.decision.caller.upstream.iter();
        let is_of_command = upstream.any(|(server, _)| server.http().is_none());
        let scans = self.scans.of(&message, is_of_command).to_vec();
        if scans.is_empty() {
            return Some(message);
        }
        let source = self.scans.source;
        if source == TextSource::EventMessage
            && let events @ [_, ..] = &events_in(&message)[..]
        {
            return self.occurrences(&message, events, &scans).await;
        }
        let method = Value::new(&message).get("method");
        let method = method.and_then(|method| method.as_str());
        let is_incidental = matches!(
            method.as_deref(),
            Some("notifications/progress" | "notifications/message")
        );
        match self.read(&message, source, &scans, is_incidental).await? {
            Ok(rewritten) => Some(rewritten.unwrap_or_else(|| message.clone())),
            Err(refusal) => {
                self.outcome.is_withheld |= method.is_none();
                let era = self.decision.era;
                Some(self.scans.replacement(&message, era, &refusal.why)?.into())
            }
        }
    }

    /// Each event gets its own verdict, so that a blocked one takes no other with it. While a
    /// scanner fails, the reply ends instead, and the client's cursor stays before the event.
    async fn occurrences(
        &mut self,
        message: &[u8],
        events: &[Vec<u8>],
        scans: &[Arc<Scan>],
    ) -> Option<Bytes> {
        self.outcome.is_interrupted = true;
        let rest = with_events(message, &vec![b"{}"; events.len()]);
        let rewritten = self.read(&rest, TextSource::EventMessage, scans, false);
        let rewritten = rewritten.await?.ok()?;
        let rest = rewritten.as_deref().unwrap_or(&rest);
        let bytes_max = self.decision.shared().views.load()?.bounds.reply_bytes;
        // The length of the message with the rewrites so far.
        let mut bytes = rest.len() + events.iter().map(Vec::len).sum::<usize>();
        let mut passed = Vec::new();
        for event in events {
            let others = bytes - event.len();
            let new = match self.occurrence(event, scans).await? {
                Ok(new) if new.len() > event.len() && others + new.len() > bytes_max => {
                    self.withhold(event, TOO_LONG)
                }
                Ok(new) => new,
                Err(_) if has_cursor(message) => return None,
                // The server cannot repeat this event, so its client must learn of the loss.
                Err(failure) => self.withhold(event, &failure.why),
            };
            bytes = others + new.len();
            passed.push(new);
        }
        self.outcome.is_interrupted = false;
        Some(with_events(rest, &passed).into())
    }

    /// What the client gets of one event, or the last failure of its scanners. `None`: the node is
    /// ending.
    async fn occurrence(
        &mut self,
        event: &[u8],
        scans: &[Arc<Scan>],
    ) -> Option<Result<Vec<u8>, ScanRefusal>> {
        let decision = self.decision.clone();
        let failures = &decision.shared().event_failures;
        let scanners: Vec<&str> = scans.iter().map(|scan| &*scan.scanner).collect();
        // The event's other members may change with each request, as the id of a stream does.
        let content = ["eventId", "data"].map(|key| Some(Value::new(event).get(key)?.raw()));
        let key = (content, &scanners);
        let began = clock::instant();
        let mut pause = PAUSE_FIRST;
        let passed = loop {
            let standing = failures.standing(key);
            if standing.is_unscannable() {
                return Some(Ok(self.give_up(event, &scanners)));
            }
            // The question comes before the event, which may keep the scanner busy for long.
            let is_working = !standing.is_suspect() || self.reads_harmless_text(scans).await?;
            let failure = match self.read(event, TextSource::Event, scans, false).await? {
                Ok(rewritten) => break rewritten.map_or_else(|| event.to_vec(), Vec::from),
                Err(refusal) => refusal,
            };
            match failure.cause {
                RefusalCause::Text => break self.withhold(event, &failure.why),
                RefusalCause::Unknown if is_working => {
                    failures.count(key, standing, clock::instant());
                }
                RefusalCause::Unknown | RefusalCause::Outage => {}
            }
            if clock::since(began) >= TRYING_MAX {
                return Some(Err(failure));
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        };
        failures.clear(key);
        Some(Ok(passed))
    }

    async fn reads_harmless_text(&mut self, scans: &[Arc<Scan>]) -> Option<bool> {
        let harmless = json!({ "data": HARMLESS }).to_string();
        // As an event it would get a remembered verdict, which says nothing about the scanner now.
        let read = self.read(harmless.as_bytes(), TextSource::EventMessage, scans, false);
        Some(read.await?.is_ok())
    }

    /// Withholds an event on which its scanners keep failing.
    fn give_up(&mut self, event: &[u8], scanners: &[&str]) -> Vec<u8> {
        tracing::warn!(
            target: LOG, request = %self.request, scanners = scanners.join(", "),
            "an event is withheld, because {UNSCANNABLE}"
        );
        let notes = scanners.iter().map(|scanner| ScanNote {
            scanner: (*scanner).to_owned(),
            side: MaskSide::Result,
            verdict: ScanVerdict::Unscanned,
        });
        self.outcome.reports.push(ScanReport {
            notes: notes.collect(),
            ..ScanReport::default()
        });
        self.withhold(event, UNSCANNABLE)
    }

    fn withhold(&mut self, event: &[u8], why: &str) -> Vec<u8> {
        self.outcome.is_withheld = true;
        withheld_event(event, why)
    }

    /// Returns the rewrite, if there is one. `None`: the node is ending, and has no view.
    async fn read(
        &mut self,
        json: &[u8],
        source: TextSource,
        scans: &[Arc<Scan>],
        is_incidental: bool,
    ) -> Option<Result<Option<Bytes>, ScanRefusal>> {
        let decision = &*self.decision;
        let view = decision.shared().views.load()?;
        let scanning = Scanning {
            worker: &decision.worker,
            view: &view,
            caller: &decision.caller,
            policy: &self.policy,
            target: &self.target,
            request: self.request,
            is_incidental,
        };
        let mut report = scanning.read(json, source, scans).await;
        let read = report
            .refusal
            .take()
            .map_or(Ok(report.rewritten.take()), Err);
        self.outcome.reports.push(report);
        Some(read)
    }
}
