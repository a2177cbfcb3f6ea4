//! One mask of a policy.

use super::pattern::NamedPattern;
use crate::names::{Glob, fold};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a mask can find without being told its shape.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum DataKind {
    /// Vendors' tokens, private keys, JWTs, passwords in URLs and connection strings, values of `Authorization`, and the
    /// credentials that the gateway gave the server.
    Secrets,
    /// Numbers of payment cards.
    Card,
    /// International bank account numbers.
    Iban,
    /// Social security numbers of the United States.
    Ssn,
    /// E-mail addresses.
    Email,
    /// IPv4 and IPv6 addresses.
    Ip,
    /// Telephone numbers with a country code, or in North American form.
    Phone,
}

impl DataKind {
    pub const ALL: [Self; 7] = [
        Self::Secrets,
        Self::Card,
        Self::Iban,
        Self::Ssn,
        Self::Email,
        Self::Ip,
        Self::Phone,
    ];

    /// As a policy writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secrets => "secrets",
            other => other.label(),
        }
    }

    /// As placeholders, audit lines and metrics write it.
    pub fn label(self) -> &'static str {
        match self {
            Self::Secrets => "secret",
            Self::Card => "card",
            Self::Iban => "iban",
            Self::Ssn => "ssn",
            Self::Email => "email",
            Self::Ip => "ip",
            Self::Phone => "phone",
        }
    }
}

/// A set of [`DataKind`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DataKinds(u8);

impl DataKinds {
    pub(super) fn of<'k>(kinds: impl IntoIterator<Item = &'k DataKind>) -> Self {
        Self(
            kinds
                .into_iter()
                .fold(0, |bits, kind| bits | 1 << *kind as u8),
        )
    }

    #[inline]
    pub(super) fn has(self, kind: DataKind) -> bool {
        self.0 & 1 << kind as u8 != 0
    }
}

/// Where a mask searches.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum MaskSide {
    /// In what the server sends.
    Result,
    /// In the arguments that the agent sends.
    Args,
}

/// What becomes of a find. Of several rules that cover one find, the last of these wins.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum MaskAction {
    /// It is counted in the audit trail, and stays.
    Record,
    /// A placeholder takes its place.
    Mask,
    /// The call is denied, or its result is withheld.
    Deny,
}

/// A mask for one side. A rule for both sides is two of these.
#[derive(Clone, Debug, Serialize)]
pub struct Mask {
    /// The rule's id.
    #[serde(skip)]
    pub rule: String,
    pub side: MaskSide,
    pub action: MaskAction,
    /// Sorted.
    pub find: Vec<DataKind>,
    /// Made by [`Mask::field`].
    pub fields: Vec<Glob>,
    pub patterns: Vec<NamedPattern>,
    /// In lower case.
    pub except: Vec<Glob>,
    /// The fields whose values it leaves alone, made by [`Mask::field`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub except_fields: Vec<Glob>,
}

impl Mask {
    /// The glob for a name under `fields`, which matches in any case and with or without `_` and `-`.
    pub fn field(name: &str) -> Glob {
        Glob::new(&String::from_utf8_lossy(&fold(name.as_bytes())))
    }

    /// The same mask, which lets the value of the field with this name pass.
    pub fn without_field(&self, name: &str) -> Self {
        let mut mask = self.clone();
        mask.except_fields.push(Self::field(name));
        mask
    }

    /// `key` is folded.
    pub(super) fn has_field(&self, key: &str) -> bool {
        self.fields.iter().any(|field| field.matches(key)) && !self.excepts_field(key.as_bytes())
    }

    pub(super) fn excepts_field(&self, name: &[u8]) -> bool {
        let matches = |field: &Glob| field.matches(&String::from_utf8_lossy(&fold(name)));
        !name.is_empty() && self.except_fields.iter().any(matches)
    }

    pub(super) fn excepts(&self, value: &[u8]) -> bool {
        if self.except.is_empty() {
            return false;
        }
        let value = String::from_utf8_lossy(value).to_lowercase();
        self.except.iter().any(|glob| glob.matches(&value))
    }
}
