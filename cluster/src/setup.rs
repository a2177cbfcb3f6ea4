//! Prepares a data directory before its node starts.
//!
//! ```text
//! init      empty, or a single node          ──► certificates of a new CA, whose key stays here
//! join      empty + token                    ──► an identity in the token's cluster
//! enter     empty + join secret              ──► as `join`, or as `init` if every voter is empty
//! forget    a node that was removed          ──► empty again
//! restore   empty + a snapshot's file        ──► `first.state`: a new cluster from the file
//! recover   a voter that lost its majority   ──► `first.state`: a new cluster from the voter's log
//! ```
//!
//! The node's first start applies `first.state`. Both ways give the cluster a new id, so that nodes of the old cluster
//! are refused. They also count live windows as used up, because later leases are unknown.

use crate::{
    codec, disk,
    error::OpenError,
    handle::{Handle, KnownMember},
    identity::{Certificates, DataDir, Identity, LogState},
    join::{
        self, Admit, Admitted, Candidate, FindKeyHolder, JoinError, JoinHandler, JoinRefusal,
        JoinRequest, Joined, KeyHolder, ReadTokens, Token,
    },
    log::{self, Log},
    machine::{Machine, MachineError},
    settings::JoinSecrets,
    snapshot_file::{self, LoadError},
    tls::{self, Authority, cert_pem},
    transport::{Transport, TransportBounds, TransportSettings},
    upkeep,
    wire::Operate,
};
use cluster_platform::atomic_file;
use proto_ledger::{
    command::{NodeId, Role},
    limit::ledger::Bounds,
    time::Now,
    vault::SECRETS_KEY,
};
use raft::eraftpb::EntryType;
use std::{
    fs,
    net::{SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    sync::Arc,
};

const CA_KEY: &str = "ca.key";
/// No more of that file is read: a key has a few hundred bytes.
const KEY_BYTES_MAX: u64 = 64 << 10;
/// The state that the first start begins with.
pub(crate) const FIRST_STATE: &str = "first.state";

/// Why a directory was not prepared.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Open(#[from] OpenError),
    /// It already has a node.
    #[error("{path} already has a node: {node}", path = path.display())]
    Taken { path: PathBuf, node: String },
    #[error("{path} has no voter's data", path = .0.display())]
    Nothing(PathBuf),
    #[error(
        "{path} is another key than the one in this backup: move it away, and restore again",
        path = .0.display()
    )]
    OtherSecretsKey(PathBuf),
    #[error("certificates: {0}")]
    Tls(#[from] tls::TlsError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("{path}: {error}", path = path.display())]
    State { path: PathBuf, error: LoadError },
    #[error("the log cannot be replayed: {0}")]
    Replay(String),
}

/// Makes a node the first one of a cluster that others can join. An empty directory becomes a new cluster; a single
/// node keeps its id, counters and secret.
pub fn init(data_dir: &Path, name: &str, address: &str, now: Now) -> Result<Identity, SetupError> {
    init_in(&DataDir::open(data_dir)?, name, address, now)
}

fn init_in(data: &DataDir, name: &str, address: &str, now: Now) -> Result<Identity, SetupError> {
    let mut identity = match data.identity()? {
        Some(identity) if identity.tls.is_some() => {
            return Err(SetupError::Taken {
                path: data.root().to_owned(),
                node: identity.name,
            });
        }
        Some(identity) => identity,
        None => Identity::new_cluster(name, address),
    };
    certify(data, &mut identity, now)?;
    if identity.log == LogState::Founds {
        identity.address = address.to_owned();
        identity.set_voters([(identity.node, address.to_owned())]);
    }
    data.save(&identity)?;
    Ok(identity)
}

/// Gives a node the certificates of a new CA, whose key stays in its directory.
fn certify(data: &DataDir, identity: &mut Identity, now: Now) -> Result<(), SetupError> {
    let authority = Authority::new(identity.cluster, now.unix_ms)?;
    let own = authority.issue(identity.node, identity.role, now.unix_ms)?;
    let key = data.path(CA_KEY);
    atomic_file::write(&key, authority.key_pem().as_bytes()).map_err(disk::at(&key))?;
    identity.tls = Some(Certificates {
        ca: cert_pem(authority.cert()),
        certificate: cert_pem(&own.cert),
        key: own.key_pem(),
    });
    identity.authority = Some(identity.node);
    Ok(())
}

