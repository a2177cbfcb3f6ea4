//! What a draft says about one tool.

use super::{Dialect, comment, is_plain_name};
use proto::{
    policy::{Choice, Dispatch, Posture, Rating, Risk, ToolRisk},
    tool_risk::{Guess, ToolClass, ToolDefinition},
};
use serde_json::{Value, json};

pub(super) enum DraftEntry {
    Hidden,
    /// Its rules, which may deny every call.
    Listed(String),
}

impl DraftEntry {
    /// With a posture it has that one's decisions. A tool that may call others is always denied,
    /// because its own class says nothing about theirs.
    pub(super) fn of(
        tool: &ToolDefinition,
        guess: &Guess,
        dialect: Dialect,
        posture: Option<Posture>,
    ) -> Self {
        if guess.calls_others() {
            return Self::Listed(dialect.deny());
        }
        let risk = guess.risk();
        match posture {
            None => Self::by_class(ToolClass::of_mildest_call(tool), &risk, dialect),
            Some(Posture::Open) => Self::Listed(native(None)),
            Some(Posture::Ask) if Posture::Ask.restricts(risk.least) => {
                Self::Listed(native([approval_of_all(risk.least)]))
            }
            Some(Posture::Ask) => Self::Listed(native(approval_of_choices(&risk))),
            Some(Posture::ReadOnly) => Self::only_reading(&risk),
        }
    }

    fn by_class(class: ToolClass, risk: &ToolRisk, dialect: Dialect) -> Self {
        let calls_max = match class {
            ToolClass::Read => None,
            ToolClass::Write => Some(30),
            ToolClass::Execute => Some(10),
            ToolClass::Destructive if dialect != Dialect::Catalogue => return Self::Hidden,
            ToolClass::Destructive | ToolClass::Financial => return Self::Listed(dialect.deny()),
        };
        let approval = if risk.least.risk == Risk::Critical {
            Some(approval_of_all(risk.least))
        } else {
            approval_of_choices(risk)
        };
        Self::Listed(dialect.rules(calls_max, approval))
    }

    fn only_reading(risk: &ToolRisk) -> Self {
        let mut conditions = Vec::new();
        for choice in &risk.choices {
            let passing = passing(choice, Posture::ReadOnly);
            if passing.is_empty() {
                return Self::Listed(Dialect::Native.deny());
            } else if passing.len() < choice.values.len() {
                conditions.push(condition(choice, "in", &passing.into()));
            }
        }
        if Posture::ReadOnly.restricts(risk.least) {
            return Self::Listed(Dialect::Native.deny());
        }
        let requirement = format!("require: [{{ conditions: [{}] }}]", conditions.join(", "));
        Self::Listed(native((!conditions.is_empty()).then_some(requirement)))
    }
}

/// The comment that says how to allow a tool which may call others. It is empty for any other tool.
pub(super) fn how_to_allow(guess: &Guess, dialect: Dialect) -> String {
    let open = dialect.rules(None, None);
    let unchecked = match dialect {
        Dialect::Native => "{ unchecked_calls: allow }",
        Dialect::Intercept | Dialect::Catalogue => "{ rules: [], unchecked_calls: allow }",
    };
    let listing = match &guess.calls {
        None | Some(Dispatch::None) => return String::new(),
        Some(Dispatch::By { is_sure: true, .. }) => {
            return format!(
                "  # Denied, because it calls other tools. To allow it, replace its rules with `{open}`,\n  \
                 # and add the line `\"NAME\": {open}` under `tools` for each tool that it may call.\n"
            );
        }
        // The server has chosen the key, so only a plain word becomes a part of a rule.
        Some(Dispatch::By { name_key, .. }) if is_word(name_key) => {
            let conditions =
                format!("conditions: [{{ path: args.{name_key}, op: in, value: [NAME] }}]");
            let rules = match dialect {
                Dialect::Native => format!("require: [{{ {conditions} }}]"),
                Dialect::Intercept => format!("rules: [{{ name: names, {conditions} }}]"),
                Dialect::Catalogue => format!("rules: [{{ action: allow, {conditions} }}]"),
            };
            format!("  # `{{ {rules} }}`,\n")
        }
        Some(Dispatch::By { name_key, .. }) => requirement_of(std::slice::from_ref(name_key)),
        Some(Dispatch::Untraceable { keys, .. }) => requirement_of(keys),
    };
    format!(
        "  # Denied, because it may call other tools. To allow it for some names, replace its rules with\n\
         {listing}  # or with `{unchecked}` if it may call anything, or calls no tools.\n"
    )
}

