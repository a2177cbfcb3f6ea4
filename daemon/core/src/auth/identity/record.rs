//! The one record of each person: their names, their last claims, and their sessions of the
//! dashboard.
//!
//! A [`Sighting`] is what one sign-in or token shows, and [`Listed::after`] adds it to the record.
//! The claims are deflated, since those of 1,000 groups would fill it, and sealed with the vault
//! key.

use super::person_key;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::{
    seal::vault,
    view::{Auth, Identity, SignInTag, View},
};
use flate2::{
    Compression,
    read::{DeflateDecoder, DeflateEncoder},
};
use proto::identity::{Accepted, Claims, PersonName};
use serde::{Deserialize, Serialize};
use std::{io::Read as _, iter::once, sync::Arc};

const VERSION: u32 = 1;
const DAY_MS: u64 = 86_400_000;
/// The claims of the provider's own tokens replace each other at most this often.
const TOKEN_PAUSE_MS: u64 = 600_000;
/// Claims that the provider confirms are dated anew at most this often. Assertions rely on that date.
const CONFIRMED_PAUSE_MS: u64 = 3_600_000;
/// Most grants and restrictions, and most sessions, that are kept of one person.
const GRANTS_MAX: usize = 64;
const SESSIONS_MAX: usize = 20;
/// Most clients, or sets of scopes, that are kept beside the last one.
const OTHER_CLIENTS_MAX: usize = 15;
/// Claims in use are dated anew once a day, and a token may last for another.
const IN_USE_MS: u64 = 2 * DAY_MS;
/// Most bytes of the claims as JSON, and as they are stored.
const JSON_BYTES_MAX: usize = 1 << 20;
const PACKED_BYTES_MAX: usize = 40 << 10;
/// With `auth.names: false` these are kept only if some `who` asks for them.
const NAMING: [&str; 10] = [
    "email",
    "family_name",
    "given_name",
    "middle_name",
    "name",
    "nickname",
    "phone_number",
    "picture",
    "preferred_username",
    "upn",
];

/// A person's record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Listed {
    version: u32,
    pub issuer: String,
    pub subject: String,
    #[serde(flatten)]
    pub names: PersonName,
    /// The ids of the grants and restrictions that their last token or sign-in has matched.
    pub grants: Vec<String>,
    /// It is renewed once a day.
    pub seen_ms: u64,
    /// The date of the claims that [`Listed::identity`] has. 0: none are known.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub claims_ms: u64,
    /// [`KnownClaims`], packed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claims: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<DashboardSession>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// All times are milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DashboardSession {
    pub tag: SignInTag,
    pub renewed_ms: u64,
    pub until_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct DatedClaims {
    at_ms: u64,
    claims: Claims,
    /// The names of the person's claims that `auth.names: false` has kept out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hidden: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct KnownClaims {
    /// What the provider has told the gateway.
    of_sign_in: Option<DatedClaims>,
    /// What a token of the provider has said. No token of the gateway takes anything from these.
    of_token: Option<DatedClaims>,
    /// The client and the scopes of the last token.
    of_client: Claims,
    /// Those of earlier tokens, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    of_other_clients: Vec<Claims>,
}

impl KnownClaims {
    fn note_client(&mut self, claims: Claims) {
        let earlier = std::mem::replace(&mut self.of_client, claims);
        if earlier != Claims::default() {
            self.of_other_clients.insert(0, earlier);
        }
        self.of_other_clients
            .retain(|other| *other != self.of_client);
        self.of_other_clients.truncate(OTHER_CLIENTS_MAX);
    }
}

/// What has shown a person.
#[derive(Clone, Debug, PartialEq)]
enum Source {
    SignIn,
    OwnToken,
    ProviderToken,
    Session(DashboardSession),
}

#[derive(Clone)]
pub struct Sighting {
    pub(super) identity: Arc<Identity>,
    pub(super) auth: Arc<Auth>,
    /// Anybody may have an account at a public provider, so only a grant or a role begins a record.
    pub(super) begins_record: bool,
    source: Source,
    grants: Vec<String>,
    /// The claims that are left out.
    hidden: Vec<&'static str>,
    at_ms: u64,
}

