//! A command runs as the user that its configuration names.

use daemon_base::{bounds::Bounds, view::RunAs};
use daemon_tests_support::{
    require_root,
    setups::stdio::{name, pool, result, target},
};
use serde_json::json;

#[tokio::test]
async fn a_child_runs_as_the_named_user_without_other_groups() {
    require_root();
    let script = "def handle(m): reply(m, [os.getuid(), os.getgid(), os.getgroups()])";
    let mut target = target(script);
    target.run_as = RunAs::User {
        uid: 65_534,
        gid: 65_533,
    };
    let pool = pool();
    let process = pool
        .start(&name(), &target, &Bounds::default())
        .await
        .unwrap();
    let seen = result(&process, 1, "user").await;
    assert_eq!(seen, json!([65_534, 65_533, []]));
}

#[tokio::test]
async fn a_child_runs_as_the_named_user_who_is_told_a_missing_program_from_a_forbidden_one() {
    use std::os::unix::fs::PermissionsExt as _;
    require_root();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("server"), "").unwrap();
    let mut target = target("");
    target.command = vec!["server".into()];
    target.env = vec![("PATH".into(), directory.path().display().to_string())];
    target.run_as = RunAs::User {
        uid: 65_534,
        gid: 65_533,
    };
    for (mode, reason) in [(0o700, "not found in"), (0o755, "Permission denied")] {
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(mode)).unwrap();
        let started = pool().start(&name(), &target, &Bounds::default()).await;
        let error = started.map(drop).unwrap_err();
        assert!(error.detail.contains(reason), "{error:?}");
    }
}
