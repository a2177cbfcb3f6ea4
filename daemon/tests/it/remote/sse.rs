//! Servers over HTTP+SSE as SDKs take them, and the key `transport`.

use daemon_tests_support::{
    eventually,
    legacy_server::response,
    piped::Piped,
    scripted::{Scripted, reply},
    setups::remote::{Link, Setup, Way, tollgate_with},
};
use serde_json::{Value, json};
use std::{
    io::Write,
    net::{Shutdown, TcpStream},
    sync::{
        Arc, Barrier, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

/// What a server does with a POST to the URL of its stream.
#[derive(Clone, Copy, Debug, PartialEq)]
enum AtPost {
    Status(&'static str),
    Stream,
    Silence,
}

/// It acknowledges a request only after its response, names its endpoint by a relative URL, and wants its cookie back.
struct Server {
    scripted: Scripted,
    streams: Arc<Mutex<Vec<TcpStream>>>,
    /// It has forgotten so many of its first sessions, and leaves their streams open.
    forgotten: Arc<AtomicUsize>,
    /// While this is `Some`, an ingress answers each message with 502, and counts the tool calls.
    outage: Arc<Mutex<Option<usize>>>,
}

impl Server {
    fn start(at_post: AtPost) -> Self {
        let streams = Arc::<Mutex<Vec<TcpStream>>>::default();
        let (open, meeting, is_answered) =
            (streams.clone(), Barrier::new(4), AtomicBool::new(false));
        let forgotten = Arc::<AtomicUsize>::default();
        let first_known = forgotten.clone();
        let outage = Arc::<Mutex<Option<usize>>>::default();
        let ingress = outage.clone();
        let scripted = Scripted::start(move |head, message, stream| {
            let path = head.split(' ').nth(1).unwrap();
            let Some(session) = path.strip_prefix("/v1/messages?session=") else {
                let mut open = open.lock().unwrap();
                let n = open.len();
                match at_post {
                    _ if path != "/v1/sse" => {
                        return reply(stream, "404 Not Found", "text/plain", "");
                    }
                    AtPost::Status(status) if head.starts_with("POST") => {
                        return reply(stream, status, "text/plain", "");
                    }
                    AtPost::Silence if head.starts_with("POST") => {}
                    _ => {
                        let head = format!(
                            "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nset-cookie: replica={n}\r\n\r\n"
                        );
                        let _ = write!(
                            stream,
                            "{head}event: endpoint\ndata: ./messages?session={n}\n\ndata: ping\n\n"
                        );
                    }
                }
                return open.push(stream.try_clone().unwrap());
            };
            if !head.contains(&format!("cookie: replica={session}\r\n"))
                || session.parse::<usize>().unwrap() < first_known.load(Relaxed)
            {
                return reply(stream, "404 Not Found", "text/plain", "");
            }
            if let Some(calls) = &mut *ingress.lock().unwrap() {
                *calls += usize::from(message["method"] == "tools/call");
                return reply(stream, "502 Bad Gateway", "text/plain", "");
            }
            let send = |message: Value| {
                let event = format!("data: {message}\n\n");
                let _ = open.lock().unwrap()[session.parse::<usize>().unwrap()]
                    .write_all(event.as_bytes());
            };
            is_answered.fetch_or(message["id"] == "question", Relaxed);
            if message["params"]["name"] == "meet" {
                meeting.wait();
            } else if message["params"]["name"] == "ask" {
                send(json!({ "jsonrpc": "2.0", "id": "question", "method": "ping" }));
                eventually("the answer arrives", || is_answered.swap(false, Relaxed));
            }
            response(message).into_iter().for_each(send);
            reply(stream, "202 Accepted", "text/plain", "");
        });
        Self {
            scripted,
            streams,
            forgotten,
            outage,
        }
    }

    fn setup(&self, transport: &str) -> Setup {
        Setup::new(
            json!({ "url": format!("http://{}/v1/sse", self.scripted.address), "transport": transport }),
        )
    }
}

#[test]
fn the_transport_is_found_whatever_a_post_to_the_stream_is_answered_with() {
    for at_post in [
        AtPost::Status("405 No"),
        AtPost::Status("403 No"),
        AtPost::Status("500 Oops"),
        AtPost::Status("401 Who"),
        AtPost::Status("301 Moved"),
        AtPost::Status("202 Accepted"),
        AtPost::Stream,
    ] {
        Server::start(at_post).setup("auto").works_on_every_way();
    }
}

#[test]
fn a_named_transport_is_the_only_one_that_is_tried() {
    Server::start(AtPost::Silence)
        .setup("sse")
        .works_on_every_way();
    Server::start(AtPost::Stream)
        .setup("http")
        .fails_with("set `transport: sse`");
    let server = Server::start(AtPost::Status("405 No"));
    let setup = server.setup("http");
    assert_eq!(
        setup
            .gate
            .client("s", &setup.token)
            .initialize("2025-11-25")
            .status,
        405
    );
    assert!(setup.agent(Way::Wrap).hello()["error"].is_object());
    assert!(server.streams.lock().unwrap().is_empty());
}

#[test]
fn calls_go_side_by_side_and_an_answer_overtakes_the_call_that_waits_for_it() {
    let setup = Server::start(AtPost::Status("405 No")).setup("auto");
    let mut connect = tollgate_with(&[("TOLLGATE_TOKEN".into(), setup.token.text.clone())]);
    connect.env("TOLLGATE_URL", format!("http://{}", setup.gate.address));
    let through_gateway =
        Piped::start(connect.args(["connect", &format!("http://{}/mcp/s", setup.gate.address)]));
    let Link::Lines(wrap) = setup.agent(Way::Wrap).link else {
        unreachable!()
    };
    for client in [through_gateway, wrap] {
        let mut client = client.initialized();
        for id in 0..4 {
            client.send(json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": "meet" } }));
        }
        for _ in 0..4 {
            assert_eq!(client.receive()["result"]["content"][0]["text"], "done");
        }
        let question = client.call("ask", &json!({}));
        assert_eq!(question["method"], "ping");
        client.send(json!({ "jsonrpc": "2.0", "id": question["id"], "result": {} }));
        assert_eq!(client.receive()["result"]["content"][0]["text"], "done");
    }
}

#[test]
fn the_transport_is_found_with_one_stream_because_a_server_may_accept_no_second() {
    for way in [Way::Wrap, Way::OwnPath, Way::Merged] {
        let server = Server::start(AtPost::Status("404 No"));
        let setup = server.setup("auto");
        assert_eq!(setup.agent(way).greeted().text("echo"), "done");
        assert_eq!(server.streams.lock().unwrap().len(), 1, "{way:?}");
    }
}

#[test]
fn wrap_opens_a_stream_again_that_has_ended() {
    let server = Server::start(AtPost::Silence);
    let setup = server.setup("sse");
    let mut agent = setup.agent(Way::Wrap).greeted();
    assert_eq!(agent.text("echo"), "done");
    for stream in server.streams.lock().unwrap().iter() {
        stream.shutdown(Shutdown::Both).unwrap();
    }
    eventually("the loss is told", || {
        agent.call("echo").to_string().contains("SESSION RESTARTED")
    });
    assert_eq!(agent.text("echo"), "done");
}

#[test]
fn the_transport_is_found_behind_a_page_with_the_status_200() {
    for way in [Way::OwnPath, Way::Bridge, Way::Merged] {
        let setup = Server::start(AtPost::Status("200 OK")).setup("auto");
        assert_eq!(setup.agent(way).greeted().text("echo"), "done");
    }
}

#[test]
fn a_client_that_begins_with_a_call_finds_the_transport_too() {
    for status in ["500 Oops", "403 No", "202 Accepted"] {
        let setup = Server::start(AtPost::Status(status)).setup("auto");
        assert_eq!(setup.agent(Way::Bridge).text("echo"), "done", "{status}");
    }
}

#[test]
fn an_outage_gets_one_call_although_the_stream_stays_open() {
    let server = Server::start(AtPost::Silence);
    let setup = server.setup("sse");
    for way in [Way::OwnPath, Way::Merged, Way::Wrap] {
        let mut agent = setup.agent(way).greeted();
        assert_eq!(agent.text("echo"), "done");
        *server.outage.lock().unwrap() = Some(0);
        for _ in 0..4 {
            assert!(agent.call("echo")["error"].is_object(), "{way:?}");
        }
        assert_eq!(server.outage.lock().unwrap().take(), Some(1), "{way:?}");
        assert_eq!(agent.text("echo"), "done", "{way:?}");
    }
}

#[test]
fn a_post_that_gets_404_has_lost_its_session_which_is_told_once() {
    let server = Server::start(AtPost::Silence);
    let setup = server.setup("sse");
    for way in [Way::OwnPath, Way::Bridge, Way::Merged, Way::Wrap] {
        let mut agent = setup.agent(way).greeted();
        assert_eq!(agent.text("echo"), "done");
        let sessions = server.streams.lock().unwrap().len();
        server.forgotten.store(sessions, Relaxed);
        let told = agent.text("echo");
        assert!(told.contains("SESSION RESTARTED"), "{way:?}: {told}");
        assert_eq!(agent.text("echo"), "done", "{way:?}");
    }
}
