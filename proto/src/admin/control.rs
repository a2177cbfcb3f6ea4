//! Calls about grants, policies and servers: those of the node's files are shown, those of the cluster changed too.

use proto_ledger::control::Kind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Shows all of a kind.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct List {
    pub kind: Kind,
}

/// Shows a part of a kind's resources.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Search {
    pub kind: Kind,
    /// Only those whose name or label contains this, in any case.
    pub text: Option<String>,
    #[serde(default)]
    pub skip: usize,
    /// At most 1,000 are shown.
    pub limit: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SearchPage {
    /// By name.
    pub resources: Vec<Resource>,
    /// How many match in all.
    pub total: usize,
}

/// Shows one.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Show {
    pub kind: Kind,
    pub name: String,
}

/// Puts a document into the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Put {
    pub kind: Kind,
    pub name: String,
    /// Changes the resource only if it has this version; 0: only if there is none.
    pub if_version: Option<u64>,
    /// Lets a policy in shadow mode replace an enforced one that grants use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_shadow: bool,
}

/// Deletes a document from the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    pub kind: Kind,
    pub name: String,
    /// Only if this is its version.
    pub if_version: Option<u64>,
}

/// Longest [`Folder`] as JSON, bytes.
pub const FOLDER_BYTES_MAX: usize = 16 << 20;

/// Makes the cluster's resources equal to a [`Folder`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Apply {
    /// Checks everything and changes nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// Deletes what the folder does not have, except revoked grants.
    #[serde(default)]
    pub prune: bool,
    /// Stores each document as it is, also the hashes of a grant's tokens. Nothing is changed if a
    /// resource with one of the names exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
    /// Lets a policy in shadow mode replace an enforced one that grants use.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_shadow: bool,
}

/// The body of [`Apply`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Folder {
    pub documents: Vec<Document>,
}

/// One file of a [`Folder`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    pub kind: Kind,
    pub name: String,
    /// The file's name in messages.
    pub file: String,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Applied {
    /// In the order in which they were made, or would be.
    pub changes: Vec<AppliedChange>,
    /// Documents of the folder that need no change.
    pub unchanged: usize,
    /// The control plane's version afterwards.
    pub version: u64,
    /// Whether that version is active on this node.
    pub active: bool,
    /// Warnings and notes, and what stays different from the folder.
    pub remarks: Vec<String>,
    /// The remarks of a dry run about changes that may allow more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allowing_more: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppliedChange {
    pub kind: Kind,
    pub name: String,
    /// `create`, `update`, `revoke` or `delete`.
    pub action: String,
    /// It is a grant with `who`, which has no token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_people: bool,
    /// It is such a grant, and revokes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revokes_people: bool,
}

/// The word for a kind.
pub fn kind_word(kind: Kind) -> &'static str {
    match kind {
        Kind::Grant => "grant",
        Kind::Policy => "policy",
        Kind::Server => "server",
        Kind::Access => "access set",
        Kind::Stop => "stop",
    }
}

/// That word with its article.
pub fn a_kind(kind: Kind) -> String {
    let article = if kind == Kind::Access { "an" } else { "a" };
    format!("{article} {}", kind_word(kind))
}

/// The command for a kind, which also stands for it in places such as `cluster:access/staff`.
pub fn kind_command(kind: Kind) -> &'static str {
    if kind == Kind::Access {
        "access"
    } else {
        kind_word(kind)
    }
}

/// One grant, policy or server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resource {
    pub kind: Kind,
    pub name: String,
    /// `file` or `cluster`.
    pub origin: String,
    /// The version at which a resource of the cluster was last changed.
    pub version: Option<u64>,
    /// The time of that change, RFC 3339.
    pub changed: Option<String>,
    pub by: Option<String>,
    /// `active`, `not used` (a policy), `not active`; of a grant also `expired` or `revoked`.
    pub state: String,
    /// In few words, what it does.
    pub summary: String,
    /// A grant's name for people.
    #[serde(default)]
    pub label: Option<String>,
    /// The moment from which a grant is refused, RFC 3339.
    #[serde(default)]
    pub expires: Option<String>,
    /// Why it is not active on this node.
    pub why: Vec<String>,
    /// The terms of a grant that this node has activated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<GrantSummary>,
}

