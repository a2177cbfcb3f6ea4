//! What the form shows of one tool, as the texts of its fields.

use super::{
    SettingKey,
    value::{self, Style, items, quoted},
};
use proto::doc::{Node, Value, number_in};
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

/// What a policy does with the calls of a tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Allow,
    Limit,
    Approve,
    Deny,
    Hide,
}

impl Action {
    pub const ALL: [Self; 5] = [
        Self::Allow,
        Self::Limit,
        Self::Approve,
        Self::Deny,
        Self::Hide,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "Allow",
            Self::Limit => "Limit",
            Self::Approve => "Approve",
            Self::Deny => "Deny",
            Self::Hide => "Hide",
        }
    }
}

/// The fields of one tool. A part's `index` is its place in its list in the document; a new part has none.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Row {
    pub action: Action,
    pub limits: Vec<Limit>,
    pub rules: Vec<Rule>,
    pub settings: BTreeMap<SettingKey, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Limit {
    pub index: Option<usize>,
    pub max: String,
    /// As it is written, after the word `rolling` if the limit is.
    pub window: String,
    pub scope: String,
    /// Empty: calls do not wait.
    pub wait: String,
    /// The argument whose amount it counts, such as `args.amount`; empty: it counts calls.
    pub amount: String,
}

/// Conditions that count together. Without any, the effect is that of every call.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    /// The list that it is in, and its index there.
    pub source: Option<(Effect, usize)>,
    pub effect: Effect,
    pub conditions: Vec<Condition>,
    pub message: String,
    /// The marks that a caller must have for the rule to apply, separated by commas.
    pub after: String,
    /// Who may approve, separated by commas; empty: every approver.
    pub by: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    Require,
    Deny,
    Approve,
}

impl Effect {
    pub const ALL: [Self; 3] = [Self::Require, Self::Deny, Self::Approve];

