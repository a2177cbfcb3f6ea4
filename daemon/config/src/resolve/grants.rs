//! Grants: whose token opens which server under which policy.

use super::{
    AccessSet, Bound, Resolver, Resources, SharedBindings, auth::resembles, unknown_issuer,
    who_problem,
};
use crate::{
    documents::change::check_label,
    grant_entry::{self, GrantEntry},
    kept_revocations::{self, Revocations},
    keys::ConfigKey,
    raw,
};
use daemon_base::{
    hash::hash_token,
    view::{Auth, DefinedIn, Grant, GrantTerms, Grants},
};
use proto::{
    doc::{self, Entries, Pos, Severity, Spanned},
    grant::TokenHash,
    identity::Who,
    policy::{Budget, Keys},
};
use proto_ledger::{id::GrantId, time::parse_rfc3339};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io::ErrorKind,
    path::Path,
    sync::Arc,
};

const CLIENT_BYTES_MAX: usize = 64;
const TOKENS_MAX: usize = 8;
const RANK_MAX: u32 = 1_000_000;

/// A grant as it was read, not yet bound to the servers and policies that it names.
#[derive(Clone, Debug)]
pub struct GrantDocument {
    pub id: GrantId,
    pub label: Option<Arc<str>>,
    client: Option<GrantId>,
    /// A token of the imported grant in a file whose place it takes.
    pub replaces: Option<TokenHash>,
    /// Whether it holds without that grant's entry.
    pub moved: bool,
    /// Tells a stored grant's counters from those of earlier grants with its id.
    pub(super) generation: Option<u64>,
    pub expires_ms: Option<u64>,
    pub revoked: bool,
    pub tokens: Vec<Token>,
    /// The access sets whose servers are not among `servers` yet.
    pub access: Vec<Spanned<String>>,
    /// In place of tokens.
    pub who: Option<Arc<Who>>,
    pub rank: Option<u32>,
    /// Servers, each with the name of its policy there.
    pub servers: Entries<Option<Spanned<String>>>,
    /// A restriction's `servers`, as patterns.
    pub patterns: Option<Arc<AccessSet>>,
    pub terms: GrantTerms,
}

/// A token's hash and how long it is valid.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub hash: TokenHash,
    at: Pos,
    /// Of a token that was replaced: refused from then on, milliseconds since 1970.
    pub until_ms: Option<u64>,
}

impl GrantDocument {
    /// Whether it fails open if it misses its people.
    pub fn takes_away(&self) -> bool {
        self.revoked || self.terms.restricts
    }

    /// The grant under each of its tokens; a token that was replaced is one that expires sooner. One with `who` is under the hash
    /// of a text that does not have the form of a token, so that nobody can present it.
    pub fn by_token(
        &self,
        origin: DefinedIn,
        barred: bool,
        bound: &Bound,
        resources: &Resources,
    ) -> Vec<(TokenHash, Arc<Grant>)> {
        let mut servers = bound.servers.clone();
        if let Some(terms) = self.terms.budget {
            let secret = &resources.compile.secret;
            let budget = Arc::new(Budget::new(&self.id, self.generation, terms, secret));
            for binding in Arc::make_mut(&mut servers).values_mut() {
                binding.budget = Some(budget.clone());
            }
        }
        let keys = match (&self.who, self.generation) {
            (Some(_), _) => Keys::unkept(),
            (None, Some(generation)) => Keys::of_generation(&self.id, generation),
            (None, None) => Keys::default(),
        };
        let grant = |former, expires_ms| {
            Arc::new(Grant {
                id: self.id.clone(),
                who: self.who.clone(),
                copy_of: None,
                terms: self.terms.clone(),
                generation: self.generation,
                label: self.label.clone(),
                client: self.client.clone(),
                expires_ms,
                revoked: self.revoked,
                origin,
                former,
                barred,
                unresolved: bound.unresolved.clone(),
                servers: servers.clone(),
                keys: keys.clone(),
            })
        };
        let sooner = |until_ms: u64| self.expires_ms.map_or(until_ms, |at| at.min(until_ms));
        let present = grant(false, self.expires_ms);
        if self.who.is_some() {
            let key = format!("who {} {}", origin.as_str(), self.id);
            return vec![(hash_token(key.as_bytes()), present)];
        }
        let tokens = self.tokens.iter().map(|token| {
            let until_ms = token.until_ms.map(sooner);
            let former = until_ms.map(|until_ms| grant(true, Some(until_ms)));
            (token.hash, former.unwrap_or_else(|| present.clone()))
        });
        tokens.collect()
    }
}

