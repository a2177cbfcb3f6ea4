//! Files and cluster together: what is active, what is refused, and that nothing takes another's place unseen.

use super::{
    builder::{ViewBuilder, conflicts},
    check::{Objection, check_changes},
};
use daemon_base::view::{DefinedIn, Grant, Transport, View};
use daemon_config::Loaded;
use proto::{admin::control::kind_word, grant::TokenHash};
use proto_ledger::control::{Change, Control, Kind};
use std::{path::Path, sync::Arc};

const FILES: &str = r#"
servers:
  mine: { url: "http://127.0.0.1:1/mcp" }
policies:
  all: { inline: { version: "1", default: allow, tools: {} } }
grants:
  - id: of-file
    token_sha256: "sha256:0101010101010101010101010101010101010101010101010101010101010101"
    servers: { mine: all }
"#;

fn files(text: &str) -> Loaded {
    daemon_config::load_text(text, Path::new("/"), 1).unwrap_or_else(|found| panic!("{found:?}"))
}

fn change(kind: Kind, name: &str, body: Option<&str>) -> Change {
    Change {
        kind,
        name: name.to_owned(),
        body: body.map(|body| body.as_bytes().into()),
        expect: None,
        by: "test".into(),
    }
}

fn put(control: &mut Control, kind: Kind, name: &str, body: &str) -> u64 {
    let change = change(kind, name, Some(body));
    control.apply(&change, 1_000).unwrap()
}

fn hash(byte: u8) -> TokenHash {
    TokenHash([byte; 32])
}

fn grant(byte: u8, servers: &str) -> String {
    format!(
        r#"{{"token_sha256": "{}", "servers": {servers}}}"#,
        hash(byte)
    )
}

/// A server, a policy and a grant of the cluster.
fn log() -> Control {
    let mut control = Control::default();
    let url = r#"{"url": "http://127.0.0.1:2/mcp"}"#;
    put(&mut control, Kind::Server, "theirs", url);
    let policy = "version: '1'\ndefault: deny\ntools: {a: {limits: [{counter: n, window: minute, max: 5}]}}\n";
    put(&mut control, Kind::Policy, "some", policy);
    let both = r#"{"theirs": "some", "mine": "all"}"#;
    put(&mut control, Kind::Grant, "of-log", &grant(2, both));
    control
}

fn held(view: &View, byte: u8) -> Option<&Arc<Grant>> {
    view.grants.get(&hash(byte))
}

/// Everything that is not active, as `kind name: why`.
fn failures(view: &View) -> Vec<String> {
    let failures = view.unresolved.iter();
    failures
        .map(|found| {
            let kind = kind_word(found.kind);
            format!("{kind} {}: {}", found.name, found.why.join("; "))
        })
        .collect()
}

#[test]
fn a_grant_of_the_cluster_may_use_servers_and_policies_of_both() {
    let (files, control) = (files(FILES), log());
    let view = ViewBuilder::default().build(&files, &control, 7);
    assert_eq!(failures(&view), Vec::<String>::new());
    assert_eq!((view.revision, view.control), (7, control.version()));
    let grant = held(&view, 2).unwrap();
    assert_eq!((grant.origin, grant.servers.len()), (DefinedIn::Cluster, 2));
    let theirs = &grant.servers["theirs"];
    assert_eq!(theirs.server.origin, DefinedIn::Cluster);
    assert_eq!(theirs.policy.as_ref().unwrap().limits.len(), 1);
    assert_eq!(held(&view, 1).unwrap().origin, DefinedIn::File);
    let used: Vec<_> = view
        .policies
        .iter()
        .map(|((policy, server), used)| format!("{policy} on {server}: {}", used.origin.as_str()))
        .collect();
    assert_eq!(used, ["all on mine: file", "some on theirs: cluster"]);
}

#[test]
fn a_policy_is_compiled_once_for_all_of_its_servers() {
    let mut control = log();
    let both = r#"{"theirs": "some", "mine": "some"}"#;
    put(&mut control, Kind::Grant, "twice", &grant(3, both));
    let view = ViewBuilder::default().build(&files(FILES), &control, 1);
    let servers = &held(&view, 3).unwrap().servers;
    let [mine, theirs] =
        ["mine", "theirs"].map(|name| &servers[name].policy.as_ref().unwrap().limits[0]);
    assert!(Arc::ptr_eq(&mine.rule, &theirs.rule));
    assert_ne!(mine.identity, theirs.identity);
}

