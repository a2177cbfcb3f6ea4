//! Keeps up with the cluster while the manager waits for files to be read or policies to be compiled.

use super::ViewManager;
use daemon_base::view::{DefinedIn, View};
use daemon_config::{Bound, GrantDocument, Surroundings, resource};
use proto_ledger::control::Kind;
use std::{pin::pin, time::Duration};
use tokio::time::timeout;

/// How long a change of the cluster waits for other work.
const PATIENCE: Duration = Duration::from_millis(100);

/// The key of a grant whose old token is refused already, while its new one is not active yet. No token has this hash. Without
/// an entry the grant would count as deleted, and lose its sessions and credentials.
pub(super) fn between_tokens(id: &str) -> proto::grant::TokenHash {
    proto::grant::TokenHash(daemon_base::hash::sha256(id.as_bytes()).map(|byte| !byte))
}

impl ViewManager {
    /// Waits for work on another thread that needs nothing of the manager. Changes of the cluster become active meanwhile.
    pub(super) async fn following_meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        let mut followed = self.targets.views.load().map_or(0, |view| view.control);
        loop {
            if let Ok(done) = timeout(PATIENCE, &mut work).await {
                return done;
            }
            let version = self.control().version();
            if std::mem::replace(&mut followed, version) < version {
                Box::pin(self.follow_cluster()).await;
            }
            self.confirm();
        }
    }

    /// Waits for a view to be built on another thread. Grants that the cluster revokes are refused meanwhile.
    pub(super) async fn revoking_meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Ok(done) = timeout(PATIENCE, &mut work).await {
                return done;
            }
            let version = self.control().version();
            if std::mem::replace(&mut self.revoked_up_to, version) < version
                && let Some(view) = self.targets.views.load()
                && let Some(reduced) = self.without_revoked(&view)
            {
                self.activate(reduced);
            }
            self.confirm();
        }
    }

    /// A view without the tokens that the cluster has taken away since it was built; `None` if there are none.
    pub(super) fn without_revoked(&self, view: &View) -> Option<View> {
        if view.control >= self.revoked_up_to {
            return None;
        }
        let (control, mut reduced) = (self.control(), None);
        let unbound = |grant: &GrantDocument| {
            grant.by_token(
                DefinedIn::Cluster,
                false,
                &Bound::default(),
                &self.files.resources,
            )
        };
        for (hash, grant) in view.grants.iter() {
            let stored = control.get(Kind::Grant, &grant.id);
            let is_same = stored.is_some_and(|stored| stored.version <= view.control);
            if grant.origin == DefinedIn::File || grant.revoked || grant.terms.restricts || is_same
            {
                continue;
            }
            let body = stored.and_then(|stored| stored.body.as_deref());
            let with = Surroundings::new(&self.files);
            let read = body.and_then(|body| resource::grant(&grant.id, body, with).value);
            let lives_on = grant.who.is_none() && read.as_ref().is_some_and(|read| !read.revoked);
            let tokens = read.as_ref().map(unbound);
            let now = tokens.into_iter().flatten().find(|(own, _)| own == hash);
            if now.as_ref().is_some_and(|(_, grant)| !grant.revoked) {
                continue;
            }
            let grants = &mut reduced.get_or_insert_with(|| view.clone()).grants;
            grants.remove(hash);
            grants.extend(
                now.or_else(|| lives_on.then(|| (between_tokens(&grant.id), grant.clone()))),
            );
        }
        // A revocation of people is a new grant.
        let newer = control
            .iter(Kind::Grant)
            .filter(|stored| stored.version > view.control);
        for stored in newer.filter(|_| view.auth.is_configured()) {
            let (body, with) = (stored.body.as_deref(), Surroundings::new(&self.files));
            let read = body.and_then(|body| resource::grant(&stored.name, body, with).value);
            for read in read
                .iter()
                .filter(|read| read.revoked && read.who.is_some())
            {
                for (key, grant) in unbound(read) {
                    reduced
                        .get_or_insert_with(|| view.clone())
                        .insert_grant(key, grant);
                }
            }
        }
        reduced
    }
}
