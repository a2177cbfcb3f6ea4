//! The trails of all wraps as one. Each counts as a node.

use super::{Wraps, refusal};
use daemon_base::{
    audit::{
        SharedFile,
        read::{Census, Question, Source, merge, rotated_files},
    },
    clock,
    hash::sha256,
};
use http::StatusCode;
use proto::admin::trail::{AuditLine, AuditPage, GetAudit, GetUsage, Usage};
use std::{path::PathBuf, time::Duration};

/// How long a trail is read for one call. The reply says where to go on.
const READ_TIME: Duration = Duration::from_secs(1);

struct WrapTrail {
    directory: PathBuf,
    /// Cursors name it by this, so it stays when another wrap appears.
    id: u64,
    source: Source,
}

/// Two entries may have one name in their records, so the title of an entry chooses its directory
/// in the place of the filter `server`.
fn trails(wraps: &Wraps, server: &mut Option<String>) -> Vec<WrapTrail> {
    let directories = match server.as_deref().map(|title| wraps.entry(title)) {
        Some(Ok(entry)) => {
            *server = None;
            vec![entry.server.state()]
        }
        Some(Err(_)) | None => wraps.directories.clone(),
    };
    let trail = |directory: PathBuf| {
        let path = directory.join(SharedFile::NAME);
        let is_there = path.exists() || rotated_files(&path).is_ok_and(|files| !files.is_empty());
        is_there.then(|| WrapTrail {
            id: u64::from_le_bytes(sha256(path.as_os_str().as_encoded_bytes()).as_chunks().0[0]),
            source: Source::Growing(path),
            directory,
        })
    };
    directories.into_iter().filter_map(trail).collect()
}

fn unreadable(why: String) -> anyhow::Error {
    refusal((StatusCode::BAD_REQUEST, why))
}

pub(super) fn find(wraps: &Wraps, mut query: GetAudit) -> anyhow::Result<AuditPage> {
    let trails = trails(wraps, &mut query.server);
    let question = || Question::new(&query).map_err(unreadable);
    let now_ms = clock::now().unix_ms;
    let mut parts = Vec::new();
    for trail in &trails {
        let deadline = clock::instant() + READ_TIME;
        let part = trail.source.open().part(question()?, trail.id, deadline);
        parts.push((trail.directory.display().to_string(), part));
    }
    let merged = merge(&question()?, parts, now_ms);
    let mut page = merged.page;
    for (at, text) in merged.lines.into_iter().rev() {
        let Ok(mut line) = serde_json::from_str::<AuditLine>(&text) else {
            page.damaged += 1;
            continue;
        };
        if let Some(entry) = wraps.entry_in(&trails[at].directory) {
            let policy = line.policy.as_mut().map(|policy| &mut policy.name);
            for name in policy.into_iter().chain(&mut line.server) {
                name.clone_from(&entry.title);
            }
        }
        page.lines.push(line);
    }
    Ok(page)
}

pub(super) fn usage(wraps: &Wraps, mut query: GetUsage) -> anyhow::Result<Usage> {
    let trails = trails(wraps, &mut query.server);
    let census = Census::new(&query).map_err(unreadable)?;
    let mut totals = census.totals();
    for trail in trails {
        let deadline = clock::instant() + READ_TIME;
        totals.add("", trail.source.open().usage(&census, trail.id, deadline));
    }
    Ok(totals.finish(query.limit))
}
