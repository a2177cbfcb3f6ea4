//! Each thread's copies of the servers of the present view.
//!
//! A call keeps parts of its server's configuration, each behind a count of references. With a copy
//! for each thread, no other thread writes those counts.

use daemon_base::view::Server;
use foldhash::fast::RandomState;
use proto_ledger::id::ServerName;
use std::{cell::RefCell, collections::HashMap, sync::Arc};
use thread_local::ThreadLocal;

#[derive(Default)]
pub struct OwnCopies(ThreadLocal<RefCell<Copies>>);

#[derive(Default)]
struct Copies {
    /// The revision of the view at the last sweep.
    view: u64,
    /// Each original with its copy.
    servers: HashMap<ServerName, (Arc<Server>, Arc<Server>), RandomState>,
}

impl OwnCopies {
    pub fn of(&self, server: &Arc<Server>) -> Arc<Server> {
        let servers = &mut self.0.get_or_default().borrow_mut().servers;
        match servers.get(&server.name) {
            Some((original, copy)) if Arc::ptr_eq(original, server) => copy.clone(),
            Some(_) | None => {
                let copy = Arc::new(server.unshared());
                servers.insert(server.name.clone(), (server.clone(), copy.clone()));
                copy
            }
        }
    }

    /// Forgets this thread's copies under a new view, which may lack their servers and secrets.
    pub fn sweep(&self, view: u64) {
        let mut copies = self.0.get_or_default().borrow_mut();
        if std::mem::replace(&mut copies.view, view) != view {
            copies.servers.clear();
        }
    }
}
