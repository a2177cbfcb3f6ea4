//! Logs that are torn or damaged. A log that is dropped without [`Log::close`] is as a release without the file `stopped`
//! leaves it.

use super::*;
use std::ops::RangeInclusive;

const FIRST: &str = "log/0000000000000001.raftlog";
const SECOND: &str = "log/0000000000000002.raftlog";
/// The length of a file's header.
const HEADER: usize = 69;

/// Writes these entries one by one.
fn append(log: &mut Log, indexes: RangeInclusive<u64>) {
    for index in indexes {
        log.write(&[write(entries(index, index, 1), 1, index)])
            .unwrap();
    }
}

fn change(dir: &TempDir, name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = fs::read(dir.path().join(name)).unwrap();
    change(&mut bytes);
    fs::write(dir.path().join(name), &bytes).unwrap();
    bytes
}

fn refusal(dir: &TempDir) -> String {
    open(dir).err().expect("it is refused").to_string()
}

fn last_index(dir: &TempDir) -> u64 {
    found(&mut open(dir).unwrap()).last().unwrap().0
}

/// A log of three entries that was closed.
fn closed() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut log = begun(&dir);
    append(&mut log, 1..=3);
    log.close().unwrap();
    dir
}

#[test]
fn the_record_of_a_clean_stop_has_the_format_of_its_fixture() {
    let (dir, fixture) = (closed(), include_str!("stopped-1.txt"));
    let path = dir.path().join("log").join(stopped::NAME);
    assert_eq!(fs::read_to_string(path).unwrap(), fixture);
    assert_eq!(stopped::read(&dir.path().join("log")).len(), 2);
}

#[test]
fn after_a_clean_stop_no_end_is_torn_and_no_file_may_be_missing() {
    let dir = closed();
    let whole = change(&dir, FIRST, |_| {});
    for length in 0..whole.len() {
        fs::write(dir.path().join(FIRST), &whole[..length]).unwrap();
        assert!(refusal(&dir).contains("clean stop"), "{length}");
    }
    fs::remove_file(dir.path().join(FIRST)).unwrap();
    assert!(refusal(&dir).contains("it is missing"));
}

#[test]
fn an_outdated_record_of_a_clean_stop_protects_what_it_knows_and_no_more() {
    let dir = closed();
    let known = change(&dir, FIRST, |_| {}).len();
    append(&mut open(&dir).unwrap(), 4..=5);
    assert_eq!(last_index(&dir), 5);
    change(&dir, FIRST, |bytes| {
        bytes.truncate(bytes.len() - 7);
        bytes.resize(1 << 20, 0);
    });
    assert_eq!(last_index(&dir), 4);
    change(&dir, FIRST, |bytes| bytes.truncate(known - 7));
    assert!(refusal(&dir).contains("clean stop"));
}

#[test]
fn after_an_unclean_stop_only_the_last_write_may_be_bad() {
    let dir = tempfile::tempdir().unwrap();
    append(&mut begun(&dir), 1..=2);
    let before_last = change(&dir, FIRST, |_| {}).len();
    append(&mut open(&dir).unwrap(), 3..=3);
    let whole = change(&dir, FIRST, |bytes| bytes.resize(4_096, 0));
    for at in 0..before_last {
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << (at % 8);
        fs::write(dir.path().join(FIRST), &bytes).unwrap();
        assert!(refusal(&dir).contains("complete writes follow"), "{at}");
        assert_eq!(change(&dir, FIRST, |_| {}), bytes, "{at}");
    }
    // Any part of a write can be missing after a power loss.
    for missing in [0..16, 30..60, 100..200] {
        let mut bytes = whole.clone();
        bytes[before_last..][missing].fill(0);
        fs::write(dir.path().join(FIRST), &bytes).unwrap();
        assert_eq!(last_index(&dir), 2);
    }
}

#[test]
fn a_new_file_may_be_incomplete_or_have_the_batches_of_its_earlier_use() {
    let dir = closed();
    let first = change(&dir, FIRST, |_| {});
    for second in [
        &[][..],
        &[0; HEADER],
        &first[..20],
        &first[..HEADER],
        &first,
    ] {
        fs::write(dir.path().join(SECOND), second).unwrap();
        assert_eq!(last_index(&dir), 3);
    }
    append(&mut open(&dir).unwrap(), 4..=4);
    assert_eq!(last_index(&dir), 4);
    fs::remove_file(dir.path().join("log").join(stopped::NAME)).unwrap();
    change(&dir, FIRST, |bytes| bytes.truncate(bytes.len() - 1));
    assert!(refusal(&dir).contains("newer files follow"));
}

#[test]
fn files_that_the_engine_has_begun_again_in_its_first_format_are_read() {
    let dir = closed();
    fs::write(dir.path().join(SECOND), []).unwrap();
    let config = Config {
        dir: dir.path().join("log").to_str().unwrap().to_owned(),
        ..Config::default()
    };
    let engine = raft_engine::Engine::open(config).unwrap();
    let mut batch = LogBatch::default();
    batch
        .add_entries::<Indexed>(GROUP, &entries(4, 4, 1))
        .unwrap();
    engine.write(&mut batch, true).unwrap();
    drop(engine);
    assert_eq!(change(&dir, SECOND, |_| {})[HEADER - 9], 1, "its version");
    assert_eq!(last_index(&dir), 4);
}

#[test]
fn a_log_whose_files_were_rewritten_purged_and_reused_opens_after_any_stop() {
    let dir = closed();
    let config = Config {
        dir: dir.path().join("log").to_str().unwrap().to_owned(),
        target_file_size: ReadableSize(1 << 10),
        purge_threshold: ReadableSize(4 << 10),
        batch_compression_threshold: ReadableSize(0),
        ..Config::default()
    };
    let engine = Engine::open_with_file_system(config, Arc::new(files::Files)).unwrap();
    let killed = tempfile::tempdir().unwrap();
    for index in 4..=120 {
        let mut batch = LogBatch::default();
        batch
            .add_entries::<Indexed>(GROUP, &entries(index, index, 1))
            .unwrap();
        let first = index.saturating_sub(25);
        batch.add_command(GROUP, Command::Compact { index: first });
        engine.write(&mut batch, false).unwrap();
        if index % 20 == 0 {
            engine.purge_expired_files().unwrap();
        }
        if index % 13 == 0 {
            let _ = fs::remove_dir_all(killed.path().join("log"));
            fs::create_dir(killed.path().join("log")).unwrap();
            for file in fs::read_dir(dir.path().join("log")).unwrap() {
                let file = file.unwrap();
                fs::copy(
                    file.path(),
                    killed.path().join("log").join(file.file_name()),
                )
                .unwrap();
            }
            assert_eq!(open(&killed).unwrap().engine.last_index(GROUP), Some(index));
        }
    }
    drop(engine);
    assert!(!dir.path().join(FIRST).exists(), "nothing was purged");
    open(&dir).unwrap().close().unwrap();
    let log = open(&dir).unwrap();
    assert!(log.is_initialized());
    assert_eq!(log.engine.last_index(GROUP), Some(120));
}
