//! Reads the three dialects into [`ir`].
//!
//! ```text
//! text ──doc::read | flat──► Node ──detect, spelling──► form ──native | intercept | catalogue──► ir::Policy ──remarks──► Loaded
//! ```

mod approval;
mod baseline;
mod catalogue;
mod condition;
mod detect;
mod exceptions;
mod flat;
mod guards;
pub(super) mod idle_rules;
mod intercept;
mod limit;
mod names;
mod native;
mod overruled_entries;
mod pasted;
mod prune;
mod remarks;
mod scans;
mod slips;
mod spelling;
mod stored;

pub use baseline::{BaselineDocument, load_baseline};
pub use names::is_void_name;
pub use native::{ServerLimitIn, read_server_limits};

pub use limit::window as written_window;

use super::{
    ir::{self, Dialect},
    pattern::Patterns,
    validate,
};
use crate::doc::{self, Doubts, Node, PROBLEMS_MAX, Pos, Problem, ProblemKind, Severity, Value};
use std::collections::HashSet;

/// A document that was read.
#[derive(Debug)]
pub struct Loaded {
    pub dialect: Dialect,
    pub policy: ir::Policy,
    /// Warnings and notes, in document order; from [`load_stored`] and [`load_kept`] also errors.
    pub remarks: Vec<Problem>,
    /// A snippet without indentation, as it was read.
    pub indented: Option<String>,
    /// The memory of its patterns, bytes.
    pub pattern_bytes: usize,
}

impl Loaded {
    /// The errors in spite of which a stored policy is in force.
    pub fn errors(&self) -> impl Iterator<Item = &Problem> {
        self.remarks.iter().filter(|remark| is_error(remark))
    }

    /// Whether the policy has only the rules of its document, and no denial in the place of one.
    pub fn is_as_written(&self) -> bool {
        !self.remarks.iter().any(leaves_meaning_open)
    }
}

/// What a stored policy does about one of its [errors](Loaded::errors), as the end of a sentence.
pub fn effect_of(error: &Problem) -> &'static str {
    if error.kind == ProblemKind::VoidRule {
        "this rule guards nothing"
    } else if error.kind == ProblemKind::LiftedDefault {
        "this entry applies to all tools and allows none"
    } else {
        "it denies what this rule may cover"
    }
}

/// The JSON Schema of a dialect, made from the types that read it.
pub fn schema(dialect: Dialect) -> schemars::Schema {
    match dialect {
        Dialect::Native => schemars::schema_for!(native::Document),
        Dialect::Intercept => schemars::schema_for!(intercept::Document),
        Dialect::Catalogue => schemars::schema_for!(catalogue::Document),
    }
}

/// Reads a policy document of any dialect. On failure every problem is returned, at least one of them an error.
pub fn load(text: &str) -> Result<Loaded, Vec<Problem>> {
    load_text(text, Faults::Refuse)
}

/// Like [`load`], for a document that a cluster has stored. A rule with an error denies what it may cover, the rest stays
/// in force, and the error is among the remarks. A rule that can never apply denies nothing.
pub fn load_stored(text: &str) -> Result<Loaded, Vec<Problem>> {
    load_text(text, Faults::Deny)
}

/// Like [`load`], for a policy that is written inline in another document. Positions are those of that document,
/// pointers begin at the policy.
pub fn load_inline(node: &Node, doubts: &Doubts) -> Result<Loaded, Vec<Problem>> {
    load_document(node.clone(), doubts, Faults::Refuse)
}

/// Like [`load`], for a file that `protect` keeps for a server. A rule that can never apply, or
/// that guards less than it says, does not stop that server. It acts as in [`load_stored`].
pub fn load_kept(text: &str) -> Result<Loaded, Vec<Problem>> {
    load_text(text, Faults::KeepReadable)
}

/// Like [`load_kept`], for a document that was already parsed.
pub fn load_kept_inline(node: &Node, doubts: &Doubts) -> Result<Loaded, Vec<Problem>> {
    load_document(node.clone(), doubts, Faults::KeepReadable)
}

/// Like [`load_inline`], for a value that was not read from text.
pub fn load_node(node: &Node) -> Result<Loaded, Vec<Problem>> {
    load_inline(node, &Doubts::default())
}

/// Whether a text is the rules of tools without their indentation, which may be no YAML at all.
pub fn is_unindented(text: &str) -> bool {
    flat::read(text).is_some()
}

/// Whether an entry under `tools` declares a risk and nothing else. It then does not allow its
/// tool.
pub fn has_only_risk(rules: &Node) -> bool {
    let is_written = |entry: &&doc::Entry| entry.value.value != Value::Null;
    rules.field("risk").is_some() && rules.entries().iter().filter(is_written).count() == 1
}

/// What becomes of a policy with a faulty rule.
#[derive(Clone, Copy, PartialEq)]
enum Faults {
    Refuse,
    /// It is refused, unless all of its faulty rules can be read.
    KeepReadable,
    Deny,
}

