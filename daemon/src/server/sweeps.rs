//! Deletes from the ledger the names and sign-ins that have expired. Only the leader does.

use cluster::handle::Handle;
use daemon_core::gateway::SharedState;
use std::{sync::Arc, time::Duration};

const PAUSE: Duration = Duration::from_secs(600);

pub(super) async fn run(cluster: Handle, shared: Arc<SharedState>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let view = shared.views.load();
        let Some(view) = view.filter(|_| cluster.local().leader == Some(cluster.node())) else {
            continue;
        };
        let names = shared.identities.directory.sweep().await;
        let sign_ins = shared.own_tokens.sweep(&view).await;
        if let Err(why) = names.map_err(|error| error.to_string()).and(sign_ins) {
            tracing::debug!(why, "expired names and sign-ins stay until the next sweep");
        }
    }
}
