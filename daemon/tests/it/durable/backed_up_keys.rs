//! Which keys a backup has, and what a restore says where one is missing (docs/src/restore.md).

use daemon_tests_support::{
    Gate, ask, eventually, new_token,
    operator::{admin_with, done},
    program,
    setups::{
        import::assert_says,
        stored::{FIXTURES, Home},
    },
    told, tollgate_binary,
};
use proto::admin::editor::SealSecret;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

pub(super) fn is_in(bytes: &[u8], key: &[u8]) -> bool {
    let key = key.trim_ascii();
    bytes.windows(key.len()).any(|window| window == key)
}

/// Restores into the data directory of a gateway that has ended. Returns all that the command has
/// printed, as an error if it failed.
pub(super) fn restore(gate: &Gate, backup: &[u8]) -> Result<String, String> {
    fs::write(gate.path("backup"), backup).unwrap();
    let output = program(tollgate_binary())
        .current_dir(&gate.dir)
        .env("STATE_DIRECTORY", gate.state.path())
        .args(["cluster", "restore", "backup", "--config", "tollgate.yaml"])
        .output()
        .unwrap();
    if output.status.success() {
        Ok(told(&output))
    } else {
        Err(told(&output))
    }
}

fn backup(gate: &Gate) -> Vec<u8> {
    let made = ask(gate, &["cluster", "snapshot", "-"]);
    assert!(made.status.success(), "{}", told(&made));
    made.stdout
}

/// Stores the server `crm` with a sealed key, and returns `secrets.key`.
fn store_sealed(gate: &Gate) -> Vec<u8> {
    let sealed = admin_with(gate, &SealSecret {}, new_token().text).unwrap();
    let headers = json!({ "X-Key": { "sealed": sealed.sealed } });
    let document = json!({ "url": "http://127.0.0.1:9/mcp", "headers": headers });
    let file = gate.path("crm.json");
    fs::write(&file, document.to_string()).unwrap();
    done(gate, &["server", "put", "crm", file.to_str().unwrap()]);
    fs::read(gate.state.path().join("secrets.key")).unwrap()
}

fn lose_disk(gate: &mut Gate) {
    gate.signal(Signal::KILL);
    gate.wait();
    fs::remove_dir_all(gate.state.path()).unwrap();
}

/// The names of the files below this folder that have the key.
fn files_with(folder: &Path, key: &[u8]) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            found.extend(files_with(&entry.path(), key));
        } else if fs::read(entry.path()).is_ok_and(|bytes| is_in(&bytes, key)) {
            found.push(entry.file_name().into_string().unwrap());
        }
    }
    found
}

#[test]
fn the_own_key_travels_in_a_backup_but_never_in_the_log_or_its_snapshots() {
    let mut gate = Gate::start("");
    let key = store_sealed(&gate);
    let backup = backup(&gate);
    assert!(is_in(&backup, &key));
    assert_eq!(files_with(gate.state.path(), &key), ["secrets.key"]);

    lose_disk(&mut gate);
    assert!(!restore(&gate, &backup).unwrap().contains("warning"));
    assert_eq!(files_with(gate.state.path(), &key), ["secrets.key"]);
    let file = gate.state.path().join("secrets.key");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let gate = gate.restart_ended();
    eventually("the server is active", || {
        let shown = told(&ask(&gate, &["server", "list"]));
        shown.contains("crm") && !shown.contains("not active")
    });
    assert_eq!(files_with(gate.state.path(), &key), ["secrets.key"]);
}

