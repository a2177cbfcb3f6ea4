//! The keys that a row shows as one field each. A field has the key's value as one line of YAML, without the outer
//! brackets, so it can say whatever the text can. The policy's own reader checks it.

use super::{
    Field, PolicyForm, PolicySection, Refusal, Row,
    text::{Step, Text},
    value::{self, Style, items},
};
use proto::{
    doc::{Node, Value},
    mask::DataKind,
};
use std::collections::BTreeMap;

/// A key with a field of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SettingKey {
    Mask,
    ResultMax,
    Marks,
    /// It stands at the top of a document, and is shown in the row of `all_tools`.
    MarksLast,
    Set,
    Authorize,
    Scan,
    Confirm,
    AuditArgs,
    /// `posture` writes it, because an entry that has only this key is no entry to the other rules.
    Risk,
}

impl SettingKey {
    pub const ALL: [Self; 10] = [
        Self::Mask,
        Self::ResultMax,
        Self::Marks,
        Self::MarksLast,
        Self::Set,
        Self::Authorize,
        Self::Scan,
        Self::Confirm,
        Self::AuditArgs,
        Self::Risk,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Mask => "mask",
            Self::ResultMax => "result_max",
            Self::Marks => "marks",
            Self::MarksLast => "marks_last",
            Self::Set => "set",
            Self::Authorize => "authorize",
            Self::Scan => "scan",
            Self::Confirm => "confirm",
            Self::AuditArgs => "audit_args",
            Self::Risk => "risk",
        }
    }

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|key| key.name().eq_ignore_ascii_case(name))
    }

    /// Whether the rows of a section can have this key.
    pub fn fits(self, section: PolicySection) -> bool {
        match self {
            Self::MarksLast => section == PolicySection::AllTools,
            Self::Risk => section == PolicySection::Tools,
            Self::Set => section != PolicySection::Resources,
            _ => true,
        }
    }

    /// Whether a pattern's value also applies to a tool that names it under `instead_of`.
    pub(super) fn adds_up(self) -> bool {
        self != Self::Confirm
    }

    /// The value of a field's text.
    pub(super) fn parse(self, typed: &str) -> Result<Node, String> {
        let typed = typed.trim();
        match self {
            _ if typed.is_empty() => Err("Enter a value.".to_owned()),
            Self::ResultMax | Self::MarksLast | Self::Risk => Ok(value::text(typed)),
            Self::AuditArgs if matches!(typed, "true" | "false") => {
                Ok(value::node(Value::Bool(typed == "true")))
            }
            _ if typed.starts_with('[') => value::parse_line(typed),
            Self::Set if typed.starts_with('{') => value::parse_line(typed),
            Self::Set => value::parse_line(&format!("{{ {typed} }}")),
            // Without braces YAML would make a list item of each key.
            Self::Mask | Self::Scan | Self::Confirm if !typed.starts_with('{') => {
                value::parse_line(&format!("[{{ {typed} }}]"))
            }
            _ => value::parse_line(&format!("[{typed}]")),
        }
    }

    /// The text of a value's field.
    fn shown(self, node: &Node) -> String {
        match &node.value {
            Value::String(text) | Value::Number(text)
                if matches!(self, Self::ResultMax | Self::MarksLast | Self::Risk) =>
            {
                text.trim().to_owned()
            }
            Value::Null | Value::List(_) | Value::Map(_) => {
                value::joined(node, ", ", |key, member| Style::YAML.line(key, member))
            }
            _ => Style::YAML.line(None, node),
        }
    }
}

impl PolicyForm {
    /// The fields of a row. What adds up belongs to the row of the entry that has it: no other row could take it away.
    pub(super) fn settings(&self, name: &str) -> BTreeMap<SettingKey, String> {
        let entry = self.entry(name);
        let field = |key: SettingKey| {
            let parent = match key {
                SettingKey::MarksLast => &self.document.root,
                SettingKey::Risk => &self.entries()[self.position(name)?].value,
                _ => entry.filter(|(own, _)| *own == name || !key.adds_up())?.1,
            };
            let shown = key.shown(parent.field(key.name())?);
            (key.fits(self.section) && !shown.is_empty()).then_some((key, shown))
        };
        SettingKey::ALL.into_iter().filter_map(field).collect()
    }

