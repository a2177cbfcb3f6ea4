//! Damage in the log of a real node.

use crate::harness::{begin, lease, open, run, settings};
use cluster::{handle::OpenError, log::Log, wire::Operate};
use proto_ledger::control::{Change, Kind};
use std::{fs, os::unix::fs::FileExt as _};

#[test]
fn after_a_clean_stop_every_flipped_bit_leaves_the_whole_state_or_stops_the_node() {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let dir = dir.unwrap();
    let (cluster, node) = run(async {
        let handle = open(dir.path()).unwrap();
        let session = begin(&handle).await;
        lease(&handle, session, 1, 10).await.verdict.unwrap();
        let revocation = Change {
            kind: Kind::Grant,
            name: "g".into(),
            body: Some((*br#"{"revoked":true}"#).into()),
            expect: None,
            by: "test".into(),
        };
        handle.operate(Operate::Control(revocation)).await.unwrap();
        handle.shutdown().await;
        (handle.cluster(), handle.node())
    });
    let (log, snapshots) = (dir.path().join("log"), dir.path().join("snapshots"));
    let bounds = settings(dir.path()).ledger;
    let state = || {
        let found = Log::open(&log, &snapshots, cluster, node)?.recover(bounds)?;
        Ok::<_, OpenError>((found.hard_state, found.snapshot, found.entries))
    };
    let whole = state().unwrap();
    let (mut refused, mut harmless) = (0, 0);
    for entry in fs::read_dir(&log).unwrap() {
        let path = entry.unwrap().path();
        let file = fs::File::options().write(true).open(&path).unwrap();
        let mut bytes = fs::read(&path).unwrap();
        for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, 1 << bit))) {
            bytes[at] ^= bit;
            file.write_all_at(&bytes, 0).unwrap();
            let place = format!("{}, byte {at}, bit {bit}", path.display());
            match state() {
                Ok(found) => {
                    assert_eq!(found, whole, "{place}");
                    harmless += 1;
                }
                Err(OpenError::Damaged { path: named, .. }) if named == path => {
                    refused += 1;
                    if refused % 500 == 0 {
                        let said = open(dir.path()).unwrap_err().to_string();
                        assert!(said.contains("tollgate cluster remove"), "{said}");
                    }
                }
                Err(error) => panic!("{place}: {error}"),
            }
            assert!(fs::read(&path).unwrap() == bytes, "{place}: it was changed");
            bytes[at] ^= bit;
        }
        file.write_all_at(&bytes, 0).unwrap();
    }
    println!("{refused} flips were refused, {harmless} did no harm");
    assert!(refused > 5_000, "{refused}");
    assert_eq!(state().unwrap(), whole);
}
