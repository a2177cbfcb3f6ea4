//! What a record says of the policy and its rules.

use super::{super::scan_report::ScanReport, Recorder};
use proto::{
    audit::{RuleNotes, bounded_tool},
    mcp::{Named, events::webhook_origin},
    policy::{BUDGET_RULE, Code, Denial, Policy, SERVER_RULE},
    replies::Findings,
    scan::Envelope,
};
use proto_ledger::approval::ApprovalId;
use std::borrow::Cow;

#[cold]
pub(super) fn of_client(name: &str) -> Box<RuleNotes> {
    Box::new(RuleNotes {
        client: Some(name.to_owned()),
        ..RuleNotes::default()
    })
}

impl Recorder {
    /// Notes the resource, the skill, the prompt or the event that a request names.
    #[cold]
    pub(super) fn item(&mut self, message: &Envelope<'_>) {
        match message.mcp_method().names() {
            Named::Resource | Named::Skill | Named::Directory => {
                if let Some(uri) = &message.uri {
                    self.notes().note_resource(uri);
                }
            }
            Named::Prompt => {
                if let Some(name) = &message.name {
                    self.notes().prompt = Some(bounded_tool(name));
                }
            }
            Named::Event => {
                let notes = self.notes();
                notes.event_name = message.name.as_deref().map(bounded_tool);
                notes.webhook = webhook_origin(message).as_deref().map(bounded_tool);
            }
            Named::Nothing
            | Named::Tool
            | Named::Reference
            | Named::Subscriptions
            | Named::Task => {}
        }
    }
    pub fn notes(&mut self) -> &mut RuleNotes {
        self.record.notes.get_or_insert_default()
    }
    /// The tool, resource, prompt or event, as the record has it.
    pub fn target_name(&self) -> &str {
        let item = self.record.notes.as_ref().and_then(|notes| {
            notes
                .resource
                .as_deref()
                .or(notes.prompt.as_deref())
                .or(notes.event_name.as_deref())
        });
        self.record.tool.as_deref().or(item).unwrap_or_default()
    }
    /// Notes what masks and `result_max` have done to a part of the reply, or would have done outside shadow mode.
    pub fn screened(&mut self, findings: Findings, is_shadow: bool) {
        self.caller.metrics.found("result", &findings.found);
        self.notes().found_in_result.extend(&findings.found);
        if is_shadow {
            let mask = findings.mask.map(|rule| (Code::Mask, rule));
            if let Some((code, rule)) = mask
                .or(findings.cut.map(|(rule, _)| (Code::Rule, rule)))
                .filter(|_| self.record.decision == "allow")
            {
                self.shadow(&Denial::new(code, rule, ""));
            }
            return;
        }
        if findings.is_withheld {
            self.caller.metrics.rule_applied("withheld");
        }
        if findings.cut.is_some() {
            self.caller.metrics.rule_applied("cut");
        }
        let notes = self.notes();
        notes.mask = notes.mask.take().or(findings.mask);
        notes.is_withheld |= findings.is_withheld;
        notes.cut = findings.cut.or(notes.cut.take());
    }
    /// Notes what outside scanners have said and done. A report may come several times.
    pub fn scanned(&mut self, report: &ScanReport) {
        fn add_new<T: Clone + PartialEq>(known: &mut Vec<T>, more: &[T]) {
            for item in more {
                if !known.contains(item) {
                    known.push(item.clone());
                }
            }
        }
        add_new(&mut self.notes().scans, &report.notes);
        add_new(&mut self.notes().marks, &report.marks);
        if let Some(refusal) = &report.shadow
            && self.record.decision == "allow"
        {
            self.shadow(&refusal.denial());
        }
    }
    /// Notes the policy that is evaluated.
    pub fn policy(&mut self, policy: &Policy) {
        self.record.policy = Some(self.caller.recent.policy_label(policy));
    }
    /// Notes the approval that the call waits for, or spends.
    pub fn approval(&mut self, id: ApprovalId) {
        self.record.approval = Some(id);
    }
    /// Notes the sentence of the written rule that denies a call. Only the policy's own text is
    /// kept, or what a limit says, since other sentences may quote the call's arguments.
    #[cold]
    pub fn rule_message(&mut self, denial: &Denial<'_>) {
        if let Some(by) = &denial.restricted_by {
            self.record.policy = Some(by.policy.clone());
            self.notes().restriction = Some(by.grant.clone());
        }
        if denial.remedy.is_some() {
            self.notes().remedy.clone_from(&denial.remedy);
        }
        let is_written = matches!(denial.message, Cow::Borrowed(_)) && denial.code == Code::Rule;
        if (is_written || denial.code == Code::Limit)
            && (denial.rule.starts_with('/')
                || denial.rule == BUDGET_RULE
                || denial.rule.starts_with(SERVER_RULE))
            && !denial.message.is_empty()
        {
            self.notes().message = Some(denial.message.to_string());
        }
    }
    /// Notes the denial that shadow mode does not enforce.
    #[cold]
    pub fn shadow(&mut self, denial: &Denial<'_>) {
        self.rule_message(denial);
        self.record.decision = "shadow";
        self.record.code = Some(denial.code.as_str());
        self.record.rule = Some(denial.rule.to_string());
    }
}
