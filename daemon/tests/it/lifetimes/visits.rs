//! Agents come to `/mcp`, list, call, listen and leave by a seed. After each step, the servers must
//! have no more sessions and streams than those agents need.

use super::{STREAM_END_MAX, check_seeds, plan::pick, simulation_unless_binary};
use daemon_tests_support::{
    calls::{EVENTS, Open, config, listening, names, text},
    census::{Census, Needed},
    scripted::Scripted,
    *,
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{Read, Write},
    net::TcpStream,
    sync::{Arc, Mutex},
};

const SERVERS: [&str; 2] = ["a", "b"];
const STEPS: usize = 40;

#[test]
fn an_agent_costs_a_server_one_session_or_two_if_it_listens_and_leaves_nothing_behind() {
    check_seeds(faults_of);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    List,
    Call(&'static str),
    Listen,
    StopListening,
    End,
}

struct Visitor {
    name: String,
    client: Client,
    called: BTreeSet<&'static str>,
    stream: Option<Open>,
}

impl Visitor {
    fn arrive(name: String, mut client: Client) -> Self {
        assert_eq!(client.initialize("2025-11-25").status, 200);
        Self {
            name,
            client,
            called: BTreeSet::new(),
            stream: None,
        }
    }

    /// Returns the visitor, unless it has left.
    fn take(mut self, step: Step) -> Option<Self> {
        match step {
            Step::List => {
                let tools = names(&self.client.legacy("tools/list", json!({})));
                assert_eq!(tools.len(), 2 * SERVERS.len(), "{}", self.name);
            }
            Step::Call(server) => {
                let arguments = json!({ "agent": self.name });
                let reply = self
                    .client
                    .legacy_call(&format!("{server}_echo"), arguments);
                assert_eq!(text(&reply.message()), "done", "{}", self.name);
                self.called.insert(server);
            }
            Step::Listen => self.stream = Some(listening(&self.client)),
            Step::StopListening => self.stream = None,
            Step::End => {
                assert!(self.client.request("DELETE", &[], b"").status < 300);
                return None;
            }
        }
        Some(self)
    }
}

/// An agent that has called needs a session of its own. The others of a grant share one.
fn sessions_of<'a>(visitors: impl Iterator<Item = &'a Visitor>, server: &str) -> usize {
    let owners = visitors.map(|visitor| {
        if visitor.called.contains(server) {
            &visitor.name
        } else {
            &visitor.client.token
        }
    });
    BTreeSet::from_iter(owners).len()
}

fn faults_at(
    server: &str,
    census: &Census,
    visitors: &[Option<Visitor>],
    arrivals: usize,
    listeners: &BTreeMap<String, String>,
) -> Vec<String> {
    let present = || visitors.iter().flatten();
    // A session that lists keeps its stream for the other agents of its token.
    let may_have_stream = |own: &&Visitor| {
        let has_listened = listeners.values().any(|token| *token == own.client.token);
        own.stream.is_some() || has_listened && !own.called.contains(server)
    };
    let needed = Needed {
        sessions: sessions_of(present(), server),
        streams: sessions_of(present().filter(may_have_stream), server),
    };
    let mut faults = census.faults(needed);
    // Nobody takes over a session that has had a stream.
    if census.begun() > arrivals + listeners.len() {
        faults.push(format!("{arrivals} agents began more sessions: {census:?}"));
    }
    if census.streams < sessions_of(present().filter(|own| own.stream.is_some()), server) {
        faults.push(format!("a listener has no stream: {needed:?}, {census:?}"));
    }
    faults
}

fn faults_of(seed: u64) -> Vec<String> {
    use Step::*;
    let _simulation = simulation_unless_binary();
    let servers = SERVERS.map(|name| (name, Arc::<Mutex<Census>>::default()));
    let urls = servers.clone().map(|(name, census)| {
        let server = Scripted::start(move |head, message, stream| {
            serve(name, &census, head, message, stream)
        });
        (
            name,
            json!({ "url": format!("http://{}/mcp", server.address) }),
        )
    });
    let tokens = [new_token(), new_token()];
    let gate = Gate::start(&config(
        &Value::from_iter(urls),
        &json!({}),
        &tokens.each_ref(),
    ));

    let mut state = seed;
    let seats = [0, 1, 2, 3];
    let choices = [List, List, Call("a"), Call("b"), Listen, StopListening, End];
    let steps = (0..STEPS).map(|_| (pick(&mut state, &seats), pick(&mut state, &choices)));
    let steps = Vec::from_iter(steps.chain(seats.map(|seat| (seat, End))));
    let mut visitors = seats.map(|_| None);
    let mut arrivals = 0;
    // The agents that have ever listened, with their tokens.
    let mut listeners = BTreeMap::new();
    let mut found = Vec::new();
    for (at, &(seat, step)) in steps.iter().enumerate() {
        let visitor = visitors[seat].take().unwrap_or_else(|| {
            arrivals += 1;
            // The first seat has a grant of its own, and the others share one.
            let client = gate.client("", &tokens[seat.min(1)]);
            Visitor::arrive(format!("agent {arrivals} of seed {seed}"), client)
        });
        if matches!(step, Listen) {
            listeners.insert(visitor.name.clone(), visitor.client.token.clone());
        }
        visitors[seat] = visitor.take(step);
        let faults = || {
            Vec::from_iter(servers.iter().flat_map(|(name, census)| {
                faults_at(
                    name,
                    &census.lock().unwrap(),
                    &visitors,
                    arrivals,
                    &listeners,
                )
            }))
        };
        // A fault tends to last, so only the first one and what is left at the end are reported.
        if (found.is_empty() || at + 1 == steps.len())
            && poll(STREAM_END_MAX, || faults().is_empty().then_some(())).is_none()
        {
            found.push(format!("seed {seed}, after {:?}:", &steps[..=at]));
            found.extend(faults());
        }
    }
    found
}

fn serve(name: &str, census: &Mutex<Census>, head: &str, message: &Value, stream: &mut TcpStream) {
    let census = || census.lock().unwrap();
    let head = head.to_ascii_lowercase();
    let session = head
        .lines()
        .find_map(|line| line.strip_prefix("mcp-session-id: "));
    let mut response = legacy_server::response(message);
    let status = match (session, &mut response) {
        (None, Some(response)) if message["method"] == "initialize" => {
            response["result"]["capabilities"]["tools"]["listChanged"] = true.into();
            format!("200 OK\r\nmcp-session-id: {}", census().begin(name))
        }
        (None, _) => return scripted::reply(stream, "400 No session", "text/plain", ""),
        (Some(session), _) if !census().is_living(session) => {
            return scripted::reply(stream, "404 Ended", "text/plain", "");
        }
        (Some(_), _) if head.starts_with("get") => {
            census().streams += 1;
            let _ = write!(stream, "HTTP/1.1 {EVENTS}\r\n\r\n: open\n\n");
            let mut reader = Connection::Socket(stream.try_clone().unwrap());
            while reader
                .read(&mut [0])
                .is_err_and(|error| error.kind() == std::io::ErrorKind::TimedOut)
            {}
            census().streams -= 1;
            return;
        }
        (Some(session), _) if head.starts_with("delete") => {
            census().end(session);
            "200 OK".into()
        }
        (Some(session), Some(_)) => {
            if let Some(agent) = message["params"]["arguments"]["agent"].as_str() {
                census().note_call(session, agent);
            }
            "200 OK".into()
        }
        (Some(_), None) => "202 Accepted".into(),
    };
    let body = response.as_ref().map(Value::to_string).unwrap_or_default();
    scripted::reply(stream, &status, "application/json", body);
}
