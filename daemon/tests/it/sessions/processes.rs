//! A process that hangs or is out of date is replaced (docs/src/servers.md#replaced-processes).

use daemon_tests_support::{
    calls::{Open, askable, command, config, listening, process, respond, text},
    operator::reload,
    setups::room::session,
    *,
};
use serde_json::{Value, json};
use std::{fs, time::Duration};
use tempfile::TempDir;

/// Serves one request at a time, and answers calls with the id of its process. The tool `block`
/// lasts until the file `go` exists and adds the server's secret. The tool `ignore` gets no answer.
const SERVER: &str = r#"
[ -e locked ] && exit 1
while [ -e slow ]; do echo $$ > slow.pid; sleep 0.05; done
while read -r line; do
  printf '%s\n' "$line" >> "$$.log"
  case $line in
    *'"initialize"'*) result='{"protocolVersion":"2025-11-25","capabilities":{"tools":{},"resources":{"subscribe":true}}}' ;;
    *'"tools/list"'*) result='{"tools":[]}' ;;
    *'"ignore"'*) continue ;;
    *'"block"'*)
      while [ -e key ] && [ ! -e go ]; do sleep 0.05; done
      result='{"content":[{"type":"text","text":"'"$$ $API_TOKEN"'"}]}' ;;
    *'"tools/call"'*) result='{"content":[{"type":"text","text":"'$$'"}]}' ;;
    *'"id"'*) result='{}' ;;
    *) continue ;;
  esac
  id=${line#*\"id\":}
  printf '{"jsonrpc":"2.0","id":%s,"result":%s}\n' "${id%%[,\}]*}" "$result"
done
"#;
const SECRET: &str = "first-k3y-of-the-server";

struct World {
    gate: Gate,
    token: Token,
    config: String,
    dir: TempDir,
}

impl World {
    fn start() -> Self {
        Self::with(json!({ "command": "sh", "args": ["server.sh"], "same_user": true }))
    }

    fn with(mut server: Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("server.sh"), SERVER).unwrap();
        fs::write(dir.path().join("key"), SECRET).unwrap();
        server["dir"] = json!(dir.path());
        server["timeout"] = json!("30s");
        server["env"] = json!({ "API_TOKEN": { "file": dir.path().join("key") } });
        let token = new_token();
        let tools = json!({ "block": { "mask": [{ "find": ["secrets"] }] } });
        let config = config(&json!({ "s": server }), &tools, &[&token]);
        Self {
            gate: Gate::start(&config),
            token,
            config,
            dir,
        }
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path().join(file), text).unwrap();
    }

    fn rotate(&self) {
        self.write("key", "second-k3y-of-the-server");
        reload(&self.gate);
    }

    fn revoke(&self) {
        let revoked = r#""id":"g0","revoked":true"#;
        self.gate
            .rewrite(&self.config.replace(r#""id":"g0""#, revoked));
    }

    #[track_caller]
    fn until_received(&self, pid: u32, text: &str) -> String {
        let log = || fs::read_to_string(self.dir.path().join(format!("{pid}.log"))).unwrap();
        eventually(text, || log().contains(text));
        log()
    }

    /// Returns the process that is blocked, and the call.
    fn block(&self, client: &Client) -> (u32, Pending) {
        let pid = who(client);
        let call = client.begin_call("block", json!({}));
        self.until_received(pid, "block");
        (pid, call)
    }
}

/// The first call may only be told that the session has restarted.
fn who(client: &Client) -> u32 {
    client.begin_call("who", json!({})).reply();
    process(client, "who", json!({}))
}

#[test]
fn a_client_without_a_session_is_told_of_a_lost_process_after_a_pause_unless_it_is_new() {
    let _simulation = Simulation::beside_processes();
    for (endpoint, tool) in [("s", "who"), ("", "s_who")] {
        let world = World::start();
        let gate = &world.gate;
        gate.rewrite(&format!(
            "{}bounds: {{ session_idle: 15s }}\n",
            world.config
        ));
        let client = gate.client(endpoint, &world.token);
        // Until a client has begun with `server/discover`, the callers may be separate scripts.
        for (first, is_told) in [
            (None, false),
            (Some("server/discover"), false),
            (Some("tools/list"), true),
            (None, true),
            (Some("server/discover"), false),
        ] {
            process(&client, tool, json!({}));
            pause(Duration::from_secs(18));
            eventually("the idle process ends", || gate.commands().is_empty());
            if let Some(method) = first {
                assert_eq!(client.modern(method, json!({})).status, 200);
            }
            let answer = text(&client.call(tool, json!({})).message());
            assert_eq!(answer.starts_with(nodes::RESTARTED), is_told, "{answer}");
        }
    }
}

#[test]
fn a_silent_shared_process_is_replaced_and_ends_after_the_deadlines_of_its_calls() {
    let _simulation = Simulation::beside_processes();
    let world = World::start();
    let client = world.gate.client("s", &world.token);
    let (old, _call) = world.block(&client);
    pause(Duration::from_secs(40));
    let _later = client.begin_call("who", json!({}));
    let tested = ask(&world.gate, &["server", "test", "s"]);
    pause(Duration::from_secs(11));
    assert_ne!(who(&client), old);
    assert!(told(&tested).contains("no ping"), "{tested:?}");
    pause(Duration::from_secs(10));
    assert!(runs(old));
    pause(Duration::from_secs(25));
    eventually("the old process ends", || !runs(old));
}

#[test]
fn a_silent_process_is_replaced_although_its_client_has_left_before_the_timeout() {
    let _simulation = Simulation::beside_processes();
    let world = World::start();
    let client = world.gate.client("s", &world.token);
    let (old, call) = world.block(&client);
    drop(call);
    pause(Duration::from_secs(40));
    assert!(runs(old));
    pause(Duration::from_secs(11));
    assert_ne!(who(&client), old);
}

#[test]
fn a_process_that_answers_the_ping_after_a_timeout_stays() {
    let _simulation = Simulation::beside_processes();
    let world = World::start();
    let client = world.gate.client("s", &world.token);
    let pid = who(&client);
    let _call = client.begin_call("ignore", json!({}));
    world.until_received(pid, "ignore");
    pause(Duration::from_secs(31));
    world.until_received(pid, "ping");
    eventually("the ping is answered", || {
        ask(&world.gate, &["server", "test", "s"]).status.success()
    });
    pause(Duration::from_secs(30));
    assert_eq!(who(&client), pid);
}

#[test]
fn a_call_finishes_in_the_old_process_after_a_rotation_with_the_old_secret_masked() {
    for has_session in [true, false] {
        let _simulation = Simulation::beside_processes();
        let world = World::start();
        let mut client = world.gate.client("s", &world.token);
        if has_session {
            client.initialize("2025-11-25");
        }
        let (old, call) = world.block(&client);
        world.rotate();
        assert_ne!(who(&client), old);
        pause(Duration::from_secs(12));
        world.write("go", "");
        let result = text(&call.reply().message());
        assert!(result.starts_with(&format!("{old} [masked")), "{result}");
        pause(Duration::from_secs(3));
        eventually("the old process ends", || !runs(old));
    }
}

#[test]
fn an_answer_reaches_the_old_process_that_has_asked() {
    let world = World::with(command());
    let client = askable(world.gate.client("s", &world.token));
    let mut calls = Vec::new();
    for action in ["accept", "decline", "cancel"] {
        if !calls.is_empty() {
            world.write("key", action);
            reload(&world.gate);
        }
        client.legacy_call("echo", json!({}));
        let mut call = Open::call(&client, "ask", json!({ "question": "Sure?" }));
        calls.push((call.next(), call, action));
    }
    for (question, mut call, action) in calls.into_iter().rev() {
        respond(&client, &question, action);
        let result = call.next().to_string();
        assert!(result.contains(action), "{result}");
    }
}

#[test]
fn a_cancellation_reaches_the_old_process() {
    let world = World::start();
    let client = session(&world.gate, "s", &world.token);
    let old = who(&client);
    let _call = Open::call(&client, "ignore", json!({}));
    world.until_received(old, "ignore");
    world.rotate();
    assert_ne!(who(&client), old);
    client.post(
        br#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"open"}}"#,
    );
    world.until_received(old, "cancelled");
}

#[test]
fn a_revocation_ends_an_old_process_that_still_has_calls() {
    let _simulation = Simulation::beside_processes();
    let world = World::start();
    let (old, _call) = world.block(&session(&world.gate, "s", &world.token));
    world.rotate();
    world.revoke();
    reload(&world.gate);
    pause(Duration::from_secs(5));
    eventually("it ends", || !runs(old));
}

#[test]
fn a_new_process_gets_the_sessions_subscriptions_and_its_client_is_told() {
    let world = World::start();
    let client = session(&world.gate, "s", &world.token);
    client.legacy("logging/setLevel", json!({ "level": "warning" }));
    client.legacy("resources/subscribe", json!({ "uri": "a:kept" }));
    client.legacy("resources/subscribe", json!({ "uri": "a:left" }));
    client.legacy("resources/unsubscribe", json!({ "uri": "a:left" }));
    let long = format!("a:long{}", "g".repeat(9_000));
    client.legacy("resources/subscribe", json!({ "uri": long }));
    world.rotate();
    let log = world.until_received(who(&client), "a:kept");
    assert!(log.contains("warning") && !log.contains("a:l"), "{log}");
    let mut stream = listening(&client);
    for list in ["tools", "resources"] {
        let method = format!("notifications/{list}/list_changed");
        assert_eq!(stream.next()["method"], method);
    }
}

#[test]
fn a_servers_missing_or_empty_secret_file_keeps_no_revocation_from_loading() {
    let world = World::start();
    let client = session(&world.gate, "s", &world.token);
    let pid = who(&client);
    world.write("key", "\n");
    assert!(told(&ask(&world.gate, &["reload"])).contains("key: the file is empty"));
    assert_eq!(who(&client), pid);
    fs::remove_file(world.dir.path().join("key")).unwrap();
    world.revoke();
    for command in ["reload", "status"] {
        let output = ask(&world.gate, &[command]);
        assert_eq!(client.legacy_call("who", json!({})).status, 401);
        let text = told(&output);
        assert!(!output.status.success() && text.contains("/key"), "{text}");
        assert!(
            text.contains("are in force") && !text.contains("stays"),
            "{text}"
        );
    }
    world.rotate();
    assert!(ask(&world.gate, &["status"]).status.success());
}

#[test]
fn a_failed_start_of_a_command_that_runs_only_once_names_the_running_process() {
    let world = World::start();
    let pid = who(&session(&world.gate, "s", &world.token));
    world.write("locked", "");
    let text = told(&ask(&world.gate, &["server", "test", "s"]));
    assert!(text.contains(&format!("process {pid}")), "{text}");
    let mut next = world.gate.client("s", &world.token);
    assert_eq!(next.initialize("2025-11-25").status, 502);
    eventually("the log names the process", || {
        let log = world.gate.log();
        log.contains(&format!("its process {pid} is in the way"))
    });
}

#[test]
fn a_process_that_starts_while_its_session_is_deleted_is_ended() {
    let world = World::start();
    // The first session takes the process that was started to read the server's instructions.
    process(&session(&world.gate, "", &world.token), "s_who", json!({}));
    let client = session(&world.gate, "", &world.token);
    world.write("slow", "");
    let caller = client.clone();
    let call = std::thread::spawn(move || caller.legacy_call("s_who", json!({})));
    let starting = || fs::read_to_string(world.dir.path().join("slow.pid")).ok();
    let pid = poll(PATIENCE, || starting()?.trim().parse::<u32>().ok()).unwrap();
    assert_eq!(client.request("DELETE", &[], b"").status, 204);
    fs::remove_file(world.dir.path().join("slow")).unwrap();
    call.join().unwrap();
    eventually("the process has ended", || !runs(pid));
}
