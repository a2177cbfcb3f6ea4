//! What an operator does to a running gateway, by commands and by the admin API.

use crate::{Gate, Token, ask, eventually, told, tollgate_binary};
use daemon_api::client::ClientError;
use proto::admin::{
    AdminCall,
    figures::{Figures, GetFigures},
};
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    process::{Output, Stdio},
};

pub fn out(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub fn err(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

/// Makes a call of the admin API.
pub fn admin<C: AdminCall>(gate: &Gate, request: &C) -> Result<C::Reply, ClientError> {
    admin_with(gate, request, String::new())
}

/// The same for a call that takes a document.
pub fn admin_with<C: AdminCall>(
    gate: &Gate,
    request: &C,
    document: String,
) -> Result<C::Reply, ClientError> {
    let socket = gate.path("admin/admin.sock");
    eventually("the socket is there", || socket.exists());
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    runtime.block_on(daemon_api::client::call_with(
        &socket,
        request,
        document.into(),
    ))
}

pub fn figures(gate: &Gate, seconds: Option<u32>, local: bool) -> Figures {
    admin(gate, &GetFigures { seconds, local }).unwrap()
}

/// The command of some release, and the socket of the gateway that it asks.
pub struct Operator {
    pub program: PathBuf,
    pub socket: PathBuf,
}

impl Operator {
    pub fn today(socket: PathBuf) -> Self {
        let program = tollgate_binary().into();
        Self { program, socket }
    }

    /// The exit code, standard output and standard error of a command line.
    pub fn run(&self, line: &str) -> (i32, String, String) {
        eventually("the socket is there", || self.socket.exists());
        let mut command = crate::program(&self.program);
        command
            .args(line.split(' '))
            .arg("--socket")
            .arg(&self.socket);
        let output = command.stdin(Stdio::null()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap(),
            text(output.stdout),
            text(output.stderr),
        )
    }

    /// The output of a command that must succeed.
    pub fn done(&self, line: &str) -> String {
        let (code, out, why) = self.run(line);
        assert_eq!(code, 0, "{} {line}: {out}{why}", self.program.display());
        assert!(!why.contains("cannot be read"), "{line}: {why}");
        out
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.done(&format!("{line} --json"))).unwrap()
    }

    /// The token that a command prints.
    pub fn token(&self, line: &str) -> Token {
        let text = self.done(line).trim().to_owned();
        assert!(proto::grant::is_token_shaped(text.as_bytes()), "{text:?}");
        let sha256 = String::new();
        Token { text, sha256 }
    }

    /// Puts the server `s`, the policy `p` with a limit, and the grants `spare` and `g`, whose token it returns.
    pub fn put_all(&self, gate: &Gate, url: &str) -> Token {
        let limits = json!([{ "counter": "c", "window": "month", "max": 1000, "scope": "grant" }]);
        let policy =
            json!({ "version": "1", "default": "deny", "tools": { "echo": { "limits": limits } } });
        std::fs::write(gate.path("p.json"), policy.to_string()).unwrap();
        eventually("a leader replies", || self.run("cluster status").0 == 0);
        self.done(&format!("server put s --url {url}"));
        self.done(&format!("policy put p {}", gate.path("p.json").display()));
        self.token("grant create --id spare --server s=p");
        self.token("grant create --id g --server s=p --label robot --expires 90d")
    }
}

#[track_caller]
pub fn done(gate: &Gate, arguments: &[&str]) -> String {
    let output = ask(gate, arguments);
    let told = told(&output);
    assert!(output.status.success(), "{arguments:?}: {told}");
    told
}

#[track_caller]
pub fn reload(gate: &Gate) -> Value {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let socket = gate.path("admin/admin.sock");
    let reloaded = runtime
        .unwrap()
        .block_on(daemon_api::client::call(&socket, &proto::admin::Reload {}));
    serde_json::to_value(reloaded.unwrap()).unwrap()
}

/// Ends the stop with which a restored gateway begins, for checks that serve a data directory too.
pub fn resume_if_restored(gate: &Gate) {
    if done(gate, &["stop", "list"]).contains("restored to an earlier state") {
        done(gate, &["resume", "all"]);
    }
}
