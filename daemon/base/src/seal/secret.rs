//! `{ sealed: … }`: a secret inside a stored server's document, which the Raft log must not have in
//! clear.

use super::vault;
use crate::{
    clock,
    view::{ActiveView, Hidden},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use cluster_platform::atomic_file;
use proto_ledger::vault::SECRETS_KEY;
use serde_json::Value;
use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

const CONTEXT: [&str; 1] = ["server secret"];

/// Whether a text has the form of a sealed secret, whichever key may open it.
pub fn is_sealed(text: &str) -> bool {
    // The version, the nonce and the tag take 29 bytes.
    URL_SAFE_NO_PAD
        .decode(text)
        .is_ok_and(|bytes| bytes.len() > 29 && bytes[0] == vault::VERSION)
}

/// The sealed secrets of a server's document: those of `{ sealed: … }` and of `${sealed:…}`.
pub fn sealed_values(document: &Value) -> Vec<&str> {
    match document {
        Value::Object(members) => match document["sealed"].as_str() {
            Some(sealed) => vec![sealed],
            None => members.values().flat_map(sealed_values).collect(),
        },
        Value::Array(items) => items.iter().flat_map(sealed_values).collect(),
        Value::String(text) => {
            let placeholders = text.split("${sealed:").skip(1);
            placeholders
                .filter_map(|rest| Some(rest.split_once('}')?.0))
                .collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Those of `auth.vault_key`, and behind them the key that a single gateway makes for itself. The first seals, and all open.
#[derive(Clone)]
pub struct SecretKeys {
    configured: Arc<[Hidden]>,
    own_path: PathBuf,
}

impl SecretKeys {
    pub fn new(configured: &Arc<[Hidden]>, data_dir: &Path) -> Self {
        Self {
            configured: configured.clone(),
            own_path: data_dir.join(SECRETS_KEY),
        }
    }

    /// With the vault keys of the configuration that is in force.
    pub fn of_active(views: &ActiveView, data_dir: &Path) -> io::Result<Self> {
        match views.load() {
            Some(view) => Ok(Self::new(&view.auth.vault_keys, data_dir)),
            None => Err(io::Error::other("the gateway is still starting: try again")),
        }
    }

    fn own(&self) -> io::Result<Hidden> {
        crate::file::token(&self.own_path).map(Hidden)
    }

    /// The file appears whole and is synced, because a document that needs it is stored next.
    fn make_own(&self) -> io::Result<Hidden> {
        let key = URL_SAFE_NO_PAD.encode(clock::random::<32>());
        atomic_file::write(&self.own_path, format!("{key}\n").as_bytes())?;
        Ok(Hidden(key))
    }

    /// The key that seals. A single gateway makes one when it first needs it.
    pub fn first(&self) -> io::Result<Hidden> {
        static MAKING: Mutex<()> = Mutex::new(());
        let _turn = crate::lock(&MAKING);
        match self.configured.first() {
            Some(key) => Ok(key.clone()),
            None if self.own_path.try_exists()? => self.own(),
            None => self.make_own(),
        }
    }

    /// Reads the gateway's own key for a backup. A backup never has a vault key, so the own key is
    /// left out once an operator has listed it under `auth.vault_key`.
    pub fn for_backup(self) -> Box<dyn FnOnce() -> io::Result<Option<Vec<u8>>> + Send> {
        Box::new(move || match self.own() {
            Ok(own) if self.configured.iter().any(|key| key.0 == own.0) => Ok(None),
            Ok(own) => Ok(Some(format!("{}\n", own.0).into_bytes())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::other(format!(
                "a backup needs {}, so repair that file, or delete it if the key is lost: {error}",
                self.own_path.display()
            ))),
        })
    }

    pub fn seal(&self, secret: &str) -> io::Result<String> {
        let key = self.first()?;
        Ok(URL_SAFE_NO_PAD.encode(vault::seal(&key, &CONTEXT, secret.into())))
    }

    /// The secret, and whether it is sealed with the first key.
    pub fn open(&self, sealed: &str) -> Option<(String, bool)> {
        let keys: Vec<_> = self
            .configured
            .iter()
            .cloned()
            .chain(self.own().ok())
            .collect();
        let (text, position) = vault::open(&keys, &CONTEXT, &URL_SAFE_NO_PAD.decode(sealed).ok()?)?;
        Some((String::from_utf8(text).ok()?, position == 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_opened() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored/sealed-secret-1");
        let keys = SecretKeys::new(
            &[Hidden("the vault key of this fixture".into())].into(),
            &stored,
        );
        let sealed = std::fs::read_to_string(stored.join("sealed.txt")).unwrap();
        assert_eq!(keys.open(sealed.trim()), Some(("a sample".into(), true)));
        assert_eq!(
            SecretKeys::new(&Arc::default(), &stored).open(sealed.trim()),
            None
        );
    }
}
