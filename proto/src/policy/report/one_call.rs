//! The report about one call, which `trial` fills.

use crate::{
    doc::Pos,
    policy::{
        BASELINE_RULE, BUDGET_RULE, Code, Denial, Loaded, POSTURE_RULE, Question, SERVER_RULE,
        Target, Verdict, ir, text,
    },
};
use proto_ledger::limit::{Kind, Limit};
use std::fmt::Write;

/// The code of a report about a call that a posture decides by a definition which was not given.
pub const UNDETERMINED: &str = "undetermined";

/// The result of one call while all counters are zero.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallReport {
    /// Whether it is forwarded.
    pub admitted: bool,
    /// `admit`, `approval` if it waits for a person, or the denial's code.
    pub code: &'static str,
    /// The rule that decided, if one did, and its position in the document.
    pub rule: Option<(String, Pos)>,
    /// The agent's message.
    pub message: Option<String>,
    /// The charges: each with its rule's id, the amount, and how it is counted.
    pub charges: Vec<String>,
    /// What it waits for: each with its rule's id.
    pub questions: Vec<String>,
    /// What masks, `set`, `marks`, `authorize` and `result_max` do, a sentence each.
    pub effects: Vec<String>,
}

pub(crate) fn undetermined(gravest: CallReport) -> CallReport {
    let message = "The posture decides by the tool's definition, which is not known here";
    CallReport {
        admitted: false,
        code: UNDETERMINED,
        message: Some(message.to_owned()),
        charges: Vec::new(),
        questions: Vec::new(),
        ..gravest
    }
}

pub(crate) fn of_verdict(loaded: &Loaded, target: Target<'_>, verdict: Verdict<'_>) -> CallReport {
    match verdict {
        Verdict::Deny(denial) => denied(loaded, &denial, false),
        Verdict::Admit {
            shadow: Some(denial),
            ..
        } => denied(loaded, &denial, true),
        Verdict::Admit {
            charges,
            shadow: None,
        } => CallReport {
            admitted: true,
            code: "admit",
            rule: listed(loaded, target),
            message: None,
            charges: charges.iter().map(charge_text).collect(),
            questions: Vec::new(),
            effects: Vec::new(),
        },
        Verdict::Hold(hold) => {
            let first = hold.questions.first();
            let needs = |asked: &Question<'_>| format!("{}: needs {}", asked.rule, asked.demand());
            CallReport {
                admitted: false,
                code: Code::Approval.as_str(),
                rule: first.map(|first| (first.rule.to_owned(), place(loaded, first.rule))),
                message: first.map(|first| first.message.clone()),
                charges: hold.charges.iter().map(charge_text).collect(),
                questions: hold.questions.iter().map(needs).collect(),
                effects: Vec::new(),
            }
        }
    }
}

fn denied(loaded: &Loaded, denial: &Denial<'_>, shadow: bool) -> CallReport {
    CallReport {
        admitted: shadow,
        code: denial.code.as_str(),
        rule: Some((denial.rule.to_string(), place(loaded, &denial.rule))),
        message: Some(match denial.code == Code::Approval {
            true => denial.message.to_string(),
            false => denial.text(),
        }),
        charges: Vec::new(),
        questions: Vec::new(),
        effects: denial.remedy.iter().map(ToString::to_string).collect(),
    }
}

/// The entry that allows a tool.
fn listed(loaded: &Loaded, target: Target<'_>) -> Option<(String, Pos)> {
    let part = loaded
        .policy
        .parts()
        .find(|part| part.kind == target.kind)?;
    let names = crate::names::Names::new(part.tools.iter().map(|t| (t.name.as_str(), &t.place)));
    names
        .find(target.name)
        .map(|place| (place.pointer.clone(), place.at))
}

/// The position of a rule; the document's start for rules that are not in it.
fn place(loaded: &Loaded, rule: &str) -> Pos {
    let start = Pos { line: 1, column: 1 };
    let policy = &loaded.policy;
    if rule == POSTURE_RULE {
        return policy.posture_at;
    }
    // The longest match counts: `…/limits/a/key` belongs to `…/limits/a`.
    let steps = policy
        .parts()
        .flat_map(ir::Policy::steps)
        .filter(|(_, step)| rule.starts_with(&step.rule));
    let step = steps
        .max_by_key(|(_, step)| step.rule.len())
        .map(|(_, step)| step.place.at);
    let methods = match &policy.methods {
        ir::Methods::Allow { place, .. } | ir::Methods::Deny { place, .. } => {
            rule.starts_with(&place.pointer).then_some(place.at)
        }
        ir::Methods::All => None,
    };
    let mut entries = policy
        .parts()
        .flat_map(|part| &part.tools)
        .map(|entry| &entry.place);
    let entry = entries.find(|place| {
        rule.strip_prefix(&place.pointer)
            .is_some_and(|rest| rest.starts_with('/'))
    });
    step.or(methods)
        .or(entry.map(|place| place.at))
        .unwrap_or(start)
}

fn charge_text(charge: &proto_ledger::limit::Charge<'_>) -> String {
    let limit: &Limit = charge.limit;
    let amount = limit.scale.show(charge.amount);
    let key = charge
        .key_text
        .as_ref()
        .map(|key| format!(", key {key}"))
        .unwrap_or_default();
    let of = match limit.kind {
        Kind::Rate(window) => format!(
            "{} {}",
            limit.scale.show(limit.max),
            text::per(&window.name())
        ),
        Kind::InFlight => format!("{} in flight", limit.max),
    };
    let bound = if limit.counts_only {
        "counted only".to_owned()
    } else {
        format!("of {of}")
    };
    format!(
        "{}: {amount} {bound}, {}{key}",
        limit.rule,
        limit.scope.as_str()
    )
}

impl CallReport {
    pub(crate) fn may_reach_server(&self) -> bool {
        self.admitted || self.code == Code::Approval.as_str() || self.code == UNDETERMINED
    }

    pub fn to_text(&self, file: &str) -> String {
        let mut out = match (self.admitted, self.code) {
            (true, "admit") => "admitted".to_owned(),
            (true, "approval") => "admitted in shadow mode; would be held".to_owned(),
            (false, "approval") => "held".to_owned(),
            (false, UNDETERMINED) => "cannot tell: it is decided".to_owned(),
            (true, code) => format!("admitted in shadow mode; would be denied ({code})"),
            (false, code) => format!("denied ({code})"),
        };
        if let Some((rule, at)) = &self.rule {
            let _ = write!(out, " by {rule}");
            let is_elsewhere = [BASELINE_RULE, BUDGET_RULE, "(pin)", "(inner call)"]
                .contains(&&**rule)
                || rule.starts_with(SERVER_RULE);
            if !is_elsewhere {
                let _ = write!(out, " at {file}:{at}");
            }
        }
        out.push('\n');
        for line in self
            .message
            .iter()
            .chain(&self.questions)
            .chain(&self.charges)
            .chain(&self.effects)
        {
            let _ = writeln!(out, "  {line}");
        }
        out
    }
}
