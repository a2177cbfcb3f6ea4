//! How much harm a call could do. The gateway guesses that from the tool's definition, and a
//! posture acts on it (docs/src/postures.md).

use crate::scan::{Value, splice::spelled_like};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    Low,
    Medium,
    High,
    Critical,
}

impl Risk {
    pub const ALL: [Self; 4] = [Self::Low, Self::Medium, Self::High, Self::Critical];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }
}

/// What is restricted by the risk of a call, from the loosest to the strictest.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Posture {
    /// Nothing.
    #[default]
    Open,
    /// A call whose risk is high or critical waits for a person.
    Ask,
    /// Every tool is denied but those that only read.
    ReadOnly,
}

impl Posture {
    pub const ALL: [Self; 3] = [Self::Open, Self::Ask, Self::ReadOnly];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Ask => "ask",
            Self::ReadOnly => "read-only",
        }
    }

    pub fn is_open(&self) -> bool {
        *self == Self::Open
    }

    /// Whether it denies or holds a call with this rating.
    pub fn restricts(self, rating: Rating) -> bool {
        match self {
            Self::Open => false,
            Self::Ask => rating.risk >= Risk::High,
            Self::ReadOnly => rating.risk >= Risk::High || !rating.only_reads,
        }
    }

    /// What it does, as the end of a sentence.
    pub fn effect(self) -> &'static str {
        match self {
            Self::Open => "restricts nothing",
            Self::Ask => "holds each call whose risk is high or critical for a person",
            Self::ReadOnly => "denies every tool but those that only read",
        }
    }
}

impl std::str::FromStr for Posture {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|own| own.as_str() == word);
        found.ok_or("the postures are ask, read-only and open")
    }
}

/// The risk of a call, and why it has that risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rating {
    pub risk: Risk,
    pub only_reads: bool,
    /// A clause such as `it runs any code`.
    pub reason: &'static str,
}

impl Rating {
    /// For a tool whose definition could not be had.
    pub const fn unknown(reason: &'static str) -> Self {
        Self {
            risk: Risk::Critical,
            only_reads: false,
            reason,
        }
    }

    /// For a tool with a `risk` in its policy.
    pub fn declared(risk: Risk) -> Self {
        let reason = match risk {
            Risk::Low => "its policy says that it only reads",
            Risk::Medium => "its policy gives it a medium risk",
            Risk::High => "its policy gives it a high risk",
            Risk::Critical => "its policy gives it a critical risk",
        };
        Self {
            risk,
            only_reads: risk == Risk::Low,
            reason,
        }
    }

    /// The reason without the remark in brackets that says what it was guessed from.
    pub fn clause(&self) -> &'static str {
        self.reason
            .split_once(" (")
            .map_or(self.reason, |parts| parts.0)
    }

    /// The one that more postures restrict, or this one if they are alike.
    pub fn worse(self, other: Self) -> Self {
        let rank = |rating: Self| {
            (
                rating.risk.max(Risk::Medium),
                !rating.only_reads,
                rating.risk,
            )
        };
        if rank(other) > rank(self) {
            other
        } else {
            self
        }
    }
}

/// What is guessed about all calls of one definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolRisk {
    /// What holds whichever values its `choices` have.
    pub least: Rating,
    pub choices: Vec<Choice>,
}

/// An argument whose value says what the tool does, such as `method` or `delete_source`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub argument: String,
    /// Texts or booleans.
    pub values: Vec<(serde_json::Value, Rating)>,
}

impl From<Rating> for ToolRisk {
    fn from(least: Rating) -> Self {
        Self {
            least,
            choices: Vec::new(),
        }
    }
}

impl ToolRisk {
    pub fn unlisted() -> Self {
        Rating::unknown("its server does not list it").into()
    }

    /// Rates the most harmless call.
    pub fn mildest(&self) -> Rating {
        let milder = |one: Rating, other| if one.worse(other) == one { other } else { one };
        let of_choice = |choice: &Choice| choice.values.iter().map(|value| value.1).reduce(milder);
        self.choices
            .iter()
            .filter_map(of_choice)
            .fold(self.least, Rating::worse)
    }

    /// Of the most harmful call.
    pub fn worst(&self) -> Rating {
        self.of_call(None)
    }

    /// `arguments` have passed the scanner.
    #[inline]
    pub fn of_call(&self, arguments: Option<&[u8]>) -> Rating {
        if self.choices.is_empty() {
            return self.least;
        }
        let ratings = self.choices.iter().flat_map(|choice| {
            let chosen = arguments.and_then(|arguments| choice.chosen(Value::new(arguments)));
            chosen.or_else(|| choice.worst())
        });
        ratings.fold(self.least, Rating::worse)
    }
}

impl Choice {
    fn worst(&self) -> Option<Rating> {
        let ratings = self.values.iter().map(|(_, rating)| *rating);
        ratings.reduce(Rating::worse)
    }

    /// `None`: the value is missing or unknown, or a server might read another spelling of its key.
    fn chosen(&self, arguments: Value<'_>) -> Option<Rating> {
        let sent = arguments.get(&self.argument)?;
        let is_alone = spelled_like(arguments, &self.argument).count() == 1;
        let text = sent.as_str();
        let found = self.values.iter().find(|(value, _)| {
            value.as_str() == text.as_deref() && value.as_bool() == sent.as_bool()
        });
        found.filter(|_| is_alone).map(|(_, rating)| *rating)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_missing_unknown_or_ambiguous_counts_as_the_most_harmful() {
        let [medium, high] = [Risk::Medium, Risk::High].map(Rating::declared);
        let tool = ToolRisk {
            least: medium,
            choices: vec![Choice {
                argument: "method".into(),
                values: vec![("create".into(), medium), ("delete".into(), high)],
            }],
        };
        for (arguments, expected) in [
            (r#"{"method":"create"}"#, medium),
            (r#"{"m\u0065thod":"cre\u0061te"}"#, medium),
            (r#"{"method":"delete"}"#, high),
            (r#"{"method":"Create"}"#, high),
            (r#"{"method":["create"]}"#, high),
            (r#"{"method":null}"#, high),
            (r#"{"Method":"create"}"#, high),
            (r#"{"method":"create","Method":"delete"}"#, high),
            ("{}", high),
        ] {
            assert_eq!(
                tool.of_call(Some(arguments.as_bytes())),
                expected,
                "{arguments}"
            );
        }
    }

    #[test]
    fn the_worse_of_two_ratings_is_restricted_wherever_one_of_them_is() {
        let all = Risk::ALL.into_iter().flat_map(|risk| {
            [false, true].map(|only_reads| Rating {
                only_reads,
                ..Rating::declared(risk)
            })
        });
        for (one, other) in all
            .clone()
            .flat_map(|one| all.clone().map(move |other| (one, other)))
        {
            for posture in Posture::ALL {
                let either = posture.restricts(one) || posture.restricts(other);
                assert_eq!(posture.restricts(one.worse(other)), either);
            }
        }
    }
}
