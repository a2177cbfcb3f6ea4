//! Keeps in the data directory when operators' proofs and grants were withdrawn, so that a restart revives no session.
//! The same file has the names of the accounts that revocations are compared with.

use daemon_base::{
    state_file::StateFile,
    view::{ActiveView, RESTORED},
};
use proto::identity::Claims;
use proto_ledger::control::{Control, Kind};
use serde::{Deserialize, Serialize};
use std::{
    collections::{HashMap, HashSet},
    io,
    path::Path,
    sync::Arc,
};

const VERSION: u32 = 1;

#[derive(PartialEq, Serialize, Deserialize)]
struct StoredWithdrawals {
    version: u32,
    withdrawn_ms: HashMap<String, u64>,
    /// What the next start lacks of these was withdrawn while the gateway did not run.
    #[serde(default)]
    present: HashSet<String>,
    #[serde(default)]
    accounts: Vec<Claims>,
}

fn file(data_dir: &Path) -> StateFile {
    StateFile {
        path: data_dir.join("withdrawals.json"),
        version_max: VERSION,
        bytes_max: 256 << 20,
        without_it: "to forget which sessions have ended",
    }
}

pub(super) fn load(views: &ActiveView, data_dir: &Path) -> io::Result<()> {
    if let Some(StoredWithdrawals {
        withdrawn_ms,
        present,
        accounts,
        ..
    }) = file(data_dir).read()?
    {
        views.add_withdrawals(withdrawn_ms, present);
        views.accounts.extend(accounts);
    }
    Ok(())
}

/// A backup does not say which ids other grants had before. So a session from before the restore
/// goes on only if its grant is in the backup, and has not changed since the session began.
pub(crate) fn write_for_restore(data_dir: &Path, control: &Control, now_ms: u64) -> io::Result<()> {
    let grants = control
        .iter(Kind::Grant)
        .map(|grant| (grant.name.clone(), grant.changed_ms));
    file(data_dir).write(&StoredWithdrawals {
        version: VERSION,
        withdrawn_ms: grants.chain([(RESTORED.to_owned(), now_ms)]).collect(),
        present: HashSet::new(),
        accounts: Vec::new(),
    })
}

/// Saves them whenever they change, until it is dropped.
pub(super) fn save(views: Arc<ActiveView>, data_dir: &Path) -> impl Future<Output = ()> + use<> {
    let file = file(data_dir);
    let mut changes = views.subscribe();
    changes.mark_changed();
    let mut saved = None;
    async move {
        loop {
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = views.accounts.changed.notified() => {}
            }
            let (withdrawn_ms, present) = views.withdrawals();
            let stored = StoredWithdrawals {
                version: VERSION,
                withdrawn_ms,
                present,
                accounts: views.accounts.find(|_| true),
            };
            if saved.as_ref() == Some(&stored) {
                continue;
            }
            match file
                .aside(move |file| file.write(&stored).map(|()| stored))
                .await
            {
                Ok(stored) => saved = Some(stored),
                Err(why) => {
                    tracing::warn!("a restart will forget which sessions have ended: {why}")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_and_revocations_are_read() {
        let views = ActiveView::default();
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
        load(&views, &stored.join("withdrawals-1-accounts")).unwrap();
        let ben = Claims::read(br#"{"iss":"https://id.example","sub":"ben"}"#).unwrap();
        assert!(views.may_have_revoked(Some(&ben), 1_741_003_200_000));
        assert!(!views.may_have_revoked(Some(&ben), 1_741_003_200_001));
        assert!(views.was_withdrawn("any", 1_741_000_000_000) && !views.had_grant("any"));
    }

    #[test]
    fn the_first_format_is_read() {
        let views = ActiveView::default();
        load(
            &views,
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/withdrawals-1"),
        )
        .unwrap();
        assert!(
            views.was_withdrawn("g", 1_741_003_200_000)
                && !views.was_withdrawn("g", 1_741_003_200_001)
        );
    }
}
