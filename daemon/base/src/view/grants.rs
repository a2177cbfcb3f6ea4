//! The grants of a view. A company has tens of thousands, and changes them one at a time.
//!
//! [`Grants`] is a map from tokens to grants whose clones share what they have in common. A new
//! view therefore costs what it changes, and [`Grants::changes_since`] finds those changes without
//! a look at the other grants. Grants with equal servers and policies share their [`Bindings`], so
//! a question about all bindings needs only [`Grants::samples`].

use super::{Binding, DefinedIn, Grant};
use foldhash::fast::RandomState;
use proto::grant::TokenHash;
use proto_ledger::id::{GrantId, ServerName};
use smallvec::SmallVec;
use std::{
    cmp::Reverse,
    collections::HashMap,
    ops::Index,
    sync::{Arc, OnceLock},
};

/// What a grant may do at each of its servers.
pub type Bindings = HashMap<ServerName, Binding, RandomState>;

/// A grant has several tokens during a rotation.
type TokensById = rpds::HashTrieMapSync<GrantId, SmallVec<TokenHash, 1>>;

/// Grants by the hash of their token.
#[derive(Clone, Debug)]
pub struct Grants {
    /// By the first byte of the hash. A change copies one of them.
    shards: Box<[Arc<Shard>; 256]>,
    in_files: TokensById,
    stored: TokensById,
}

#[derive(Debug, Default)]
struct Shard {
    grants: HashMap<TokenHash, Arc<Grant>, RandomState>,
    samples: OnceLock<Vec<Arc<Grant>>>,
}

impl Clone for Shard {
    fn clone(&self) -> Self {
        Self {
            grants: self.grants.clone(),
            samples: OnceLock::new(),
        }
    }
}

/// A token whose grant differs between two views. `None`: that view lacks the token.
pub struct GrantChange<'a> {
    pub token: &'a TokenHash,
    pub old: Option<&'a Arc<Grant>>,
    pub new: Option<&'a Arc<Grant>>,
}

impl Default for Grants {
    fn default() -> Self {
        let empty = Arc::<Shard>::default();
        Self {
            shards: Box::new(std::array::from_fn(|_| empty.clone())),
            in_files: TokensById::default(),
            stored: TokensById::default(),
        }
    }
}

impl Grants {
    #[inline]
    pub fn get(&self, token: &TokenHash) -> Option<&Arc<Grant>> {
        self.shards[usize::from(token.0[0])].grants.get(token)
    }

    pub fn contains_key(&self, token: &TokenHash) -> bool {
        self.get(token).is_some()
    }

    /// The number of tokens.
    pub fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.grants.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All tokens with their grants, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (&TokenHash, &Arc<Grant>)> + Clone {
        self.shards.iter().flat_map(|shard| &shard.grants)
    }

