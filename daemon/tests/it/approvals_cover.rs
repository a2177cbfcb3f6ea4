//! An approval covers all that the server acts on, and ends when the rules deny its call
//! (docs/src/approvals.md).

use daemon_tests_support::{
    approver::Approver,
    calls::text,
    dashboard::Tab,
    issuer::Issuer,
    operator::{done, reload},
    piped::Piped,
    setups::{
        held_calls::{always, state},
        held_ways::{self, on_every_way},
        rules::{config, policy},
        sign_in,
        stored::assert_has,
    },
    *,
};
use loadtest_server::Running;
use rustix::process::Signal;
use serde_json::{Value, json};

struct Desk {
    server: Running,
    gate: Gate,
    token: Token,
}

fn files(server: &Running, token: &Token, keys: &Value, hold: &str) -> String {
    let forwarded = ["X-Environment", "X-Api-Key", "X-B3-SpanId"];
    let entry = json!({ "url": server.url(), "forward_headers": forwarded });
    let files = config(&entry, keys.clone(), &[token]);
    format!("{files}approvals: {{ hold: {hold} }}\nreload_interval: 0s\n")
}

fn for_echo(rules: &Value) -> Value {
    json!({ "tools": { "echo": rules } })
}

fn over_100(path: &str) -> Value {
    json!([{ "conditions": [{ "path": path, "op": "gt", "value": 100 }] }])
}

impl Desk {
    fn start(keys: &Value, hold: &str) -> Self {
        let server = upstream();
        let token = new_token();
        let gate = Gate::start(&files(&server, &token, keys, hold));
        Self {
            server,
            gate,
            token,
        }
    }

    fn change(&self, keys: &Value) {
        self.gate
            .rewrite(&files(&self.server, &self.token, keys, "0s"));
        reload(&self.gate);
    }

    fn approver(&self) -> Approver {
        Approver::at(&self.gate)
    }

    fn client(&self) -> Client {
        self.gate.client("s", &self.token)
    }

    /// Calls `echo` with these further members of `params`, and these headers.
    fn echo_with(&self, mut params: Value, more: &[(&str, &str)]) -> Value {
        params["name"] = "echo".into();
        params["arguments"] = json!({ "message": "drop" });
        let mut headers = vec![
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", "echo"),
        ];
        headers.extend(more);
        let body = Client::modern_body("tools/call", params).to_string();
        let reply = self.client().request("POST", &headers, body.as_bytes());
        reply.message()
    }

    fn executions(&self) -> usize {
        self.server.recorder().count("echo")
    }

    fn state_of(&self, id: &str) -> String {
        let shown = done(&self.gate, &["approvals", "show", id, "--json"]);
        let shown: Value = serde_json::from_str(&shown).unwrap();
        shown["state"].as_str().unwrap().to_owned()
    }

    fn await_closing(&self, id: &str) {
        eventually("the approval is closed", || self.state_of(id) == "expired");
    }
}

#[test]
fn an_approval_covers_the_forwarded_headers_but_not_those_for_tracing() {
    let desk = Desk::start(&for_echo(&always()), "0s");
    let call = |environment, key, span| {
        let headers = [
            ("X-Environment", environment),
            ("X-Api-Key", key),
            ("X-B3-SpanId", span),
        ];
        desk.echo_with(json!({}), &headers)
    };
    call("staging", "sesame", "1");
    let asked = desk.approver().asked("drop");
    assert_eq!(
        asked.arguments.unwrap(),
        r#"{"(headers)":{"x-environment":"staging","x-api-key":"(hidden)"},"message":"drop"}"#
    );
    assert_has(done(&desk.gate, &["approvals"]), &["staging"]);
    desk.approver().answer(&asked.id, true, "").unwrap();

    assert_eq!(state(&call("production", "sesame", "1")), "open");
    assert_eq!(state(&call("staging", "other", "1")), "open");
    assert_eq!(state(&desk.echo_with(json!({}), &[])), "open");
    assert_eq!(desk.executions(), 0);
    call("staging", "sesame", "2");
    assert_eq!(desk.executions(), 1);
}

#[test]
fn a_client_that_repeats_its_call_with_a_renewed_credential_is_asked_anew() {
    let desk = Desk::start(&for_echo(&always()), "1ms");
    let waiting = desk.echo_with(json!({}), &[("X-Api-Key", "first")]);
    desk.approver().approve("drop");
    let again = json!({ "requestState": waiting["result"]["requestState"] });
    let renewed = [("X-Api-Key", "second")];
    let waiting = desk.echo_with(again, &renewed);
    assert_eq!(waiting["result"]["resultType"], "input_required");
    assert_eq!(desk.executions(), 0);

    desk.approver().approve("drop");
    let again = json!({ "requestState": waiting["result"]["requestState"] });
    desk.echo_with(again, &renewed);
    assert_eq!(desk.executions(), 1);
}

