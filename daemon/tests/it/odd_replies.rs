//! Commands in front of a socket that answers with failures, with nonsense, or not at all.

use daemon_tests_support::{PATIENCE, operator::Operator};
use serde_json::Value;
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::net::UnixListener,
    sync::mpsc,
};
use tempfile::TempDir;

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
}

#[test]
fn a_command_that_the_gateway_lacks_says_to_upgrade_it() {
    let replay = Replay::start(|request| {
        let route = request.split([' ', '?']).nth(1)?;
        let failure = serde_json::json!({ "error": proto::admin::sentences::no_route(route) });
        Some((404, failure.to_string()))
    });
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
            let hash = daemon_base::hash::hash_token(token.as_bytes()).to_string();
            assert_eq!(request.contains(&hash), is_printed, "{request}");
            assert!(!is_printed || !why.contains(token), "{why}");
        }
    }
}
