//! The claims of an ID-JAG, by which an identity provider lets one client act for a person.
//!
//! An assertion need have no claim but the subject. A token that is made from one therefore
//! withholds every claim that it lacks, until the person's record completes it.

use super::{Accepted, Claims, Refusal, claims::WITHHELD, quoted};
use serde_json::Value;

/// Lists the claims that a record leaves out. They are not withheld, because a revocation of any
/// subject looks in a person's address too, and would then shut everybody out.
const HIDDEN: &str = "_hidden_claims";
/// Stands among the withheld claims for all that are absent.
const ANY: &str = "*";
/// The mark of a claim that is withheld only until the record is read.
const OF_RECORD: &str = "record";
/// These say how one sign-in was made, and must not be lent to another.
const OF_ONE_SIGN_IN: [&str; 2] = ["acr", "amr"];

impl Claims {
    /// Checks the claims of an assertion that the client `client_id` has shown to the authorization
    /// server `base` (RFC 7523 §3). `subject` names the claim that tells people apart.
    pub fn accept_assertion(
        &self,
        subject: &str,
        base: &str,
        client_id: &str,
        at_ms: u64,
    ) -> Result<Accepted, Refusal> {
        let is_ours = |audience: &str| audience.strip_suffix('/').unwrap_or(audience) == base;
        if self.values("aud").len() != 1 || !self.audiences().any(is_ours) {
            let why = format!("the assertion's `aud` must be {} alone", quoted(base));
            return Err(Refusal::new("audience", why));
        }
        if self.text("client_id") != Some(client_id) {
            let why = format!("the assertion's `client_id` is not {}", quoted(client_id));
            return Err(Refusal::new("audience", why));
        }
        if self.text("jti").is_none() || self.issued_ms().is_none() {
            return Err(Refusal::new("form", "the assertion lacks `jti` or `iat`"));
        }
        self.accept(subject, at_ms)
    }

    /// The resources to which an assertion is restricted. `None`: it names none.
    pub fn resources(&self) -> Option<impl Iterator<Item = &str>> {
        self.get("resource")?;
        Some(self.values("resource").iter().filter_map(Value::as_str))
    }

    /// Withholds all absent claims. Those in `asked` are named too, for nodes of an earlier release.
    pub fn leave_to_record<'a>(&mut self, asked: impl Iterator<Item = &'a str>) {
        for name in asked.chain([ANY]) {
            if self.lacks(name) && !self.withholds(name) {
                self.withhold(name);
                self.0[WITHHELD][name] = OF_RECORD.into();
            }
        }
    }

    /// Whether these are an assertion's claims that no record has completed.
    pub fn needs_record(&self) -> bool {
        self.0
            .get(WITHHELD)
            .is_some_and(|marks| marks.get(ANY).is_some())
    }

    /// Says that the person has these claims, which their record leaves out to keep no names.
    pub fn hide(&mut self, names: Vec<String>) {
        if !names.is_empty() {
            self.0.insert(HIDDEN.to_owned(), names.into());
        }
    }

    /// Those of the [hidden](Self::hide) claims that the assertion lacks too.
    pub fn hidden(&self) -> impl Iterator<Item = &str> {
        let names = self.0.get(HIDDEN).and_then(Value::as_array);
        let names = names.into_iter().flatten().filter_map(Value::as_str);
        names.filter(|name| self.lacks(name))
    }

    /// Adds what the assertion lacks. What either of the two withholds stays withheld.
    pub fn complete_by_record(&mut self, mut record: Self) {
        if let Some(Value::Object(marks)) = self.0.get_mut(WITHHELD) {
            marks.retain(|_, mark| *mark != OF_RECORD);
        }
        let marks = record.0.shift_remove(WITHHELD).unwrap_or_default();
        let unknown = marks.as_object().into_iter().flat_map(|marks| marks.keys());
        let of_sign_in = OF_ONE_SIGN_IN
            .into_iter()
            .filter(|name| record.get(name).is_some());
        for name in unknown.map(String::as_str).chain(of_sign_in) {
            if self.lacks(name) && !self.withholds(name) {
                self.withhold(name);
            }
        }
        let known = record.without(|name| self.withholds(name));
        self.complete(known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Who;
    use serde_json::json;

    fn claims(object: Value) -> Claims {
        Claims::read(object.to_string().as_bytes()).unwrap()
    }

    fn restricts(who: Value, claims: &Claims) -> bool {
        Who::read(&who).unwrap().restricts(claims)
    }

    fn bare() -> Claims {
        let mut bare = claims(json!({ "iss": "i", "sub": "ana", "team": "red" }));
        bare.leave_to_record(["groups", "team", "scp"].into_iter());
        bare
    }

    #[test]
    fn without_a_record_every_absent_claim_of_the_person_is_withheld() {
        assert!(bare().needs_record());
        for (who, applies) in [
            (json!({ "groups": "contractors" }), true),
            (json!({ "never_asked": "before" }), true),
            (json!({ "team": "blue" }), false),
            (json!({ "scp": "write" }), false),
            (json!({ "iss": "i", "sub": "ben" }), false),
        ] {
            assert_eq!(restricts(who.clone(), &bare()), applies, "{who}");
        }
    }

    #[test]
    fn a_record_adds_what_it_knows_of_the_person_and_replaces_nothing() {
        let mut record = claims(json!({ "groups": ["staff"], "team": "blue", "amr": ["mfa"] }));
        record.withhold("roles");
        let mut completed = bare();
        completed.complete_by_record(record);
        assert!(!completed.needs_record());
        assert_eq!(completed.text("team"), Some("red"));
        assert_eq!(completed.get("groups"), Some(&json!(["staff"])));
        assert_eq!(completed.get("amr"), None);
        for (who, applies) in [
            (json!({ "groups": "contractors" }), false),
            (json!({ "never_asked": "before" }), false),
            (json!({ "roles": "temporary" }), true),
            (json!({ "amr": "pwd" }), true),
        ] {
            assert_eq!(restricts(who.clone(), &completed), applies, "{who}");
        }
    }
}
