//! The file that the hook leaves for each call that it lets pass, and that a `wrap` takes.
//!
//! Both clients give the hook and the server the same id for a call. A file is named after that id,
//! the server and the tool, so no other call finds it. A `wrap` takes it by renaming it, which works
//! once, and tells the hook after the call that a `wrap` has served that. The arguments are not in
//! the name, because somebody else's hook may change them on the way.

use super::names::spelled;
use crate::protect::server::{STATE_FOLDER, home};
use daemon_base::{
    clock,
    hash::sha256,
    state_file::{StateFile, make_private, private},
};
use daemon_config::client_files::hooks::HookClient;
use daemon_core::front::wrap::hook::HookReceipt;
use proto::scan::{Envelope, Object};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

const VERSION: u32 = 1;
const BYTES_MAX: u64 = 1 << 20;
/// How long a user may take to answer her client's question. Afterwards both judge the call.
const LIFE: Duration = Duration::from_secs(10 * 60);
const TAKEN: &str = "taken";

/// What the hook has done about one call.
#[derive(Serialize, Deserialize)]
pub(super) struct CallNote {
    version: u32,
    unix_ms: u64,
    /// What a `wrap` claims when it gets the call. `None`: the server's entry leads to no `wrap`.
    pub session: Option<String>,
    /// `None`: the hook has stepped back, so the `wrap` must judge the call in full.
    receipt: Option<HookReceipt>,
    /// The hash of the arguments for which the receipt holds.
    arguments: Option<String>,
    /// Where the hook counts the call as in flight.
    pub state: Option<PathBuf>,
}

/// The place of one call's note.
pub(super) struct CallFile(PathBuf);

impl CallNote {
    pub(super) fn new() -> Self {
        Self {
            version: VERSION,
            unix_ms: clock::now().unix_ms,
            session: None,
            receipt: None,
            arguments: None,
            state: None,
        }
    }

    pub(super) fn add_receipt(&mut self, receipt: HookReceipt, arguments: &[u8]) {
        self.receipt = Some(receipt);
        self.arguments = hash_of_arguments(arguments);
    }

    /// The receipt, if the hook has judged these very arguments.
    pub(super) fn receipt_for(self, arguments: &[u8]) -> Option<HookReceipt> {
        let receipt = self.receipt?;
        (self.arguments? == hash_of_arguments(arguments)?).then_some(receipt)
    }

    fn read(path: PathBuf) -> Option<Self> {
        let file = StateFile {
            path,
            version_max: VERSION,
            bytes_max: BYTES_MAX,
            without_it: "and call again",
        };
        file.read().ok().flatten()
    }

    fn is_fresh(&self, now_ms: u64) -> bool {
        Duration::from_millis(self.unix_ms.abs_diff(now_ms)) < LIFE
    }
}

fn hash_of(value: &Value) -> String {
    let hash = sha256(value.to_string().as_bytes());
    hex::encode(hash)
}

/// The client writes the arguments anew for the server, perhaps in another order.
fn hash_of_arguments(json: &[u8]) -> Option<String> {
    let mut arguments: Value = serde_json::from_slice(json).ok()?;
    arguments.sort_all_objects();
    Some(hash_of(&arguments))
}

impl CallFile {
    pub(super) fn new(client: HookClient, id: &str, server: &str, tool: &str) -> Option<Self> {
        let names = [server, tool].map(|name| spelled(client, name));
        let folder = home().ok()?.join(STATE_FOLDER).join("calls");
        Some(Self(folder.join(hash_of(&json!([
            client.name(),
            id,
            names
        ])))))
    }

    /// `None`: the client has not sent the call's id.
    pub(super) fn of_message(
        client: HookClient,
        server: &str,
        call: &Envelope<'_>,
    ) -> Option<Self> {
        let id = Object::read(call.meta?)?.text(client.habits().call_id_key)?;
        Self::new(client, &id, server, call.name.as_deref()?)
    }

    /// If nothing can be written, a `wrap` judges the call again.
    pub(super) fn leave(&self, note: &CallNote) -> Option<()> {
        let folder = self.0.parent()?;
        make_private(folder).ok()?;
        remove_old_files(folder);
        let _ = fs::remove_file(self.0.with_extension(TAKEN));
        let mut file = private().truncate(true).open(&self.0).ok()?;
        file.write_all(&serde_json::to_vec(note).ok()?).ok()
    }

    pub(super) fn take(&self) -> Option<CallNote> {
        let taken = self.0.with_extension(TAKEN);
        fs::rename(&self.0, &taken).ok()?;
        CallNote::read(taken).filter(|note| note.is_fresh(clock::now().unix_ms))
    }

    /// Removes the note after its call, and returns it if a `wrap` has taken it.
    pub(super) fn close(&self) -> Option<CallNote> {
        let taken = self.0.with_extension(TAKEN);
        let note = CallNote::read(taken.clone());
        let _ = fs::remove_file(taken);
        let _ = fs::remove_file(&self.0);
        note
    }
}

/// A client does not report every end of a call.
fn remove_old_files(folder: &Path) {
    let oldest = cluster_platform::clock::system_time() - LIFE;
    for file in fs::read_dir(folder).into_iter().flatten().flatten() {
        let written = file.metadata().and_then(|metadata| metadata.modified());
        if written.is_ok_and(|time| time < oldest) {
            let _ = fs::remove_file(file.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_receipt_is_read_and_lapses_after_ten_minutes() {
        let stored = "../tests/stored/hook-receipt-1/receipt.json";
        let note = CallNote::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(stored)).unwrap();
        assert!(note.is_fresh(note.unix_ms + 599_000));
        assert!(!note.is_fresh(note.unix_ms + 600_000));
        let receipt = note.receipt_for(br#"{ "b": 2, "a": 1 }"#).unwrap();
        assert_eq!(receipt.limits, [u128::MAX]);
    }

    #[test]
    fn the_receipts_of_bc6481a_hold_for_their_calls() {
        let stored = "../tests/stored/protect-bc6481a/.local/state/tollgate/calls";
        let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(stored)).unwrap();
        let notes = files.map(|file| CallNote::read(file.unwrap().path()).unwrap());
        let receipts = notes.map(|note| note.receipt_for(b"{}").unwrap());
        let mut questions: Vec<_> = receipts.map(|receipt| receipt.questions.len()).collect();
        questions.sort_unstable();
        assert_eq!(questions, [0, 1]);
    }
}
