//! Opens a node: its directory, log, connections and thread.

use crate::{
    client::{self, Client, NONCE_SPARE_BITS},
    driver::{Driver, FreshnessPoller, Inputs, StateDone, States, Voter, Writer, Written},
    error::OpenError,
    handle::{Handle, NodeInfo, QUEUED_REQUESTS_MAX, Shared},
    identity::{DataDir, Identity, LogState, random},
    log::Log,
    replica::{self, Recovered, Replica},
    settings::Settings,
    setup,
    tls::{Credentials, sha256_u64},
    transport::{self, Transport},
    upkeep,
};
use proto_ledger::{
    command::{RULES_VERSION, Role},
    limit::HashKey,
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use std::{
    net::UdpSocket,
    sync::{Arc, mpsc::sync_channel},
};
use tokio::sync::mpsc;

/// Most requests of this node that wait for the leader.
const OUTSTANDING_MAX: usize = 65_536;
/// Most requests of all nodes that wait for the log or a quorum.
const REQUESTS_MAX: usize = 65_536;
/// Commands that one node may send per second.
const NODE_COMMANDS_PER_S: u32 = 500_000;

/// Opens the node in a data directory, or founds a cluster of one node if the directory is empty and that is allowed.
/// Errors of the start are returned from here; finding a leader may take longer.
pub fn open(settings: Settings) -> Result<Handle, OpenError> {
    let data = DataDir::open(&settings.data_dir)?;
    let identity = match data.identity()? {
        Some(identity) => identity,
        None if settings.bootstrap => {
            let mut identity = Identity::new_cluster(&settings.name, "");
            if let Some(secret) = &settings.identity_secret {
                identity.secret = secret.0;
            }
            data.save(&identity)?;
            identity
        }
        None => return Err(OpenError::NoIdentity(settings.data_dir)),
    };
    let (started, starts) = sync_channel(1);
    // Some parts of a node cannot move between threads, so the new thread makes them.
    let run = move || {
        let made = make(settings, data, identity);
        let (outcome, running) = match made {
            Ok((handle, driver, inputs)) => (Ok(handle), Some(Box::pin(driver.run(inputs)))),
            Err(error) => (Err(error), None),
        };
        let _ = started.send(outcome);
        async {
            if let Some(running) = running {
                running.await;
            }
        }
    };
    cluster_platform::thread::spawn("cluster", run)
        .map_err(|error| OpenError::Unusable(format!("cannot start a thread: {error}")))?;
    starts
        .recv()
        .map_err(|_| OpenError::Unusable("the node's thread ended while it started".into()))?
}

fn make(
    settings: Settings,
    data: DataDir,
    mut identity: Identity,
) -> Result<(Handle, Driver, Inputs), OpenError> {
    let now = (settings.clock)();
    let socket = bind(&settings, &identity)?;
    let local_addr = socket.as_ref().and_then(|socket| socket.local_addr().ok());
    let address = settings
        .advertise
        .clone()
        .or_else(|| local_addr.map(|at| at.to_string()))
        .unwrap_or_default();
    let mut stored_index = 0;
    let (voter, written, states) = if identity.role == Role::Voter {
        let (log, recovered) = recover(&settings, &data, &mut identity)?;
        stored_index = (recovered.hard_state.commit).max(recovered.snapshot.get_metadata().index);
        let (voter, written, states) = voter(&settings, &data, &identity, log, recovered)?;
        (Some(voter), Some(written), Some(states))
    } else {
        (None, None, None)
    };
    let (transport, events) = match connect(&data, &identity, socket)? {
        Some((transport, events)) => (Some(transport), Some(events)),
        None => (None, None),
    };
    let secret = settings.identity_secret.clone();
    let secret = secret.unwrap_or_else(|| identity.secret());
    // Where no clock is right, an older copy of the directory can repeat the number of a start. The rest differs then.
    let rest = u64::from(u16::from_le_bytes(random()));
    let client = client::ClientSettings {
        nonce: data.next_nonce(now.unix_ms)? << NONCE_SPARE_BITS | rest,
        secret_check: check(&secret),
        rules_max: RULES_VERSION,
        outstanding_max: OUTSTANDING_MAX,
        seed: u64::from_le_bytes(random()),
    };
    let voters = identity.voters().into_keys().collect();
    let client = Client::new(client, voters, now);
    let known = NodeInfo {
        node: identity.node,
        cluster: identity.cluster,
        role: identity.role,
        name: identity.name.clone(),
        secret,
        local_addr,
        authority: authority(&identity)?,
        connections: transport
            .as_ref()
            .map(Transport::watcher)
            .unwrap_or_default(),
    };
    let shared = Arc::new(Shared::new(known, settings.clock.clone(), now));
    let (requests, queued_requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
    let handle = Handle::new(shared.clone(), requests);
    if let Some(transport) = &transport {
        let secrets = settings.join_secrets.clone();
        setup::serve_joins(transport, &data, &mut identity, &handle, secrets)?;
    }
    if let Some(after) = settings.remove_clients_after {
        tokio::spawn(upkeep::remove_silent_clients(handle.downgrade(), after));
    }
    let driver = Driver::new(
        shared,
        client,
        voter,
        transport,
        data,
        identity,
        address,
        FreshnessPoller::new(settings.fresh_every, stored_index, now),
    );
    let inputs = Inputs {
        requests: queued_requests,
        events,
        written,
        states,
    };
    Ok((handle, driver, inputs))
}

/// The certificate of the cluster's CA.
fn authority(identity: &Identity) -> Result<Option<CertificateDer<'static>>, OpenError> {
    let Some(tls) = &identity.tls else {
        return Ok(None);
    };
    let read = CertificateDer::from_pem_slice(tls.ca.as_bytes());
    read.map(Some).map_err(|error| {
        OpenError::Unusable(format!("the CA's certificate cannot be read: {error}"))
    })
}

fn bind(settings: &Settings, identity: &Identity) -> Result<Option<UdpSocket>, OpenError> {
    let Some(address) = settings.listen.filter(|_| identity.role == Role::Voter) else {
        return Ok(None);
    };
    if identity.tls.is_none() {
        return Err(OpenError::Unusable(format!(
            "this node is to listen on {address} for other nodes, but it has no certificates: \
             run `tollgate cluster init` to make it the first node of a cluster"
        )));
    }
    let socket = UdpSocket::bind(address)
        .map_err(|error| OpenError::Unusable(format!("cannot listen on udp {address}: {error}")))?;
    Ok(Some(socket))
}

/// Starts the transport, if the node can have peers.
fn connect(
    data: &DataDir,
    identity: &Identity,
    socket: Option<UdpSocket>,
) -> Result<Option<(Transport, transport::Incoming)>, OpenError> {
    let Some(tls) = &identity.tls else {
        return Ok(None);
    };
    if identity.role == Role::Voter && socket.is_none() {
        if identity.voters.len() > 1 {
            return Err(OpenError::Unusable(
                "this voter has peers: set an address to listen on (`cluster.listen`)".into(),
            ));
        }
        return Ok(None);
    }
    let credentials =
        Credentials::from_pem(&tls.ca, &tls.certificate, &tls.key).map_err(|error| {
            OpenError::Unusable(format!("the node's certificates cannot be used: {error}"))
        })?;
    let is_own = (credentials.identity.cluster, credentials.identity.node)
        == (identity.cluster, identity.node);
    if !is_own {
        let problem = "the certificate in the data directory belongs to another node";
        return Err(OpenError::Unusable(problem.into()));
    }
    let snapshots = data.path("incoming");
    let _ = std::fs::remove_dir_all(&snapshots);
    crate::disk::make_dir(&snapshots).map_err(crate::disk::at(&snapshots))?;
    let settings = transport::TransportSettings {
        credentials,
        socket,
        snapshots,
        bounds: transport::TransportBounds::default(),
    };
    let started = Transport::start(settings);
    started
        .map(Some)
        .map_err(|error| OpenError::Unusable(format!("cannot reach other nodes: {error}")))
}

type OpenedVoter = (Voter, mpsc::Receiver<Written>, mpsc::Receiver<StateDone>);

/// Makes a voter from its log.
fn voter(
    settings: &Settings,
    data: &DataDir,
    identity: &Identity,
    log: Log,
    recovered: Recovered,
) -> Result<OpenedVoter, OpenError> {
    let core = replica::ReplicaSettings {
        node: identity.node,
        cluster: identity.cluster,
        tick_ms: settings.timing.tick_ms,
        election_ticks: settings.timing.election_ticks,
        heartbeat_ticks: settings.timing.heartbeat_ticks,
        snapshot_after_bytes: settings.snapshot_after_bytes,
        node_commands_per_s: NODE_COMMANDS_PER_S,
        requests_max: REQUESTS_MAX,
        ledger: settings.ledger,
        rules_max: RULES_VERSION,
        seed: u64::from_le_bytes(random()),
        #[cfg(feature = "faults")]
        faults: Default::default(),
    };
    let now = (settings.clock)();
    let replica = Replica::new(core, recovered, now).map_err(|why| OpenError::Damaged {
        path: data.log_dir(),
        why,
        remedy: crate::log::REMEDY,
    })?;
    let thread =
        |error: std::io::Error| OpenError::Unusable(format!("cannot start a thread: {error}"));
    let (writer, written) = Writer::start(log, settings.synced.clone()).map_err(thread)?;
    let dir = data.snapshot_dir();
    let (states, done) = States::start(dir.clone(), settings.ledger).map_err(thread)?;
    let tick_ms = settings.timing.tick_ms;
    let voter = Voter::new(replica, writer, states, dir, tick_ms, now);
    Ok((voter, written, done))
}

/// Opens a voter's log, or initializes it at the first start.
fn recover(
    settings: &Settings,
    data: &DataDir,
    identity: &mut Identity,
) -> Result<(Log, Recovered), OpenError> {
    let (dir, snapshots) = (data.log_dir(), data.snapshot_dir());
    let mut log = Log::open(&dir, &snapshots, identity.cluster, identity.node)?;
    match (identity.log, log.is_initialized()) {
        // The log existed and is empty now. The node could vote twice in one term, so it must not start.
        (LogState::Begun, false) => {
            return Err(OpenError::Damaged {
                path: dir,
                why: "it is gone".into(),
                remedy: crate::log::REMEDY,
            });
        }
        (LogState::Founds, false) => {
            let machine =
                setup::first_machine(data, identity, settings.ledger, (settings.clock)())?;
            let (first, image) = replica::initial_state(machine);
            log.initialize(Some((&first, &image)))?;
        }
        (LogState::Joins, false) => log.initialize(None)?,
        (_, true) => {}
    }
    if identity.log != LogState::Begun {
        identity.log = LogState::Begun;
        data.save(identity)?;
        let first = data.path(setup::FIRST_STATE);
        if first.exists() {
            std::fs::remove_file(&first).map_err(crate::disk::at(&first))?;
        }
    }
    let recovered = log.recover(settings.ledger)?;
    Ok((log, recovered))
}

/// A hash by which nodes verify that they use the same identity secret.
fn check(secret: &HashKey) -> u64 {
    sha256_u64(&[b"tollgate identity secret".as_slice(), &secret.0].concat())
}