/// Opens a directory that must have no node.
fn open_new(path: &Path) -> Result<DataDir, SetupError> {
    let data = DataDir::open(path)?;
    match data.identity()? {
        None => Ok(data),
        Some(identity) => Err(SetupError::Taken {
            path: path.to_owned(),
            node: identity.name,
        }),
    }
}

/// Joins a cluster through any of its voters and saves the identity of the new node. The directory must have none.
pub async fn join(
    data_dir: &Path,
    peers: &[String],
    token: &Token,
    wanted: &JoinRequest,
) -> Result<Identity, SetupError> {
    let data = open_new(data_dir)?;
    let joined = join::join(peers, token, wanted).await?;
    save_joined(&data, joined, wanted)
}

/// Joins a cluster with a join secret, like [`join()`]. With `bootstrap`, this node's socket, `peers` are all first voters:
/// this one tells them that it is empty while it waits, and if it is the first of them, it begins the cluster once all
/// others have told it the same.
pub async fn enter(
    data_dir: &Path,
    peers: &[String],
    secret: &str,
    wanted: &JoinRequest,
    bootstrap: Option<SocketAddr>,
    clock: impl Fn() -> Now,
) -> Result<Identity, SetupError> {
    let data = open_new(data_dir)?;
    let token = Token::from_secret(secret, wanted.role);
    // The cluster that has removed this node may still run, on other voters than `peers` names.
    let bootstrap = bootstrap.filter(|_| !data.path("identity.removed").exists());
    let empty = || JoinHandler::Empty {
        token: token.clone(),
        address: wanted.address.clone(),
        founder: peers.first().cloned().unwrap_or_default(),
    };
    let waiting = bootstrap.map(|listen| wait_empty(&data, listen, empty(), clock()));
    let waiting = waiting.transpose()?;
    let may_found = waiting.is_some() && peers.first() == Some(&wanted.address);
    let others = peers.iter().filter(|peer| **peer != wanted.address);
    let others: Vec<String> = others.cloned().collect();
    let joined = join::join_or_found(&others, &token, wanted, may_found).await;
    if let Some(waiting) = waiting {
        waiting.close().await;
    }
    match joined? {
        Some(joined) => save_joined(&data, joined, wanted),
        None => init_in(&data, &wanted.name, &wanted.address, clock()),
    }
}

/// Tells other voters that this node is empty. TLS needs a certificate, so it has one that nobody trusts.
fn wait_empty(
    data: &DataDir,
    listen: SocketAddr,
    empty: JoinHandler,
    now: Now,
) -> Result<Transport, SetupError> {
    let unusable = |error| OpenError::Unusable(format!("cannot listen on udp {listen}: {error}"));
    let snapshots = data.path("incoming");
    disk::make_dir(&snapshots).map_err(disk::at(&snapshots))?;
    let settings = TransportSettings {
        credentials: Authority::new(0, now.unix_ms)?.issue(NodeId(1), Role::Voter, now.unix_ms)?,
        socket: Some(UdpSocket::bind(listen).map_err(unusable)?),
        snapshots,
        bounds: TransportBounds::default(),
    };
    let (transport, _) = Transport::start(settings).map_err(unusable)?;
    join::serve_joins(&transport, empty);
    Ok(transport)
}

/// Empties the directory of a node that was removed from its cluster, so that it can join as a new one. What it had is
/// kept under names that end in `.removed`, until the next removal.
pub fn forget(data_dir: &Path) -> Result<(), SetupError> {
    let data = DataDir::open(data_dir)?;
    let Some(mut identity) = data.identity()? else {
        return Ok(());
    };
    // If this is interrupted, the node starts without its log, is refused again, and continues here.
    identity.log = LogState::Joins;
    data.save(&identity)?;
    for name in ["log", "snapshots", CA_KEY, "identity"] {
        let (path, kept) = (data.path(name), data.path(&format!("{name}.removed")));
        if !path.exists() {
            continue;
        }
        if kept.is_dir() {
            fs::remove_dir_all(&kept).map_err(disk::at(&kept))?;
        }
        let moved = fs::rename(&path, &kept).and_then(|()| atomic_file::sync_parent(&kept));
        moved.map_err(disk::at(&path))?;
    }
    Ok(())
}

