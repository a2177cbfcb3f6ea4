//! Whom a grant is for: claims, each with the values that it may have.

use super::{Claims, quoted, readings};
use foldhash::{HashMap, HashSet};
use serde_json::{Map, Value};
use std::{borrow::Cow, fmt};

const EVERYONE: &str = "everyone";
/// The remark by which a revocation covers one account and nobody else.
const OFFBOARDED: (&str, &str) = ("note", "offboarded");
const CLAIMS_MAX: usize = 16;
const VALUES_MAX: usize = 1_024;
const TEXT_BYTES_MAX: usize = 512;
/// Keys of a grant that end up below `who` when they are indented too far.
const GRANT_KEYS: [&str; 8] = [
    "revoked",
    "restricts",
    "extends",
    "lifts",
    "servers",
    "access",
    "expires",
    "label",
];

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

    /// The `who` of a revocation that covers this account alone. Nobody has typed its subject, so no
    /// other reading of that may lock a bystander out.
    pub fn offboarded(issuer: &str, subject: &str) -> Result<Self, String> {
        let (remark, word) = OFFBOARDED;
        Self::read(&serde_json::json!({ "iss": issuer, remark: word, "sub": subject }))
    }

    fn is_offboarded(&self) -> bool {
        self.values(OFFBOARDED.0) == [OFFBOARDED.1]
            && ["iss", "sub"]
                .iter()
                .all(|claim| self.values(claim).len() == 1)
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

    /// The names of the claims that it asks about.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(claim, _)| claim.as_str())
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
        self.fit_assuming(claims, |_| false)
    }

    /// The claim that a token withholds, if only that keeps it from matching a grant with this
    /// `who`, or from being covered by such a revocation.
    pub fn undecided_by(&self, claims: &Claims, is_revoked: bool) -> Option<&str> {
        let is_withheld = |claim: &str| {
            claims.withholds(claim)
                || is_revoked
                    && !self.is_exact(claim)
                    && readings::revoked_claims(claim).any(|name| claims.withholds(name))
                || is_revoked && claims.hidden().any(|name| self.needs(claim, name))
        };
        let withheld = self.claims().find(|claim| is_withheld(claim))?;
        let is_undecided = if is_revoked {
            !self.revokes(claims) && self.covers(claims, is_withheld)
        } else {
            !self.matches(claims) && self.fit_assuming(claims, is_withheld) == Fit::Yes
        };
        is_undecided.then_some(withheld)
    }

    /// Whether a revocation or a restriction with this `who` needs the naming claim `name`.
    pub fn needs_name(&self, name: &str) -> bool {
        self.claims().any(|claim| self.needs(claim, name))
    }

    /// A line needs its own claim, and each other one in which its address may stand.
    fn needs(&self, claim: &str, name: &str) -> bool {
        let has_address = self.values(claim).iter().any(|value| value.contains('@'));
        claim == name
            || has_address
                && !self.is_exact(claim)
                && readings::revoked_claims(claim).any(|looked| looked == name)
    }

    fn fit_assuming(&self, claims: &Claims, is_assumed: impl Fn(&str) -> bool) -> Fit<'_> {
        let mut fit = Fit::Yes;
        for (claim, wanted) in self.0.iter().filter(|(claim, _)| !is_assumed(claim)) {
            if !is_scope(claim) {
                let name = readings::usual(claim)
                    .filter(|_| claims.get(claim).is_none())
                    .unwrap_or(claim);
                let is_wanted = |text: Cow<'_, str>| {
                    wanted
                        .iter()
                        .any(|value| readings::is_value(claim, value, &text))
                };
                if claims.is_unverified(name) || !texts(claims, name).any(is_wanted) {
                    return Fit::No(claim);
                }
            } else if !wanted.iter().any(|scope| claims.has_scope(scope)) {
                fit = Fit::LacksScope(&wanted[0]);
            }
        }
        fit
    }

    /// Whether a revocation with this `who` covers a token. It does if any reading of each line matches, since a revocation
    /// that misses its person fails open.
    pub fn revokes(&self, claims: &Claims) -> bool {
        self.covers(claims, |_| false)
    }

    /// Whether a restriction with this `who` applies to a token. It reads as loosely as a
    /// revocation, and assumes the worst of a claim that the token withholds.
    pub fn restricts(&self, claims: &Claims) -> bool {
        self.revokes(claims) || self.undecided_by(claims, true).is_some()
    }

    /// Whether a token has a claim in which a revocation or a restriction looks for this one.
    pub fn is_present(claim: &str, claims: &Claims) -> bool {
        let is_there = |name: &str| claims.get(name).is_some() || claims.withholds(name);
        readings::is_remark(claim)
            || is_scope(claim) && claims.scopes().next().is_some()
            || readings::revoked_claims(claim).any(is_there)
    }

    /// Whether a revocation may cover somebody of whom only [`Claims::names`] or a
    /// [`Claims::summary`] are known. A line about a claim that they omit is assumed to match.
    pub fn may_revoke(&self, names: &Claims) -> bool {
        self.covers(names, |claim| {
            is_scope(claim) && (names.may_omit("scope") || names.may_omit("scp"))
                || readings::revoked_claims(claim).any(|name| names.may_omit(name))
        })
    }

    /// Whether a revocation looks for this line in its own claim alone. An issuer and a subject
    /// name one account, unless the subject is an address that was put in the wrong place.
    fn is_exact(&self, claim: &str) -> bool {
        let is_address = self.values("sub").iter().any(|value| value.contains('@'));
        claim == "sub" && !self.values("iss").is_empty() && (!is_address || self.is_offboarded())
    }

    /// Whether a revocation or a restriction may look for this text in the claim `name`.
    pub fn may_look_for(&self, name: &str, text: &str) -> bool {
        self.0.iter().any(|(claim, wanted)| {
            let is_wanted = |value: &String| readings::may_have_value(claim, value, name, text);
            readings::revoked_claims(claim).any(|looked| looked == name)
                && wanted.iter().any(is_wanted)
        })
    }

    /// The texts that a grant with this `who` accepts in the claim `name`.
    pub fn texts_in<'w>(&'w self, name: &'w str) -> impl Iterator<Item = &'w str> {
        let lines = self.0.iter();
        let lines = lines.filter(move |(claim, _)| claim.eq_ignore_ascii_case(name));
        let values = lines.flat_map(|(_, values)| values);
        values.flat_map(|value| [value.as_str(), readings::trimmed(value)])
    }

    /// The values of a token in which a restriction looks for this claim.
    pub fn values_of<'c>(claim: &'c str, claims: &'c Claims) -> impl Iterator<Item = Cow<'c, str>> {
        readings::revoked_claims(claim).flat_map(|name| texts(claims, name))
    }

    /// The claim and the value by which it names exactly one person. A subject is preferred.
    pub fn person(&self) -> Option<(&'static str, &str)> {
        readings::PERSONAL
            .into_iter()
            .find_map(|claim| match self.values(claim) {
                [value] => Some((claim, readings::trimmed(value))),
                _ => None,
            })
    }

    /// The claims that all of its people have.
    pub fn common_claims(&self) -> Claims {
        let mut claims = Claims::default();
        for (claim, values) in &self.0 {
            if let [value] = &values[..] {
                claims.set(claim, readings::trimmed(value));
            }
        }
        claims
    }

    fn covers(&self, claims: &Claims, is_assumed: impl Fn(&str) -> bool) -> bool {
        if self.is_offboarded() {
            let is_same = |claim: &&str| {
                is_assumed(claim) || claims.text(claim) == Some(&self.values(claim)[0])
            };
            return ["iss", "sub"].iter().all(is_same);
        }
        let names_people = self
            .0
            .iter()
            .any(|(claim, _)| claim != "iss" && !readings::is_remark(claim));
        self.0.iter().all(|(claim, wanted)| {
            if names_people && readings::is_remark(claim) || is_assumed(claim) {
                return true;
            }
            if is_scope(claim) {
                return wanted.iter().any(|scope| claims.has_scope(scope));
            }
            let mut names = readings::revoked_claims(claim)
                .filter(|name| *name == claim || !self.is_exact(claim));
            names.any(|name| {
                texts(claims, name).any(|text| {
                    let mut values = wanted.iter();
                    values.any(|value| readings::may_have_value(claim, value, name, &text))
                })
            })
        })
    }

    /// Whether this names at least all the people whom `other` names.
    pub fn includes(&self, other: &Self) -> bool {
        self.0.iter().all(|(claim, values)| {
            let mut lines = other.0.iter();
            lines.any(|(name, some)| {
                name == claim && some.iter().all(|value| values.contains(value))
            })
        })
    }

    /// Whether one person can match both. A person has one subject, and many groups or roles.
    pub fn may_overlap(&self, other: &Self) -> bool {
        let mut single = readings::PERSONAL.into_iter().chain(["iss", "tid"]);
        single.all(|claim| {
            let [own, others] = [self, other].map(|who| who.values(claim));
            own.is_empty() || others.is_empty() || own.iter().any(|value| others.contains(value))
        })
    }

    /// A key of the grant that stands among its claims.
    pub fn misplaced_key(&self) -> Option<&str> {
        let mut claims = self.0.iter().map(|(claim, _)| claim.as_str());
        claims.find(|claim| GRANT_KEYS.iter().any(|key| key.eq_ignore_ascii_case(claim)))
    }

    /// A sentence for each claim that may mean something else than it says, with the reading that holds.
    pub fn doubts(&self, is_revoked: bool) -> Vec<String> {
        let doubt = |(claim, values): &(String, Vec<String>)| {
            let shown = quoted(claim);
            if let Some(meant) = readings::meant(claim) {
                let outcome = if is_revoked {
                    "it covers both"
                } else {
                    "it matches only tokens that have this claim"
                };
                return Some(format!(
                    "{shown} in `who` is no usual claim, and {outcome}: did you mean `{meant}`?"
                ));
            }
            if is_revoked && !is_scope(claim) && readings::usual(claim).is_none() {
                return Some(format!(
                    "{shown} in `who` is no usual claim: check with `tollgate auth explain` that it matches the person's token"
                ));
            }
            let value = values.iter().find(|value| {
                !readings::items(claim, value).is_empty() && !readings::is_distinguished_name(value)
            })?;
            let outcome = if is_revoked {
                "It covers the whole and each part"
            } else {
                "It matches only as a whole"
            };
            Some(format!(
                "{} for {shown} in `who` is one value. {outcome}: for several, write a list such as `[a, b]`",
                quoted(value)
            ))
        };
        let typed = self.0.iter().filter(|_| !self.is_offboarded());
        typed.filter_map(doubt).collect()
    }

    /// Whether a value of `iss` names this issuer.
    pub fn is_issuer(value: &str, issuer: &str) -> bool {
        readings::is_value("iss", value, issuer)
    }

    /// Whether a text may be a scope (RFC 6749 §3.3), and so stand in a challenge.
    pub fn is_scope_token(text: &str) -> bool {
        let is_part = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\\');
        (1..=TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_part)
    }
}

