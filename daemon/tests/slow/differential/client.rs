//! A client that takes the steps of a case, and notes what it receives and what the servers execute.
//!
//! At `/mcp` it takes each step at two servers at once. It reacts to neither until both have asked, or have ended their
//! streams, and then in the opposite order: so their equal ids are in use at the same time.

use super::{
    call::{CUE, SENDER},
    case::{Case, Step},
    link::{Arrival, Link},
    server::{LEGACY, MODERN, ScriptedServer, VERSION_KEY, is_request},
    ways::Way,
};
use daemon_tests_support::{clock, pause};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// How long the client waits for the next message of a step. Once that has happened in vain the test has failed, and
/// the wait is shortened so that the report comes soon.
static SILENCE_MS_MAX: AtomicU64 = AtomicU64::new(15_000);
/// How often a stream is resumed, or a request repeated with answers.
const ROUNDS_MAX: usize = 6;

/// What one step has come to at one server.
#[derive(Clone, Default)]
pub struct Transcript {
    /// In order. Each has its HTTP status and event id as the members `status` and `event`.
    pub received: Vec<Value>,
    /// Messages of the session's own stream, which are not ordered against the others.
    pub announced: Vec<Value>,
    pub executed: Vec<Value>,
}

/// One step at one server, while it is under way.
struct Exchange {
    server: Arc<ScriptedServer>,
    request: Value,
    transcript: Transcript,
    /// What the client has to do next.
    reactions: Vec<Reaction>,
    rounds: usize,
    is_over: bool,
    /// The client has cancelled, and waits until the server has noticed.
    is_cancelled: bool,
}

enum Reaction {
    Send(Value),
    Resume(String),
    Cancel,
}

pub struct Visitor<'a> {
    case: &'a Case,
    way: Way,
    link: Link,
    servers: &'a [Arc<ScriptedServer>],
    /// For each server the id of its last task, as the client was told it.
    tasks: Vec<String>,
    requests: usize,
}

impl<'a> Visitor<'a> {
    /// Returns for each step a transcript of each server. The greeting is the first step, and the end the last.
    pub fn visit(
        case: &'a Case,
        way: Way,
        link: Link,
        servers: &'a [Arc<ScriptedServer>],
    ) -> Vec<Vec<Transcript>> {
        let mut visitor = Self {
            case,
            way,
            link,
            servers,
            tasks: vec![String::new(); servers.len()],
            requests: 0,
        };
        let mut transcripts = vec![visitor.greet()];
        transcripts.extend(case.steps.iter().map(|step| visitor.take(step, servers)));
        transcripts.push(visitor.leave());
        transcripts
    }

