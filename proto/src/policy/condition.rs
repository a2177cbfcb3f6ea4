//! Conditions on a call's arguments and on counters.

use super::{
    ir::{Literal, Test},
    like::{self, LikePattern, Likeness},
    number::Decimal,
    path::{Path, Segment},
    value::{ValueRefusal, is_null_string, no_json, number, short_string, string},
};
use crate::{
    identity::Claims,
    scan::{Value, value::Type},
};
use proto_ledger::limit::{Limit, Scale};
use std::borrow::Cow;

/// A condition, ready to be evaluated.
#[derive(Debug)]
pub(super) enum Condition {
    /// On one value of the arguments.
    Argument(Argument, ValueTest),
    /// On all elements that a path with `[*]` names: the index of its result.
    Elements(Argument),
    /// On the count of the policy's limit with this index.
    Counter(usize, Test),
}

/// What a rule reads of the arguments.
#[derive(Clone, Debug)]
pub(super) struct Argument {
    pub path: Path,
    /// Where [`super::arguments::Arguments`] has it.
    pub index: usize,
}

/// Which of the values that a path with `[*]` names must fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quantifier {
    /// A condition that must hold.
    Every,
    /// A condition that must not.
    Any,
}

/// Whether a counter fits a condition.
pub(super) fn counter_fits(test: &Test, limit: &Limit, used: u64) -> bool {
    let decimals = if limit.scale == Scale::Micro { -6 } else { 0 };
    let used = Decimal::from_units(used, decimals);
    let equals = |literal: &Literal| *literal == Literal::Number(used);
    match test {
        Test::In(any) => any.iter().any(equals),
        Test::NotIn(none) => !none.iter().any(equals),
        Test::Lt(bound) => used < *bound,
        Test::Lte(bound) => used <= *bound,
        Test::Gt(bound) => used > *bound,
        Test::Gte(bound) => used >= *bound,
        Test::Exists(wanted) => *wanted,
        // `validate` refuses such policies.
        Test::Regex(_)
        | Test::Contains(_)
        | Test::Within(_)
        | Test::Like(_)
        | Test::NotLike(_)
        | Test::InClaim(_)
        | Test::NotInClaim(_) => false,
    }
}

/// What a condition tests values of the arguments for.
#[derive(Clone, Debug)]
pub(super) struct ValueTest {
    pub test: Test,
    /// Intercept's dialect: a number equals a string that spells exactly that number.
    pub loose: bool,
    /// The result for a text that may or may not be like a pattern: the one that does not let the call pass.
    pub in_doubt: bool,
    /// The index of the claim that it compares with, if it does.
    pub claim: usize,
}

/// A claim of the caller. An error is the sentence that denies the call.
pub(super) fn claim<'c>(
    claims: Option<&'c Claims>,
    name: &str,
) -> Result<&'c serde_json::Value, String> {
    let claims = claims.ok_or_else(|| format!("The policy needs the caller's claim `{name}`, and a grant's token has none: sign in at the gateway's identity provider"))?;
    let value = claims.get(name).filter(|value| {
        !value.is_null() && value.as_str() != Some("") && !claims.is_unverified(name)
    });
    value.ok_or_else(|| format!("The policy needs the caller's claim `{name}`, which the token lacks or has not verified"))
}

/// What a condition compares with: the value of a claim, or its elements.
pub(super) fn literals_of_claim(value: &serde_json::Value) -> Vec<Literal> {
    use serde_json::Value::{Array, Bool, Null, Number, Object, String};
    match value {
        Array(items) => items.iter().flat_map(literals_of_claim).collect(),
        String(text) => vec![Literal::String(text.clone())],
        Bool(is) => vec![Literal::Bool(*is)],
        Number(number) => Decimal::read(&number.to_string())
            .into_iter()
            .map(Literal::Number)
            .collect(),
        Null | Object(_) => Vec::new(),
    }
}

impl ValueTest {
    /// Whether `missing` decides about an absent value. `exists` judges what was sent.
    #[inline]
    pub(super) fn judges_missing_value(&self) -> bool {
        self.in_doubt && !matches!(self.test, Test::Exists(_))
    }