fn requirement_of(keys: &[String]) -> String {
    comment(&format!(
        "a condition with `op: in` on the argument {},",
        keys.join(" or ")
    ))
}

fn is_word(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphabetic() || c == '_')
}

fn native(keys: impl IntoIterator<Item = String>) -> String {
    let keys = Vec::from_iter(keys);
    if keys.is_empty() {
        "{}".to_owned()
    } else {
        format!("{{ {} }}", keys.join(", "))
    }
}

fn approval_of_all(rating: Rating) -> String {
    let message = format!("This call needs a person's approval: {}", rating.reason);
    format!("approve: [{{ message: {} }}]", json!(message))
}

/// Holds the calls that choose a harmful value, or none.
fn approval_of_choices(risk: &ToolRisk) -> Option<String> {
    let mut rules = Vec::new();
    for choice in &risk.choices {
        let passing = passing(choice, Posture::Ask);
        if passing.is_empty() {
            return Some(approval_of_all(risk.worst()));
        } else if passing.len() < choice.values.len() {
            let both = [
                condition(choice, "not_in", &passing.into()),
                condition(choice, "exists", &false.into()),
            ];
            rules.extend(both.map(|condition| format!("{{ conditions: [{condition}] }}")));
        }
    }
    (!rules.is_empty()).then(|| format!("approve: [{}]", rules.join(", ")))
}

/// The values that a posture lets pass, as far as a policy can name them.
fn passing(choice: &Choice, posture: Posture) -> Vec<Value> {
    let can_be_named =
        |value: &Value| is_plain_name(&choice.argument) && value.as_str().is_none_or(is_plain_name);
    let values = choice.values.iter();
    let passing =
        values.filter(|(value, rating)| !posture.restricts(*rating) && can_be_named(value));
    passing.map(|(value, _)| value.clone()).collect()
}

fn condition(choice: &Choice, op: &str, value: &Value) -> String {
    let name = &choice.argument;
    let path = if is_word(name) {
        format!("args.{name}")
    } else {
        json!(format!("args[{}]", json!(name))).to_string()
    };
    format!("{{ path: {path}, op: {op}, value: {value} }}")
}

impl Dialect {
    /// `approval` is in the native format. The others ask about every call in its place.
    fn rules(self, calls_max: Option<u32>, approval: Option<String>) -> String {
        let [limit, asks, neither] = match self {
            Self::Native => {
                let limit =
                    |max| format!("limits: [{{ counter: calls, window: minute, max: {max} }}]");
                return native(calls_max.map(limit).into_iter().chain(approval));
            }
            Self::Intercept => [
                "{ name: calls, rate_limit: MAX/minute }",
                "{ name: ask, action: require_approval }",
                "",
            ],
            Self::Catalogue => [
                "{ action: allow, rate_limit: { max: MAX, window: 60 } }",
                "{ action: require_approval }",
                "{ action: allow }",
            ],
        };
        let rule = match (approval, calls_max) {
            (Some(_), _) => asks.to_owned(),
            (None, Some(max)) => limit.replace("MAX", &max.to_string()),
            (None, None) => neither.to_owned(),
        };
        format!("{{ rules: [{rule}] }}")
    }

    fn deny(self) -> String {
        let rules = match self {
            Self::Native => "{ deny_if: [{ conditions: [] }] }",
            Self::Intercept => "{ rules: [{ name: never, action: deny }] }",
            Self::Catalogue => "{ rules: [{ action: deny }] }",
        };
        rules.to_owned()
    }
}
