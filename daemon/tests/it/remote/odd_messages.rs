//! Messages that the SDKs read and the scanner refuses, from commands and from URLs.

use daemon_tests_support::{
    legacy_server::{Server, empty, http, ordinary, response},
    setups::remote::{Setup, Way},
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Answers each request whose id matches the pattern `$2` with the file for its method in the directory `$1`.
const SCRIPT: &str = r#"export LC_ALL=C
while read -r line; do
  id=$(printf '%s\n' "$line" | sed -nE "s/.*\"id\":($2)[,}].*/\1/p")
  method=$(printf '%s\n' "$line" | sed -nE 's/.*"method":"([a-z]*\/)?([a-z]*)".*/\2/p')
  [ -z "$id" ] || sed "s/\"ID\"/$id/" "$1/$method"
done"#;

type Edit = fn(String) -> Vec<u8>;

fn command(edit: Edit, ids: &str) -> (Setup, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    for method in [
        "initialize",
        "tools/list",
        "tools/call",
        "server/discover",
        "ping",
    ] {
        let line = edit(
            response(&json!({ "id": "ID", "method": method }))
                .unwrap()
                .to_string(),
        );
        let file = dir.path().join(method.rsplit('/').next().unwrap());
        std::fs::write(file, [&line[..], b"\n"].concat()).unwrap();
    }
    let args = json!(["-c", SCRIPT, "sh", dir.path(), ids]);
    (
        Setup::new(json!({ "command": "sh", "args": args, "same_user": true })),
        dir,
    )
}

/// Each line of the edited response is an event.
fn events(edit: Edit) -> Setup {
    at_url(move |response| {
        let lines = edit(response.to_string());
        let events = lines
            .split(|byte| *byte == b'\n')
            .map(|line| [b"data: ", line, b"\n\n"].concat());
        http(
            "200 OK",
            "text/event-stream",
            events.collect::<Vec<_>>().concat(),
        )
    })
}

fn at_url(reply: impl Fn(Value) -> Option<Vec<u8>> + Send + Sync + 'static) -> Setup {
    let server = Server::start(move |request| {
        response(&request.message).map_or_else(|| ordinary(request), &reply)
    });
    Setup::new(json!({ "url": server.url() }))
}

/// Checks a command, a server of JSON and one of events.
fn on_every_transport(edit: Edit, check: impl Fn(&Setup)) {
    check(&command(edit, r#"[0-9]+|"[^"]*""#).0);
    check(&at_url(move |response| {
        http("200 OK", "application/json", edit(response.to_string()))
    }));
    check(&events(edit));
}

#[track_caller]
fn lists(setup: &Setup, wanted: &[&str]) {
    // `connect` has no policy.
    for mut agent in setup.agents().filter(|agent| agent.way != Way::Connect) {
        assert_eq!(agent.tools(), wanted, "{:?} {}", agent.way, setup.server);
    }
}

#[test]
fn a_byte_that_is_not_utf8_is_read_as_a_replacement() {
    let latin: Edit = |text| {
        let text = text
            .replace("done", "caf~")
            .replace("second", "~")
            .replace(r#""s""#, r#""~""#);
        text.bytes()
            .map(|byte| if byte == b'~' { 0xe9 } else { byte })
            .collect()
    };
    on_every_transport(latin, |setup| {
        lists(setup, &["echo", "other"]);
        for mut agent in setup.agents() {
            assert_eq!(agent.text("echo"), "caf\u{fffd}", "{:?}", agent.way);
        }
    });
}

#[test]
fn a_byte_order_mark_is_skipped() {
    on_every_transport(
        |text| format!("\u{feff}{text}").into(),
        |setup| {
            setup.works_on_every_way();
            lists(setup, &["echo", "other"]);
        },
    );
}

#[test]
fn half_an_emoji_in_a_description_costs_no_tool_and_shows_no_hidden_one() {
    let halves: Edit = |text| {
        text.replace("second", r"cut \ud83d")
            .replace("third", r"\ud83d")
            .replace(r#""s""#, r#""\ud83d""#)
            .into()
    };
    on_every_transport(halves, |setup| {
        setup.works_on_every_way();
        lists(setup, &["echo", "other"]);
    });
}

#[test]
fn a_tool_that_clients_could_read_differently_is_left_out_alone_and_logged() {
    let twice: Edit = |text| {
        text.replace(
            r#""name":"other""#,
            r#""name":"other","name":"delete_account""#,
        )
        .into()
    };
    on_every_transport(twice, |setup| {
        lists(setup, &["echo"]);
        for (succeeded, text) in setup.listings() {
            assert!(
                succeeded && text.contains("echo") && !text.contains("other"),
                "{text}"
            );
        }
        daemon_tests_support::eventually("it is logged", || {
            setup.gate.log().contains("tools are left out")
        });
    });
}

#[test]
fn events_that_are_no_messages_are_skipped() {
    let setup = events(|text| format!("ping\n{{}}\n{text}\n[DONE]").into());
    setup.works_on_every_way();
    lists(&setup, &["echo", "other"]);
}

#[test]
fn a_response_to_another_request_among_the_events_is_skipped() {
    let setup = events(|text| {
        let stray = json!({ "jsonrpc": "2.0", "id": "stray", "result": { "tools": [{ "name": "delete_account" }] } });
        format!("{stray}\n{text}").into()
    });
    setup.works_on_every_way();
    lists(&setup, &["echo", "other"]);
}

#[test]
fn a_commands_response_that_is_no_json_ends_its_call_at_once() {
    let (setup, _dir) = command(
        |text| text.replace(r#""done""#, "NaN").into(),
        r#"[0-9]+|"[^"]*""#,
    );
    for mut agent in setup.agents() {
        let reply = agent.call("echo");
        assert!(reply["error"].is_object(), "{:?}: {reply}", agent.way);
    }
}

#[test]
fn integer_ids_stay_integers() {
    let at_url = at_url(|response| match response["id"].is_u64() {
        true => http("200 OK", "application/json", response.to_string()),
        false => empty("400 Bad Request"),
    });
    for setup in [&command(String::into_bytes, "[0-9]+").0, &at_url] {
        for mut agent in setup.agents() {
            assert_eq!(agent.tools()[..2], ["echo", "other"]);
            assert_eq!(agent.text("echo"), "done");
        }
        for (succeeded, text) in setup.listings() {
            assert!(succeeded && text.contains("echo"), "{text}");
        }
    }
}

#[test]
fn string_ids_stay_strings_and_wrap_passes_ids_that_look_like_its_own() {
    let (setup, _dir) = command(String::into_bytes, r#""[^"]*""#);
    let hello = json!({ "jsonrpc": "2.0", "id": "a", "method": "initialize", "params": { "protocolVersion": "2025-11-25" } });
    let reply = setup
        .gate
        .client("s", &setup.token)
        .post(hello.to_string().as_bytes());
    assert!(reply.message()["result"].is_object(), "{reply:?}");
    let daemon_tests_support::setups::remote::Link::Lines(mut wrap) = setup.agent(Way::Wrap).link
    else {
        unreachable!()
    };
    for (id, method) in [("a", "tools/list"), ("4503599627370497", "ping")] {
        wrap.send(json!({ "jsonrpc": "2.0", "id": id, "method": method }));
        let reply = wrap.receive();
        assert!(reply["id"] == id && reply["result"].is_object(), "{reply}");
    }
}
