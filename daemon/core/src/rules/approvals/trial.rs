//! A call that an admin makes as a grant is the admin's own, so `self: false` excludes them.

use super::ApprovalStore;
use daemon_base::{hash::sha256, lock};
use proto::held::Inquiry;
use proto_ledger::{approval::Fingerprint, id::RequestId};
use std::{borrow::Cow, sync::Arc};

/// The admin who makes a trial call.
#[derive(Clone, Debug)]
pub struct TrialCaller {
    /// What approvers read in the place of the person.
    pub shown: String,
    /// The key of the admin's account, or what stands for it.
    pub account: String,
}

tokio::task_local! {
    static ADMIN: TrialCaller;
}

impl TrialCaller {
    /// Runs a trial call in this admin's name.
    pub async fn makes<T>(self, call: impl Future<Output = T>) -> T {
        ADMIN.scope(self, call).await
    }
}

/// A request counts as a trial call until this is dropped.
pub struct Trial<'a> {
    store: &'a ApprovalStore,
    request: RequestId,
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        lock(&self.store.trials).retain(|(request, _)| *request != self.request);
    }
}

impl ApprovalStore {
    /// `None`: the request is not made within [`TrialCaller::makes`].
    pub fn begin_trial(&self, request: RequestId) -> Option<Trial<'_>> {
        let admin = ADMIN.try_with(Clone::clone).ok()?;
        lock(&self.trials).push((request, admin));
        Some(Trial {
            store: self,
            request,
        })
    }

    /// The inquiry as this request asks it. A trial call has a fingerprint of its own, or its
    /// admin could use the approval that they have given to somebody else's equal call.
    pub(super) fn inquiry_of<'i>(
        &self,
        request: RequestId,
        inquiry: &'i Inquiry,
    ) -> Cow<'i, Inquiry> {
        let trials = lock(&self.trials);
        let Some((_, admin)) = trials.iter().find(|(trial, _)| *trial == request) else {
            return Cow::Borrowed(inquiry);
        };
        let mut own = inquiry.clone();
        let covered = [&inquiry.fingerprint.0[..], admin.shown.as_bytes()].concat();
        own.fingerprint = Fingerprint(sha256(&covered));
        own.terms.excluded_account = own.excludes_caller.then(|| admin.account.clone());
        Arc::make_mut(&mut own.question).person = Some(admin.shown.clone());
        Cow::Owned(own)
    }
}
