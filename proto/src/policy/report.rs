//! The reports of `tollgate check`: about a document, a call, or the difference between two documents.
//!
//! Each report is structured data that can also be written as text.

mod change;
mod compare;
mod dispatchers;
mod guards;
pub(crate) mod one_call;
mod risks;
mod schemas;

pub use change::{PolicyChange, PolicyPart};
pub use compare::{Change, CounterChange, compare};
pub use dispatchers::inner_calls;
pub use guards::sentences as guard_sentences;
pub use one_call::{CallReport, UNDETERMINED};
pub use risks::{BaselineChange, baseline_changes, baseline_effects};
pub use schemas::{Declared, unguarded_arguments, unmatched_counts, unmatched_paths};

use super::{
    Loaded,
    compile::{Policy, Rules, Site, compile},
    dialect,
    ir::{self, Amount, Dialect, TargetKind, Unlisted},
    sections::without_escapes,
    text, uri,
};
use crate::{
    doc::{Problem, Severity, suggest},
    names::{Glob, PAIRS_MAX},
    printable,
};
use proto_ledger::limit::{HashKey, Kind, Window};
use std::{collections::BTreeSet, fmt::Write};

/// The server and policy for reports: nothing is counted there.
pub(crate) const NOWHERE: Site<'static> = Site {
    server: "server",
    policy: "policy",
    secret: &HashKey([0; 16]),
    sessions_per_grant: 1,
};

/// Most pairs of a name and a tool that are compared for "did you mean"; later warnings go without it.
const COMPARISONS_MAX: usize = 25_000;

/// Warnings about names and globs that match none of these tools: a rule for a misspelt name protects nothing.
pub fn unmatched(loaded: &Loaded, tools: &BTreeSet<&str>) -> Vec<Problem> {
    unmatched_names(&loaded.policy.names(), tools, TargetKind::Tool)
}

/// The same for the entries of `prompts`.
pub fn unmatched_prompts(loaded: &Loaded, prompts: &BTreeSet<&str>) -> Vec<Problem> {
    let names = loaded
        .policy
        .prompts
        .as_ref()
        .map(|section| section.names());
    unmatched_names(&names.unwrap_or_default(), prompts, TargetKind::Prompt)
}

/// The same for the entries of `events`.
pub fn unmatched_events(loaded: &Loaded, events: &BTreeSet<&str>) -> Vec<Problem> {
    let names = loaded.policy.events.as_ref().map(|section| section.names());
    unmatched_names(&names.unwrap_or_default(), events, TargetKind::Event)
}

/// The same for the entries of `resources`, with the URIs and the templates that servers list.
pub fn unmatched_resources(loaded: &Loaded, listed: &[String]) -> Vec<Problem> {
    let as_matched = |listed: &String| without_escapes(&uri::template_as_glob(listed));
    let uris = Vec::from_iter(listed.iter().map(as_matched));
    let templates = uris.iter().filter(|uri| Glob::is_glob(uri));
    let templates = Vec::from_iter(templates.map(|template| Glob::new(template)));
    let sections = loaded.policy.resources.iter();
    let mut names = Vec::from_iter(sections.flat_map(|section| section.names()));
    names.truncate(PAIRS_MAX / templates.len().max(1));
    names.retain(|(name, _)| {
        let glob = Glob::new(name);
        let gives =
            |template: &Glob| template.matches(name) || template.common_name(&glob).is_some();
        // A server need not list the pages of its tools.
        !name.starts_with("ui://") && !templates.iter().any(gives)
    });
    unmatched_names(
        &names,
        &uris.iter().map(String::as_str).collect(),
        TargetKind::Resource,
    )
}

impl Policy {
    /// See [`unmatched`].
    pub fn unmatched(&self, tools: &BTreeSet<&str>) -> Vec<Problem> {
        let unmatched = |own: &Rules| unmatched_names(&own.names, tools, TargetKind::Tool);
        self.rules().flat_map(unmatched).collect()
    }
}

fn unmatched_names(
    names: &[(String, ir::SourceLocation)],
    tools: &BTreeSet<&str>,
    kind: TargetKind,
) -> Vec<Problem> {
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
        let message = format!(
            "no server of this policy has a {} `{name}`{meant}",
            kind.noun()
        );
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
    /// The policy, for [`crate::trial`] and [`compare()`].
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
    /// Masks, marks and the other rules that reach beyond a tool's arguments, each with its id and a description.
    pub others: Vec<(String, String)>,
}

/// Checks a document. `sessions_per_grant` sizes the companions of session limits.
pub fn check(document: &str, sessions_per_grant: u32) -> Report {
    check_loaded(dialect::load(document), sessions_per_grant)
}

