//! Makes the backups of `cluster.backups`, and deletes this node's oldest ones.
//!
//! The names of the files say when each was made, so a restart neither repeats nor skips one.

use cluster::{handle::Handle, snapshot_file::Attachments};
use daemon_base::{
    clock, metrics::Metrics, seal::secret::SecretKeys, settings::BackupSchedule,
    state_file::make_private, view::ActiveView,
};
use daemon_core::state::usage::Copies;
use jiff::{Timestamp, civil::DateTime, tz::TimeZone};
use std::{fs, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

const STAMP: &str = "%Y%m%dT%H%M%SZ";
const RETRY_PAUSE: Duration = Duration::from_mins(1);

pub(super) async fn run(
    schedule: BackupSchedule,
    handle: Handle,
    usage: Arc<Copies>,
    metrics: Arc<Metrics>,
    views: Arc<ActiveView>,
    data_dir: PathBuf,
) {
    // The first view says which keys are vault keys.
    let _ = views.subscribe().wait_for(|_| views.load().is_some()).await;
    loop {
        let keys = || SecretKeys::of_active(&views, &data_dir);
        let made = make_if_due(&schedule, &handle, &usage, keys).await;
        metrics.backup(made.is_ok());
        if let Err(error) = &made {
            tracing::error!(dir = %schedule.dir.display(), %error, "no backup was made (cluster.backups)");
        }
        sleep(made.unwrap_or(RETRY_PAUSE)).await;
    }
}

/// Returns the time until the next one is due.
async fn make_if_due(
    schedule: &BackupSchedule,
    handle: &Handle,
    usage: &Copies,
    keys: impl FnOnce() -> io::Result<SecretKeys>,
) -> io::Result<Duration> {
    let dir = schedule.dir.clone();
    let node = handle.name().to_owned();
    let earlier = spawn_blocking(move || of_node(&dir, &node)).await??;
    let now = clock::timestamp();
    // A file from the future must not keep a node whose clock was wrong from making backups.
    let age = (earlier.iter().rev())
        .find_map(|(made, _)| Duration::try_from(now.duration_since(*made)).ok());
    if let Some(age) = age.filter(|age| *age < schedule.every) {
        return Ok(schedule.every - age);
    }
    // An outdated state must not pass for the newest backup, and push a better one out.
    handle.catch_up().await.map_err(|own| {
        let time = proto_ledger::time::rfc3339(own.state_ms);
        io::Error::other(format!(
            "this node is out of touch with its cluster, and has the state of {time}"
        ))
    })?;
    let name = format!("{}-{}.snapshot", handle.name(), now.strftime(STAMP));
    let path = schedule.dir.join(name);
    let attachments = Attachments {
        totals: usage.backup().await,
        secrets_key: keys()?.for_backup(),
    };
    let written = handle.snapshot_to(path.clone(), attachments).await;
    written.map_err(io::Error::other)?;
    tracing::info!(path = %path.display(), "a backup was made");
    let surplus = (earlier.len() + 1).saturating_sub(schedule.keep);
    let oldest = earlier.into_iter().take(surplus);
    spawn_blocking(move || oldest.map(|(_, path)| path).try_for_each(fs::remove_file)).await??;
    Ok(schedule.every)
}

/// The backups of a node with their times, oldest first.
fn of_node(dir: &std::path::Path, node: &str) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    make_private(dir)?;
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        found.extend(
            time_of(&entry.file_name().to_string_lossy(), node).map(|time| (time, entry.path())),
        );
    }
    found.sort();
    Ok(found)
}

fn time_of(file: &str, node: &str) -> Option<Timestamp> {
    let stamp = (file.strip_prefix(node)?.strip_prefix('-')?).strip_suffix(".snapshot")?;
    TimeZone::UTC
        .to_timestamp(DateTime::strptime(STAMP, stamp).ok()?)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_backups_of_a_node_count() {
        assert_eq!(
            time_of("gate-19700101T000102Z.snapshot", "gate"),
            Timestamp::from_second(62).ok()
        );
        for other in [
            "gate-1-19700101T000102Z.snapshot",
            "gate-notes.snapshot",
            "gate-19700101T000102Z",
        ] {
            assert_eq!(time_of(other, "gate"), None, "{other}");
        }
    }
}
