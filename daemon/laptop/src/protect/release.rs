//! Remembers the newest release that has worked with the user's rules.
//!
//! A process that has outlasted an upgrade cannot tell a key of a newer release from a typo. By this
//! note it knows that rules which it cannot read may be right, and stricter than its own.

use super::{
    policy_folder,
    server::{STATE_FOLDER, home},
};
use daemon_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
pub(super) const OWN: &str = env!("CARGO_PKG_VERSION");

#[derive(Serialize, Deserialize)]
struct Note {
    version: u32,
    release: String,
    /// The policies have been through [`policy_folder::spell_out_exceptions`].
    #[serde(default)]
    entries_add_up: bool,
}

fn file() -> Option<StateFile> {
    Some(StateFile {
        path: home().ok()?.join(STATE_FOLDER).join("newest-release.json"),
        version_max: VERSION,
        bytes_max: 1 << 10,
        without_it: "and run `tollgate protect`",
    })
}

fn noted() -> Option<Note> {
    file()?.read().ok()?
}

/// Notes this release, after bringing the policies of an earlier one up to date. Where that fails,
/// older processes go on with their last good rules.
pub(super) fn note() {
    let earlier = noted();
    let is_converted = earlier.as_ref().is_some_and(|note| note.entries_add_up);
    if let Some(file) = file()
        && earlier
            .is_none_or(|note| is_newer(OWN, &note.release) || note.release == OWN && !is_converted)
    {
        let _ = file.write(&Note {
            version: VERSION,
            release: OWN.to_owned(),
            entries_add_up: is_converted
                || home().is_ok_and(|home| policy_folder::spell_out_exceptions(&home).is_ok()),
        });
    }
}

/// Whether a release newer than this one has worked with the rules.
pub(super) fn is_superseded() -> bool {
    noted().is_some_and(|note| is_newer(&note.release, OWN))
}

pub(super) fn is_newer(one: &str, other: &str) -> bool {
    let numbers = |release: &str| -> Vec<u64> {
        release
            .split(['.', '-', '+'])
            .map_while(|part| part.parse().ok())
            .collect()
    };
    numbers(one) > numbers(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_compared_by_their_numbers() {
        assert!(is_newer("0.10.0", "0.9.3") && is_newer("1.0.0-rc.1", "0.3.0"));
        assert!(!is_newer("0.3.0", "0.3.0") && !is_newer("damaged", "0.3.0"));
    }
}
