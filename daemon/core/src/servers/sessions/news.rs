//! Tells the other nodes what only this one has seen. A node that cannot be reached misses it.

use super::{Sessions, hash};
use crate::state::peers::{Peers, Preface, ServerEvent, ServerNews};
use daemon_base::{tasks::spawn, view::View};
use dashmap::DashSet;
use futures_util::future::join_all;
use proto_ledger::id::ServerName;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// How long a request waits for the other nodes to hear its news.
const TELL_WAIT: Duration = Duration::from_millis(250);
/// Changes are gathered for so long, because a server may announce one to thousands of sessions.
const GATHER: Duration = Duration::from_millis(10);

pub(super) type UnsentNews = Arc<DashSet<ServerName>>;

pub(super) fn about(server: &ServerName, event: ServerEvent) -> Preface {
    let server = hash(&[server.as_bytes()]);
    Preface {
        server_news: Some(ServerNews { server, event }),
        ..Preface::of_node()
    }
}

async fn tell_others(peers: Arc<Peers>, preface: Preface) {
    let others = peers.others().await.into_iter();
    join_all(others.map(|node| peers.try_connect(node, preface))).await;
}

impl Sessions {
    pub(super) async fn announce(&self, preface: Preface) {
        if self.peers.are_possible() {
            let _ = timeout(TELL_WAIT, spawn(tell_others(self.peers.clone(), preface))).await;
        }
    }

    /// Has the other nodes cancel all that a session has sent, in the background.
    pub(crate) fn announce_end(&self, session: u64) {
        if self.peers.are_possible() {
            let preface = Preface {
                ended_session: Some(session),
                ..Preface::of_node()
            };
            spawn(tell_others(self.peers.clone(), preface));
        }
    }

    /// Outdates the server's definitions on the other nodes, in the background.
    pub(crate) fn announce_change(&self, server: &ServerName) {
        if !self.peers.are_possible() || !self.unsent_news.insert(server.clone()) {
            return;
        }
        let server = server.clone();
        let peers = self.peers.clone();
        let unsent = self.unsent_news.clone();
        spawn(async move {
            sleep(GATHER).await;
            unsent.remove(&server);
            tell_others(peers, about(&server, ServerEvent::DefinitionsChanged)).await;
        });
    }

    pub(crate) fn hear_news(&self, news: ServerNews, view: &View) {
        let mut servers = view.servers.values();
        if let Some(server) = servers.find(|server| hash(&[server.name.as_bytes()]) == news.server)
        {
            let profile = self.profile(server);
            match news.event {
                ServerEvent::DefinitionsChanged => profile.list_changes.note_definitions(),
                ServerEvent::SessionDisplaced => profile.watches.forbid(),
            }
        }
    }
}
