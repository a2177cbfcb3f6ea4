//! The reports of `tollgate check`: about a document, a call, or the difference between two documents.
//!
//! Each report is structured data that can also be written as text.

mod compare;
mod strictness;

pub use compare::{Change, CounterChange, compare};

use super::{
    Code, Loaded, Question, Verdict,
    call::{ToolCall, Usage},
    compile::{Policy, Site, compile},
    dialect,
    glob::{Glob, PAIRS_MAX},
    ir::{self, Amount, Dialect, Unlisted},
    text,
};
use crate::{
    doc::{Pos, Problem, Severity, suggest},
    limit::{CounterKey, HashKey, Kind, Limit},
    printable,
    scan::{self, Body, Bounds},
};
use std::{collections::BTreeSet, fmt::Write};

/// The server and policy for reports: nothing is counted there.
const NOWHERE: Site<'static> = Site {
    server: "server",
    policy: "policy",
    secret: &HashKey([0; 16]),
    sessions_per_grant: 1,
};

/// Most pairs of a name and a tool that are compared for "did you mean"; later warnings go without it.
const COMPARISONS_MAX: usize = 25_000;

/// Warnings about names and globs that match none of these tools: a rule for a misspelt name protects nothing.
pub fn unmatched(loaded: &Loaded, tools: &BTreeSet<&str>) -> Vec<Problem> {
    unmatched_names(&loaded.policy.names(), tools)
}

impl Policy {
    /// See [`unmatched`].
    pub fn unmatched(&self, tools: &BTreeSet<&str>) -> Vec<Problem> {
        unmatched_names(&self.names, tools)
    }
}

fn unmatched_names(names: &[(String, ir::SourceLocation)], tools: &BTreeSet<&str>) -> Vec<Problem> {
    let mut globs = 0..PAIRS_MAX / tools.len().max(1);
    let unknown = names.iter().filter(|(name, _)| {
        if !Glob::is_glob(name) {
            return !tools.contains(name.as_str());
        }
        let glob = Glob::new(name);
        globs.next().is_some() && !tools.iter().any(|tool| glob.matches(tool))
    });
    let suggestions = COMPARISONS_MAX.div_ceil(tools.len().max(1));
    let warning = |(index, (name, place)): (usize, &(String, ir::SourceLocation))| {
        let meant = (index < suggestions).then(|| suggest(name, tools.iter().copied()));
        let meant = meant.flatten();
        let meant = meant.map_or_else(String::new, |tool| format!("; did you mean `{tool}`?"));
        let message = format!("no server of this policy has a tool `{name}`{meant}");
        Problem::warning(place.at, place.pointer.as_str(), message)
    };
    unknown.enumerate().map(warning).collect()
}

#[derive(Debug)]
pub struct Report {
    /// All problems, in document order.
    pub problems: Vec<Problem>,
    /// What the policy does; `None` if it has errors.
    pub summary: Option<Summary>,
    /// The policy, for [`call`] and [`compare()`].
    pub loaded: Option<Loaded>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub dialect: Dialect,
    /// See [`Policy::revision`].
    pub revision: String,
    /// What happens to tools that are not listed.
    pub unlisted: Unlisted,
    /// Listed names and globs.
    pub tools: usize,
    /// Hidden names and globs.
    pub hidden: usize,
    /// Whether denials are recorded but calls are forwarded.
    pub shadow: bool,
    /// Each limit with its rule's id and a description; a session limit includes its companion.
    pub limits: Vec<(String, String)>,
    /// Each rule that asks a person, with its id and a description.
    pub approvals: Vec<(String, String)>,
    /// Which methods are allowed without a tool's rules.
    pub methods: String,
}

/// Checks a document. `sessions_per_grant` sizes the companions of session limits.
pub fn check(document: &str, sessions_per_grant: u32) -> Report {
    let loaded = match dialect::load(document) {
        Ok(loaded) => loaded,
        Err(problems) => {
            return Report {
                problems,
                summary: None,
                loaded: None,
            };
        }
    };
    match compile(&loaded.policy, NOWHERE) {
        Ok(policy) => Report {
            problems: loaded.remarks.clone(),
            summary: Some(summary(&loaded.policy, &policy, sessions_per_grant)),
            loaded: Some(loaded),
        },
        Err(mut problems) => {
            problems.extend(loaded.remarks);
            Report {
                problems,
                summary: None,
                loaded: None,
            }
        }
    }
}

