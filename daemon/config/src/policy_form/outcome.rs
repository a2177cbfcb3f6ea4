//! The smallest edits that make a tool pass, ask or be denied. Its limits and conditions stay.

use super::{
    Action, Effect, PolicyForm, Refusal, Rule, SettingKey,
    text::Step,
    value::{self, items},
    write::HIDE,
};
use proto::policy::{Risk, ir};

impl PolicyForm {
    pub fn with_hidden(&self, tool: &str) -> Result<Self, Refusal> {
        let mut text = self.editable()?;
        text.add(&[HIDE], None, value::text(tool))?;
        self.checked(&text, tool)
    }

    /// Takes away what denies every call of a tool, unless that is a pattern under `hide`.
    pub fn without_denial(&self, tool: &str) -> Result<Self, Refusal> {
        let mut text = self.editable()?;
        self.unhide(&mut text, tool)?;
        let form = self.checked(&text, tool)?;
        let mut row = form.row(tool);
        if row.action != Action::Deny {
            return form.lifting(tool, ir::Step::always_denies);
        }
        if form.entry(tool).is_none() {
            row.action = Action::Allow;
        }
        row.rules.retain(|rule| !rule.always_denies());
        form.with_row(tool, &row, &[])?
            .lifting(tool, ir::Step::always_denies)
    }

    /// The posture `ask` then asks about the tool, and exceptions can lift that.
    pub fn with_high_risk(&self, tool: &str) -> Result<Self, Refusal> {
        self.with_risk(tool, Some(&Risk::High.as_str().to_owned()))
    }

    pub fn with_approval(&self, tool: &str) -> Result<Self, Refusal> {
        let mut row = self.row(tool);
        row.rules.push(Rule::new(Effect::Approve, Vec::new()));
        self.with_row(tool, &row, &[])
    }

    /// Takes away a high `risk`, and the rules that ask about every call of a tool.
    pub fn without_questions(&self, tool: &str) -> Result<Self, Refusal> {
        let mut row = self.row(tool);
        row.rules.retain(|rule| {
            rule.effect != Effect::Approve || !rule.conditions.is_empty() || !rule.after.is_empty()
        });
        row.settings
            .retain(|key, value| *key != SettingKey::Risk || value != Risk::High.as_str());
        let path = self.section.path(tool, &[Step::Field("confirm")]);
        if matches!(items(self.document.get(&path)), [only] if only.entries().is_empty()) {
            row.settings.remove(&SettingKey::Confirm);
        }
        let always_asks = |step: &ir::Step| {
            step.after.is_empty()
                && matches!(&step.what, ir::Check::Approve(rule) if rule.conditions.is_empty())
        };
        if row == self.row(tool) {
            return self.lifting(tool, always_asks);
        }
        self.with_row(tool, &row, &[])?.lifting(tool, always_asks)
    }
}
