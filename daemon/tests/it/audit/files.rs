//! Files, without a gateway.

use super::audit;
use daemon_tests_support::{
    operator::{err, out},
    piped::Piped,
    setups::audit::{column, records},
    unix_ms,
};
use flate2::{Compression, write::GzEncoder};
use proto_ledger::time::rfc3339;
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Write as _},
    ops::Range,
    path::Path,
    process::{Output, Stdio},
};

/// 2025-03-03T00:00:00Z
const T0: u64 = 1_740_960_000_000;
const FILE: &str = "audit.jsonl";

fn line(tool: &str, unix_ms: u64, took_ms: u64, end: &str) -> String {
    let line = json!({
        "event": "request", "time": rfc3339(unix_ms), "request": format!("{unix_ms:032x}"), "grant": "g", "server": "s",
        "method": "tools/call", "tool": tool, "decision": "allow", "end": end, "latency_us": took_ms * 1_000,
    });
    format!("{line}\n")
}

/// A call each second, whose tool is named after that second.
fn calls(seconds: Range<u64>) -> String {
    let call = |second| line(&format!("t{second}"), T0 + second * 1_000, 5, "complete");
    seconds.map(call).collect()
}

fn names(seconds: Range<u64>) -> Vec<String> {
    seconds.map(|second| format!("t{second}")).collect()
}

fn at(second: u64) -> String {
    rfc3339(T0 + second * 1_000)
}

fn run(dir: &impl AsRef<Path>, arguments: &[&str]) -> Output {
    audit(arguments).current_dir(dir).output().unwrap()
}

#[track_caller]
fn tools(dir: &impl AsRef<Path>, arguments: &[&str]) -> Vec<String> {
    let output = run(dir, &[&[FILE, "--json"], arguments].concat());
    assert!(output.status.success(), "{}", err(&output));
    column(&records(&output), "tool")
}

fn with(text: impl AsRef<[u8]>) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(FILE), text).unwrap();
    dir
}

pub(super) fn gzip(text: &str) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(text.as_bytes()).unwrap();
    packed.finish().unwrap()
}

#[test]
fn rotated_and_compressed_files_are_read_once_and_in_order_from_either_end() {
    let dir = with(calls(7_000..7_100));
    let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    write("audit.jsonl.2.gz", &gzip(&calls(0..2_500)));
    write("audit.jsonl.1", calls(2_500..2_600).as_bytes());
    write(
        "audit.jsonl.20250303T020000.000Z",
        calls(2_600..7_000).as_bytes(),
    );
    write("audit.jsonl.bak", calls(0..1).as_bytes());
    assert_eq!(tools(&dir, &[]), names(0..7_100));
    assert_eq!(
        tools(&dir, &["audit.jsonl.1", "./audit.jsonl.2.gz"]),
        names(0..7_100)
    );
    assert_eq!(tools(&dir, &["--limit", "6999"]), names(101..7_100));
    let range = ["--since", &at(2_490), "--until", &at(2_610)];
    assert_eq!(tools(&dir, &range), names(2_490..2_610));
    assert_eq!(
        tools(&dir, &[&range[..], &["-n", "999"]].concat()),
        names(2_490..2_610)
    );

    let table = run(&dir, &[FILE]);
    assert_eq!(out(&table).lines().count(), 101);
    assert!(err(&table).contains("the newest 100"), "{}", err(&table));
}

#[test]
fn the_files_of_several_nodes_are_merged_by_time() {
    let of = |node: u64| {
        (0..1_700)
            .map(|n| calls(3 * n + node..3 * n + node + 1))
            .collect::<String>()
    };
    let dir = with(of(0));
    fs::write(dir.path().join("b"), of(1)).unwrap();
    fs::write(dir.path().join("c"), of(2)).unwrap();
    assert_eq!(tools(&dir, &["b", "c"]), names(0..5_100));
    assert_eq!(tools(&dir, &["b", "c", "-n", "4100"]), names(1_000..5_100));
}

#[test]
fn a_range_has_its_long_calls_and_is_found_without_reading_all_before_it() {
    // Their clients left long before their lines were written.
    let abandoned = (0..8_000).map(|n| line("left", T0 + n, 1, "cancelled"));
    let dir = with(
        [
            calls(0..100),
            "damaged\n".into(),
            calls(100..20_000),
            abandoned.collect(),
            calls(20_000..22_000),
            line("long", T0 + 19_995_500, 2_005_000, "complete"),
            line("earlier", T0 + 1_000, 22_000_000, "complete"),
        ]
        .concat(),
    );
    let range = ["--since", &at(19_995), "--until", &at(19_997)];
    for limit in [&[][..], &["-n", "10"]] {
        let output = run(&dir, &[&[FILE, "--json"], &range[..], limit].concat());
        assert_eq!(
            column(&records(&output), "tool"),
            ["t19995", "long", "t19996"]
        );
        assert_eq!(err(&output), "", "the damaged line is not even seen");
    }
    let all = run(&dir, &[FILE, "--tool", "none"]);
    assert!(err(&all).contains("1 damaged line"), "{}", err(&all));
}

