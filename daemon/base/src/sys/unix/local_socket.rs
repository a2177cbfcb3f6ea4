//! The client's end of Unix sockets.

use std::{
    io,
    os::unix::net::{UnixDatagram, UnixStream},
    path::Path,
    time::Duration,
};

pub async fn connect(path: &Path) -> io::Result<tokio::net::UnixStream> {
    tokio::net::UnixStream::connect(path).await
}

/// Succeeds if something listens there.
pub fn probe(path: &Path) -> io::Result<()> {
    UnixStream::connect(path).map(drop)
}

pub struct Datagram(UnixDatagram);

impl Datagram {
    /// A message waits for room in the socket for `patience` at most.
    pub fn connect(path: &Path, patience: Duration) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(path)?;
        socket.set_write_timeout(Some(patience))?;
        Ok(Self(socket))
    }

    pub fn send(&self, message: &[u8]) -> io::Result<usize> {
        self.0.send(message)
    }
}
