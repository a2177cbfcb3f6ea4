//! What a policy makes of one call and its reply, for `tollgate check --call`.

mod facts;
mod prospect;

pub use prospect::{Prospect, prospect};

use crate::{
    admit::{Caller, Subject},
    decide::{Decision, Objections, Request, decide},
    held::audited_arguments,
    identity::Claims,
    mask::MaskSide,
    mcp::{self, Era},
    policy::{
        Baseline, Budget, Code, Dispatch, InnerTool, KnownTools, Loaded, Policy, PreparedArguments,
        Prices, Risk, ServerLimit, Target, TargetKind, Verdict, compile,
        report::{CallReport, NOWHERE, one_call, problems_text},
    },
    replies::{Awaited, Reader, ReplyRules, ResponseKind},
    scan::{self, Body, Bounds, Envelope, Object},
};
use facts::GivenFacts;
use proto_ledger::limit::Scale;

/// A call to try, with what the gateway would know of its caller.
#[derive(Clone, Copy, Debug)]
pub struct Trial<'a> {
    pub target: Target<'a>,
    /// A JSON object.
    pub arguments: &'a str,
    pub marks: &'a [String],
    pub claims: Option<&'a Claims>,
    /// What the server answers: a JSON-RPC response, its result, or any other text as that of a tool's result.
    pub reply: Option<&'a str>,
    pub unix_ms: u64,
}

impl<'a> Trial<'a> {
    /// A call of a tool by a caller without marks or claims.
    pub fn of_tool(name: &'a str, arguments: &'a str, unix_ms: u64) -> Self {
        let kind = TargetKind::Tool;
        Self {
            target: Target { kind, name },
            arguments,
            marks: &[],
            claims: None,
            reply: None,
            unix_ms,
        }
    }
}

type DispatchOfCall = fn(&str, Option<&[u8]>) -> Dispatch;

/// What a gateway knows about a call besides its policy and its caller.
#[derive(Clone, Copy, Default)]
pub struct Circumstances<'a> {
    /// The baseline, and the name of the server.
    pub baseline: Option<(&'a Baseline, &'a str)>,
    pub tools: Option<&'a dyn KnownTools>,
    /// Without `tools`, this tells from a call's own shape whether it reaches another tool.
    pub dispatch_of_call: Option<DispatchOfCall>,
    /// The server has `pin: enforce`.
    pub enforces_pins: bool,
    pub prices: Option<&'a Prices>,
    pub server_limits: &'a [ServerLimit],
    /// One for each grant that has the policy at this server. The call is denied if all deny it.
    pub budgets: &'a [Option<&'a Budget>],
}

/// Decides one call as the gateway does. Its arguments are read as strictly; an error is the reason
/// why they would be refused.
pub fn trial(
    around: Circumstances<'_>,
    loaded: &Loaded,
    trial: &Trial<'_>,
) -> Result<CallReport, String> {
    let folded = (around.baseline).map(|(baseline, server)| baseline.over(&loaded.policy, server));
    let policy = compile(folded.as_deref().unwrap_or(&loaded.policy), NOWHERE)
        .map_err(|problems| problems_text(&problems, "policy"))?;
    read(
        &request(trial.target, trial.arguments.as_bytes()),
        trial.arguments.trim_ascii().as_bytes(),
    )?;
    let tried = |budget, risk| {
        let attempt = Attempt {
            around,
            policy: &policy,
            trial,
            budget,
            risk,
        };
        attempt.decided(None, |decision, facts, prepared| {
            attempt.report(loaded, decision, facts, prepared)
        })
    };
    let mut report = tried(None, Risk::Low)?;
    // Without the tool's definition, a verdict is certain if it is the same for every risk.
    if around.tools.is_none() {
        let gravest = tried(None, Risk::Critical)?;
        if (report.admitted, report.code) != (gravest.admitted, gravest.code) {
            report = one_call::undetermined(gravest);
        }
    }
    if !report.may_reach_server() {
        return Ok(report);
    }
    let mut denials = Vec::new();
    for budget in around.budgets.iter().flatten() {
        let charged = tried(Some(budget), Risk::Low)?;
        denials.extend((!charged.may_reach_server()).then_some((&budget.grant, charged)));
    }
    if denials.len() == around.budgets.len()
        && let Some((_, denied)) = denials.pop()
    {
        return Ok(denied);
    }
    report
        .effects
        .extend(denials.into_iter().map(|(grant, denied)| {
            format!(
                "the grant {grant} gets {}",
                denied.message.unwrap_or_default()
            )
        }));
    Ok(report)
}