impl Sighting {
    fn new(view: &View, identity: &Arc<Identity>, source: Source, at_ms: u64) -> Self {
        let grants = view.grants_for(identity, at_ms);
        let shows_names = view
            .auth
            .issuer(&identity.issuer)
            .is_none_or(|issuer| issuer.shows_names);
        let is_asked = |name: &&str| {
            view.with_who().any(|grant| {
                let denies = grant.revoked || grant.terms.restricts;
                let mut who = grant.who.iter();
                who.any(|who| !who.values(name).is_empty() || denies && who.needs_name(name))
            })
        };
        Self {
            identity: identity.clone(),
            auth: view.auth.clone(),
            begins_record: grants.iter().any(|grant| !grant.terms.restricts)
                && !view.is_revoked(identity),
            source,
            grants: grants
                .iter()
                .take(GRANTS_MAX)
                .map(|grant| grant.id.to_string())
                .collect(),
            hidden: NAMING
                .into_iter()
                .filter(|name| !shows_names && !is_asked(name))
                .collect(),
            at_ms,
        }
    }

    /// `at_ms` is when the provider was asked.
    pub(in crate::auth) fn of_sign_in(view: &View, identity: &Arc<Identity>, at_ms: u64) -> Self {
        let claims = identity.claims();
        let mut roles = view.admin_people.iter().flat_map(|person| &person.who);
        let mut sighting = Self::new(view, identity, Source::SignIn, at_ms);
        sighting.begins_record |= roles.any(|who| who.matches(&claims));
        sighting
    }

    pub(in crate::auth) fn of_token(view: &View, identity: &Arc<Identity>, at_ms: u64) -> Self {
        let source = identity
            .sign_in
            .id
            .as_ref()
            .map_or(Source::ProviderToken, |_| Source::OwnToken);
        Self::new(view, identity, source, at_ms)
    }

    pub fn of_session(view: &View, identity: &Arc<Identity>, session: DashboardSession) -> Self {
        let at_ms = session.renewed_ms;
        Self {
            begins_record: true,
            ..Self::new(view, identity, Source::Session(session), at_ms)
        }
    }

    /// Whether this makes an earlier sighting of the same person needless.
    pub(super) fn replaces(&self, earlier: &Self) -> bool {
        self.source == earlier.source && self.at_ms >= earlier.at_ms
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.identity, &other.identity)
            && self.source == other.source
            && self.at_ms == other.at_ms
    }
}

impl Listed {
    /// The record that this token alone would make.
    pub fn of(view: &View, identity: &Arc<Identity>, at_ms: u64) -> Self {
        let sighting = Sighting::of_token(view, identity, at_ms);
        Self::empty(&sighting).after(&sighting)
    }

    pub(super) fn empty(sighting: &Sighting) -> Self {
        Self {
            version: VERSION,
            issuer: sighting.identity.issuer.to_string(),
            subject: sighting.identity.subject.to_string(),
            names: PersonName::default(),
            grants: Vec::new(),
            seen_ms: 0,
            claims_ms: 0,
            claims: None,
            sessions: Vec::new(),
        }
    }

    pub fn key(&self) -> String {
        person_key(&self.issuer, &self.subject)
    }

    /// `None`: the record is of a later format.
    pub fn parse(json: &[u8]) -> Option<Self> {
        let listed: Self = serde_json::from_slice(json).ok()?;
        (listed.version == VERSION).then_some(listed)
    }

    /// The person with the claims that their calls are judged by, as far as those are known.
    pub fn identity(&self, auth: &Auth) -> Option<Identity> {
        let known = self.unpack(auth)?.0;
        let claims = self.of_calls(auth, &known)?.claims.clone();
        self.with_claims(auth, claims, known.of_client)
    }

