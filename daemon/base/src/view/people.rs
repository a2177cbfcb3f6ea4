//! People who come with a token of an issuer, and the grants that are for them.
//!
//! A grant with `who` is in [`View::grants`] like any other, under a key that is the hash of no token. A caller gets a copy of
//! it with the id `<grant>/<key of the person>`, so that whatever is bounded or kept by grant is so by person.

use super::{AccessDenied, Binding, Grant, SignInTag, View};
use crate::{hash::sha256, lock};
use proto::{
    grant::TokenHash,
    identity::{ClaimValues, Claims, Fit, PersonName},
    policy::Keys,
};
use proto_ledger::id::GrantId;
use std::{
    fmt,
    ops::Deref,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};
use zeroize::Zeroizing;

/// What a verified token says.
#[derive(Debug)]
pub struct Identity {
    pub issuer: Arc<str>,
    pub subject: Arc<str>,
    /// The same for all tokens of this person, on every node: 32 hexadecimal digits of a hash of issuer and subject.
    pub key: Arc<str>,
    /// Empty with `auth.names: false`.
    pub names: Arc<PersonName>,
    /// The token is refused from this moment on, milliseconds since 1970.
    pub expires_ms: u64,
    /// A new request needs a new check from this moment on. It is earlier than `expires_ms` after an introspection.
    pub checked_until_ms: u64,
    pub audiences: Box<[Box<str>]>,
    /// As JSON, which takes a fraction of the memory. `sub` is the subject, whichever claim that came from.
    pub claims_json: Box<str>,
    /// Set when the issuer no longer publishes the key that signed the token.
    pub is_withdrawn: Arc<AtomicBool>,
    pub sign_in: SignInTag,
    pub standing: Mutex<Option<Arc<Standing>>>,
    /// The `claims` with which the provider has refused to exchange this token of its own. The
    /// client gets them in its 401, since it signs in there without the gateway.
    pub challenge: Mutex<Option<Box<str>>>,
}

/// How a token compares with the grants of one view.
#[derive(Debug)]
pub struct Standing {
    revision: u64,
    is_revoked: bool,
    is_signed_out: bool,
    /// It lacks one of its issuer's `scopes`.
    lacks_scopes: bool,
    /// The grants that it fits, or would fit with one more scope, by their places in [`View::people`].
    pub(super) grants: Box<[(usize, Option<Box<str>>)]>,
    /// The places of the grants and revocations that depend on a claim which it withholds.
    undecided: Box<[usize]>,
    /// The places of the restrictions that apply to it.
    pub(super) restrictions: Box<[usize]>,
}

impl Identity {
    pub fn claims(&self) -> Claims {
        Claims::read(self.claims_json.as_bytes()).unwrap_or_default()
    }

    /// For an opaque token that its issuer no longer calls active.
    pub fn withdraw(&self) {
        // A JWT or an own token shares the flag with all tokens of its key.
        if self.checked_until_ms < self.expires_ms && self.sign_in.id.is_none() {
            self.is_withdrawn.store(true, Relaxed);
        }
    }

    #[inline]
    pub fn lives(&self, at_ms: u64) -> bool {
        at_ms < self.expires_ms && !self.is_withdrawn.load(Relaxed)
    }
}

/// The person who sends a request.
pub struct Person {
    pub identity: Arc<Identity>,
    /// As it was sent. It may go to its own issuer, for an exchange, and nowhere else.
    pub token: Zeroizing<String>,
    /// The gateway's URL as this person's client knows it, without a slash at its end.
    pub base: Arc<str>,
    /// `person/<key>`. It stands for the grant in limits and sessions, which are the same whichever grant a token fits.
    pub owner: GrantId,
    agent: OnceLock<[u8; 32]>,
}

/// The claims that name a token's session at its provider, or its OAuth client. Entra writes the
/// client as `azp` or `appid`, and Okta as `cid`.
const AGENT_CLAIMS: [&str; 5] = ["sid", "azp", "client_id", "appid", "cid"];

impl Person {
    pub fn new(identity: Arc<Identity>, token: &str, base: Arc<str>) -> Self {
        Self {
            owner: copy_id("person", &identity),
            token: Zeroizing::new(token.to_owned()),
            identity,
            base,
            agent: OnceLock::new(),
        }
    }

    /// Tells the agents of one person apart, as far as their tokens do. A refresh does not change
    /// it.
    pub fn agent(&self) -> &[u8; 32] {
        self.agent.get_or_init(|| match &self.sign_in.id {
            Some(sign_in) if !sign_in.is_empty() => sha256(sign_in.as_bytes()),
            _ => {
                let claims = self.claims();
                let values = AGENT_CLAIMS.map(|name| claims.get(name));
                sha256(serde_json::json!(values).to_string().as_bytes())
            }
        })
    }
}

