//! `tollgate check` without a gateway or its secrets, and `--live`
//! (docs/src/policies.md#checking-a-policy).

use daemon_tests_support::{
    Gate, ask, new_token,
    played::played,
    setups::{import::Project, rules::config},
    told, tollgate_binary,
};
use serde_json::json;

const GUARDED: &str = "version: '1'\ndefault: deny\ntools: { get: {}, merge: { approve: [{}] } }\n";
const OPEN: &str = "version: '1'\ndefault: deny\ntools: { get: {}, merge: {} }\n";

#[track_caller]
fn check(project: &Project, line: &str, code: i32, part: &str) {
    let output = project
        .command(tollgate_binary())
        .arg("check")
        .args(line.split(' '))
        .output()
        .unwrap();
    let said = told(&output);
    assert!(
        output.status.code() == Some(code) && said.contains(part),
        "{line}: {:?}: {said}",
        output.status
    );
}

#[test]
fn a_posture_is_tested_with_the_definitions_of_its_tools() {
    let project = Project::with("ask.yaml", "version: '1'\ndefault: allow\nposture: ask\n");
    project.write(
        "tools.json",
        r#"{"tools":[{"name":"get_row"},{"name":"delete_row"}]}"#,
    );
    let config =
        "servers: { s: { url: 'http://127.0.0.1:9/mcp' } }\npolicies: { p: { file: open.yaml } }\n";
    project.write("open.yaml", "version: '1'\ndefault: allow\n");
    project.write("loose.yaml", config);
    project.write(
        "strict.yaml",
        &format!("{config}baseline: {{ posture: read-only }}\n"),
    );
    for (line, code, part) in [
        ("ask.yaml --call delete_row", 0, "cannot tell"),
        (
            "ask.yaml --call delete_row --expect hold",
            1,
            "is undetermined",
        ),
        (
            "ask.yaml --call delete_row --definitions tools.json --expect hold",
            0,
            "it deletes",
        ),
        (
            "ask.yaml --call get_row --definitions tools.json --expect allow",
            0,
            "admitted",
        ),
        (
            "strict.yaml --call delete_row --definitions tools.json --expect deny",
            0,
            "by (baseline)",
        ),
        (
            "open.yaml --strict --against ask.yaml",
            1,
            "posture: allows more",
        ),
        (
            "loose.yaml --strict --against strict.yaml",
            1,
            "baseline: posture: allows more",
        ),
    ] {
        check(&project, line, code, part);
    }
}

#[test]
fn a_policy_is_tested_by_what_it_decides_and_by_its_warnings() {
    let project = Project::with("guarded.yaml", GUARDED);
    project.write("open.yaml", OPEN);
    project.write(
        "crossed.yaml",
        &GUARDED.replace("get: {}", "get: { instead_of: 'g*' }"),
    );
    for (line, code, part) in [
        ("guarded.yaml --call get --expect allow", 0, "admitted"),
        ("guarded.yaml --call merge --expect hold", 0, "held"),
        ("guarded.yaml --call wipe --expect deny", 0, "denied"),
        (
            "guarded.yaml --call merge --expect deny",
            1,
            "is held, and should be denied",
        ),
        ("guarded.yaml --expect deny", 2, "--call"),
        ("crossed.yaml", 0, "does not lift"),
        ("crossed.yaml --strict", 1, "warnings: 1"),
        ("guarded.yaml --strict --against open.yaml", 0, "merge"),
        (
            "guarded.yaml --strict --against crossed.yaml",
            0,
            "does not lift",
        ),
        ("open.yaml --against guarded.yaml", 0, "allows more"),
        (
            "open.yaml --strict --against guarded.yaml --json",
            1,
            r#""fine":false"#,
        ),
    ] {
        check(&project, line, code, part);
    }
}

