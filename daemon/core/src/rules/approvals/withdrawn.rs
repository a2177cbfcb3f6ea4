//! Authority that is withdrawn is gone from approvals too. Each node has its own files, so each judges what it has vouched for:
//! the grant and the server of a call that it has asked about, and the people whose answers it has taken.

use super::{ApprovalError, ApprovalStore};
use crate::{
    auth::identity::{Identities, key_of},
    base::{
        clock,
        hash::fingerprint,
        seal::Sealer,
        view::{ActiveView, Binding, Grant, Identity, Transport, View, split_grant_id},
    },
    lock,
    servers::catalog::Catalog,
};
use proto::{
    admin::people::AdminRole,
    approval::{Approval, ApprovalId, Approver, Change, Query, Terms},
    grant::TokenHash,
    id::NodeId,
    identity::Claims,
    policy::{Rating, Risk, outlook::Outcome},
};
use std::{collections::HashSet, sync::Arc, time::Duration};
use tokio::time::timeout;

const LOG: &str = "daemon::approvals::withdrawn";

/// How often pending approvals are looked at although the view has not changed. A grant also ends by its time.
const LOOK_PAUSE: Duration = Duration::from_secs(5);

/// The [`Terms::target`] of a call.
pub fn target(grant: &Grant, binding: &Binding, sealer: &Sealer) -> u64 {
    let server = match &binding.server.transport {
        Transport::Http(http) => {
            // A header may choose the tenant. The gateway's own token can be replaced without asking anew.
            let headers = http
                .headers
                .iter()
                .filter(|(name, _)| name != http::header::AUTHORIZATION);
            let headers = headers.map(|(name, value)| {
                format!("\n{name}: {}", String::from_utf8_lossy(value.as_bytes()))
            });
            http.url.to_string() + &String::from_iter(headers)
        }
        Transport::Stdio(stdio) => serde_json::json!([
            stdio.command,
            stdio.env,
            stdio.dir.as_ref().map(|dir| dir.to_string_lossy())
        ])
        .to_string(),
    };
    let people = grant.who.as_ref().map(|who| who.to_value().to_string());
    let hash = sealer.keyed_hash(&[server.as_bytes(), people.unwrap_or_default().as_bytes()]);
    u64::from_le_bytes(hash.as_chunks().0[0])
}

/// A hash of what lets somebody approve under this name; `None`: nothing does.
/// Nothing is known of the account here, so every revocation changes its proof.
pub fn proof(view: &View, name: &str, has_account: bool) -> Option<String> {
    proof_hash(view, name, has_account, None)
}

/// The [`proof`] of an account whose [names](Claims::names) are known, which other people's
/// revocations leave unchanged. The names follow the hash, so that any voter can judge it.
pub fn proof_with_names(view: &View, name: &str, names: &Claims) -> Option<String> {
    let hash = proof_hash(view, name, true, Some(names))?;
    Some(format!("{hash} {}", names.to_json()))
}

/// Whether somebody who has approved under this name at this time could have done so ever since.
fn still_counts(
    views: &ActiveView,
    view: &View,
    approver: &Approver,
    name: &str,
    since_ms: u64,
) -> bool {
    let (hash, names) = approver
        .proof
        .split_once(' ')
        .unwrap_or((&approver.proof, ""));
    let names = Claims::read(names.as_bytes()).ok();
    proof_hash(view, name, approver.account.is_some(), names.as_ref()).as_deref() == Some(hash)
        && !views.is_entry_revoked(view, name, Some(since_ms))
        && names.is_none_or(|names| !views.may_have_revoked(Some(&names), since_ms))
}

fn proof_hash(
    view: &View,
    name: &str,
    has_account: bool,
    names: Option<&Claims>,
) -> Option<String> {
    if name == "local" || name.starts_with("uid:") {
        return Some(String::new());
    }
    let access = view.admin_access.as_ref()?;
    let person = view
        .admin_people
        .iter()
        .find(|person| *person.name == *name);
    let hashes =
        |hashes: [Option<TokenHash>; 2]| hashes.map(|hash| hash.map(|hash| hash.to_string()));
    let proofs = match person {
        Some(person) if person.role >= AdminRole::Approver => serde_json::json!([
            hashes([person.token, person.certificate]),
            has_account.then(|| (
                view.admin_claims_up_to(person),
                view.revocations_text_for(names),
                view.auth.for_browsers().map(|issuer| &*issuer.name)
            )),
        ]),
        None if name != "token" && !name.starts_with("certificate:") => return None,
        Some(_) | None => serde_json::json!([
            name,
            hashes([access.token, access.authority]),
            access.certificate_role
        ]),
    };
    Some(fingerprint(&proofs.to_string()))
}

impl ApprovalStore {
    /// A person's tokens may have different claims, and so different restrictions.
    pub fn note_asker(&self, id: ApprovalId, token: Arc<Identity>) {
        lock(&self.askers).insert(id, token);
        self.note_pending();
    }

    /// Picks the nodes whose approvers this one judges: its own, and if it has approvers, those of voters that cannot do so.
    async fn judged_nodes(&self, view: &View) -> impl Fn(NodeId) -> bool + use<> {
        let own = self.node();
        let present = match view.admin_access {
            Some(_) => self.other_voters().await,
            None => None,
        };
        move |node| {
            node == own
                || present
                    .as_ref()
                    .is_some_and(|voters| !voters.contains(&(node, true)))
        }
    }

