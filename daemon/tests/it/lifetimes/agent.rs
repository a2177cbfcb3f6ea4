//! A client in the simulation's memory that makes one call, and follows it to its end.

use super::{
    plan::{Call, Reading, Shape},
    server::TASKS,
};
use cluster_platform::simulated;
use daemon_tests_support::{Client, Reply, clock, pause_task, read_reply};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::watch,
};

const POLL: Duration = Duration::from_secs(2);

pub struct Agent {
    pub client: Client,
    pub call: Call,
    /// A stuck client reads on once this has no sender.
    pub others: watch::Receiver<()>,
    /// When it has read how many bytes.
    pub reads: Vec<(Instant, usize)>,
    pub has_several_responses: bool,
}

impl Agent {
    /// Returns the last result that the client has received whole.
    pub async fn run(&mut self) -> Option<Value> {
        let Call { server, tool, .. } = &self.call;
        let mut params = json!({ "name": tool, "arguments": {} });
        if self.call.is_at_endpoint {
            params["name"] = format!("{server}_{tool}").into();
        }
        if self.call.shape == Shape::Task && self.call.has_session {
            params["task"] = json!({});
        }
        let mut reply = self.request("tools/call", params).await?;
        if self.call.shape == Shape::Task {
            return self.follow_task(&reply).await;
        }
        while self.call.shape == Shape::Polled && self.result(&reply).is_none() {
            let text = reply.text();
            let id = text.lines().find_map(|line| line.strip_prefix("id:"))?;
            pause_task(POLL).await;
            reply = self
                .send("GET", &[("Last-Event-ID", id.trim())], "")
                .await?;
        }
        self.result(&reply)
    }

    async fn follow_task(&mut self, created: &Reply) -> Option<Value> {
        let created = self.result(created)?;
        let mut task = created.get("task").unwrap_or(&created).clone();
        let params = json!({ "taskId": task.get("taskId")? });
        while task["status"] == "working" {
            pause_task(POLL).await;
            let reply = self.request("tasks/get", params.clone()).await?;
            task = self.result(&reply)?;
        }
        if !self.call.has_session || task["status"] == "cancelled" {
            return task.get("result").cloned();
        }
        let reply = self.request("tasks/result", params).await?;
        self.result(&reply)
    }

    fn result(&mut self, reply: &Reply) -> Option<Value> {
        let text = reply.text();
        let mut responses = text.lines().filter_map(|line| {
            serde_json::from_str::<Value>(line.strip_prefix("data:").unwrap_or(line)).ok()
        });
        let mut first = responses.next()?;
        self.has_several_responses |= responses.next().is_some();
        first.get_mut("result").map(Value::take)
    }

    async fn request(&mut self, method: &str, params: Value) -> Option<Reply> {
        if self.call.has_session {
            let id = format!("{} {method}", self.call.tool);
            let body = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
            return self.send("POST", &[], &body.to_string()).await;
        }
        let mut body = Client::modern_body(method, params.clone());
        if self.call.shape == Shape::Task {
            body["params"]["_meta"]["io.modelcontextprotocol/clientCapabilities"] =
                json!({ "extensions": { TASKS: {} } });
        }
        let name = params["name"].as_str().or(params["taskId"].as_str())?;
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", method),
            ("Mcp-Name", name),
        ];
        self.send("POST", &headers, &body.to_string()).await
    }

    async fn send(&mut self, verb: &str, headers: &[(&str, &str)], body: &str) -> Option<Reply> {
        let headers = [headers, &[("Connection", "close")]].concat();
        let request = self.client.bytes(verb, &headers, body.as_bytes());
        let mut stream = simulated::connect(&self.client.address)?;
        stream.write_all(&request).await.ok()?;
        let mut received = Vec::new();
        let mut buffer = vec![0; 32 << 10];
        while let Ok(count @ 1..) = stream.read(&mut buffer).await {
            let is_first = received.is_empty();
            received.extend_from_slice(&buffer[..count]);
            self.reads.push((clock::instant(), count));
            match self.call.reading {
                Reading::Slow => pause_task(Duration::from_millis(400)).await,
                Reading::Pauses if is_first => pause_task(Duration::from_secs(4)).await,
                Reading::Stuck => drop(self.others.changed().await),
                Reading::Leaves => return None,
                Reading::Fast | Reading::Pauses => {}
            }
        }
        read_reply(&mut &received[..])
    }
}