    fn greet(&mut self) -> Vec<Transcript> {
        for server in self.servers {
            let mut journal = server.journal.lock().unwrap();
            journal.visit += 1;
            journal.executed.clear();
            journal.sent.clear();
        }
        let info = json!({ "name": "visitor", "version": "1" });
        let (method, params) = match self.case.is_modern {
            true => ("server/discover", json!({})),
            false => (
                "initialize",
                json!({ "protocolVersion": LEGACY, "capabilities": capabilities(), "clientInfo": info }),
            ),
        };
        let transcripts = self.take(&Step { method, params }, &self.servers[..1]);
        if !self.case.is_modern {
            self.link
                .send(&json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
            self.link.listen();
        }
        transcripts
    }

    fn leave(mut self) -> Vec<Transcript> {
        self.link.close();
        let closed = clock::instant();
        let ended = |server: &Arc<ScriptedServer>| loop {
            let executed = std::mem::take(&mut server.journal.lock().unwrap().executed);
            if self.case.is_modern || !executed.is_empty() || is_overdue(closed) {
                break Transcript {
                    executed,
                    ..Transcript::default()
                };
            }
            pause(Duration::from_millis(2));
        };
        self.servers.iter().map(ended).collect()
    }

    /// Ids and tokens are integers and strings in turn. They differ between servers, and not between ways.
    fn identifier(number: usize, server: &ScriptedServer) -> Value {
        let number = number + 1_000 * usize::from(server.name != "s");
        match number % 4 {
            2 => json!(format!("r\"{number}")),
            3 => json!(number + (1 << 40)),
            _ => json!(number),
        }
    }

    fn request(&self, step: &Step, at: usize) -> Value {
        let server = &self.servers[at];
        let params = step.params.to_string().replace("{server}", server.name);
        let mut params: Value = params.replace("{task}", &self.tasks[at]).parse().unwrap();
        if step.method == "tools/call" {
            params["_meta"]["progressToken"] = Self::identifier(self.requests + 1, server);
            params["_meta"]["com.example/trace"] = "kept".into();
        }
        if self.case.is_modern {
            let mut declared = capabilities();
            declared["extensions"] = json!({ "io.modelcontextprotocol/tasks": {} });
            params["_meta"][VERSION_KEY] = MODERN.into();
            params["_meta"]["io.modelcontextprotocol/clientCapabilities"] = declared;
        }
        if let Some(name) = params["name"].as_str().filter(|_| self.way.is_merged()) {
            params["name"] = format!("{}_{name}", server.name).into();
        }
        if self.way == Way::CallTool && step.method == "tools/call" {
            params["arguments"] =
                json!({ "name": params["name"], "arguments": params["arguments"] });
            params["name"] = "call_tool".into();
        }
        let id = Self::identifier(self.requests, server);
        json!({ "jsonrpc": "2.0", "id": id, "method": step.method, "params": params })
    }

    fn take(&mut self, step: &Step, servers: &[Arc<ScriptedServer>]) -> Vec<Transcript> {
        let begin = |(at, server): (usize, &Arc<ScriptedServer>)| Exchange {
            server: server.clone(),
            request: self.request(step, at),
            transcript: Transcript::default(),
            reactions: Vec::new(),
            rounds: 0,
            is_over: false,
            is_cancelled: false,
        };
        let mut exchanges: Vec<_> = servers.iter().enumerate().map(begin).collect();
        self.requests += 1;
        for exchange in &exchanges {
            self.link.send(&exchange.request);
        }
        // A debug build takes its time over a large message.
        let allowance = Duration::from_secs(step.script().bytes as u64 >> 20);
        let mut heard = clock::instant();
        while !exchanges
            .iter()
            .all(|exchange| exchange.is_complete(self.case, self.way))
            && !is_overdue(heard + allowance)
        {
            if let Ok(arrival) = self.link.arrivals.recv_timeout(Duration::from_millis(2)) {
                heard = clock::instant();
                self.deliver(arrival, &mut exchanges);
            }
            if exchanges
                .iter()
                .all(|exchange| exchange.is_over || !exchange.reactions.is_empty())
            {
                exchanges
                    .iter_mut()
                    .rev()
                    .for_each(|exchange| exchange.react(&mut self.link));
            }
        }
        let finish = |(mut exchange, task): (Exchange, &mut String)| {
            let mut journal = exchange.server.journal.lock().unwrap();
            journal.sent.clear();
            exchange.transcript.executed = std::mem::take(&mut journal.executed);
            if let Some(response) = exchange.transcript.received.last() {
                let result = &response["result"];
                let created = result["task"]["taskId"]
                    .as_str()
                    .or(result["taskId"].as_str());
                if let Some(id) = created.filter(|_| step.method == "tools/call") {
                    id.clone_into(task);
                }
            }
            exchange.transcript
        };
        exchanges
            .into_iter()
            .zip(&mut self.tasks)
            .map(finish)
            .collect()
    }

    fn deliver(&self, arrival: Arrival, exchanges: &mut [Exchange]) {
        match arrival {
            Arrival::End {
                request,
                last_event_id,
            } => {
                let mut open = exchanges.iter_mut().filter(|exchange| !exchange.is_over);
                if let Some(exchange) = open.find(|exchange| exchange.request["id"] == request) {
                    exchange.lose_stream(last_event_id);
                }
            }
            Arrival::Message {
                request,
                mut message,
                status,
                event_id,
            } => {
                let sender = &message["params"]["_meta"][SENDER];
                let subscription =
                    &message["params"]["_meta"]["io.modelcontextprotocol/subscriptionId"];
                let id = request.as_ref().unwrap_or(&message["id"]);
                let is_response = message["method"].is_null();
                let is_its_own = |exchange: &Exchange| match is_response {
                    true => exchange.request["id"] == *id,
                    false => {
                        *sender == exchange.server.name || *subscription == exchange.request["id"]
                    }
                };
                let at = match exchanges.iter().position(is_its_own) {
                    Some(at) => at,
                    // A client ignores the response to a request that it has cancelled.
                    None if is_response && !id.is_null() => return,

                    None => 0,
                };
                if is_response {
                    message["status"] = json!(status);
                }
                message["event"] = json!(event_id);
                if !(self.way.is_merged() && is_about_lists(&message["method"])) {
                    exchanges[at].receive(message);
                }
            }
        }
    }
}

impl Exchange {
    /// Whether the step is over, and all that the server has sent has arrived.
    fn is_complete(&self, case: &Case, way: Way) -> bool {
        let journal = self.server.journal.lock().unwrap();
        let is_shared =
            case.is_modern && case.is_command && !matches!(way, Way::Direct | Way::Wrap);
        let is_passed_on = |method: &&String| match is_shared {
            true => method.ends_with("/progress") || method.ends_with("/updated"),
            false => !(way.is_merged() && is_about_lists(&json!(method))),
        };
        let messages = self
            .transcript
            .received
            .iter()
            .chain(&self.transcript.announced);
        let arrived = messages.filter(|message| message["method"].is_string());
        let is_noticed = !self.is_cancelled || journal.executed.iter().any(Value::is_string);
        self.is_over
            && is_noticed
            && arrived.count() >= journal.sent.iter().filter(is_passed_on).count()
    }

