//! Access sets, grants from a table, and revoking by label.

use daemon_tests_support::*;
use serde_json::json;
use std::process::Output;

const POLICIES: &str = "policies:
  open: { inline: { version: '1', default: allow, tools: {} } }
  shut: { inline: { version: '1', default: deny, tools: {} } }
";

fn servers(url: &str, names: &[&str]) -> String {
    let line = |name: &&str| format!("  {name}: {{ url: '{url}' }}\n");
    format!("servers:\n{}", names.iter().map(line).collect::<String>())
}

/// What becomes of a call: its denial's code, `ok`, or the status.
fn outcome(gate: &Gate, server: &str, token: &str) -> String {
    let token = Token {
        text: token.trim().to_owned(),
        sha256: String::new(),
    };
    let reply = gate.client(server, &token).call("echo", json!({}));
    match reply.status {
        200 => reply.denial().unwrap_or("ok".into()),
        status => status.to_string(),
    }
}

fn done(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn failed(output: Output) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_grants_own_entry_wins_then_its_first_set_and_there_the_closest_name() {
    let (upstream, token) = (upstream(), new_token());
    let names = ["docs-a", "docs-b", "docs-hr", "docs-own", "crm", "pay"];
    let gate = Gate::start(&format!(
        "{}{POLICIES}access:
  readers: {{ servers: {{ 'docs-*': open, docs-b: shut }}, except: ['*-hr'] }}
  others: {{ servers: {{ 'docs-a*': shut, 'c*': open }} }}
grants:
  - {{ id: g, token_sha256: '{}', access: [readers, others], servers: {{ docs-own: null }} }}\n",
        servers(&upstream.url(), &names),
        token.sha256
    ));
    assert_eq!(
        names.map(|server| outcome(&gate, server, &token.text)),
        ["ok", "default", "403", "no_policy", "ok", "403"]
    );
    let listed = done(ask(&gate, &["access", "list"]));
    assert!(
        listed.contains("docs-*: open, docs-b: shut, not *-hr"),
        "{listed}"
    );
}

#[test]
fn a_mistake_in_a_set_is_reported_once_at_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("tollgate.yaml");
    let grant = |id| {
        format!(
            "  - {{ id: {id}, token_sha256: '{}', access: staff }}\n",
            new_token().sha256
        )
    };
    for (sets, wanted, times) in [
        (
            "staff: { servers: { '*': opem } }",
            "no policy `opem`; did you mean `open`?",
            1,
        ),
        (
            "staff: { servers: { docz: open } }",
            "no server `docz`; did you mean `docs`?",
            1,
        ),
        (
            "staff: { servers: { '*': open }, except: ['doc?'] }",
            "no other wildcards",
            1,
        ),
        ("staff: { '*': open }", "servers", 0),
        (
            "stuff: { servers: { '*': open } }",
            "no access set `staff`; did you mean `stuff`?",
            2,
        ),
    ] {
        let servers = servers("http://127.0.0.1:9/mcp", &["docs"]);
        let text = format!(
            "{servers}{POLICIES}access:\n  {sets}\ngrants:\n{}{}",
            grant("a"),
            grant("b")
        );
        std::fs::write(&path, text).unwrap();
        let output = tollgate(&["check", path.to_str().unwrap()]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let found = said.matches(wanted).count();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(found == times || times == 0 && found > 0, "{sets}: {said}");
    }
}

#[test]
fn grants_follow_a_set_of_the_cluster_and_the_servers_that_it_matches() {
    let upstream = upstream();
    let gate = Gate::start(&(servers(&upstream.url(), &["docs-a"]) + POLICIES));
    let put = |entry| ask(&gate, &["access", "put", "staff", "--server", entry]);
    assert!(failed(put("docs-*=opem")).contains("did you mean `open`?"));
    done(put("docs-*=open"));
    let token = done(ask(
        &gate,
        &["grant", "create", "--id", "g", "--access", "staff"],
    ));
    assert_eq!(outcome(&gate, "docs-a", &token), "ok");
    done(ask(
        &gate,
        &["server", "put", "docs-b", "--url", &upstream.url()],
    ));
    assert_eq!(outcome(&gate, "docs-b", &token), "ok");
    done(put("docs-*=shut"));
    assert_eq!(outcome(&gate, "docs-b", &token), "default");
    done(ask(&gate, &["server", "delete", "docs-b"]));

    assert!(
        failed(ask(&gate, &["access", "delete", "staff"])).contains("would no longer be active")
    );
    done(ask(&gate, &["grant", "set", "g", "--access"]));
    assert_eq!(outcome(&gate, "docs-a", &token), "403");
    done(ask(&gate, &["access", "delete", "staff"]));
}

#[test]
fn a_server_is_not_reported_as_taken_while_a_set_has_it() {
    let upstream = upstream();
    let gate = Gate::start(&(servers(&upstream.url(), &["docs"]) + POLICIES));
    let run = |line: &str| ask(&gate, &line.split(' ').collect::<Vec<_>>());
    done(run("access put staff --server do*=open"));
    let token = done(run("grant create --id g --access staff"));
    let refusal = "its access set `staff` has the server `docs`";
    assert!(failed(run("grant set g --without docs")).contains(refusal));

    done(run("grant set g --server docs=shut"));
    assert!(failed(run("grant set g --without docs")).contains(refusal));
    assert_eq!(outcome(&gate, "docs", &token), "default");

    done(run("grant set g --without docs --access"));
    assert_eq!(outcome(&gate, "docs", &token), "403");
}

#[test]
fn apply_opens_no_server_on_its_way_and_sees_a_new_order_of_patterns() {
    let _simulation = Simulation::beside_processes();
    let upstream = upstream();
    let gate = Gate::start(&(servers(&upstream.url(), &["docs-a"]) + POLICIES));
    let apply = |files: &[(&str, &str)]| {
        for (name, text) in files {
            let path = gate.path("folder").join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        ask_skipping(&gate, &["apply", gate.path("folder").to_str().unwrap()])
    };
    done(apply(&[(
        "access/staff.yaml",
        "servers: { 'docs-*': open, '*ocs-a': shut }",
    )]));
    let token = done(ask(
        &gate,
        &["grant", "create", "--id", "g", "--access", "staff"],
    ));
    assert_eq!(outcome(&gate, "docs-a", &token), "ok");
    done(apply(&[(
        "access/staff.yaml",
        "servers: { '*ocs-a': shut, 'docs-*': open }",
    )]));
    assert_eq!(outcome(&gate, "docs-a", &token), "default");

    let applied = apply(&[
        ("servers/docs-hr.yaml", &format!("url: {}", upstream.url())),
        (
            "access/staff.yaml",
            "{ servers: { 'docs-*': open }, except: [docs-hr, docs_x] }",
        ),
    ]);
    assert!(
        String::from_utf8_lossy(&applied.stderr).contains("`docs_x` matches no server"),
        "{applied:?}"
    );
    done(applied);
    let puts = gate.audit(5, |line| {
        line["action"] == "access.put" || line["action"] == "server.put"
    });
    let last: Vec<_> = puts[2..]
        .iter()
        .map(|line| line["target"].clone())
        .collect();
    assert_eq!(last, ["staff", "docs-hr", "staff"]);
    assert_eq!(outcome(&gate, "docs-hr", &token), "403");
}

#[test]
fn three_hundred_agents_on_forty_servers_take_under_sixty_lines() {
    let upstream = upstream();
    let names: Vec<_> = (0..40).map(|n| format!("s{n}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let config = servers(&upstream.url(), &names)
        + POLICIES
        + "access:\n  fleet: { servers: { '*': open } }\ngrants_files: [agents.yaml]\n";
    assert!(config.lines().count() < 60);
    let dir = tempfile::tempdir().unwrap();
    let table = dir.path().join("agents.csv");
    let rows: String = (0..300).map(|n| format!("Agent {n}\n")).collect();
    std::fs::write(&table, format!("label\n{rows}")).unwrap();
    let made = tollgate(&[
        "grant",
        "new",
        "--access",
        "fleet",
        "--csv",
        table.to_str().unwrap(),
    ]);
    std::fs::write(dir.path().join("agents.yaml"), &made.stderr).unwrap();
    let gate = Gate::start_in(dir, &config);
    let tokens = done(made);
    let last = tokens
        .lines()
        .nth(300)
        .unwrap()
        .strip_prefix("agent-299,Agent 299,")
        .unwrap();
    assert!(
        names
            .iter()
            .all(|server| outcome(&gate, server, last) == "ok")
    );
}

#[test]
fn a_table_is_read_as_spreadsheets_save_it_or_the_cause_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agents.csv");
    let run = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        tollgate(&["grant", "new", "--csv", path.to_str().unwrap()])
    };
    let stanzas = |bytes: &[u8]| {
        let output = run(bytes);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{text}");
        let lines = text.lines().filter(|line| !line.contains("sha256"));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    let clean = "id,label,servers,expires\na,\"Müller, billing\",s=p t=q,2099-01-31\nb,,s=p,\n";
    let tabs = "id\tlabel\tservers\texpires\r\na\tMüller, billing\t\"s=p\nt=q\"\t2099-01-31 00:00:00\r\nb\t\ts=p\r\n";
    let utf16 = format!("\u{feff}{tabs}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for saved in [
        format!("\u{feff}{}", clean.replace('\n', "\r\n")).into_bytes(),
        clean.replace('\n', "\r").into_bytes(),
        clean.replace('\n', ",,\n,,,,,\n\n").into_bytes(),
        "sep=;\nID; Label ;Servers;Expires;# Owner\na;Müller, billing\u{a0};s = p, t = q;2099-01-31;x\nb;;s=p".into(),
        utf16,
    ] {
        assert_eq!(stanzas(&saved), stanzas(clean.as_bytes()), "{}", String::from_utf8_lossy(&saved));
    }
    for (saved, cause) in [
        (
            &b"id,label,servers\na,M\xfcller,s=p\n"[..],
            "line 2: a character is not UTF-8",
        ),
        (b"id,servers,expiers\na,s=p,1d\n", "did you mean `expires`?"),
        (b"a,s=p\nb,s=p\n", "the first row names the columns"),
        (
            b"id,servers,expires\n\na,s=p,1/2/2099\n",
            "row 3: `expires` is 1/2/2099",
        ),
        (
            b"id,servers\na,s=p\na,s=q\n",
            "row 3: row 2 has the id `a` too",
        ),
        (b"id,servers\na,s=p,t=q\n", "column 3 has no name"),
        (b"id,servers\n1.2E+11,s=p\n", "an id is 1 to 64"),
        (b"id\na\n", "neither `access` nor `servers`"),
        ("label,servers\nZoë,s=p\n".as_bytes(), "it needs an `id`"),
        (b"", "it has no grant"),
    ] {
        let output = run(saved);
        assert!(output.stdout.is_empty());
        let said = failed(output);
        assert!(said.contains(cause), "{said}");
    }
    assert!(done(run(b"id,label,servers\na,=1+1,s=p\n")).contains("a,'=1+1,tg_"));
}

#[test]
fn an_interrupted_table_is_completed_and_a_label_revokes_what_it_matches() {
    let (upstream, in_file) = (upstream(), new_token());
    let gate = Gate::start(&format!(
        "{}{POLICIES}grants:\n  - {{ id: f, label: Sales 0, token_sha256: '{}', servers: {{ s: open }} }}\n",
        servers(&upstream.url(), &["s"]),
        in_file.sha256
    ));
    let create = |policy: &str| {
        let table = gate.path("agents.csv");
        let text =
            format!("label,servers\nSales 1,s=open\nSales 2,s={policy}\nPresales 1,s=open\n");
        std::fs::write(&table, text).unwrap();
        ask(
            &gate,
            &["grant", "create", "--csv", table.to_str().unwrap()],
        )
    };
    let stopped = create("opem");
    let mut printed = String::from_utf8(stopped.stdout.clone()).unwrap();
    let said = failed(stopped);
    assert!(said.contains("stopped after 1 of 3"), "{said}");
    assert!(said.contains("row 3, grant sales-2"), "{said}");
    printed += &done(create("open"));
    let tokens = printed.lines().filter_map(|line| line.rsplit(',').next());
    let tokens: Vec<_> = tokens.filter(|token| token.starts_with("tg_")).collect();
    let outcomes = || {
        tokens
            .iter()
            .map(|token| outcome(&gate, "s", token))
            .collect::<Vec<_>>()
    };

    assert!(
        failed(ask(&gate, &["grant", "revoke", "--label", "Sales"]))
            .contains("no grant has the label")
    );
    failed(ask(
        &gate,
        &["grant", "revoke", "--label", "Sales *", "--dry-run"],
    ));
    assert_eq!(outcomes(), ["ok"; 3]);
    let said = failed(ask(&gate, &["grant", "revoke", "--label", "Sales *"]));
    assert!(said.contains("grant f (Sales 0): NOT revoked"), "{said}");
    assert_eq!(outcomes(), ["401", "401", "ok"]);
}

#[test]
fn every_counter_of_a_grant_with_many_limits_is_shown() {
    let (upstream, token) = (upstream(), new_token());
    let limit = |number| format!("{{ counter: c{number}, window: day, max: 500 }}");
    let limits: Vec<_> = (0..70).map(limit).collect();
    let tool = |limits: &[String]| format!("{{ limits: [{}] }}", limits.join(", "));
    let tools = limits.chunks(10).enumerate();
    let tools: Vec<_> = tools
        .map(|(at, own)| format!("t{at}: {}", tool(own)))
        .collect();
    let gate = Gate::start(&format!(
        "{}policies:\n  p: {{ inline: {{ version: '1', default: allow, tools: {{ {} }} }} }}\n\
         grants:\n  - {{ id: wide, token_sha256: '{}', servers: {{ s: p }} }}\n",
        servers(&upstream.url(), &["s"]),
        tools.join(", "),
        token.sha256
    ));
    for at in 0..tools.len() {
        gate.client("s", &token).call(&format!("t{at}"), json!({}));
    }
    let shown = done(ask(&gate, &["limits", "show", "wide", "--json"]));
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["counters"].as_array().unwrap().len(), limits.len());
}
