//! Runs the scripts of `scripts.yaml` under earlier releases and under this one. Their exit codes
//! and what they print on standard output must be the same.

use crate::neighbours::previous;
use daemon_tests_support::*;
use serde::Deserialize;
use serde_json::json;
use std::{collections::BTreeMap, fs, path::Path};

/// `up` and `down` start and stop the gateway of `gate/tollgate.yaml`, which `$C` names.
const PRELUDE: &str = r#"
C="--config $HOME/gate/tollgate.yaml"
up() {
  tollgate serve $C >>"$HOME/log" 2>&1 & gate=$!
  until tollgate status $C >/dev/null 2>&1; do kill -0 $gate || exit 99; sleep 0.1; done
}
down() { [ -z "$gate" ] || { kill $gate; wait $gate; gate=; }; }
call() { tollgate call "$@" --to "http://127.0.0.1:$PORT/mcp/s" --token-file "$HOME/token"; }
recorded() { until [ "$(grep -c tools/call "$HOME/log")" -ge "$1" ]; do sleep 0.1; done; }
changed() { sed "$1" gate/tollgate.yaml >gate/new.yaml; tollgate check --strict gate/new.yaml --against gate/tollgate.yaml >/dev/null; }
trap down EXIT
"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Script {
    name: String,
    run: String,
    /// The releases that behave otherwise, each with the wrong result that it had.
    #[serde(default)]
    corrects: BTreeMap<String, String>,
}

fn outcome(binary: &Path, script: &str, url: &str) -> (Option<i32>, String) {
    let home = tempfile::tempdir().unwrap();
    let (token, port) = (new_token(), free_port());
    for folder in ["bin", "gate"] {
        fs::create_dir(home.path().join(folder)).unwrap();
    }
    std::os::unix::fs::symlink(binary, home.path().join("bin/tollgate")).unwrap();
    let limits = json!([{ "counter": "c", "window": "366d", "max": 2 }]);
    let tools = json!({ "echo": { "limits": limits, "mask": [{ "find": "secrets" }] } });
    let policy = json!({ "version": "1", "default": "deny", "tools": tools });
    let config = format!(
        "listeners: [{{ address: '127.0.0.1:{port}' }}]\ncluster: {{ data_dir: data }}\n\
         bounds: {{ drain_delay: 0s }}\nservers: {{ s: {{ url: '{url}' }}, t: {{ url: '{url}' }} }}\n\
         policies: {{ p: {{ inline: {policy} }} }}\naccess: {{ all: {{ servers: {{ '*': p }}, except: [] }} }}\n\
         grants:\n- {{ id: g, label: s (imported from x), token_sha256: '{}', access: all }}\n",
        token.sha256
    );
    fs::write(home.path().join("gate/tollgate.yaml"), config).unwrap();
    fs::write(home.path().join("token"), &token.text).unwrap();
    let mut shell = program("timeout");
    shell.args(["120", "sh", "-c", &format!("{PRELUDE}{script}")]);
    shell.env_clear().current_dir(home.path());
    shell.env(
        "PATH",
        format!("{}/bin:/usr/bin:/bin", home.path().display()),
    );
    shell.envs(["HOME", "XDG_RUNTIME_DIR", "XDG_STATE_HOME"].map(|name| (name, home.path())));
    let output = shell.env("PORT", port.to_string()).output().unwrap();
    let code = output.status.code();
    assert!(
        !matches!(code, Some(99 | 124 | 127)),
        "{script}: {}",
        told(&output)
    );
    let printed = String::from_utf8_lossy(&output.stdout);
    (code, printed.replace(home.path().to_str().unwrap(), "~"))
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn ordinary_scripts_end_and_print_as_under_earlier_releases() {
    let document = proto::doc::parse(include_str!("scripts.yaml")).unwrap();
    let scripts: Vec<Script> = proto::doc::from_node(&document).unwrap();
    let server = upstream();
    let mut faults = Vec::new();
    for script in scripts {
        let today = outcome(tollgate_binary().as_ref(), &script.run, &server.url());
        println!("{}: {today:?}", script.name);
        for release in ["a46603c", "bc6481a"] {
            let then = outcome(&previous(release), &script.run, &server.url());
            if (then != today) != script.corrects.contains_key(release) {
                faults.push(format!(
                    "{}: {then:?} under {release}, and {today:?} today",
                    script.name
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
