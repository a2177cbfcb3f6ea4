//! Logs what the lists of the servers show to be wrong in the view, each warning once.

use daemon_base::clock;
use daemon_core::gateway::SharedState;
use std::{sync::Arc, time::Duration};

/// Looks again after every pause. The work grows with the servers' lists, so it stays off the thread that activates views.
pub(super) async fn log(shared: Arc<SharedState>, pause: Duration) {
    let mut warned = Warned::default();
    loop {
        let shared = shared.clone();
        let updated = tokio::task::spawn_blocking(move || warned.updated(&shared));
        warned = updated.await.unwrap_or_default();
        clock::beat(pause).await;
    }
}

/// The warnings that were logged, and the view and the tools that they are about.
#[derive(Default)]
struct Warned {
    about: (u64, daemon_admin::documents::warnings::ToolNames),
    warnings: Vec<String>,
}

impl Warned {
    fn updated(self, shared: &SharedState) -> Self {
        let Some(view) = shared.views.load() else {
            return self;
        };
        let about = (view.revision, shared.catalog.names());
        if about == self.about {
            return self;
        }
        let warnings =
            daemon_admin::documents::warnings::warnings(&view, &about.1, &shared.catalog);
        for warning in warnings.iter().filter(|new| !self.warnings.contains(new)) {
            tracing::warn!("{}", proto::printable::line(warning));
        }
        Self { about, warnings }
    }
}
