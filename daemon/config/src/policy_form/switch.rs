//! Gives a tool another action without losing what its row does not show.
//!
//! An action takes away the rules that contradict it. So each switch starts from the saved policy, as long as the row has had
//! only switches since, and going back restores every key. Once a row has other changes, a switch that would drop one of its
//! rules or limits is refused. A switch always leaves the tool with an entry of its own.
//!
//! Conditions, masks and further keys stay through every switch. Allow removes the tool's limits
//! and approvals. Limit replaces a plain approval rule, and is refused if that rule has conditions
//! or names its approvers. Approve, Deny and Hide keep the row's limits.

use super::{
    Action, Argument, Effect, Field, Limit, PolicyForm, PolicySection, Refusal, Row, SettingKey,
    text::Step, value, write::HIDE,
};

impl PolicyForm {
    /// Like [`Self::with_row`], for a document that is being edited since it was `saved`.
    pub fn with_row_since(
        &self,
        saved: Option<&Self>,
        tool: &str,
        row: &Row,
        arguments: &[Argument],
    ) -> Result<Self, Refusal> {
        let saved = saved.map(|saved| saved.in_section(self.section));
        let saved = saved.as_ref();
        let now = self.row(tool);
        if row.action == now.action {
            let changed = self.with_row(tool, row, arguments)?;
            let has_gained_entry = saved.is_some_and(|saved| !saved.standing(tool).named);
            return Ok(changed
                .back_in_pattern(tool)
                .filter(|_| has_gained_entry)
                .unwrap_or(changed));
        }
        let is_only_switch = row.has_parts_of(&now);
        let is_limited = !now.limits.is_empty();
        let meaning = self.with_own_entry(tool)?.meaning(tool);
        let start = saved
            .filter(|_| is_only_switch)
            .and_then(|saved| self.as_saved(saved, tool, &now));
        if let Some(start) = start.filter(|start| {
            start
                .switched(tool, now.action, is_limited)
                .is_ok_and(|form| form.meaning(tool) == meaning)
        }) {
            let risk = row.settings.get(&SettingKey::Risk);
            return start
                .switched(tool, row.action, is_limited)?
                .with_risk(tool, risk);
        }
        if self.switch_drops_work(tool, row) {
            let why = "This would remove a rule or a limit that is not saved yet: remove that first, or change the text.";
            return Err(Refusal::new(Field::Row, why));
        }
        let changed = self.with_row(tool, row, arguments)?.with_own_entry(tool)?;
        let list = match row.action {
            Action::Approve if row.rules.iter().all(|rule| rule.effect != Effect::Approve) => {
                "approve"
            }
            Action::Limit if row.limits.is_empty() => "limits",
            _ => return Ok(changed),
        };
        match saved
            .and_then(|saved| saved.entry(tool)?.1.field(list))
            .filter(|rules| !value::members(rules).is_empty())
        {
            // An earlier switch has taken these away.
            Some(rules) => {
                let mut text = changed.editable()?;
                text.set(
                    &self.section.path(tool, &[Step::Field(list)]),
                    rules.clone(),
                )?;
                changed.checked(&text, tool)
            }
            None => Ok(changed),
        }
    }

    /// The document without a tool's entry that only repeats its pattern's, which would give it counters of its own.
    fn back_in_pattern(&self, tool: &str) -> Option<Self> {
        if self.section != PolicySection::Tools
            || self.settings(tool).keys().any(|key| key.adds_up())
        {
            return None;
        }
        let steps = |form: &Self| {
            serde_json::to_string(&form.loaded.policy.tools[form.listed.find(tool)?.loaded].steps)
                .ok()
        };
        self.without(tool)
            .ok()
            .filter(|without| steps(without).is_some() && steps(without) == steps(self))
    }

    /// `is_limited`: the row shows a limit. If this document has none, a switch to Limit has added it.
    fn switched(&self, tool: &str, action: Action, is_limited: bool) -> Result<Self, Refusal> {
        let form = match self.row(tool) {
            row if row.action == action => self.clone(),
            row => self.with_row(tool, &Row { action, ..row }, &[])?,
        };
        let form = form.with_own_entry(tool)?;
        let mut row = form.row(tool);
        if !is_limited || action == Action::Allow || !row.limits.is_empty() {
            return Ok(form);
        }
        row.limits.push(Limit::new(30, "rolling minute"));
        form.with_row(tool, &row, &[])
    }

    /// This document with what `saved` says under the tool's name. `now` is the tool's present row.
    fn as_saved(&self, saved: &Self, tool: &str, now: &Row) -> Option<Self> {
        // With nothing else changed, the saved text also brings back the comments.
        if saved
            .switched(tool, now.action, !now.limits.is_empty())
            .is_ok_and(|form| form.text() == self.text())
        {
            return Some(saved.clone());
        }
        let (mut text, path) = (self.editable().ok()?, self.section.path(tool, &[]));
        let ((is_hidden, listed), (was_hidden, was_listed)) =
            (self.meaning(tool), saved.meaning(tool));
        match saved.entry(tool).filter(|(name, _)| *name == tool) {
            _ if listed == was_listed => {}
            Some((_, rules)) => text.set(&path, rules.clone()).ok()?,
            None => text.remove(&path).ok()?,
        }
        match (is_hidden, was_hidden) {
            (true, false) => drop(self.unhide(&mut text, tool).ok()?),
            (false, true) => text
                .extend(&[HIDE], value::list([value::text(tool)]), &[])
                .ok()?,
            _ => {}
        }
        self.checked(&text, tool).ok()
    }
}
