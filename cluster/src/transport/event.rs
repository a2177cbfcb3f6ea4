//! Events of a transport.

use crate::wire::{Extra, Push, Request, Response};
use proto_ledger::command::NodeId;
use raft::eraftpb::Message;
use std::path::PathBuf;
use tokio::sync::oneshot;

#[derive(Debug)]
pub enum Event {
    /// A Raft message; `message.from` is the authenticated sender, `message.to` this node.
    Raft(Message),
    /// A message that voters exchange outside Raft.
    Extra(NodeId, Extra),
    /// A complete snapshot. The machine's state is in the file, not in the message.
    Snapshot(Message, SnapshotFile),
    /// The result of [`super::Transport::send_snapshot`].
    SnapshotSent {
        to: NodeId,
        /// The receiver has it completely and has dropped its [`SnapshotFile`].
        ok: bool,
    },
    Request {
        from: NodeId,
        /// For [`super::Transport::send_response`]; opaque.
        id: u64,
        request: Request,
    },
    Response {
        from: NodeId,
        /// As in [`super::Transport::send_request`].
        id: u64,
        response: Response,
    },
    /// A push of the leader.
    Push(NodeId, Push),
    /// This node's connection to a voter is open: requests can be sent.
    Connected(NodeId),
    /// It is closed, and its outstanding requests get no response. Follows each `Connected` once.
    Lost(NodeId),
    /// A voter refused this node's connection, because it knows that this node was removed.
    Refused(NodeId),
    /// Another process connected to a voter with this node's certificate.
    Replaced,
}

/// A snapshot's data on disk. Dropping it deletes the file, unless it was moved, and tells the sender that the next
/// snapshot may follow.
#[derive(Debug)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub bytes: u64,
    pub sha256: [u8; 32],
    /// Dropped with this value, which notifies the sender.
    pub(super) _done: oneshot::Sender<()>,
}

impl Drop for SnapshotFile {
    fn drop(&mut self) {
        // It may have been moved.
        let _ = std::fs::remove_file(&self.path);
    }
}
