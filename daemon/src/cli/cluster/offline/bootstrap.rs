//! The time within which empty voters may begin a cluster.
//!
//! Voters that have all lost their data look like those of a first start, so only their installer
//! can tell the two apart. The Helm chart writes a deadline to a file, and names that in the
//! environment: an image of an earlier release would reject a new key in the configuration.

use daemon_base::{clock, file};
use proto_ledger::time::{parse_rfc3339, rfc3339};
use std::{env, path::Path};

const DEADLINE_BYTES_MAX: u64 = 64;

/// Whether `cluster.join.bootstrap` still applies. If not, the log says what to do.
pub(super) fn is_in_time() -> bool {
    let Some(path) = env::var_os("TOLLGATE_BOOTSTRAP_DEADLINE_FILE") else {
        return true;
    };
    let Err(why) = check_deadline(Path::new(&path), clock::now().unix_ms) else {
        return true;
    };
    tracing::warn!(
        "this voter has no data, and will only join a running cluster: {why}. If all voters have \
         lost their data, restore a backup. To begin an empty cluster, upgrade the chart with \
         `voters.bootstrap=true` and delete the voters' pods"
    );
    false
}

fn check_deadline(path: &Path, now_ms: u64) -> Result<(), String> {
    let unknown = |why: String| format!("{} names no time to begin one ({why})", path.display());
    let text = file::bytes(path, DEADLINE_BYTES_MAX).map_err(|why| unknown(why.to_string()))?;
    let deadline_ms = parse_rfc3339(String::from_utf8_lossy(&text).trim()).map_err(unknown)?;
    if now_ms >= deadline_ms {
        return Err(format!(
            "the time to begin one ended at {}",
            rfc3339(deadline_ms)
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deadline_that_lies_ahead_lets_a_cluster_begin() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deadline");
        let now_ms = parse_rfc3339("2031-03-01T09:30:00Z").unwrap();
        assert!(
            check_deadline(&path, now_ms).is_err(),
            "the file is missing"
        );
        for (text, may_begin) in [
            ("2031-03-01T09:30:01Z\n", true),
            ("2031-03-01T09:30:00Z", false),
            ("", false),
            ("tomorrow", false),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(check_deadline(&path, now_ms).is_ok(), may_begin, "{text}");
        }
    }
}
