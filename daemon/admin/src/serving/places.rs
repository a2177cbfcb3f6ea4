//! The places for the connections of one listener. Anybody can connect to `admin.tcp`, so a connection that has proved nothing gives its
//! place to a newer one. Otherwise a few idle connections would keep an operator from stopping calls.

use daemon_base::tasks::spawn_local;
use std::{cell::Cell, collections::VecDeque, rc::Rc, sync::Arc};
use tokio::{sync::Semaphore, task::AbortHandle};

const CONNECTIONS_MAX: usize = 256;

/// Set once a connection's request is known to be an operator's.
pub(crate) type Proven = Rc<Cell<bool>>;

pub(crate) struct Places {
    free: Arc<Semaphore>,
    /// Oldest first.
    taken: VecDeque<(AbortHandle, Proven)>,
}

impl Places {
    pub(crate) fn new() -> Self {
        Self {
            free: Semaphore::new(CONNECTIONS_MAX).into(),
            taken: VecDeque::new(),
        }
    }

    /// Serves a connection in a task of its own. This waits only while all places have proven connections.
    pub(crate) async fn serve<F: Future<Output = ()> + 'static>(
        &mut self,
        connection: impl FnOnce(Proven) -> F,
    ) {
        self.taken
            .retain(|(task, proven)| !task.is_finished() && !proven.get());
        if self.free.available_permits() == 0
            && let Some((oldest, _)) = self.taken.pop_front()
        {
            oldest.abort();
        }
        let place = self.free.clone().acquire_owned().await;
        let proven = Proven::default();
        let serving = connection(proven.clone());
        let task = spawn_local(async move {
            serving.await;
            drop(place);
        });
        self.taken.push_back((task.abort_handle(), proven));
    }
}
