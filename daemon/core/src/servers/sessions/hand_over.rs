//! Gives the shared sessions of a node that stops to another node, which ends them in its place.
//!
//! The node cannot end them itself, because their agents go on with them at other nodes. But
//! nobody else would end a session whose agent never returns. After the preface, the stream has the
//! sessions as JSON, behind their length. The other node confirms them with one byte.

use super::{Sessions, hash};
use crate::{
    servers::upstream::{Connection, client::Client},
    state::peers::Preface,
};
use daemon_base::view::{HttpTarget, View};
use proto::mcp::session_version;
use proto_ledger::{id::NodeId, location::LocationKey};
use serde::{Deserialize, Serialize};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

/// How long a node that stops looks for another one.
const WAIT: Duration = Duration::from_secs(2);
/// It has room for the most sessions that a node keeps, each with the longest id.
const BYTES_MAX: u32 = 64 << 20;
const TAKEN: u8 = 1;

#[derive(Serialize, Deserialize)]
struct LeftSession {
    key: LocationKey,
    /// See [`fingerprint`].
    server: u64,
    id: String,
    version: String,
    unused: Duration,
}

impl LeftSession {
    /// `None`: the session needs its caller's own credential, which only a request can find.
    fn of(key: LocationKey, client: &Client, unused: Duration) -> Option<Self> {
        match &client.connection {
            Connection::Http(target, id) if !client.is_for_account => Some(Self {
                key,
                server: fingerprint(target),
                id: id.get()?.to_string(),
                version: client.version.into(),
                unused,
            }),
            Connection::Http(..) | Connection::Sse(_) | Connection::Stdio(_) => None,
        }
    }

    fn client(&self, view: &View) -> Option<Client> {
        let server = (view.servers.values())
            .find(|server| server.http().map(fingerprint) == Some(self.server))?;
        let connection = Connection::direct(server, Some(self.id.as_str().into()))?;
        let version = session_version(Some(&self.version));
        Some(Client::new(connection, version, server))
    }
}

/// Names a server together with its URL, so that a session's id never goes to another address.
fn fingerprint(target: &HttpTarget) -> u64 {
    hash(&[target.server.as_bytes(), target.url.to_string().as_bytes()])
}

impl Sessions {
    /// Returns a future that gives the present shared sessions to the first node that takes them.
    pub fn hand_over(&self) -> impl Future<Output = ()> {
        let left = self.shared.resumable(LeftSession::of);
        async move {
            if left.is_empty() || !self.peers.are_possible() {
                return;
            }
            let offering = async {
                for node in self.peers.others().await {
                    if self.offer(node, &left).await.is_ok() {
                        break;
                    }
                }
            };
            let _ = timeout(WAIT, offering).await;
        }
    }

    async fn offer(&self, node: NodeId, left: &[LeftSession]) -> io::Result<()> {
        let preface = Preface {
            hands_over_sessions: true,
            ..Preface::of_node()
        };
        let connected = timeout(WAIT / 4, self.peers.try_connect(node, preface)).await?;
        let mut stream = connected.map_err(|_| io::ErrorKind::NotConnected)?;
        let json = serde_json::to_vec(left)?;
        stream.write_u32(json.len() as u32).await?;
        stream.write_all(&json).await?;
        match stream.read_u8().await? {
            TAKEN => Ok(()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// The other side of [`Self::hand_over`].
    pub(crate) async fn take_over(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        view: &View,
    ) -> io::Result<()> {
        let length = stream.read_u32().await?.min(BYTES_MAX);
        let mut json = vec![0; length as usize];
        stream.read_exact(&mut json).await?;
        for left in serde_json::from_slice::<Vec<LeftSession>>(&json)? {
            if let Some(client) = left.client(view) {
                self.shared.inherit(left.key, client, left.unused);
            }
        }
        stream.write_u8(TAKEN).await
    }
}
