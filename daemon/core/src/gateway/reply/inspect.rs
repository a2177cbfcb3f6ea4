//! Acts on what the reader of replies finds: settles the charges, moves the deadline, and notes tools, links and claims.

use crate::{
    gateway::{
        decide::{outgoing, reply_rules},
        exchange::{Continuation, Decision, Exchange, MARKS_UNRENEWED, detached::TaskRole},
        request::life::CallState,
    },
    rules::approvals::GrantSeal,
    servers::upstream::Body,
};
use bytes::Bytes;
use daemon_base::{clock, turns};
use proto::{
    admit::PaidCall,
    held::ForwardedCall,
    mask::Credentials,
    mcp::{DefinitionKind, merged::Naming},
    replies::{Awaited, Buffering, Reader, Reading},
    scan::reply::Sequel,
};
use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Instant,
};
use tokio::sync::oneshot;

const LOG: &str = "daemon::gateway::inspect";

/// Reads the next piece of a reply. The charges are settled before its last bytes leave, so that a client's next call finds the
/// refund made.
#[inline]
pub fn read(reader: &mut Reader, piece: Bytes, is_last: bool, exchange: &mut Exchange) -> Reading {
    reply_rules::add_presented(exchange);
    let mut reading = reader.push(piece, is_last, &exchange.awaited());
    act_on(&mut reading, reader, exchange);
    reading
}

/// Whether the rules search so many bytes only when it is their grant's turn.
#[inline]
pub fn needs_turn(exchange: &Exchange, bytes: usize) -> bool {
    exchange.progress.rules.is_some()
        && turns::is_much(bytes)
        && exchange.decision.tenancy().takes_turns
}

/// Whether a message of so many bytes is too long even for a turn.
#[inline]
pub fn takes_long(exchange: &Exchange, bytes: usize) -> bool {
    bytes > turns::ASIDE_BYTES
        && needs_turn(exchange, bytes)
        && (exchange.progress.rules.as_ref()).is_some_and(|rules| rules.screens())
}

/// [`read`] on another thread, which has the reader until this is ready.
pub struct ReadAside {
    read: oneshot::Receiver<(Reader, Reading)>,
    began: Instant,
}

impl ReadAside {
    #[cold]
    pub fn begin(
        reader: &mut Reader,
        piece: Bytes,
        is_last: bool,
        exchange: &mut Exchange,
    ) -> Self {
        reply_rules::add_presented(exchange);
        let mut reader = std::mem::replace(reader, Reader::json(Buffering::Whole));
        let Exchange {
            decision, progress, ..
        } = &*exchange;
        let awaited = exchange.awaited();
        let id = decision.id.clone();
        let policy = progress.policy.as_ref().map(|policy| policy.arc().clone());
        let rules = progress.rules.clone();
        let configured = awaited.credentials.configured.to_vec();
        let presented = progress.presented_credentials.clone().unwrap_or_default();
        let server = decision.caller.server.clone();
        let bounds = decision.scan;
        let naming = awaited.naming.map(|naming| Naming {
            server: "",
            ..naming
        });
        let read = turns::aside(&decision.caller.grant.id, move || {
            // The closure captures only those members of `awaited` that borrow nothing.
            let awaited = Awaited {
                id: id.as_deref(),
                policy: policy.as_deref(),
                rules: rules.as_deref(),
                credentials: Credentials {
                    configured: &configured,
                    presented: &presented,
                },
                naming: naming.map(|naming| Naming {
                    server: &server,
                    ..naming
                }),
                bounds: &bounds,
                ..awaited
            };
            let reading = reader.push(piece, is_last, &awaited);
            (reader, reading)
        });
        Self {
            read,
            began: clock::instant(),
        }
    }

    #[cold]
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        reader: &mut Reader,
        exchange: &mut Exchange,
    ) -> Poll<Reading> {
        let mut reading = Reading::default();
        match ready!(Pin::new(&mut self.read).poll(cx)) {
            Ok(read) => (*reader, reading) = read,
            Err(_) => reading.refusal = Some("an internal error while it was masked".into()),
        }
        exchange.excuse_wait(self.began);
        act_on(&mut reading, reader, exchange);
        Poll::Ready(reading)
    }
}