    /// Whether this value fits; `None` is a missing one.
    pub(super) fn fits(
        &self,
        value: Option<Value<'_>>,
        claims: &[Vec<Literal>],
    ) -> Result<bool, ValueRefusal> {
        let Some(value) = value else {
            return Ok(matches!(self.test, Test::Exists(false)));
        };
        let kind = value.kind();
        match &self.test {
            Test::Exists(wanted) => match is_null_string(value) {
                true => Err(ValueRefusal::JsonString(Type::Null)),
                false => Ok(*wanted),
            },
            Test::In(any) => self.is_one_of(value, kind, any),
            Test::NotIn(none) => self.is_one_of(value, kind, none).map(|found| !found),
            Test::Lt(bound) => Ok(ordered(value, kind)? < *bound),
            Test::Lte(bound) => Ok(ordered(value, kind)? <= *bound),
            Test::Gt(bound) => Ok(ordered(value, kind)? > *bound),
            Test::Gte(bound) => Ok(ordered(value, kind)? >= *bound),
            Test::Regex(pattern) => Ok(pattern.is_match(&short_string(value)?)),
            Test::Contains(part) => self.contains(value, kind, part),
            Test::Within(directory) => {
                let path = short_string(value)?;
                directory.contains(&path).map_err(ValueRefusal::Path)
            }
            Test::Like(patterns) => self.is_like(value, patterns, true),
            Test::NotLike(patterns) => self.is_like(value, patterns, false),
            Test::InClaim(_) | Test::NotInClaim(_) => {
                let found = match claims
                    .get(self.claim)
                    .filter(|operands| !operands.is_empty())
                {
                    Some(operands) => self.is_one_of(value, kind, operands)?,
                    None => false,
                };
                Ok(found == matches!(self.test, Test::InClaim(_)))
            }
        }
    }

    /// Why `like` or `not_like` cannot judge a text that the path leads to in these arguments.
    pub(super) fn ambiguity(&self, path: &Path, arguments: &[u8]) -> Option<&'static str> {
        let (Test::Like(patterns) | Test::NotLike(patterns)) = &self.test else {
            return None;
        };
        let mut values = vec![Value::new(arguments)];
        for segment in path.segments() {
            values = match segment {
                Segment::Key(key) => values.iter().filter_map(|value| value.get(key)).collect(),
                Segment::Each => values.iter().flat_map(Value::elements).collect(),
            };
        }
        let mut texts = values
            .into_iter()
            .filter_map(|value| short_string(value).ok());
        texts.find_map(|text| like::ambiguity(patterns, &text))
    }

    #[inline(never)]
    fn is_like(
        &self,
        value: Value<'_>,
        patterns: &[LikePattern],
        wanted: bool,
    ) -> Result<bool, ValueRefusal> {
        let text = short_string(value)?;
        Ok(
            match patterns.iter().map(|pattern| pattern.compare(&text)).max() {
                Some(Likeness::Yes) => wanted,
                Some(Likeness::Ambiguous) => self.in_doubt,
                Some(Likeness::No) | None => !wanted,
            },
        )
    }

    fn is_one_of(
        &self,
        value: Value<'_>,
        kind: Type,
        operands: &[Literal],
    ) -> Result<bool, ValueRefusal> {
        let value = ScalarRead::new(value, kind)?;
        if operands.iter().any(|operand| self.equal(&value, operand)) {
            return Ok(true);
        }
        // Operands of several types: a server that declares one of them could convert the value to an operand.
        let fits = |operand: &Literal| self.compares(&value, operand);
        if !operands.iter().any(fits) || operands.iter().any(|operand| value.becomes(operand)) {
            return Err(ValueRefusal::Misfit(kind, kinds(operands)));
        }
        if let ScalarRead::String(text) = &value {
            no_json(text)?;
        }
        Ok(false)
    }

    fn contains(&self, value: Value<'_>, kind: Type, part: &Literal) -> Result<bool, ValueRefusal> {
        match (kind, part) {
            (Type::String, Literal::String(part)) => Ok(string(value)?.contains(part.as_str())),
            (Type::Array, _) => {
                let (mut found, mut misfit) = (false, None);
                for element in value.elements() {
                    let kind = element.kind();
                    // Parsers may disagree about a number that is not compared.
                    if kind == Type::Number && !self.compares_numbers(part) {
                        misfit = Some(kind);
                        continue;
                    }
                    let element = ScalarRead::new(element, kind)?;
                    found |= self.equal(&element, part);
                    if !matches!(element, ScalarRead::Other) && !self.compares(&element, part) {
                        misfit = Some(kind);
                    }
                }
                // Servers that convert elements could find it all the same.
                match misfit.filter(|_| !found) {
                    Some(kind) => Err(ValueRefusal::Misfit(
                        kind,
                        kinds(std::slice::from_ref(part)),
                    )),
                    None => Ok(found),
                }
            }
            (_, Literal::String(_)) => {
                Err(ValueRefusal::Misfit(kind, "a string or an array".into()))
            }
            (_, Literal::Number(_) | Literal::Bool(_)) => {
                Err(ValueRefusal::Misfit(kind, "an array".into()))
            }
        }
    }

    /// Whether the value's type can be compared with the operand's.
    fn compares(&self, value: &ScalarRead<'_>, operand: &Literal) -> bool {
        match (value, operand) {
            (ScalarRead::String(_), Literal::String(_))
            | (ScalarRead::Bool(_), Literal::Bool(_)) => true,
            (ScalarRead::Number(_), operand) => self.compares_numbers(operand),
            (ScalarRead::String(text), Literal::Number(_)) => {
                self.loose && Decimal::read(text).is_ok()
            }
            (ScalarRead::String(_), Literal::Bool(_))
            | (ScalarRead::Bool(_), Literal::String(_) | Literal::Number(_))
            | (ScalarRead::Other, _) => false,
        }
    }

    fn compares_numbers(&self, operand: &Literal) -> bool {
        match operand {
            Literal::Number(_) => true,
            Literal::String(text) => self.loose && Decimal::read(text).is_ok(),
            Literal::Bool(_) => false,
        }
    }

    fn equal(&self, value: &ScalarRead<'_>, operand: &Literal) -> bool {
        let spells = |text: &str, number: &Decimal| {
            self.loose && Decimal::read(text).is_ok_and(|n| n == *number)
        };
        match (value, operand) {
            (ScalarRead::String(a), Literal::String(b)) => a == b,
            (ScalarRead::Number(a), Literal::Number(b)) => a == b,
            (ScalarRead::Bool(a), Literal::Bool(b)) => a == b,
            (ScalarRead::String(text), Literal::Number(number)) => spells(text, number),
            (ScalarRead::Number(number), Literal::String(text)) => spells(text, number),
            (ScalarRead::String(_) | ScalarRead::Number(_), Literal::Bool(_))
            | (ScalarRead::Bool(_), Literal::String(_) | Literal::Number(_))
            | (ScalarRead::Other, _) => false,
        }
    }
}