fn load_text(text: &str, faults: Faults) -> Result<Loaded, Vec<Problem>> {
    let Some(flat) = flat::read(text) else {
        let document = doc::read(text)?;
        return load_document(document.root, &document.doubts, faults);
    };
    let flat::Indented { document, text } = flat?;
    let at = document.root.at;
    let mut loaded = load_document(document.root, &document.doubts, faults)?;
    let message =
        "the indentation is missing; one reading fits the format, and `tollgate check` shows it";
    loaded.remarks.insert(0, Problem::warning(at, "", message));
    loaded.indented = Some(text);
    Ok(loaded)
}

fn load_document(mut node: Node, doubts: &Doubts, faults: Faults) -> Result<Loaded, Vec<Problem>> {
    if node.value == Value::Null {
        let message = "the policy is empty: write `version: \"1\"` and `default: deny` or `allow`, or let \
                       `tollgate policy draft` print one";
        return Err(vec![Problem::error(node.at, "", message)]);
    }
    spelling::keys(&mut node);
    let (mut diagnostics, mut spelled) = (Diagnostics::default(), Diagnostics::default());
    let dialect = detect::dialect(&node, &mut diagnostics);
    let mut speller = spelling::Speller {
        dialect,
        doubts,
        diagnostics: &mut spelled,
    };
    speller.document(&mut node);
    let Some(dialect) = dialect else {
        // A key with a pasted character in it is the cause of an unclear dialect.
        let is_cause = spelled.problems.iter().any(is_error);
        return Err(settled(
            if is_cause { spelled } else { diagnostics }.problems,
        ));
    };
    diagnostics.problems.append(&mut spelled.problems);
    approval::drop_webhooks(&mut node, &mut diagnostics);
    let form = detect::form(node, dialect, &mut diagnostics);
    let policy = match read(&form, &form.node, &mut diagnostics) {
        Ok(policy) => policy,
        Err(problems) => return Err(settled(all_problems(&form, problems, diagnostics))),
    };
    diagnostics.problems.extend(validate::problems(&policy));
    slips::add(&policy, &form.node, &mut diagnostics);
    let pattern_bytes = diagnostics.patterns.bytes();
    let problems = with_remarks(&policy, diagnostics);
    let policy = match faults {
        Faults::Refuse if problems.iter().any(is_error) => None,
        Faults::KeepReadable if problems.iter().any(is_unreadable) => None,
        Faults::KeepReadable | Faults::Deny if problems.iter().any(leaves_meaning_open) => {
            stored::denying(policy, form.tools_pointer(), &problems)
        }
        Faults::Refuse | Faults::KeepReadable | Faults::Deny => Some(policy),
    };
    match policy {
        Some(policy) => Ok(Loaded {
            dialect,
            policy,
            remarks: settled(problems),
            indented: None,
            pattern_bytes,
        }),
        None => Err(settled(problems)),
    }
}

fn is_error(problem: &Problem) -> bool {
    problem.severity == Severity::Error
}

/// Whether this error leaves in doubt what its policy allows.
fn leaves_meaning_open(problem: &Problem) -> bool {
    is_error(problem) && problem.kind != ProblemKind::VoidRule
}

fn is_slip(problem: &Problem) -> bool {
    matches!(problem.kind, ProblemKind::Slip | ProblemKind::LiftedDefault)
}

/// Whether this error is about a part that could not be read.
fn is_unreadable(problem: &Problem) -> bool {
    leaves_meaning_open(problem) && !is_slip(problem)
}

fn read(
    form: &detect::Form,
    node: &Node,
    diagnostics: &mut Diagnostics,
) -> Result<ir::Policy, Vec<Problem>> {
    let mut policy = match form.dialect {
        Dialect::Native => {
            let mut policy = native::policy(doc::from_node(node)?, form.all_first, diagnostics);
            let written = node.field("tools").map_or(&[][..], Node::entries).iter();
            let rated = written.filter(|entry| has_only_risk(&entry.value));
            let rated: HashSet<&str> = rated.map(|entry| &*entry.key).collect();
            policy.tools.retain(|tool| !rated.contains(&*tool.name));
            policy
        }
        Dialect::Intercept => intercept::policy(doc::from_node(node)?, diagnostics),
        Dialect::Catalogue => {
            catalogue::policy(doc::from_node(node)?, form.tools_pointer(), diagnostics)
        }
    };
    native::inherit_events(&mut policy);
    exceptions::settle(&mut policy, diagnostics);
    Ok(policy)
}