impl Deref for Person {
    type Target = Identity;
    fn deref(&self) -> &Identity {
        &self.identity
    }
}

impl fmt::Debug for Person {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Person({})", self.key)
    }
}

/// A person with the copy of a grant that one view gave them.
#[derive(Debug)]
pub struct PersonalGrant {
    pub person: Arc<Person>,
    pub grant: Arc<Grant>,
    revision: u64,
    /// At an endpoint for several servers, the copies for those that were called.
    members: Mutex<Vec<Arc<Self>>>,
}

impl PersonalGrant {
    /// With a copy that no view of this process has made, and that each therefore judges anew.
    pub fn unchecked(person: Arc<Person>, grant: Arc<Grant>) -> Self {
        Self {
            person,
            grant,
            revision: 0,
            members: Mutex::default(),
        }
    }

    /// The copy, if it still holds by this view.
    #[inline]
    pub(super) fn current(&self, view: &View, at_ms: u64) -> Option<&Arc<Grant>> {
        let holds = self.revision == view.revision && self.grant.lives(at_ms);
        (holds && self.person.lives(at_ms)).then_some(&self.grant)
    }

    /// The person's grant at one of the servers of an endpoint.
    pub fn at(&self, view: &View, server: &str, at_ms: u64) -> Result<Arc<Self>, AccessDenied> {
        let mut members = lock(&self.members);
        let has_server = |member: &Arc<Self>| member.grant.servers.contains_key(server);
        if let Some(member) = members.iter().find(|member| has_server(member))
            && member.current(view, at_ms).is_some()
        {
            return Ok(member.clone());
        }
        members.retain(|member| !has_server(member));
        let member = view.personal_grant(&self.person, Some(server), at_ms)?;
        members.push(member.clone());
        Ok(member)
    }
}

/// The id of a person's copy of a grant.
fn copy_id(grant: &str, identity: &Identity) -> GrantId {
    GrantId::new(&[grant, "/", &identity.key].concat())
}

/// The id of a grant, and the key of the person if this is the id of a copy.
pub fn split_grant_id(id: &str) -> (&str, Option<&str>) {
    id.split_once('/')
        .map_or((id, None), |(grant, key)| (grant, Some(key)))
}

impl View {
    /// The grants with `who`, in the order in which they are tried. No restriction is among them.
    pub fn grants_of_people(&self) -> impl Iterator<Item = &Arc<Grant>> {
        self.with_who().filter(|grant| !grant.terms.restricts)
    }

    /// The grants, revocations and restrictions of people.
    pub fn with_who(&self) -> impl Iterator<Item = &Arc<Grant>> {
        self.people.iter().filter_map(|key| self.grants.get(key))
    }

    /// A revoked grant that matches these claims.
    pub fn revocation(&self, claims: &Claims) -> Option<&Arc<Grant>> {
        let mut revoked = self.grants_of_people().filter(|grant| grant.revoked);
        revoked.find(|grant| grant.who.as_ref().is_some_and(|who| who.revokes(claims)))
    }

    /// Changes whenever a revocation of people comes or goes.
    pub fn revocations_text(&self) -> String {
        self.revocations_text_for(None)
    }

    /// Changes whenever a revocation comes or goes that may cover somebody with these
    /// [names](Claims::names). A session has no room for all claims, and keeps a hash of this.
    pub fn revocations_text_for(&self, names: Option<&Claims>) -> String {
        let revoked = self.grants_of_people().filter(|grant| grant.revoked);
        let mut all: Vec<_> = revoked
            .filter_map(|grant| grant.who.as_ref())
            .filter(|who| names.is_none_or(|names| who.may_revoke(names)))
            .map(|who| who.to_value().to_string())
            .collect();
        all.sort();
        all.join("\n")
    }

    /// Adds or replaces a grant. A new one with `who` is tried last.
    pub fn insert_grant(&mut self, key: TokenHash, grant: Arc<Grant>) {
        if grant.who.is_some() && !self.people.contains(&key) {
            self.people.push(key);
        }
        self.grants.insert(key, grant);
    }

    /// Whether a revoked grant matches this person.
    pub fn is_revoked(&self, identity: &Identity) -> bool {
        self.standing(identity).is_revoked
    }

