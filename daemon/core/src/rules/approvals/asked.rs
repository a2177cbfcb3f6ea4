//! The calls behind the pending approvals that this node has asked for. They stay in its memory,
//! because an approval has neither hidden arguments nor the claims of a token.

use daemon_base::{lock, view::Identity};
use proto_ledger::approval::ApprovalId;
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
};

/// Most memory for all requests, bytes. A further call is kept without its request.
const REQUESTS_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Debug)]
pub struct AskedCall {
    /// The JSON-RPC message as the rules have read it.
    pub request: Option<Arc<[u8]>>,
    /// A person's tokens may have different claims, and so different restrictions.
    pub person: Option<Arc<Identity>>,
    /// That of the view which has held the call.
    pub revision: u64,
}

#[derive(Debug, Default)]
pub(super) struct AskedCalls(Mutex<HashMap<ApprovalId, AskedCall>>);

impl AskedCalls {
    pub(super) fn keep(&self, id: ApprovalId, mut call: AskedCall) {
        let mut all = lock(&self.0);
        all.remove(&id);
        let requests = all.values().filter_map(|kept| kept.request.as_ref());
        let bytes: usize = requests.map(|request| request.len()).sum();
        call.request
            .take_if(|request| bytes + request.len() > REQUESTS_BYTES_MAX);
        all.insert(id, call);
    }

    pub(super) fn get(&self, id: ApprovalId) -> Option<AskedCall> {
        lock(&self.0).get(&id).cloned()
    }

    pub(super) fn ids(&self) -> HashSet<ApprovalId> {
        lock(&self.0).keys().copied().collect()
    }

    pub(super) fn forget(&self, ended: &HashSet<ApprovalId>) {
        lock(&self.0).retain(|id, _| !ended.contains(id));
    }
}
