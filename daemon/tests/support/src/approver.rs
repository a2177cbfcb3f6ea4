//! The person who answers held calls: at a gateway's admin socket, or in the state directory of `wrap`.

use crate::{Gate, PATIENCE, RealTime, eventually, read_reply};
use daemon_core::rules::approvals::ApprovalStore;
use proto::admin::approvals::{Approval, Approvals, GetApprovals};
use serde_json::json;
use std::{
    io::{BufReader, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

#[derive(Clone, Debug)]
pub enum Approver {
    Socket(PathBuf),
    Directory(PathBuf),
}

impl Approver {
    pub fn at(gate: &Gate) -> Self {
        let socket = gate.path("admin/admin.sock");
        eventually("the socket is there", || socket.exists());
        Self::Socket(socket)
    }

    pub fn open(&self) -> Vec<Approval> {
        let listed = match self {
            Self::Socket(socket) => {
                let listed = call(socket, "GET /v1/approvals", "").ok();
                listed.map(|body| serde_json::from_str(&body).unwrap())
            }
            Self::Directory(directory) => {
                let desk = ApprovalStore::in_directory(directory.clone());
                let page = block_on(desk.read(GetApprovals::default().query()));
                Some(Approvals::new(&page.unwrap(), true))
            }
        };
        listed.map(|listed| listed.approvals).unwrap_or_default()
    }

    /// Waits for an open approval whose arguments contain this text.
    pub fn asked(&self, text: &str) -> Approval {
        let mut found = None;
        eventually(&format!("a person is asked about {text}"), || {
            let has_it = |open: &Approval| open.arguments.as_ref().unwrap().contains(text);
            found = self.open().into_iter().find(has_it);
            found.is_some()
        });
        found.unwrap()
    }

    /// An error says why the answer was not taken.
    pub fn answer(&self, id: &str, yes: bool, note: &str) -> Result<(), String> {
        match self {
            Self::Socket(socket) => {
                let answer = json!({ "id": id, "yes": yes, "note": note }).to_string();
                call(socket, "POST /v1/approvals/answer", &answer).map(drop)
            }
            Self::Directory(directory) => {
                let desk = ApprovalStore::in_directory(directory.clone());
                let answered = block_on(desk.answer(id.parse().unwrap(), "ana", yes, note));
                answered.map(drop).map_err(|error| error.to_string())
            }
        }
    }

    /// Returns the approval's id.
    pub fn approve(&self, text: &str) -> String {
        let id = self.asked(text).id;
        self.answer(&id, true, "").unwrap();
        id
    }
}

fn call(socket: &Path, line: &str, body: &str) -> Result<String, String> {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).unwrap();
    let reply = read_reply(&mut BufReader::new(stream)).unwrap();
    match reply.status {
        200 => Ok(reply.text()),
        _ => Err(reply.text()),
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    RealTime::default().block_on(future)
}
