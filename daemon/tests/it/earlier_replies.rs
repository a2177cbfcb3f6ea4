//! Today's commands against what the gateways of earlier releases replied, and today's replies beside theirs.
//!
//! `daemon/tests/replies/<release>.jsonl` has exchanges that were recorded at the admin socket of that release's gateway:
//! it had the server `s`, the policy `p` and the grant `g` in its cluster, and was killed once while it held a lease.

use serde_json::{Value, json};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::net::UnixListener,
    path::Path,
    sync::mpsc,
};
use support::{Gate, PATIENCE, operator::Operator, upstream};
use tempfile::TempDir;

const RELEASES: [&str; 2] = ["e0417b9", "597c760"];

fn recorded(release: &str) -> Vec<Value> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replies");
    let text = std::fs::read_to_string(folder.join(format!("{release}.jsonl"))).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

/// A socket that answers as a test wants, and today's command in front of it.
struct Replay {
    operator: Operator,
    /// `METHOD TARGET BODY` of each request.
    requests: mpsc::Receiver<String>,
    _dir: TempDir,
}

impl Replay {
    /// Without an answer the connection is closed.
    fn start(answer: impl Fn(&str) -> Option<(u64, String)> + Send + 'static) -> Self {
        let dir = TempDir::new().unwrap();
        let socket = dir.path().join("admin.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (sender, requests) = mpsc::channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let mut reader = BufReader::new(&stream);
                let lines = (&mut reader).lines().map(Result::unwrap);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let length = head.iter().find_map(|h| h.strip_prefix("content-length: "));
                let mut request = head[0].replace("HTTP/1.1", "");
                let mut body = reader.take(length.map_or(0, |n| n.parse().unwrap()));
                body.read_to_string(&mut request).unwrap();
                let answer = answer(&request);
                let _ = sender.send(request);
                if let Some((status, body)) = answer {
                    let head = format!("HTTP/1.1 {status} \r\ncontent-length: {}", body.len());
                    write!(stream, "{head}\r\n\r\n{body}").unwrap();
                }
            }
        });
        Self {
            operator: Operator::today(socket),
            requests,
            _dir: dir,
        }
    }

    /// Answers with the first recorded exchange whose `request` begins the request and whose `with` is in it.
    fn of(release: &str) -> Self {
        let exchanges = recorded(release);
        Self::start(move |request| {
            let found = exchanges.iter().find(|exchange| {
                request.starts_with(exchange["request"].as_str().unwrap())
                    && request.contains(exchange["with"].as_str().unwrap_or_default())
            })?;
            Some((found["status"].as_u64()?, found["reply"].to_string()))
        })
    }
}

#[test]
fn every_change_is_reported_with_the_fields_of_both_releases() {
    for release in RELEASES {
        let replay = Replay::of(release);
        for line in [
            "server put s --url http://127.0.0.1:1/mcp",
            "grant create --id g",
            "grant rotate g",
            "grant revoke g",
            "grant delete g",
        ] {
            let reply = replay.operator.json(line);
            assert_eq!(reply["active"], true, "{release}: {line}");
            assert_eq!(reply["in_force"], true, "{release}: {line}");
        }
        replay.operator.token("grant rotate g");
    }
}

#[test]
fn the_state_of_an_earlier_gateway_is_shown_in_todays_words() {
    for release in RELEASES {
        let replay = Replay::of(release);
        let operator = &replay.operator;
        assert_eq!(operator.json("status")["node"]["has_leader"], true);
        assert_eq!(
            operator.json("status --view")["servers"][0]["origin"],
            "cluster"
        );
        assert_eq!(
            operator.json("server list")["resources"][0]["state"],
            "active"
        );
        assert!(operator.done("cluster status").contains("leads"));
        let holder = &operator.json("limits show")["counters"][0]["holders"][0];
        for field in ["granted", "returned", "leased", "spent"] {
            assert!(holder[field].is_string(), "{release}: {holder}");
        }
        for line in [
            "grant list --label robot",
            "grant list --expiring 3650d",
            "grant show g",
        ] {
            let grant = &operator.json(line)["resources"][0];
            assert_eq!(grant["label"], "robot", "{release}: {line}");
            assert!(grant["expires"].is_string(), "{release}: {line}");
        }
    }
}

