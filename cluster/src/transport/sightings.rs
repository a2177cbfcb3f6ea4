//! Where voters have been seen, so that no node depends on fresh DNS.
//!
//! A voter connects from the socket on which it listens. So the source of its connection is an
//! address at which it can be reached, unless address translation lies in between. Each voter tells
//! all nodes that are connected to it from where the other voters are connected. These addresses
//! are only tried: a certificate decides who has answered, and the advertised address is still
//! used.

use super::Shared;
use crate::codec;
use proto_ledger::command::NodeId;
use quinn::Connection;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::sync::watch;

/// Far more than the addresses of all voters and learners take.
const REPORT_BYTES_MAX: usize = 4 << 10;

type Addresses = BTreeMap<NodeId, SocketAddr>;

#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// By the voter that sees them, which may be this node.
    by_witness: watch::Sender<BTreeMap<NodeId, Addresses>>,
}

impl Sightings {
    /// Replaces what a witness sees.
    pub(super) fn set(&self, witness: NodeId, addresses: Addresses) {
        self.by_witness.send_if_modified(|all| {
            let before = if addresses.is_empty() {
                all.remove(&witness)
            } else {
                all.insert(witness, addresses.clone())
            };
            before.unwrap_or_default() != addresses
        });
    }

    /// The different addresses at which a voter is seen.
    pub(super) fn of(&self, node: NodeId) -> Vec<SocketAddr> {
        addresses_of(&self.by_witness.borrow(), node)
    }

    /// Gives up some work once a voter is seen at another address than these.
    pub(super) async fn unless_elsewhere<T>(
        &self,
        node: NodeId,
        known: &[SocketAddr],
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let is_new = |address: &SocketAddr| !known.contains(address);
        let mut changes = self.by_witness.subscribe();
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = changes.wait_for(|all| addresses_of(all, node).iter().any(is_new)) => None,
        }
    }
}

/// A socket for both families has IPv4 addresses in the form of IPv6.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip if ip.is_ipv4() => SocketAddr::new(ip, address.port()),
        _ => address,
    }
}

fn addresses_of(by_witness: &BTreeMap<NodeId, Addresses>, node: NodeId) -> Vec<SocketAddr> {
    let mut addresses: Vec<_> = by_witness
        .values()
        .filter_map(|seen| seen.get(&node).copied())
        .collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Tells a connected node what this voter sees, and each change of that, in a stream each. A node
/// of 0.4.0 permits no such stream, and so gets nothing. It runs until it is dropped.
pub(super) async fn report(shared: &Shared, connection: &Connection) {
    report_changes(shared, connection).await;
    std::future::pending().await
}

async fn report_changes(shared: &Shared, connection: &Connection) -> Option<()> {
    let mut changes = shared.sightings.by_witness.subscribe();
    let mut reported = Addresses::new();
    loop {
        let seen = changes
            .borrow_and_update()
            .get(&shared.identity.node)
            .cloned();
        let seen = seen.unwrap_or_default();
        if seen != reported {
            let report = codec::encode(&seen, REPORT_BYTES_MAX).ok()?;
            connection
                .open_uni()
                .await
                .ok()?
                .write_all(&report)
                .await
                .ok()?;
            reported = seen;
        }
        changes.changed().await.ok()?;
    }
}

/// Notes the reports of a voter, until its connection ends.
pub(super) async fn receive(shared: Arc<Shared>, connection: Connection, witness: NodeId) {
    while let Ok(mut stream) = connection.accept_uni().await {
        let report = stream.read_to_end(REPORT_BYTES_MAX).await.ok();
        if let Some(addresses) = report.and_then(|bytes| codec::decode(&bytes).ok()) {
            shared.sightings.set(witness, addresses);
        }
    }
}
