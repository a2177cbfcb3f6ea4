//! The state in each fixture, read by a node whose clock the test sets.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use cluster::{codec, handle::Settings, identity, log::Log, node, snapshot_file, wire::Counters};
use daemon_base::seal::Sealer;
use daemon_core::servers::sessions::{Holder, Session};
use daemon_tests_support::{
    PATIENCE,
    setups::{
        releases::AA4567E,
        stored::{BUDGET, CALLS, FIXTURES, Fixture, OPENED_MS, WRITTEN_MS},
    },
};
use proto_ledger::{
    command::{Command, RULES_VERSION},
    control::{Control, Kind},
    limit::{HashKey, ledger::Bounds},
    time::Now,
};
use serde_json::Value;
use std::{fs, sync::Arc};

fn has_every_document(control: &Control, fixture: &Fixture) {
    let kinds = [Kind::Server, Kind::Policy, Kind::Grant];
    let all: Vec<_> = kinds.iter().flat_map(|kind| control.iter(*kind)).collect();
    let mut versions: Vec<_> = all
        .iter()
        .map(|found| (found.version, &*found.name))
        .collect();
    versions.sort_unstable();
    let wanted = [
        (1, "tickets"),
        (3, "budget"),
        (4, "calls"),
        (5, "spender"),
        (9, "caller"),
        (10, "revoked"),
    ];
    assert_eq!((&versions[..], control.version()), (&wanted[..], 11));
    for resource in all {
        assert!(
            resource.changed_ms.abs_diff(WRITTEN_MS) < 120_000,
            "{resource:?}"
        );
        assert!(resource.by.contains("uid"), "{resource:?}");
    }
    let body = |kind, name| {
        let body = control.get(kind, name).unwrap().body.as_deref();
        str::from_utf8(body.unwrap()).unwrap()
    };
    assert_eq!(
        [BUDGET, CALLS],
        ["budget", "calls"].map(|name| body(Kind::Policy, name))
    );
    assert!(body(Kind::Server, "tickets").contains("${user}"));
    for (name, policy) in [
        ("spender", "budget"),
        ("caller", "calls"),
        ("revoked", "calls"),
    ] {
        let grant: Value = body(Kind::Grant, name).parse().unwrap();
        assert_eq!(grant["servers"]["s"], policy, "{grant}");
        assert_eq!(grant["revoked"] == true, name == "revoked", "{grant}");
        let hash = daemon_base::hash::sha256(fixture.token(name).text.as_bytes());
        let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(grant.to_string().contains(&hash), "{grant}");
    }
}

#[test]
fn every_data_directory_and_backup_has_its_documents_and_counters() {
    Fixture::each(|fixture| {
        let loaded = snapshot_file::load_any(&fixture.backup(), Bounds::default());
        let (backup, info) =
            loaded.unwrap_or_else(|error| panic!("the backup does not open: {error}"));
        has_every_document(backup.control(), fixture);

        let (dir, began) = (fixture.data_dir(), daemon_base::clock::now());
        let clock = move || {
            let now = daemon_base::clock::now();
            let unix_ms = OPENED_MS + (now.boot_ns - began.boot_ns) / 1_000_000;
            Now { unix_ms, ..now }
        };
        let opened = node::open(Settings::single_node(
            dir.path().to_owned(),
            Arc::new(clock),
        ));
        let node =
            opened.unwrap_or_else(|error| panic!("the data directory does not open: {error}"));
        assert_eq!((node.name(), Some(node.secret().0)), ("first", info.secret));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            let session = node.wait_for_session(PATIENCE).await;
            assert!(
                session.is_ok(),
                "the log is not applied: {:?}",
                *node.failed().borrow()
            );
            let mut control = node.control();
            let whole = control.wait_for(|control| control.version() > 0 && control.is_complete());
            let control = tokio::time::timeout(PATIENCE, whole)
                .await
                .unwrap()
                .unwrap()
                .clone();
            has_every_document(&control, fixture);
            let all = Counters {
                most: 10,
                ..Counters::default()
            };
            let (mut rows, ..) = node.counters(all).await.unwrap();
            rows.sort_by_key(|row| row.used);
            let used = rows
                .iter()
                .map(|row| (row.used, backup.ledger().used(row.key), row.lost));
            // An amount from the arguments is counted in millionths.
            assert_eq!(
                used.collect::<Vec<_>>(),
                [(3, 3, 0), (31_500_000, 31_500_000, 0)]
            );
            node.shutdown().await;
        });
    });
}

