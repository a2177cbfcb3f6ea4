//! What the hook has seen of its client: that the client runs it, and whether denials hold.
//!
//! `status` relies on this where a client cannot be asked. A note that cannot be written changes no
//! judgement.

use super::report::Report;
use crate::protect::undo;
use daemon_base::{clock, hash::fingerprint, state_file::StateFile};
use daemon_config::client_files::{hooks::HookClient, startup::HookSettings};
use daemon_core::state::limiter::ReportedCallId;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
/// A call that passes renews the note only after this time, since each write waits for the disk.
const RENEWAL_MS: u64 = 60_000;
/// How many of the latest denials are remembered.
const DENIALS_MAX: usize = 256;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::protect) struct Observations {
    version: u32,
    pub last_run: Option<Moment>,
    denials: Vec<ReportedCallId>,
    /// The last call that has run although it was denied, as its client has named it.
    pub disobeyed: Option<(String, Moment)>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::protect) struct Moment {
    pub unix_ms: u64,
    /// The fingerprint of the client's file of hooks at that time, and of its reviews.
    settings: String,
}

impl Moment {
    fn now(client: HookClient) -> Self {
        Self {
            unix_ms: clock::now().unix_ms,
            settings: fingerprint(&HookSettings::text(client)),
        }
    }

    /// Whether the client's hooks are still as they were then.
    pub(in crate::protect) fn has_present_settings(&self, client: HookClient) -> bool {
        self.settings == Self::now(client).settings
    }
}

impl Observations {
    pub(in crate::protect) fn of(client: HookClient) -> Self {
        let stored = file(client).and_then(|own| own.read().ok().flatten());
        stored.unwrap_or_default()
    }

    /// `change` runs once without the lock, since it mostly changes nothing.
    fn update(client: HookClient, change: impl Fn(&mut Self)) -> Option<()> {
        let stored = Self::of(client);
        let mut unsaved = stored.clone();
        change(&mut unsaved);
        let file = file(client).filter(|_| unsaved != stored)?;
        let _lock = file.lock().ok()?;
        let mut present = Self::of(client);
        change(&mut present);
        present.version = VERSION;
        file.write(&present).ok()
    }
}

/// Notes that the hook has run before a call.
pub(super) fn note_judgement(report: &Report<'_>, is_denied: bool) {
    let now = Moment::now(report.client);
    Observations::update(report.client, |seen| {
        let is_recent = |last: &Moment| {
            last.settings == now.settings && last.unix_ms.abs_diff(now.unix_ms) < RENEWAL_MS
        };
        if !seen.last_run.as_ref().is_some_and(is_recent) {
            seen.last_run = Some(now.clone());
        }
        seen.denials.retain(|own| *own != report.id);
        if is_denied {
            seen.denials.insert(0, report.id.clone());
            seen.denials.truncate(DENIALS_MAX);
        }
    });
}

/// Notes that a call has run, and returns whether the hook had denied it.
pub(super) fn note_end(report: &Report<'_>) -> bool {
    let was_denied = Observations::of(report.client).denials.contains(&report.id);
    if was_denied {
        Observations::update(report.client, |seen| {
            seen.denials.retain(|own| *own != report.id);
            seen.disobeyed = Some((report.name.clone(), Moment::now(report.client)));
        });
    }
    was_denied
}

/// Each file of hooks has its own, since a variable of the client can choose another.
fn file(client: HookClient) -> Option<StateFile> {
    let name = fingerprint(&client.settings().to_string_lossy());
    Some(StateFile {
        path: undo::folder().ok()?.join(format!("{name}.observed.json")),
        version_max: VERSION,
        bytes_max: 4 << 20,
        without_it: "and make a call",
    })
}