#[test]
fn damaged_lines_are_counted_and_named_and_the_others_are_shown() {
    let half = &calls(9..10)[..90];
    let (first, long) = (calls(0..1).replace('\n', "\r\n"), "x".repeat(300_000));
    let text = format!(
        "\u{feff}{first}{half}\n\n{long}\n\0\0{}[1]\n{}{half}",
        calls(1..2),
        calls(2..3)
    );
    let dir = with(&text);
    for more in [&[][..], &["-n", "9"]] {
        let output = run(&dir, &[&[FILE, "--json"], more].concat());
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(column(&records(&output), "tool"), names(0..3));
        let place = format!("audit.jsonl at byte {}", 3 + first.len());
        assert!(
            err(&output).contains("4 damaged lines") && err(&output).contains(&place),
            "{}",
            err(&output)
        );
    }
    let counted = run(&dir, &[FILE, "--by", "grant", "--json"]);
    assert_eq!(records(&counted)[0]["calls"], 3);
    assert!(err(&counted).contains("4 damaged lines"));
    assert_eq!(counted.status.code(), Some(1));
    assert_eq!(run(&dir, &[FILE, "--search", "t9"]).status.code(), Some(1));
    assert_eq!(tools(&with(calls(0..2).trim_end()), &[]), names(0..2));
}

#[test]
fn log_messages_among_the_records_are_no_damage_and_a_cut_record_among_them_is() {
    let log = "Started Tollgate.\n2031-03-01T09:30:00Z  INFO daemon::server: ready\n";
    let whole = format!("{log}{}{log}", calls(0..3));
    assert_eq!(tools(&with(&whole), &[]), names(0..3));
    let cut = format!("{whole}{}\n", &calls(3..4)[..60]);
    assert_eq!(run(&with(cut), &[FILE]).status.code(), Some(1));
}

#[test]
fn a_file_that_cannot_be_read_is_named_and_fails_the_command_after_the_others() {
    let dir = with(calls(5_000..5_001));
    let packed = gzip(&calls(0..5_000));
    fs::write(
        dir.path().join("audit.jsonl.1.gz"),
        &packed[..packed.len() / 2],
    )
    .unwrap();
    fs::write(
        dir.path().join("audit.jsonl.2.zst"),
        b"\x28\xb5\x2f\xfd....",
    )
    .unwrap();
    let output = run(&dir, &[FILE, "--json"]);
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(column(&records(&output), "tool").last().unwrap(), "t5000");
    for words in ["audit.jsonl.1.gz cannot be read", "compressed with zstd"] {
        assert!(err(&output).contains(words), "{}", err(&output));
    }
}

#[test]
fn the_lines_that_a_release_wrote_are_read_whole() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/rules-4");
    let stored = fs::read_to_string(Path::new(dir).join(FILE)).unwrap();
    let output = run(&dir, &[FILE, "--json"]);
    assert_eq!(
        (out(&output), err(&output)),
        (stored.clone(), String::new())
    );
    let piped = audit(&["-", "--json"])
        .stdin(File::open(Path::new(dir).join(FILE)).unwrap())
        .output();
    assert_eq!(out(&piped.unwrap()), stored);
    let denied = out(&run(&dir, &[FILE, "--denied"]));
    assert!(
        denied.contains("2025-03-03 12:00:02  spender  s       echo  deny"),
        "{denied}"
    );
    assert_eq!(tools(&dir, &["--request", "6158D210"]), ["echo"]);
    let usage = records(&run(
        &dir,
        &[FILE, "--by", "grant", "--grant", "spend*", "--json"],
    ));
    assert_eq!(
        (&usage[0]["calls"], &usage[0]["denied"]),
        (&json!(2), &json!(1))
    );
    assert_eq!(usage[0]["amounts"][0]["units"], 31_500_000);
}

