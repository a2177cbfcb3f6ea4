//! Whom a grant is for: claims, each with the values that it may have.

use super::{Claims, quoted};
use serde_json::{Map, Value};
use std::fmt;

const EVERYONE: &str = "everyone";
const CLAIMS_MAX: usize = 16;
const VALUES_MAX: usize = 1_024;
const TEXT_BYTES_MAX: usize = 512;

/// Every claim must hold, and one of its values suffices. Without any claim it is everyone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Who(Vec<(String, Vec<String>)>);

/// How a token compares with a [`Who`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit<'a> {
    Yes,
    /// It would fit with this scope.
    LacksScope(&'a str),
    /// This claim is absent, or has none of the values.
    No(&'a str),
}

impl Who {
    /// Reads `everyone`, or a mapping from claims to a value or a list.
    pub fn read(written: &Value) -> Result<Self, String> {
        let claims = match written {
            Value::String(word) if word == EVERYONE => return Ok(Self(Vec::new())),
            Value::Object(claims) if !claims.is_empty() => claims,
            _ => {
                return Err(
                    "`who` is `everyone`, or claims with their values: `{ groups: support }`"
                        .into(),
                );
            }
        };
        if claims.len() > CLAIMS_MAX {
            return Err(format!("`who` has at most {CLAIMS_MAX} claims"));
        }
        let lines = claims.iter().map(|(claim, values)| line(claim, values));
        lines.collect::<Result<_, _>>().map(Self)
    }

    /// Reads the arguments of a command: `everyone`, or `CLAIM=VALUE` for each value.
    pub fn from_pairs(pairs: &[String]) -> Result<Self, String> {
        if pairs == [EVERYONE] {
            return Ok(Self(Vec::new()));
        }
        let mut claims = Map::new();
        for pair in pairs {
            let (claim, value) = pair.split_once('=').ok_or_else(|| {
                let pair = quoted(pair);
                format!("{pair}: write CLAIM=VALUE, such as groups=support, or `everyone` alone")
            })?;
            if let Value::Array(values) = claims.entry(claim).or_insert(Value::Array(Vec::new())) {
                values.push(value.into());
            }
        }
        claims.sort_keys();
        Self::read(&Value::Object(claims))
    }

    /// As [`Who::read`] takes it.
    pub fn to_value(&self) -> Value {
        let lines = self.0.iter().map(|(claim, values)| match &values[..] {
            [one] => (claim.clone(), Value::from(one.clone())),
            _ => (claim.clone(), Value::from(values.clone())),
        });
        match self.0.is_empty() {
            true => EVERYONE.into(),
            false => Value::Object(lines.collect()),
        }
    }

    /// The values that it asks of a claim.
    pub fn values(&self, claim: &str) -> &[String] {
        let found = self.0.iter().find(|(name, _)| name == claim);
        found.map_or(&[], |(_, values)| values)
    }

    /// Whether it takes all tokens of its issuers.
    pub fn is_everyone(&self) -> bool {
        self.0.iter().all(|(claim, _)| claim == "iss")
    }

    pub fn matches(&self, claims: &Claims) -> bool {
        self.fit(claims) == Fit::Yes
    }

    pub fn fit(&self, claims: &Claims) -> Fit<'_> {
        let mut fit = Fit::Yes;
        for (claim, wanted) in &self.0 {
            if !is_scope(claim) {
                let mut has = claims.values(claim).iter();
                if !has.any(|value| wanted.iter().any(|text| is_equal(value, text))) {
                    return Fit::No(claim);
                }
            } else if !wanted.iter().any(|scope| claims.has_scope(scope)) {
                fit = Fit::LacksScope(&wanted[0]);
            }
        }
        fit
    }

    /// Whether a text may be a scope (RFC 6749 §3.3), and so stand in a challenge.
    pub fn is_scope_token(text: &str) -> bool {
        let is_part = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\');
        (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_part)
    }
}

/// `groups=support|sales, scope=mcp`
impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.0.iter();
        let lines = lines.map(|(claim, values)| format!("{claim}={}", values.join("|")));
        match self.0.is_empty() {
            true => f.write_str(EVERYONE),
            false => f.write_str(&lines.collect::<Vec<_>>().join(", ")),
        }
    }
}

fn is_scope(claim: &str) -> bool {
    matches!(claim, "scope" | "scp")
}

fn is_equal(value: &Value, text: &str) -> bool {
    match value {
        Value::String(own) => own == text,
        Value::Bool(own) => text.parse() == Ok(*own),
        Value::Number(own) => own.to_string().as_str() == text,
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

fn line(claim: &str, written: &Value) -> Result<(String, Vec<String>), String> {
    let is_plain = |text: &str| {
        (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(crate::printable::is_active)
    };
    let wrong = |why: &str| format!("{} in `who` {why}", quoted(claim));
    if !is_plain(claim) {
        return Err(wrong("is not the name of a claim"));
    }
    let values = match written {
        Value::Array(values) => &values[..],
        one => std::slice::from_ref(one),
    };
    if !(1..=VALUES_MAX).contains(&values.len()) {
        return Err(wrong(&format!("takes 1 to {VALUES_MAX} values")));
    }
    let texts = values.iter().map(|value| match value {
        Value::String(text) if is_scope(claim) && !Who::is_scope_token(text) => {
            Err(wrong("takes one scope, or a list of which one suffices"))
        }
        Value::String(text) if is_plain(text) => Ok(text.clone()),
        Value::Bool(flag) => Ok(flag.to_string()),
        // YAML drops the first zeros and the last digits of a number, and an id needs them.
        Value::Number(_) => Err(wrong("has a number: put it in quotes")),
        Value::Object(_) => Err(wrong(
            "has a mapping: join the names with dots, as in `realm_access.roles`",
        )),
        Value::String(_) | Value::Null | Value::Array(_) => Err(wrong(&format!(
            "needs text of 1 to {TEXT_BYTES_MAX} bytes, without control characters"
        ))),
    });
    Ok((claim.to_owned(), texts.collect::<Result<_, _>>()?))
}
