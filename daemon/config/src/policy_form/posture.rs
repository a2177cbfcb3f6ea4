//! Changes a policy's `posture`, and the `risk` of a tool.
//!
//! An entry that has only `risk` does not allow its tool. So a row is
//! written without its risk, and that is then put back in a way that keeps the row's meaning.

use super::{Field, PolicyForm, PolicySection, Refusal, SettingKey, text::Step, value};
use proto::policy::{Posture, dialect::has_only_risk};

const RISK: Step<'static> = Step::Field("risk");
/// An empty list under this key makes an entry with a `risk` allow its tool, as `{}` does without.
const REQUIRE: &str = "require";

impl PolicyForm {
    pub fn with_posture(&self, posture: Posture) -> Result<Self, Refusal> {
        let mut text = self.editable()?;
        let path = [Step::Field("posture")];
        if posture.is_open() {
            text.remove(&path)?;
        } else {
            text.set(&path, value::text(posture.as_str()))?;
        }
        self.reread(&text, Field::Row)
    }

    /// The document in which a tool has this `risk`, and the same rules.
    pub(super) fn with_risk(&self, tool: &str, risk: Option<&String>) -> Result<Self, Refusal> {
        if self.settings(tool).get(&SettingKey::Risk) == risk {
            return Ok(self.clone());
        }
        let field = Field::Setting(SettingKey::Risk);
        let mut text = self.editable()?;
        let path = |rest| PolicySection::Tools.path(tool, rest);
        let require = [Step::Field(REQUIRE)];
        let entry = self.position(tool).map(|at| &self.entries()[at].value);
        let risk = risk.map(|typed| SettingKey::Risk.parse(typed)).transpose();
        match (risk.map_err(|why| Refusal::new(field, why))?, entry) {
            (Some(risk), None) => text.set(&path(&[]), value::map([("risk", risk)]))?,
            (Some(risk), Some(entry)) => {
                text.set(&path(&[RISK]), risk)?;
                if text.get(&path(&[])).is_some_and(has_only_risk) && !has_only_risk(entry) {
                    text.set(&path(&require), value::list([]))?;
                }
            }
            (None, Some(entry)) if has_only_risk(entry) => text.remove(&path(&[]))?,
            (None, entry) => {
                text.remove(&path(&[RISK]))?;
                let requirements = entry.and_then(|entry| entry.field(REQUIRE));
                if requirements.is_some_and(|list| value::members(list).is_empty()) {
                    text.remove(&path(&require))?;
                }
            }
        }
        self.reread(&text, field)?;
        self.checked(&text, tool)
    }
}
