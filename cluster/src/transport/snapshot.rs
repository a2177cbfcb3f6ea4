//! Transfers a snapshot: Raft's message, the file in chunks, and its hash. An interrupted transfer starts again.

use super::{SnapshotFile, endpoint::preamble, streams::Reader};
use crate::codec::{self, CHUNK_BYTES, Class, FromPeer};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::{Bytes, BytesMut};
use cluster_platform::sys::OpenOptionsExt;
use quinn::{SendStream, VarInt};
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    sync::oneshot,
    time::timeout,
};

/// Longest silence of the other side during a transfer.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the receiver may take to load a snapshot.
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// The code with which the receiver stops the stream of a snapshot that it loaded.
pub(super) const ACCEPTED: VarInt = VarInt::from_u32(1);
/// Prefix of incomplete files.
const PREFIX: &str = "incoming-";

/// Follows the message.
#[derive(Debug, Serialize, Deserialize)]
struct Header {
    bytes: u64,
}

/// Follows the chunks.
#[derive(Debug, Serialize, Deserialize)]
struct Trailer {
    sha256: [u8; 32],
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Sends a message and its file.
pub(super) async fn send(mut stream: SendStream, message: &Message, file: &Path) -> io::Result<()> {
    let mut file = File::open(file).await?;
    let bytes = file.metadata().await?.len();
    let mut buffer = BytesMut::new();
    buffer.extend_from_slice(&preamble(Class::Snapshot));
    codec::put_raft(&mut buffer, message).map_err(invalid)?;
    codec::put(&mut buffer, Class::Snapshot, &Header { bytes }).map_err(invalid)?;
    write(&mut stream, &mut buffer).await?;
    let mut hash = Context::new(&SHA256);
    let mut left = bytes;
    while left > 0 {
        let chunk = left.min(CHUNK_BYTES as u64) as usize;
        let place = codec::put_chunk(&mut buffer, chunk);
        file.read_exact(place).await?;
        hash.update(place);
        write(&mut stream, &mut buffer).await?;
        left -= chunk as u64;
    }
    let sha256 = finish(hash);
    codec::put(&mut buffer, Class::Snapshot, &Trailer { sha256 }).map_err(invalid)?;
    write(&mut stream, &mut buffer).await?;
    // The stream stays open, because the code with which the receiver stops it tells whether the snapshot was loaded.
    match timeout(LOAD_TIMEOUT, stream.stopped()).await? {
        Ok(Some(ACCEPTED)) => Ok(()),
        Ok(_) => Err(invalid("the receiver did not use it")),
        Err(error) => Err(error.into()),
    }
}

async fn write(stream: &mut SendStream, buffer: &mut BytesMut) -> io::Result<()> {
    let bytes = buffer.split().freeze();
    timeout(STALL_TIMEOUT, stream.write_chunk(bytes)).await??;
    Ok(())
}

fn finish(hash: Context) -> [u8; 32] {
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(hash.finish().as_ref());
    sha256
}

/// Where incoming snapshots are written, and how large they may be.
#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) dir: PathBuf,
    pub(super) bytes_max: u64,
}

impl Inbox {
    /// Removes incomplete files of an earlier run.
    pub(super) fn remove_leftovers(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Receives one snapshot. The returned channel closes when the [`SnapshotFile`] is dropped.
    pub(super) async fn receive(
        &self,
        reader: &mut Reader,
        number: u64,
    ) -> io::Result<(Message, SnapshotFile, oneshot::Receiver<()>)> {
        let message = match codec::take_peer(&next(reader).await?).map_err(invalid)? {
            FromPeer::Raft(message) if message.get_msg_type() == MessageType::MsgSnapshot => {
                message
            }
            _ => return Err(invalid("not the message of a snapshot")),
        };
        let Header { bytes } = codec::decode(&next(reader).await?).map_err(invalid)?;
        if bytes > self.bytes_max {
            return Err(invalid(format!(
                "it has {bytes} bytes, {} are permitted",
                self.bytes_max
            )));
        }
        // From here on the file is deleted when this value is dropped.
        let (_done, done) = oneshot::channel();
        let mut snapshot = SnapshotFile {
            path: self.dir.join(format!("{PREFIX}{number}")),
            bytes,
            sha256: [0; 32],
            _done,
        };
        // Created synchronously: a background task could create the file after this value was dropped.
        let file = std::fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&snapshot.path)?;
        let mut file = File::from_std(file);
        let mut hash = Context::new(&SHA256);
        let mut left = bytes;
        while left > 0 {
            let frame = next(reader).await?;
            let chunk = codec::take_chunk(&frame).map_err(invalid)?;
            left = match left.checked_sub(chunk.len() as u64) {
                Some(left) if !chunk.is_empty() => left,
                _ => return Err(invalid("its chunks do not add up to the announced size")),
            };
            hash.update(chunk);
            file.write_all(chunk).await?;
        }
        let Trailer { sha256 } = codec::decode(&next(reader).await?).map_err(invalid)?;
        snapshot.sha256 = finish(hash);
        if snapshot.sha256 != sha256 {
            return Err(invalid("its hash does not match"));
        }
        file.sync_all().await?;
        Ok((*message, snapshot, done))
    }
}

async fn next(reader: &mut Reader) -> io::Result<Bytes> {
    match timeout(STALL_TIMEOUT, reader.next()).await? {
        Ok(Some((frame, _))) => Ok(frame),
        Ok(None) => Err(io::ErrorKind::UnexpectedEof.into()),
        Err(_) => Err(io::ErrorKind::ConnectionReset.into()),
    }
}