#[test]
fn a_configuration_is_tested_without_its_secrets_and_programs() {
    let project = Project::with("new/p.yaml", GUARDED);
    let text = format!(
        "identity_secret: {{ file: /run/none/identity }}\nauth: {{ vault_key: {{ env: VAULT_KEY }} }}\n\
         listeners: [{{ address: '${{POD_IP}}:7420', tls: {{ cert: tls.crt, key: tls.key }} }}]\n\
         servers:\n  web: {{ url: '${{WEB_URL}}', headers: {{ Authorization: {{ env: WEB_TOKEN }} }}, ca_file: ca.pem }}\n  \
         local: {{ command: ./missing, dir: nowhere, args: ['${{file:key}}'], pass_env: [UNSET] }}\n\
         policies: {{ p: {{ file: p.yaml }} }}\ngrants: [{{ id: g, token_sha256: {}, servers: {{ web: p, local: p }} }}]\n",
        new_token().sha256
    );
    project.write("new/tollgate.yaml", &text);
    project.write("old/tollgate.yaml", &text);
    project.write("old/p.yaml", GUARDED);
    project.write("old/other.yaml", &text.replace("WEB_TOKEN", "OTHER_TOKEN"));
    project.write("old/fewer.yaml", &text.replace("[UNSET]", "[]"));
    for (line, code, part) in [
        (
            "new/tollgate.yaml --strict --against old/fewer.yaml",
            1,
            "server local: may allow more",
        ),
        ("new/tollgate.yaml", 1, "is not set"),
        (
            "new/tollgate.yaml --call merge --expect hold",
            0,
            "were not looked for",
        ),
        (
            "new/tollgate.yaml --strict --against old/tollgate.yaml",
            0,
            "nothing changes",
        ),
        (
            "new/tollgate.yaml --strict --against old/other.yaml",
            1,
            "server web: may allow more",
        ),
        (
            "new/tollgate.yaml --strict --against old/p.yaml",
            1,
            "a policy with a policy",
        ),
    ] {
        check(&project, line, code, part);
    }
}

#[test]
fn a_folder_for_apply_is_tested_without_a_gateway() {
    let project = Project::with("empty/README.md", "");
    for (folder, policy) in [
        ("old", "guarded"),
        ("same", "guarded"),
        ("wider", "open"),
        ("broken", "missing"),
    ] {
        project.write(&format!("{folder}/policies/guarded.yaml"), GUARDED);
        project.write(&format!("{folder}/policies/open.yaml"), OPEN);
        project.write(
            &format!("{folder}/servers/s.yaml"),
            "url: https://s.example/mcp\nheaders: { X-Key: { file: /run/none } }\n",
        );
        project.write(
            &format!("{folder}/grants/g.yaml"),
            &format!("servers: {{ s: {policy} }}\n"),
        );
    }
    project.write(
        "idle/policies/p.yaml",
        "version: '1'\ndefault: allow\nall_tools: { deny_if: [{ after: untrustd }] }\n",
    );
    project.write("idle/servers/s.yaml", "url: https://s.example/mcp\n");
    project.write("idle/grants/g.yaml", "servers: { s: p }\n");
    for (line, code, part) in [
        ("idle --strict", 1, "the rule never applies"),
        ("same --strict --against old", 0, "fine; documents: 4"),
        (
            "wider --strict --against old",
            1,
            "the policy at s: guarded → open",
        ),
        ("old --policy guarded --call merge --expect hold", 0, "held"),
        (
            "old --call merge --expect hold",
            1,
            "open: error: the request is allowed",
        ),
        (
            "old --policy gaurded --call merge --expect hold",
            1,
            "here are: guarded, open",
        ),
        ("broken", 1, "broken/grants/g.yaml"),
        ("empty --strict", 1, "no documents"),
    ] {
        check(&project, line, code, part);
    }
}

#[test]
fn a_folder_may_allow_more_to_grants_and_servers_that_it_does_not_contain() {
    let project = Project::with("README.md", "");
    let files = [
        ("policies/guarded", GUARDED),
        ("policies/open", OPEN),
        ("servers/s", "url: https://s.example/mcp"),
        ("access/support", "servers: { s: guarded }"),
        ("access/one", "servers: { s: open }"),
        ("access/all", "servers: { '*': open }"),
        ("grants/g", "{ access: one, client: laptop }"),
    ];
    for (file, text, code, part) in [
        ("grants/g", "{ access: [one], client: laptop }", 0, "fine"),
        (
            "access/support",
            "servers: { s: open }",
            1,
            "support: may allow more: `servers.s`",
        ),
        (
            "grants/g",
            "{ access: all, client: laptop }",
            1,
            "g: may allow more: `access`",
        ),
        (
            "grants/g",
            "{ access: one }",
            1,
            "g: may allow more: `client`",
        ),
        (
            "grants/g",
            "{ access: one, client: laptop, label: Mine }",
            0,
            "fine",
        ),
        (
            "servers/t",
            "url: https://t.example/mcp",
            1,
            "t: may allow more: each access set",
        ),
    ] {
        for (file, text) in files {
            project.write(&format!("old/{file}.yaml"), text);
            project.write(&format!("new/{file}.yaml"), text);
        }
        project.write(&format!("new/{file}.yaml"), text);
        check(&project, "new --strict --against old", code, part);
    }
}