    /// Compares a token with every grant once for each view.
    pub(super) fn standing(&self, identity: &Identity) -> Arc<Standing> {
        let mut kept = lock(&identity.standing);
        if let Some(standing) = kept.as_ref().filter(|kept| kept.revision == self.revision) {
            return standing.clone();
        }
        let claims = identity.claims().with_short_lists(self);
        let mut values = ClaimValues::of(&claims);
        let mut is_revoked = false;
        let mut grants = Vec::new();
        let mut undecided = Vec::new();
        let mut restrictions = Vec::new();
        for (place, key) in self.people.iter().enumerate() {
            let Some(Grant {
                who: Some(who),
                revoked,
                terms,
                ..
            }) = self.grants.get(key).map(Arc::as_ref)
            else {
                continue;
            };
            if terms.restricts {
                restrictions.extend(who.restricts(&claims).then_some(place));
                continue;
            }
            undecided.extend(who.undecided_by(&claims, *revoked).map(|_| place));
            if *revoked {
                is_revoked |= who.revokes(&claims);
                continue;
            }
            if !values.may_fit(who) {
                continue;
            }
            match who.fit(&claims) {
                Fit::Yes => grants.push((place, None)),
                Fit::LacksScope(scope) => grants.push((place, Some(scope.into()))),
                Fit::No(_) => {}
            }
        }
        let issuer = self.auth.issuer(&identity.issuer);
        let mut scopes = issuer.iter().flat_map(|issuer| &issuer.scopes);
        let standing = Standing {
            revision: self.revision,
            is_revoked,
            is_signed_out: self.ends.cover(&identity.key, &identity.sign_in),
            lacks_scopes: scopes.any(|scope| !claims.has_scope(scope)),
            grants: self.without_idle_exceptions(&grants),
            undecided: undecided.into(),
            restrictions: restrictions.into(),
        };
        kept.insert(Arc::new(standing)).clone()
    }

    /// The grants that have not expired and that a token fits, each with the scope that the token lacks for it.
    fn candidates<'v, 's>(
        &'v self,
        standing: &'s Standing,
        at_ms: u64,
    ) -> impl Iterator<Item = (&'v Arc<Grant>, Option<&'s str>)> {
        standing.grants.iter().filter_map(move |(place, lacking)| {
            let grant = self.grants.get(self.people.get(*place)?)?;
            grant.lives(at_ms).then_some((grant, lacking.as_deref()))
        })
    }

    /// The revocation that cannot be decided for a person. Or else the grant for this server that
    /// cannot, if it comes before each one that they are known to have there.
    pub fn undecided(
        &self,
        identity: &Identity,
        server: Option<&str>,
        at_ms: u64,
    ) -> Option<&Arc<Grant>> {
        let standing = self.standing(identity);
        let at = |place: usize| Some((place, self.grants.get(self.people.get(place)?)?));
        let applies = |grant: &Grant| server.is_some() && grant.lives(at_ms) && grant.names(server);
        let mut undecided = standing.undecided.iter().filter_map(|place| at(*place));
        if let Some((_, revocation)) = undecided.clone().find(|(_, grant)| grant.revoked) {
            return Some(revocation);
        }
        let (first, grant) = undecided.find(|(_, grant)| applies(grant))?;
        let held = standing
            .grants
            .iter()
            .filter(|(place, lacking)| *place < first && lacking.is_none());
        let mut held = held.filter_map(|(place, _)| at(*place));
        (!held.any(|(_, grant)| applies(grant))).then_some(grant)
    }

    /// Every grant that is for a person, with the scopes that their token has or with one more,
    /// and then their restrictions, unless those are lifted at all of their servers.
    pub fn grants_for(&self, identity: &Identity, at_ms: u64) -> Vec<&Grant> {
        let standing = self.standing(identity);
        let giving = self.candidates(&standing, at_ms).map(|(grant, _)| grant);
        let mut restrictions = self.matching_restrictions(identity, None);
        restrictions.retain(|restriction| !self.is_lifted(identity, restriction, None, at_ms));
        let all = giving.chain(restrictions);
        all.map(|grant| &**grant).collect()
    }

    /// The grants that a person would have at a server, or at any, with one more scope. They come before the one that holds.
    pub fn within_reach(
        &self,
        identity: &Identity,
        server: Option<&str>,
        at_ms: u64,
    ) -> Vec<(&Arc<Grant>, String)> {
        let standing = self.standing(identity);
        let candidates = self.candidates(&standing, at_ms);
        let candidates = candidates.filter(|(grant, _)| grant.names(server));
        candidates
            .map_while(|(grant, lacking)| Some((grant, lacking?.to_owned())))
            .collect()
    }

