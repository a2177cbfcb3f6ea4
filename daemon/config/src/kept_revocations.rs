//! Remembers in the data directory whom each file of grants has revoked. A command that fails
//! leaves its output empty, and that must let nobody in, not even after a restart.

use daemon_base::state_file::StateFile;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{collections::BTreeMap, io, path::Path};

const VERSION: u32 = 1;

/// The `id` of each revoked grant with its `who` or its tokens, and each restriction,
/// by its entry of `grants_files`.
pub(crate) type Revocations = BTreeMap<String, Vec<Value>>;

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    files: Revocations,
}

fn file(data_dir: &Path) -> StateFile {
    StateFile {
        path: data_dir.join("revocations-of-files.json"),
        version_max: VERSION,
        bytes_max: 64 << 20,
        without_it: "to forget whom an empty file of grants had revoked",
    }
}

pub(super) fn read(data_dir: &Path) -> io::Result<Revocations> {
    let stored: Option<Stored> = file(data_dir).read()?;
    Ok(stored.map(|own| own.files).unwrap_or_default())
}

pub fn save(data_dir: &Path, files: &Revocations) -> io::Result<()> {
    if read(data_dir).is_ok_and(|known| known == *files) {
        return Ok(());
    }
    file(data_dir).write(&Stored {
        version: VERSION,
        files: files.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored/revocations-1");
        let files = read(&stored).unwrap();
        assert_eq!(files["/etc/tollgate/grants.yaml"][0]["who"]["sub"], "alice");
    }
}