#[test]
fn a_gateway_that_knows_no_allow_excess_gives_back_only_with_it() {
    let replay = Replay::of("e0417b9");
    let credits = || {
        let requests = replay.requests.try_iter();
        let at_once = |r: &String| r.contains("/credit") && !r.contains("allow_excess");
        requests.filter(at_once).count()
    };
    let (code, shown, _) = replay.operator.run("limits credit g");
    assert_eq!((code, credits()), (1, 0));
    assert!(shown.contains("nothing given back"), "{shown}");
    let reply = replay.operator.json("limits credit g --allow-excess");
    assert_eq!(credits(), 1);
    assert_ne!(reply["credited"], "0");
    assert_eq!(
        (&reply["lost"], &reply["max"]),
        (&json!("0"), &json!("1000"))
    );
}

#[test]
fn a_command_that_the_gateway_lacks_says_to_upgrade_it() {
    let replay = Replay::of("e0417b9");
    for line in ["sessions", "grant set g --label x", "limits reset --all"] {
        let (code, _, why) = replay.operator.run(line);
        assert_eq!(code, 1);
        assert!(why.contains("earlier release: upgrade it"), "{line}: {why}");
    }
}

#[test]
fn a_token_is_printed_unless_the_gateway_has_certainly_not_taken_it() {
    let failure = r#"{"error":"why"}"#;
    for (answer, expected, is_printed) in [
        (Some((200, r#"{"other":1}"#)), 0, true),
        (Some((200, "no JSON")), 0, true),
        (Some((504, failure)), 1, true),
        (None, 1, true),
        (Some((409, failure)), 1, false),
        (Some((503, failure)), 1, false),
    ] {
        let replay = Replay::start(move |_| answer.map(|(status, body)| (status, body.into())));
        for line in [
            "grant create --id g",
            "grant rotate g",
            "grant rotate g --json",
        ] {
            let (code, out, why) = replay.operator.run(line);
            assert_eq!(
                (code, !out.is_empty()),
                (expected, is_printed),
                "{answer:?}: {why}"
            );
            let request = replay.requests.recv_timeout(PATIENCE).unwrap();
            let json = serde_json::from_str::<Value>(&out).unwrap_or_default();
            let token = json["token"].as_str().unwrap_or(out.trim());
            let hash = daemon::hash::hash_token(token.as_bytes()).to_string();
            assert_eq!(request.contains(&hash), is_printed, "{request}");
            assert!(!is_printed || !why.contains(token), "{why}");
        }
    }
}

/// The paths of the fields that an earlier reply has and today's lacks, or has with another type.
fn lacking(earlier: &Value, today: Option<&Value>, path: &str) -> Vec<String> {
    match (earlier, today) {
        (Value::Object(fields), Some(Value::Object(today))) => (fields.iter())
            .flat_map(|(key, inner)| lacking(inner, today.get(key), &format!("{path}.{key}")))
            .collect(),
        (Value::Array(items), Some(Value::Array(today))) => (items.iter().take(1))
            .flat_map(|item| lacking(item, today.first(), &format!("{path}[]")))
            .collect(),
        (Value::Null, Some(_)) | (_, Some(Value::Null)) => Vec::new(),
        (_, Some(today)) if std::mem::discriminant(earlier) == std::mem::discriminant(today) => {
            Vec::new()
        }
        _ => vec![path.to_owned()],
    }
}

#[test]
fn todays_gateway_gives_every_field_that_an_earlier_one_gave() {
    let (upstream, gate) = (upstream(), Gate::start(""));
    let operator = Operator::today(gate.path("admin/admin.sock"));
    let token = operator.put_all(&gate, &upstream.url());
    assert_eq!(
        gate.client("s", &token).call("echo", json!({})).denial(),
        None
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // The command would fill in what is missing.
    let raw = |method: &str, target: &str, body: &'static str| -> Value {
        let sent = daemon::admin::send(
            &operator.socket,
            method.parse().unwrap(),
            target,
            body.into(),
        );
        serde_json::from_slice(&runtime.block_on(sent).unwrap()).unwrap()
    };
    let mut compared = 0;
    for exchange in RELEASES.into_iter().flat_map(recorded) {
        let request = exchange["request"].as_str().unwrap();
        let today = match request.split_once(' ').unwrap() {
            ("GET", target) if exchange["status"] == 200 => raw("GET", target, ""),
            ("POST", "/v1/control/revoke") => {
                raw("POST", "/v1/control/revoke", r#"{"name":"spare"}"#)
            }
            _ => continue,
        };
        let lacking = lacking(&exchange["reply"], Some(&today), "");
        assert!(lacking.is_empty(), "{request}: {lacking:?} in {today}");
        compared += 1;
    }
    assert!(compared >= 16, "{compared}");
}
