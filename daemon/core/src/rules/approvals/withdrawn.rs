//! Authority that is withdrawn is gone from approvals too. Each node has its own files, so each judges what it has vouched for:
//! the grant and the server of a call that it has asked about, and the people whose answers it has taken.

use super::{ApprovalError, ApprovalStore, AskedCall};
use crate::{
    auth::identity::{Identities, key_of},
    servers::catalog::Catalog,
    state::marks::CallerMarks,
};
use daemon_base::{
    clock,
    hash::fingerprint,
    seal::Sealer,
    view::{ActiveView, Binding, Grant, Transport, View, split_grant_id},
};
use proto::{admin::people::AdminRole, grant::TokenHash, identity::Claims};
use proto_ledger::{
    approval::{Approval, ApprovalId, Approver, Change, Query, Terms},
    id::NodeId,
};
use std::{sync::Arc, time::Duration};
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
    /// Closes an approval that is open, or approved and not used. Any other stays as it is.
    pub async fn withdraw(&self, id: ApprovalId) -> Result<(), ApprovalError> {
        self.change(Change::Withdraw { id }).await.map(drop)
    }

    /// Keeps the call of a pending approval, to judge it again when the rules change.
    pub fn note_call(&self, id: ApprovalId, call: AskedCall) {
        self.asked.keep(id, call);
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
    pub marks: Arc<CallerMarks>,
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
            // A voter also looks after the approvals of silent voters, and a `wrap` after those of
            // its server's other processes.
            if has_changed && !self.store.is_lease_client() {
                self.store.note_pending();
            }
        }
    }

    /// Returns how many approvals were pending.
    async fn look(&self) -> Result<usize, ApprovalError> {
        // A denial counts even if it is rolled back while the approvals are read.
        let first_view = self.views.load();
        let node = self.store.node();
        let silent = self
            .store
            .other_voters()
            .await
            .into_iter()
            .flatten()
            .filter(|(_, is_reachable)| !is_reachable);
        // A call that is noted after this may have an approval that the pages below lack.
        let mut ended = self.store.asked.ids();
        let mut pending = Vec::new();
        let nodes: Vec<NodeId> = silent.map(|(node, _)| node).chain([node]).collect();
        for &node in &nodes {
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
        self.store.asked.forget(&ended);
        for approval in &pending {
            let Some(view) = self.views.load() else {
                break;
            };
            let terms = approval.details.terms.as_ref();
            // In a directory, an approval with another target is that of another `wrap`.
            let mut is_over = terms
                .filter(|terms| terms.node == node && !self.store.is_in_directory())
                .is_some_and(|terms| self.is_gone(approval, terms, &view));
            if let Some(terms) = terms.filter(|terms| !is_over && nodes.contains(&terms.node))
                && let Some(view) = &first_view
            {
                is_over = self.is_denied(approval, terms, view).await;
            }
            if is_over {
                self.store.withdraw(approval.id).await?;
                tracing::info!(target: LOG, id = %approval.id, "an approval is closed: its grant or its server has changed, or the rules now deny its call");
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
        let (_, person) = split_grant_id(&approval.question.grant);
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
        person.is_some_and(is_revoked) || self.binding(approval, terms, view).is_none()
    }

    /// The grant and the server that an approval is for, if the view has them unchanged.
    fn binding<'v>(
        &self,
        approval: &Approval,
        terms: &Terms,
        view: &'v View,
    ) -> Option<(&'v Grant, &'v Binding)> {
        let (id, person) = split_grant_id(&approval.question.grant);
        let grant = match person {
            Some(_) => view.grants_of_people().find(|grant| *grant.id == *id),
            None => view
                .grants
                .get(&TokenHash(terms.grant_key))
                .filter(|grant| *grant.id == *id),
        };
        let grant = grant.filter(|grant| !grant.revoked && grant.lives(clock::now().unix_ms))?;
        let binding = grant.servers.get(&*approval.question.server)?;
        (target(grant, binding, &self.sealer) == terms.target).then_some((&**grant, binding))
    }

    /// Whether the call of an approval is denied by a view that has come after its question.
    async fn is_denied(&self, approval: &Approval, terms: &Terms, view: &View) -> bool {
        let asked = self.store.asked.get(approval.id);
        let is_later = match &asked {
            Some(asked) => asked.revision < view.revision,
            None => self.views.is_active(view.revision) && self.store.is_newest(view.control),
        };
        match self.binding(approval, terms, view).filter(|_| is_later) {
            Some(binding) => self.denies(view, binding, approval, asked).await,
            None => false,
        }
    }
}
