//! Reads the editor's form. The fields of a row begin with its key:
//!
//! ```text
//! KEY        the action            KEY.l0  .max .amount .window .scope .wait   a limit
//! KEY.was    what the page showed  KEY.r0  .effect .message .after .by   a rule
//! KEY.do     a button of the row   KEY.r0.0  .path .op .value            a condition
//! KEY.mask   a setting, by its key
//! KEY.inherited   the action of the default or a pattern, while no radio button is checked
//! ```

use daemon_config::policy_form::{
    Action, Condition, Effect, Limit, PolicySection, Row, Rule, SettingKey, readable,
    with_line_feeds,
};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// Most rows that are read of one form.
const ROWS_MAX: usize = 150;

/// Everything about the editor that is not a row.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub name: String,
    pub is_new: bool,
    /// The version that the text began as; 0: none.
    pub version: u64,
    pub text: String,
    /// The box that lets a text in shadow mode replace an enforced one is ticked.
    pub allows_shadow: bool,
    pub server: String,
    /// Why the server did not list its tools. It is not asked again with each key that is pressed.
    pub unreached: String,
    pub search: String,
    /// From 0.
    pub page: usize,
    /// The call to try.
    pub tool: String,
    pub arguments: String,
    /// What is typed as the name of a new entry, for each of [`PolicySection::OPTIONAL`].
    pub new_entries: [String; PolicySection::OPTIONAL.len()],
}

/// What a form has sent.
#[derive(Debug, Default)]
pub(super) struct Sent {
    pub state: State,
    /// The value of the button, unless it is a row's.
    pub button: String,
    /// The sections whose default was changed, each with whether it shall allow.
    pub defaults: Vec<(PolicySection, bool)>,
    /// Set if it was changed.
    pub posture: Option<proto::policy::Posture>,
    pub rows: Vec<SentRow>,
}

#[derive(Debug)]
pub(super) struct SentRow {
    pub section: PolicySection,
    pub tool: String,
    pub row: Row,
    pub was: Was,
    /// Whether the row's first action was chosen, which may be the one that it had inherited.
    pub is_chosen: bool,
    pub button: String,
    /// An argument that was typed, for a tool whose schema is unknown.
    pub argument: String,
}

/// The fingerprints of a row in the page's text and in its fields. They tell what the person has changed since.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Was {
    pub in_text: u64,
    pub in_fields: u64,
    /// The fields could not be written into the text.
    pub is_pending: bool,
}

impl Was {
    /// The value of the hidden field, with the tool's name in a form that no browser alters.
    pub(super) fn value(self, tool: &str) -> String {
        let name: String = url::form_urlencoded::byte_serialize(tool.as_bytes()).collect();
        format!(
            "{:x} {:x} {} {name}",
            self.in_text,
            self.in_fields,
            u8::from(self.is_pending)
        )
    }

    fn read(value: &str) -> Option<(Self, String)> {
        let mut parts = value.split(' ');
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let was = Self {
            in_text: number()?,
            in_fields: number()?,
            is_pending: number()? == 1,
        };
        let (name, _) = url::form_urlencoded::parse(parts.next()?.as_bytes()).next()?;
        Some((was, name.into_owned()))
    }
}

/// What the names and ids of a tool's fields begin with. It does not depend on the row's place in the page.
pub(super) fn key(section: PolicySection, tool: &str) -> String {
    let mut hasher = DefaultHasher::new();
    tool.hash(&mut hasher);
    format!("{}{:x}", initial(section), hasher.finish())
}

/// The letter with which the keys of a section's rows begin.
fn initial(section: PolicySection) -> &'static str {
    &section.key()[..1]
}

/// The name of the field for a section's default.
pub(super) fn default_field(section: PolicySection) -> &'static str {
    if section == PolicySection::Tools {
        "others"
    } else {
        section.key()
    }
}

pub(super) fn source(rule: &Rule) -> String {
    let source = rule.source.map(|(list, at)| format!("{} {at}", list.key()));
    source.unwrap_or_default()
}

/// The name of an argument may be typed without `args.` before it.
fn argument_path(typed: &str) -> String {
    if typed.is_empty() || typed.starts_with("args.") || typed.starts_with("args[") {
        typed.to_owned()
    } else {
        format!("args.{typed}")
    }
}

struct Fields<'f>(HashMap<&'f str, &'f str>);