    fn receive(&mut self, message: Value) {
        let meta = &message["params"]["_meta"];
        match meta[CUE].as_str() {
            Some("announced") => return self.transcript.announced.push(message),
            Some("cancel") => self.reactions.push(Reaction::Cancel),
            Some(cue @ ("answer" | "decline")) if is_request(&message) => {
                if let Some(token) = meta.get("progressToken") {
                    let params = json!({ "progressToken": token, "progress": 1 });
                    let progress = json!({ "jsonrpc": "2.0", "method": "notifications/progress", "params": params });
                    self.reactions.push(Reaction::Send(progress));
                }
                let (key, value) = match cue {
                    "answer" => ("result", self.answer(&message)),
                    _ => ("error", json!({ "code": -1, "message": self.server.name })),
                };
                self.reactions.push(Reaction::Send(
                    json!({ "jsonrpc": "2.0", "id": message["id"], key: value }),
                ));
            }
            // A Modern subscription is left after its first update.
            _ if message["method"] == "notifications/resources/updated" => {
                self.reactions.push(Reaction::Cancel)
            }
            _ if message["method"].is_string() => {}
            _ if self.is_over => return,
            _ if message["result"]["resultType"] == "input_required"
                && self.rounds < ROUNDS_MAX =>
            {
                self.repeat(&message["result"]);
            }
            _ => self.is_over = true,
        }
        self.transcript.received.push(message);
    }

    /// Each answer names the server that it is meant for.
    fn answer(&self, question: &Value) -> Value {
        let name = self.server.name;
        match question["method"].as_str() {
            Some("sampling/createMessage") => {
                json!({ "role": "assistant", "model": "m", "content": { "type": "text", "text": name } })
            }
            Some("elicitation/create") => {
                json!({ "action": "accept", "content": { "name": name } })
            }
            Some("roots/list") => json!({ "roots": [{ "uri": format!("file:///{name}") }] }),
            _ => json!({}),
        }
    }

    /// Prepares the next round of a Modern request.
    fn repeat(&mut self, result: &Value) {
        let questions = result["inputRequests"].as_object().into_iter().flatten();
        let answers =
            Value::from_iter(questions.map(|(key, question)| (key, self.answer(question))));
        self.rounds += 1;
        self.request["id"] = format!("{} again", self.request["id"]).into();
        self.request["params"]["inputResponses"] = answers;
        self.request["params"]["requestState"] = result["requestState"].clone();
        self.reactions.push(Reaction::Send(self.request.clone()));
    }

    fn lose_stream(&mut self, last_event_id: Option<String>) {
        self.rounds += 1;
        match last_event_id.filter(|_| self.rounds < ROUNDS_MAX) {
            Some(id) => self.reactions.push(Reaction::Resume(id)),
            None => self.is_over = true,
        }
    }

    fn react(&mut self, link: &mut Link) {
        for reaction in std::mem::take(&mut self.reactions) {
            match reaction {
                Reaction::Send(message) => link.send(&message),
                Reaction::Resume(event_id) => link.resume(&self.request["id"], &event_id),
                Reaction::Cancel => {
                    link.cancel(&self.request["id"]);
                    self.is_over = true;
                    self.is_cancelled = self.request["method"] == "tools/call";
                }
            }
        }
    }
}

fn is_overdue(since: Instant) -> bool {
    let is_overdue = clock::since(since) > Duration::from_millis(SILENCE_MS_MAX.load(Relaxed));
    if is_overdue {
        SILENCE_MS_MAX.store(4_000, Relaxed);
    }
    is_overdue
}

fn capabilities() -> Value {
    json!({ "sampling": {}, "elicitation": { "form": {}, "url": {} }, "roots": { "listChanged": true } })
}

pub fn is_about_lists(method: &Value) -> bool {
    method
        .as_str()
        .is_some_and(|method| method.ends_with("/list_changed"))
}
