//! Prices and budgets, as typed.

use crate::keys::KeyProperty::NeverBlank;
use daemon_base::view::GrantTerms;
use proto::{
    doc::{Any, Spanned},
    policy::BudgetTerms,
};
use proto_ledger::limit::{Scale, amount::MICRO};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::{fmt, str::FromStr};

/// A number from 0 to 1,000,000,000 with at most six decimals. It has no currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(inline)]
pub struct Money(#[schemars(with = "f64", range(min = 0))] pub u64);

/// What a grant may spend on tools with `prices`, at all of its servers together.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    /// The total that all callers of the grant may spend in one window. Default: no bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub max: Option<Spanned<Money>>,
    /// The amount that each person of a grant with `who` may spend in one window. Default: no bound.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub per_person: Option<Spanned<Money>>,
    /// `day`, `week`, `month` (UTC calendar), or a duration such as `12h`. Default: `month`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-key" = [NeverBlank]))]
    pub window: Option<Spanned<String>>,
}

/// What one call of a tool costs.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Price {
    /// The same for every call.
    Fixed(Money),
    /// A price for each of several things that one call makes.
    Counted(CountedPrice),
}

/// A price that is multiplied by an argument.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CountedPrice {
    /// What one costs. Required.
    pub price: Money,
    /// The argument with their number, such as `args.count`. If a call leaves it out, it has the
    /// default of the tool's schema. 0 counts as one. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub times: Option<String>,
    /// The number for a call without that argument, if the schema has no default for it. Default:
    /// such a call is denied under a budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default: Option<u64>,
}

const REMEDY: &str = "write a number such as 0.04, without a currency";

impl Money {
    fn read(value: &Any) -> Result<Self, String> {
        match value {
            Any::Number(digits) => digits.parse(),
            // A limit takes `max: "30"` too, and templates quote every value.
            Any::String(text) if let Ok(amount) = text.parse() => Ok(amount),
            other => Err(format!("this is {}: {REMEDY}", other.kind())),
        }
    }
}

impl FromStr for Money {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let units = Scale::Micro.units(text.trim());
        units
            .map(Self)
            .map_err(|why| format!("{why}: write a number from 0 to 1000000000, such as 0.04"))
    }
}

impl fmt::Display for Money {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Scale::Micro.show(self.0))
    }
}

impl<'de> Deserialize<'de> for Money {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read(&Any::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// An amount has at most 15 digits, so a double gives them back exactly.
impl Serialize for Money {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.0.is_multiple_of(MICRO) {
            to.serialize_u64(self.0 / MICRO)
        } else {
            to.serialize_f64(self.0 as f64 / MICRO as f64)
        }
    }
}

impl CountedPrice {
    /// Reads the value of `default`.
    pub fn count(text: &str) -> Result<u64, String> {
        let count = Scale::Integer.units(text).ok().filter(|count| *count > 0);
        count
            .ok_or_else(|| "a price's `default` is a count: write a whole number from 1".to_owned())
    }
}

impl Price {
    fn read(value: &Any) -> Result<Self, String> {
        let Any::Map(entries) = value else {
            return Money::read(value).map(Self::Fixed);
        };
        let mut price = None;
        let mut times = None;
        let mut default = None;
        for (key, value) in entries {
            match (key.as_str(), &value.value) {
                ("price", value) => price = Some(Money::read(value)?),
                ("times", Any::String(path)) => times = Some(path.clone()),
                ("default", Any::Number(digits)) => default = Some(CountedPrice::count(digits)?),
                _ => {
                    return Err(format!(
                        "`{key}` does not fit: write {{ price: 0.04, times: args.count }}, perhaps with `default: 1`"
                    ));
                }
            }
        }
        let price = price.ok_or("`price` is missing: write { price: 0.04, times: args.count }")?;
        if default.is_some() && times.is_none() {
            let why =
                "`default` needs `times`: write { price: 0.04, times: args.count, default: 1 }";
            return Err(why.to_owned());
        }
        Ok(Self::Counted(CountedPrice {
            price,
            times,
            default,
        }))
    }
}

impl<'de> Deserialize<'de> for Price {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::read(&Any::deserialize(from)?).map_err(D::Error::custom)
    }
}

impl Budget {
    /// A grant's own budget, without what an exception takes over from the grant that it extends.
    pub fn of(terms: &GrantTerms) -> Option<Self> {
        let mut budget = Self::from(terms.budget?);
        if let Some(exception) = &terms.exception {
            budget.per_person.as_mut()?.value = Money(exception.per_person?);
            budget.max = None;
            budget.window = None;
        }
        Some(budget)
    }
}

impl From<BudgetTerms> for Budget {
    fn from(terms: BudgetTerms) -> Self {
        let at = proto::doc::Pos::default();
        let money = |units: u64| Spanned {
            value: Money(units),
            at,
        };
        Self {
            max: terms.max.map(money),
            per_person: terms.per_person.map(money),
            window: Some(Spanned {
                value: terms.window.name(),
                at,
            }),
        }
    }
}

/// Reads a `budget` that has no value as an empty one, which is an error, and not as none.
pub(super) fn written<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<Spanned<Budget>>, D::Error> {
    Spanned::deserialize(from).map(Some)
}