/// What a list says about a grant, in parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GrantSummary {
    /// The people whom it matches, such as `groups=support`; none: it has a token.
    pub who: Option<String>,
    /// Whether it is a restriction.
    pub restricts: bool,
    /// The grant to which it is an exception.
    pub extends: Option<String>,
    /// Its budget in words, such as `500 per month, and 50 for each person`.
    pub budget: Option<String>,
    /// Its servers, each with its policy, such as `crm: read-only, mail: ask`.
    pub servers: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resources {
    /// By name; the files' before the cluster's.
    pub resources: Vec<Resource>,
    /// The version of the control plane that this node knows.
    pub version: u64,
    /// Its age, milliseconds; none: it was never confirmed by the cluster.
    pub age_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Shown {
    /// Two where both the files and the cluster have the name.
    pub resources: Vec<Resource>,
    /// The cluster's document as it was put, or else a policy's text in the files; hashes of tokens and queries of URLs are shortened.
    pub document: Option<String>,
    /// Of a server: the grants that have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<super::access::ServerGrants>,
}

/// Gives a grant of the cluster another token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rotate {
    pub name: String,
    /// `sha256:` and the digits of the new token's hash.
    pub token_sha256: String,
    /// How long its present tokens stay valid, milliseconds.
    pub overlap_ms: u64,
}

/// Changes a grant of the cluster, which keeps its tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Amend {
    pub name: String,
    /// Servers that it may use, too, with their policies; a server that it has gets this policy.
    #[serde(default)]
    pub servers: BTreeMap<String, Option<String>>,
    /// Servers that it may no longer use.
    #[serde(default)]
    pub without: Vec<String>,
    /// Its access sets from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<Vec<String>>,
    pub label: Option<String>,
    /// RFC 3339, or `never`.
    pub expires: Option<String>,
    /// Its rank among the stored grants with `who`; 0 takes it away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// How long its calls wait for an approval in all, such as `45s`; `none` takes that away.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_max: Option<String>,
    #[serde(default, skip_serializing_if = "BudgetChange::is_empty")]
    pub budget: BudgetChange,
}

/// New values for the keys of a grant's `budget`. `none` takes one away, and a budget that is left
/// without an amount is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BudgetChange {
    pub max: Option<String>,
    pub per_person: Option<String>,
    pub window: Option<String>,
}

impl BudgetChange {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Refuses a grant of the cluster from now on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Revoke {
    pub name: String,
    /// Does not wait for the other nodes. The confirmation of a later change covers this one too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_confirmation: bool,
}

/// Succeeds once this version of the control plane is active on the node; waits for two seconds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AwaitControl {
    pub version: u64,
    /// The id of the grant that has changed.
    pub grant: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Activated {
    /// If the grant revokes people: what that means for the node's `admin.people`.
    pub remarks: Vec<String>,
    /// If the grant was imported: a warning for each entry that the node's files still have of it,
    /// and do not revoke.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Written {
    /// The control plane's version after the change.
    pub version: u64,
    /// Whether it is active on this node.
    pub active: bool,
    /// The same as `active`.
    pub in_force: bool,
    /// Warnings and notes about the document.
    pub remarks: Vec<String>,
    /// Of a policy that was put: what has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared: Option<Box<super::policies::Compared>>,
    /// Of a revocation or a rotation: the nodes that have confirmed it, and those that have not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<super::stop::Confirmed>,
}

/// The cluster's part of the active view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterView {
    /// Its version; 0: nothing of it.
    pub version: u64,
    /// Its age, milliseconds; none: it was never confirmed.
    pub age_ms: Option<u64>,
    /// Beyond this age grants of the cluster are refused.
    pub age_ms_max: u64,
    pub servers: usize,
    /// Those that are used.
    pub policies: usize,
    pub grants: usize,
    /// Resources that cannot be activated on this node, the first few.
    pub unresolved: Vec<Unresolved>,
    pub unresolved_total: usize,
}

/// A resource that cannot be activated on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unresolved {
    pub kind: Kind,
    pub name: String,
    pub why: Vec<String>,
}