    /// The person as each of their clients and kinds of token may show them, with the date of the
    /// claims. The first is [`Listed::identity`].
    pub fn identities(&self, auth: &Auth) -> Option<Vec<(Identity, u64)>> {
        let known = self.unpack(auth)?.0;
        let latest = self.of_calls(auth, &known)?;
        let has_own_tokens = auth.issuer(&self.issuer)?.own_tokens.is_some();
        let both = known.of_sign_in.iter().chain(&known.of_token);
        let in_use = both.filter(|dated| {
            has_own_tokens
                && dated.claims != latest.claims
                && dated.at_ms + IN_USE_MS > latest.at_ms
        });
        let mut all = Vec::new();
        for dated in once(latest).chain(in_use) {
            for client in once(&known.of_client).chain(&known.of_other_clients) {
                let identity = self.with_claims(auth, dated.claims.clone(), client.clone())?;
                all.push((identity, dated.at_ms));
            }
        }
        Some(all)
    }

    /// The person with the claims of their last sign-in or refresh.
    pub(in crate::auth) fn signed_in(&self, auth: &Auth) -> Option<Identity> {
        let known = self.unpack(auth)?.0;
        self.with_claims(auth, known.of_sign_in?.claims, known.of_client)
    }

    /// Those claims as the provider has given them, and their date.
    pub(super) fn vouched(&self, auth: &Auth) -> Option<(Claims, u64)> {
        let mut dated = self.unpack(auth)?.0.of_sign_in?;
        dated.claims.hide(dated.hidden);
        Some((dated.claims, dated.at_ms))
    }

