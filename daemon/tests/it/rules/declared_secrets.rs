//! What a server's document declares to be a secret is replaced in that server's replies, whatever
//! its name and its form (docs/src/mask-kinds.md).

use daemon_tests_support::{
    Gate, Token,
    calls::text,
    eventually, new_token,
    operator::{Operator, admin_with},
    piped::Piped,
    played::{Played, played, tools},
    program,
    setups::{
        import::assert_says,
        rules::{config, policy},
    },
    told, tollgate_binary,
};
use proto::admin::editor::SealSecret;
use serde_json::{Value, json};
use std::{fs, path::Path};
use tempfile::TempDir;

/// No guess takes these for secrets, and `${CHOSEN}` has the last one.
const VALUES: [&str; 6] = [
    "WinterHarbor2026!",
    "sunshine",
    "48151623",
    r#"{"town":"Lima"}"#,
    "6f1c9a7e-3b52-4d80-9e14-a7c25d08b3f6",
    "correct horse",
];
const MASKED: &str = "[masked secret ";

/// Has each value in a file that is named by its position.
fn files() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (at, value) in VALUES.iter().enumerate() {
        fs::write(dir.path().join(at.to_string()), format!("{value}\n")).unwrap();
    }
    dir
}

fn file(dir: &TempDir, at: usize) -> String {
    dir.path().join(at.to_string()).display().to_string()
}

fn start(config: &str) -> Gate {
    let mut gateway = program(tollgate_binary());
    gateway.env("CHOSEN", VALUES[5]);
    Gate::start_by(gateway, config)
}

fn check(path: &Path, options: &[&str]) -> String {
    let mut check = program(tollgate_binary());
    check.env("CHOSEN", VALUES[5]).arg("check").arg(path);
    told(&check.args(options).output().unwrap())
}

/// A server whose tool returns its argument `message`.
fn repeating(is_modern: bool) -> Played {
    played(is_modern, |asked| match asked.method {
        "tools/call" => asked.text(asked.params["arguments"]["message"].as_str().unwrap()),
        _ => asked.result(tools(["echo"])),
    })
}

/// The values that reach an agent when the server repeats them.
fn readable(gate: &Gate, grant: &Token, values: &[&str]) -> Vec<String> {
    let is_readable = |value: &&&str| {
        let said = json!({ "message": format!("<{value}>") });
        let echoed = text(&gate.client("s", grant).call("echo", said).message());
        // The built-in server repeats its arguments as JSON.
        let is_plain = echoed.replace('\\', "").contains(&format!("<{value}>"));
        assert!(is_plain || echoed.contains(MASKED), "{value}: {echoed}");
        is_plain
    };
    let found = values.iter().filter(is_readable);
    found.map(ToString::to_string).collect()
}

/// The names that `check` prints for `s`, in alphabetical order.
fn printed_names(checked: &str) -> Vec<&str> {
    let (_, names) = checked
        .split_once("server s: replies never show the secrets `")
        .unwrap_or_else(|| panic!("{checked}"));
    names.split_once("`;").unwrap().0.split("`, `").collect()
}

/// `names` has the name of each of [`VALUES`].
fn each_is_hidden_until_its_name_is_unmasked(server: &Value, keys: &Value, names: [&str; 6]) {
    let grant = new_token();
    let hiding = config(server, keys.clone(), &[&grant]);
    let gate = start(&hiding);
    assert_eq!(readable(&gate, &grant, &VALUES), [""; 0]);
    let mut sorted = names;
    sorted.sort_unstable();
    let checked = check(&gate.path("tollgate.yaml"), &[]);
    assert_eq!(printed_names(&checked), sorted);
    for (name, value) in names.into_iter().zip(VALUES) {
        let lifted = format!("baseline: {{ except: [{{ server: s, unmask: {name} }}] }}\n");
        let gate = start(&format!("{hiding}{lifted}"));
        assert_eq!(readable(&gate, &grant, &VALUES), [value], "{name}");
    }
}

