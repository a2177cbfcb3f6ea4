//! Connections and listeners, on loopback or in a simulation's memory.

use crate::{simulation, wait::PATIENCE};
use cluster_platform::simulated;
use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream},
    sync::Mutex,
    time::timeout,
};

/// Returns a port for TCP and UDP that stays free while a node starts or restarts. The system gives
/// none of this range to other sockets, and tests in other processes find a second port taken.
pub fn free_port() -> u16 {
    let reserve = |port: u16| {
        let reservation = UdpSocket::bind(("127.0.0.1", port + 5_000))?;
        // A socket that was bound for a trial could live on in a process that is being started.
        if TcpStream::connect(("127.0.0.1", port)).is_ok() {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        std::mem::forget(reservation);
        io::Result::Ok(port)
    };
    (20_000..25_000)
        .find_map(|port| reserve(port).ok())
        .unwrap()
}

/// Opens a socket whose reads give up after [`PATIENCE`].
pub fn open(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// A client's connection. In a simulation, waiting for its bytes skips time.
pub enum Connection {
    Socket(TcpStream),
    Memory(Arc<Mutex<DuplexStream>>),
}

impl Connection {
    pub fn to(address: SocketAddr) -> Self {
        match simulated::connect(&address) {
            Some(stream) => Self::Memory(Arc::new(Mutex::new(stream))),
            None => Self::Socket(open(address)),
        }
    }
}

fn within<T: Send + 'static>(
    patience: Duration,
    event: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let shared = simulation::current().expect("a connection in memory stays on its test's thread");
    let outcome = shared.wait(async move { timeout(patience, event).await? });
    outcome.unwrap_or(Err(io::ErrorKind::BrokenPipe.into()))
}

/// Waits until a read of this blocking socket would return.
async fn readable(socket: TcpStream) -> io::Result<()> {
    // Tokio accepts only a socket that does not block, but the mode is shared with all its copies.
    socket.set_nonblocking(true)?;
    let watched = tokio::net::TcpStream::from_std(socket.try_clone()?);
    socket.set_nonblocking(false)?;
    watched?.readable().await
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_within(PATIENCE, buffer)
    }
}

impl Connection {
    /// Outside of a simulation, the socket's own timeout takes the place of `patience`.
    pub fn read_within(&mut self, patience: Duration, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => {
                if simulation::current().is_some() {
                    within(patience, readable(socket.try_clone()?))?;
                }
                socket.read(buffer)
            }
            Self::Memory(stream) => {
                let stream = stream.clone();
                let mut bytes = vec![0; buffer.len().min(64 << 10)];
                let (count, bytes) = within(patience, async move {
                    let count = stream.lock().await.read(&mut bytes).await?;
                    Ok((count, bytes))
                })?;
                buffer[..count].copy_from_slice(&bytes[..count]);
                Ok(count)
            }
        }
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Socket(socket) => socket.write(bytes),
            Self::Memory(stream) => {
                let stream = stream.clone();
                let copy = bytes.to_vec();
                within(PATIENCE, async move {
                    stream.lock().await.write_all(&copy).await
                })?;
                Ok(bytes.len())
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Listens on a free port of loopback, and serves each connection on a thread of its own.
///
/// A simulation skips no time while such a thread works. It should therefore wait only in `pause`,
/// in `hang`, or in a read of a [`Connection`].
pub fn listen(serve: impl Fn(TcpStream) + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = Arc::new(serve);
    let Some(shared) = simulation::current() else {
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let serve = serve.clone();
                thread::spawn(move || serve(stream));
            }
        });
        return address;
    };
    listener.set_nonblocking(true).unwrap();
    shared.machine.runtime.clone().spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            let stream = stream.into_std().unwrap();
            stream.set_nonblocking(false).unwrap();
            // The kernel would delay small writes in real time.
            let _ = stream.set_nodelay(true);
            let serve = serve.clone();
            shared.clone().spawn_server(move || serve(stream));
        }
    });
    address
}
