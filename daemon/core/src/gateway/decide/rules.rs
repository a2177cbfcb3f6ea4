//! The rules that need more than a call's own bytes: claims, marks, pins and outside deciders.
//!
//! [`Checks::judge`] decides with the [`Facts`] that the request has, and names the first [`NeededFact`] that it lacks. `call/facts`
//! gets that one, and the message is decided again. The order is that of the manual: the policy's own rules, then pins, then
//! deciders. Approvals and limits come after all of these.

use super::{checks::Checks, marking::ONLY_PRESUMED};
use crate::{
    base::{hash::fingerprint, view::PinMode},
    gateway::request::{
        access::Caller,
        context::{Facts, NeededFact},
        record::Recorder,
    },
    rules::deciders::{Answer, Question},
    servers::sessions::Session,
    state::pins::PinStanding,
};
use proto::{
    admit::{self, Subject},
    generation::Generation,
    held::{audited_arguments, has_secret_name},
    mcp::DefinitionKind,
    policy::{CallerFacts, Code, Denial, Policy, Target, TargetKind, Verdict, contradiction},
};
use std::cell::Cell;

/// Whose list a call is judged by under `pin: enforce`. Each session may have a process or a
/// replica of another version.
pub fn pin_reader(caller: &Caller, session: Option<u64>, generation: Option<Generation>) -> String {
    let reader = caller.list_reader();
    // The list of a server's former address says nothing about the present one.
    let address = caller
        .upstream
        .as_ref()
        .map(|(server, _)| fingerprint(&server.transport.address()));
    format!(
        "{}\n{}\n{address:?}\n{session:?}\n{generation:?}",
        reader.grant,
        reader.account.unwrap_or_default()
    )
}