/// The grants of all files.
pub(super) struct FileGrants {
    pub grants: Grants,
    /// The keys of those with `who`, in their order.
    pub people: Vec<TokenHash>,
    pub places: BTreeMap<String, GrantEntry>,
    pub revocations: Revocations,
    /// They are bound again in each view, since their patterns cover stored servers too.
    pub restrictions: Vec<GrantDocument>,
}

/// What all files of grants share.
struct Known<'a> {
    resources: &'a Resources,
    auth: &'a Auth,
    /// The keys of the grants with `who`, in their order.
    people: Vec<TokenHash>,
    /// Where each grant is, by its id.
    ids: BTreeMap<String, GrantEntry>,
    tokens: HashMap<TokenHash, String>,
    /// Policies that are named, usable or not.
    used: HashSet<String>,
    granted: Grants,
    bindings: SharedBindings,
    restrictions: Vec<GrantDocument>,
}

impl Resolver<'_> {
    pub(super) fn grants(
        &mut self,
        config: &raw::Config,
        resources: &Resources,
        auth: &Auth,
        data_dir: &Path,
    ) -> FileGrants {
        let mut known = Known {
            resources,
            auth,
            people: Vec::new(),
            ids: BTreeMap::new(),
            tokens: HashMap::new(),
            used: HashSet::new(),
            granted: Grants::default(),
            bindings: SharedBindings::default(),
            restrictions: Vec::new(),
        };
        for grant in &config.grants {
            self.grant(grant, &mut known);
        }
        let mut revocations = Revocations::new();
        let mut emptied = Vec::new();
        for path in &config.grants_files {
            let Some(text) = self.text(path) else {
                continue;
            };
            self.in_file(self.label(path), |resolver| {
                let lossy = resolver.lossy;
                let node = resolver.parse(&text);
                if node
                    .as_ref()
                    .is_some_and(|own| matches!(own.value, doc::Value::Null))
                {
                    emptied.push(path);
                } else if let Some(node) = node
                    && let Some(grants) = resolver.read::<Vec<raw::Grant>>(&node)
                {
                    resolver.blank_bounds(&node, ConfigKey::grant);
                    for grant in &grants {
                        resolver.grant(grant, &mut known);
                    }
                    resolver.fill_pointers(&node);
                    revocations
                        .insert(path.value.clone(), grants.iter().filter_map(kept).collect());
                }
                resolver.lossy = lossy;
            });
        }
        let has_emptied = !emptied.is_empty();
        for path in emptied {
            let kept = self.keep_revocations(path, &config.grants_files, data_dir, &mut known);
            revocations.insert(path.value.clone(), kept);
        }
        revocations.retain(|_, entries| !entries.is_empty());
        let unlinked =
            resources.link_exceptions(DefinedIn::File, &mut known.granted, &mut known.people);
        for (id, why) in unlinked {
            if let Some(place) = known.ids.get(&*id) {
                // An emptied file ends its grants, which an exception elsewhere must not hold up.
                let severity = if has_emptied {
                    Severity::Warning
                } else {
                    Severity::Error
                };
                self.in_file(place.file.clone(), |resolver| {
                    resolver.add(severity, place.at, why)
                });
            }
        }
        let sets = config.access.iter().flat_map(|(_, set)| set.servers.iter());
        let of_sets = sets.filter_map(|(_, policy)| Some(policy.as_ref()?.value.clone()));
        known.used.extend(of_sets);
        for (name, _) in config.policies.iter() {
            if !known.used.contains(&name.value) {
                self.note(
                    name.at,
                    format!(
                        "no grant uses the policy `{}`, unless a stored one does",
                        name.value
                    ),
                );
            }
        }
        if let Some(issuer) = config.auth.0.iter().find_map(|raw| raw.issuer.as_ref())
            && known.people.len() == known.restrictions.len()
        {
            let message = "no grant of the files has `who`: people who sign in need one, here or stored in the gateway";
            self.note(issuer.at, message);
        }
        FileGrants {
            grants: known.granted,
            people: known.people,
            places: known.ids,
            revocations,
            restrictions: known.restrictions,
        }
    }

    /// Applies and returns the revocations and restrictions that a file had before it became empty. It may have had
    /// another name then, so those of files that are no longer listed count too.
    fn keep_revocations(
        &mut self,
        path: &Spanned<String>,
        listed: &[Spanned<String>],
        data_dir: &Path,
        known: &mut Known<'_>,
    ) -> Vec<Value> {
        let file = self.label(path);
        let is_of_another =
            |name: &String| *name != path.value && listed.iter().any(|own| own.value == *name);
        let kept = match kept_revocations::read(data_dir) {
            _ if self.is_for_review => return Vec::new(),
            Ok(mut all) => {
                all.retain(|name, _| !is_of_another(name));
                all.into_values().flatten().collect()
            }
            // Another user may check the files without a right to the gateway's data.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Vec::new(),
            Err(error) => {
                self.error(path.at, format!("{}: {error}", data_dir.display()));
                Vec::new()
            }
        };
        let problems = self.problems.len();
        for entry in &kept {
            let node = doc::parse(&entry.to_string()).ok();
            let grant = node.and_then(|node| doc::from_node::<raw::Grant>(&node).ok());
            // An entry that has moved to another file counts there.
            if let Some(grant) = grant.filter(|own| !known.ids.contains_key(&own.id.value)) {
                self.in_file(file.clone(), |resolver| resolver.grant(&grant, known));
                if let Some(place) = known.ids.get_mut(&grant.id.value) {
                    place.is_kept = true;
                }
            }
        }
        // Nobody could mend a problem of these entries, and none must hold up a reload.
        self.problems.truncate(problems);
        if !kept.is_empty() {
            let why = format!(
                "{file} is empty, so its grants have ended. Its revocations and restrictions stay in force until it says `[]`"
            );
            self.warning(path.at, why);
        }
        kept
    }

    /// A grant of a file.
    fn grant(&mut self, raw: &raw::Grant, known: &mut Known<'_>) {
        let grant = self.grant_document(raw);
        let place = GrantEntry {
            file: self.file.clone(),
            at: raw.id.at,
            revoked: grant.revoked,
            is_kept: false,
            expires_ms: grant.expires_ms,
            written: grant_entry::written(raw),
        };
        if raw.id.at != Pos::default()
            && let Some(first) = known.ids.insert(raw.id.value.clone(), place)
        {
            let message = format!("the grant `{}` is already at {first}", raw.id.value);
            self.error(raw.id.at, message);
        }
        if let Some((who, written)) = grant.who.as_ref().zip(raw.who.as_ref())
            && let Some(why) = who_problem(who, grant.takes_away(), known.auth)
        {
            self.error(written.0.at, why);
        }
        if let Some((who, written)) = grant
            .who
            .as_ref()
            .zip(raw.who.as_ref())
            .filter(|_| grant.takes_away())
            && let Some(name) = unknown_issuer(who, known.auth)
        {
            let verb = if raw.restricts {
                "restricts"
            } else {
                "revokes"
            };
            let why = format!(
                "`iss` in `who` is `{name}`, which is no issuer of `auth`, so this {verb} nobody"
            );
            match known
                .auth
                .issuers
                .iter()
                .find(|issuer| resembles(name, &issuer.name))
            {
                Some(meant) => self.error(
                    written.0.at,
                    format!("{why}: write `{}`, or leave `iss` out", meant.name),
                ),
                // An issuer may be removed while its revocations stay.
                None => self.warning(written.0.at, why),
            }
        }
        if let Some((who, written)) = grant.who.as_ref().zip(raw.who.as_ref())
            && who.is_everyone()
            && !grant.takes_away()
            && let Some(why) = super::public_provider(known.auth)
        {
            self.warning(written.0.at, why);
        }
        if grant.servers.is_empty()
            && grant.access.is_empty()
            && raw.extends.is_none()
            && !(grant.revoked && grant.who.is_some())
        {
            let message = if raw.restricts {
                format!(
                    "the restriction `{}` names no server: `\"*\": POLICY` covers all",
                    raw.id.value
                )
            } else {
                format!("the grant `{}` may use no server", raw.id.value)
            };
            self.warning(raw.id.at, message);
        }
        for (server, policy) in grant.servers.iter() {
            match policy {
                Some(policy) => {
                    known.used.insert(policy.value.clone());
                }
                None if raw.restricts => {}
                None => {
                    let message = format!("no policy for `{}`: every call is denied", server.value);
                    self.warning(server.at, message);
                }
            }
        }
        let patterns = grant.patterns.iter();
        for pattern in patterns.flat_map(|own| own.unmatched(known.resources)) {
            let message = format!("`{}` matches no server of the files", pattern.value);
            self.note(pattern.at, message);
        }
        known
            .restrictions
            .extend(raw.restricts.then(|| grant.clone()));
        let bound = known.bindings.bind(known.resources, &grant);
        for error in bound.errors.iter().filter(|error| !error.follows) {
            self.error(error.at, error.why.clone());
        }
        for token in &grant.tokens {
            let place = format!("{}:{}", self.file, token.at);
            if let Some(first) = known.tokens.insert(token.hash, place) {
                self.error(token.at, format!("the same token is already at {first}"));
            }
        }
        let granted = grant.by_token(DefinedIn::File, false, &bound, known.resources);
        if grant.who.is_some() {
            known.people.extend(granted.iter().map(|(key, _)| *key));
        }
        known.granted.extend(granted);
    }

    /// Reads a grant of a file or of the cluster.
    pub(super) fn grant_document(&mut self, raw: &raw::Grant) -> GrantDocument {
        // Every field is named, so that a new one does not compile until it is read.
        let raw::Grant {
            id,
            label,
            moved,
            expires,
            revoked,
            restricts,
            access,
            servers,
            hold_max,
            client: _,
            replaces: _,
            token_sha256: _,
            former_tokens: _,
            who: _,
            extends: _,
            lifts: _,
            rank: _,
            budget: _,
        } = raw;
        self.name(id, "grant");
        if let Some(label) = label
            && let Err(why) = check_label(label)
        {
            self.error(label.at, why.to_string());
        }
        let access = access.clone().map(|sets| sets.0).unwrap_or_default();
        self.at_most(&access, super::access::SETS_MAX, "access sets");
        GrantDocument {
            id: GrantId::new(id),
            who: self.people(raw),
            rank: self.rank(raw),
            label: label.as_ref().map(|label| label.as_str().into()),
            client: self.client_of_grant(raw),
            replaces: self.replaced_token(raw),
            moved: *moved,
            generation: None,
            expires_ms: expires.as_ref().and_then(|expires| self.moment(expires)),
            revoked: *revoked,
            tokens: self.tokens(raw),
            access,
            servers: servers.clone(),
            patterns: restricts.then(|| self.restriction(raw)),
            terms: GrantTerms {
                restricts: *restricts,
                budget: self.budget(raw),
                exception: self.exception(raw),
                hold_max: self.hold("hold_max", hold_max),
            },
        }
    }

    fn rank(&mut self, raw: &raw::Grant) -> Option<u32> {
        let at = raw.rank.as_ref()?.at;
        if self.origin == DefinedIn::File {
            self.error(at, "only a stored grant has a `rank`: those in files are tried first, in the order in which they are written");
        } else if raw.who.is_none() {
            self.error(
                at,
                "only a grant with `who` has a `rank`, since a token has only one grant",
            );
        }
        self.in_range("rank", &raw.rank, 1, RANK_MAX)
    }

    fn client_of_grant(&mut self, raw: &raw::Grant) -> Option<GrantId> {
        let name = raw.client.as_ref()?;
        if raw.who.is_some() {
            let message = "a grant with `who` has no `client`: each of its people is a caller";
            self.error(name.at, message);
            return None;
        }
        if !(1..=CLIENT_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            let message =
                format!("`client` has 1 to {CLIENT_BYTES_MAX} bytes and no control characters");
            self.error(name.at, message);
        }
        Some(Grant::client_key(name.trim()))
    }

    fn replaced_token(&mut self, raw: &raw::Grant) -> Option<TokenHash> {
        if raw.moved && raw.replaces.is_none() {
            self.error(raw.id.at, "only a stored grant with `replaces` has `moved`");
        }
        let hash = raw.replaces.as_ref()?;
        if self.origin == DefinedIn::File {
            self.error(hash.at, "only a stored grant has `replaces`");
        }
        TokenHash::parse(hash)
            .map_err(|why| self.error(hash.at, why))
            .ok()
    }

    fn people(&mut self, raw: &raw::Grant) -> Option<Arc<Who>> {
        let written = raw.who.as_ref()?;
        if !raw.token_sha256.0.is_empty() || !raw.former_tokens.is_empty() {
            let message = "a grant has tokens or `who`, not both: make two grants";
            self.error(written.0.at, message);
        }
        let takes_away = raw.revoked || raw.restricts;
        let who = self.who(written, takes_away)?;
        if !takes_away {
            self.doubt_who(&who, written.0.at);
        }
        Some(Arc::new(who))
    }

    fn moment(&mut self, text: &Spanned<String>) -> Option<u64> {
        parse_rfc3339(text)
            .map_err(|why| self.error(text.at, why))
            .ok()
    }

    fn tokens(&mut self, raw: &raw::Grant) -> Vec<Token> {
        let present = &raw.token_sha256.0;
        if present.is_empty() && raw.who.is_none() && !raw.restricts {
            let message = format!(
                "the grant `{}` has no token: give it `token_sha256`, or `who` for people who sign in",
                raw.id.value
            );
            self.error(raw.id.at, message);
        }
        if let Some(beyond) = present.get(TOKENS_MAX) {
            let message = format!("a grant has at most {TOKENS_MAX} tokens");
            self.error(beyond.at, message);
        }
        if let Some(beyond) = raw.former_tokens.get(TOKENS_MAX) {
            let message = format!("a grant has at most {TOKENS_MAX} former tokens");
            self.error(beyond.token_sha256.at, message);
        }
        let present = present.iter().map(|token| (token, None));
        let former = raw.former_tokens.iter();
        let former = former.map(|former| (&former.token_sha256, Some(&former.until)));
        let mut tokens = Vec::new();
        for (token, until) in present.chain(former) {
            // A moment that cannot be read has passed.
            let until_ms = until.map(|until| self.moment(until).unwrap_or(0));
            match TokenHash::parse(token) {
                Ok(hash) => tokens.push(Token {
                    hash,
                    at: token.at,
                    until_ms,
                }),
                Err(why) => self.error(token.at, why),
            }
        }
        tokens
    }
}

/// What stays of a grant while its file is empty: a whole restriction, or the keys that say whom
/// it revokes. A revocation's servers may be gone when they are needed.
fn kept(grant: &raw::Grant) -> Option<Value> {
    if grant.restricts {
        return Some(json!(grant));
    }
    let raw::Grant {
        id,
        who,
        token_sha256,
        former_tokens,
        ..
    } = grant;
    grant.revoked.then(|| json!({ "id": id, "who": who, "token_sha256": token_sha256, "former_tokens": former_tokens, "revoked": true }))
}