#[inline]
fn act_on(reading: &mut Reading, reader: &Reader, exchange: &mut Exchange) {
    if exchange.may_lose_marks() {
        withhold(reading, reader, exchange);
    } else if reading.conclusion.is_some() && exchange.decision.resumes_call() {
        // The server may leave the stream open, which must not keep the marks alive.
        exchange.resources.working = None;
    }
    if let Some(findings) = reading.findings.take() {
        reply_rules::note(*findings, exchange);
    }
    if reading.is_attributed {
        exchange.settle_by_status();
    }
    if let CallState::Answering { is_resumable } = &mut exchange.progress.state {
        *is_resumable |= reading.is_resumable;
    }
    if reading.has_progress {
        exchange.renew_deadline();
    }
    if let Some((outcome, kind)) = reading.answer {
        exchange.progress.state = CallState::Answered;
        exchange.resources.in_session = None;
        let reaches_server = exchange.decision.path.reaches_server;
        exchange.recorder.result(outcome, kind, reaches_server);
    }
    let is_plain = reading.sequel.is_none()
        && reading.question.is_none()
        && reading.tools.is_none()
        && reading.links.is_empty()
        && reading.questions_opened == 0
        && reading.left_out == 0
        && reading.conclusion.is_none()
        && !matches!(
            exchange.decision.task,
            TaskRole::AsksResult(_) | TaskRole::AsksState(_)
        );
    if !is_plain {
        exchange.note_affinity(reading);
        exchange.note_detached(reading);
        note(reader, reading, exchange);
    }
}

/// Lets nothing of a reading pass, because other nodes may soon take its caller for unmarked.
#[cold]
fn withhold(reading: &mut Reading, reader: &Reader, exchange: &mut Exchange) {
    let conclusion = std::mem::take(reading).conclusion;
    if !exchange.decision.resumes_call() {
        reading.refusal = Some(MARKS_UNRENEWED.into());
    } else if let Some(end) = conclusion {
        // Only the response tells which request a resumed stream answers, so it is read up to that.
        let response = exchange.withheld_response(&end.id, MARKS_UNRENEWED);
        reading.passed = reader.framed(response).into();
        reading.conclusion = Some(end);
    }
}

#[inline(never)]
fn note(reader: &Reader, reading: &mut Reading, exchange: &mut Exchange) {
    let decision = exchange.decision.clone();
    let shared = decision.shared();
    let caller = &decision.caller;
    if reading.left_out > 0 {
        let server = &caller.server;
        tracing::warn!(target: LOG, %server, tools = reading.left_out, "tools are left out of a list: they cannot be read strictly");
    }
    if let Some(result) = &reading.tools {
        decision.note_page(DefinitionKind::Tool, result);
    }
    if !reading.links.is_empty() {
        // A resource that a result links to need not be in any list, so the endpoint must remember whose it is.
        let claims = shared.sessions.claims(caller.owner(), &caller.endpoint);
        claims.note_links(std::mem::take(&mut reading.links), caller.server.clone());
    }
    if reading.questions_opened > 0 {
        exchange.renew_deadline();
    }
    if let Some(session) = decision
        .session
        .as_ref()
        .filter(|_| reading.questions_opened != 0)
    {
        decision
            .claims()
            .note_open_questions(session.key, reading.questions_opened);
    }
    if let Some(Sequel::Task(task)) = &reading.sequel {
        reply_rules::note_task(exchange, task);
    }
    match (&reading.sequel, decision.paid) {
        (Some(Sequel::Task(task)), _) if decision.path.shares_tasks => {
            decision.claims().note_task(&decision.task_name(task))
        }
        (Some(Sequel::Question), Some(paid)) => decision.claims().note_question(paid),
        _ => {}
    }
    let Some(mut question) = reading.question.take() else {
        return;
    };
    if let Some(rounds) = exchange.resources.rounds() {
        rounds.question = Some(question);
        return;
    }
    if let Some(Continuation::Approved(call)) = exchange.resources.continuation.as_deref() {
        question = with_approval(question, call, &decision);
    }
    reading.passed = [&reading.passed[..], &reader.framed(question)]
        .concat()
        .into();
}

/// The question of an approved call, with the server's state inside one of the gateway. With that state the client can answer
/// once, on any node, without a second approval.
fn with_approval(question: Vec<u8>, call: &ForwardedCall, decision: &Decision) -> Vec<u8> {
    let claim = u128::from_le_bytes(clock::random());
    let unix_ms = clock::now().unix_ms;
    let seal = GrantSeal {
        sealer: &decision.shared().sealer,
        grant: &decision.caller.grant.id,
    };
    let Some(sealed) = call.with_sequel(&question, claim, &seal, unix_ms) else {
        return question;
    };
    decision.claims().note_question(PaidCall {
        price: claim,
        unix_ms,
        rounds: 0,
    });
    sealed
}

/// The body that takes the place of the present one, if that has asked a Legacy client for input.
#[inline]
pub fn next_round(exchange: &mut Exchange) -> Option<Body> {
    let address = exchange.resources.address;
    let rounds = exchange.resources.rounds()?;
    rounds.question.as_ref()?;
    rounds.stay_at(address);
    let requester = outgoing::translated_requester(&exchange.decision);
    rounds.next(Rc::new(requester), exchange.decision.context())
}
