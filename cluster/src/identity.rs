//! A node's data directory, the identity in it, and the nonce of each start.
//!
//! ```text
//! data_dir/       0700 if created here; used by one process at a time (flock on `lock`)
//!  identity      0600: cluster, node, name, role, address, voters, identity secret, certificates, key
//!  nonce         the time of the last start, so that a session of an earlier start never becomes valid again
//!  ca.key        0600, on the first voter and on voters that joined with a secret
//!  log/          raft-engine (voters)
//!  snapshots/    the machine's state (voters)
//! ```
//!
//! `identity` and `nonce` consist of a line with the SHA-256 of the rest, and JSON. They are always replaced as a
//! whole.

use crate::{
    disk,
    error::{Newer, OpenError},
    tls::sha256,
};
use aws_lc_rs::rand;
use cluster_platform::{
    atomic_file,
    sys::{self, OpenOptionsExt},
};
use proto_ledger::{
    command::{NodeId, Role},
    limit::HashKey,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
};

/// The first line of a file begins with this and the version of its format.
const MAGIC: &str = "tollgate-";
pub const VERSION: u32 = 1;
const BYTES_MAX: u64 = 1 << 20;
/// Largest number of a start: the client needs 24 bits for itself.
const NONCE_MAX: u64 = (1 << 40) - 1;
/// Starts are numbered by the milliseconds since 2025, which suffices until 2059.
const NONCE_EPOCH_MS: u64 = 1_735_689_600_000;
pub const NAME_BYTES_MAX: usize = 64;
const REMEDY: &str = "restore the file from a backup, or remove this node from the cluster, \
    empty the directory and join again (a node that is alone: `tollgate cluster restore`)";

/// Who a node is.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The id of its cluster, checked in every handshake.
    #[serde(with = "hex")]
    pub cluster: u128,
    /// Never 0.
    #[serde(with = "hex")]
    pub node: NodeId,
    pub name: String,
    /// The role in which it joined.
    pub role: Role,
    /// The `host:port` where voters reach it; empty if there is none.
    pub address: String,
    /// The last known voters, including this node if it votes.
    pub voters: BTreeMap<String, String>,
    /// The secret that hashes identities of limits, unless the configuration overrides it.
    #[serde(with = "hex")]
    pub secret: [u8; 16],
    pub log: LogState,
    /// The node that has the key of the cluster's CA, if known.
    pub authority: Option<NodeId>,
    /// Its certificates; `None` for a single node that never had peers.
    pub tls: Option<Certificates>,
}

/// Whether a voter's log was initialized. If it was and is empty now, it is damaged: the node could vote twice in one
/// term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogState {
    /// The first start founds a cluster and writes its first state.
    Founds,
    /// The first start initializes an empty log. Always the case for lease clients.
    Joins,
    Begun,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificates {
    pub ca: String,
    pub certificate: String,
    /// The private key, PKCS #8.
    pub key: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("cluster", &format_args!("{:032x}", self.cluster))
            .field("node", &format_args!("{:016x}", self.node.0))
            .field("name", &self.name)
            .field("role", &self.role)
            .field("address", &self.address)
            .field("voters", &self.voters)
            .field("tls", &self.tls.is_some())
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// The first voter of a new cluster.
    pub fn new_cluster(name: &str, address: &str) -> Self {
        let node = new_node();
        let mut identity = Self {
            cluster: u128::from_le_bytes(random()),
            node,
            name: name.to_owned(),
            role: Role::Voter,
            address: address.to_owned(),
            voters: BTreeMap::new(),
            secret: random(),
            log: LogState::Founds,
            authority: None,
            tls: None,
        };
        identity.set_voters([(node, address.to_owned())]);
        identity
    }

    pub fn secret(&self) -> HashKey {
        HashKey(self.secret)
    }

    /// The last known voters.
    pub fn voters(&self) -> BTreeMap<NodeId, String> {
        let known = self.voters.iter();
        known
            .filter_map(|(node, address)| {
                let node = u64::from_str_radix(node, 16).ok()?;
                Some((NodeId(node), address.clone()))
            })
            .collect()
    }

    pub fn set_voters(&mut self, voters: impl IntoIterator<Item = (NodeId, String)>) {
        let named = voters
            .into_iter()
            .map(|(node, address)| (format!("{:016x}", node.0), address));
        self.voters = named.collect();
    }
}

