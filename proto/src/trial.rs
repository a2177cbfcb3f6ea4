//! What a policy makes of one call and its reply, for `tollgate check --call`.

pub use crate::policy::report::one_call::Trial;

use crate::{
    admit::{self, Subject},
    held::audited_arguments,
    mcp::{self, Era},
    policy::{
        Baseline, KnownTools, Loaded, Policy, Target,
        report::{CallReport, Circumstances, one_call},
    },
    replies::{Awaited, Reader, ReplyRules, RequestKind, ResponseKind},
    scan::{Bounds, Object},
};

/// Evaluates one call as the gateway does. Its arguments are read as strictly; an error is the reason why they would be
/// refused.
pub fn trial(loaded: &Loaded, trial: &Trial<'_>) -> Result<CallReport, String> {
    trial_in(Circumstances::default(), loaded, trial)
}

/// The same under a baseline, or with the tool's definition.
pub fn trial_in(
    around: Circumstances<'_>,
    loaded: &Loaded,
    trial: &Trial<'_>,
) -> Result<CallReport, String> {
    trial_at_server(around.baseline, around.tools(), loaded, trial)
}

/// Tries a call with all of its server's tools, so that a tool which it calls by name counts too.
/// `baseline` comes with the name of the server.
pub fn trial_at_server(
    baseline: Option<(&Baseline, &str)>,
    tools: Option<&dyn KnownTools>,
    loaded: &Loaded,
    trial: &Trial<'_>,
) -> Result<CallReport, String> {
    let policy = one_call::compiled(
        loaded,
        Circumstances {
            baseline,
            risk: None,
        },
    )?;
    let mut report = one_call::judged(loaded, &policy, trial, tools, |message, facts| {
        let subject =
            Subject::of(message, Era::Legacy, None, &[]).map_err(|_| "this is no call")?;
        let caller = admit::Caller {
            grant: "grant",
            unix_ms: trial.unix_ms,
            ..Default::default()
        };
        let mut verdict = admit::admit(&subject, Some(&policy), &caller, facts);
        if let Some((tool, tools)) = subject.tool().zip(tools) {
            verdict = policy.with_named_tool(verdict, tool, message.arguments, tools, false);
        }
        Ok(one_call::of_verdict(loaded, trial.target, verdict))
    })?;
    let arguments = Some(trial.arguments.trim_ascii().as_bytes());
    let recorded = audited_arguments(&policy, trial.target, arguments, &[]);
    (report.effects).extend(recorded.map(|json| format!("the audit trail keeps {json}")));
    if let Some(reply) = trial.reply
        && report.may_reach_server()
    {
        report
            .effects
            .extend(screened(&policy, trial.target, reply));
    }
    Ok(report)
}

/// What the agent gets of a reply, through the reader that the gateway uses.
fn screened(policy: &Policy, target: Target<'_>, reply: &str) -> Vec<String> {
    let object = Object::read(reply.as_bytes()).unwrap_or_default();
    let response = match object.get("jsonrpc") {
        Some(_) => Object::edited_valid(reply.as_bytes(), |response| response.set("id", "1")),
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
    let rules = ReplyRules::new(
        ResponseKind::Of(target.kind, target.name.into()),
        Some(policy),
    );
    let awaited = Awaited {
        request: RequestKind::Other,
        id: Some(b"1"),
        era: Era::Legacy,
        policy: Some(policy),
        rules: Some(&rules),
        status: 200,
        has_tags: false,
        tag: None,
        notes_sequel: false,
        notes_tools: false,
        takes_question: false,
        is_translated: false,
        naming: None,
        generation: None,
        is_own_stream: false,
        bounds: &Bounds::default(),
        bytes_max: usize::MAX,
    };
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