    /// The key of its list in a document.
    pub fn key(self) -> &'static str {
        match self {
            Self::Require => "require",
            Self::Deny => "deny_if",
            Self::Approve => "approve",
        }
    }

    /// The keys that its message may have, the usual one first.
    pub(super) fn message_keys(self) -> &'static [&'static str] {
        match self {
            Self::Require | Self::Deny => &["reason", "on_deny"],
            Self::Approve => &["message", "reason"],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Condition {
    pub index: Option<usize>,
    pub path: String,
    pub op: String,
    /// Items of a list are separated by commas. Text that could be taken for something else is in double quotes.
    pub value: String,
}

impl Row {
    /// A row without limits and rules.
    pub fn plain(action: Action) -> Self {
        Self {
            action,
            limits: Vec::new(),
            rules: Vec::new(),
            settings: BTreeMap::new(),
        }
    }

    /// Reads the limits and rules of an entry.
    pub(super) fn read(entry: &Node) -> Self {
        let limits = items(entry.field("limits")).iter().enumerate();
        let rules = Effect::ALL.into_iter().flat_map(|effect| {
            let rules = items(entry.field(effect.key())).iter().enumerate();
            rules.map(move |(index, rule)| Rule::read(effect, index, rule))
        });
        let mut row = Self {
            action: Action::Allow,
            limits: limits
                .filter_map(|(at, node)| Limit::read(at, node))
                .collect(),
            rules: rules.collect(),
            settings: BTreeMap::new(),
        };
        if row.rules.iter().any(Rule::always_denies) {
            row.action = Action::Deny;
        } else if row.rules.iter().any(|rule| rule.effect == Effect::Approve) {
            row.action = Action::Approve;
        } else if !row.limits.is_empty() {
            row.action = Action::Limit;
        }
        row
    }

    /// Whether two rows differ at most in their action.
    pub(super) fn has_parts_of(&self, other: &Self) -> bool {
        self.limits == other.limits && self.rules == other.rules && self.settings == other.settings
    }

    /// Tells whether a row that comes back from a page was changed there.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

impl Limit {
    /// A new limit for each grant.
    pub fn new(max: u32, window: &str) -> Self {
        Self {
            index: None,
            max: max.to_string(),
            window: window.to_owned(),
            scope: "grant".to_owned(),
            wait: String::new(),
            amount: String::new(),
        }
    }

    /// The value of the key `window`, and that of `rolling` unless it is the window's default.
    pub(super) fn written_window(&self) -> (&str, Option<bool>) {
        let rolling = self.window.strip_prefix("rolling ");
        let length = rolling.unwrap_or(&self.window);
        let is_rolling = Some(rolling.is_some());
        (
            length,
            is_rolling.filter(|rolls| *rolls != rolls_by_default(length)),
        )
    }

    /// None for a limit on calls in flight.
    fn read(index: usize, limit: &Node) -> Option<Self> {
        let window = scalar(limit.field("window"))?;
        let written = limit.field("rolling");
        let written = written.and_then(|value| proto::doc::from_node(value).ok());
        let is_rolling = written.unwrap_or_else(|| rolls_by_default(&window));
        let rolling = if is_rolling { "rolling " } else { "" };
        Some(Self {
            index: Some(index),
            amount: scalar(limit.field("increment_from")).unwrap_or_default(),
            max: scalar(limit.field("max"))?,
            window: format!("{rolling}{window}"),
            wait: scalar(limit.field("wait")).unwrap_or_default(),
            scope: scalar(limit.field("scope")).map_or("grant".into(), |s| s.to_lowercase()),
        })
    }
}

fn rolls_by_default(window: &str) -> bool {
    proto::policy::dialect::written_window(window).is_ok_and(proto_ledger::limit::Window::is_short)
}

impl Rule {
    pub fn new(effect: Effect, conditions: Vec<Condition>) -> Self {
        Self {
            source: None,
            effect,
            conditions,
            message: String::new(),
            after: String::new(),
            by: String::new(),
        }
    }

    pub fn always_denies(&self) -> bool {
        self.effect == Effect::Deny && self.conditions.is_empty() && self.marks().is_none()
    }

    /// The value of `after` for the document, unless the field is empty.
    pub(super) fn marks(&self) -> Option<Node> {
        let names = split(&self.after);
        (!names.is_empty()).then(|| value::list(names.into_iter().map(value::text)))
    }

    /// The value of `by` for the document, unless the field is empty.
    pub(super) fn approvers(&self) -> Option<Node> {
        let names = split(&self.by);
        (self.effect == Effect::Approve && !names.is_empty())
            .then(|| value::list(names.into_iter().map(value::text)))
    }

    fn read(effect: Effect, index: usize, rule: &Node) -> Self {
        let conditions = items(rule.field("conditions")).iter().enumerate();
        let mut keys = effect.message_keys().iter().rev();
        let message = keys.find_map(|key| scalar(rule.field(key)));
        let marks = value::one_or_many(rule.field("after")).iter();
        let marks: Vec<_> = marks.filter_map(|mark| scalar(Some(mark))).collect();
        // A field has one line.
        let message = message.unwrap_or_default().replace(char::is_control, " ");
        Self {
            source: Some((effect, index)),
            effect,
            conditions: conditions.map(|(at, c)| Condition::read(at, c)).collect(),
            message: message.trim().to_owned(),
            after: marks.join(", "),
            by: Vec::from_iter(
                value::one_or_many(rule.field("by"))
                    .iter()
                    .filter_map(|name| scalar(Some(name))),
            )
            .join(", "),
        }
    }
}

impl Condition {
    pub fn new(path: &str, op: &str, value: &str) -> Self {
        Self {
            index: None,
            path: path.to_owned(),
            op: op.to_owned(),
            value: value.to_owned(),
        }
    }

    fn read(index: usize, condition: &Node) -> Self {
        let op = scalar(condition.field("op")).unwrap_or_default();
        let op = op.to_lowercase();
        let value = condition.field("value").map(|value| match &value.value {
            Value::List(items) => {
                let items: Vec<_> = items.iter().map(|item| shown(item, &op)).collect();
                items.join(", ")
            }
            Value::Map(_) => Style::YAML.line(None, value),
            _ => shown(value, &op),
        });
        Self {
            index: Some(index),
            path: scalar(condition.field("path")).unwrap_or_default(),
            value: value.unwrap_or_default(),
            op,
        }
    }

    /// The value for the document. `is_text`: the tool's schema says so, and `5` means the text.
    pub(super) fn operand(&self, is_text: bool) -> Result<Node, String> {
        let typed = self.value.trim();
        if typed.is_empty() {
            return Err("Enter a value.".to_owned());
        }
        match &*self.op {
            _ if is_claim(typed) => value::parse_line(typed),
            "lt" | "lte" | "gt" | "gte" => number(typed),
            "exists" => literal(typed, false),
            "regex" | "within" => literal(typed, true),
            "in" | "not_in" | "like" | "not_like" => {
                let is_text = is_text || self.op.ends_with("like");
                let items = split(typed).into_iter().map(|item| literal(item, is_text));
                Ok(value::list(items.collect::<Result<Vec<_>, _>>()?))
            }
            _ => literal(typed, is_text),
        }
    }
}

pub(super) fn number(typed: &str) -> Result<Node, String> {
    let digits = number_in(typed).ok_or("Enter a number, such as 30.")??;
    Ok(value::number(digits))
}

fn scalar(node: Option<&Node>) -> Option<String> {
    match &node?.value {
        Value::String(text) | Value::Number(text) => Some(text.clone()),
        Value::Bool(is) => Some(is.to_string()),
        Value::Null | Value::List(_) | Value::Map(_) => None,
    }
}

/// A value as [`literal`] reads it back.
fn shown(node: &Node, op: &str) -> String {
    let plain = scalar(Some(node)).unwrap_or_default();
    let Value::String(text) = &node.value else {
        return plain;
    };
    let has_other_reading = match op {
        "eq" | "neq" | "contains" => !literal(text, false).is_ok_and(|n| n.value == node.value),
        "in" | "not_in" => text.contains([',', '"']) || shown(node, "eq") != *text,
        "like" | "not_like" => text.contains([',', '"']),
        _ => false,
    };
    let is_odd = text.is_empty()
        || text.trim() != text
        || is_claim(text)
        || text.starts_with('"')
        || text.contains(proto::printable::is_active);
    match has_other_reading || is_odd {
        true => quoted(text),
        false => plain,
    }
}

/// Whether a field has `{ claim: NAME }`, or a slip in it, which must not become a text that matches nothing.
fn is_claim(typed: &str) -> bool {
    typed.strip_prefix('{').is_some_and(|rest| {
        rest.trim_start_matches([' ', '"', '\''])
            .to_lowercase()
            .starts_with("claim")
    })
}

fn literal(typed: &str, is_text: bool) -> Result<Node, String> {
    if typed.starts_with('"') {
        let text: String = serde_json::from_str(typed).map_err(|_| {
            "Close the double quotes, and write \\\" and \\\\ for a quote and a backslash inside them."
        })?;
        return Ok(value::text(text));
    }
    Ok(match (typed.parse(), number_in(typed)) {
        _ if is_text => value::text(typed),
        (Ok(is), _) => value::node(Value::Bool(is)),
        (_, Some(digits)) => value::number(digits?),
        _ => value::text(typed),
    })
}

/// The items between the commas that are not in quotes.
fn split(typed: &str) -> Vec<&str> {
    let (mut in_quotes, mut escaped, mut begins) = (false, false, true);
    let separates = |c: char| {
        // Inside an item a quote is a character, as in 5" disk.
        in_quotes ^= c == '"' && !escaped && (begins || in_quotes);
        escaped = c == '\\' && !escaped;
        let ends = c == ',' && !in_quotes;
        begins = ends || begins && c.is_whitespace();
        ends
    };
    let items = typed.split(separates).map(str::trim);
    items.filter(|item| !item.is_empty()).collect()
}
