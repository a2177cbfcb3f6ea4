//! What a token says, and whether that makes it an access token for this gateway at this time.

use super::{Refusal, quoted, readings::PERSONAL};
use proto_ledger::time::rfc3339;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};
use std::{collections::BTreeSet, fmt};

/// How far the provider's clock may be from the gateway's.
pub const LEEWAY_MS: u64 = 60_000;
/// Longest subject (OpenID Connect Core §2), bytes.
const SUBJECT_BYTES_MAX: usize = 255;
/// The end of the year 9999, the last moment that can be shown.
const MOMENT_MS_MAX: u64 = 253_402_300_799_000;
/// Claims that only other tokens than access tokens have.
const OF_OTHER_TOKENS: [(&str, &str); 3] = [
    ("at_hash", "an ID token"),
    ("c_hash", "an ID token"),
    ("events", "a logout token"),
];

/// Most bytes of [`Claims::names`] as JSON, so that they fit into a cookie and into an approval.
const NAMES_BYTES_MAX: usize = 720;
/// The key under which a [`Claims::summary`] lists the claims for which it had no room.
const OMITTED: &str = "?";
/// Claims that describe one token and not its person. No summary has them.
const OF_ONE_TOKEN: [&str; 14] = [
    "aio",
    "at_hash",
    "auth_time",
    "c_hash",
    "exp",
    "iat",
    "jti",
    "nbf",
    "nonce",
    "rh",
    "s_hash",
    "session_state",
    "sid",
    "uti",
];

/// Claims that say for whom and for what a token was issued.
const OF_ONE_CLIENT: [&str; 7] = [
    "aud",
    "azp",
    "client_id",
    "scope",
    "scp",
    "typ",
    "_claim_sources",
];
/// Names the claims that a token has left out (OpenID Connect Core §5.6.2).
pub(super) const WITHHELD: &str = "_claim_names";

/// The claims of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims(pub(super) Map<String, Value>);

/// What was read from claims that passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub subject: String,
    /// The token is refused from this moment on, milliseconds since 1970. The leeway is included.
    pub expires_ms: u64,
}

