//! Data of a newer release is called newer, is left as it is, and is told from damage.

use crate::harness::{begin, now, open, run};
use aws_lc_rs::digest::{SHA256, digest};
use cluster::{codec, identity, log::Log, replica::Persist, setup, snapshot_file};
use proto_ledger::{command::RULES_VERSION, limit::ledger::Bounds};
use raft::eraftpb::{Entry, HardState};
use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};
use tempfile::TempDir;

const NEXT_RULES: u8 = RULES_VERSION as u8 + 1;

/// The directory of a node that has run, and its snapshot.
fn stopped_node() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let handle = open(dir.path()).unwrap();
        begin(&handle).await;
        handle.shutdown().await;
    });
    let snapshot = snapshot_file::path(&dir.path().join("snapshots"), 1);
    (dir, snapshot)
}

#[track_caller]
fn is_called_newer(error: impl Display) {
    let text = error.to_string();
    assert!(text.contains("a newer release"), "{text}");
    assert!(
        !text.contains("damaged") && !text.contains("empty"),
        "{text}"
    );
}

fn rehashed(mut file: Vec<u8>) -> Vec<u8> {
    file.truncate(file.len() - SHA256.output_len());
    let hash = digest(&SHA256, &file);
    [&file, hash.as_ref()].concat()
}

/// The places of the versions in a snapshot: of the file, the manifest, the first record and the rules.
fn versions(file: &[u8], dir: &Path) -> [usize; 4] {
    let behind = |part: &[u8]| {
        let found = file.windows(part.len()).position(|bytes| bytes == part);
        found.unwrap() + part.len()
    };
    let cluster = identity::peek(dir).unwrap().unwrap().cluster;
    // Two lengths stand between the description and the first record: of its chunk, and its own.
    let record = behind(b"null}") + 8;
    [7, behind(b":["), record, behind(&cluster.to_le_bytes())]
}

#[test]
fn a_newer_snapshot_is_kept_by_a_node_and_refused_as_a_backup() {
    let (dir, snapshot) = stopped_node();
    let good = fs::read(&snapshot).unwrap();
    for at in versions(&good, dir.path()) {
        let mut newer = good.clone();
        newer[at] += 1;
        let newer = rehashed(newer);
        fs::write(&snapshot, &newer).unwrap();
        is_called_newer(open(dir.path()).err().unwrap());
        is_called_newer(setup::recover(dir.path(), Bounds::default(), None, now()).unwrap_err());
        let empty = tempfile::tempdir().unwrap();
        let restore =
            || setup::restore(empty.path(), &snapshot, "a", None, Bounds::default(), now());
        is_called_newer(restore().unwrap_err());
        assert_eq!(fs::read(&snapshot).unwrap(), newer);

        // The newer release has restored the backup, and this one is the first to start.
        fs::write(&snapshot, &good).unwrap();
        restore().unwrap();
        fs::write(empty.path().join("first.state"), &newer).unwrap();
        is_called_newer(open(empty.path()).err().unwrap());
    }
    run(async { open(dir.path()).unwrap().shutdown().await });
}

#[test]
fn a_higher_version_under_a_wrong_hash_is_damage() {
    let (dir, snapshot) = stopped_node();
    let good = fs::read(&snapshot).unwrap();
    // The version of the file itself says how its hash is made.
    for at in &versions(&good, dir.path())[1..] {
        let mut damaged = good.clone();
        damaged[*at] += 1;
        fs::write(&snapshot, damaged).unwrap();
        let text = open(dir.path()).err().unwrap().to_string();
        assert!(
            text.contains("damaged") && !text.contains("newer"),
            "{text}"
        );
    }
}

#[test]
fn a_newer_log_entry_stops_the_node() {
    // Format, time, rules, the number of commands, and each command's variant.
    for data in [
        vec![codec::VERSION + 1],
        vec![codec::VERSION, 0, NEXT_RULES, 0],
        vec![codec::VERSION, 0, NEXT_RULES, 1, 200],
    ] {
        let (dir, _) = stopped_node();
        commit(dir.path(), data);
        run(async {
            let handle = open(dir.path()).unwrap();
            let mut failed = handle.failed();
            let failure = failed.wait_for(Option::is_some).await.unwrap().clone();
            is_called_newer(failure.unwrap());
            handle.shutdown().await;
        });
        is_called_newer(setup::recover(dir.path(), Bounds::default(), None, now()).unwrap_err());
    }
}

/// Appends a committed entry to the log of a stopped node.
fn commit(dir: &Path, data: Vec<u8>) {
    let who = identity::peek(dir).unwrap().unwrap();
    let (log, snapshots) = (dir.join("log"), dir.join("snapshots"));
    let mut log = Log::open(&log, &snapshots, who.cluster, who.node).unwrap();
    let found = log.recover(Bounds::default()).unwrap();
    let entry = Entry {
        index: found.entries.last().unwrap().index + 1,
        term: found.hard_state.term,
        data: data.into(),
        ..Entry::default()
    };
    let hard_state = HardState {
        commit: entry.index,
        ..found.hard_state
    };
    let write = Persist {
        entries: vec![entry],
        hard_state: Some(hard_state),
        must_sync: true,
        ..Persist::default()
    };
    log.write(&[write]).unwrap();
}

#[test]
fn a_newer_identity_or_nonce_stops_the_node() {
    let (dir, _) = stopped_node();
    for (name, version, field) in [
        ("identity", identity::VERSION + 1, ""),
        ("identity", identity::VERSION * 10, ""),
        ("identity", identity::VERSION, "\"later\": true,"),
        ("nonce", identity::VERSION + 1, ""),
    ] {
        let path = dir.path().join(name);
        let good = fs::read_to_string(&path).unwrap();
        let json = good.split_once('\n').unwrap().1.trim_end();
        let json = json.replacen('{', &format!("{{{field}"), 1);
        let hash = digest(&SHA256, json.as_bytes());
        let hash: String = hash.as_ref().iter().map(|b| format!("{b:02x}")).collect();
        fs::write(&path, format!("tollgate-{version} {hash}\n{json}\n")).unwrap();
        is_called_newer(open(dir.path()).err().unwrap());
        fs::write(&path, good).unwrap();
    }
}

#[test]
fn a_newer_frame_is_called_newer() {
    let frame = [codec::VERSION + 1, 0, 0];
    is_called_newer(codec::take_request(&frame).unwrap_err());
    is_called_newer(codec::take_response(&frame).unwrap_err());
}