#[test]
fn a_changed_setting_fails_a_strict_comparison() {
    let project = Project::with("old.yaml", "cluster: { when_silent: deny }");
    project.write("new.yaml", "cluster: { commands_from_cluster: true }");
    for key in ["when_silent` is removed", "commands_from_cluster` changes"] {
        let part = format!("configuration: may allow more: `cluster.{key}");
        check(&project, "new.yaml --strict --against old.yaml", 1, &part);
    }
}

#[test]
fn two_checkouts_differ_in_what_their_files_trust_and_not_in_where_they_are() {
    let text = "
listeners: [{ address: '127.0.0.1:7420', tls: { cert: c, key: k, client_ca: clients.pem } }]
admin: { tcp: { address: '127.0.0.1:7421', tls: { cert: c, key: k, client_ca: admins.pem } } }
auth: { issuer: 'https://id.example.com', audience: gate, jwks: keys.json, ca_file: id.pem }
servers: { s: { url: 'https://s.example.com', ca_file: s.pem, cert_file: c, key_file: k } }
";
    let project = Project::with("old/tollgate.yaml", text);
    project.write("new/tollgate.yaml", text);
    let line = "new/tollgate.yaml --strict --against old/tollgate.yaml";
    for file in ["clients.pem", "admins.pem", "keys.json", "id.pem", "s.pem"] {
        project.write(&format!("old/{file}"), "one");
        project.write(&format!("new/{file}"), "another");
        check(&project, line, 1, &format!("file {file}: may allow more"));
        project.write(&format!("new/{file}"), "one");
        check(&project, line, 0, "fine");
    }
}

#[test]
fn fewer_hosts_and_a_stricter_pin_pass_a_strict_comparison() {
    let old = "hosts: [a, b, c]\nservers: { s: { url: 'https://s.example.com' } }";
    let new = old
        .replace("a, b, c", "c, a")
        .replace("{ url", "{ pin: enforce, url");
    let project = Project::with("old.yaml", old);
    project.write("new.yaml", &format!("{new}\nreload_interval: 9s"));
    check(
        &project,
        "new.yaml --strict --against old.yaml",
        0,
        "`hosts` loses",
    );
    check(
        &project,
        "old.yaml --strict --against new.yaml",
        1,
        "such changes: 2",
    );
}

#[test]
fn people_who_lose_a_server_may_gain_it_through_a_later_grant() {
    let with = |servers: &str| {
        format!(
            "auth: {{ issuer: 'https://id.example.com', url: 'https://gate.example.com' }}\n\
             servers: {{ s: {{ url: 'https://s.example' }}, t: {{ url: 'https://t.example' }} }}\n\
             policies: {{ guarded: {{ file: guarded.yaml }}, open: {{ file: open.yaml }} }}\n\
             grants:\n- {{ id: a, who: {{ groups: ext }}, servers: {servers} }}\n- {{ id: b, who: {{ groups: staff }}, servers: {{ s: open }} }}\n"
        )
    };
    let project = Project::with("guarded.yaml", GUARDED);
    project.write("open.yaml", OPEN);
    project.write("old.yaml", &with("{ s: guarded, t: guarded }"));
    project.write("without_s.yaml", &with("{ t: guarded }"));
    project.write("without_t.yaml", &with("{ s: guarded }"));
    check(
        &project,
        "without_s.yaml --strict --against old.yaml",
        1,
        "pass on to another grant",
    );
    check(
        &project,
        "without_t.yaml --strict --against old.yaml",
        0,
        "loses the server t",
    );
}