    /// Writes the settings in which two rows differ. The text is loaded after each, so that an error is told beside its field.
    pub(super) fn write_settings(
        &self,
        text: &mut Text,
        name: &str,
        now: &Row,
        wanted: &Row,
    ) -> Result<(), Refusal> {
        for key in SettingKey::ALL {
            let field = Field::Setting(key);
            let path = match key {
                SettingKey::MarksLast => vec![Step::Field(key.name())],
                _ => self.section.path(name, &[Step::Field(key.name())]),
            };
            match wanted.settings.get(&key) {
                typed if typed == now.settings.get(&key) => continue,
                Some(typed) => text.patch(
                    &path,
                    &key.parse(typed).map_err(|why| Refusal::new(field, why))?,
                )?,
                None => text.remove(&path)?,
            }
            self.reread(text, field)?;
        }
        Ok(())
    }
}

impl Row {
    /// The kinds of data that the row masks in results, without exceptions.
    pub fn masked_kinds(&self) -> Vec<DataKind> {
        let masks = self.masks().unwrap_or_default();
        masks
            .iter()
            .filter(|mask| is_plain(mask))
            .flat_map(kinds)
            .collect()
    }

    /// Adds a kind to [`Self::masked_kinds`], or takes it away. A field that cannot be read stays as it was typed.
    pub fn set_masked(&mut self, kind: DataKind, is_masked: bool) {
        let Some(mut masks) = self
            .masks()
            .filter(|_| self.masked_kinds().contains(&kind) != is_masked)
        else {
            return;
        };
        if is_masked && !masks.iter().any(is_plain) {
            masks.push(value::map([]));
        }
        let mut added = is_masked.then_some(kind);
        masks.retain_mut(|mask| {
            if !is_plain(mask) || added.is_none() && !kinds(mask).contains(&kind) {
                return true;
            }
            let found = kinds(mask)
                .into_iter()
                .filter(|own| *own != kind)
                .chain(added.take());
            let found: Vec<_> = found.map(|kind| value::text(kind.name())).collect();
            let find = (!found.is_empty()).then(|| ("find", value::list(found)));
            let others = mask
                .entries()
                .iter()
                .filter(|entry| !entry.key.eq_ignore_ascii_case("find"));
            *mask = value::map(
                find.into_iter()
                    .chain(others.map(|entry| (&*entry.key, entry.value.clone()))),
            );
            ["find", "fields", "patterns"]
                .iter()
                .any(|key| mask.field(key).is_some())
        });
        match masks.is_empty() {
            true => self.settings.remove(&SettingKey::Mask),
            false => self.settings.insert(
                SettingKey::Mask,
                SettingKey::Mask.shown(&value::list(masks)),
            ),
        };
    }

    fn masks(&self) -> Option<Vec<Node>> {
        match self
            .settings
            .get(&SettingKey::Mask)
            .filter(|typed| !typed.trim().is_empty())
        {
            Some(typed) => Some(items(Some(&SettingKey::Mask.parse(typed).ok()?)).to_vec()),
            None => Some(Vec::new()),
        }
    }
}

/// Whether a mask replaces all that it finds, in results alone, and names only kinds that exist.
fn is_plain(mask: &Node) -> bool {
    let is_default = |key, default| {
        mask.field(key)
            .is_none_or(|own| own.as_str() == Some(default))
    };
    is_default("in", "result")
        && is_default("action", "mask")
        && mask.field("except").is_none()
        && kinds(mask).len() == value::one_or_many(mask.field("find")).len()
}

fn kinds(mask: &Node) -> Vec<DataKind> {
    let names = value::one_or_many(mask.field("find"))
        .iter()
        .filter_map(Node::as_str);
    names
        .filter_map(|name| {
            DataKind::ALL
                .into_iter()
                .find(|kind| kind.name().eq_ignore_ascii_case(name))
        })
        .collect()
}
