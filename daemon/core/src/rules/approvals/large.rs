//! Arguments that are too large for an approval. They stay where the call was asked about: in the memory of a node, or in the
//! state directory of `wrap`. A call that is repeated brings them back.

use daemon_base::{clock, file, hash::hash_token, lock};
use proto::{grant::TokenHash, held::arguments::SHOWN_BYTES_MAX};
use std::{
    collections::HashMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

/// Most memory for all of them, bytes. Beyond it, the grant that has most loses its oldest.
const BYTES_MAX: usize = 256 << 20;
/// No approval stays open for longer.
const FILE_LIFE: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Default)]
pub(super) struct LargeArguments(Mutex<HashMap<TokenHash, Kept>>);

#[derive(Debug)]
struct Kept {
    grant: String,
    text: Arc<str>,
    until: Instant,
}

impl LargeArguments {
    pub(super) fn keep(&self, sha256: TokenHash, grant: &str, text: Arc<str>, life: Duration) {
        let mut all = lock(&self.0);
        let kept = Kept {
            grant: grant.to_owned(),
            text,
            until: clock::instant() + life,
        };
        all.insert(sha256, kept);
        while all.values().map(|kept| kept.text.len()).sum::<usize>() > BYTES_MAX {
            let mut of_grants = HashMap::<&str, usize>::new();
            for kept in all.values() {
                *of_grants.entry(&kept.grant).or_default() += kept.text.len();
            }
            let first = all
                .iter()
                .min_by_key(|(_, kept)| (usize::MAX - of_grants[&*kept.grant], kept.until));
            let first = first.map(|(sha256, _)| *sha256);
            all.retain(|sha256, _| Some(*sha256) != first);
        }
    }

    pub(super) fn get(&self, sha256: TokenHash) -> Option<Arc<str>> {
        Some(lock(&self.0).get(&sha256)?.text.clone())
    }

    pub(super) fn sweep(&self) {
        lock(&self.0).retain(|_, kept| clock::instant() < kept.until);
    }
}

fn path(directory: &Path, sha256: TokenHash) -> PathBuf {
    let name = sha256.to_string().replace(':', "-");
    directory.join("arguments").join(name)
}

/// Also deletes the files of approvals that must have ended.
pub(super) fn save(directory: &Path, sha256: TokenHash, text: &str) -> io::Result<()> {
    let path = path(directory, sha256);
    let folder = path.parent().unwrap_or(directory);
    daemon_base::state_file::make_private(folder)?;
    for entry in fs::read_dir(folder)?.flatten() {
        let written = entry.metadata().and_then(|found| found.modified());
        if written.is_ok_and(|at| at + FILE_LIFE < clock::system_time()) {
            let _ = fs::remove_file(entry.path());
        }
    }
    io::Write::write_all(
        &mut daemon_base::state_file::private().open(path)?,
        text.as_bytes(),
    )
}

/// `None` also for a file that is not complete.
pub(super) fn load(directory: &Path, sha256: TokenHash) -> Option<Arc<str>> {
    let bytes = file::regular(&path(directory, sha256), SHOWN_BYTES_MAX as u64).ok()?;
    let text = String::from_utf8(bytes).ok()?;
    (hash_token(text.as_bytes()) == sha256).then(|| text.into())
}