#[test]
fn a_backup_has_neither_the_authoritys_key_nor_a_vault_key_even_if_that_was_the_own_key() {
    let mut gate = Gate::start("");
    let own = store_sealed(&gate);
    gate.signal(Signal::INT);
    gate.wait();
    let vault = new_token().text;
    fs::write(gate.path("vault.key"), &vault).unwrap();
    fs::write(gate.path("old.key"), &own).unwrap();
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let cluster = format!(
        "cluster: {{ listen: '{}' }}\n",
        socket.local_addr().unwrap()
    );
    drop(socket);
    gate.rewrite(&format!(
        "{cluster}auth: {{ vault_key: [{{ file: vault.key }}, {{ file: old.key }}] }}\n"
    ));
    let mut init = program(tollgate_binary());
    init.current_dir(&gate.dir)
        .env("STATE_DIRECTORY", gate.state.path());
    let made = init.args(["cluster", "init"]).output().unwrap();
    assert!(made.status.success(), "{}", told(&made));
    let mut gate = gate.restart_ended();
    let backup = backup(&gate);
    let authority = fs::read_to_string(gate.state.path().join("ca.key")).unwrap();
    let authority = authority.lines().nth(1).unwrap();
    for key in [&own[..], vault.as_bytes(), authority.as_bytes()] {
        assert!(!is_in(&backup, key));
    }

    lose_disk(&mut gate);
    assert!(!restore(&gate, &backup).unwrap().contains("their keys"));
    fs::remove_dir_all(gate.state.path()).unwrap();
    gate.rewrite("auth: { vault_key: { file: vault.key } }\n");
    assert_says(&restore(&gate, &backup).unwrap(), "sealed them: crm\n");
}

#[test]
fn no_backup_is_made_without_a_key_that_cannot_be_read() {
    let gate = Gate::start("");
    store_sealed(&gate);
    fs::write(gate.state.path().join("secrets.key"), "").unwrap();
    let made = ask(&gate, &["cluster", "snapshot", "-"]);
    assert!(!made.status.success() && made.stdout.is_empty());
    assert_says(&told(&made), "secrets.key, so repair that file");
}

#[test]
fn a_restore_takes_no_damaged_key_and_replaces_no_other() {
    let mut gate = Gate::start("");
    store_sealed(&gate);
    let backup = backup(&gate);
    lose_disk(&mut gate);
    let mut flipped = backup.clone();
    flipped[backup.len() - 50] ^= 1;
    assert_says(&restore(&gate, &flipped).unwrap_err(), "does not match");
    let cut = &backup[..backup.len() - 50];
    assert_says(&restore(&gate, cut).unwrap_err(), "ends too early");

    let file = gate.state.path().join("secrets.key");
    fs::write(&file, "another").unwrap();
    assert_says(&restore(&gate, &backup).unwrap_err(), "move it away");
    assert_eq!(fs::read(&file).unwrap(), b"another");
    fs::remove_file(file).unwrap();
    restore(&gate, &backup).unwrap();
}

#[test]
fn an_older_backup_names_the_servers_that_need_their_keys_again() {
    let home = Home::of("backup-key-1");
    let said = home.run("cluster restore bc6481a4.state");
    assert_says(&said, "is a voter of cluster");
    assert_says(&said, "need their keys again");
    assert_says(&said, "sealed them: crm, search\n");

    // As the warning advises, with the key that the other backup of this gateway has.
    let donor = Home::of("backup-key-1");
    donor.run("cluster restore backup.state");
    fs::copy(
        donor.path("data/secrets.key"),
        home.path("data/secrets.key"),
    )
    .unwrap();
    assert_servers_are_active(&home);
}

#[test]
fn the_first_format_of_a_backup_with_a_key_opens_whole() {
    let stored = fs::read(format!("{FIXTURES}/backup-key-1/backup.state")).unwrap();
    assert!(
        is_in(&stored, cluster::snapshot_file::SECRETS_KEY_MAGIC),
        "a new version of this section needs a fixture"
    );
    let home = Home::of("backup-key-1");
    let said = home.run("cluster restore backup.state");
    assert!(!said.contains("warning"), "{said}");
    assert_servers_are_active(&home);
}

fn assert_servers_are_active(home: &Home) {
    let gate = home.serve("tollgate.yaml");
    eventually("the three servers are active", || {
        let listed = ask(&gate, &["server", "list", "--json"]);
        let listed: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        let servers = listed["resources"].as_array().into_iter().flatten();
        servers.filter(|server| server["state"] == "active").count() == 3
    });
}
