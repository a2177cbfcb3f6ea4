//! A question and its answer on different nodes.

use serde_json::{Value, json};
use std::{
    io::Write,
    net::TcpStream,
    sync::{Mutex, atomic::Ordering::Relaxed, mpsc},
    time::Duration,
};
use support::{
    calls::{EVENTS, Open, accept, askable, config, text},
    hang, new_token,
    nodes::{at, four},
    pause,
    played::{Played, played},
    scripted::reply,
};

/// A server that asks on the session's own stream, and answers a call as JSON once it has the client's answer.
fn asking_on_its_stream() -> Played {
    let stream = Mutex::new(None::<TcpStream>);
    let (answers, answered) = mpsc::channel::<Value>();
    let answered = Mutex::new(answered);
    played(false, move |asked| match asked.method {
        "GET" if asked.head.starts_with("post") => {
            answers.send(asked.message.clone()).unwrap();
            reply(asked.stream, "202 Accepted", "text/plain", "");
        }
        "GET" => {
            *stream.lock().unwrap() = Some(asked.stream.try_clone().unwrap());
            asked.raw(EVENTS, ": open\n\n");
            hang();
        }
        "tools/call" => {
            let question = json!({ "jsonrpc": "2.0", "id": 0, "method": "elicitation/create", "params": { "message": "Sure?" } });
            let mut stream = stream
                .lock()
                .unwrap()
                .as_ref()
                .expect("its stream is open")
                .try_clone()
                .unwrap();
            write!(stream, "data: {question}\n\n").unwrap();
            let answer = answered.lock().unwrap().recv().unwrap();
            if asked.params["name"] == "hang" {
                hang();
            }
            asked.text(format!("{} {}", answer["id"], answer["result"]["action"]));
        }
        _ => asked.error(-32601),
    })
}

/// The next request on a session's stream.
fn question(stream: &mut Open) -> Value {
    std::iter::repeat_with(|| stream.next())
        .find(|message| message.get("id").is_some())
        .unwrap()
}

#[test]
fn a_question_its_answer_and_its_call_may_each_be_on_another_node_and_the_timeout_waits_for_them() {
    let server = asking_on_its_stream();
    let mut entry = server.entry();
    entry["timeout"] = json!("3s");
    let token = new_token();
    let nodes = four(&config(&json!({ "s": entry }), &json!({}), &[&token]));
    let client = askable(nodes[0].gate().client("", &token));
    // The first call opens the session at the server, which the stream on another node must then follow.
    let mut stream = Open::new(&at(&nodes[1], &client), "GET", &[], "");
    stream.begin();
    at(&nodes[2], &client).legacy("prompts/get", json!({ "name": "s_none" }));
    for (tool, pause_s) in [("s_slow", 4), ("s_hang", 0)] {
        let calling = at(&nodes[2], &client);
        let call = std::thread::spawn(move || calling.legacy_call(tool, json!({})));
        let question = question(&mut stream);
        assert_eq!(question["params"]["message"], "s: Sure?");
        pause(Duration::from_secs(pause_s));
        accept(&at(&nodes[3], &client), &question);
        let called = call.join().unwrap();
        match tool {
            "s_slow" => assert_eq!(text(&called.message()), r#"0 "accept""#),
            _ => assert_eq!(
                called.status, 504,
                "the timeout runs again after the answer"
            ),
        }
    }
    assert_eq!(
        at(&nodes[0], &client).request("DELETE", &[], b"").status,
        204
    );
    support::eventually(
        "its own session and those in which two nodes have listed end",
        || server.ended.load(Relaxed) == 3,
    );
    for node in &nodes {
        assert_eq!(at(node, &client).legacy("ping", json!({})).status, 404);
    }
    while stream.data().is_some() {}
}