fn save_joined(
    data: &DataDir,
    joined: Joined,
    wanted: &JoinRequest,
) -> Result<Identity, SetupError> {
    if let Some(key) = &joined.ca_key {
        let path = data.path(CA_KEY);
        atomic_file::write(&path, key.0.as_bytes()).map_err(disk::at(&path))?;
    }
    let credentials = &joined.credentials;
    let mut identity = Identity {
        cluster: credentials.identity.cluster,
        node: credentials.identity.node,
        role: credentials.identity.role,
        secret: joined.secret.0,
        log: LogState::Joins,
        authority: Some(joined.authority),
        tls: Some(Certificates {
            ca: cert_pem(&credentials.ca),
            certificate: cert_pem(&credentials.cert),
            key: credentials.key_pem(),
        }),
        ..Identity::new_cluster(&wanted.name, &wanted.address)
    };
    identity.set_voters(joined.voters);
    data.save(&identity)?;
    Ok(identity)
}

/// Makes an empty directory the first node of a new cluster with the state in a snapshot's file. Others can join it if
/// it has an address.
pub fn restore(
    data_dir: &Path,
    file: &Path,
    name: &str,
    address: Option<&str>,
    bounds: Bounds,
    now: Now,
) -> Result<Identity, SetupError> {
    restore_with(data_dir, file, name, address, bounds, None, now)
}

/// Does what [`restore`] does, and makes a change to the control plane before anybody is served.
pub fn restore_with(
    data_dir: &Path,
    file: &Path,
    name: &str,
    address: Option<&str>,
    bounds: Bounds,
    change: Option<&proto_ledger::control::Change>,
    now: Now,
) -> Result<Identity, SetupError> {
    let backup = Backup::open(file)?;
    restore_from(data_dir, &backup, name, address, bounds, change, now)
        .map(|(identity, _)| identity)
}

/// The bytes of a backup, which are read only once, so that they may come from a pipe.
pub struct Backup {
    /// What errors call it.
    origin: std::path::PathBuf,
    bytes: Vec<u8>,
}

impl Backup {
    const BYTES_MAX: u64 = 4 << 30;

    pub fn open(file: &Path) -> Result<Self, SetupError> {
        let opened = fs::File::open(file).map_err(|error| Self::unreadable(file, error))?;
        Self::read(file, opened)
    }

    pub fn read(origin: &Path, from: impl std::io::Read) -> Result<Self, SetupError> {
        let mut bytes = Vec::new();
        let length = std::io::copy(&mut from.take(Self::BYTES_MAX + 1), &mut bytes);
        if length.map_err(|error| Self::unreadable(origin, error))? > Self::BYTES_MAX {
            let error = std::io::Error::other("a backup has at most 4 GiB");
            return Err(Self::unreadable(origin, error));
        }
        Ok(Self {
            origin: origin.to_owned(),
            bytes,
        })
    }

    fn unreadable(origin: &Path, error: std::io::Error) -> SetupError {
        SetupError::State {
            path: origin.to_owned(),
            error: error.into(),
        }
    }
}

impl std::fmt::Debug for Backup {
    /// Leaves the bytes out, which have the cluster's secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.origin.fmt(f)
    }
}

/// Does what [`restore_with`] does, with a backup that has been read, and returns its totals of
/// usage too.
pub fn restore_from(
    data_dir: &Path,
    backup: &Backup,
    name: &str,
    address: Option<&str>,
    bounds: Bounds,
    change: Option<&proto_ledger::control::Change>,
    now: Now,
) -> Result<(Identity, Vec<Vec<u8>>), SetupError> {
    let file = backup.origin.as_path();
    let data = open_new(data_dir)?;
    let state = |error| SetupError::State {
        path: file.to_owned(),
        error,
    };
    // The file is read completely before anything is made from it.
    let bytes = &mut &backup.bytes[..];
    let (machine, about) = snapshot_file::load_from(bytes, bounds).map_err(state)?;
    let totals = snapshot_file::load_totals(bytes, &about).map_err(state)?;
    if let Some(key) = snapshot_file::load_secrets_key(bytes, &about).map_err(state)? {
        restore_secrets_key(&data, &key)?;
    }
    write_first_state(&data, machine, about.secret, change, now)?;
    let mut identity = Identity::new_cluster(name, address.unwrap_or_default());
    if let Some(secret) = about.secret {
        identity.secret = secret;
    }
    if address.is_some() {
        certify(&data, &mut identity, now)?;
    }
    data.save(&identity)?;
    Ok((identity, totals))
}

