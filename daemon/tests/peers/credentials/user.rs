//! `wrap`, `connect` and `tools` as the user who runs them.

use super::{Site, caller, tool_names};
use daemon_tests_support::{
    eventually,
    piped::Piped,
    setups::credentials::{Browser, User, link_in, text},
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, thread};

fn account(agent: &mut Piped) -> Value {
    caller(&agent.call("whoami", &json!({})))["account"].take()
}

#[test]
fn wrap_opens_a_browser_and_a_quick_sign_in_goes_unnoticed_by_the_client() {
    let (site, user) = (Site::accounts(), User::new());
    let line = format!("wrap --policy policy.yaml --upstream {}", site.url());
    let mut agent = thread::scope(|scope| {
        let agent = scope.spawn(|| Piped::start(&mut user.command(&line)).initialized());
        eventually("a browser opens", || user.opened().ends_with('\n'));
        Browser::of("alice").connect(user.opened().trim());
        agent.join().unwrap()
    });
    assert_eq!(
        tool_names(&agent.request("tools/list", &json!({}))),
        ["whoami"]
    );
    assert_eq!(account(&mut agent), "alice");
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let file = user.file(&site.url());
    assert_eq!((mode(&file), mode(file.parent().unwrap())), (0o600, 0o700));
    site.assert_no_token_in(&agent.finish().1);
    assert_eq!(
        account(&mut Piped::start(&mut user.command(&line)).initialized()),
        "alice"
    );
    assert_eq!(user.opened().lines().count(), 1);
}

#[test]
fn a_client_gets_the_link_at_once_and_the_tools_after_a_slow_sign_in() {
    let (site, user) = (Site::accounts(), User::new());
    let mut agent =
        Piped::start(&mut user.command(&format!("connect {} --no-browser", site.url())))
            .initialized();
    assert_eq!(
        tool_names(&agent.request("tools/list", &json!({}))),
        ["connect"]
    );
    let link = link_in(text(&agent.call("connect", &json!({}))));
    let mut browser = Browser::of("alice");
    let (callback, _) = browser.go_until(&link, "/callback");
    assert_eq!(
        browser.go(&callback.replace("state=", "state=A")).status,
        400
    );
    assert_eq!(site.count("authorization_code"), 0);
    browser.connect(&callback);
    let changed = [(); 3].map(|()| agent.receive()["method"].take());
    assert_eq!(changed[0], "notifications/tools/list_changed");
    assert!(text(&agent.call("connect", &json!({}))).starts_with("Connected"));
    assert_eq!(
        tool_names(&agent.request("tools/list", &json!({}))),
        ["whoami", "write"]
    );

    let wider = link_in(text(&agent.call("write", &json!({}))));
    assert!(wider.contains("scope=read+write"), "{wider}");
    browser.connect(&wider);
    assert_eq!(caller(&agent.call("write", &json!({})))["account"], "alice");
    assert_eq!((site.seen("registered").len(), user.opened().len()), (2, 0));
}

#[test]
fn several_processes_spend_a_refresh_token_once_and_logout_ends_the_sign_in_for_all() {
    let (site, user) = (Site::accounts(), User::new());
    let (tools, logout) = (
        format!("tools {}", site.url()),
        format!("logout {}", site.url()),
    );
    assert!(matches!(user.run(&tools), (false, said) if said.contains("tollgate login")));
    user.sign_in(&site.url());
    assert!(user.run(&tools).1.contains("whoami"));
    let connect = format!("connect {} --no-browser", site.url());
    let mut agents = [(); 4].map(|()| Piped::start(&mut user.command(&connect)).initialized());
    site.get("/expire");
    thread::scope(|scope| {
        for agent in &mut agents {
            scope.spawn(move || assert_eq!(account(agent), "alice"));
        }
    });
    assert_eq!(
        (site.count("refresh_token"), site.seen("reused").len()),
        (1, 0)
    );
    assert!(user.run(&logout).0 && !user.file(&site.url()).exists());
    assert_eq!(site.seen("revoked").len(), 1);
    eventually("a running process is signed out", || {
        text(&agents[0].call("whoami", &json!({}))).contains("[NOT CONNECTED]")
    });
    assert!(matches!(user.run(&logout), (false, said) if said.contains("not signed in")));
}

#[test]
fn the_first_format_of_a_users_file_opens_and_others_are_named() {
    let (site, user) = (Site::accounts(), User::new());
    let (file, stored) = (
        user.file(&site.url()),
        include_str!("../../stored/credentials-1/user.json"),
    );
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    let tools = format!("tools {}", site.url());
    fs::write(
        &file,
        stored.replace("https://login.example.com", &site.origin),
    )
    .unwrap();
    user.run(&tools);
    assert_eq!(
        site.seen("headers")[0]["authorization"],
        "Bearer stored-access-token"
    );
    let renewal = &site.seen("grants")[0];
    assert_eq!(
        (&renewal["refresh_token"], &renewal["client_secret"]),
        (&json!("stored-refresh-token"), &json!("stored-secret"))
    );
    for (content, why) in [(r#"{"version": 2}"#, "a newer Tollgate"), ("{", "damaged")] {
        fs::write(&file, content).unwrap();
        assert!(matches!(user.run(&tools), (false, said) if said.contains(why)));
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
}