/// Each backup is the state that the release had computed at one index of its log.
#[test]
fn a_log_with_fixed_and_rolling_limits_replays_to_the_states_that_aa4567e_had() {
    let home = AA4567E.home("limits");
    let node = identity::peek(&home.path("data")).unwrap().unwrap();
    let [log, snapshots] = ["data/log", "data/snapshots"].map(|name| home.path(name));
    let mut log = Log::open(&log, &snapshots, node.cluster, node.node).unwrap();
    let entries = log.recover(Bounds::default()).unwrap().entries;
    let mut backups = (0..=7).map(|number| {
        let file = home.path(&format!("backups/{number}.state"));
        snapshot_file::load_any(&file, Bounds::default()).unwrap().0
    });
    let mut machine = backups.next().unwrap();
    let mut has_allowances = false;
    for backup in backups {
        let indexes = machine.index() + 1..=backup.index();
        for index in indexes {
            let entry = entries.iter().find(|entry| entry.index == index).unwrap();
            if entry.data.is_empty() {
                machine.apply_empty(index);
                continue;
            }
            let batch = codec::decode_batch(&entry.data).unwrap();
            let mut commands = batch.commands.iter();
            has_allowances |= commands.any(|command| matches!(command, Command::Allow { .. }));
            machine.apply(index, &batch).unwrap();
        }
        assert_eq!(machine.hash(), backup.hash(), "at {}", backup.index());
    }
    assert!(has_allowances);
}

#[test]
fn every_session_id_opens_as_the_session_that_the_audit_lines_name() {
    Fixture::each_session(|fixture, id| {
        let identity = identity::peek(fixture.data_dir().path()).unwrap().unwrap();
        let holder = Holder {
            sealer: &Sealer::new(&identity.secret()),
            grant: "caller",
            endpoint: "s",
            unix_ms: OPENED_MS,
        };
        let session = Session::open(&id, holder).expect("the session id opens");
        assert_eq!(session.version, "2025-11-25");
        let audit = fixture.text("audit.jsonl").unwrap();
        let first: Value = audit.lines().next().unwrap().parse().unwrap();
        assert_eq!(first["session"], session.name.to_string());
    });
}

#[test]
fn every_version_of_a_format_has_a_fixture() {
    let seal_version = |id: &str| URL_SAFE_NO_PAD.decode(id).unwrap()[0].into();
    let digit = |byte: u8| u32::from(byte - b'0');
    let mut found: Vec<(&str, u32)> = Vec::new();
    for fixture in Fixture::all() {
        let (backup, info) = snapshot_file::load_any(&fixture.backup(), Bounds::default()).unwrap();
        let manifest = &serde_json::to_value(info).unwrap()["manifest"];
        let identity = fixture.text("data/identity").unwrap();
        found.extend([
            ("the rules", backup.rules_version()),
            ("snapshots", digit(fs::read(fixture.backup()).unwrap()[7])),
            ("records", manifest[0].as_u64().unwrap() as u32),
            (
                "the identity",
                digit(identity.as_bytes()["tollgate-".len()]),
            ),
        ]);
        found.extend(
            fixture
                .text("session-id")
                .map(|id| ("session ids", seal_version(&id))),
        );
    }
    let sealed = Sealer::new(&HashKey([0; 16])).seal(&[], &[], OPENED_MS);
    for (format, newest) in [
        ("the rules", RULES_VERSION),
        ("snapshots", digit(snapshot_file::MAGIC[7])),
        ("records", codec::VERSION.into()),
        ("the identity", identity::VERSION),
        ("session ids", seal_version(&sealed)),
    ] {
        for version in 1..=newest {
            assert!(
                found.contains(&(format, version)),
                "version {version} of {format} has no fixture: see {FIXTURES}/README.md"
            );
        }
    }
}
