//! A server in the simulation's memory that answers as the plan says, and notes what it was told.

use super::plan::{Call, Shape};
use cluster_platform::simulated;
use daemon_tests_support::{census::Census, clock, free_port, pause_task};
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    io::{self, Write as _},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream},
    time::timeout,
};

pub const TASKS: &str = "io.modelcontextprotocol/tasks";
const JSON: &str = "content-type: application/json";
const EVENTS: &str = "content-type: text/event-stream";

/// A call as its server saw it.
#[derive(Clone, Debug)]
pub struct Execution {
    id: Value,
    pub ends_at: Instant,
    pub is_cancelled: bool,
    pub is_repeated: bool,
}

/// By the name of the tool.
pub type Executions = Arc<Mutex<HashMap<String, Execution>>>;

pub struct Server {
    pub is_modern: bool,
    pub calls: Vec<Call>,
    pub executions: Executions,
    pub census: Arc<Mutex<Census>>,
}

impl Server {
    /// Returns its URL.
    pub fn start(self) -> String {
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let mut connections = simulated::listen(address).unwrap();
        let server = Arc::new(self);
        simulated::current().unwrap().runtime.spawn(async move {
            while let Some(stream) = connections.recv().await {
                tokio::spawn(server.clone().serve(BufReader::new(stream)));
            }
        });
        format!("http://{address}/mcp")
    }

