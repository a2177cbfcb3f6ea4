//! The dashboard as a browser without a script meets it. `daemon/tests/browser/` has the tests with a real one.

mod accounts;
mod activity;
mod choices;
mod filters;
mod forms;
mod guards;
mod one_person;
mod pasting;
mod readers;
mod rules;
mod server_changes;
mod states;
mod strangers;
mod trying;

use daemon_tests_support::{Gate, Token, eventually, free_port, new_token};
use std::net::SocketAddr;

/// A gateway with `admin.tcp` and one person.
struct Office {
    gate: Gate,
    address: SocketAddr,
    token: Token,
    config: String,
}

impl Office {
    fn start(role: &str, more: &str) -> Self {
        let (dir, token) = (tempfile::tempdir().unwrap(), new_token());
        let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let config = format!(
            "{more}\nreload_interval: 100ms\nadmin:\n  socket: {}\n  tcp: {{ address: '{address}' }}\n  people:\n    - {{ name: ana, role: {role}, token_sha256: '{}' }}\n",
            dir.path().join("admin/admin.sock").display(),
            token.sha256
        );
        let gate = Gate::start_in(dir, &config);
        eventually("admin.tcp", || {
            std::net::TcpStream::connect(address).is_ok()
        });
        Self {
            gate,
            address,
            token,
            config,
        }
    }
}
