//! The trail of `tollgate wrap`.

use super::audit;
use daemon_tests_support::{
    operator::{err, out},
    piped::{Piped, denial},
    program,
    setups::audit::{column, records},
    tollgate_binary,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};
use tempfile::TempDir;

fn home(tools: &Value) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let policy = json!({ "version": "1", "default": "deny", "tools": tools });
    fs::write(home.path().join("files.json"), policy.to_string()).unwrap();
    home
}

fn command(home: &TempDir, more: &[&str]) -> Command {
    let mut command = program(tollgate_binary());
    command.args(["wrap", "-c", "files.json"]).args(more);
    command.current_dir(home).env("XDG_STATE_HOME", home.path());
    command
}

fn wrap(home: &TempDir, more: &[&str]) -> Piped {
    Piped::start(command(home, more).args(["--", tollgate_binary(), "demo", "server", "--stdio"]))
        .initialized()
}

fn recorded(home: &TempDir) -> Vec<Value> {
    let output = audit(&["--state", "state", "--json"])
        .current_dir(home)
        .output()
        .unwrap();
    assert_eq!(err(&output), "");
    records(&output)
}

#[test]
fn calls_denials_and_amounts_are_recorded_without_the_values_of_arguments() {
    let spend =
        json!({ "counter": "spend", "window": "366d", "max": 2.5, "increment_from": "args.cost" });
    let each = json!({ "counter": "calls", "window": "366d", "max": 5 });
    let home = home(&json!({ "echo": { "limits": [spend] }, "reject": { "limits": [each] } }));
    let mut wrap = wrap(&home, &[]);
    for _ in 0..2 {
        wrap.call("echo", &json!({ "text": "hunter2", "cost": 1.5 }));
    }
    wrap.call("reject", &json!({ "code": -32601 }));
    let denied = wrap.call("delete_x", &json!({}));
    let run = |arguments: &[&str]| {
        audit(arguments)
            .arg("--wrap")
            .env("XDG_STATE_HOME", home.path())
            .output()
            .unwrap()
    };
    let output = run(&["--json"]);
    assert!(!out(&output).contains("hunter2"));
    let lines = records(&output);
    assert_eq!(
        column(&lines, "decision"),
        ["allow", "deny", "allow", "deny"]
    );
    assert_eq!(column(&lines, "end"), ["complete"; 4]);
    assert_eq!(lines[0]["argument_keys"], json!(["text", "cost"]));
    assert_eq!(lines[2]["limits"][0]["settled"], "refunded");
    assert_eq!(
        lines[3]["request"],
        denied["result"]["_meta"]["dev.tollgate/denial"]["requestId"]
    );
    assert_eq!(
        out(&run(&["--by", "server,tool", "--csv"])),
        "server,tool,calls,denied,amounts\nfiles,echo,2,1,spend 1.5\nfiles,delete_x,1,1,\nfiles,reject,1,0,\n"
    );
}

#[test]
fn wraps_share_a_trail_that_is_private_rotated_and_bounded() {
    let home = home(&json!({ "echo": {} }));
    let state = home.path().join("state");
    drop(wrap(&home, &["--state", "state"]));
    let file = state.join("audit.jsonl");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let blank = " ".repeat(1_023) + "\n";
    fs::write(&file, blank.repeat((8 << 10) - 8)).unwrap();
    for second in 0..5 {
        fs::write(
            state.join(format!("audit.jsonl.20250303T00000{second}.000Z")),
            "",
        )
        .unwrap();
    }
    std::thread::scope(|scope| {
        for mut wrap in [(); 3].map(|()| wrap(&home, &["--state", "state"])) {
            scope.spawn(move || (0..30).for_each(|_| assert_eq!(denial(&wrap.echo()), None)));
        }
    });
    assert_eq!(column(&recorded(&home), "tool"), ["echo"; 90]);
    let names = fs::read_dir(&state)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    assert_eq!(
        names
            .filter(|name| name.to_string_lossy().starts_with("audit"))
            .count(),
        1 + 4
    );
    assert!(file.metadata().unwrap().len() < 1 << 20);
}

#[test]
fn a_call_that_the_server_never_answers_is_recorded_as_cut() {
    let home = home(&json!({ "echo": {} }));
    let mut wrap = Piped::start(&mut command(
        &home,
        &["--state", "state", "--", "sh", "-c", "read -r line"],
    ));
    wrap.send(
        json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": "echo" } }),
    );
    wrap.finish();
    let lines = recorded(&home);
    assert_eq!(
        [column(&lines, "decision"), column(&lines, "end")],
        [["allow"], ["cut"]]
    );
}