#[test]
fn the_secrets_of_a_command_are_hidden_and_unmask_lifts_each_also_under_a_mask() {
    let dir = files();
    let path = [0, 1, 2, 3, 4].map(|at| file(&dir, at));
    let script = format!("exec {} demo server --stdio", tollgate_binary());
    let server = json!({
        "command": "sh", "same_user": true,
        "args": ["-c", script, format!("--license=${{file:{}}}", path[4])],
        "env": {
            "DB_PASSWORD": { "file": path[0] },
            "DB": format!("db://${{file:{}}}:${{file:{}}}@host", path[1], path[2]),
            "s3_login": { "file": path[3], "prefix": "json:" },
            "PHRASE": { "env": "CHOSEN" },
        },
    });
    let names = [
        "DB_PASSWORD",
        &path[1],
        &path[2],
        "s3_login",
        &path[4],
        "PHRASE",
    ];
    let mask = json!({ "all_tools": { "mask": [{ "find": ["secrets"] }] } });
    for keys in [json!({}), mask] {
        each_is_hidden_until_its_name_is_unmasked(&server, &keys, names);
    }
}

#[test]
fn the_secrets_in_headers_and_in_a_url_are_hidden_and_unmask_lifts_each() {
    let dir = files();
    let remote = repeating(true);
    let path = [0, 1, 2, 3, 4].map(|at| file(&dir, at));
    let mut server = remote.at(&format!(
        "${{file:{}}}/mcp?pin=${{file:{}}}",
        path[4], path[2]
    ));
    server["headers"] = json!({
        "Authorization": format!("Bearer ${{file:{}}}", path[0]),
        "X-Word": { "file": path[1] },
        "X-Login": { "file": path[3] },
        "X-Phrase": { "env": "CHOSEN" },
    });
    let names = [
        "Authorization",
        "X-Word",
        &path[2],
        "X-Login",
        &path[4],
        "X-Phrase",
    ];
    each_is_hidden_until_its_name_is_unmasked(&server, &json!({}), names);
}

#[test]
fn the_sealed_secrets_of_a_stored_server_are_hidden_and_check_names_them() {
    let remote = repeating(true);
    let policies = format!(
        "policies: {}\n",
        json!({ "p": { "inline": policy(json!({})) } })
    );
    let gate = start(&policies);
    let seal = |secret: &str| admin_with(&gate, &SealSecret {}, secret.to_owned()).unwrap();
    let [token, word, pin] = ["Bearer WinterHarbor2026!", VALUES[1], VALUES[2]].map(seal);
    let mut server = remote.at(&format!(
        "${{sealed:{}}}?pin=${{sealed:{}}}",
        word.sealed, pin.sealed
    ));
    server["headers"] = json!({ "Authorization": { "sealed": token.sealed } });
    fs::create_dir_all(gate.path("folder/servers")).unwrap();
    let document = gate.path("folder/servers/s.json");
    fs::write(&document, server.to_string()).unwrap();
    let operator = Operator::today(gate.path("admin/admin.sock"));
    operator.done(&format!("server put s {}", document.display()));
    let grant = operator.token("grant create --id g --server s=p");
    assert_eq!(readable(&gate, &grant, &VALUES[..3]), [""; 0]);

    for checked in [
        check(&gate.path("tollgate.yaml"), &["--live"]),
        check(&gate.path("folder"), &[]),
    ] {
        let names = ["Authorization", "sealed-1", "sealed-2"];
        assert_eq!(printed_names(&checked), names);
    }
    gate.rewrite(&(policies + "baseline: { except: [{ server: s, unmask: sealed-2 }] }\n"));
    eventually("the exception applies", || {
        readable(&gate, &grant, &VALUES[..3]) == [VALUES[2]]
    });
}