    /// Takes back each yes that this node has taken from somebody who may no longer give it. Returns whether there was one.
    pub(super) async fn retract_withdrawn(
        &self,
        approval: &Approval,
        views: &ActiveView,
        view: &View,
    ) -> Result<bool, ApprovalError> {
        let (mut has_retracted, vouchers) = (false, self.judged_nodes(view).await);
        for (at_ms, answer) in &approval.answers {
            if let Some(approver) = approval.details.approvers.get(&answer.nonce)
                && vouchers(approver.node)
                && !approver.proof.is_empty()
                && !still_counts(views, view, approver, &answer.by, *at_ms)
            {
                self.change(Change::Retract {
                    id: approval.id,
                    nonce: answer.nonce,
                })
                .await?;
                tracing::warn!(target: LOG, id = %approval.id, by = answer.by, "an approval is taken back: its approver's role or proof has changed, or a revocation may cover them");
                has_retracted = true;
            }
        }
        Ok(has_retracted)
    }
}

/// Looks at this node's pending approvals after each change of the view.
pub struct Withdrawals {
    pub views: Arc<ActiveView>,
    pub store: Arc<ApprovalStore>,
    pub identities: Arc<Identities>,
    pub catalog: Arc<Catalog>,
    pub sealer: Sealer,
}

impl Withdrawals {
    pub async fn run(self) {
        let mut changes = self.views.subscribe();
        loop {
            self.store.sweep();
            if self.store.take_may_have_pending() && !matches!(self.look().await, Ok(0)) {
                self.store.note_pending();
            }
            let has_changed = timeout(LOOK_PAUSE, changes.changed()).await.is_ok();
            if has_changed
                && self
                    .views
                    .load()
                    .is_some_and(|view| view.admin_access.is_some())
            {
                self.store.note_pending();
            }
        }
    }

    /// Returns how many approvals were pending.
    async fn look(&self) -> Result<usize, ApprovalError> {
        let node = self.store.node();
        let silent = self
            .store
            .other_voters()
            .await
            .into_iter()
            .flatten()
            .filter(|(_, is_reachable)| !is_reachable);
        // An asker who is noted after this may have an approval that the pages below lack.
        let mut ended: HashSet<ApprovalId> = lock(&self.store.askers).keys().copied().collect();
        let mut pending = Vec::new();
        for node in silent.map(|(node, _)| node).chain([node]) {
            let mut skip = 0;
            loop {
                let page = self.store.read(Query::PendingOf { node, skip }).await?;
                skip += page.approvals.len() as u32;
                let is_last = page.approvals.is_empty() || skip >= page.total;
                pending.extend(page.approvals);
                if is_last {
                    break;
                }
            }
        }
        for approval in &pending {
            ended.remove(&approval.id);
        }
        lock(&self.store.askers).retain(|id, _| !ended.contains(id));
        for approval in &pending {
            let Some(view) = self.views.load() else {
                break;
            };
            let terms = approval
                .details
                .terms
                .as_ref()
                .filter(|terms| terms.node == node);
            if terms.is_some_and(|terms| self.is_gone(approval, terms, &view)) {
                self.store
                    .change(Change::Withdraw { id: approval.id })
                    .await?;
                tracing::info!(target: LOG, id = %approval.id, "an approval is closed: its grant, its server or its person's restrictions have changed");
            } else {
                self.store
                    .retract_withdrawn(approval, &self.views, &view)
                    .await?;
            }
        }
        Ok(pending.len())
    }

    fn is_gone(&self, approval: &Approval, terms: &Terms, view: &View) -> bool {
        // A node that has just started does not know the cluster's grants yet.
        if !self.store.is_newest(view.control) {
            return false;
        }
        let (id, person) = split_grant_id(&approval.question.grant);
        // After a restart, at most the person's names are known.
        let is_revoked = |key| {
            let known = self.identities.people.is_revoked(key, view);
            known.unwrap_or_else(|| {
                let names = self.views.accounts.find(|names| {
                    names.text("sub") == approval.question.person.as_deref()
                        && key_of(names).as_deref() == Some(key)
                });
                self.views.may_have_revoked(names.last(), approval.asked_ms)
            })
        };
        let grant = match person {
            Some(key) if is_revoked(key) => None,
            Some(_) => view.grants_of_people().find(|grant| *grant.id == *id),
            None => view
                .grants
                .get(&TokenHash(terms.grant_key))
                .filter(|grant| *grant.id == *id),
        };
        let grant = grant.filter(|grant| !grant.revoked && grant.lives(clock::now().unix_ms));
        let binding = grant.and_then(|grant| grant.servers.get(&*approval.question.server));
        let has_changed = grant
            .zip(binding)
            .is_none_or(|(grant, binding)| target(grant, binding, &self.sealer) != terms.target);
        has_changed || self.is_restricted(approval, view)
    }

    /// Whether the person who has asked has restrictions, under which no call of the tool passes.
    /// In doubt the approval stays open, since an approved call is judged again anyway.
    fn is_restricted(&self, approval: &Approval, view: &View) -> bool {
        let server = &*approval.question.server;
        let asker = lock(&self.store.askers).get(&approval.id).cloned();
        if let Some(person) = asker
            && let Some(tool) = approval.question.tool_name()
            && !view.restrictions_of(&person, Some(server)).is_empty()
            && let Ok((_, binding)) = view.binding_of(&person, server, clock::now().unix_ms)
            && let Some(policy) = &binding.policy
        {
            let tools = self.catalog.tools(&binding.server.name);
            let risk = tools.as_ref().and_then(|tools| tools.risk(tool));
            let mildest = risk.map_or(Rating::declared(Risk::Low), |risk| risk.mildest());
            return policy.outlook(tool, &mildest.into(), false).outcome == Outcome::Denied;
        }
        false
    }
}