/// The values of a token's claims as sets, for comparing many groups with many grants.
pub struct ClaimValues<'c> {
    claims: &'c Claims,
    /// By the names of the claims that grants have asked about.
    sets: HashMap<&'c str, HashSet<Cow<'c, str>>>,
}

impl<'c> ClaimValues<'c> {
    pub fn of(claims: &'c Claims) -> Self {
        Self {
            claims,
            sets: HashMap::default(),
        }
    }

    /// `false`: [`Who::fit`] would find that the token does not fit.
    pub fn may_fit(&mut self, who: &'c Who) -> bool {
        let claims = self.claims;
        who.0.iter().all(|(claim, wanted)| {
            // These have other readings, and few values.
            if is_scope(claim) || claim == "iss" || claims.get(claim).is_none() {
                return true;
            }
            let values = self.sets.entry(claim);
            let values = values.or_insert_with(|| texts(claims, claim).collect());
            let mut readings = wanted
                .iter()
                .flat_map(|value| [value, readings::trimmed(value)]);
            readings.any(|value| values.contains(value))
        })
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

/// The values of a claim, as `who` writes them.
fn texts<'c>(claims: &'c Claims, name: &str) -> impl Iterator<Item = Cow<'c, str>> + use<'c> {
    claims.values(name).iter().filter_map(|value| match value {
        Value::String(text) => Some(text.into()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    })
}

fn line(claim: &str, written: &Value) -> Result<(String, Vec<String>), String> {
    let claim = readings::trimmed(claim);
    // Other claims may have a provider's own spelling, such as `Groups`.
    let claim = readings::usual(claim)
        .filter(|usual| matches!(*usual, "sub" | "iss"))
        .unwrap_or(claim);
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
        Value::String(text) if is_scope(claim) => match readings::trimmed(text) {
            scope if Who::is_scope_token(scope) => Ok(scope.to_owned()),
            _ => Err(wrong("takes one scope, or a list of which one suffices")),
        },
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

#[cfg(test)]
mod tests {
    use super::*;

    fn is_restricted(who: Value, claims: Value) -> bool {
        let claims = Claims::read(claims.to_string().as_bytes()).unwrap();
        Who::read(&who).unwrap().restricts(&claims)
    }

    #[test]
    fn a_restriction_finds_its_group_in_a_list_in_one_text_and_in_a_path() {
        use serde_json::json;
        for (wanted, has, applies) in [
            ("contractors", "[staff, contractors]", true),
            ("contractors", "staff,contractors", true),
            ("contractors", r#"["staff","contractors"]"#, true),
            ("contractors", "/contractors", true),
            ("contractors", "/eng/contractors", true),
            ("/contractors", "/contractors/agency", true),
            ("/contractors", "contractors", true),
            (
                "CN=Temps,OU=Groups",
                "[CN=All,OU=Groups, CN=Temps,OU=Groups]",
                true,
            ),
            ("CN=Temps,OU=Groups", "CN=All,OU=Groups", false),
            ("/eng/contractors", "/sales/contractors", false),
            ("contractors", "former contractors", false),
            ("contractors", "/contractors-of-old", false),
        ] {
            let who = json!({ "groups": wanted });
            let claims = json!({ "groups": [has] });
            assert_eq!(
                is_restricted(who.clone(), claims.clone()),
                applies,
                "{wanted} in {has}"
            );
            let claims = Claims::read(claims.to_string().as_bytes()).unwrap();
            assert!(
                !Who::read(&who).unwrap().matches(&claims),
                "{wanted} grants {has}"
            );
        }
    }

    #[test]
    fn an_offboarding_covers_no_other_reading_of_its_subject() {
        let account = |subject: &str| {
            let claims = serde_json::json!({ "iss": "https://id", "sub": subject, "email": "ana@example.com" });
            Claims::read(claims.to_string().as_bytes()).unwrap()
        };
        for (leaver, bystander) in [
            ("aBc1", "abc1"),
            ("joe bloggs", "joe"),
            ("Smith, John", "John"),
            ("*", "zed"),
            ("ana@example.com", "u7"),
            (" pad ", "pad"),
            ("\"q\"", "q"),
        ] {
            let who =
                Who::read(&Who::offboarded("https://id", leaver).unwrap().to_value()).unwrap();
            assert!(
                who.revokes(&account(leaver)) && who.doubts(true).is_empty(),
                "{leaver}"
            );
            assert!(
                !who.restricts(&account(bystander)),
                "{leaver} covers {bystander}"
            );
            assert!(
                !who.may_revoke(&account(bystander).summary().unwrap()),
                "{leaver}"
            );
        }
    }

    #[test]
    fn an_issuer_and_a_subject_are_decided_by_those_two_alone() {
        use serde_json::json;
        let who = |subject| json!({ "iss": "https://id", "sub": subject });
        let other = json!({
            "iss": "https://id", "sub": "7", "preferred_username": "42", "upn": "ana@example.com",
            "_claim_names": { "email": "tollgate" },
        });
        assert!(!is_restricted(who("42"), other.clone()));
        assert!(is_restricted(who("7"), other.clone()));
        assert!(is_restricted(who("ana@example.com"), other));
    }
    use serde_json::json;

    fn ann(more: &Value) -> Claims {
        let mut claims = json!({ "iss": "https://id.example", "sub": "u1", "email": "ann@example.com", "groups": ["Sales, EMEA", "staff"] });
        claims
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().unwrap().clone());
        Claims::read(claims.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn a_summary_spares_only_whom_the_whole_token_spares() {
        for count in 0..150 {
            let roles = Vec::from_iter((0..count).map(|n| format!("r{n}")));
            let token = ann(&json!({ "realm": { "roles": roles }, "scp": "mcp", "sid": "s" }));
            let summary = token.summary().unwrap();
            assert!(summary.to_json().len() <= 720);
            for (pair, is_covered) in [
                ("group=STAFF", true),
                ("realm.roles=r0", count > 0),
                ("scope=mcp", true),
                ("sid=s", true),
                ("groups=guests", false),
                ("realm.roles=other", summary.get("realm").is_none()),
                ("team=a", false),
            ] {
                let who = Who::from_pairs(&[pair.to_owned()]).unwrap();
                assert_eq!(who.may_revoke(&summary), is_covered, "{count} {pair}");
                assert!(who.may_revoke(&token.names().unwrap()));
            }
        }
    }

    #[test]
    fn more_values_and_fewer_claims_include_more_people() {
        let [one, two, staff, all] = [
            json!({ "sub": "a" }),
            json!({ "sub": ["b", "a"] }),
            json!({ "sub": "a", "groups": "staff" }),
            json!("everyone"),
        ]
        .map(|written| Who::read(&written).unwrap());
        let ascending = [staff, one, two, all];
        for (rank, who) in ascending.iter().enumerate() {
            for (other_rank, other) in ascending.iter().enumerate() {
                assert_eq!(who.includes(other), rank >= other_rank, "{who:?} {other:?}");
            }
        }
    }

    #[test]
    fn a_harmless_slip_matches_like_the_clean_text_and_raises_no_doubt() {
        for written in [
            json!({ "sub": "u1 " }),
            json!({ "sub": "“u1”" }),
            json!({ "sub": "\u{a0}u1" }),
            json!({ "Sub": "u1" }),
            json!({ "sub ": "u1" }),
            json!({ "Groups": "staff" }),
            json!({ "sub": "u1", "iss": "https://id.example/" }),
        ] {
            let who = Who::read(&written).unwrap();
            assert!(
                who.matches(&ann(&json!({}))) && who.revokes(&ann(&json!({}))),
                "{written}"
            );
            let other = ann(&json!({ "sub": "u11", "groups": [] }));
            assert!(!who.matches(&other) && !who.revokes(&other), "{written}");
            assert_eq!(who.doubts(false), [""; 0], "{written}");
        }
    }

    #[test]
    fn of_several_readings_a_grant_has_the_literal_one_and_a_revocation_all() {
        for written in [
            json!({ "sub": "u0, u1" }),
            json!({ "sub": "u1 u2" }),
            json!({ "sub": "[u0, u1]" }),
            json!({ "sub": "u0,sub=u1" }),
            json!({ "email": "Ann <ann@example.com>" }),
            json!({ "sub": ["u0 - u1"] }),
            json!({ "groups": "guests;staff" }),
            json!({ "user": "u1" }),
            json!({ "group": "staff" }),
        ] {
            let who = Who::read(&written).unwrap();
            assert!(
                !who.matches(&ann(&json!({}))) && who.revokes(&ann(&json!({}))),
                "{written}"
            );
            assert_eq!(
                [false, true].map(|is_revoked| who.doubts(is_revoked).len()),
                [1, 1],
                "{written}"
            );
        }
        assert!(
            Who::read(&json!({ "groups": "Sales, EMEA" }))
                .unwrap()
                .matches(&ann(&json!({})))
        );
        assert_eq!(
            Who::read(&json!({ "groups": "CN=Sales,OU=Groups" }))
                .unwrap()
                .doubts(false),
            [""; 0]
        );
        assert!(
            !Who::read(&json!({ "groups": "senior staff" }))
                .unwrap()
                .revokes(&ann(&json!({})))
        );
    }

    #[test]
    fn an_address_is_revoked_in_any_case_and_gives_nothing_unless_it_is_verified() {
        let who = Who::read(&json!({ "email": "ann@example.com" })).unwrap();
        for (more, is_matched) in [
            (json!({ "email_verified": true }), true),
            (json!({ "email_verified": false }), false),
            (json!({ "email_verified": "false" }), false),
            (json!({ "email": "Ann@Example.com" }), false),
        ] {
            assert_eq!(
                (who.matches(&ann(&more)), who.revokes(&ann(&more))),
                (is_matched, true),
                "{more}"
            );
        }
        assert!(
            Who::read(&json!({ "sub": "ann@example.com" }))
                .unwrap()
                .revokes(&ann(&json!({})))
        );
    }

    #[test]
    fn a_revocation_covers_a_pattern_a_misspelt_claim_and_a_claim_beside_a_remark() {
        let who = |written: Value| Who::read(&written).unwrap();
        for written in [
            json!({ "emial": "ann@example.com" }),
            json!({ "email": "*@example.com" }),
            json!({ "sub": "u1", "reason": "left" }),
            json!({ "id": "u1" }),
        ] {
            assert!(who(written.clone()).revokes(&ann(&json!({}))), "{written}");
        }
        for written in [json!({ "reason": "left" }), json!({ "dept": "a" })] {
            assert!(!who(written.clone()).revokes(&ann(&json!({}))));
            assert_eq!(who(written).doubts(true).len(), 1);
        }
    }
}