/// Like [`check`], for a document that the caller has read.
pub fn check_loaded(loaded: Result<Loaded, Vec<Problem>>, sessions_per_grant: u32) -> Report {
    let loaded = match loaded {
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
    let steps = || policy.parts().flat_map(ir::Policy::steps);
    let limits = steps().filter_map(|(_, step)| {
        let limit = step.what.limit()?;
        Some((step.rule.clone(), limit_text(limit, sessions_per_grant)))
    });
    let approvals = steps().filter_map(|(_, step)| {
        step.what.approval()?;
        Some((step.rule.clone(), text::rule(step)))
    });
    let ruled = policy.parts().map(|part| match part.kind {
        TargetKind::Event => "events/poll, events/stream, events/subscribe",
        kind @ (TargetKind::Tool | TargetKind::Resource | TargetKind::Prompt) => kind.method(),
    });
    let ruled = Vec::from_iter(ruled).join(", ");
    Summary {
        dialect: policy.dialect,
        revision: compiled.revision.to_string(),
        unlisted: policy.unlisted,
        tools: policy.tools.len(),
        hidden: policy.hide.len(),
        shadow: policy.shadow,
        limits: limits.collect(),
        approvals: approvals.collect(),
        others: others(policy),
        methods: match &policy.methods {
            ir::Methods::All => {
                format!(
                    "all methods that the protocol version knows are allowed without a rule, but for {ruled}"
                )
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
                    "all methods that the protocol version knows are allowed without a rule, but for {ruled}, {}",
                    names.join(", ")
                )
            }
        },
    }
}

fn others(policy: &ir::Policy) -> Vec<(String, String)> {
    let mut all = Vec::new();
    if !policy.posture.is_open() {
        all.push((
            super::POSTURE_RULE.to_owned(),
            policy.posture.effect().to_owned(),
        ));
    }
    all.extend(policy.risks.iter().map(|own| {
        (
            format!("{}/risk", own.place.pointer),
            format!("has a {} risk", own.risk.as_str()),
        )
    }));
    all.extend((policy.all_guards()).flat_map(|(entry, guards)| guards::sentences(entry, guards)));
    for part in policy.parts() {
        let is_plain = |condition: &ir::Condition| {
            condition.test.claim().is_none()
                && !matches!(condition.test, ir::Test::Like(_) | ir::Test::NotLike(_))
        };
        let denying = part
            .steps()
            .map(|(_, step)| step)
            .filter(|step| step.what.limit().is_none() && step.what.approval().is_none());
        let told = denying.filter(|step| {
            part.kind != ir::TargetKind::Tool
                || !step.after.is_empty()
                || !step.what.conditions().iter().all(is_plain)
        });
        all.extend(told.map(|step| (step.rule.clone(), text::rule(step))));
    }
    for (name, section) in [
        ("resources", &policy.resources),
        ("prompts", &policy.prompts),
        ("events", &policy.events),
    ] {
        let sentence = match section
            .as_ref()
            .map(|section| (section.tools.len(), section.unlisted))
        {
            Some(_) if ir::is_unwritten(section) => {
                let pages = if name == "resources" && !policy.tools.is_empty() {
                    " but the pages of allowed MCP Apps"
                } else {
                    ""
                };
                format!(
                    "`default: deny` denies all{pages}; `{name}: {{ default: allow }}` allows them{}",
                    policy.dialect.note_on_sections()
                )
            }
            Some((listed, Unlisted::Allow)) => {
                format!("{listed} listed; allows those that are not listed")
            }
            Some((listed, Unlisted::Deny)) => {
                format!("{listed} listed; denies those that are not listed")
            }
            None if policy.unlisted == Unlisted::Deny
                && matches!(policy.methods, ir::Methods::All) =>
            {
                format!("all pass: only the native format has rules for {name}")
            }
            None => continue,
        };
        all.push((name.to_owned(), sentence));
    }
    all.extend(policy.marks_last_ms.map(|ms| {
        (
            "/marks_last".to_owned(),
            format!(
                "marks end after this long without a call: {}",
                Window::Duration(ms).name()
            ),
        )
    }));
    all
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
        for (rule, approval) in self.approvals.iter().chain(&self.others) {
            writeln!(f, "  {rule}: {}", printable::line(approval))?;
        }
        Ok(())
    }
}

/// `30 per minute for each session`, and the limit that goes with it for the whole grant.
fn limit_text(limit: &ir::Limit, sessions_per_grant: u32) -> String {
    let wait = text::wait(limit.wait_ms);
    let whom = text::counted_for(limit);
    let Kind::Rate(window) = limit.kind else {
        let max = limit.max.unwrap_or_default();
        return format!("{max} in flight on each node {whom}{wait}");
    };
    let per = text::per(&window.name());
    let Some(max) = limit.max else {
        return format!("counts {per} {whom}, never refuses");
    };
    let of = match &limit.amount {
        Amount::From(path) => format!(" of {path}"),
        Amount::Fixed(_) => String::new(),
    };
    let mut out = format!("{}{of} {per} {whom}{wait}", limit.scale.show(max));
    if let Some(companion) = limit.companion(sessions_per_grant) {
        let all = limit.scale.show(companion.max.unwrap_or(max));
        let _ = write!(
            out,
            "; also `{}`: {all} {per} for each grant, over all of its sessions",
            companion.counter
        );
    }
    out
}
