//! Remembers the newest release that has worked with the user's rules.
//!
//! A process that has outlasted an upgrade cannot tell a key of a newer release from a typo. By this
//! note it knows that rules which it cannot read may be right, and stricter than its own.

use super::server::{STATE_FOLDER, home};
use crate::state_file::StateFile;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
pub(super) const OWN: &str = env!("CARGO_PKG_VERSION");

#[derive(Serialize, Deserialize)]
struct Note {
    version: u32,
    release: String,
}

fn file() -> Option<StateFile> {
    Some(StateFile {
        path: home().ok()?.join(STATE_FOLDER).join("newest-release.json"),
        version_max: VERSION,
        bytes_max: 1 << 10,
        without_it: "and run `tollgate protect`",
    })
}

fn noted() -> Option<String> {
    Some(file()?.read::<Note>().ok()??.release)
}

/// Notes this release. Where that fails, older processes go on with their last good rules.
pub(super) fn note() {
    if let Some(file) = file()
        && noted().is_none_or(|other| is_newer(OWN, &other))
    {
        let _ = file.write(&Note {
            version: VERSION,
            release: OWN.to_owned(),
        });
    }
}

/// Whether a release newer than this one has worked with the rules.
pub(super) fn is_superseded() -> bool {
    noted().is_some_and(|other| is_newer(&other, OWN))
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