impl Claims {
    /// Reads a JSON object. Errors: the end of a sentence that says what the bytes are instead.
    pub fn read(json: &[u8]) -> Result<Self, &'static str> {
        let object = serde_json::from_slice(json).map_err(|_| "is not a JSON object")?;
        // Readers differ in which of two values of one name they take.
        serde_json::from_slice::<UniqueNames>(json).map_err(|_| "has a name twice")?;
        Ok(Self(object))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(&self.0).unwrap_or_default()
    }

    /// The issuer and the claims that name one person, which are kept for comparison with later
    /// revocations. `None`: they are too long to be kept.
    pub fn names(&self) -> Option<Self> {
        let kept = PERSONAL.into_iter().chain(["iss", "email_verified"]);
        let kept = kept.filter_map(|name| Some((name.to_owned(), self.0.get(name)?.clone())));
        let names = Self(kept.collect());
        (names.to_json().len() <= NAMES_BYTES_MAX).then_some(names)
    }

    /// The [names](Self::names) in a token, and as many of its other claims as fit beside them.
    pub fn summary(&self) -> Option<Self> {
        let mut summary = self.names()?;
        let mut others = Vec::from_iter(self.0.iter().filter(|(name, _)| {
            !summary.0.contains_key(*name) && !OF_ONE_TOKEN.contains(&name.as_str())
        }));
        // Groups and roles are lists or objects, and the likeliest to be revoked.
        others.sort_by_key(|(_, value)| !value.is_array() && !value.is_object());
        let listed = Value::from_iter(others.iter().map(|(name, _)| name.as_str()));
        let least = summary.to_json().len() + format!(",\"{OMITTED}\":{listed}").len();
        let Some(mut room) = NAMES_BYTES_MAX.checked_sub(least) else {
            return Some(summary);
        };
        let mut omitted = Vec::new();
        for (name, value) in others {
            match room.checked_sub(value.to_string().len() + ":,".len()) {
                Some(left) => {
                    room = left;
                    summary.0.insert(name.clone(), value.clone());
                }
                None => omitted.push(name.as_str()),
            }
        }
        summary.0.insert(OMITTED.into(), omitted.into());
        Some(summary)
    }

    /// Adds the claims of `more` that these lack. Returns the names of those that `more` lacks.
    pub fn complete(&mut self, more: Self) -> Vec<String> {
        let own = self.0.keys().filter(|name| !more.0.contains_key(*name));
        let own = own.filter(|name| !OF_ONE_TOKEN.contains(&name.as_str()));
        let own = own.cloned().collect();
        for (name, value) in more.0 {
            self.0.entry(name).or_insert(value);
        }
        own
    }

    /// Says that the person may have this claim, although it is not here.
    pub fn withhold(&mut self, name: &str) {
        self.0.shift_remove(name);
        let names = self.0.entry(WITHHELD).or_insert(Value::Null);
        if !names.is_object() {
            *names = Value::Object(Map::new());
        }
        names[name] = "tollgate".into();
    }

    /// What these claims say about their person, and not about one token or its client.
    pub fn of_person(self) -> Self {
        self.without(|name| OF_ONE_TOKEN.contains(&name) || OF_ONE_CLIENT.contains(&name))
    }

    /// What these claims say about the client that has the token, and about its scopes.
    pub fn of_client(self) -> Self {
        self.without(|name| !OF_ONE_CLIENT.contains(&name))
    }

    pub fn without(mut self, is_unwanted: impl Fn(&str) -> bool) -> Self {
        self.0.retain(|name, _| !is_unwanted(name));
        self
    }

    /// Whether the token may have had this claim, although these names or this summary lack it.
    pub(super) fn may_omit(&self, claim: &str) -> bool {
        if !self.0.contains_key(OMITTED) {
            return claim != "iss" && !PERSONAL.contains(&claim);
        }
        let omitted = self.values(OMITTED).iter().filter_map(Value::as_str);
        let mut rests = (omitted.chain(OF_ONE_TOKEN)).filter_map(|name| claim.strip_prefix(name));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// A claim by its whole name, or else by its dots: `realm_access.roles`.
    pub fn get(&self, name: &str) -> Option<&Value> {
        find(&self.0, name)
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// Whether this claim has an address of which the provider says that nobody has verified it. Anybody could have typed it.
    pub fn is_unverified(&self, name: &str) -> bool {
        let is_doubted = self.0.get("email_verified").is_some_and(|verified| {
            let text = verified.as_str().unwrap_or_default();
            *verified == false
                || *verified == 0
                || text == "0"
                || text.eq_ignore_ascii_case("false")
        });
        is_doubted
            && name != "sub"
            && self
                .text(name)
                .is_some_and(|text| self.text("email") == Some(text))
    }

    pub fn set(&mut self, name: &str, text: &str) {
        self.0.insert(name.into(), text.into());
    }

    /// Removes the claims by which an ID token is told from an access token.
    pub fn remove_id_token_hashes(&mut self) {
        self.0
            .retain(|name, _| name != "at_hash" && name != "c_hash");
    }

    /// The elements of a claim that is a list, or its one value.
    pub(super) fn values(&self, name: &str) -> &[Value] {
        match self.get(name) {
            Some(Value::Array(values)) => values,
            Some(value) => std::slice::from_ref(value),
            None => &[],
        }
    }

    pub fn audiences(&self) -> impl Iterator<Item = &str> {
        self.values("aud").iter().filter_map(Value::as_str)
    }

    /// `scope` and `scp` are one claim, text or list.
    pub fn scopes(&self) -> impl Iterator<Item = &str> {
        let values = self.values("scope").iter().chain(self.values("scp"));
        let texts = values.filter_map(Value::as_str);
        texts.flat_map(str::split_ascii_whitespace)
    }

    /// Entra is asked for `api://name/mcp`, and writes `mcp` into the token.
    pub fn has_scope(&self, wanted: &str) -> bool {
        let last = wanted.rsplit('/').next().filter(|_| wanted.contains("://"));
        self.scopes().any(|has| has == wanted || Some(has) == last)
    }

    /// Checks the claims of an access token, except for its audience. `subject` names the claim that tells people apart.
    pub fn accept(&self, subject: &str, at_ms: u64) -> Result<Accepted, Refusal> {
        let accepted = self.subject_and_time(subject, at_ms)?;
        let mut others = OF_OTHER_TOKENS.iter();
        if let Some((claim, kind)) = others.find(|(claim, _)| self.0.contains_key(*claim)) {
            let mut why = format!("the token has `{claim}`, so it is {kind}: send an access token");
            if *claim == "at_hash" {
                why += ". If the provider's access tokens have that claim too, set `auth.accept_id_tokens`";
            }
            return Err(Refusal::new("kind", why));
        }
        if let Some(kind) = self
            .0
            .get("typ")
            .map(|kind| kind.as_str().unwrap_or_default())
            && !kind.eq_ignore_ascii_case("bearer")
        {
            let why = format!("the claim `typ` is {}: send an access token", quoted(kind));
            return Err(Refusal::new("kind", why));
        }
        if self.0.contains_key("cnf") {
            let why = "the token is bound to a key (`cnf`), whose proof is not checked here: turn DPoP and \
                       certificate binding off for this client at the provider";
            return Err(Refusal::new("bound", why));
        }
        Ok(accepted)
    }

    /// Checks the claims of an ID token (OpenID Connect Core §3.1.3.7). One that a refresh has
    /// brought needs no `nonce`.
    pub fn accept_id_token(
        &self,
        subject: &str,
        client_id: &str,
        nonce: Option<&str>,
        at_ms: u64,
    ) -> Result<Accepted, Refusal> {
        let is_ours = match self.get("azp") {
            Some(party) => party == client_id && self.audiences().any(|aud| aud == client_id),
            None => self.audiences().eq([client_id]),
        };
        if !is_ours {
            let why = "the ID token was issued to another client than `auth.client_id`";
            return Err(Refusal::new("audience", why));
        }
        if nonce.is_some() && self.text("nonce") != nonce {
            let why = "the ID token belongs to another sign-in: its `nonce` differs";
            return Err(Refusal::new("nonce", why));
        }
        self.subject_and_time(subject, at_ms)
    }

    fn subject_and_time(&self, claim: &str, at_ms: u64) -> Result<Accepted, Refusal> {
        let subject = self.text(claim);
        let subject = subject.filter(|text| (1..=SUBJECT_BYTES_MAX).contains(&text.len()));
        let subject = subject.ok_or_else(|| {
            let why = format!(
                "the token has no `{claim}` that is text of 1 to {SUBJECT_BYTES_MAX} bytes: set `auth.subject` to the \
                 claim that tells people apart"
            );
            Refusal::new("subject", why)
        })?;
        if self.is_unverified(claim) {
            let why = format!(
                "the token's `{claim}` is an address that is not verified, so it identifies nobody: verify it at the provider"
            );
            return Err(Refusal::new("subject", why));
        }
        let ends_ms = self.moment("exp")?;
        let ends_ms = ends_ms.ok_or_else(|| Refusal::new("time", "the token has no `exp`"))?;
        for name in ["nbf", "iat"] {
            if let Some(begins_ms) = self.moment(name)?
                && begins_ms > at_ms + LEEWAY_MS
            {
                let why = format!(
                    "the token's `{name}` is {}, in the future: compare the clocks of provider and gateway",
                    rfc3339(begins_ms)
                );
                return Err(Refusal::new("time", why));
            }
        }
        self.check_end(at_ms)?;
        Ok(Accepted {
            subject: subject.to_owned(),
            expires_ms: (ends_ms + LEEWAY_MS).min(MOMENT_MS_MAX),
        })
    }

    /// Refuses a token that has expired. That needs no key, which may be gone by then.
    pub fn check_end(&self, at_ms: u64) -> Result<(), Refusal> {
        match self.moment("exp") {
            Ok(Some(ends_ms)) if at_ms >= ends_ms + LEEWAY_MS => {
                let why = format!("the token expired at {}", rfc3339(ends_ms));
                Err(Refusal::new("expired", why))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// When the token says that it expires, milliseconds since 1970.
    pub fn end_ms(&self) -> Option<u64> {
        self.moment("exp").ok()?
    }

    /// When the token says that it was issued, milliseconds since 1970.
    pub fn issued_ms(&self) -> Option<u64> {
        self.moment("iat").ok()?
    }

    /// Whether the token says that it lacks values of this claim, as Entra's do beyond 200 groups.
    pub(super) fn withholds(&self, claim: &str) -> bool {
        let mut elsewhere = self
            .0
            .get(WITHHELD)
            .and_then(Value::as_object)
            .into_iter()
            .flat_map(Map::keys);
        let has_groups = self
            .0
            .get("hasgroups")
            .is_some_and(|own| *own == true || *own == "true");
        let outer = |end: usize| claim.get(..end).filter(|_| claim[end..].starts_with('.'));
        elsewhere.any(|name| name.eq_ignore_ascii_case(outer(name.len()).unwrap_or(claim)))
            || has_groups && claim.eq_ignore_ascii_case("groups")
            || self.needs_record() && self.lacks(claim)
    }

    /// Whether this is a claim about a person that is not here.
    pub(super) fn lacks(&self, claim: &str) -> bool {
        self.get(claim).is_none() && !OF_ONE_CLIENT.contains(&claim)
    }

    /// Milliseconds since 1970.
    fn moment(&self, name: &str) -> Result<Option<u64>, Refusal> {
        let Some(value) = self.0.get(name) else {
            return Ok(None);
        };
        let no_number = || Refusal::new("time", format!("the token's `{name}` is not a number"));
        let seconds = value.as_f64().ok_or_else(no_number)?;
        Ok(Some(((seconds * 1e3) as u64).min(MOMENT_MS_MAX)))
    }
}

/// A name with dots may also be that of an object: `kubernetes.io.namespace`.
fn find<'a>(object: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    object.get(name).or_else(|| {
        name.match_indices('.').find_map(|(at, _)| {
            let inner = object.get(&name[..at])?.as_object()?;
            find(inner, &name[at + 1..])
        })
    })
}

/// An endpoint of the gateway, as its clients name it.
#[derive(Clone, Copy, Debug)]
pub struct Resource<'a> {
    /// The gateway's URL, without a slash at its end; `None`: the name that was asked for proves nothing.
    pub base: Option<&'a str>,
    /// `/mcp`, or `/mcp/<name>`.
    pub path: &'a str,
}