    /// A grant comes once for each of its tokens.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Grant>> + Clone {
        self.iter().map(|(_, grant)| grant)
    }

    /// The tokens of the grants with this id. The files and the cluster may each have such a grant.
    pub fn tokens_of<'a>(
        &'a self,
        id: &str,
    ) -> impl Iterator<Item = (&'a TokenHash, &'a Arc<Grant>)> + use<'a> {
        let tokens = [self.in_files.get(id), self.stored.get(id)];
        let tokens = tokens.into_iter().flatten().flatten();
        tokens.map(|token| (token, &self[token]))
    }

    /// The grants with this id, once for each of their tokens.
    pub fn named<'a>(&'a self, id: &str) -> impl Iterator<Item = &'a Arc<Grant>> + use<'a> {
        self.tokens_of(id).map(|(_, grant)| grant)
    }

    /// The ids of the grants that are defined there, in no order.
    pub fn ids(&self, origin: DefinedIn) -> impl Iterator<Item = &GrantId> {
        self.index(origin).keys()
    }

    pub fn has(&self, origin: DefinedIn, id: &str) -> bool {
        self.index(origin).contains_key(id)
    }

    /// The number of ids that are defined there.
    pub fn count(&self, origin: DefinedIn) -> usize {
        self.index(origin).size()
    }

    /// The grants of the files alone.
    pub fn of_files(&self) -> Self {
        let tokens = self.in_files.values().flatten();
        tokens.map(|token| (*token, self[token].clone())).collect()
    }

    /// One grant for each set of grants that differ only in their names, tokens and ends. It is the
    /// one that lives longest, and among those the first by id.
    pub fn samples(&self) -> Vec<&Arc<Grant>> {
        let of_shards = self.shards.iter().flat_map(|shard| {
            let own = || sample(shard.grants.values()).into_iter().cloned().collect();
            shard.samples.get_or_init(own)
        });
        sample(of_shards)
    }

    /// The tokens whose grants are not the very same as in `old`.
    pub fn changes_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = GrantChange<'a>> {
        let shards = old.shards.iter().zip(&*self.shards);
        let shards = shards.filter(|(old, new)| !Arc::ptr_eq(old, new));
        shards.flat_map(|(old, new)| {
            let added = new.grants.keys();
            let added = added.filter(|token| !old.grants.contains_key(*token));
            old.grants.keys().chain(added).filter_map(move |token| {
                let [old, new] = [old, new].map(|shard| shard.grants.get(token));
                let is_same = old.map(Arc::as_ptr) == new.map(Arc::as_ptr);
                (!is_same).then_some(GrantChange { token, old, new })
            })
        })
    }

    /// Adds a grant, or replaces the one that has this token.
    pub fn insert(&mut self, token: TokenHash, grant: Arc<Grant>) {
        self.remove(&token);
        let index = self.index_mut(grant.origin);
        let mut tokens = index.get(&grant.id).cloned().unwrap_or_default();
        tokens.push(token);
        index.insert_mut(grant.id.clone(), tokens);
        self.shard_mut(&token).insert(token, grant);
    }

    pub fn remove(&mut self, token: &TokenHash) -> Option<Arc<Grant>> {
        let grant = self.get(token)?.clone();
        let index = self.index_mut(grant.origin);
        match index.get_mut(&grant.id) {
            Some(tokens) if tokens.len() > 1 => tokens.retain(|other| other != token),
            _ => drop(index.remove_mut(&grant.id)),
        }
        self.shard_mut(token).remove(token)
    }

    fn shard_mut(&mut self, token: &TokenHash) -> &mut HashMap<TokenHash, Arc<Grant>, RandomState> {
        let shard = Arc::make_mut(&mut self.shards[usize::from(token.0[0])]);
        shard.samples.take();
        &mut shard.grants
    }

    fn index(&self, origin: DefinedIn) -> &TokensById {
        match origin {
            DefinedIn::File => &self.in_files,
            DefinedIn::Cluster => &self.stored,
        }
    }

    fn index_mut(&mut self, origin: DefinedIn) -> &mut TokensById {
        match origin {
            DefinedIn::File => &mut self.in_files,
            DefinedIn::Cluster => &mut self.stored,
        }
    }
}

/// See [`Grants::samples`]. They are sorted by id.
fn sample<'a>(grants: impl Iterator<Item = &'a Arc<Grant>>) -> Vec<&'a Arc<Grant>> {
    let rank = |grant: &'a Grant| (Reverse(grant.expires_ms.unwrap_or(u64::MAX)), &grant.id);
    let mut firsts = HashMap::<_, &Arc<Grant>, RandomState>::default();
    for grant in grants {
        let flags = [
            grant.who.is_some(),
            grant.revoked,
            grant.terms.restricts,
            grant.terms.budget.is_some(),
            grant.depends_on_cluster(),
        ];
        let kind = (
            Arc::as_ptr(&grant.servers),
            grant.origin,
            &grant.client,
            flags,
        );
        let first = firsts.entry(kind).or_insert(grant);
        if rank(grant) < rank(first) {
            *first = grant;
        }
    }
    let mut samples: Vec<_> = firsts.into_values().collect();
    samples.sort_unstable_by_key(|grant| &grant.id);
    samples
}

impl Index<&TokenHash> for Grants {
    type Output = Arc<Grant>;

    fn index(&self, token: &TokenHash) -> &Arc<Grant> {
        self.get(token).expect("invariant: a grant has this token")
    }
}

impl Extend<(TokenHash, Arc<Grant>)> for Grants {
    fn extend<I: IntoIterator<Item = (TokenHash, Arc<Grant>)>>(&mut self, grants: I) {
        for (token, grant) in grants {
            self.insert(token, grant);
        }
    }
}

impl FromIterator<(TokenHash, Arc<Grant>)> for Grants {
    fn from_iter<I: IntoIterator<Item = (TokenHash, Arc<Grant>)>>(grants: I) -> Self {
        let mut all = Self::default();
        all.extend(grants);
        all
    }
}
