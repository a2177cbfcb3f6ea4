//! What the dashboard remembers of a person who has signed in at the identity provider.

use daemon_base::{
    clock,
    view::{Identity, SignInTag, View},
};
use proto::identity::Claims;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long a session rests on what the provider has said.
const CLAIMS_MS: u64 = 3_600_000;

/// Begins the entry of an account that has signed in as a viewer, whatever the role of the entry.
/// An earlier release finds no such entry, and so does not give it that role either.
pub const AS_VIEWER: &str = "viewer ";

/// What is remembered of a sign-in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Account {
    /// A hash of the issuer, the name of the entry that matched, and its `who` with those before it. A change of one ends the session.
    #[serde(rename = "e")]
    pub entry: String,
    #[serde(rename = "s")]
    pub subject: String,
    /// A hash of the `View::revocations_text_for` its names at the sign-in.
    #[serde(rename = "r")]
    pub revocations: String,
    #[serde(rename = "n", default)]
    pub names: Option<Arc<Claims>>,
    #[serde(rename = "t", default)]
    pub tag: SignInTag,
    /// When the provider last vouched for it, milliseconds since 1970.
    #[serde(rename = "v", default)]
    pub vouched_ms: u64,
}

/// What stays the same when a session gets its claims anew.
#[derive(Serialize, Deserialize)]
pub struct RenewedAccount {
    subject: String,
    tag: SignInTag,
}

impl Account {
    /// `Some`: its person must go through the provider before the session can be used again.
    pub fn renewal(&self) -> Option<RenewedAccount> {
        let is_due = clock::now().unix_ms >= self.vouched_ms.saturating_add(CLAIMS_MS);
        is_due.then(|| RenewedAccount {
            subject: self.subject.clone(),
            tag: self.tag.clone(),
        })
    }

    /// Makes this sign-in go on with an earlier one. Returns `false` if that was somebody else's.
    pub fn go_on_with(&mut self, earlier: RenewedAccount) -> bool {
        let is_same = earlier.subject == self.subject;
        if is_same && earlier.tag.began_ms > 0 {
            self.tag = earlier.tag;
        }
        is_same
    }

    /// What the sign-in rests on, for [`Api::was_withdrawn`](crate::Api::was_withdrawn).
    pub fn proofs(&self) -> [&str; 2] {
        [self.entry.trim_start_matches(AS_VIEWER), &self.revocations]
    }

    /// What its person must be told if they have not got the role of the entry that they match.
    pub fn remark(&self) -> Option<&'static str> {
        self.entry.starts_with(AS_VIEWER).then_some(
            "You are signed in as a viewer. This account's entry in `admin.people` was removed, \
             which does not give it the higher role of a later entry. If it is meant to have that \
             role, an admin can rename that entry, or list the account before it.",
        )
    }
}

/// Who came back from the provider.
pub struct SignedIn {
    pub account: Account,
    pub identity: Arc<Identity>,
    /// What [`SignIns::begin`](crate::in_process::SignIns::begin) was given.
    pub carried: String,
    /// Removes the cookie of the departure.
    pub set_cookie: String,
}

/// Whether people of `admin.people` can sign in with their account.
pub fn are_offered(view: &View) -> bool {
    view.auth.for_browsers().is_some()
        && view.admin_people.iter().any(|person| person.who.is_some())
}
