//! The sign-ins that have been ended. Access tokens and cookies are sealed values that no node
//! looks up, so every node keeps these ends, and compares each token with them once for each view.

use proto_ledger::control::{Change, END_PREFIX, Kind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;

/// A token without a date is taken to have been issued so long before it expires.
const UNDATED_MS: u64 = 86_400_000;

/// Which sign-in a token or a cookie comes from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInTag {
    /// `None`: the token is the provider's own. Empty: it does not say which sign-in it is of.
    pub id: Option<String>,
    /// Milliseconds since 1970.
    pub began_ms: u64,
}

/// That of a token or a cookie which has none, so that any end of its person covers it.
impl Default for SignInTag {
    fn default() -> Self {
        Self {
            id: Some(String::new()),
            began_ms: 0,
        }
    }
}

impl SignInTag {
    /// For claims that no token has shown. No end covers them.
    pub const NONE: Self = Self {
        id: None,
        began_ms: u64::MAX,
    };

    pub fn of_provider(issued_ms: Option<u64>, expires_ms: u64) -> Self {
        Self {
            id: None,
            began_ms: issued_ms.unwrap_or(expires_ms.saturating_sub(UNDATED_MS)),
        }
    }
}

/// Ends one sign-in of a person, or all that have begun by its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// The person's key.
    pub person: String,
    pub sign_in: Option<String>,
    /// The ledger's time, milliseconds since 1970.
    pub at_ms: u64,
    /// From then on it covers nothing that could still be used.
    pub until_ms: u64,
}

impl End {
    /// Reads the document of a stop. `None`: it is no end.
    pub fn read(document: &[u8]) -> Option<Self> {
        let mut document: Value = serde_json::from_slice(document).ok()?;
        Self::deserialize(document.get_mut("end_1")?.take()).ok()
    }

    /// Stores it as a stop that has expired, so that it travels as stops do and denies no call.
    pub fn change(&self, by: &str) -> Change {
        let document = json!({
            "target": format!("person {}", self.person), "reason": "signed out", "until_ms": 0,
            "cut": false, "end_1": self,
        });
        let sign_in = self.sign_in.as_deref().unwrap_or("all");
        Change {
            kind: Kind::Stop,
            name: format!("{END_PREFIX}{}-{sign_in}", self.person),
            body: Some(document.to_string().into_bytes().into()),
            expect: None,
            by: by.to_owned(),
        }
    }

    fn covers(&self, tag: &SignInTag) -> bool {
        match (&self.sign_in, &tag.id) {
            (None, _) => tag.began_ms <= self.at_ms,
            (Some(ended), Some(id)) => id == ended || id.is_empty(),
            (Some(_), None) => false,
        }
    }
}

/// The ends in force, by their people's keys.
#[derive(Debug, Default)]
pub struct Ends(HashMap<String, Vec<End>>);

impl FromIterator<End> for Ends {
    fn from_iter<I: IntoIterator<Item = End>>(ends: I) -> Self {
        let mut all = HashMap::<_, Vec<_>>::new();
        for end in ends {
            all.entry(end.person.clone()).or_default().push(end);
        }
        Self(all)
    }
}

impl Ends {
    pub fn of(&self, person: &str) -> &[End] {
        self.0.get(person).map_or(&[], Vec::as_slice)
    }

    pub fn cover(&self, person: &str, tag: &SignInTag) -> bool {
        self.of(person).iter().any(|end| end.covers(tag))
    }

    /// When a sign-in begins that is made now. A clock that lags must not put it before an end.
    pub fn beginning(&self, person: &str, now_ms: u64) -> u64 {
        let after = self
            .of(person)
            .iter()
            .map(|end| end.at_ms.saturating_add(1));
        after.fold(now_ms, u64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(id: Option<&str>, began_ms: u64) -> SignInTag {
        let id = id.map(str::to_owned);
        SignInTag { id, began_ms }
    }

    fn end(sign_in: Option<&str>) -> End {
        End {
            person: "ana".into(),
            sign_in: sign_in.map(str::to_owned),
            at_ms: 100,
            until_ms: 200,
        }
    }

    #[test]
    fn an_end_covers_its_own_sign_in_or_all_earlier_ones_and_nobody_else() {
        let one: Ends = [end(Some("a"))].into_iter().collect();
        let all: Ends = [end(None)].into_iter().collect();
        for (tag, by_one, by_all) in [
            (tag(Some("a"), 50), true, true),
            (tag(Some("b"), 100), false, true),
            (tag(Some("b"), all.beginning("ana", 90)), false, false),
            (tag(None, 50), false, true),
            (SignInTag::default(), true, true),
            (SignInTag::NONE, false, false),
        ] {
            assert_eq!(
                (one.cover("ana", &tag), all.cover("ana", &tag)),
                (by_one, by_all),
                "{tag:?}"
            );
            assert!(!one.cover("ben", &tag) && !all.cover("ben", &tag));
        }
    }

    #[test]
    fn the_first_format_is_read_and_written() {
        let stored = r#"{"target":"person ana","reason":"signed out","until_ms":0,"cut":false,"end_1":{"person":"ana","sign_in":"a","at_ms":100,"until_ms":200}}"#;
        assert_eq!(End::read(stored.as_bytes()), Some(end(Some("a"))));
        assert_eq!(
            end(Some("a")).change("me").body.as_deref(),
            Some(stored.as_bytes())
        );
    }
}