/// A key that the directory has already is never replaced, since it may be the only copy.
fn restore_secrets_key(data: &DataDir, key: &[u8]) -> Result<(), SetupError> {
    let path = data.path(SECRETS_KEY);
    match fs::read(&path) {
        Ok(found) if found.trim_ascii() == key.trim_ascii() => Ok(()),
        Ok(_) => Err(SetupError::OtherSecretsKey(path)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Ok(atomic_file::write(&path, key).map_err(disk::at(&path))?)
        }
        Err(error) => Err(disk::at(&path)(error).into()),
    }
}

/// Stores the state with which a new cluster begins. `change` is in it before anybody is served.
fn write_first_state(
    data: &DataDir,
    mut machine: Machine,
    secret: Option<[u8; 16]>,
    change: Option<&proto_ledger::control::Change>,
    now: Now,
) -> Result<(), SetupError> {
    let first = data.path(FIRST_STATE);
    if let Some(change) = change {
        let changed = machine.change_offline(change, now.unix_ms);
        changed.map_err(|refusal| disk::at(&first)(std::io::Error::other(refusal.to_string())))?;
    }
    let image = machine.image();
    let about = snapshot_file::SnapshotInfo::new(&image, secret);
    snapshot_file::write_to(&first, &image, &about).map_err(disk::at(&first))?;
    Ok(())
}

/// Makes a voter that lost its majority the first node of a new cluster, with everything in its
/// log and this change of the control plane. The old log is kept next to the new one.
pub fn recover(
    data_dir: &Path,
    bounds: Bounds,
    change: Option<&proto_ledger::control::Change>,
    now: Now,
) -> Result<Identity, SetupError> {
    let data = DataDir::open(data_dir)?;
    let former = data.identity()?.filter(|former| former.role == Role::Voter);
    let former = former.ok_or_else(|| SetupError::Nothing(data_dir.to_owned()))?;
    // An interrupted recovery continues here.
    if !data.path(FIRST_STATE).exists() {
        let machine = replay(&data, &former, bounds)?;
        write_first_state(&data, machine, Some(former.secret), change, now)?;
    }
    for dir in [data.log_dir(), data.snapshot_dir()] {
        if dir.exists() {
            let kept = dir.with_extension(format!("{:016x}", former.node.0));
            fs::rename(&dir, &kept).map_err(disk::at(&dir))?;
        }
    }
    let mut identity = Identity {
        secret: former.secret,
        ..Identity::new_cluster(&former.name, &former.address)
    };
    if former.tls.is_some() {
        certify(&data, &mut identity, now)?;
    }
    data.save(&identity)?;
    Ok(identity)
}

/// The machine with everything in a voter's log applied, whether it is known to be committed or not. That includes
/// everything that was committed.
fn replay(data: &DataDir, identity: &Identity, bounds: Bounds) -> Result<Machine, SetupError> {
    // A copy is read, so that a damaged log gives what precedes the damage, and stays as it is.
    let (copy, snapshots) = (data.path("log.copy"), data.snapshot_dir());
    log::copy_sound_part(&data.log_dir(), &copy)?;
    let opened = Log::open(&copy, &snapshots, identity.cluster, identity.node);
    let recovered = opened.and_then(|mut log| log.recover(bounds));
    fs::remove_dir_all(&copy).map_err(disk::at(&copy))?;
    let recovered = recovered?;
    let nothing = || SetupError::Nothing(data.root().to_owned());
    let mut machine = recovered.machine.ok_or_else(nothing)?;
    for entry in recovered.entries {
        if entry.index <= machine.index() {
            continue;
        }
        if entry.get_entry_type() != EntryType::EntryNormal || entry.data.is_empty() {
            machine.apply_empty(entry.index);
            continue;
        }
        let bad = |why: MachineError| SetupError::Replay(format!("entry {}: {why}", entry.index));
        let batch = codec::decode_batch(&entry.data).map_err(|error| bad(error.into()))?;
        machine.apply(entry.index, &batch).map_err(bad)?;
    }
    Ok(machine)
}

/// The state that [`restore`] or [`recover`] has left in a directory for the first start.
pub fn first_state(data_dir: &Path, bounds: Bounds) -> Result<Machine, SetupError> {
    let path = data_dir.join(FIRST_STATE);
    match snapshot_file::load_any(&path, bounds) {
        Ok((machine, _)) => Ok(machine),
        Err(error) => Err(SetupError::State { path, error }),
    }
}