    async fn serve(self: Arc<Self>, mut stream: BufReader<DuplexStream>) -> io::Result<()> {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let head = head.to_ascii_lowercase();
        let header = |name| head.lines().find_map(|line| line.strip_prefix(name));
        let mut body = vec![0; header("content-length: ").map_or(0, |n| n.parse().unwrap())];
        stream.read_exact(&mut body).await?;
        let request: Value = serde_json::from_slice(&body).unwrap_or_default();
        let session = header("mcp-session-id: ");
        let reply = if let Some(tool) = header("last-event-id: ") {
            self.poll(self.call(tool))
        } else if let Some(session) = session.filter(|_| head.starts_with("delete")) {
            self.census.lock().unwrap().end(session);
            http(200, JSON, "")
        } else if session.is_some() && head.starts_with("get") {
            let opening = format!("HTTP/1.1 200 OK\r\n{EVENTS}\r\n\r\n");
            stream.write_all(opening.as_bytes()).await?;
            self.census.lock().unwrap().streams += 1;
            let closed = stream.read_u8().await;
            self.census.lock().unwrap().streams -= 1;
            return closed.map(drop);
        } else if request.is_null() {
            http(405, JSON, "")
        } else if self.is_modern == (request["method"] == "initialize") && session.is_none() {
            http(400, JSON, "")
        } else if request["method"] == "tools/call" {
            self.execute(&request, session, &mut stream).await?
        } else {
            self.answer(&request)
        };
        // With these pauses, the replies of several calls arrive side by side.
        for piece in reply.chunks(60_000) {
            stream.write_all(piece).await?;
            pause_task(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    fn call(&self, tool: &str) -> &Call {
        self.calls.iter().find(|call| call.tool == tool).unwrap()
    }

    fn execution(&self, call: &Call) -> Execution {
        self.executions.lock().unwrap()[&call.tool].clone()
    }

    fn cancel(&self, is_meant: impl Fn(&str, &Execution) -> bool) {
        for (tool, execution) in self.executions.lock().unwrap().iter_mut() {
            execution.is_cancelled |= is_meant(tool, execution);
        }
    }

    async fn execute(
        &self,
        request: &Value,
        session: Option<&str>,
        stream: &mut BufReader<DuplexStream>,
    ) -> io::Result<Vec<u8>> {
        let call = self.call(request["params"]["name"].as_str().unwrap());
        if let Some(session) = session {
            self.census
                .lock()
                .unwrap()
                .note_call(session, &call.agent());
        }
        let id = &request["id"];
        let execution = Execution {
            id: id.clone(),
            ends_at: clock::instant() + call.work,
            is_cancelled: false,
            is_repeated: self.executions.lock().unwrap().contains_key(&call.tool),
        };
        (self.executions.lock().unwrap()).insert(call.tool.clone(), execution);
        if !call.is_detached() && timeout(call.work, stream.read_u8()).await.is_ok() {
            // Only in 2026-07-28 does a closed connection cancel a call.
            self.cancel(|tool, _| self.is_modern && tool == call.tool);
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let result = result(call);
        Ok(match call.shape {
            Shape::IdFirst => http(200, JSON, response(id, &result)),
            Shape::IdLast => http(
                200,
                JSON,
                format!(r#"{{"result":{result},"jsonrpc":"2.0","id":{id}}}"#),
            ),
            Shape::Event => http(200, EVENTS, format!("data: {}\n\n", response(id, &result))),
            Shape::Compressed => {
                let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
                encoder.write_all(response(id, &result).as_bytes())?;
                http(
                    200,
                    &format!("{JSON}\r\ncontent-encoding: gzip"),
                    encoder.finish()?,
                )
            }
            Shape::Task if self.is_modern => {
                let task =
                    json!({ "resultType": "task", "taskId": call.tool, "status": "working" });
                http(200, JSON, response(id, &task))
            }
            Shape::Task => http(200, JSON, response(id, &json!({ "task": self.task(call) }))),
            Shape::Polled => self.poll(call),
        })
    }

    fn poll(&self, call: &Call) -> Vec<u8> {
        let execution = self.execution(call);
        if execution.is_cancelled {
            return http(410, JSON, "");
        }
        let is_done = clock::instant() >= execution.ends_at;
        let data = is_done.then(|| response(&execution.id, &result(call)));
        http(
            200,
            EVENTS,
            format!("id: {}\ndata: {}\n\n", call.tool, data.unwrap_or_default()),
        )
    }

    fn task(&self, call: &Call) -> Value {
        let execution = self.execution(call);
        let mut task = json!({ "taskId": call.tool, "status": "completed" });
        if execution.is_cancelled {
            task["status"] = "cancelled".into();
        } else if clock::instant() < execution.ends_at {
            task["status"] = "working".into();
        } else if self.is_modern {
            task["result"] = result(call);
        }
        task
    }

    fn answer(&self, request: &Value) -> Vec<u8> {
        let params = &request["params"];
        let task = params["taskId"].as_str().map(|tool| self.call(tool));
        let declared = &params["_meta"]["io.modelcontextprotocol/clientCapabilities"];
        if task.is_some() && self.is_modern && declared["extensions"][TASKS].is_null() {
            return http(400, JSON, "");
        }
        let mut headers = JSON.to_owned();
        let result = match (request["method"].as_str().unwrap(), task) {
            ("initialize", _) => {
                headers += "\r\nmcp-session-id: ";
                headers += &self.census.lock().unwrap().begin("legacy");
                json!({ "protocolVersion": "2025-11-25", "capabilities": { "tools": {}, "tasks": {} } })
            }
            ("server/discover", _) => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
            }
            ("tools/list", _) => {
                let tool =
                    |call: &Call| json!({ "name": call.tool, "inputSchema": { "type": "object" } });
                json!({ "tools": Value::from_iter(self.calls.iter().map(tool)) })
            }
            ("notifications/cancelled", _) => {
                self.cancel(|_, execution| execution.id == params["requestId"]);
                Value::Null
            }
            ("tasks/cancel", Some(call)) => {
                self.cancel(|tool, _| tool == call.tool);
                self.task(call)
            }
            ("tasks/get", Some(call)) => self.task(call),
            ("tasks/result", Some(call)) => result(call),
            _ => json!({}),
        };
        match request.get("id") {
            Some(id) => http(200, &headers, response(id, &result)),
            None => http(202, JSON, ""),
        }
    }
}

fn result(call: &Call) -> Value {
    json!({ "content": [{ "type": "text", "text": call.text() }], "isError": call.fails })
}

fn response(id: &Value, result: &Value) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{result}}}"#)
}

fn http(status: u16, headers: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let length = body.as_ref().len();
    let head = format!(
        "HTTP/1.1 {status} X\r\n{headers}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
    );
    [head.as_bytes(), body.as_ref()].concat()
}
