//! Admits new nodes: a one-time token, a pinned CA, and a certificate signed by the node that has the CA's key.
//!
//! ```text
//! joining node                                                                  any voter
//!  token = CA fingerprint + secret ──TLS, CA pinned, no certificate yet──►    has a voter's certificate
//!  own public key, name, address, role, proof of the token ──────────────►    has the CA's key?
//!                                                                              no: replies with the node that has it
//!                                                                              yes: the ledger uses the token up and
//!                                                                                   adds the node (Operate::Join)
//!  ◄───── certificate, voters, identity secret, proof of the token ───────    signs the certificate
//! ```
//!
//! Neither side sends the token (`join/proof.rs`). The private key never leaves the joining node. That node sends a bare
//! public key, so no X.509 from strangers is parsed. A node that sent another's key could not use the certificate.
//!
//! A join secret admits any number of nodes in one role. Voters read it from their configuration, and the ledger never
//! learns it: the admitting voter gives the ledger a one-time token for each node. A voter that joins with a secret
//! receives the CA's key, so that the loss of no single voter keeps others from joining.

mod client;
mod proof;
mod server;
#[cfg(test)]
mod tests;
mod token;

pub use client::{join, join_or_found};
pub use server::serve_joins;
pub use token::{InvalidToken, Token};

use crate::{
    codec,
    settings::JoinSecrets,
    tls::{Authority, Credentials},
};
use proto_ledger::{
    command::{MemberRefusal, NodeId, Role},
    limit::HashKey,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, future::Future, pin::Pin, sync::Arc};
use token::{HASH_BYTES, SECRET_BYTES};

/// The request of a joining node.
#[derive(Serialize)]
struct JoinMessage {
    /// An encoded [`NewNode`].
    new_node: Vec<u8>,
    /// Proves the token.
    proof: [u8; SECRET_BYTES],
}

impl JoinMessage {
    /// `new_node` must be decoded only after the proof is checked.
    fn parse(frame: &[u8]) -> Option<Self> {
        let (new_node, proof) = codec::take_bytes_and_array(frame)?;
        let new_node = new_node.to_vec();
        Some(Self { new_node, proof })
    }
}

#[derive(Serialize, Deserialize)]
struct NewNode {
    key: Vec<u8>,
    name: String,
    address: String,
    role: Role,
}

#[derive(Serialize, Deserialize)]
enum JoinReply {
    Joined {
        /// An encoded [`Admission`].
        admission: Vec<u8>,
        /// Proves that the sender knows the token's hash.
        proof: Vec<u8>,
    },
    /// Another node has the CA's key, if it is known which. Its name follows in a second frame, which earlier versions
    /// neither send nor read.
    Redirect(Option<KeyHolder>),
    Member(MemberRefusal),
    Unreachable,
    Busy,
    Malformed,
    /// The node belongs to no cluster yet. Only sent to a node that has proved the voters' join secret.
    Empty {
        /// The `host:port` of the sender, because a stale name may lead to another node than the one that was asked.
        address: String,
        /// The first of its peers. It agrees to no other founder, or two could each begin a cluster.
        founder: String,
        /// Proves that the sender knows the secret.
        proof: Vec<u8>,
    },
}

/// What the proof of [`JoinReply::Empty`] covers.
fn empty_statement(address: &str, founder: &str) -> Vec<u8> {
    format!("empty\0{address}\0{founder}").into_bytes()
}

/// The node that has the CA's key, as another voter knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHolder {
    /// `host:port`.
    pub address: String,
    /// Its name for people; empty if it is not known.
    #[serde(skip)]
    pub name: String,
}

#[derive(Serialize, Deserialize)]
struct Admission {
    cert: Vec<u8>,
    secret: [u8; 16],
    voters: Vec<(NodeId, String)>,
    authority: NodeId,
}

/// A node that wants to join, as it is proposed to the ledger (`Operate::Join`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// Hash of its token.
    pub token: [u8; HASH_BYTES],
    /// It has proved a join secret, and the ledger does not know `token` yet.
    pub has_secret: bool,
    /// The id that it will have; the same if the node repeats the request.
    pub node: NodeId,
    /// Its name for people.
    pub name: String,
    /// `host:port`; empty for a lease client.
    pub address: String,
    pub role: Role,
}

