//! What version 6 of the rules keeps of an approval: which grant and server it is for, and who is behind each answer.

use super::{Answer, ApprovalId, TEXT_BYTES_MAX};
use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// `None`: an earlier release has opened it.
    pub terms: Option<Terms>,
    /// By the nonces of their answers.
    pub approvers: BTreeMap<u64, Approver>,
    /// The random id in the last request that opened or joined it. A client may have given up the earlier ones in silence.
    pub last_ask: Option<ApprovalId>,
    /// An equal call that was executed shortly before this one was asked about.
    pub repeats: Option<Repeat>,
}

/// What an approval covers beside its fingerprint, and who may give it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The node that has asked. Its files decide whether the grant and the server still exist.
    pub node: NodeId,
    /// The hash of the caller's token, or zeros for a person. A grant's id may be given to somebody else.
    pub grant_key: [u8; 32],
    /// A keyed hash of the server's address or command, and of the people that the grant is for.
    pub target: u64,
    /// Set if the question has only a part of the arguments.
    pub whole_arguments: Option<WholeArguments>,
    /// The key of an account that may not approve: the caller's own.
    pub excluded_account: Option<String>,
    /// Different accounts count as different people, also under one name.
    pub counts_accounts: bool,
}

/// Names arguments that are too large for the replicated log. The nodes that were asked keep them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeArguments {
    pub sha256: [u8; 32],
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approver {
    /// The node that has taken the answer. Its files decide whether this person may still approve.
    pub node: NodeId,
    /// A hash of what proved the role on that node.
    pub proof: String,
    pub account: Option<Account>,
}

/// An account at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// A hash of issuer and subject.
    pub key: String,
    pub subject: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repeat {
    pub id: ApprovalId,
    pub used_ms: u64,
}

impl Details {
    pub fn account_of(&self, answer: &Answer) -> Option<&Account> {
        self.approvers.get(&answer.nonce)?.account.as_ref()
    }

    pub(super) fn concerns(&self, node: NodeId) -> bool {
        let mut approvers = self.approvers.values();
        self.terms.as_ref().is_some_and(|terms| terms.node == node)
            || approvers.any(|approver| approver.node == node)
    }
}

impl super::Approval {
    /// Whether this account has approved it as somebody else than `by`.
    pub fn has_under_another_name(&self, account: &Account, by: &str) -> bool {
        self.answers.iter().any(|(_, answer)| {
            answer.by != by
                && self
                    .details
                    .account_of(answer)
                    .is_some_and(|known| known.key == account.key)
        })
    }
}

impl Terms {
    pub(super) fn fits(&self) -> bool {
        self.excluded_account
            .as_ref()
            .is_none_or(|key| key.len() <= TEXT_BYTES_MAX)
    }
}

impl Approver {
    pub(super) fn fits(&self) -> bool {
        let account = self
            .account
            .iter()
            .map(|account| account.key.len() + account.subject.len());
        self.proof.len() + account.sum::<usize>() <= TEXT_BYTES_MAX
    }
}