/// The code with which a compiled policy denies a call, unless a counter could change that. Without
/// the tool's schema a missing argument has no default, so in doubt the call counts as denied.
pub fn sure_denial(around: Circumstances<'_>, policy: &Policy, trial: &Trial<'_>) -> Option<Code> {
    let budget = around.budgets.first().copied().flatten();
    let attempt = Attempt {
        around,
        policy,
        trial,
        budget,
        risk: Risk::Low,
    };
    let code = attempt.decided(None, |decision, facts, _| match decision.verdict {
        Verdict::Deny(denial) if !facts.lacks_counts.get() => Some(denial.code),
        Verdict::Deny(_) | Verdict::Admit { .. } | Verdict::Hold(_) => None,
    });
    code.ok()?
}

/// One decision, with the facts that a trial varies.
struct Attempt<'a> {
    around: Circumstances<'a>,
    policy: &'a Policy,
    trial: &'a Trial<'a>,
    budget: Option<&'a Budget>,
    /// The risk of a tool whose definition is not given.
    risk: Risk,
}

impl Attempt<'_> {
    /// Hands the decision to `then`. The arguments are edited for the `inner` tool too, as soon as
    /// a decision has named that.
    fn decided<T>(
        &self,
        inner: Option<&InnerTool>,
        then: impl Fn(Decision<'_>, &GivenFacts<'_>, &PreparedArguments) -> T,
    ) -> Result<T, String> {
        let Self {
            around,
            policy,
            trial,
            ..
        } = *self;
        let target = trial.target;
        let sent = trial.arguments.trim_ascii().as_bytes();
        let prepared = policy.prepare(target, Some(sent), trial.claims, inner);
        let arguments = prepared.arguments.as_deref().unwrap_or(sent);
        let forwarded = request(target, arguments);
        let message = &read(&forwarded, arguments)?;
        let types = around.types(target);
        let request = Request {
            message,
            subject: Subject::of(message, Era::Legacy, None, &[]).map_err(|_| "this is no call")?,
            caller: Caller {
                grant: "grant",
                types: types.as_ref(),
                unix_ms: trial.unix_ms,
                ..Caller::default()
            },
            policy: Some(policy),
            objections: Some(&Objections {
                of_masks: prepared.denial.clone(),
                ..Objections::default()
            }),
            prices: around.prices,
            budget: self.budget,
            server_limits: around.server_limits,
            enforces_pins: around.enforces_pins && target.kind == TargetKind::Tool,
            may_name_tool: true,
            is_resumed: false,
        };
        let facts = GivenFacts::new(around, trial, self.risk, inner);
        match decide(&request, &facts) {
            Ok(decision) => Ok(then(decision, &facts, &prepared)),
            Err(named) if inner.is_none() => self.decided(Some(&named), then),
            Err(_) => Err("the policy changes which tool this call is for".into()),
        }
    }

    fn report(
        &self,
        loaded: &Loaded,
        decision: Decision<'_>,
        facts: &GivenFacts<'_>,
        prepared: &PreparedArguments,
    ) -> CallReport {
        let Self { policy, trial, .. } = *self;
        let Decision {
            verdict,
            cost,
            deciders,
            inner,
            ..
        } = decision;
        let target = trial.target;
        let sent = trial.arguments.trim_ascii().as_bytes();
        let inner = inner.as_deref();
        let mut report = one_call::of_verdict(loaded, target, verdict);
        let may_reach_server = report.may_reach_server();
        let effects = &mut report.effects;
        effects
            .extend(inner.map(|inner| format!("it calls {}, whose rules apply too", inner.name)));
        let unread = (trial.marks.iter()).filter(|mark| !policy.uses.marks_read.contains(*mark));
        effects
            .extend(unread.map(|mark| format!("no `after` of this policy names the mark {mark}")));
        if facts.lacks_pages.get() {
            effects.push("not judged: whether an allowed tool names this page".into());
        }
        if facts.lacks_schema.get() {
            effects.push(
                "not judged: the defaults of missing arguments, which are in the tool's definition"
                    .into(),
            );
        }
        if !prepared.found.is_empty() {
            effects.push(format!("found in the arguments: {}", prepared.found));
        }
        if may_reach_server {
            let edited = prepared.arguments.as_deref().map(String::from_utf8_lossy);
            effects.extend(edited.map(|json| format!("the server gets {json}")));
            let deciders = deciders.into_iter();
            effects.extend(
                deciders.map(|name| format!("the gateway would also ask the decider {name}")),
            );
            for side in [MaskSide::Args, MaskSide::Result] {
                let scans = policy.scans(target, inner, side).into_iter();
                effects.extend(scans.map(|scan| format!("not judged: it {}", scan.sentence())));
            }
            let marks = policy.marks_of_call(target, inner).into_iter();
            effects.extend(marks.map(|mark| format!("it marks its caller {mark}")));
            let cost = cost.map(|cost| Scale::Micro.show(cost));
            effects.extend(cost.map(|cost| {
                format!("it costs {cost}; not judged: whether a budget has that much left")
            }));
        }
        let recorded = audited_arguments(policy, target, inner, Some(sent), &[]);
        effects.extend(recorded.map(|json| format!("the audit trail keeps {json}")));
        if let Some(reply) = trial.reply.filter(|_| may_reach_server) {
            effects.extend(screened(policy, target, inner, reply));
        }
        report
    }
}