#[test]
fn other_values_are_still_guessed_at() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("secrets")).unwrap();
    let files = [
        ("s.PROJECT-2", "PLATFORM"),
        ("s.PASSWORD", "sunshine"),
        ("short", "7 bytes"),
        ("other.OWNER", "ana-lima"),
    ];
    for (name, value) in files {
        fs::write(dir.path().join("secrets").join(name), value).unwrap();
    }
    let mut server = json!({ "command": tollgate_binary(), "args": ["demo", "server", "--stdio"], "same_user": true });
    server["env"] = json!({
        "PROJECT": { "file": "secrets/s.PROJECT-2" }, "PASSWORD": { "file": "secrets/s.PASSWORD" },
        "SHORT": { "file": "secrets/short" }, "OWNER": { "file": "secrets/other.OWNER" },
        "DB_PASSWORD": "WinterHarbor2026!", "ONE": "${PATH}", "TWO": "${env:PATH}",
    });
    let grant = new_token();
    let gate = Gate::start_in(dir, &config(&server, json!({}), &[&grant]));
    let path = std::env::var("PATH").unwrap();
    let guessed = ["PLATFORM", "sunshine", "7 bytes", VALUES[0], &path];
    assert_eq!(readable(&gate, &grant, &guessed), guessed);
    assert_eq!(readable(&gate, &grant, &["ana-lima"]), [""; 0]);
    let checked = check(&gate.path("tollgate.yaml"), &[]);
    assert_says(&checked, "write `{ server: s, unmask: OWNER }` under");
    assert_eq!(printed_names(&checked), ["OWNER"]);
}

#[test]
fn an_unmasked_secret_stays_out_of_the_log() {
    let dir = files();
    let script = format!(
        "echo started $WORD >&2; exec {} demo server --stdio",
        tollgate_binary()
    );
    let server = json!({
        "command": "sh", "args": ["-c", script], "same_user": true,
        "env": { "WORD": { "file": file(&dir, 1) } },
    });
    let grant = new_token();
    let lifted = "baseline: { except: [{ server: s, unmask: WORD }] }\n";
    let gate = start(&(config(&server, json!({}), &[&grant]) + lifted));
    assert_eq!(readable(&gate, &grant, &[VALUES[1]]), [VALUES[1]]);
    eventually("the line is logged", || gate.log().contains("started ***"));
}

#[test]
fn wrap_hides_what_a_header_reads_from_a_file() {
    let dir = files();
    let remote = repeating(false);
    fs::write(dir.path().join("p.json"), policy(json!({})).to_string()).unwrap();
    let mut wrap = program(tollgate_binary());
    wrap.current_dir(&dir)
        .env("HOME", dir.path())
        .env("XDG_STATE_HOME", dir.path())
        .args(["wrap", "--policy", "p.json", "--upstream"])
        .arg(remote.entry()["url"].as_str().unwrap())
        .args(["--header", &format!("X-Word: ${{file:{}}}", file(&dir, 1))]);
    let mut client = Piped::start(&mut wrap).initialized();
    let echoed = text(&client.call("echo", &json!({ "message": VALUES[1] })));
    assert!(echoed.starts_with(MASKED), "{echoed}");
}

#[test]
fn the_keys_inside_a_declared_value_and_its_encoded_forms_are_hidden() {
    let dir = tempfile::tempdir().unwrap();
    let remote = repeating(true);
    let grant = new_token();
    let declared = |name: &str, value: &str| {
        fs::write(dir.path().join(name), value).unwrap();
        json!({ "file": dir.path().join(name) })
    };
    let mut server = remote.at("mcp");
    server["headers"] = json!({
        "X-Hook": declared("hook", "https://a.test/s/q8Zr3LkT0vXw7NbY2mHc/x?key=Winter2026x"),
        "X-Base": declared("base", "postgres://app:Harbor2026@db/production?ssl=verify-full"),
        "X-Test": declared("test", "postgres://postgres:postgres@db/test"),
        "Authorization": declared("basic", "Basic Ym9iOlNwcmluZzIwMjYh"),
        "X-Phrase": declared("phrase", "Sommer 2026/a&b!"),
        "X-Login": declared("login", r#"{"town":"Lima"}"#),
    });
    let gate = start(&config(&server, json!({}), &[&grant]));
    let said = [
        "q8Zr3LkT0vXw7NbY2mHc",
        "Winter2026x",
        "Harbor2026",
        "Spring2026!",
        "Sommer+2026%2Fa%26b%21",
        "%7B%22town%22%3A%22Lima%22%7D",
        "production",
        "verify-full",
        "postgres",
    ];
    assert_eq!(readable(&gate, &grant, &said), said[6..]);
}
