//! The first format of a stored exception.

use daemon_tests_support::{
    setups::stored::{OPENED_MS, config, copy_of},
    *,
};
use proto::admin::GetGrant;
use std::fs;

#[test]
fn a_stored_exception_opens_whole() {
    let dir = copy_of("exceptions-1");
    let config = config(&dir.path().join("data"), "http://127.0.0.1:1/mcp")
        + "auth: { issuer: 'http://127.0.0.1:1', audience: gate }\n";
    fs::write(dir.path().join("node.yaml"), &config).unwrap();
    let restored = program_at(tollgate_binary(), OPENED_MS)
        .current_dir(&dir)
        .args(["cluster", "restore", "backup.state", "-c", "node.yaml"])
        .output()
        .unwrap();
    assert!(restored.status.success(), "{}", told(&restored));
    let gate = Gate::start_by(program_at(tollgate_binary(), OPENED_MS), &config);

    let read = || {
        operator::admin(
            &gate,
            &GetGrant {
                id: "launch".into(),
            },
        )
    };
    eventually("the stored grants are read", || read().is_ok());
    let grant = read().unwrap();
    assert_eq!(grant.state, "active");
    assert_eq!(grant.extends.as_deref(), Some("design"));
    assert_eq!(grant.lifts, ["contractors"]);
    assert_eq!(
        grant.budget.as_deref(),
        Some("500 per month, and 40 for each person")
    );
    let servers: Vec<_> = grant
        .servers
        .iter()
        .map(|binding| &binding.server)
        .collect();
    assert_eq!(servers, ["s", "video"]);
}
