//! What the gateway tells a service manager.

use daemon_tests_support::{Gate, PATIENCE, program, tollgate_binary};
use rustix::process::Signal;
use std::os::unix::net::UnixDatagram;

#[test]
fn the_service_manager_hears_that_the_gateway_is_ready_and_that_it_stops() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let heard = || {
        let mut state = [0; 64];
        let length = manager.recv(&mut state).unwrap();
        String::from_utf8_lossy(&state[..length]).into_owned()
    };
    let mut command = program(tollgate_binary());
    command.env("NOTIFY_SOCKET", &path);
    let mut gate = Gate::start_by(command, "servers: {}\n");
    assert_eq!(heard(), "READY=1");
    assert!(gate.path("admin/admin.sock").exists());
    gate.signal(Signal::INT);
    assert_eq!(heard(), "STOPPING=1");
    assert_eq!(gate.wait(), Some(0));
}