/// A random id, which was never used and is not 0.
pub fn new_node() -> NodeId {
    NodeId(u64::from_le_bytes(random()).max(1))
}

/// Random bytes from the operating system.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).expect("invariant: the operating system returns random bytes");
    bytes
}

/// Reads a directory's identity without locking the directory, to get its secret before the node is opened.
pub fn peek(dir: &Path) -> Result<Option<Identity>, OpenError> {
    undo_volume_group(dir);
    read(&dir.join("identity"))
}

/// A node's data directory, locked by this process.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: File,
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing would not unlock it while a process that is just being started shares the descriptor.
        let _ = self.lock.unlock();
    }
}

impl DataDir {
    /// Opens and locks a directory. Creates it with mode 0700 if it is missing.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        disk::make_dir(path).map_err(disk::at(path))?;
        undo_volume_group(path);
        let meta = fs::metadata(path).map_err(disk::at(path))?;
        if sys::mode_of(&meta) & 0o022 != 0 {
            return Err(OpenError::Public {
                path: path.to_owned(),
                mode: 0o700,
            });
        }
        let lock_path = path.join("lock");
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&lock_path)
            .map_err(disk::at(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                lock,
            }),
            Err(TryLockError::WouldBlock) => Err(OpenError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(disk::at(&lock_path)(error)),
        }
    }

    /// The path of a file or directory in it.
    pub fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub fn log_dir(&self) -> PathBuf {
        self.path("log")
    }

    pub fn snapshot_dir(&self) -> PathBuf {
        self.path("snapshots")
    }

    pub fn root(&self) -> &Path {
        &self.path
    }

    /// The node's identity; `None` in a new directory. A log without an identity is reported as damage.
    pub fn identity(&self) -> Result<Option<Identity>, OpenError> {
        let path = self.path("identity");
        let Some(identity) = read::<Identity>(&path)? else {
            if self.log_dir().exists() {
                return Err(damaged(&path, "there is a log, but no identity"));
            }
            return Ok(None);
        };
        if identity.node == NodeId(0) {
            return Err(damaged(&path, "the node id is 0"));
        }
        Ok(Some(identity))
    }

    pub fn save(&self, identity: &Identity) -> Result<(), OpenError> {
        let nonce = self.path("nonce");
        if !nonce.exists() {
            write(&nonce, &0_u64)?;
        }
        write(&self.path("identity"), identity)
    }

    /// The number of this start, greater than that of every earlier one. It is on disk before this returns. The identity
    /// must have been saved.
    ///
    /// It is the time, because a directory that was restored from an older copy does not know the latest starts. Two starts
    /// with one number would share a session, and spend its quota twice. If the clock is behind, it is the last number
    /// plus one.
    pub fn next_nonce(&self, unix_ms: u64) -> Result<u64, OpenError> {
        let path = self.path("nonce");
        let last: u64 = read(&path)?.ok_or_else(|| damaged(&path, "it is missing"))?;
        let next = last
            .checked_add(1)
            .filter(|next| *next <= NONCE_MAX)
            .ok_or_else(|| damaged(&path, "it cannot be increased"))?;
        let time = unix_ms.saturating_sub(NONCE_EPOCH_MS);
        // A clock that shows a later time than the last possible one is wrong.
        let next = if time <= NONCE_MAX {
            next.max(time)
        } else {
            next
        };
        write(&path, &next)?;
        Ok(next)
    }
}

fn write(path: &Path, value: &impl Serialize) -> Result<(), OpenError> {
    let json = serde_json::to_vec_pretty(value)
        .map_err(io::Error::from)
        .map_err(disk::at(path))?;
    let head = format!("{MAGIC}{VERSION} {}\n", sha256_hex(&json));
    atomic_file::write(path, &[head.as_bytes(), &json, b"\n"].concat()).map_err(disk::at(path))
}

