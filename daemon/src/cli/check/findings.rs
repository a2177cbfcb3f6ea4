//! What `tollgate check` has to say: printed as it comes, or collected for `--json`.

use daemon_base::{remark, report};
use daemon_config::FileProblem;
use proto::{doc::Severity, policy::report::CallReport, printable};
use serde_json::{Value, json};

#[derive(Default)]
pub(super) struct Findings {
    is_json: bool,
    problems: Vec<Value>,
    decisions: Vec<Value>,
    lines: Vec<String>,
    /// How many warnings there were, and how many changes that may allow more.
    pub(super) warnings: usize,
    pub(super) widenings: usize,
}

impl Findings {
    pub(super) fn new(is_json: bool) -> Self {
        Self {
            is_json,
            ..Self::default()
        }
    }

    /// Whether `--strict` makes the exit code 1.
    pub(super) fn fails_strict(&self) -> bool {
        self.warnings + self.widenings > 0
    }

    /// One line of an answer.
    pub(super) fn line(&mut self, line: String) {
        if self.is_json {
            self.lines.push(line)
        } else {
            report!("{line}")
        }
    }

    /// One difference from an older file.
    pub(super) fn change(&mut self, line: String, allows_more: bool) {
        self.widenings += usize::from(allows_more);
        self.line(line);
    }

    pub(super) fn lines(&mut self, text: &str) {
        if self.is_json {
            self.lines.extend(text.lines().map(str::to_owned))
        } else {
            print!("{}", printable::lines(text))
        }
    }

    /// A problem that has no place in a file.
    pub(super) fn remark(&mut self, severity: &str, message: String) {
        self.warnings += usize::from(severity == "warning");
        if self.is_json {
            self.problems
                .push(json!({ "severity": severity, "message": message }))
        } else {
            remark!("{message}")
        }
    }

    /// Returns false if there is an error among them.
    pub(super) fn problems(&mut self, problems: impl IntoIterator<Item = FileProblem>) -> bool {
        let mut fine = true;
        for found in problems {
            fine &= !found.is_error();
            self.warnings += usize::from(found.problem.severity == Severity::Warning);
            if !self.is_json {
                remark!("{found}");
                continue;
            }
            let FileProblem { file, problem } = found;
            let severity = match problem.severity {
                Severity::Error => "error",
                Severity::Warning => "warning",
                Severity::Note => "note",
            };
            self.problems.push(json!({
                "severity": severity,
                "message": problem.message,
                "file": file,
                "line": problem.at.line,
                "column": problem.at.column,
                "pointer": problem.pointer,
            }));
        }
        fine
    }

    pub(super) fn decision(&mut self, policy: &str, call: &CallReport) {
        self.decisions.push(json!({
            "policy": policy,
            "admitted": call.admitted,
            "code": call.code,
            "rule": call.rule.as_ref().map(|(rule, _)| rule),
            "message": call.message,
        }));
    }

    pub(super) fn into_json(self, fine: bool) -> Value {
        json!({ "fine": fine, "problems": self.problems, "decisions": self.decisions, "report": self.lines })
    }
}