#[test]
fn a_call_that_waits_for_a_person_is_recorded_once_with_its_approval() {
    let home = home(&json!({ "echo": { "approve": [{ "message": "Really?" }] } }));
    let mut wrap = wrap(&home, &["--state", "state", "--hold", "50ms"]);
    assert_eq!(denial(&wrap.echo()), Some("approval"));
    let lines = recorded(&home);
    assert_eq!(
        [column(&lines, "decision"), column(&lines, "code")],
        [["deny"], ["approval"]]
    );
    assert!(
        column(&lines, "approval")[0].starts_with("apr_"),
        "{lines:?}"
    );
}

#[test]
fn while_the_trail_cannot_be_written_calls_are_denied_and_no_record_is_lost() {
    let home = home(&json!({ "echo": {} }));
    let mut wrap = wrap(&home, &["--state", "state"]);
    let file = home.path().join("state/audit.jsonl");
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert_eq!(denial(&wrap.echo()), None);
    assert_eq!(denial(&wrap.echo()), Some("audit"));
    fs::remove_dir(&file).unwrap();
    assert_eq!(denial(&wrap.echo()), None);
    assert_eq!(column(&recorded(&home), "code"), ["-", "audit", "-"]);
}

#[test]
fn the_call_that_ran_as_the_disk_filled_is_recorded_at_the_next_start() {
    let home = home(&json!({ "echo": {} }));
    let mut first = wrap(&home, &["--state", "state"]);
    let file = home.path().join("state/audit.jsonl");
    fs::remove_file(&file).unwrap();
    fs::create_dir(&file).unwrap();
    assert_eq!(denial(&first.echo()), None);
    first.finish();
    fs::remove_dir(&file).unwrap();
    wrap(&home, &["--state", "state"]).finish();
    let lines = recorded(&home);
    let calls = lines.iter().filter(|line| line["tool"] == "echo");
    assert_eq!(calls.count(), 1, "{lines:?}");
}

#[test]
fn without_a_directory_to_write_to_a_wrap_runs_no_call_unless_its_trail_is_off() {
    let home = home(&json!({ "echo": {} }));
    let nowhere = ["--state", "files.json/state"];
    let mut warned = wrap(&home, &nowhere);
    assert_eq!(
        [denial(&warned.echo()), denial(&warned.echo())],
        [Some("audit"); 2]
    );
    let (_, log) = warned.finish();
    assert!(log.contains("--audit off"), "{log}");
    assert!(log.contains("2 audit records are lost"), "{log}");

    let required = command(&home, &nowhere)
        .args(["--audit", "required", "--", "true"])
        .output()
        .unwrap();
    assert!(
        required.status.code() == Some(1) && err(&required).contains("--state"),
        "{required:?}"
    );

    wrap(
        &home,
        &["--state", "state", "--audit", "off", "--pin", "off"],
    )
    .echo();
    assert!(!home.path().join("state").exists());
}

#[test]
fn a_call_that_a_kill_has_cut_is_recorded_once_by_the_next_wrap() {
    let home = home(&json!({ "echo": {}, "progress": {} }));
    let start = || wrap(&home, &["--state", "state"]);
    let mut killed = start();
    killed.echo();
    let params = json!({ "name": "progress", "arguments": { "steps": 500, "ms": 100 }, "_meta": { "progressToken": 1 } });
    killed.send(json!({ "jsonrpc": "2.0", "id": 9, "method": "tools/call", "params": params }));
    assert_eq!(killed.receive()["method"], "notifications/progress");
    let count = |text: &str| {
        fs::read_to_string(home.path().join("state/audit.jsonl"))
            .unwrap()
            .matches(text)
            .count()
    };
    drop(start());
    assert_eq!(count("unknown"), 0, "its process still runs");
    killed.child.kill().unwrap();
    killed.child.wait().unwrap();
    drop([start(), start()]);
    assert_eq!(
        ["echo", "progress", "unknown", "unclean_end"].map(count),
        [1; 4]
    );
}

#[test]
fn a_trail_that_opens_late_gets_the_earlier_denials_too() {
    let home = home(&json!({ "echo": {} }));
    let file = home.path().join("state/audit.jsonl");
    fs::create_dir_all(&file).unwrap();
    let mut wrap = wrap(&home, &["--state", "state"]);
    assert_eq!(denial(&wrap.echo()), Some("audit"));
    fs::remove_dir(&file).unwrap();
    assert_eq!(denial(&wrap.echo()), None);
    assert_eq!(column(&recorded(&home), "code"), ["audit", "-"]);
}