impl Report {
    /// Whether the policy can be used.
    pub fn is_usable(&self) -> bool {
        self.summary.is_some()
    }

    /// As text: `FILE:LINE:COLUMN: error: POINTER: MESSAGE` for each problem, then what the policy does.
    pub fn to_text(&self, file: &str) -> String {
        let mut out = problems_text(&self.problems, file);
        if let Some(summary) = &self.summary {
            let _ = write!(out, "{file}: {summary}");
        }
        out
    }
}

/// One line a problem: `FILE:LINE:COLUMN: error: POINTER: MESSAGE`.
pub fn problems_text(problems: &[Problem], file: &str) -> String {
    let mut out = String::new();
    for problem in problems {
        let severity = match problem.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        };
        let _ = write!(out, "{file}:{}: {severity}: ", problem.at);
        if !problem.pointer.is_empty() {
            let _ = write!(out, "{}: ", printable::line(&problem.pointer));
        }
        let _ = writeln!(out, "{}", printable::line(&problem.message));
    }
    out
}

fn summary(policy: &ir::Policy, compiled: &Policy, sessions_per_grant: u32) -> Summary {
    let limits = policy.steps().filter_map(|(_, step)| {
        let limit = step.what.limit()?;
        Some((step.rule.clone(), limit_text(limit, sessions_per_grant)))
    });
    let approvals = policy.steps().filter_map(|(_, step)| {
        step.what.approval()?;
        Some((step.rule.clone(), text::rule(&step.what)))
    });
    Summary {
        dialect: policy.dialect,
        revision: compiled.revision.to_string(),
        unlisted: policy.unlisted,
        tools: policy.tools.len(),
        hidden: policy.hide.len(),
        shadow: policy.shadow,
        limits: limits.collect(),
        approvals: approvals.collect(),
        methods: match &policy.methods {
            ir::Methods::All => {
                "all methods that the protocol version knows are allowed without a rule, but for tools/call"
                    .to_owned()
            }
            ir::Methods::Allow { names, .. } => {
                let always = super::evaluate::METHODS_ALWAYS.join(", ");
                let also = if names.is_empty() {
                    String::new()
                } else {
                    format!(", {}", names.join(", "))
                };
                format!("only {always}, notifications{also} are allowed without a rule")
            }
            ir::Methods::Deny { names, .. } => {
                format!(
                    "all methods that the protocol version knows are allowed without a rule, but for tools/call, {}",
                    names.join(", ")
                )
            }
        },
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let unlisted = match self.unlisted {
            Unlisted::Allow => "allows",
            Unlisted::Deny => "denies",
        };
        let count = |n: usize, what: &str| format!("{n} {what}{}", if n == 1 { "" } else { "s" });
        writeln!(
            f,
            "{} policy, {} listed, {} hidden; {unlisted} tools that are not listed; revision {}{}",
            self.dialect.name(),
            count(self.tools, "tool"),
            count(self.hidden, "name"),
            self.revision,
            if self.shadow {
                "; shadow: nothing is denied"
            } else {
                ""
            },
        )?;
        writeln!(f, "  methods: {}", self.methods)?;
        for (rule, limit) in &self.limits {
            writeln!(f, "  {rule}: {limit}")?;
        }
        for (rule, approval) in &self.approvals {
            writeln!(f, "  {rule}: {}", printable::line(approval))?;
        }
        Ok(())
    }
}

/// `30 per minute and session; with it goes 240 per minute and grant over all of its sessions`.
fn limit_text(limit: &ir::Limit, sessions_per_grant: u32) -> String {
    let Kind::Rate(window) = limit.kind else {
        let max = limit.max.unwrap_or_default();
        return format!(
            "{max} in flight on each node for every {}",
            limit.scope.as_str()
        );
    };
    let per = text::per(&window.name());
    let Some(max) = limit.max else {
        return format!("counts {per} and {}, never refuses", limit.scope.as_str());
    };
    let of = match &limit.amount {
        Amount::From(path) => format!(" of {path}"),
        Amount::Fixed(_) => String::new(),
    };
    let key = match &limit.key {
        Some(path) => format!(" and value of {path} (at most {})", limit.keys_max),
        None => String::new(),
    };
    let mut out = format!(
        "{}{of} {per} and {}{key}",
        limit.scale.show(max),
        limit.scope.as_str()
    );
    if let Some(companion) = limit.companion(sessions_per_grant) {
        let all = limit.scale.show(companion.max.unwrap_or(max));
        let _ = write!(
            out,
            "; its companion `{}`: {all} {per} and grant, over all of its sessions",
            companion.counter
        );
    }
    out
}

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
}

