//! Sets of the types that JSON Schema has.

use crate::scan::{Value, value::Type};

/// A bit for each [`Type`], and one that tells `number` from `integer`. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Types(u8);

const FRACTIONS: Types = Types(1 << 6);
const NAMES: [(&str, Types); 7] = [
    ("string", Types::of(Type::String)),
    ("number", Types::of(Type::Number).or(FRACTIONS)),
    ("integer", Types::of(Type::Number)),
    ("boolean", Types::of(Type::Bool)),
    ("array", Types::of(Type::Array)),
    ("object", Types::of(Type::Object)),
    ("null", Types::of(Type::Null)),
];

impl Types {
    pub const ANY: Self = Self(0x7f);
    pub(super) const NONE: Self = Self(0);

    pub(super) const fn of(kind: Type) -> Self {
        Self(1 << kind as u8)
    }

    pub(super) fn named(name: Value<'_>) -> Option<Self> {
        let name = name.as_str()?;
        Some(NAMES.iter().find(|(own, _)| *own == name)?.1)
    }

    pub(super) fn of_value(value: &Value<'_>) -> Self {
        match value.as_number() {
            Some(text) if text.contains(['.', 'e', 'E']) => Self::of(Type::Number).or(FRACTIONS),
            _ => Self::of(value.kind()),
        }
    }

    pub(super) const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[inline]
    pub fn contains(self, kind: Type) -> bool {
        self.0 & Self::of(kind).0 != 0
    }

    /// As the keyword `type` has them.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let has = move |types| self.and(types) == types;
        let names = NAMES.into_iter().filter(move |(_, types)| has(*types));
        let names = names.map(|(name, _)| name);
        names.filter(move |name| *name != "integer" || !has(FRACTIONS))
    }

    /// The name of its one type besides `null`.
    pub fn single(self) -> Option<&'static str> {
        let mut names = self.without(Self::of(Type::Null)).names();
        names.next().filter(|_| names.next().is_none())
    }
}
