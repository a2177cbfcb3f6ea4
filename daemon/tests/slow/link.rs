//! A link with a chosen delay and loss: a relay on loopback for the datagrams to one port.

use daemon_tests_support::{clock, pause};
use std::{
    collections::BTreeMap,
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc,
    },
    time::{Duration, Instant},
};

/// How often a thread looks whether the link has ended.
const PAUSE: Duration = Duration::from_millis(100);
const DATAGRAM_BYTES_MAX: usize = 65_536;

/// It ends when it is dropped.
pub struct Link {
    /// Whoever sends here reaches the target.
    pub port: u16,
    has_ended: Arc<AtomicBool>,
}

#[derive(Clone)]
struct Relay {
    /// In each direction.
    delay: Duration,
    loss_percent: u64,
    has_ended: Arc<AtomicBool>,
}

/// A datagram, and when it is to arrive.
type Delayed = (Instant, Vec<u8>);

impl Link {
    pub fn new(target: u16, round_trip: Duration, loss_percent: u64) -> Self {
        let front = bind();
        let link = Self {
            port: front.local_addr().unwrap().port(),
            has_ended: Arc::default(),
        };
        let relay = Relay {
            delay: round_trip / 2,
            loss_percent,
            has_ended: link.has_ended.clone(),
        };
        std::thread::spawn(move || relay.run(&front, loopback(target)));
        link
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.has_ended.store(true, Relaxed);
    }
}

impl Relay {
    /// Gives every sender a socket of its own, so that responses find their way back.
    fn run(self, front: &UdpSocket, target: SocketAddr) {
        let mut senders = BTreeMap::new();
        self.receive(front, |from, datagram| {
            let there = senders.entry(from).or_insert_with(|| {
                let back = bind();
                let there = send_delayed(&back, target);
                let home = send_delayed(front, from);
                let relay = self.clone();
                std::thread::spawn(move || {
                    relay.receive(&back, |_, datagram| pass(&home, datagram))
                });
                there
            });
            pass(there, datagram);
        });
    }

    /// Passes on what arrives and is not lost, until the link ends.
    fn receive(&self, socket: &UdpSocket, mut pass_on: impl FnMut(SocketAddr, Delayed)) {
        let mut random = 1;
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while !self.has_ended.load(Relaxed) {
            // Without a datagram this fails after a pause.
            let Ok((length, from)) = socket.recv_from(&mut buffer) else {
                continue;
            };
            if proto_ledger::rng::next(&mut random) % 100 >= self.loss_percent {
                pass_on(
                    from,
                    (clock::instant() + self.delay, buffer[..length].to_vec()),
                );
            }
        }
    }
}

fn pass(to: &mpsc::Sender<Delayed>, datagram: Delayed) {
    to.send(datagram).unwrap();
}

/// Sends in order of arrival.
fn send_delayed(socket: &UdpSocket, to: SocketAddr) -> mpsc::Sender<Delayed> {
    let socket = socket.try_clone().unwrap();
    let (sender, datagrams) = mpsc::channel::<Delayed>();
    std::thread::spawn(move || {
        for (at, datagram) in datagrams {
            pause(at.saturating_duration_since(clock::instant()));
            // The target may not listen yet.
            let _ = socket.send_to(&datagram, to);
        }
    });
    sender
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn bind() -> UdpSocket {
    let socket = UdpSocket::bind(loopback(0)).unwrap();
    socket.set_read_timeout(Some(PAUSE)).unwrap();
    socket
}