/// Evaluates one call as the gateway does. Its arguments are read as strictly; an error is the reason why they would be
/// refused.
pub fn call(
    loaded: &Loaded,
    tool: &str,
    arguments: &str,
    unix_ms: u64,
) -> Result<CallReport, String> {
    let name = serde_json::Value::from(tool);
    let head = format!(
        "{{\"jsonrpc\":\"2.0\",\"id\":1,\"method\":\"tools/call\",\"params\":{{\"name\":{name},\"arguments\":"
    );
    let body = format!("{head}{arguments}}}}}");
    let read = scan::read(body.as_bytes(), &Bounds::default(), scan::Sender::Client);
    let message = match &read {
        // The text must be the whole value of `arguments`: it could otherwise end the object and add keys to the
        // message.
        Ok(Body::One(message)) if message.arguments == Some(arguments.trim_ascii().as_bytes()) => {
            message
        }
        Ok(_) => return Err("the arguments are not one JSON object".to_owned()),
        Err(refusal) => {
            let at = refusal.at.saturating_sub(head.len());
            return Err(format!(
                "the gateway refuses these arguments at byte {at}: {}",
                refusal.reason.text()
            ));
        }
    };
    let policy =
        compile(&loaded.policy, NOWHERE).map_err(|problems| problems_text(&problems, "policy"))?;
    let call = ToolCall {
        tool,
        arguments: message.arguments,
        types: None,
        grant: "grant",
        keys: None,
        session: None,
        unix_ms,
    };
    Ok(match policy.evaluate(&call, &Unused) {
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
            rule: listed(loaded, tool),
            message: None,
            charges: charges.iter().map(charge_text).collect(),
            questions: Vec::new(),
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
            }
        }
    })
}

fn denied(loaded: &Loaded, denial: &super::Denial<'_>, shadow: bool) -> CallReport {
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
    }
}

/// The entry that allows a tool.
fn listed(loaded: &Loaded, tool: &str) -> Option<(String, Pos)> {
    let names = super::glob::Names::new(
        loaded
            .policy
            .tools
            .iter()
            .map(|t| (t.name.as_str(), &t.place)),
    );
    names
        .find(tool)
        .map(|place| (place.pointer.clone(), place.at))
}

/// The position of a rule; the document's start for rules that are not in it.
fn place(loaded: &Loaded, rule: &str) -> Pos {
    let start = Pos { line: 1, column: 1 };
    let policy = &loaded.policy;
    // The longest match counts: `…/limits/a/key` belongs to `…/limits/a`.
    let steps = policy
        .steps()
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
    step.or(methods).unwrap_or(start)
}

fn charge_text(charge: &crate::limit::Charge<'_>) -> String {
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
    pub fn to_text(&self, file: &str) -> String {
        let mut out = match (self.admitted, self.code) {
            (true, "admit") => "admitted".to_owned(),
            (true, "approval") => "admitted in shadow mode; would be held".to_owned(),
            (false, "approval") => "held".to_owned(),
            (true, code) => format!("admitted in shadow mode; would be denied ({code})"),
            (false, code) => format!("denied ({code})"),
        };
        if let Some((rule, at)) = &self.rule {
            let _ = write!(out, " by {rule} at {file}:{at}");
        }
        out.push('\n');
        for line in self
            .message
            .iter()
            .chain(&self.questions)
            .chain(&self.charges)
        {
            let _ = writeln!(out, "  {line}");
        }
        out
    }
}

/// All counters are zero.
struct Unused;

impl Usage for Unused {
    fn used(&self, _: &Limit, _: CounterKey, _: u64) -> u64 {
        0
    }
    fn known_refusal(&self, _: &Limit, _: CounterKey, _: u64, _: u64) -> Option<Option<u64>> {
        None
    }
}
