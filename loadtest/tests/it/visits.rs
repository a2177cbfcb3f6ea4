//! Visits: what the servers receive, and what the result says about it.

use crate::{
    client,
    program::{count, measured, refused, run, start, words},
};
use loadtest::result::Class;
use loadtest_server::{Fault, Options, Reply, Running};
use serde_json::{Value, json};
use std::process::Command;

const ONE_VISIT: &str = "--visits --workers 1 --count 1 --protocol";

/// A server whose list has five tools on two pages.
fn paged(reply: Reply) -> Running {
    start(Options {
        tools: vec!["echo".into()],
        generated_tools: 4,
        page_size: 3,
        reply,
        ..Options::default()
    })
}

/// The JSON-RPC method of each request that the server received, or else its HTTP method.
fn received(server: &Running) -> Vec<String> {
    let name = |request: loadtest_server::Request| {
        let body: Value = serde_json::from_str(&request.body).unwrap_or_default();
        body["method"].as_str().map_or(request.verb, str::to_owned)
    };
    server.recorder().requests().into_iter().map(name).collect()
}

#[test]
fn a_visit_opens_lists_every_page_calls_and_ends_in_both_eras() {
    let middle = "tools/list tools/list tools/call tools/call";
    let legacy = format!("initialize notifications/initialized {middle} DELETE");
    let modern = format!("server/discover {middle}");
    for (protocol, expected) in [("legacy", legacy), ("modern", modern)] {
        for reply in [Reply::Json, Reply::Sse] {
            let server = paged(reply);
            let options = format!("{ONE_VISIT} {protocol} --visit-calls 2");
            let round = measured(&server, &words(&options));
            assert_eq!((count(&round, Class::Ok), round.tools_listed), (1, 5));
            // The checks before the load come first.
            let received = received(&server).join(" ");
            assert!(received.ends_with(&expected), "{received}");
        }
    }
}

#[test]
fn each_visit_covers_every_url_with_the_next_token() {
    let servers = [paged(Reply::Json), paged(Reply::Sse)];
    let grants = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&grants, "a\nb\nc\n").unwrap();
    let options = format!(
        "{} {} --visits --protocol legacy --warm-up 0s --count 6 --workers 2 --threads 1 --grants {}",
        servers[0].url(),
        servers[1].url(),
        grants.path().display()
    );
    let document = run(&words(&options)).1.unwrap();
    assert_eq!(document.config.visit_calls, Some(20));
    let round = &document.rounds[0];
    assert_eq!(count(round, Class::Ok), 6);
    assert_eq!((round.sessions, round.tools_listed), (12, 60));
    for server in &servers {
        let requests = server.recorder().requests();
        for token in ["Bearer a", "Bearer b", "Bearer c"] {
            let calls = requests.iter().filter(|request| {
                request.header("authorization") == Some(token)
                    && request.body.contains("tools/call")
            });
            assert_eq!(calls.count(), 20, "{token}");
        }
    }
}

#[test]
fn calls_take_turns_by_their_weights_from_visit_to_visit() {
    let server = paged(Reply::Json);
    let options = "--visits --visit-calls 1 --count 8 --workers 1 -c echo*3 -c get_issue";
    assert_eq!(count(&measured(&server, &words(options)), Class::Ok), 8);
    let calls = ["echo", "get_issue"].map(|tool| server.recorder().count(tool));
    assert_eq!(calls, [6, 2]);
}

#[test]
fn the_first_failure_classifies_a_visit_and_its_session_is_still_ended() {
    for (method, fault, class) in [
        ("tools/list", Fault::ServerError, Class::ServerError),
        ("tools/list", Fault::HalfDocument, Class::WrongBody),
        ("tools/call", Fault::Die, Class::Transport),
        ("tools/call", Fault::Hang, Class::Timeout),
    ] {
        let server = paged(Reply::Json);
        server.fault(method, Some(fault));
        let url = server.url();
        let options = format!("{url} {ONE_VISIT} legacy --warm-up 0s --timeout 2s -c echo");
        let (output, document) = run(&words(&options));
        assert_eq!(output.status.code(), Some(1), "{fault:?}");
        let round = &document.unwrap().rounds[0];
        assert_eq!(count(round, class), 1, "{:?}", round.samples);
        assert!(round.samples[0].text.starts_with(method), "{fault:?}");
        let received = received(&server).join(" ");
        let end = format!("{method} DELETE");
        assert!(received.ends_with(&end), "{received}");
    }
}

#[test]
fn a_list_with_too_many_pages_fails_the_visit() {
    let server = start(Options {
        generated_tools: 100,
        page_size: 1,
        ..Options::default()
    });
    let round = measured(&server, &words(&format!("{ONE_VISIT} modern")));
    assert_eq!(round.classes[0].code.as_deref(), Some("endless list"));
}

#[test]
fn the_report_speaks_of_visits() {
    let server = paged(Reply::Json);
    let output = Command::new(env!("CARGO_BIN_EXE_tollgate-loadtest"))
        .args(["run", &server.url(), "--warm-up", "0s"])
        .args(words(&format!("{ONE_VISIT} auto")))
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["Visits a second", "p50 of good visits", "How visits ended"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn options_that_contradict_visits_are_refused() {
    let url = paged(Reply::Json).url();
    assert!(refused(&[&url, "--visit-calls", "5"]).contains("--visits"));
    assert!(refused(&[&url, "--visits", "--sessions", "2"]).contains("cannot be used"));
}

#[test]
fn a_generated_tool_returns_its_arguments_in_one_event() {
    let answer = client::call(&paged(Reply::Sse), "get_issue", json!({"owner": "me"}));
    assert_eq!(answer.header("content-type"), Some("text/event-stream"));
    assert_eq!(answer.text().matches("event: message\ndata: ").count(), 1);
    let text = &answer.json()["result"]["content"][0]["text"];
    assert_eq!(text, r#"{"owner":"me"}"#);
}