/// What an admitted node is sent in addition to its certificate.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// The secret that hashes identities.
    pub secret: HashKey,
    /// The voters and their addresses.
    pub voters: BTreeMap<NodeId, String>,
}

/// Why a node was not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    #[error(transparent)]
    Member(#[from] MemberRefusal),
    #[error("the cluster cannot be reached or is busy: try again")]
    Unreachable,
}

/// Finds the node that has the CA's key.
pub type FindKeyHolder =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Option<KeyHolder>> + Send>> + Send + Sync>;

/// Reads the hashes of all valid tokens.
pub type ReadTokens = Arc<
    dyn Fn() -> Pin<Box<dyn Future<Output = Result<Vec<[u8; HASH_BYTES]>, JoinRefusal>> + Send>>
        + Send
        + Sync,
>;

/// Admits a node to the cluster. A member with the same name, address and role is admitted again, because it may have
/// lost the first response.
pub type Admit = Arc<
    dyn Fn(Candidate) -> Pin<Box<dyn Future<Output = Result<Admitted, JoinRefusal>> + Send>>
        + Send
        + Sync,
>;

/// How a voter handles requests to join.
#[derive(Clone)]
pub enum JoinHandler {
    /// It has the CA's key and signs certificates.
    Authority {
        authority: Arc<Authority>,
        tokens: ReadTokens,
        secrets: JoinSecrets,
        admit: Admit,
        /// The wall clock, milliseconds since 1970.
        unix_ms: Arc<dyn Fn() -> u64 + Send + Sync>,
    },
    /// It redirects to the node that has the key.
    Redirect(FindKeyHolder),
    /// It belongs to no cluster yet, and says so to voters that have the same join secret.
    Empty {
        token: Token,
        address: String,
        founder: String,
    },
}

impl fmt::Debug for JoinHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JoinHandler::Authority { .. } => "Here",
            JoinHandler::Redirect(_) => "Elsewhere",
            JoinHandler::Empty { .. } => "Empty",
        })
    }
}

/// What a joining node requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// Its name for people.
    pub name: String,
    /// The `host:port` where others will reach it; empty for a lease client.
    pub address: String,
    pub role: Role,
}

#[derive(Debug)]
pub struct Joined {
    /// Its certificate, and the key that it generated.
    pub credentials: Credentials,
    /// The secret that hashes identities.
    pub secret: HashKey,
    /// The voters and their addresses.
    pub voters: BTreeMap<NodeId, String>,
    /// The node that has the CA's key.
    pub authority: NodeId,
    /// That key, for a voter that joined with a secret.
    pub ca_key: Option<CaKey>,
}

/// The CA's key in PEM. `Debug` does not reveal it.
#[derive(Serialize, Deserialize)]
pub struct CaKey(pub(crate) String);

impl fmt::Debug for CaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CaKey(…)")
    }
}

/// Why a node could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("no address of a voter was given")]
    NoAddress,
    /// Nobody responds there, or a node of another cluster than the token's.
    #[error("{address}: {problem}")]
    Unreachable { address: String, problem: String },
    #[error(transparent)]
    Refused(#[from] JoinRefusal),
    /// The node that has the CA's key cannot be reached. Its name if known, and its address.
    #[error(
        "{0} has the key of the cluster's CA and does not answer: no node can join until it runs"
    )]
    KeyHolderAway(String),
    /// The node does not have the CA's key and does not know which node has it.
    #[error(
        "{0} does not have the key of the cluster's CA and does not know which node has it: join through the node on which `tollgate cluster init` ran"
    )]
    NoAuthority(String),
    #[error(
        "the cluster rejected the request as invalid: is the name 1 to 64 bytes and the address `host:port`?"
    )]
    Malformed,
    #[error("the cluster's reply is invalid: {0}")]
    InvalidReply(String),
    /// Every node that replied belongs to no cluster.
    #[error(
        "there is no cluster yet: the first of the peers begins one when all voters run and wait"
    )]
    NoCluster,
    /// Something failed on this node.
    #[error("{0}")]
    Local(String),
}