#[test]
fn what_did_not_change_is_the_same_in_the_next_view() {
    let (files, mut control) = (files(FILES), log());
    let mut builder = ViewBuilder::default();
    let before = builder.build(&files, &control, 1);
    let more = grant(3, r#"{"theirs": "some"}"#);
    put(&mut control, Kind::Grant, "another", &more);
    let after = builder.build(&files, &control, 2);
    assert!(Arc::ptr_eq(
        held(&before, 2).unwrap(),
        held(&after, 2).unwrap()
    ));
    let url = r#"{"url": "http://127.0.0.1:3/mcp"}"#;
    put(&mut control, Kind::Server, "theirs", url);
    let moved = builder.build(&files, &control, 3);
    let server = &held(&moved, 2).unwrap().servers["theirs"].server;
    assert!(Arc::ptr_eq(server, &moved.servers["theirs"]));
    builder.files_changed();
    let reread = builder.build(&files, &control, 4);
    assert_eq!(failures(&reread), Vec::<String>::new());
}

#[test]
fn what_cannot_be_resolved_is_refused_and_everything_else_goes_on() {
    let files = files(FILES);
    let missing = r#"{"url": "https://h/", "headers": {"x-key": {"env": "TOLLGATE_NOT_SET"}}}"#;
    let wrong = "version: '1'\ndefault: perhaps\n";
    let newer = |byte| {
        grant(byte, r#"{"mine": "all"}"#).replace("\"servers\"", "\"later\": 1, \"servers\"")
    };
    // Each: what is put after the good state, whether the grant still has `mine`, and what is failures.
    for (kind, name, body, mine, wanted) in [
        (
            Kind::Server,
            "theirs",
            missing.to_owned(),
            true,
            &["TOLLGATE_NOT_SET", "`theirs` is not active"][..],
        ),
        (
            Kind::Policy,
            "some",
            wrong.to_owned(),
            true,
            &["perhaps", "the policy `some` is not active"],
        ),
        (Kind::Grant, "of-log", newer(2), false, &["later"]),
        (
            Kind::Grant,
            "of-log",
            grant(2, r#"{"mine": "all", "gone": "all"}"#),
            true,
            &["there is no server `gone`"],
        ),
    ] {
        let mut control = log();
        let good = r#"{"theirs": "some"}"#;
        put(
            &mut control,
            Kind::Grant,
            "bystander",
            &grant(9, r#"{"mine": "all"}"#),
        );
        put(&mut control, Kind::Grant, "other", &grant(8, good));
        let mut builder = ViewBuilder::default();
        builder.build(&files, &control, 1);
        put(&mut control, kind, name, &body);
        let view = builder.build(&files, &control, 2);
        let failures = failures(&view).join("\n");
        for part in wanted {
            assert!(failures.contains(part), "{name}: {part} in {failures}");
        }
        let grant = held(&view, 2).unwrap();
        assert_eq!(grant.barred, !mine, "{name}");
        let works = |name: &str| grant.servers.contains_key(name) && !grant.barred;
        assert_eq!(works("mine"), mine, "{name}: {failures}");
        if kind != Kind::Grant {
            assert!(!works("theirs"), "{name}: the older one must not stay");
            assert_eq!(&*grant.unresolved[0], "theirs");
        }
        assert!(!held(&view, 9).unwrap().barred, "{name}");
        assert_eq!(held(&view, 9).unwrap().servers.len(), 1, "{name}");
        assert!(held(&view, 1).is_some(), "{name}");
    }
}

#[test]
fn a_name_that_is_in_both_is_active_for_the_files_alone() {
    let mut control = log();
    let url = r#"{"url": "http://127.0.0.1:9/mcp"}"#;
    put(&mut control, Kind::Server, "mine", url);
    put(
        &mut control,
        Kind::Policy,
        "all",
        "version: '1'\ndefault: allow\ntools: {}\n",
    );
    put(
        &mut control,
        Kind::Grant,
        "of-file",
        &grant(3, r#"{"theirs": "some"}"#),
    );
    let files = files(FILES);
    assert_eq!(conflicts(&files, &control).len(), 3);
    let view = ViewBuilder::default().build(&files, &control, 1);
    assert_eq!(view.servers["mine"].origin, DefinedIn::File);
    assert!(!held(&view, 1).unwrap().barred, "the files' grant goes on");
    assert!(held(&view, 3).unwrap().barred);
    let of_log = held(&view, 2).unwrap();
    assert_eq!(
        &*of_log.unresolved[0], "mine",
        "which one it means is not known"
    );
    assert!(of_log.servers.contains_key("theirs"));
    assert_eq!(failures(&view).len(), 4, "{:#?}", failures(&view));
}

#[test]
fn a_token_of_two_grants_is_refused_but_the_cluster_takes_none_from_the_files_unless_it_revokes_it()
{
    let files = files(FILES);
    let mut control = log();
    let mine = r#"{"mine": "all"}"#;
    put(&mut control, Kind::Grant, "twin", &grant(2, mine));
    put(&mut control, Kind::Grant, "taker", &grant(1, mine));
    let view = ViewBuilder::default().build(&files, &control, 1);
    assert!(held(&view, 2).unwrap().barred);
    let of_file = held(&view, 1).unwrap();
    assert_eq!((&*of_file.id, of_file.barred), ("of-file", false));
    assert_eq!(failures(&view).len(), 3, "{:#?}", failures(&view));
    let revoked = grant(1, mine).replace("\"servers\"", "\"revoked\": true, \"servers\"");
    put(&mut control, Kind::Grant, "taker", &revoked);
    let view = ViewBuilder::default().build(&files, &control, 2);
    assert!(held(&view, 1).unwrap().revoked);
}

#[test]
fn a_revoked_grant_is_refused_whatever_else_is_wrong_with_it() {
    let files = files(FILES);
    let mut control = log();
    let mut builder = ViewBuilder::default();
    builder.build(&files, &control, 1);
    let body = grant(2, r#"{"gone": "gone"}"#);
    let body = body.replace("\"servers\"", "\"revoked\": true, \"servers\"");
    put(&mut control, Kind::Grant, "of-log", &body);
    let view = builder.build(&files, &control, 2);
    assert!(held(&view, 2).unwrap().revoked);
    assert_eq!(failures(&view), Vec::<String>::new(), "nobody waits for it");
    control
        .apply(&change(Kind::Grant, "of-log", None), 2_000)
        .unwrap();
    let view = builder.build(&files, &control, 3);
    assert!(held(&view, 2).is_none());
}

#[test]
fn a_former_token_ends_before_its_grant() {
    let files = files(FILES);
    let mut control = Control::default();
    let body = format!(
        r#"{{"token_sha256": "{}", "expires": "2030-01-01T00:00:00Z", "servers": {{"mine": "all"}},
            "former_tokens": [{{"token_sha256": "{}", "until": "2029-01-01T00:00:00Z"}},
                              {{"token_sha256": "{}", "until": "2031-01-01T00:00:00Z"}}]}}"#,
        hash(2),
        hash(3),
        hash(4)
    );
    put(&mut control, Kind::Grant, "g", &body);
    let view = ViewBuilder::default().build(&files, &control, 1);
    let ends: Vec<_> = [2, 3, 4]
        .map(|byte| held(&view, byte).unwrap())
        .map(|grant| (grant.former, grant.expires_ms.unwrap()))
        .to_vec();
    let (y2029, y2030) = (1_861_920_000_000, 1_893_456_000_000);
    assert_eq!(ends, [(false, y2030), (true, y2029), (true, y2030)]);
}

#[test]
fn limits_that_the_ledger_refuses_bar_their_policy_and_nothing_else() {
    let (files, control) = (files(FILES), log());
    let mut builder = ViewBuilder::default();
    let view = builder.build(&files, &control, 1);
    let new = view.policies.keys().filter(|(name, _)| &**name == "some");
    let new: Vec<_> = new
        .map(|(name, server)| (name.to_string(), server.clone()))
        .collect();
    builder.reject(new, "too many limits");
    let view = builder.build(&files, &control, 2);
    let grant = held(&view, 2).unwrap();
    assert!(grant.servers.contains_key("mine") && !grant.servers.contains_key("theirs"));
    assert!(failures(&view).join("\n").contains("too many limits"));
    builder.accept();
    let view = builder.build(&files, &control, 3);
    assert_eq!(failures(&view), Vec::<String>::new());
}

#[test]
fn a_change_is_checked_by_the_view_that_it_would_make() {
    let (files, control) = (files(FILES), log());
    let checked = |kind, name: &str, body: Option<&str>| {
        let change = change(kind, name, body);
        check_changes(
            ViewBuilder::default(),
            &files,
            &control,
            None,
            std::slice::from_ref(&change),
        )
    };
    let url = r#"{"url": "http://127.0.0.1:2/mcp"}"#;
    assert_eq!(checked(Kind::Server, "new", Some(url)), Ok(Vec::new()));
    let good = grant(3, r#"{"theirs": "some"}"#);
    assert_eq!(checked(Kind::Grant, "new", Some(&good)), Ok(Vec::new()));
    assert_eq!(checked(Kind::Grant, "of-log", None), Ok(Vec::new()));

    let unreadable = |checked: Result<_, Objection>, part: &str| match checked {
        Err(Objection::Unreadable(why)) => assert!(why.contains(part), "{part} in {why}"),
        other => panic!("{part}: {other:?}"),
    };
    unreadable(
        checked(Kind::Server, "a b", Some(url)),
        "the name of a server",
    );
    unreadable(checked(Kind::Server, "new", Some("{}")), "needs a `url`");
    unreadable(checked(Kind::Policy, "new", Some("version: 1")), "default");
    let nowhere = grant(3, r#"{"nowhere": "some"}"#);
    unreadable(checked(Kind::Grant, "new", Some(&nowhere)), "nowhere");
    let twin = grant(2, r#"{"theirs": "some"}"#);
    unreadable(
        checked(Kind::Grant, "new", Some(&twin)),
        "its token is also",
    );

    let taken = checked(Kind::Server, "mine", Some(url));
    assert!(matches!(taken, Err(Objection::Taken(_))), "{taken:?}");
    for (kind, name) in [(Kind::Server, "theirs"), (Kind::Policy, "some")] {
        match checked(kind, name, None) {
            Err(Objection::Needed(why)) => assert!(why.contains("the grant `of-log`"), "{why}"),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(
        checked(Kind::Policy, "unheard", None),
        Err(Objection::Refused(proto_ledger::control::Refusal::Unknown))
    );
}

#[test]
fn one_grant_more_than_twenty_thousand_assembles_none_of_the_others_again() {
    let (files, mut control) = (files(FILES), log());
    let both = r#"{"theirs": "some", "mine": "all"}"#;
    for i in 0..20_000_u32 {
        let mut bytes = [7; 32];
        bytes[..4].copy_from_slice(&i.to_le_bytes());
        let body = grant(0, both).replace(&hash(0).to_string(), &TokenHash(bytes).to_string());
        put(&mut control, Kind::Grant, &format!("g{i}"), &body);
    }
    let mut builder = ViewBuilder::default();
    let view = builder.build(&files, &control, 1);
    let first = view.grants.clone();
    assert_eq!(view.grants.len(), 20_002);
    put(&mut control, Kind::Grant, "more", &grant(5, both));
    let view = builder.build(&files, &control, 2);
    assert_eq!(view.grants.len(), 20_003);
    let is_kept = |(hash, grant): (&TokenHash, &Arc<Grant>)| Arc::ptr_eq(grant, &view.grants[hash]);
    assert!(first.iter().all(is_kept));
}

#[test]
fn a_server_of_the_first_release_is_active_with_a_warning_and_cannot_be_put_again() {
    let files = files("cluster: {commands_from_cluster: true}");
    for (body, kept, warning) in [
        (
            r#"{"url": "https://h.example/", "headers": {"X-User": "${tollgate_user}"}}"#,
            "${tollgate_user}",
            "`${tollgate_user}` is passed on as text",
        ),
        (
            r#"{"command": "cat", "args": ["${a[0]}"]}"#,
            "${a[0]}",
            "`${…}` is passed on as text",
        ),
        (
            r#"{"command": "cat", "env": {"DOOR_PIN": "1234"}, "args": ["-"]}"#,
            "-",
            "`DOOR_PIN` looks like a secret",
        ),
    ] {
        let mut control = Control::default();
        put(&mut control, Kind::Server, "old", body);
        let view = ViewBuilder::default().build(&files, &control, 1);
        assert_eq!(failures(&view), Vec::<String>::new());
        match &view.servers["old"].transport {
            Transport::Http(target) => assert_eq!(target.headers[0].1, kept),
            Transport::Stdio(target) => assert_eq!(target.command[1], kept),
        }
        let warning = format!("server old: {warning}");
        let is_told = view.warnings.iter().any(|text| text.starts_with(&warning));
        assert!(is_told, "{:?}", view.warnings);
        let again = change(Kind::Server, "new", Some(body));
        let checked = check_changes(
            ViewBuilder::default(),
            &files,
            &control,
            None,
            std::slice::from_ref(&again),
        );
        assert!(matches!(checked, Err(Objection::Unreadable(_))), "{body}");
    }
}

#[test]
fn a_server_of_a_later_release_is_not_active_without_its_variable() {
    let files = files("cluster: {commands_from_cluster: true}");
    for body in [
        r#"{"url": "https://h.example/", "headers": {"Authorization": "Bearer ${TOLLGATE_UNSET}"}}"#,
        r#"{"command": "cat", "env": {"API_KEY": "${TOLLGATE_UNSET}"}}"#,
        r#"{"url": "https://h.example/", "headers": {"X-User": "${env:TOLLGATE_UNSET}"}}"#,
        r#"{"command": "cat", "args": ["${TOLLGATE_UNSET}"], "same_user": true}"#,
        r#"{"url": "${TOLLGATE_UNSET}/mcp"}"#,
    ] {
        let mut control = Control::default();
        put(&mut control, Kind::Server, "new", body);
        let view = ViewBuilder::default().build(&files, &control, 1);
        assert!(view.servers.is_empty(), "{body}");
        let why = failures(&view).concat();
        assert!(why.contains("`TOLLGATE_UNSET` is not set"), "{why}");
    }
}

#[test]
fn a_stored_policy_with_a_faulty_rule_is_active_with_a_warning_and_cannot_be_put_again() {
    let (files, mut control) = (files(FILES), log());
    let faulty = "version: '1'\ndefault: allow\nhide: [“delete_x”]\n";
    put(&mut control, Kind::Policy, "some", faulty);
    let view = ViewBuilder::default().build(&files, &control, 1);
    assert_eq!(failures(&view), Vec::<String>::new());
    let binding = &held(&view, 2).unwrap().servers["theirs"];
    let policy = binding.policy.as_ref().unwrap();
    assert!(!policy.lists("delete_x") && policy.lists("other"));
    let [warning] = &*view.warnings else {
        panic!("{:?}", view.warnings)
    };
    assert!(warning.starts_with("policy some, line 3: the typographic quote"));
    let check = |body| {
        let again = change(Kind::Policy, "some", Some(body));
        check_changes(
            ViewBuilder::default(),
            &files,
            &control,
            None,
            std::slice::from_ref(&again),
        )
    };
    assert!(matches!(check(faulty), Err(Objection::Unreadable(_))));
    assert_eq!(check(&faulty.replace(['“', '”'], "'")), Ok(Vec::new()));
}

fn check_put(control: &Control, kind: Kind, name: &str, body: &str) -> Result<(), String> {
    let changes = [change(kind, name, Some(body))];
    let checked = check_changes(
        ViewBuilder::default(),
        &files(FILES),
        control,
        None,
        &changes,
    );
    checked.map(drop).map_err(|objection| objection.to_string())
}

#[test]
fn a_void_rule_or_a_blank_bound_cannot_be_put_and_is_named_if_it_is_already_stored() {
    for (kind, name, body, warning) in [
        (
            Kind::Policy,
            "some",
            "version: '1'\ndefault: allow\nhide: [dro.*]\n",
            "policy some, line 3: `dro.*` matches only",
        ),
        (
            Kind::Policy,
            "some",
            "version: '1'\ndefault: deny\ntools: { '*': { marks: [seen] } }\n",
            "policy some, line 3: this entry would allow every tool",
        ),
        (
            Kind::Server,
            "theirs",
            r#"{"url": "http://127.0.0.1:2/mcp", "prices": null}"#,
            "server theirs: `prices` has no value",
        ),
        (
            Kind::Grant,
            "open",
            &*blank_grant(),
            "grant open: `expires` has no value",
        ),
    ] {
        let mut control = log();
        let refusal = check_put(&control, kind, name, body).unwrap_err();
        assert!(refusal.contains(": error: "), "{refusal}");

        put(&mut control, kind, name, body);
        let view = ViewBuilder::default().build(&files(FILES), &control, 1);
        assert_eq!(failures(&view), Vec::<String>::new());
        assert!(held(&view, 2).unwrap().servers["theirs"].policy.is_some());
        assert_eq!(view.warnings.len(), 1, "{:?}", view.warnings);
        assert!(view.warnings[0].starts_with(warning), "{:?}", view.warnings);
    }
}

fn blank_grant() -> String {
    let hash = "ab".repeat(32);
    format!(r#"{{"token_sha256": "sha256:{hash}", "servers": {{"mine": "all"}}, "expires": null}}"#)
}

#[test]
fn a_stored_grant_with_a_blank_bound_can_be_revoked() {
    let mut control = log();
    put(&mut control, Kind::Grant, "open", &blank_grant());
    let revoked = blank_grant().replace("null", r#"null, "revoked": true"#);
    assert_eq!(check_put(&control, Kind::Grant, "open", &revoked), Ok(()));
}