fn request(target: Target<'_>, arguments: &[u8]) -> Vec<u8> {
    let method = target.kind.method();
    let key = match target.kind {
        TargetKind::Tool | TargetKind::Prompt | TargetKind::Event => "name",
        TargetKind::Resource => "uri",
    };
    let name = serde_json::Value::from(target.name);
    let head = format!(
        r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{{"{key}":{name},"arguments":"#
    );
    [head.as_bytes(), arguments, b"}}"].concat()
}

fn read<'r>(request: &'r [u8], arguments: &[u8]) -> Result<Envelope<'r>, String> {
    match scan::read(request, &Bounds::default(), scan::Sender::Client) {
        // The text must be the whole value of `arguments`: it could otherwise end the object and add keys to the message.
        Ok(Body::One(message)) if message.arguments == Some(arguments) => Ok(message),
        Ok(_) => Err("the arguments are not one JSON object".to_owned()),
        Err(refusal) => {
            let head = memchr::memmem::find(request, br#","arguments":"#)
                .map_or(0, |at| at + br#","arguments":"#.len());
            Err(format!(
                "the gateway refuses these arguments at byte {}: {}",
                refusal.at.saturating_sub(head),
                refusal.reason.text()
            ))
        }
    }
}

/// What the agent gets of a reply, through the reader that the gateway uses.
fn screened(
    policy: &Policy,
    target: Target<'_>,
    inner: Option<&InnerTool>,
    reply: &str,
) -> Vec<String> {
    let object = Object::read(reply.as_bytes()).unwrap_or_default();
    let response = match object.get("jsonrpc") {
        Some(_) => Object::edited_valid(reply.as_bytes(), |response| response.set("id", "1")),
        None if target.kind == TargetKind::Event && object.get("events").is_some() => {
            mcp::result(b"1", reply)
        }
        None if ["content", "contents", "messages"]
            .iter()
            .any(|key| object.get(key).is_some_and(|list| list.starts_with(b"["))) =>
        {
            mcp::result(b"1", reply)
        }
        None => mcp::result(
            b"1",
            serde_json::json!({ "content": [{ "type": "text", "text": reply }] }).to_string(),
        ),
    };
    let mut rules = ReplyRules::new(
        ResponseKind::Of(target.kind, target.name.into()),
        Some(policy),
    );
    if let Some(inner) = inner {
        rules.add_inner_tool(policy, &inner.name);
    }
    let bounds = Bounds::default();
    let awaited = Awaited::of_result(policy, &rules, &bounds, usize::MAX);
    let reading = Reader::json(awaited.buffering()).push(response.into(), true, &awaited);
    let findings = reading.findings.unwrap_or_default();
    let mut lines = Vec::from_iter(
        (!findings.found.is_empty()).then(|| format!("found in the reply: {}", findings.found)),
    );
    lines.extend(
        findings
            .cut
            .map(|(rule, bytes)| format!("{rule} cuts off {bytes} bytes")),
    );
    let passed = Object::read(&reading.passed).unwrap_or_default();
    lines.push(match reading.refusal {
        Some(why) => format!("the reply is withheld: {why}"),
        None => format!(
            "the agent gets {}",
            String::from_utf8_lossy(passed.get("result").unwrap_or(&reading.passed))
                .replace(['\n', '\r'], "")
        ),
    });
    lines
}
