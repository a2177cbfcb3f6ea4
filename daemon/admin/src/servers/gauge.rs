//! Keeps `tollgate_server_health` up to date.
//!
//! Each node exports only what it has seen itself, and tries no server for that. Tests on a timer
//! would keep restarting a broken command, and add to the load of a server that throttles.

use super::health::{judge, own_health};
use crate::AdminState;
use daemon_base::clock;
use std::{sync::Arc, time::Duration};

const PAUSE: Duration = Duration::from_secs(5);

pub async fn export(state: Arc<AdminState>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        let Some(view) = state.views.load() else {
            continue;
        };
        let now_ms = clock::now().unix_ms;
        for (name, _) in state.metrics.servers() {
            if let Some(server) = view.servers.get(&name) {
                let mut health = own_health(&state, server);
                health.state = judge(&health, now_ms);
                state.metrics.set_health(&name, health.word());
            }
        }
    }
}
