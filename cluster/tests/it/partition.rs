//! A network partition, made by a relay that can drop all datagrams.

use crate::{
    harness::run,
    transport::{MADE_MS, PATIENCE},
};
use cluster::{
    tls::Authority,
    transport::{Event, Incoming, Members, Peer, Transport, TransportBounds, TransportSettings},
};
use cluster_platform::clock;
use proto_ledger::command::{NodeId, Role};
use raft::eraftpb::{Message, MessageType};
use std::{
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const SOON: Duration = Duration::from_secs(3);
const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

/// Relays datagrams between a requester and a voter.
struct Relay {
    address: SocketAddr,
    cut: Arc<AtomicBool>,
}

impl Relay {
    async fn to(voter: SocketAddr) -> Self {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let relay = Self {
            address: socket.local_addr().unwrap(),
            cut: Arc::default(),
        };
        let cut = relay.cut.clone();
        tokio::spawn(async move {
            let mut bytes = vec![0; 65_536];
            let mut requester = None;
            while let Ok((length, source)) = socket.recv_from(&mut bytes).await {
                let destination = if source == voter {
                    requester.unwrap()
                } else {
                    requester = Some(source);
                    voter
                };
                if !cut.load(Ordering::Relaxed) {
                    let _ = socket.send_to(&bytes[..length], destination).await;
                }
            }
        });
        relay
    }

    fn cut(&self, is_cut: bool) {
        self.cut.store(is_cut, Ordering::Relaxed);
    }
}

fn voter(authority: &Authority, node: NodeId) -> (Transport, Incoming, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let (transport, incoming) = Transport::start(TransportSettings {
        credentials: authority.issue(node, Role::Voter, MADE_MS).unwrap(),
        socket: Some(UdpSocket::bind("127.0.0.1:0").unwrap()),
        snapshots: dir.path().to_owned(),
        bounds: TransportBounds::default(),
    })
    .unwrap();
    (transport, incoming, dir)
}

async fn until(incoming: &mut Incoming, wanted: impl Fn(&Event) -> bool) -> Event {
    let found = async {
        loop {
            let event = incoming.next().await.expect("it goes on");
            if wanted(&event) {
                return event;
            }
        }
    };
    timeout(PATIENCE, found).await.expect("it happens")
}

fn beat(index: u64) -> Message {
    let mut message = Message {
        from: A.0,
        to: B.0,
        index,
        ..Message::default()
    };
    message.set_msg_type(MessageType::MsgHeartbeat);
    message
}

/// How long after the partition B receives messages again from A, which sends one every 50 ms.
async fn heard_again_after(cut_for: Duration) -> Duration {
    let authority = Authority::new(7, MADE_MS).unwrap();
    let (a, mut a_in, _dir) = voter(&authority, A);
    let (b, mut b_in, _dir) = voter(&authority, B);
    let relay = Relay::to(b.local_addr().unwrap()).await;
    let peer = Peer {
        name: "b".to_owned(),
        address: relay.address.to_string(),
        role: Role::Voter,
    };
    a.set_members(Members {
        nodes: [(B, peer)].into(),
        ..Members::default()
    });
    until(&mut a_in, |event| matches!(event, Event::Connected(B))).await;
    a.send_raft(&beat(0));
    until(&mut b_in, |event| matches!(event, Event::Raft(_))).await;

    relay.cut(true);
    let began = clock::instant();
    let mut index = 0;
    while clock::since(began) < cut_for {
        index += 1;
        a.send_raft(&beat(index));
        sleep(Duration::from_millis(50)).await;
    }
    while b_in.try_next().is_some() {}
    relay.cut(false);
    let mended = clock::instant();
    let talker = a.clone();
    let talk = tokio::spawn(async move {
        loop {
            index += 1;
            talker.send_raft(&beat(index));
            sleep(Duration::from_millis(50)).await;
        }
    });
    until(&mut b_in, |event| matches!(event, Event::Raft(_))).await;
    talk.abort();
    clock::since(mended)
}

#[test]
fn after_a_short_cut_the_peer_is_heard_again_soon() {
    let after = run(heard_again_after(Duration::from_millis(1_000)));
    println!("heard again {after:?} after a cut of 1 s");
    assert!(after < SOON, "{after:?}");
}

#[test]
fn after_a_long_cut_the_peer_is_connected_anew_soon() {
    let after = run(heard_again_after(Duration::from_secs(6)));
    println!("heard again {after:?} after a cut of 6 s");
    assert!(after < SOON, "{after:?}");
}