/// Kubernetes may give a pod's group access to all files of a volume at each mount, and marks the
/// directories with the set-group-id bit. This takes that access back. If it fails, or if others
/// have access too, the checks of the modes report that.
fn undo_volume_group(dir: &Path) {
    const MARK: u32 = 0o2070;
    if !fs::metadata(dir).is_ok_and(|meta| sys::mode_of(&meta) & MARK == MARK) {
        return;
    }
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    // The directory comes last, so that an interrupted start finds the mark again.
    for path in files.map(|entry| entry.path()).chain([dir.to_owned()]) {
        if let Some(meta) = fs::symlink_metadata(&path)
            .ok()
            .filter(|meta| !meta.is_symlink())
        {
            let _ = sys::set_mode(&path, sys::mode_of(&meta) & 0o707);
        }
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, OpenError> {
    let meta = match fs::metadata(path) {
        Ok(meta) => meta,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(disk::at(path)(error)),
    };
    if sys::mode_of(&meta) & 0o077 != 0 {
        return Err(OpenError::Public {
            path: path.to_owned(),
            mode: 0o600,
        });
    }
    if meta.len() > BYTES_MAX {
        return Err(damaged(path, "it is too long"));
    }
    let text = fs::read_to_string(path).map_err(disk::at(path))?;
    let (head, json) = text
        .split_once('\n')
        .ok_or_else(|| damaged(path, "it has no first line"))?;
    let newer = |newer| OpenError::Newer {
        path: path.to_owned(),
        newer,
    };
    let (name, hash) = head.split_once(' ').unwrap_or((head, ""));
    match name.strip_prefix(MAGIC).map(str::parse::<u32>) {
        Some(Ok(VERSION)) => {}
        Some(Ok(version)) if version > VERSION => {
            return Err(newer(Newer::version("format", version)));
        }
        _ => return Err(damaged(path, "it is not a file of Tollgate")),
    }
    let json = json.trim_end();
    if hash.trim() != sha256_hex(json.as_bytes()) {
        return Err(damaged(path, "its hash does not match"));
    }
    // The hash matches, so JSON with unknown fields or values is as another release wrote it.
    let value = serde_json::from_str(json).map_err(|error| match error.is_data() {
        true => newer(Newer(error.to_string())),
        false => damaged(path, &error.to_string()),
    })?;
    Ok(Some(value))
}

fn damaged(path: &Path, why: &str) -> OpenError {
    OpenError::Damaged {
        path: path.to_owned(),
        why: why.to_owned(),
        remedy: REMEDY,
    }
}

fn sha256_hex(bytes: &[u8]) -> String {
    ::hex::encode(sha256(bytes))
}

/// Serializes numbers and bytes as hexadecimal text.
mod hex {
    use super::NodeId;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    pub(super) trait Hex: Sized {
        fn text(&self) -> String;
        fn parse(text: &str) -> Option<Self>;
    }
    impl Hex for u128 {
        fn text(&self) -> String {
            format!("{self:032x}")
        }
        fn parse(text: &str) -> Option<Self> {
            u128::from_str_radix(text, 16).ok()
        }
    }
    impl Hex for NodeId {
        fn text(&self) -> String {
            format!("{:016x}", self.0)
        }
        fn parse(text: &str) -> Option<Self> {
            u64::from_str_radix(text, 16).ok().map(NodeId)
        }
    }
    impl Hex for [u8; 16] {
        fn text(&self) -> String {
            u128::from_be_bytes(*self).text()
        }
        fn parse(text: &str) -> Option<Self> {
            u128::parse(text).map(u128::to_be_bytes)
        }
    }

    pub(super) fn serialize<S: Serializer>(value: &impl Hex, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&value.text())
    }
    pub(super) fn deserialize<'de, T: Hex, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        let text = String::deserialize(from)?;
        T::parse(&text).ok_or_else(|| D::Error::custom("expected a hexadecimal number"))
    }
}

#[cfg(test)]
mod tests;