impl Resource<'_> {
    /// Checks that one of a token's audiences is this endpoint, the whole gateway, or a configured one (RFC 9068 §4).
    pub fn check(&self, audiences: &[Box<str>], configured: &[String]) -> Result<(), Refusal> {
        let is_configured = |audience: &str| configured.iter().any(|own| own == audience);
        let is_ours = |audience: &str| is_configured(audience) || self.is_named(audience);
        if audiences.iter().any(|audience| is_ours(audience)) {
            return Ok(());
        }
        let named: Vec<_> = audiences.iter().take(3).map(|aud| quoted(aud)).collect();
        let why = match (&named[..], self.base) {
            ([], _) => "the token has no `aud`: have the provider name the gateway there".into(),
            (_, Some(base)) => format!(
                "the token is for {}, not for {}: set `auth.audience` if the provider calls the gateway so, or \
                 `auth.url` if clients do",
                named.join(" and "),
                quoted(&format!("{base}{}", self.path)),
            ),
            (_, None) => format!(
                "the token is for {}, and was not sent to a name in `hosts` at the usual port or the listener's: add the \
                 gateway's name there, or set `auth.url` or `auth.audience`",
                named.join(" and "),
            ),
        };
        Err(Refusal::new("audience", why))
    }

    fn is_named(&self, audience: &str) -> bool {
        let Some(path) = self.base.and_then(|base| audience.strip_prefix(base)) else {
            return false;
        };
        match path.strip_suffix('/').unwrap_or(path) {
            "" => true,
            "/sse" => self.path == "/mcp",
            path => path == self.path || path.strip_suffix("/sse") == Some(self.path),
        }
    }
}

/// Any JSON in which no object has a name twice.
struct UniqueNames;

impl<'de> Deserialize<'de> for UniqueNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Self;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }
    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self, A::Error> {
        while seq.next_element::<Self>()?.is_some() {}
        Ok(self)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, Self)) = map.next_entry::<String, Self>()? {
            if !names.insert(name) {
                return Err(A::Error::custom("a name comes twice"));
            }
        }
        Ok(self)
    }
}