#[test]
fn every_name_and_path_is_compared_with_the_servers_lists() {
    let server = played(true, |asked| {
        let schema = json!({ "type": "object", "properties": { "repo_path": {}, "to": {} } });
        asked.result(json!({
            "tools": [{ "name": "git_log", "inputSchema": schema }],
            "prompts": [{ "name": "internal" }],
            "resources": [{ "name": "secrets", "uri": "config://secrets" }],
            "resourceTemplates": [{ "name": "user", "uriTemplate": "users://{id}/profile" }],
        }));
    });
    let warnings = |repo: &str, to: &str, prompt: &str, uri: &str| {
        let deny = json!({ "deny_if": [{ "conditions": [] }] });
        let approve =
            json!([{ "conditions": [{ "path": to, "op": "not_like", "value": "*@example.com" }] }]);
        let keys = json!({
            "tools": { "git_*": { "set": { repo: "/srv/a" }, "approve": approve } },
            "prompts": { "default": "allow", "names": { prompt: deny } },
            "resources": { "default": "allow", "uris": { uri: deny, "users://7/*": deny } },
        });
        let project = Project::with(
            "tollgate.yaml",
            &config(&server.entry(), keys, &[&new_token()]),
        );
        let said = told(
            &project
                .command(tollgate_binary())
                .args(["check", "--live"])
                .output()
                .unwrap(),
        );
        assert!(said.contains("1 tools: git_log"), "{said}");
        Vec::from_iter(
            said.lines()
                .filter_map(|line| Some(line.split_once(": warning: no ")?.1.to_owned())),
        )
    };
    assert_eq!(
        warnings(
            "args.repo_path",
            "args.to[*]",
            "internal",
            "config://secrets"
        ),
        [""; 0]
    );
    let found = warnings(
        "args.repo",
        "args.recipients[*]",
        "internl",
        "config://secret",
    );
    assert_eq!(found.len(), 4, "{found:#?}");
}

#[test]
fn putting_a_server_names_what_it_drops() {
    let gate = Gate::start("");
    std::fs::write(
        gate.path("s.yaml"),
        "url: http://127.0.0.1:9/a\npin: enforce\n",
    )
    .unwrap();
    let put = |rest: &[&str]| told(&ask(&gate, &[&["server", "put", "s"], rest].concat()));
    assert!(!put(&[gate.path("s.yaml").to_str().unwrap()]).contains("may allow more"));
    let tried = put(&["--url", "http://127.0.0.1:9/b", "--dry-run"]);
    assert!(
        tried.contains("`pin` is removed") && tried.contains("nothing was changed"),
        "{tried}"
    );
    assert!(put(&["--url", "http://127.0.0.1:9/b"]).contains("`pin` is removed"));
}

#[test]
fn the_trail_of_a_reload_compares_what_is_served() {
    let files = |policy: &str, grants: &str| {
        format!(
            "servers: {{ s: {{ url: 'http://127.0.0.1:9/mcp' }} }}\n\
             policies:\n  p: {{ inline: {{ version: '1', default: deny }} }}\n  \
             q: {{ inline: {{ version: '1', default: allow }} }}\n\
             access: {{ a: {{ servers: {{ s: {policy} }} }} }}\n{grants}"
        )
    };
    let imported = format!(
        "grants:\n  - id: web\n    label: web (imported from mcp.json)\n    \
         token_sha256: {}\n    servers: {{ s: p }}\n",
        new_token().sha256
    );
    let gate = Gate::start(&files("p", &imported));
    let run = |line: &str| {
        let output = ask(&gate, &Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{line}: {}", told(&output));
    };
    run("grant create --id agent --access a");
    run("grant rotate web");
    // The file's grant is no longer served, and this bound takes effect only with a restart.
    gate.rewrite(&files("q", "bounds: { quota_wait: 1s }\n"));
    assert!(told(&ask(&gate, &["reload"])).contains("bounds.quota_wait"));
    let changed = gate.audit(1, |line| line["action"] == "files.change");
    assert_eq!(
        changed[0]["detail"],
        "grant agent: may allow more: the policy at s: p → q; \
         access set a: may allow more: `servers.s` changes from \"p\" to \"q\""
    );
}

#[test]
fn the_trail_of_a_reload_counts_the_changes_that_it_has_no_room_for() {
    let gate = Gate::start("");
    let short = Vec::from_iter((0..9).map(|at| format!("h{at}.example.com")));
    let long = vec![format!("{}com", "example.".repeat(25))];
    for (count, hosts, end) in [
        (1, short, "\"h2.example.com\"; and 6 more changes"),
        (2, long, "…; and 9 more changes"),
    ] {
        gate.rewrite(&format!("hosts: {}\n", json!(hosts)));
        assert!(ask(&gate, &["reload"]).status.success());
        let changed = gate.audit(count, |line| line["action"] == "files.change");
        let detail = changed[count - 1]["detail"].as_str().unwrap();
        assert!(detail.ends_with(end), "{detail}");
    }
}