#[test]
fn times_are_taken_as_people_write_them_in_their_zone() {
    let now_ms = unix_ms();
    let ago = |tool: &str, minutes: u64| line(tool, now_ms - minutes * 60_000, 1, "complete");
    let dir = with(
        [
            calls(0..1),
            calls(7_200..7_201),
            ago("days", 4_000),
            ago("hour", 80),
            ago("now", 1),
        ]
        .concat(),
    );
    for (since, first) in [
        ("1h", "now"),
        ("-1h30m", "hour"),
        ("2 hours ago", "hour"),
        ("Yesterday", "hour"),
        ("1w", "days"),
        ("2025-03-03", "t0"),
        ("2025-03-03 01:00", "t7200"),
        ("2025-03-03T01:00:00+01:00", "t0"),
    ] {
        assert_eq!(tools(&dir, &["--since", since])[0], first, "{since}");
    }
    let mut west = audit(&[FILE, "--since", "2025-03-02 20:00", "--until", "2025-03-03"]);
    let west = out(&west.current_dir(&dir).env("TZ", "EST5").output().unwrap());
    assert!(
        west.starts_with("TIME (EST)") && west.contains("2025-03-02 21:00:00"),
        "{west}"
    );
    assert_eq!(west.lines().count(), 2);
}

#[test]
fn mistakes_are_explained() {
    let dir = with("");
    for (arguments, code, words) in [
        (&[FILE, "--since", "60"][..], 2, "15m"),
        (&[FILE, "--since", "03/04/2031"], 2, "2031-03-01"),
        (
            &[FILE, "--since", "today", "--until", "today"],
            1,
            "must be earlier",
        ),
        (&[FILE, "--by", "user"], 2, "grant, person, server, tool"),
        (&[FILE, "--request", "xyz"], 1, "hexadecimal"),
        (&["missing"], 1, "cannot read missing"),
        (&["--state", "missing"], 1, "has no audit.jsonl"),
        (&["--socket", "missing"], 1, "--wrap"),
        (&[FILE], 0, "no record matches"),
        (&[FILE, "--tool", "s_echo"], 0, "without the prefix"),
    ] {
        let output = run(&dir, arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}");
        assert!(
            err(&output).contains(words),
            "{arguments:?}: {}",
            err(&output)
        );
    }
}

#[test]
fn following_survives_a_half_written_line_and_a_rotation() {
    let dir = with(calls(0..20));
    let follower = Piped::start(audit(&[FILE, "--json", "--follow", "-n", "1"]).current_dir(&dir));
    let next = || -> Value { follower.receive()["tool"].take() };
    assert_eq!(next(), "t19");
    let path = dir.path().join(FILE);
    let mut file = File::options().append(true).open(&path).unwrap();
    let long = line("long", T0, 21_000, "complete");
    write!(file, "{}{}", calls(20..21), &long[..50]).unwrap();
    assert_eq!(next(), "t20");
    write!(file, "{}", &long[50..]).unwrap();
    fs::rename(&path, dir.path().join("audit.jsonl.20250303T000022.000Z")).unwrap();
    fs::write(&path, calls(22..23)).unwrap();
    assert_eq!([next(), next()], ["long", "t22"]);
}

#[test]
fn a_closed_pipe_is_no_error() {
    let dir = with(calls(0..5_000));
    for form in ["--json", "--csv", "--since=2020-01-01"] {
        let mut command = audit(&[FILE, form]);
        command
            .current_dir(&dir)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        BufReader::new(child.stdout.take().unwrap()).lines().next();
        let output = child.wait_with_output().unwrap();
        assert_eq!((output.status.code(), &*err(&output)), (Some(0), ""));
    }
}

/// The shell's count of bytes read includes that of the command for which it has waited.
#[cfg(target_os = "linux")]
#[test]
fn paging_through_a_compressed_file_reads_it_a_few_times_in_either_direction() {
    let dir = with(calls(40_000..40_001));
    let packed = gzip(&calls(0..40_000));
    fs::write(dir.path().join("audit.jsonl.1.gz"), &packed).unwrap();
    let bytes_read = |arguments: &str| {
        let script = format!("\"$0\" audit {FILE} --json {arguments} > found; cat /proc/$$/io");
        let mut shell = daemon_tests_support::program("sh");
        shell.args(["-c", &script, daemon_tests_support::tollgate_binary()]);
        let text = out(&shell.current_dir(&dir).output().unwrap());
        let bytes: Option<usize> = text.split_whitespace().flat_map(str::parse).next();
        let found = fs::read_to_string(dir.path().join("found")).unwrap();
        [found.lines().count(), bytes.unwrap()]
    };
    let [_, without_paging] = bytes_read("--limit 1");
    for arguments in ["", "--limit 40001"] {
        let [lines, bytes] = bytes_read(arguments);
        assert_eq!(lines, 40_001);
        let times = (bytes - without_paging) / packed.len();
        assert!(times < 7, "{arguments}: {times} times");
    }
}