    /// The first grant that a person fits and that names this server, or any. It is the view's own, not a copy.
    pub fn grant_of(
        &self,
        identity: &Identity,
        server: Option<&str>,
        at_ms: u64,
    ) -> Result<&Arc<Grant>, AccessDenied> {
        if self.auth.issuer(&identity.issuer).is_none() || !identity.lives(at_ms) {
            return Err(AccessDenied::Expired);
        }
        let standing = self.standing(identity);
        if standing.is_revoked {
            return Err(AccessDenied::PersonRevoked);
        }
        if standing.is_signed_out {
            return Err(AccessDenied::SignedOut);
        }
        let has_doubts = !standing.undecided.is_empty();
        if has_doubts && self.undecided(identity, server, at_ms).is_some() {
            return Err(AccessDenied::ClaimWithheld);
        }
        let (mut has_grant, mut lacks_scope) = (false, false);
        for (grant, lacking) in self.candidates(&standing, at_ms) {
            has_grant |= lacking.is_none();
            if !grant.names(server) {
                continue;
            }
            if lacking.is_some() || standing.lacks_scopes {
                lacks_scope = true;
                continue;
            }
            // A later grant may allow more, so it does not stand in for one that cannot be used
            // here.
            let is_bound = server.is_none_or(|server| grant.servers.contains_key(server));
            return match is_bound && !(grant.barred && server.is_some()) {
                true => Ok(grant),
                false => Err(AccessDenied::Unresolved),
            };
        }
        Err(match server {
            _ if lacks_scope || standing.lacks_scopes => AccessDenied::Scope,
            Some(server) if has_grant && !self.servers.contains_key(server) => {
                AccessDenied::NoServer
            }
            None if has_doubts => AccessDenied::ClaimWithheld,
            _ => AccessDenied::NoGrant,
        })
    }

    /// What a person may do at a server.
    pub fn binding_of(
        &self,
        identity: &Identity,
        server: &str,
        at_ms: u64,
    ) -> Result<(&Arc<Grant>, &Binding), AccessDenied> {
        let grant = self.grant_of(identity, Some(server), at_ms)?;
        Ok((grant, self.restricted_binding(identity, grant, server)?))
    }

    /// A person's copy of their grant at a server. Without a server it is a copy of their first grant, with every server that
    /// any of their grants gives them.
    pub fn personal_grant(
        &self,
        person: &Arc<Person>,
        server: Option<&str>,
        at_ms: u64,
    ) -> Result<Arc<PersonalGrant>, AccessDenied> {
        let first = self.grant_of(person, server, at_ms)?;
        if let Some(server) = server {
            self.restricted_binding(person, first, server)?;
        }
        let mut copy = Grant {
            id: copy_id(&first.id, person),
            copy_of: Some(first.extends().unwrap_or(&first.id).clone()),
            who: first.who.clone(),
            client: None,
            label: match first.extends() {
                // Its calls are recorded under the extended grant, so the label tells them apart.
                Some(_) => Some(format!("exception {}", first.id).into()),
                None => first.label.clone(),
            },
            expires_ms: first.expires_ms,
            revoked: false,
            origin: first.origin,
            former: false,
            barred: false,
            generation: None,
            unresolved: Vec::new(),
            servers: Default::default(),
            keys: Keys::unkept(),
            terms: first.terms.clone(),
        };
        let all = self.servers.keys().filter(|_| server.is_none());
        for name in server.into_iter().chain(all.map(|name| &**name)) {
            if let Ok((grant, binding)) = self.binding_of(person, name, at_ms) {
                copy.expires_ms = copy.expires_ms.into_iter().chain(grant.expires_ms).min();
                let name = binding.server.name.clone();
                Arc::make_mut(&mut copy.servers).insert(name, binding.clone());
            }
        }
        if copy.servers.is_empty() && !self.standing(person).undecided.is_empty() {
            return Err(AccessDenied::ClaimWithheld);
        }
        Ok(Arc::new(PersonalGrant {
            person: person.clone(),
            grant: Arc::new(copy),
            revision: self.revision,
            members: Mutex::default(),
        }))
    }
}

impl Grant {
    /// Says which tool a person lacks at a server because this grant serves them there, and not
    /// the `later` one.
    pub fn withholds_from(&self, later: &Self, server: &str) -> Option<String> {
        let is_meant = later.terms.restricts || self.extends() == Some(&later.id);
        let later_binding = later.servers.get(server).filter(|_| !is_meant);
        let offered = later_binding?.policy.as_ref()?;
        let tool = match &self.servers.get(server)?.policy {
            Some(policy) => policy.withheld_tool(offered)?,
            None => "*",
        };
        let tools = if tool == "*" {
            "tools".to_owned()
        } else {
            format!("`{tool}`")
        };
        Some(format!(
            "only `{}` applies, so a person who also matches `{}` loses {tools} of that grant",
            self.id, later.id
        ))
    }

    /// Of one that cannot be used on this node it is not known which servers it would have.
    pub(super) fn names(&self, server: Option<&str>) -> bool {
        server.is_none_or(|server| {
            self.barred
                || self.servers.contains_key(server)
                || self.unresolved.iter().any(|name| **name == *server)
        })
    }
}