/// All problems of a document that does not fit its dialect, including those of its readable parts.
fn all_problems(
    form: &detect::Form,
    mut problems: Vec<Problem>,
    diagnostics: Diagnostics,
) -> Vec<Problem> {
    let pruned = prune::Pruned::new(form.dialect, &form.node, &problems);
    let mut also = Diagnostics::default();
    if let Ok(policy) = read(form, &pruned.node, &mut also) {
        also.problems.extend(validate::of_parts(&policy));
    }
    for problem in &mut problems {
        problem.pointer = form.as_written(&problem.pointer);
    }
    // A key that was reported as not supported yet is not also reported as unknown.
    let known = diagnostics.problems.iter().filter(|known| is_error(known));
    let known: HashSet<&str> = known.map(|known| known.pointer.as_str()).collect();
    problems.retain(|p| !known.contains(p.pointer.as_str()));
    problems.extend(diagnostics.problems);
    for mut problem in also.problems {
        let inner = form.as_read(&problem.pointer);
        problem.pointer = form.as_written(&pruned.whole(&inner));
        // A mask whose only kind is misspelt has been left without any.
        let is_inside =
            |known: &Problem| known.pointer.starts_with(&format!("{}/", problem.pointer));
        if problem.kind != ProblemKind::EmptyMask || !problems.iter().any(is_inside) {
            problems.push(problem);
        }
    }
    if problems.iter().all(|p| p.severity != Severity::Error) {
        problems.push(Problem::error(
            form.node.at,
            "",
            "this policy cannot be read",
        ));
    }
    problems
}

/// Adds remarks, except about tools of which a part could not be read.
fn with_remarks(policy: &ir::Policy, diagnostics: Diagnostics) -> Vec<Problem> {
    let mut problems = diagnostics.problems;
    let tool =
        |p: &Problem| -> String { p.pointer.split('/').take(3).collect::<Vec<_>>().join("/") };
    let wrong: HashSet<String> = problems
        .iter()
        .filter(|p| leaves_meaning_open(p))
        .map(tool)
        .collect();
    let mut remarks = Diagnostics::default();
    policy
        .parts()
        .for_each(|part| remarks::add(part, &mut remarks));
    // These would advise an exception from an entry that has to go.
    let lifts_default = |problem: &Problem| problem.kind == ProblemKind::LiftedDefault;
    if problems.iter().any(lifts_default) {
        let is_advice = |remark: &Problem| remark.kind == ProblemKind::OverruledEntry;
        remarks.problems.retain(|remark| !is_advice(remark));
    }
    problems.extend(
        remarks
            .problems
            .into_iter()
            .filter(|p| !wrong.contains(&tool(p))),
    );
    problems
}

/// In document order, with at most [`PROBLEMS_MAX`] errors. A value with a pasted character or a
/// slip is reported once.
fn settled(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_by_key(|problem| (problem.at, problem.severity));
    problems.dedup_by(|next, first| {
        let is_explained = is_error(first)
            && (first.kind == ProblemKind::Doubt || is_slip(first) && !is_error(next));
        first == next || (is_explained && first.at == next.at && first.pointer == next.pointer)
    });
    let mut errors = 0;
    problems.retain(|problem| {
        errors += usize::from(is_error(problem));
        errors <= PROBLEMS_MAX
    });
    problems
}

/// The problems of a policy so far, and its patterns: their sum can become a problem.
#[derive(Default)]
struct Diagnostics {
    problems: Vec<Problem>,
    patterns: Patterns,
}

impl Diagnostics {
    fn error(&mut self, at: Pos, pointer: impl Into<String>, message: impl Into<String>) {
        self.problems.push(Problem::error(at, pointer, message));
    }
    /// Reports a rule that can never apply.
    fn void(&mut self, at: Pos, pointer: impl Into<String>, message: impl Into<String>) {
        let error = Problem::error(at, pointer, message);
        self.problems.push(error.with_kind(ProblemKind::VoidRule));
    }
    /// Reports a rule that guards less than it says.
    fn slip(&mut self, at: Pos, pointer: impl Into<String>, message: impl Into<String>) {
        let error = Problem::error(at, pointer, message);
        self.problems.push(error.with_kind(ProblemKind::Slip));
    }
    fn warning(&mut self, at: Pos, pointer: impl Into<String>, message: impl Into<String>) {
        self.problems.push(Problem::warning(at, pointer, message));
    }
    fn note(&mut self, at: Pos, pointer: impl Into<String>, message: impl Into<String>) {
        self.problems.push(Problem::note(at, pointer, message));
    }
}

/// A pointer with one more token.
fn below(pointer: &str, token: impl ToString) -> String {
    let mut pointer = pointer.to_owned();
    doc::pointer_token(&mut pointer, &token.to_string());
    pointer
}

fn check_version(version: &doc::Spanned<String>, diagnostics: &mut Diagnostics) {
    if version.value != "1" {
        diagnostics.error(version.at, "/version", "the only version is \"1\"");
    }
}

/// An empty message counts as none.
fn message(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.trim().is_empty())
}

/// The message of a rule, under either of its keys.
fn message_or(on_deny: &Option<String>, reason: &Option<String>) -> Option<String> {
    message(on_deny.clone()).or_else(|| message(reason.clone()))
}
