//! What the scripted server does with one request.

use super::{
    case::{Act, Framing, Outcome, Question, Script},
    server::{LEGACY, MODERN, ScriptedServer, Session, VERSION_KEY, wait_for},
    wire::{LONG_TEXT, ODD_VALUE, Outlet},
};
use serde_json::{Value, json};
use std::{
    io::ErrorKind,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

/// The key in `_meta` that names the sender of a notification or a question.
pub const SENDER: &str = "test/sender";
/// The key in `_meta` that tells the client what to do, or that a message is on the session's own stream.
pub const CUE: &str = "test/cue";

const LEVELS: [&str; 4] = ["debug", "info", "warning", "error"];

pub struct Call {
    server: Arc<ScriptedServer>,
    session: Arc<Mutex<Session>>,
    request: Value,
    script: Script,
    outlet: Outlet,
    is_modern: bool,
    visit: usize,
}

impl Call {
    pub fn new(
        server: Arc<ScriptedServer>,
        session: Arc<Mutex<Session>>,
        request: Value,
        outlet: Outlet,
    ) -> Self {
        Self {
            visit: server.visit(),
            server,
            session,
            script: Script::of(&request["params"]),
            is_modern: request["params"]["_meta"][VERSION_KEY].is_string(),
            request,
            outlet,
        }
    }

    fn session(&self) -> MutexGuard<'_, Session> {
        self.session.lock().unwrap()
    }

    pub fn answer(mut self) {
        let name = self.server.name;
        let method = self.request["method"].as_str().unwrap().to_owned();
        let params = self.request["params"].clone();
        let uri = params["uri"].as_str().unwrap_or_default().to_owned();
        let capabilities = json!({
            "tools": { "listChanged": true }, "prompts": {}, "resources": { "subscribe": true }, "logging": {},
            "tasks": { "list": {}, "cancel": {}, "requests": { "tools": { "call": {} } } },
            "extensions": { "io.modelcontextprotocol/tasks": {} },
        });
        let result = match method.as_str() {
            "initialize" => {
                self.session().hello = params;
                let info = json!({ "name": name, "version": "1" });
                json!({ "protocolVersion": LEGACY, "capabilities": capabilities, "serverInfo": info, "instructions": "Play." })
            }
            "server/discover" => {
                json!({ "supportedVersions": [MODERN], "capabilities": capabilities })
            }
            "ping" => json!({}),
            "tools/list" => {
                let execution = json!({ "taskSupport": "optional" });
                json!({ "tools": [{ "name": "play", "inputSchema": { "type": "object" }, "execution": execution }] })
            }
            "prompts/list" => json!({ "prompts": [{ "name": "greet" }] }),
            "resources/list" => {
                json!({ "resources": [{ "name": "listed", "uri": self.uri("listed") }] })
            }
            "resources/templates/list" => json!({ "resourceTemplates": [] }),
            "tasks/list" => {
                json!({ "tasks": Value::from_iter(self.session().tasks.iter().map(|id| self.task(id))) })
            }
            // The next call's record shows the effect of these three, whenever a gateway passes them on.
            "logging/setLevel" => {
                self.session().level = params["level"].clone();
                json!({})
            }
            "resources/subscribe" => {
                self.session().subscriptions.insert(uri);
                json!({})
            }
            "resources/unsubscribe" => {
                self.session().subscriptions.remove(&uri);
                json!({})
            }
            "subscriptions/listen" => return self.listen(),
            _ => return self.execute(&method, &params),
        };
        self.respond(200, "result", result);
    }

    /// Records the request with the state that it has found, and answers it.
    fn execute(mut self, method: &str, params: &Value) {
        let mut record = json!({ "method": method, "id": self.request["id"], "params": params });
        if !self.is_modern {
            let mut session = self.session();
            let declared = &session.hello["capabilities"];
            record["session"] = json!({
                "version": session.hello["protocolVersion"],
                "capabilities": (["sampling", "elicitation", "roots"].map(|key| &declared[key])),
                "calls": session.calls,
                "level": session.level,
                "subscriptions": session.subscriptions,
            });
            session.visit = self.visit;
            session.calls += usize::from(method == "tools/call");
        }
        self.server.record(self.visit, record);
        let text = json!({ "type": "text", "text": self.server.name });
        let task = params["taskId"].as_str().unwrap_or_default();
        let result = match method {
            "tools/call" => return self.play(),
            "prompts/get" => json!({ "messages": [{ "role": "user", "content": text }] }),
            "resources/read" => {
                json!({ "contents": [{ "uri": params["uri"], "text": self.server.name }] })
            }
            "tasks/get" | "tasks/cancel" => self.task(task),
            "tasks/result" => {
                self.announce("notifications/tasks/status", self.task(task));
                json!({ "content": [text], "_meta": { "io.modelcontextprotocol/related-task": { "taskId": task } } })
            }
            _ => {
                return self.respond(
                    200,
                    "error",
                    json!({ "code": -32601, "message": "Unknown" }),
                );
            }
        };
        self.respond(200, "result", result);
    }

    fn play(mut self) {
        // A Modern call comes again after each question, and goes on behind it.
        let state = self.request["params"]["requestState"].as_str();
        let first = state.and_then(|state| state.strip_prefix("from ")?.parse().ok());
        let acts = self.script.acts.clone().into_iter().enumerate();
        for (at, act) in acts.skip(first.unwrap_or(0)) {
            match act {
                Act::Progress => self.progress(at, "none"),
                Act::Log(level) => self.log(&level),
                Act::Notify(method) => {
                    let params = json!({ "elicitationId": format!("e{at}") });
                    self.send(json!({ "method": method, "params": params }));
                }
                Act::Announce(method) if method.ends_with("/updated") => {
                    let subscriptions = self.session().subscriptions.clone();
                    for uri in subscriptions {
                        self.announce(&method, json!({ "uri": uri }));
                    }
                }
                Act::Announce(method) => self.announce(&method, json!({ "elicitationId": "e" })),
                Act::Ask(question) if self.is_modern => {
                    let asked =
                        json!({ "method": question.method, "params": question_params(&question) });
                    let result = json!({
                        "resultType": "input_required", "inputRequests": { "q": asked }, "requestState": format!("from {}", at + 1),
                    });
                    return self.respond(200, "result", result);
                }
                Act::Ask(question) => self.ask(&question),
                Act::Withdraw(question) => {
                    self.send_question(&question, "ignore");
                    let params = json!({ "requestId": question.id });
                    self.send(json!({ "method": "notifications/cancelled", "params": params }));
                }
                Act::Disconnect if self.disconnect().is_some() => {}
                Act::Disconnect => return,
                Act::AwaitCancellation => {
                    self.progress(at, "cancel");
                    if self.cancellation().is_some() {
                        self.server
                            .record(self.visit, json!("the call is cancelled"));
                    }
                    return self.outlet.end_events();
                }
            }
        }
        self.finish();
    }

    fn finish(mut self) {
        let name = self.server.name;
        let error = |code| json!({ "code": code, "message": name, "data": { "text": LONG_TEXT } });
        let mut content = vec![json!({ "type": "text", "text": format!("{name}: {LONG_TEXT}") })];
        let link =
            |name: &String| json!({ "type": "resource_link", "name": name, "uri": self.uri(name) });
        content.extend(self.script.link.as_ref().map(link));
        let mut result = json!({ "content": content, "structuredContent": { "value": ODD_VALUE } });
        match self.script.outcome.clone() {
            Outcome::Result => {}
            Outcome::ToolError => result["isError"] = true.into(),
            Outcome::Error(code) => return self.respond(200, "error", error(code)),
            Outcome::Status(status) => return self.respond(status, "error", error(-32603)),
            Outcome::BareStatus(status) => {
                return self
                    .outlet
                    .reply(status, "text/plain", "Not now", &self.script);
            }
            Outcome::Task(id) if self.is_modern => {
                result = self.task(&id);
                result["resultType"] = "task".into();
            }
            Outcome::Task(id) => {
                result = json!({ "task": self.task(&id) });
                self.session().tasks.push(id);
            }
        }
        self.respond(200, "result", result);
    }

    fn respond(&mut self, status: u16, key: &str, mut value: Value) {
        if self.is_modern && key == "result" && value["resultType"].is_null() {
            value["resultType"] = "complete".into();
        }
        let response = json!({ "jsonrpc": "2.0", "id": self.request["id"], key: value });
        let event_id = self.event_id();
        self.outlet
            .response(status, &response, event_id.as_deref(), &self.script);
    }

    fn uri(&self, name: &str) -> String {
        format!("memo://{}/{name}", self.server.name)
    }

    fn task(&self, id: &str) -> Value {
        let time = "2026-01-01T00:00:00Z";
        json!({
            "taskId": id, "status": "working", "statusMessage": self.server.name, "createdAt": time, "lastUpdatedAt": time, "ttl": 60_000,
        })
    }

    /// Every session of every server counts its events from 1.
    fn event_id(&self) -> Option<String> {
        (self.script.framing == Framing::NumberedEvents).then(|| {
            let mut session = self.session();
            session.events += 1;
            session.events.to_string()
        })
    }

    fn signed(&self, mut message: Value) -> Value {
        message["jsonrpc"] = "2.0".into();
        message["params"]["_meta"][SENDER] = self.server.name.into();
        let method = message["method"].as_str().unwrap().to_owned();
        let mut journal = self.server.journal.lock().unwrap();
        if journal.visit == self.visit {
            journal.sent.push(method);
        }
        message
    }

    fn send(&mut self, message: Value) {
        let message = self.signed(message);
        let event_id = self.event_id();
        self.outlet
            .message(&message, event_id.as_deref(), &self.script);
    }

    fn announce(&self, method: &str, mut params: Value) {
        params["_meta"][CUE] = "announced".into();
        let message = self.signed(json!({ "method": method, "params": params }));
        let mut session = self.session();
        session.unsent.push(message);
        session.flush();
    }

    fn progress(&mut self, progress: usize, cue: &str) {
        let token = &self.request["params"]["_meta"]["progressToken"];
        let params = json!({ "progressToken": token, "progress": progress, "message": "é", "_meta": { CUE: cue } });
        self.send(json!({ "method": "notifications/progress", "params": params }));
    }

    fn log(&mut self, level: &str) {
        let least = match self.is_modern {
            true => self.request["params"]["_meta"]["io.modelcontextprotocol/logLevel"].clone(),
            false => self.session().level.clone(),
        };
        let rank = |level: Option<&str>| LEVELS.iter().position(|known| Some(*known) == level);
        if rank(Some(level)) >= rank(least.as_str()) {
            let params = json!({ "level": level, "logger": "play", "data": { "line": 1 } });
            self.send(json!({ "method": "notifications/message", "params": params }));
        }
    }

    fn send_question(&mut self, question: &Question, cue: &str) {
        let mut params = question_params(question);
        params["_meta"][CUE] = cue.into();
        if let Some(token) = &question.progress_token {
            params["_meta"]["progressToken"] = token.clone();
        }
        self.send(json!({ "id": question.id, "method": question.method, "params": params }));
    }

    fn ask(&mut self, question: &Question) {
        self.send_question(
            question,
            if question.is_declined {
                "decline"
            } else {
                "answer"
            },
        );
        let is_answer =
            |message: &Value| message["method"].is_null() && message["id"] == question.id;
        let Some(answer) = wait_for(|| self.take(is_answer)) else {
            return;
        };
        // Two POSTs may arrive in either order.
        let is_progress = |message: &Value| message["method"] == "notifications/progress";
        let progress = question
            .progress_token
            .as_ref()
            .and_then(|_| wait_for(|| self.take(is_progress)));
        self.server.record(
            self.visit,
            json!({ "answer": answer, "progress": progress }),
        );
    }

    fn take(&self, is_wanted: impl Fn(&Value) -> bool) -> Option<Value> {
        let inbox = &mut self.session().inbox;
        let at = inbox.iter().position(is_wanted)?;
        Some(inbox.remove(at))
    }

    /// Ends the stream, and continues on the connection that resumes it.
    fn disconnect(&mut self) -> Option<()> {
        let id = self.event_id().unwrap();
        self.session().resumed.insert(id.clone(), None);
        self.outlet.event(
            &format!("id: {id}\nretry: 10\ndata: \n\n"),
            self.script.cuts,
        );
        self.outlet.end_events();
        let stream = wait_for(|| self.session().resumed.get_mut(&id)?.take())?;
        self.outlet = Outlet::http(&stream, "");
        Some(())
    }

    /// Waits for the client's notification, or in the Modern era for the end of its connection.
    fn cancellation(&self) -> Option<()> {
        let names_it = |message: &Value| {
            message["method"] == "notifications/cancelled"
                && message["params"]["requestId"] == self.request["id"]
        };
        wait_for(|| (self.take(names_it).is_some() || self.has_client_left()).then_some(()))
    }

    fn has_client_left(&self) -> bool {
        let (true, Outlet::Http { stream, .. }) = (self.is_modern, &self.outlet) else {
            return false;
        };
        stream
            .set_read_timeout(Some(Duration::from_millis(1)))
            .unwrap();
        match stream.peek(&mut [0]) {
            Ok(bytes) => bytes == 0,
            Err(error) => error.kind() == ErrorKind::ConnectionReset,
        }
    }

    /// Acknowledges a subscription and reports a change of each resource in it.
    fn listen(mut self) {
        let wanted = self.request["params"]["notifications"].clone();
        let meta = json!({ "io.modelcontextprotocol/subscriptionId": self.request["id"] });
        let params = json!({ "notifications": wanted, "_meta": meta });
        let acknowledged = json!({ "jsonrpc": "2.0", "method": "notifications/subscriptions/acknowledged", "params": params });
        self.outlet.message(&acknowledged, None, &self.script);
        let uris = wanted["resourceSubscriptions"].as_array().cloned();
        let own = self.uri("");
        for uri in uris.iter().flatten().filter_map(Value::as_str) {
            if uri.starts_with(&own) {
                let params = json!({ "uri": uri, "_meta": meta });
                self.send(json!({ "method": "notifications/resources/updated", "params": params }));
            }
        }
        self.cancellation();
        self.outlet.end_events();
    }
}

fn question_params(question: &Question) -> Value {
    match question.method.as_str() {
        "sampling/createMessage" => {
            json!({ "messages": [{ "role": "user", "content": { "type": "text", "text": "Why?" } }], "maxTokens": 9 })
        }
        "elicitation/create" => {
            json!({ "message": "Name?", "requestedSchema": { "type": "object", "properties": { "name": { "type": "string" } } } })
        }
        _ => json!({}),
    }
}
