//! Digests of what decides calls in a node's files, by which nodes are compared. They are keyed
//! with the cluster's secret, since a URL or a command may hold a password.

use crate::control::changes::Configuration;
use daemon_base::{hash::sha256, lock, view::View};
use daemon_config::Loaded;
use proto_ledger::{control::Control, limit::HashKey};
use serde_json::json;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

pub struct Digests {
    key: HashKey,
    last: Mutex<Option<Arc<FileDigests>>>,
}

#[derive(Default)]
pub(crate) struct FileDigests {
    revision: u64,
    /// `None`: the files have nothing that decides a call.
    pub all: Option<u64>,
    pub has_only_settings: bool,
    /// By kind and name.
    pub resources: BTreeMap<String, u64>,
}

impl Digests {
    pub fn new(key: HashKey) -> Self {
        Self {
            key,
            last: Mutex::default(),
        }
    }

    pub(crate) async fn of(&self, view: Arc<View>, files: Option<Arc<Loaded>>) -> Arc<FileDigests> {
        if let Some(last) = lock(&self.last)
            .clone()
            .filter(|last| last.revision == view.revision)
        {
            return last;
        }
        let key = self.key.0;
        // Revocations run on this thread, and there may be thousands of grants.
        let made = tokio::task::spawn_blocking(move || {
            let view = Arc::new(View {
                grants: view.grants.of_files(),
                ..View::clone(&view)
            });
            let configuration = match files {
                Some(files) => Configuration::new(view, &files, Control::default()),
                None => Configuration::of_view(view),
            };
            digests(&configuration, &key)
        });
        let made = made.await;
        lock(&self.last)
            .insert(Arc::new(made.unwrap_or_default()))
            .clone()
    }
}

fn digests(configuration: &Configuration, key: &[u8]) -> FileDigests {
    let digest = |text: String| {
        let hash = sha256(&[key, text.as_bytes()].concat());
        u64::from_le_bytes(hash.as_chunks().0[0])
    };
    let revision = configuration.view.revision;
    let named = |(name, part)| (name, digest(part));
    let mut resources: BTreeMap<_, _> = configuration.deciding_resources().map(named).collect();
    let has_only_settings = resources.is_empty();
    resources.extend(configuration.deciding_settings().map(named));
    FileDigests {
        revision,
        has_only_settings,
        all: (!resources.is_empty()).then(|| digest(json!(resources).to_string())),
        resources,
    }
}