enum ScalarRead<'v> {
    String(Cow<'v, str>),
    Number(Decimal),
    Bool(bool),
    Other,
}

impl<'v> ScalarRead<'v> {
    fn new(value: Value<'v>, kind: Type) -> Result<Self, ValueRefusal> {
        Ok(match kind {
            Type::String => value.as_str().map_or(ScalarRead::Other, ScalarRead::String),
            Type::Bool => value.as_bool().map_or(ScalarRead::Other, ScalarRead::Bool),
            Type::Number => ScalarRead::Number(number(value)?),
            Type::Null | Type::Array | Type::Object => ScalarRead::Other,
        })
    }
}

impl ScalarRead<'_> {
    /// Whether servers read the operand in this value of another type when they convert it to the operand's.
    fn becomes(&self, operand: &Literal) -> bool {
        match (self, operand) {
            (ScalarRead::String(text), Literal::Number(number)) => number.is_read_in(text),
            (ScalarRead::Number(number), Literal::String(text)) => number.is_read_in(text),
            (ScalarRead::String(text), Literal::Bool(is)) => is_read_in(*is, text),
            (ScalarRead::Bool(is), Literal::String(text)) => is_read_in(*is, text),
            (ScalarRead::Number(number), Literal::Bool(is)) => *is != number.is_zero(),
            (ScalarRead::Bool(is), Literal::Number(number)) => *number == as_number(*is),
            (ScalarRead::String(_), Literal::String(_))
            | (ScalarRead::Number(_), Literal::Number(_))
            | (ScalarRead::Bool(_), Literal::Bool(_))
            | (ScalarRead::Other, _) => false,
        }
    }
}

fn as_number(is: bool) -> Decimal {
    Decimal::from_units(u64::from(is), 0)
}

/// Whether Pydantic and Go's `strconv`, among others, read true or false in a string, as a word or a number.
fn is_read_in(is: bool, text: &str) -> bool {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "t" | "yes" | "y" | "on" => is,
        "false" | "f" | "no" | "n" | "off" => !is,
        text => as_number(is).is_read_in(text),
    }
}

fn ordered(value: Value<'_>, kind: Type) -> Result<Decimal, ValueRefusal> {
    if kind != Type::Number {
        return Err(ValueRefusal::Misfit(kind, "a number".into()));
    }
    number(value)
}

fn kinds(operands: &[Literal]) -> Cow<'static, str> {
    let names = [
        (
            operands.iter().any(|o| matches!(o, Literal::String(_))),
            "a string",
        ),
        (
            operands.iter().any(|o| matches!(o, Literal::Number(_))),
            "a number",
        ),
        (
            operands.iter().any(|o| matches!(o, Literal::Bool(_))),
            "true or false",
        ),
    ];
    let names: Vec<_> = names
        .iter()
        .filter(|(there, _)| *there)
        .map(|(_, name)| *name)
        .collect();
    names.join(" or ").into()
}