/// The first state of a new cluster.
pub(crate) fn first_machine(
    data: &DataDir,
    identity: &Identity,
    bounds: Bounds,
    now: Now,
) -> Result<Machine, OpenError> {
    let (cluster, node) = (identity.cluster, identity.node);
    let (name, address) = (&identity.name, &identity.address);
    let first = data.path(FIRST_STATE);
    if !first.exists() {
        return Ok(Machine::new_cluster(cluster, bounds, node, name, address));
    }
    let (machine, _) = snapshot_file::load_any(&first, bounds)
        .map_err(|error| error.at(&first, "empty the directory and restore again"))?;
    Ok(machine.into_new_cluster(cluster, node, name, address, now))
}

/// Handles requests to join: the node that has the CA's key admits nodes, the others redirect to it.
pub(crate) fn serve_joins(
    transport: &Transport,
    data: &DataDir,
    identity: &mut Identity,
    handle: &Handle,
    secrets: JoinSecrets,
) -> Result<(), OpenError> {
    let Some(certificates) = &identity.tls else {
        return Ok(());
    };
    let path = data.path(CA_KEY);
    let read = fs::File::open(&path)
        .and_then(|file| std::io::read_to_string(std::io::Read::take(file, KEY_BYTES_MAX)));
    let key = match read {
        Ok(key) => key,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            identity.authority.take_if(|node| *node == identity.node);
            let handle = handle.downgrade();
            let find: FindKeyHolder = Arc::new(move || {
                let handle = handle.upgrade();
                Box::pin(async move { key_holder(&handle?.members().await) })
            });
            join::serve_joins(transport, JoinHandler::Redirect(find));
            return Ok(());
        }
        Err(error) => return Err(disk::at(&path)(error)),
    };
    // The key may have been moved here from the node where `init` ran.
    identity.authority = Some(identity.node);
    let authority = Authority::from_pem(identity.cluster, &certificates.ca, &key)
        .map_err(|error| OpenError::Unusable(format!("{}: {error}", path.display())))?;
    let clock = handle.clock();
    let unix_ms = Arc::new(move || clock().unix_ms);
    let handle = handle.downgrade();
    let secret = identity.secret();
    let reader = handle.clone();
    let tokens: ReadTokens = Arc::new(move || {
        let handle = reader.upgrade();
        Box::pin(async move {
            let handle = handle.ok_or(JoinRefusal::Unreachable)?;
            handle.tokens().await.map_err(|_| JoinRefusal::Unreachable)
        })
    });
    let admit: Admit = Arc::new(move |candidate| {
        let (handle, secret) = (handle.clone(), secret.clone());
        Box::pin(async move {
            let handle = handle.upgrade().ok_or(JoinRefusal::Unreachable)?;
            admit(&handle, candidate).await?;
            let voters = handle.voters();
            Ok(Admitted { secret, voters })
        })
    });
    let handler = JoinHandler::Authority {
        authority: Arc::new(authority),
        tokens,
        secrets,
        admit,
        unix_ms,
    };
    join::serve_joins(transport, handler);
    Ok(())
}

fn key_holder(members: &[KnownMember]) -> Option<KeyHolder> {
    let holder = members.iter().find(|member| member.has_ca_key)?;
    Some(KeyHolder {
        name: holder.name.clone(),
        address: holder.address.clone(),
    })
}

async fn admit(handle: &Handle, candidate: Candidate) -> Result<(), JoinRefusal> {
    if candidate.has_secret {
        let prepared = upkeep::prepare_join(handle, &candidate).await;
        prepared.map_err(|_| JoinRefusal::Unreachable)?;
    }
    let operate = Operate::Join {
        token: candidate.token,
        node: candidate.node,
        name: candidate.name,
        address: candidate.address,
        role: candidate.role,
    };
    match handle.operate(operate).await {
        Ok(_) => Ok(()),
        Err(crate::handle::Error::Member(refusal)) => Err(JoinRefusal::Member(refusal)),
        Err(_) => Err(JoinRefusal::Unreachable),
    }
}

/// Whether this node has the CA's key.
pub fn is_authority(identity: &Identity) -> bool {
    identity.authority == Some(identity.node) && identity.node != NodeId(0)
}
