//! The credentials and the state of `wrap` that e27973f stored, each used as its owner would use it.

use daemon_tests_support::{
    setups::stored::{Fixture, OPENED_MS, copy_of},
    *,
};
use serde_json::json;
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::mpsc::{Receiver, channel},
};

/// Credentials are bound to their server's URL, so its port is a fixed one.
const SERVER: &str = "127.0.0.1:17439";

/// Answers every request with 500, and reports the bearer tokens that it is sent.
fn bearer_tokens() -> Receiver<String> {
    let listener = TcpListener::bind(SERVER).unwrap();
    let (sender, tokens) = channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            for line in lines.take_while(|line| !line.is_empty()) {
                if let Some((_, token)) = line.split_once(": Bearer ") {
                    let _ = sender.send(token.to_owned());
                }
            }
            let _ = stream.write_all(b"HTTP/1.1 500 No\r\ncontent-length: 0\r\n\r\n");
        }
    });
    tokens
}

#[test]
fn sealed_credentials_and_the_tokens_of_login_reach_their_server() {
    let dir = copy_of("credentials-e27973f");
    let fixture = Fixture(dir.path().to_owned());
    let sent = bearer_tokens();

    let mut tools = program_at(tollgate_binary(), OPENED_MS);
    tools.args(["tools", &format!("http://{SERVER}/mcp")]);
    tools.env("XDG_STATE_HOME", dir.path().join("home"));
    tools.output().unwrap();
    assert_eq!(sent.try_iter().last(), Some(fixture.token("login").text));

    let config = fixture.text("tollgate.yaml").unwrap();
    let in_folder = |name| {
        config.replace(
            "data_dir: data",
            &format!("data_dir: {}", dir.path().join(name).display()),
        )
    };
    let restored = dir.path().join("restored.yaml");
    fs::write(&restored, in_folder("restored")).unwrap();
    let mut restore = program_at(tollgate_binary(), OPENED_MS);
    restore.args(["cluster", "restore"]).arg(fixture.backup());
    let output = restore.arg("-c").arg(restored).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    for folder in ["data", "restored"] {
        let gate = Gate::start_by(program_at(tollgate_binary(), OPENED_MS), &in_folder(folder));
        if folder == "restored" {
            operator::done(&gate, &["resume", "all"]);
        }
        for server in ["shared", "keyed"] {
            eventually(
                &format!("{server} gets its credential from {folder}"),
                || {
                    gate.client(server, &fixture.token("g"))
                        .call("whoami", json!({}));
                    sent.try_iter().last() == Some(fixture.token(server).text)
                },
            );
        }
    }
}

/// An approval covers one policy file and one command with its environment and directory, so all of those are fixed.
/// The fixture was written with a clock in the year 2200, so nothing in it has expired.
#[cfg(target_os = "linux")]
#[test]
fn wrap_honours_the_stored_answers_and_goes_on_counting() {
    use daemon_tests_support::piped::{Piped, denial};
    use serde_json::Value;

    let dir = copy_of("wrap-e27973f");
    let state = dir.path().join("state");
    let policy = "/tmp/tollgate-wrap-e27973f.yaml";
    let text = fs::read(dir.path().join("policy.yaml")).unwrap();
    daemon_tests_support::setups::stored::place_policy(policy, &text);
    let tollgate = |arguments: &[&str]| {
        let mut command = program(tollgate_binary());
        command
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .current_dir("/");
        command.args(arguments).arg("--state").arg(&state);
        command
    };
    let open = || {
        let listed = tollgate(&["approvals", "--json"]).output().unwrap();
        serde_json::from_slice::<Value>(&listed.stdout).unwrap()["approvals"].take()
    };
    let before = open();
    assert_eq!(before[0]["arguments"], r#"{"amount":44}"#);

    let server = r#"s/.*"id":\([^,}]*\).*/{"jsonrpc":"2.0","id":\1,"result":{"protocolVersion":"2025-11-25","tools":[],"content":[]}}/p"#;
    let mut wrap = tollgate(&["wrap", "--hold", "0s", "--policy", policy]);
    let mut wrap = Piped::start(wrap.args(["--", "sed", "-un", server])).initialized();
    let mut pay = |amount: u32| wrap.call("pay", &json!({ "amount": amount }));
    let text = |reply: Value| reply["result"]["content"][0]["text"].to_string();
    let refusal = text(pay(22));
    assert!(refusal.contains("[REFUSED]"), "{refusal}");
    assert!(text(pay(44)).contains("[APPROVAL REQUIRED]"));
    assert_eq!(open(), before, "the open approval is not asked for again");
    assert!(
        text(pay(11)).contains("[APPROVAL REQUIRED]"),
        "its approval was used"
    );
    assert_eq!(pay(33)["result"]["content"], json!([]));
    assert_eq!(
        denial(&pay(55)),
        Some("limit"),
        "11 and 33 have used up the day"
    );
}