impl Sent {
    pub(super) fn read(pairs: &[(String, String)]) -> Self {
        let fields = Fields(
            pairs
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .collect(),
        );
        let text = |name: &str| fields.text(name, "");
        // These come with the value that the page showed, in a field of their own.
        let is_changed = |name: &str| text(name) != fields.text(name, ".shown");
        let button = text("do");
        let page = match button.strip_prefix("page ") {
            Some(page) => page.to_owned(),
            None if is_changed("q") || is_changed("server") => String::new(),
            None => text("page"),
        };
        let asks_again = is_changed("server") || button == "retry";
        let keys = pairs
            .iter()
            .filter_map(|(name, _)| name.strip_suffix(".was"));
        Self {
            state: State {
                name: text("name").trim().to_owned(),
                is_new: !text("new").is_empty(),
                version: text("version").parse().unwrap_or(0),
                text: readable(&text("text")),
                allows_shadow: text("allow_shadow") == "true",
                server: text("server"),
                unreached: if asks_again {
                    String::new()
                } else {
                    text("unreached")
                },
                search: text("q"),
                page: page.parse().unwrap_or(0),
                tool: text("tool"),
                arguments: with_line_feeds(&text("arguments")),
                new_entries: PolicySection::OPTIONAL
                    .map(|section| fields.text(section.key(), ".new")),
            },
            defaults: PolicySection::ALL
                .into_iter()
                .filter(|section| is_changed(default_field(*section)))
                .map(|section| (section, text(default_field(section)) == "allow"))
                .collect(),
            posture: text("posture")
                .parse()
                .ok()
                .filter(|_| is_changed("posture")),
            rows: keys
                .filter_map(|key| fields.row(key))
                .take(ROWS_MAX)
                .collect(),
            button,
        }
    }
}

impl<'f> Fields<'f> {
    fn get(&self, name: &str, suffix: &str) -> Option<&'f str> {
        self.0.get(format!("{name}{suffix}").as_str()).copied()
    }

    fn text(&self, name: &str, suffix: &str) -> String {
        self.get(name, suffix).unwrap_or_default().to_owned()
    }

    fn row(&self, key: &str) -> Option<SentRow> {
        let (was, tool) = Was::read(self.get(key, ".was")?)?;
        let chosen = self.get(key, "");
        let inherited = self.get(key, ".inherited");
        let action = chosen.or(inherited)?;
        let row = Row {
            action: Action::ALL
                .into_iter()
                .find(|known| known.name() == action)?,
            limits: (0..)
                .map_while(|at| self.limit(&format!("{key}.l{at}")))
                .collect(),
            rules: (0..)
                .map_while(|at| self.rule(&format!("{key}.r{at}")))
                .collect(),
            settings: SettingKey::ALL
                .into_iter()
                .filter_map(|setting| {
                    Some((
                        setting,
                        self.get(key, &format!(".{}", setting.name()))?.to_owned(),
                    ))
                })
                .collect(),
        };
        Some(SentRow {
            section: PolicySection::ALL
                .into_iter()
                .find(|section| key.starts_with(initial(*section)))?,
            tool,
            row,
            was,
            is_chosen: chosen.and(inherited).is_some(),
            button: self.text(key, ".do"),
            argument: self.text(key, ".argument"),
        })
    }

    fn limit(&self, name: &str) -> Option<Limit> {
        Some(Limit {
            index: self.get(name, "")?.parse().ok(),
            max: self.text(name, ".max"),
            window: self.text(name, ".window"),
            scope: self.text(name, ".scope"),
            wait: self.text(name, ".wait"),
            amount: argument_path(self.text(name, ".amount").trim()),
        })
    }

    fn rule(&self, name: &str) -> Option<Rule> {
        let effect = |key: &str| Effect::ALL.into_iter().find(|effect| effect.key() == key);
        let source = self.get(name, "")?.split_once(' ');
        Some(Rule {
            source: source.and_then(|(list, at)| Some((effect(list)?, at.parse().ok()?))),
            effect: effect(self.get(name, ".effect")?)?,
            conditions: (0..)
                .map_while(|at| self.condition(&format!("{name}.{at}")))
                .collect(),
            message: self.text(name, ".message"),
            after: self.text(name, ".after"),
            by: self.text(name, ".by"),
        })
    }

    fn condition(&self, name: &str) -> Option<Condition> {
        Some(Condition {
            index: self.get(name, "")?.parse().ok(),
            path: self.text(name, ".path"),
            op: self.text(name, ".op"),
            value: self.text(name, ".value"),
        })
    }
}