#[test]
fn a_confirmation_shows_and_covers_the_forwarded_headers() {
    let desk = Desk::start(&for_echo(&json!({ "confirm": [{}] })), "0s");
    let call = |earlier, environment| {
        let params = held_ways::params("echo", "drop", earlier, "accept");
        desk.echo_with(params, &[("X-Environment", environment)])
    };
    let question = call(None, "staging");
    assert_has(question.to_string(), &["x-environment: staging"]);
    let other = call(Some(&question), "production");
    assert_has(other.to_string(), &["x-environment: production"]);
    assert_eq!(desk.executions(), 0);
    call(Some(&question), "staging");
    assert_eq!(desk.executions(), 1);
}

#[test]
fn an_approval_covers_the_headers_from_claims() {
    let server = upstream();
    let issuer = Issuer::start();
    let entry = json!({ "url": server.url(), "headers": { "X-Team": { "claim": "team" } } });
    let gate = sign_in::start(&format!(
        "auth: {}\nservers: {}\npolicies: {}\ngrants: {}\napprovals: {{ hold: 0s }}\n",
        issuer.auth(),
        json!({ "s": entry }),
        json!({ "p": { "inline": policy(for_echo(&always())) } }),
        json!([{ "id": "staff", "who": "everyone", "servers": { "s": "p" } }]),
    ));
    let runs = |team: &str| {
        let client = sign_in::client(&gate, "/mcp/s", &issuer.token(json!({ "team": team })));
        client.call("echo", json!({})).denial().is_none()
    };
    assert!(!runs("sales"));
    Approver::at(&gate).approve(r#""x-team":"sales""#);
    assert!(!runs("finance"));
    assert!(runs("sales"));
}

#[test]
fn an_approval_covers_unknown_parameters_on_every_way_in() {
    on_every_way(&json!({ "echo": always() }), "0s", |_, mut agent, mark| {
        let approver = agent.approver.clone();
        let mut call = |is_dry: bool| {
            let arguments = json!({ "message": mark });
            let params = json!({ "name": "echo", "arguments": arguments, "dryRun": is_dry });
            agent.request("tools/call", params)
        };
        call(true);
        approver.approve(&format!(
            r#"{{"(params)":{{"dryRun":true}},"message":"{mark}"}}"#
        ));
        assert_eq!(state(&call(false)), "open");
        let done = call(true);
        assert!(
            state(&done).is_empty() && text(&done).contains(mark),
            "{done}"
        );
    });
}

#[test]
fn a_call_that_a_new_condition_denies_loses_its_approval_for_good() {
    let held = json!({ "approve": [{ "hide": ["args.amount"] }] });
    let desk = Desk::start(&for_echo(&held), "0s");
    let call = |message: &str, amount: u32| {
        let arguments = json!({ "message": message, "amount": amount });
        desk.client().call("echo", arguments).message()
    };
    call("small", 5);
    call("large", 900);
    call("huge", 9_000);
    let small = desk.approver().approve("small");
    let large = desk.approver().approve("large");
    let huge = desk.approver().asked("huge").id;

    let mut stricter = held.clone();
    stricter["deny_if"] = over_100("args.amount");
    desk.change(&for_echo(&stricter));
    desk.await_closing(&large);
    desk.await_closing(&huge);
    desk.change(&for_echo(&held));
    assert_eq!(state(&call("large", 900)), "open");
    assert_eq!(desk.state_of(&small), "approved");
    call("small", 5);
    assert_eq!(desk.executions(), 1);
}

#[test]
fn a_bound_on_a_missing_argument_closes_an_approval_before_any_list() {
    let desk = Desk::start(&for_echo(&always()), "0s");
    desk.echo_with(json!({}), &[]);
    let id = desk.approver().approve("drop");
    desk.change(&for_echo(&json!({ "deny_if": over_100("args.amount") })));
    desk.await_closing(&id);
}

#[test]
fn a_rule_for_marked_callers_closes_the_approval_of_a_marked_one() {
    let keys = |echo: Value| json!({ "tools": { "list_customers": { "marks": ["untrusted"] }, "echo": echo } });
    let desk = Desk::start(&keys(always()), "0s");
    desk.client().call("list_customers", json!({}));
    desk.echo_with(json!({}), &[]);
    let id = desk.approver().approve("drop");
    desk.change(&keys(json!({ "deny_if": [{ "after": ["untrusted"] }] })));
    desk.await_closing(&id);
}

#[test]
fn a_node_that_has_restarted_judges_what_its_approvals_show() {
    let mut keys = json!({
        "tools": {
            "echo": always(),
            "fail": { "approve": [{ "hide": ["args.amount"] }] },
            "slow": { "approve": [{ "hide": ["args.ms"] }] },
        },
        "resources": { "default": "allow", "uris": { "file:///*": always() } },
        "prompts": { "default": "allow", "names": { "greet": always() } },
    });
    let mut desk = Desk::start(&keys, "0s");
    let client = desk.client();
    desk.echo_with(json!({ "dryRun": true }), &[]);
    client.call("echo", json!({ "message": "large", "amount": 900 }));
    client.call("fail", json!({ "message": "in doubt", "amount": 5 }));
    client.call("slow", json!({ "ms": 1 }));
    client.modern("resources/read", json!({ "uri": "file:///plan" }));
    let prompt = json!({ "name": "greet", "arguments": { "who": "ana" } });
    client.modern("prompts/get", prompt);
    let id = |text| desk.approver().asked(text).id;
    let kept = ["drop", "in doubt"].map(id);
    let closed = ["large", r#""ms":"#, "plan", "ana"].map(id);

    let is_given = json!({ "path": "args.amount", "op": "exists", "value": true });
    let is_large = json!({ "path": "args.amount", "op": "gt", "value": 100 });
    keys["tools"]["echo"]["deny_if"] = json!([{ "conditions": [is_given, is_large] }]);
    keys["tools"]["fail"]["require"] = json!([{ "conditions": [is_given] }]);
    keys["hide"] = json!(["slow"]);
    keys["resources"] = json!({ "default": "deny" });
    keys["prompts"] = json!({ "default": "deny" });
    desk.gate.signal(Signal::INT);
    desk.gate.wait();
    desk.gate
        .rewrite(&files(&desk.server, &desk.token, &keys, "0s"));
    desk.gate = desk.gate.restart_ended();
    desk.approver();
    for id in &closed {
        desk.await_closing(id);
    }
    assert_eq!(kept.map(|id| desk.state_of(&id)), ["open", "open"]);
}

#[test]
fn a_wrap_closes_the_approval_of_a_call_that_its_policy_now_denies() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("policy.json");
    let directory = home.path().join("state");
    let write = |rules: &Value| std::fs::write(&file, policy(for_echo(rules)).to_string()).unwrap();
    let wrap = |server: &str| {
        let mut command = program(tollgate_binary());
        command.env("XDG_STATE_HOME", home.path());
        command
            .args(["wrap", "--hold", "0s", "--policy"])
            .arg(&file);
        command.arg("--state").arg(&directory);
        command.args(["--", "env", server, tollgate_binary()]);
        Piped::start(command.args(["demo", "server", "--stdio"])).initialized()
    };
    write(&always());
    let approver = Approver::Directory(directory.clone());
    let mut first = wrap("SHOP=first");
    let mut second = wrap("SHOP=second");
    first.call("echo", &json!({ "message": "large", "amount": 900 }));
    second.call("echo", &json!({ "message": "small", "amount": 5 }));
    let small = approver.asked("small");
    assert_eq!(approver.open().len(), 2);

    write(&json!({ "approve": [{}], "deny_if": over_100("args.amount") }));
    eventually("one approval is closed", || approver.open().len() < 2);
    assert_eq!(approver.open(), [small]);
}

#[test]
fn the_dashboard_offers_to_refuse_an_approval_until_it_is_used() {
    let desk = Desk::start(&for_echo(&always()), "0s");
    let tab = Tab::open(&desk.gate);
    let buttons = |id: &str| {
        let page = tab.page(&format!("approvals/{id}"));
        ["false", "true"].map(|yes| page.contains(&format!(r#"name="yes" value="{yes}""#)))
    };
    desk.echo_with(json!({}), &[]);
    let used = desk.approver().approve("drop");
    desk.echo_with(json!({}), &[]);
    assert_eq!(buttons(&used), [false, false]);

    desk.echo_with(json!({}), &[]);
    let unused = desk.approver().approve("drop");
    assert_eq!(buttons(&unused), [true, false]);
    tab.post("approvals/answer", &[("id", &unused), ("yes", "false")]);
    assert_eq!(state(&desk.echo_with(json!({}), &[])), "refused");
    assert_eq!(desk.executions(), 1);
}
