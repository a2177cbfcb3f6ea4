//! Remembers in the data directory where the trail is written, so that readers hear of the records that an earlier sink has.

use crate::{settings::AuditSink, state_file::StateFile};
use serde::{Deserialize, Serialize};
use std::{io, path::Path};

/// Every start leaves this file in the data directory.
pub(super) const FILE: &str = "audit-sink.json";
const VERSION: u32 = 1;

/// The sink before the present one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlierSink {
    /// A file's path, or words for another sink.
    name: String,
    /// When it was replaced, milliseconds since 1970.
    pub(super) until_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredSinks {
    version: u32,
    present: String,
    earlier: Option<EarlierSink>,
}

impl EarlierSink {
    /// Notes the sink of this start, and returns the one before it.
    pub(super) fn note(data_dir: &Path, sink: &AuditSink, now_ms: u64) -> io::Result<Option<Self>> {
        let file = StateFile {
            path: data_dir.join(FILE),
            version_max: VERSION,
            bytes_max: 64 << 10,
            without_it: "to forget where earlier records are",
        };
        let present = match sink {
            AuditSink::File(file) => file.path.canonicalize()?.display().to_string(),
            AuditSink::Stdout => "standard output".to_owned(),
            AuditSink::Syslog(_) => "syslog".to_owned(),
        };
        let earlier = match file.read::<StoredSinks>()? {
            Some(stored) if stored.present == present => return Ok(stored.earlier),
            stored => stored.map(|stored| Self {
                name: stored.present,
                until_ms: now_ms,
            }),
        };
        let stored = StoredSinks {
            version: VERSION,
            present,
            earlier,
        };
        file.write(&stored).map(|()| stored.earlier)
    }

    /// Whether its file is gone. If the present trail reaches back before the change, it is that file at its new place.
    pub(super) fn is_gone(&self) -> bool {
        self.name.starts_with('/') && !Path::new(&self.name).exists()
    }

    pub(super) fn remark(&self) -> String {
        format!(
            "`audit.sink` was changed at {}: earlier records went to {}",
            proto_ledger::time::rfc3339(self.until_ms),
            self.name
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/stored/audit-sink-1");
        let earlier = EarlierSink::note(&stored, &AuditSink::Stdout, 0)
            .unwrap()
            .unwrap();
        assert_eq!(
            earlier,
            EarlierSink {
                name: "syslog".into(),
                until_ms: 1_741_003_200_000
            }
        );
    }
}
