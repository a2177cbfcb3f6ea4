//! The rules that need more than a call's own bytes: claims, marks, pins and outside deciders.
//!
//! [`Checks::judge`] decides with the [`Facts`] that the request has, and names the first [`NeededFact`] that it lacks. `call/facts`
//! gets that one, and the message is decided again. The order is that of the manual: the policy's own rules, then pins, then
//! deciders. Approvals and limits come after all of these.

use super::checks::Checks;
use crate::{
    base::{hash::fingerprint, view::PinMode},
    gateway::request::{
        access::Caller,
        context::{Facts, NeededFact},
        error::LocalReply,
        record::Recorder,
    },
    rules::deciders::{Answer, Question},
    state::pins::PinStanding,
};
use proto::{
    admit::{self, Subject, target_of},
    held::HeldCall,
    marks::MarkingCall,
    mcp::DefinitionKind,
    policy::{CallerFacts, Code, Denial, Hold, Policy, Target, TargetKind, Verdict},
    printable,
    time::rfc3339,
};

/// Whose list a call is judged by under `pin: enforce`.
pub fn pin_reader(caller: &Caller) -> String {
    let reader = caller.list_reader();
    // The list of a server's former address says nothing about the present one.
    let address = caller
        .upstream
        .as_ref()
        .map(|(server, _)| fingerprint(&server.transport.address()));
    format!(
        "{}\n{}\n{address:?}",
        reader.grant,
        reader.account.unwrap_or_default()
    )
}

impl<'a> Checks<'a> {
    #[inline(never)]
    pub fn judge(
        &self,
        subject: &Subject<'a>,
        caller: &admit::Caller<'a>,
        recorder: &mut Recorder,
    ) -> Result<Verdict<'a>, NeededFact> {
        let none = Facts::default();
        let facts = self.context.facts.as_deref().unwrap_or(&none);
        let policy = self.binding.policy.as_deref();
        let person = self.context.caller.person.as_ref();
        let claims = person
            .filter(|_| policy.is_some_and(|policy| policy.uses.reads_claims))
            .map(|person| person.claims());
        let last_ms = policy.map_or(0, |policy| policy.uses.marks_last_ms);
        // A caller whose marks cannot be read counts as having all.
        let has_marks = |names: &[String]| {
            Some(
                facts
                    .marks
                    .as_ref()?
                    .as_ref()
                    .map_or(true, |page| page.has_all(names, last_ms)),
            )
        };
        let known = CallerFacts {
            counters: self.shared.limiter.usage(),
            claims: claims.as_ref(),
            has_marks: &has_marks,
            lacks_marks: false.into(),
        };
        let mut verdict = admit::admit(subject, policy, caller, &known);
        if known.lacks_marks.get() {
            return Err(NeededFact::Marks);
        }
        if let (Verdict::Deny(denial), Some(Err(_))) = (&mut verdict, &facts.marks) {
            denial.message = format!(
                "{}. The caller's marks cannot be read now, so it counts as marked",
                denial.message.trim_end_matches('.')
            )
            .into();
        }
        let (Some(policy), false) = (
            policy,
            self.is_resumed || matches!(verdict, Verdict::Deny(_)),
        ) else {
            return Ok(verdict);
        };
        let target = subject.target();
        if let Some(denial) = (self.prepared)
            .and_then(|prepared| prepared.refusal.clone())
            .filter(|_| target.is_some())
            .map_or_else(|| self.pinned(target, facts), |refusal| Ok(Some(refusal)))?
        {
            return Ok(Verdict::Deny(denial));
        }
        let masked = self.prepared.and_then(|prepared| prepared.denial.clone());
        let denial = match (masked, target) {
            (_, None) => None,
            (Some(denial), Some(_)) if !policy.is_shadow() => Some(denial),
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
            (Some(denial), _) => Verdict::Deny(denial),
            (None, verdict) => verdict,
        })
    }

    /// Why `pin: enforce` denies a call or a list.
    fn pinned(
        &self,
        target: Option<Target<'_>>,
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
        let why = match (
            pins.standing(
                pin_reader(&self.context.caller),
                kind,
                name,
                facts.listed == Some(Ok(())),
            ),
            &facts.listed,
        ) {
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

    /// Tells the approvers which call has given the caller the marks that make this one wait.
    pub fn explain_marks(&self, hold: &Hold<'_>, call: &mut HeldCall) {
        let Some(marks) = self
            .context
            .facts
            .as_ref()
            .and_then(|facts| facts.marks.as_ref())
            .filter(|_| !hold.after.is_empty())
        else {
            return;
        };
        let Ok(page) = marks else {
            return call
                .tell_approvers("The caller's marks could not be read, so it counts as marked");
        };
        let relevant = page
            .marks()
            .filter(|mark| hold.after.contains(&&*mark.name));
        let sentences: Vec<String> = relevant
            .map(|mark| {
                let MarkingCall {
                    server,
                    target,
                    request,
                    ..
                } = &mark.call;
                format!(
                    "The caller is marked {} by its call of {server}/{} at {} (request {request})",
                    mark.name,
                    printable::line(target),
                    rfc3339(mark.since_ms)
                )
            })
            .collect();
        match sentences.is_empty() {
            true => call.tell_approvers("Every caller counts as marked, because the gateway was restored from a backup lately"),
            false => call.tell_approvers(&sentences.join(". ")),
        }
    }

    /// Gives the caller the marks of an admitted call. The call must not be forwarded if that fails.
    pub async fn mark(&self, policy: &Policy, recorder: &mut Recorder) -> Result<(), LocalReply> {
        let Some(target) = target_of(self.message) else {
            return Ok(());
        };
        let names = policy.marks_of(target);
        if names.is_empty() {
            return Ok(());
        }
        let (caller, request) = (&self.context.caller, recorder.request());
        let call = || MarkingCall {
            who: caller.person.as_ref().map_or_else(
                || caller.grant.id.to_string(),
                |person| person.subject.to_string(),
            ),
            server: if self.shared.tenancy().names_server_by_policy {
                let file = policy.name.rsplit('/').next();
                file.unwrap_or_default().to_owned()
            } else {
                caller.server.to_string()
            },
            target: recorder.target_name().to_owned(),
            request: request.to_string(),
        };
        if let Err(why) = self
            .shared
            .marks
            .set(caller.owner(), &names, policy.uses.marks_last_ms, call)
            .await
        {
            let message =
                format!("This call gives its caller a mark, which cannot be stored now: {why}");
            let denial = Denial {
                retry_after_ms: Some(1_000),
                ..Denial::new(Code::Unreachable, "(marks)", message)
            };
            let body = match self.id.filter(|_| target.kind == TargetKind::Tool) {
                Some(id) => denial.to_message(id, self.era, request, false),
                None => denial.to_error(self.id, request),
            };
            return Err(LocalReply::denied(&denial, true, body));
        }
        names
            .iter()
            .for_each(|_| caller.metrics.rule_applied("mark"));
        recorder.notes().marks = names.into_iter().map(str::to_owned).collect();
        Ok(())
    }
}
