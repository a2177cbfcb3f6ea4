//! No gateway runs on Windows, so nothing listens at a Unix socket.

use std::{io, path::Path, time::Duration};

fn absent() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "a gateway needs Linux or WSL")
}

pub async fn connect(_path: &Path) -> io::Result<tokio::io::Empty> {
    Err(absent())
}

pub fn probe(_path: &Path) -> io::Result<()> {
    Err(absent())
}

pub enum Datagram {}

impl Datagram {
    pub fn connect(_path: &Path, _patience: Duration) -> io::Result<Self> {
        Err(absent())
    }

    pub fn send(&self, _message: &[u8]) -> io::Result<usize> {
        match *self {}
    }
}
