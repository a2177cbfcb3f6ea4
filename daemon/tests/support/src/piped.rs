//! A client on standard input and output.

use crate::{REAL_PATIENCE, poll};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Write},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
};

/// A process that is spoken to in lines.
pub struct Piped {
    pub child: Child,
    pub lines: Receiver<String>,
}

impl Piped {
    pub fn start(command: &mut Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (stdout, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), channel());
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    pub fn initialized(mut self) -> Self {
        let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
        let reply = self.request("initialize", &hello);
        assert_eq!(reply["result"]["protocolVersion"], "2025-11-25", "{reply}");
        self.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        self
    }

    pub fn send(&mut self, line: impl std::fmt::Display) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    pub fn line(&self) -> String {
        self.lines.recv_timeout(REAL_PATIENCE).unwrap()
    }

    pub fn receive(&self) -> Value {
        serde_json::from_str(&self.line()).unwrap()
    }

    pub fn request(&mut self, method: &str, params: &Value) -> Value {
        self.send(json!({ "jsonrpc": "2.0", "id": 7, "method": method, "params": params }));
        // A renewed session announces its lists at a moment of its own.
        let is_announcement = |message: &Value| {
            message["method"]
                .as_str()
                .is_some_and(|method| method.ends_with("/list_changed"))
        };
        std::iter::repeat_with(|| self.receive())
            .find(|message| !is_announcement(message))
            .unwrap()
    }

    pub fn call(&mut self, tool: &str, arguments: &Value) -> Value {
        self.request(
            "tools/call",
            &json!({ "name": tool, "arguments": arguments }),
        )
    }

    pub fn echo(&mut self) -> Value {
        self.call("echo", &json!({ "text": "hello" }))
    }

    /// Closes its input; returns its exit code and its standard error.
    pub fn finish(mut self) -> (Option<i32>, String) {
        drop(self.child.stdin.take());
        let stderr = self.child.stderr.take().unwrap();
        let reading = std::thread::spawn(|| std::io::read_to_string(stderr).unwrap());
        let status =
            poll(REAL_PATIENCE, || self.child.try_wait().unwrap()).expect("the process ends");
        (status.code(), reading.join().unwrap())
    }
}

impl Drop for Piped {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn denial(reply: &Value) -> Option<&str> {
    reply["result"]["_meta"]["dev.tollgate/denial"]["code"].as_str()
}