impl<'a> Checks<'a> {
    /// Also notes in the record what `audit_args` keeps.
    #[inline(never)]
    pub fn judge(
        &self,
        subject: &Subject<'a>,
        caller: &admit::Caller<'a>,
        session: Option<&Session>,
        recorder: &mut Recorder,
    ) -> Result<Verdict<'a>, NeededFact> {
        let verdict = self.verdict(subject, caller, session, recorder);
        if let Some(policy) = self.binding.policy.as_deref()
            && policy.uses.audits_arguments
            && verdict.is_ok()
            && let Some(target) = subject.target()
        {
            let credentials = &self.binding.server.rules.credentials;
            let arguments = audited_arguments(policy, target, self.message.arguments, credentials);
            if arguments.is_some() {
                recorder.notes().arguments = arguments;
                if self
                    .message
                    .arguments
                    .is_some_and(|json| has_secret_name(policy, json, credentials))
                {
                    recorder.forget_argument_keys();
                }
            }
        }
        verdict
    }

    #[inline]
    fn verdict(
        &self,
        subject: &Subject<'a>,
        caller: &admit::Caller<'a>,
        session: Option<&Session>,
        recorder: &mut Recorder,
    ) -> Result<Verdict<'a>, NeededFact> {
        if let Some(denial) = self
            .prepared
            .and_then(|prepared| prepared.answer_refusal.clone())
        {
            return Ok(Verdict::Deny(denial));
        }
        let facts = self.context.facts.as_deref().unwrap_or(Facts::NONE);
        let policy = self.binding.policy.as_deref();
        let person = self.context.caller.person.as_ref();
        let claims = person
            .filter(|_| policy.is_some_and(|policy| policy.uses.reads_claims))
            .map(|person| person.claims());
        let last_ms = policy.map_or(0, |policy| policy.uses.marks_last_ms);
        let is_presumed = Cell::new(false);
        let has_marks = |names: &[String]| {
            // A caller whose marks cannot be read counts as having all.
            let Ok(page) = facts.marks.as_ref()? else {
                return Some(true);
            };
            let has_all = page.has_all(names, last_ms);
            is_presumed.set(has_all && !page.has_earned(names));
            Some(has_all)
        };
        let known = CallerFacts {
            counters: self.shared.limiter.usage(),
            claims: claims.as_ref(),
            has_marks: &has_marks,
            lacks_marks: false.into(),
        };
        let mut lacking = None;
        let mut verdict = self.evaluate_rated(subject, caller, &known, &mut lacking);
        if known.lacks_marks.get() {
            return Err(NeededFact::Marks);
        }
        if let Some(fact) = lacking {
            return Err(fact);
        }
        let doubt = match facts.marks {
            Some(Err(_)) => Some("The caller's marks cannot be read now, so it counts as marked"),
            Some(Ok(_)) | None => is_presumed.get().then_some(ONLY_PRESUMED),
        };
        if let (Verdict::Deny(denial), Some(doubt)) = (&mut verdict, doubt) {
            denial.message = format!("{}. {doubt}", denial.message.trim_end_matches('.')).into();
        }
        let (Some(policy), false) = (
            policy,
            self.is_resumed || matches!(verdict, Verdict::Deny(_)),
        ) else {
            return Ok(verdict);
        };
        let is_pinned = self.binding.server.rules.pin == PinMode::Enforce;
        if self.prepared.is_none() && !is_pinned && policy.uses.deciders.is_empty() {
            return Ok(verdict);
        }
        let target = subject.target();
        if let Some(denial) = (self.prepared)
            .and_then(|prepared| prepared.refusal.clone())
            .filter(|_| target.is_some())
            .map_or_else(
                || self.pinned(target, session, facts),
                |refusal| Ok(Some(refusal)),
            )?
        {
            return Ok(Verdict::Deny(denial));
        }
        let masked = self.prepared.and_then(|prepared| prepared.denial.clone());
        let denial = match (masked, target) {
            (_, None) => None,
            (Some(denial), Some(_)) if !policy.shadows_guards() => {
                return Ok(Verdict::Deny(denial));
            }
            (recorded, Some(target)) => self
                .authorized(policy, target, facts, recorder)?
                .or(recorded),
        };
        Ok(match (denial, verdict) {
            (Some(denial), Verdict::Admit { charges, shadow }) if policy.is_shadow() => {
                Verdict::Admit {
                    charges,
                    shadow: shadow.or(Some(denial)),
                }
            }
            (Some(denial), Verdict::Hold(mut hold)) if policy.is_shadow() => {
                hold.shadow.get_or_insert(denial);
                Verdict::Hold(hold)
            }
            (Some(denial), _) => Verdict::Deny(denial),
            (None, verdict) => verdict,
        })
    }

    /// Why `pin: enforce` denies a call or a list.
    fn pinned(
        &self,
        target: Option<Target<'_>>,
        session: Option<&Session>,
        facts: &Facts,
    ) -> Result<Option<Denial<'static>>, NeededFact> {
        let (server, method) = (&self.binding.server, self.message.method);
        let kind = match method {
            _ if server.rules.pin != PinMode::Enforce => return Ok(None),
            "tools/call" | "tools/list" => DefinitionKind::Tool,
            "prompts/get" | "prompts/list" => DefinitionKind::Prompt,
            "initialize" | "server/discover" => DefinitionKind::Instructions,
            _ => return Ok(None),
        };
        if facts.pins.is_none() && !self.shared.pins.is_confirmed(&server.name) {
            return Err(NeededFact::Pins);
        }
        let pins = self.shared.pins.of(&server.name);
        let unreachable = |message: String| {
            Ok(Some(Denial {
                retry_after_ms: Some(1_000),
                ..Denial::new(Code::Unreachable, "(pin)", message)
            }))
        };
        // A session may begin all the same, without the server's instructions.
        if !pins.is_read() && kind != DefinitionKind::Instructions {
            return unreachable("The server's pinned definitions cannot be read now".into());
        }
        let Some(Target { kind: noun, name }) = target else {
            return Ok(None);
        };
        let noun = noun.noun();
        let generation =
            (self.target.generation(session)).filter(|_| !self.target.translates(self.era));
        let why = match (
            pins.standing(
                pin_reader(
                    &self.context.caller,
                    session.map(|session| session.key),
                    generation,
                ),
                kind,
                name,
                facts.listed == Some(Ok(())),
            ),
            &facts.listed,
        ) {
            // Without a stored pin, the next start would accept whatever the server then lists.
            (PinStanding::Accepted, _) if pins.has_unstored(kind) => {
                return match facts.are_pins_stored {
                    None => Err(NeededFact::StoredPins(kind)),
                    Some(true) => Ok(None),
                    Some(false) => {
                        unreachable("The server's first pins cannot be stored now".into())
                    }
                };
            }
            (PinStanding::Accepted, _) => return Ok(None),
            (PinStanding::Changed, _) => format!(
                "The server's definition of this {noun} is new or has changed, and an operator must accept it first"
            ),
            (PinStanding::Unknown, None) => return Err(NeededFact::List(kind)),
            (PinStanding::Unknown, Some(Err(why))) => {
                return unreachable(format!(
                    "The definition of this {noun} cannot be compared with its pin, because the server's list has failed: {why}"
                ));
            }
            (PinStanding::Unlisted | PinStanding::Unknown, _) => format!(
                "The server does not list this {noun}, and only accepted definitions can be used"
            ),
        };
        Ok(Some(Denial::new(Code::Changed, "(pin)", why)))
    }

    /// Why deciders are not asked: the server might read the arguments as other values than they
    /// would.
    fn ambiguous(
        &self,
        policy: &Policy,
        target: Target<'_>,
        facts: &Facts,
        deciders: &[&str],
    ) -> Result<Option<Denial<'static>>, NeededFact> {
        let arguments = self.message.arguments.filter(|json| *json != b"{}");
        let Some(arguments) = arguments.filter(|_| target.kind != TargetKind::Resource) else {
            return Ok(None);
        };
        let rule = format!("(decider {})", deciders.join(", "));
        let reader = self.context.caller.list_reader();
        let tools = (self.shared.catalog).tools_for(&self.binding.server.name, reader);
        let is_tool = target.kind == TargetKind::Tool;
        let tools = tools.filter(|tools| is_tool && tools.has(target.name));
        if is_tool && tools.is_none() && policy.check_method("tools/list").is_ok() {
            match &facts.listed {
                None => return Err(NeededFact::List(DefinitionKind::Tool)),
                Some(Err(why)) => {
                    let message = format!(
                        "The arguments cannot be compared with the tool's schema, because the server's list has failed: {why}"
                    );
                    return Ok(Some(Denial {
                        retry_after_ms: Some(1_000),
                        ..Denial::new(Code::Undecided, rule, message)
                    }));
                }
                Some(Ok(())) => {}
            }
        }
        let schema = tools.as_ref().and_then(|tools| tools.schema(target.name));
        Ok(contradiction(arguments, schema).map(|why| Denial::new(Code::Rule, rule, why)))
    }

    /// Why an outside decider denies a call.
    fn authorized(
        &self,
        policy: &Policy,
        target: Target<'_>,
        facts: &Facts,
        recorder: &mut Recorder,
    ) -> Result<Option<Denial<'static>>, NeededFact> {
        if policy.uses.deciders.is_empty() {
            return Ok(None);
        }
        let names = policy.deciders_of(target);
        if names.is_empty() {
            return Ok(None);
        }
        let caller = &self.context.caller;
        let name = policy.resolved_name(target);
        let question = Question {
            grant: caller.grant.name(),
            person: caller
                .person
                .as_ref()
                .map(|person| (&*person.subject, person.claims())),
            method: self.message.method,
            server: &caller.server,
            target: Target {
                name: &name,
                ..target
            },
            arguments: self
                .message
                .arguments
                .filter(|_| target.kind != TargetKind::Resource),
        };
        let question = question.to_json();
        for name in &names {
            let Some((.., answer)) = facts
                .answers
                .iter()
                .find(|(decider, asked, _)| decider == name && *asked == question)
            else {
                if let Some(denial) = self.ambiguous(policy, target, facts, &names)? {
                    return Ok(Some(denial));
                }
                return Err(NeededFact::Answers(
                    names.iter().map(|name| (*name).to_owned()).collect(),
                    question,
                ));
            };
            let rule = format!("(decider {name})");
            return Ok(Some(match answer {
                Some(Answer::Allow) => continue,
                Some(Answer::Deny(Some(reason))) => Denial::new(
                    Code::Decider,
                    rule,
                    format!("The decision server denies this call: {reason}"),
                ),
                Some(Answer::Deny(None)) => {
                    Denial::new(Code::Decider, rule, "The decision server denies this call")
                }
                None => Denial {
                    retry_after_ms: Some(1_000),
                    ..Denial::new(
                        Code::Undecided,
                        rule,
                        "The decision server has given no usable answer, so the call is denied",
                    )
                },
            }));
        }
        recorder.notes().deciders = names.into_iter().map(str::to_owned).collect();
        Ok(None)
    }
}
