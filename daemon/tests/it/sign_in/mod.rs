//! People who sign in at an identity provider (docs/src/identity.md).

mod assertions;
mod browsers;
mod company;
mod configuration;
mod exceptions;
mod exchanges;
mod failing_exchanges;
mod failing_provider;
mod grant_pages;
mod grants;
mod habits;
mod keys;
mod names;
mod overlaps;
mod own_tokens;
mod products;
mod programs;
mod recipes;
mod restrictions;
mod revocations;
mod sign_outs;
mod site;
mod stops;
mod tokens;
mod who_can;

use daemon_tests_support::{
    Gate, eventually, program,
    setups::{
        company::{Company, admin_section},
        sign_in::has_keys,
    },
    told, tollgate_binary,
};
use std::{io::Write, net::SocketAddr, process::Stdio};

/// The company's gateway, and the address of its dashboard.
fn serve(company: &Company) -> (Gate, SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let (admin, dashboard) = admin_section(&dir.path().join("admin/admin.sock"));
    let gate = Gate::start_in(dir, &(company.config() + &admin));
    has_keys(&gate);
    (gate, dashboard)
}

/// What `tollgate auth explain` prints, and whether it succeeds.
fn explain(gate: &Gate, input: &str, arguments: &[&str]) -> (String, bool) {
    let socket = gate.path("admin/admin.sock");
    eventually("the socket is there", || socket.exists());
    let mut child = program(tollgate_binary())
        .args(["auth", "explain", "--socket"])
        .arg(socket)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    (told(&output), output.status.success())
}