    /// Without `own_tokens`, a sign-in is only for pages, and may lack what access tokens have.
    fn of_calls<'k>(&self, auth: &Auth, known: &'k KnownClaims) -> Option<&'k DatedClaims> {
        let has_own_tokens = auth.issuer(&self.issuer)?.own_tokens.is_some();
        let both = known.of_sign_in.iter().chain(&known.of_token);
        both.max_by_key(|dated| if has_own_tokens { dated.at_ms } else { 0 })
    }

    fn with_claims(&self, auth: &Auth, mut claims: Claims, of_client: Claims) -> Option<Identity> {
        let issuer = auth.issuer(&self.issuer)?;
        claims.complete(of_client);
        // No token gets in without these, and a page's sign-in has not asked for them.
        let scopes = claims
            .scopes()
            .chain(issuer.scopes.iter().map(String::as_str));
        let scopes = scopes.collect::<Vec<_>>().join(" ");
        claims.set("scope", &scopes);
        let accepted = Accepted {
            subject: self.subject.clone(),
            expires_ms: u64::MAX,
        };
        Some(Identity {
            sign_in: SignInTag::NONE,
            ..super::identity(issuer, claims, &accepted, Arc::default())
        })
    }

    /// The record with what a sighting adds. It is equal to this one unless it is worth a write.
    pub(super) fn after(&self, sighting: &Sighting) -> Self {
        let Sighting {
            identity,
            auth,
            at_ms,
            ..
        } = sighting;
        let before = self
            .unpack(auth)
            .map(|(known, _)| known)
            .unwrap_or_default();
        let is_due = *at_ms >= self.seen_ms.saturating_add(DAY_MS);
        let mut next = self.clone();
        let mut known = before.clone();
        let claims = identity.claims();
        let hidden = sighting.hidden.iter().copied();
        let hidden = hidden.filter(|name| claims.get(name).is_some());
        let hidden: Vec<_> = hidden.map(str::to_owned).collect();
        let claims = claims.without(|name| sighting.hidden.contains(&name));
        let (slot, dated_ms, pause_ms) = match &sighting.source {
            Source::Session(session) => {
                next.sessions
                    .retain(|kept| kept.tag != session.tag && kept.until_ms > *at_ms);
                next.sessions.insert(0, session.clone());
                next.sessions.truncate(SESSIONS_MAX);
                next.seen_ms = self.seen_ms.max(*at_ms);
                return next;
            }
            Source::SignIn => (Some(&mut known.of_sign_in), *at_ms, 0),
            Source::OwnToken => (None, *at_ms, 0),
            Source::ProviderToken => {
                let pause_ms = if sighting.grants == self.grants {
                    TOKEN_PAUSE_MS
                } else {
                    0
                };
                (
                    Some(&mut known.of_token),
                    identity.sign_in.began_ms.min(*at_ms),
                    pause_ms,
                )
            }
        };
        if let Some(slot) = slot {
            // A slow refresh or an old token must not replace newer claims.
            if slot.as_ref().is_some_and(|kept| dated_ms < kept.at_ms) {
                return next;
            }
            let claims = claims.clone().of_person();
            let unchanged_ms = if sighting.source == Source::SignIn {
                CONFIRMED_PAUSE_MS
            } else {
                DAY_MS
            };
            let is_kept = |kept: &DatedClaims| {
                let is_same = kept.claims == claims && kept.hidden == hidden;
                dated_ms < kept.at_ms + if is_same { unchanged_ms } else { pause_ms }
            };
            if is_due || !slot.as_ref().is_some_and(is_kept) {
                *slot = Some(DatedClaims {
                    at_ms: dated_ms,
                    claims,
                    hidden,
                });
            }
        }
        // A page's sign-in has no client but the gateway.
        if sighting.source != Source::SignIn || claims.get("client_id").is_some() {
            known.note_client(claims.of_client());
        }
        // An own token repeats its sign-in, which may be older than the record.
        if sighting.source != Source::OwnToken || known.of_sign_in.is_none() {
            let has_names = identity.names.texts().next().is_some();
            if has_names || !sighting.hidden.is_empty() {
                next.names = PersonName::clone(&identity.names);
            }
        }
        next.grants.clone_from(&sighting.grants);
        if known != before {
            next.claims_ms = self.of_calls(auth, &known).map_or(0, |dated| dated.at_ms);
            next.claims = self.pack(auth, known);
        }
        if is_due || next != *self {
            next.seen_ms = self.seen_ms.max(*at_ms);
        }
        next
    }

    /// The record with its claims under the present vault key. `None`: they need no other key.
    pub(super) fn resealed(&self, auth: &Auth) -> Option<Self> {
        let (known, is_present) = self.unpack(auth)?;
        (!is_present).then(|| Self {
            claims: self.pack(auth, known),
            ..self.clone()
        })
    }

    /// Claims that do not fit are withheld, the longest first.
    fn pack(&self, auth: &Auth, mut known: KnownClaims) -> Option<String> {
        loop {
            let json = serde_json::to_vec(&known).ok()?;
            let mut bytes = Vec::new();
            DeflateEncoder::new(&json[..], Compression::default())
                .read_to_end(&mut bytes)
                .ok()?;
            let packed = match auth.vault_keys.first() {
                Some(key) => format!(
                    "sealed:{}",
                    STANDARD.encode(vault::seal(key, &["claims 1", &self.key()], bytes))
                ),
                None => STANDARD.encode(bytes),
            };
            if packed.len() <= PACKED_BYTES_MAX && json.len() <= JSON_BYTES_MAX {
                return Some(packed);
            }
            let both = known.of_sign_in.iter_mut().chain(&mut known.of_token);
            let longest = both.max_by_key(|dated| dated.claims.to_json().len())?;
            let half = longest.claims.to_json().len() / 2;
            longest.claims = longest.claims.clone().within(half, &["iss", "sub"])?;
        }
    }

    /// Also returns whether they are packed as they would be now.
    fn unpack(&self, auth: &Auth) -> Option<(KnownClaims, bool)> {
        let packed = self.claims.as_deref()?;
        let (bytes, is_present) = match packed.strip_prefix("sealed:") {
            Some(sealed) => {
                let sealed = STANDARD.decode(sealed).ok()?;
                let (bytes, place) =
                    vault::open(&auth.vault_keys, &["claims 1", &self.key()], &sealed)?;
                (bytes, place == 0)
            }
            None => (STANDARD.decode(packed).ok()?, auth.vault_keys.is_empty()),
        };
        let mut json = Vec::new();
        DeflateDecoder::new(&bytes[..])
            .take(JSON_BYTES_MAX as u64)
            .read_to_end(&mut json)
            .ok()?;
        Some((serde_json::from_slice(&json).ok()?, is_present))
    }
}
