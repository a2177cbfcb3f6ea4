//! A server without OAuth needs no state directory.

use daemon_tests_support::setups::credentials::User;

#[test]
fn a_server_without_oauth_needs_no_state_directory() {
    let (server, user) = (daemon_tests_support::upstream(), User::new());
    let mut tools = user.command(&format!("tools {}", server.url()));
    let output = tools.env("XDG_STATE_HOME", "/dev/null").output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
