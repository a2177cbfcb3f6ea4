//! The dashboard's policy screens, as a browser without scripts uses them.

use daemon_config::policy_form::EMPTY;
use daemon_tests_support::{
    dashboard::Tab,
    played::{played, tools},
    setups::policy_form::shipped,
    *,
};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// A tab's page, and the fields of its last form as they would be sent.
#[derive(Clone)]
pub struct Screen {
    tab: Tab,
    pub status: u16,
    pub html: String,
    action: String,
    fields: Vec<(String, String)>,
}

impl Screen {
    pub fn of(gate: &Gate) -> Self {
        Self::in_tab(Tab::open(gate))
    }

    pub fn in_tab(tab: Tab) -> Self {
        Self {
            tab,
            status: 0,
            html: String::new(),
            action: String::new(),
            fields: Vec::new(),
        }
    }

    fn show(&mut self, reply: Reply) -> &mut Self {
        if let Some(location) = reply.header("location") {
            let page = &location[self.tab.base.len()..];
            return self.open(page);
        }
        (self.status, self.html) = (reply.status, reply.text());
        self.use_form("")
    }

    pub fn open(&mut self, page: &str) -> &mut Self {
        self.show(self.tab.get(page, &[]))
    }

    /// Reads the last form whose first tag contains this.
    pub fn use_form(&mut self, sign: &str) -> &mut Self {
        let mut forms = self.html.rsplit("<form");
        let form = forms
            .find(|form| form.split('>').next().unwrap().contains(sign))
            .unwrap();
        let mut tags = form
            .split("</form>")
            .next()
            .unwrap()
            .split('<')
            .filter_map(|part| part.split_once('>'));
        self.action = tags
            .next()
            .and_then(|(tag, _)| attribute(tag, "action"))
            .unwrap_or_default();
        self.fields.clear();
        for (tag, content) in tags {
            let (name, value) = (
                attribute(tag, "name"),
                attribute(tag, "value").unwrap_or_default(),
            );
            match (tag.split(' ').next().unwrap(), name) {
                ("input", _) if tag.contains("type=\"radio\"") && !tag.ends_with(" checked") => {}
                ("input" | "select", Some(name)) => self.fields.push((name, value)),
                ("option", _) if tag.ends_with(" selected") => {
                    self.fields.last_mut().unwrap().1 = value
                }
                ("textarea", Some(name)) => self.fields.push((name, unescaped(&content[1..]))),
                _ => {}
            }
        }
        self
    }

    pub fn field(&mut self, name: &str) -> &mut String {
        let found = self.fields.iter_mut().find(|(own, _)| own == name);
        &mut found
            .unwrap_or_else(|| panic!("no field {name} in {}", self.html))
            .1
    }

    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        let radio = format!(r#"type="radio" name="{name}" value="{value}""#);
        if self.html.contains(&radio) && self.fields.iter().all(|(own, _)| own != name) {
            self.fields.push((name.to_owned(), String::new()));
        }
        *self.field(name) = value.to_owned();
        self
    }

    /// The name of a field in a tool's row.
    fn name(&self, tool: &str, suffix: &str) -> String {
        let mut fields = self.fields.iter();
        let key = fields.find_map(|(name, value)| {
            name.strip_suffix(".was")
                .filter(|_| value.ends_with(&format!(" {tool}")))
        });
        format!(
            "{}{suffix}",
            key.unwrap_or_else(|| panic!("no row {tool} in {}", self.html))
        )
    }

    pub fn choose(&mut self, tool: &str, suffix: &str, value: &str) -> &mut Self {
        self.set(&self.name(tool, suffix), value)
    }

    fn submit(&mut self, button: &str, value: &str) -> &mut Self {
        let fields = self.fields.iter();
        let sent: Vec<_> = fields
            .map(|(name, text)| (name, text.replace('\n', "\r\n")))
            .collect();
        let sent = sent
            .iter()
            .map(|(name, text)| (name.as_str(), text.as_str()));
        let sent: Vec<_> = sent.chain([(button, value)]).collect();
        let reply = self.tab.post(&self.action[self.tab.base.len()..], &sent);
        self.show(reply)
    }

    pub fn press(&mut self, value: &str) -> &mut Self {
        self.submit("do", value)
    }

    pub fn press_in(&mut self, tool: &str, value: &str) -> &mut Self {
        self.submit(&self.name(tool, ".do"), value)
    }

    #[track_caller]
    pub fn says(&mut self, words: &str) -> &mut Self {
        let parts = self.html.split('<').filter_map(|part| part.split_once('>'));
        let text = unescaped(&parts.map(|(_, text)| text).collect::<String>());
        assert!(text.contains(words), "no {words:?} in {text}");
        self
    }
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let value = tag.split_once(&format!(" {name}=\""))?.1;
    Some(unescaped(value.split('"').next()?))
}

fn unescaped(html: &str) -> String {
    let entities = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&amp;", "&"),
    ];
    (entities.iter()).fold(html.to_owned(), |text, (entity, c)| text.replace(entity, c))
}

fn done(gate: &Gate, arguments: &[&str]) -> String {
    let output = ask(gate, arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub fn put(gate: &Gate, text: &str) {
    let file = gate.path("p.yaml");
    std::fs::write(&file, text).unwrap();
    done(gate, &["policy", "put", "p", file.to_str().unwrap()]);
}

/// The text and the version of the policy `p`.
pub fn stored(gate: &Gate) -> (String, Value) {
    let shown: Value =
        serde_json::from_str(&done(gate, &["policy", "show", "p", "--json"])).unwrap();
    let text = shown["document"].as_str().unwrap().to_owned();
    (text, shown["resources"][0]["version"].clone())
}

pub fn before(server: &Value) -> Gate {
    Gate::start(&format!("servers:\n  s: {server}\n"))
}

pub const EDIT: &str = "policies/edit?name=p";

#[test]
fn a_policy_is_built_from_rows_tried_saved_and_enforced() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let mut tab = Screen::of(&gate);
    tab.open("policies")
        .says("No policies yet")
        .open("policies/new?server=s");
    tab.says("Return the arguments.")
        .says("financial")
        .set("name", "p");
    tab.choose("echo", "", "Limit")
        .choose("create_charge", "", "Approve")
        .press("update");
    tab.choose("echo", ".l0.max", "1")
        .choose("echo", ".l0.window", "month");
    tab.press_in("create_charge", "add args.amount")
        .says("Enter a value");
    tab.choose("create_charge", ".r0.0.value", "100")
        .press_in("create_charge", "try");
    tab.says("Allowed")
        .set("arguments", "{\n\"amount\": 101}")
        .press("update")
        .says("Needs approval");
    tab.set("arguments", "{")
        .press("update")
        .says("refuses these arguments");
    tab.press("review")
        .says("+  create_charge:")
        .press("save")
        .says("is saved");
    let expected = "tools:
  create_charge:
    approve:
      - conditions:
          - path: args.amount
            op: gt
            value: 100
  echo:
    limits:
      - counter: calls
        window: month
        max: 1
";
    assert_eq!(stored(&gate).0, format!("{EMPTY}{expected}"));

    let text = done(&gate, &["grant", "create", "--id", "g", "--server", "s=p"]);
    let (text, sha256) = (text.trim().to_owned(), String::new());
    let client = gate.client("s", &Token { text, sha256 });
    assert_eq!(client.call("echo", json!({})).denial(), None);
    assert!(client.call("echo", json!({})).denial().is_some());
    tab.open(&format!("{EDIT}&rule=/tools/echo/limits/calls"));
    assert!(tab.field("q") == "echo" && tab.html.contains("data-reveal=\"12\""));
    assert!(!tab.html.contains("policies/delete"), "a grant has it");
    tab.open(EDIT).choose("echo", "", "Hide").press("review");
    tab.says("→ hidden")
        .says("1 grant affected: g")
        .open("policies")
        .says("psg");
}

#[test]
fn every_shipped_policy_saved_unchanged_stays_as_it_is() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let mut tab = Screen::of(&gate);
    for text in shipped()
        .into_iter()
        .chain([format!("\n{EMPTY}").replace('\n', "\r\n")])
    {
        put(&gate, &text);
        let version = stored(&gate).1;
        tab.open(EDIT)
            .press("update")
            .press("review")
            .says("Every call is decided as before");
        tab.press("save").says("Nothing has changed");
        assert_eq!(stored(&gate), (text, version));
    }
    tab.choose("echo", "", "Allow").press("save");
    assert!(
        stored(&gate)
            .0
            .ends_with("deny\r\ntools:\r\n  echo: {}\r\n")
    );
}

#[test]
fn a_wrong_entry_gets_its_message_and_nothing_typed_is_lost() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    put(&gate, EMPTY);
    let mut tab = Screen::of(&gate);
    tab.open("policies/new")
        .choose("echo", "", "Limit")
        .press("update");
    tab.set("name", "p")
        .choose("echo", ".l0.max", "lots")
        .choose("slow", "", "Allow");
    tab.set("q", "slow")
        .press("save")
        .says("Enter a number")
        .says("has this name already");
    let max = tab.name("echo", ".l0.max");
    assert_eq!((tab.status, tab.field(&max).as_str()), (422, "lots"));
    assert!(tab.field("text").contains("slow: {}"));

    let good = tab.field("text").clone();
    tab.set("text", &format!("{good}hid: [x]\n"))
        .set(&max, "7")
        .press("review")
        .says("Line 10");
    assert!(tab.field("text").ends_with("hid: [x]\n"));
    tab.set("text", &good).press("update");
    assert_eq!(*tab.field("text"), good.replace("max: 30", "max: 7"));

    // The same tool is changed in its row and in the text.
    tab.set("text", &good.replace("slow: {}", "slow: { approve: [{}] }"));
    tab.choose("slow", "", "Hide")
        .press("update")
        .says("both here and in the text");
    assert!(!tab.press_in("slow", "undo").field("text").contains("hide"));
    assert_eq!(stored(&gate).0, EMPTY);
}

#[test]
fn a_concurrent_change_is_noticed_and_merged_where_it_can_be() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    put(
        &gate,
        &format!("{EMPTY}tools:\n  echo: {{}}\n  fail: {{}}\n  slow: {{}}\n"),
    );
    let mut ours = Screen::of(&gate);
    let mut theirs = ours.open(EDIT).clone();
    ours.choose("echo", "", "Limit").press("review");
    theirs
        .choose("slow", "", "Approve")
        .press("save")
        .says("is saved");
    ours.press("save")
        .says("changed while you were editing")
        .says("has that change too");
    assert!(!stored(&gate).0.contains("limits"));
    ours.press("save").says("is saved");
    assert!(
        ["limits", "approve"]
            .iter()
            .all(|key| stored(&gate).0.contains(key))
    );

    theirs
        .open(EDIT)
        .choose("echo", ".l0.max", "1")
        .press("save");
    ours.choose("echo", ".l0.max", "2")
        .press("save")
        .says("cannot be joined");
    assert!(stored(&gate).0.contains("max: 1") && ours.field("text").contains("max: 2"));
}

#[test]
fn shadow_mode_replaces_an_enforced_policy_only_with_a_ticked_box() {
    let gate = Gate::start("servers: { s: { url: 'http://127.0.0.1:1/mcp' } }\n");
    put(&gate, EMPTY);
    operator::done(&gate, &["grant", "create", "--server", "s=p"]);
    let is_shadow = || stored(&gate).0.contains("shadow");
    let mut tab = Screen::of(&gate);
    tab.open(EDIT)
        .set("text", &format!("{EMPTY}mode: shadow\n"))
        .press("review")
        .says("Stop enforcing this policy");
    tab.set("allow_shadow", "false")
        .press("save")
        .says("Not saved");
    assert!(!is_shadow());
    tab.set("allow_shadow", "true").press("save");
    assert!(is_shadow());

    let trial = operator::done(&gate, &["policy", "history", "p", "--json"]);
    let trial = trial.parse::<Value>().unwrap()["versions"][0]["version"].clone();
    put(&gate, EMPTY);
    for (is_ticked, said) in [(false, "Not rolled back"), (true, "is rolled back")] {
        tab.open(&format!("policies/history?name=p&version={trial}"))
            .says("This allows more");
        tab.use_form("rollback")
            .set("allow_shadow", &is_ticked.to_string())
            .press("")
            .says(said);
        assert_eq!(is_shadow(), is_ticked);
    }
}

#[test]
fn a_policy_is_rolled_back_and_deleted() {
    let gate = Gate::start("");
    put(&gate, &format!("# the first\n{EMPTY}"));
    put(&gate, &EMPTY.replace("deny", "allow"));
    let mut tab = Screen::of(&gate);
    tab.open("policies/history?name=p")
        .says("allow → deny")
        .says("1 version earlier")
        .says("# the first");
    tab.use_form("rollback").press("").says("is rolled back");
    assert!(stored(&gate).0.starts_with("# the first"));
    tab.use_form("delete")
        .press("")
        .says("is deleted")
        .says("No policies yet");
    assert_eq!(tab.open(EDIT).status, 404);
}

#[test]
fn a_pasted_policy_of_another_format_is_tried_converted_and_drafted_on() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let mut tab = Screen::of(&gate);
    let pasted = "```yaml\ntools:\n  echo:\n    rules: [{ action: deny, reason: Not today }]\n```";
    tab.open("policies/new")
        .set("name", "p")
        .set("text", pasted)
        .set("tool", "echo");
    tab.press("update")
        .says("catalogue's format")
        .says("Denied by line 4")
        .press("save");
    assert_eq!(stored(&gate).0, pasted);
    tab.press("convert")
        .press("draft")
        .says("Drafted a rule for")
        .says("Secrets are masked. Resources and prompts without a rule are denied.");
    for (tool, action) in [
        ("echo", "Deny"),
        ("delete_account", "Hide"),
        ("list_customers", "Allow"),
    ] {
        assert_eq!(tab.clone().field(&tab.name(tool, "")), action, "{tool}");
    }
}

#[test]
fn a_policy_of_a_file_and_a_viewer_get_the_changed_text_to_copy() {
    let (viewer, address) = (new_token(), SocketAddr::from(([127, 0, 0, 1], free_port())));
    let dir = tempfile::tempdir().unwrap();
    let admin = json!({
        "socket": dir.path().join("admin/admin.sock"),
        "tcp": { "address": address.to_string() },
        "people": [{ "name": "vi", "role": "viewer", "token_sha256": viewer.sha256 }],
    });
    let policy = inline(
        "own",
        &json!({ "version": "1", "default": "deny", "tools": { "a": {} } }),
    );
    let gate = Gate::start_in(dir, &format!("admin: {admin}\npolicies:\n{policy}"));
    put(&gate, &format!("{EMPTY}tools: {{ a: {{}} }}\n"));
    let signed_in = Screen::in_tab(Tab::sign_in(address, &viewer));
    for (mut tab, name, advice) in [
        (Screen::of(&gate), "own", "tollgate.yaml"),
        (signed_in, "p", "needs the role admin"),
    ] {
        tab.open(&format!("policies/edit?name={name}"))
            .choose("a", "", "Deny")
            .set("tool", "a");
        tab.press("update")
            .says("Denied")
            .press("review")
            .says(advice)
            .says("always denied");
        assert!(tab.field("text").contains("deny_if") && !tab.html.contains("Save policy"));
        tab.press("save").says("Not saved");
    }
    assert!(!stored(&gate).0.contains("deny_if"));
}

#[test]
fn thousands_of_tools_are_paged_and_their_words_stay_text() {
    // On a busy machine, assessing so many tools takes more real time than the page waits for them.
    let _simulation = Simulation::start();
    let odd = "<img src=x onerror=alert(1)>";
    let server = played(true, move |asked| {
        let mut list = tools((0..3_000).map(|n| format!("get_{n}")));
        let schema = json!({ "type": "object", "properties": { odd: { "enum": [odd] } } });
        list["tools"][0] =
            json!({ "name": odd, "description": format!("\u{202e}{odd}"), "inputSchema": schema });
        asked.result(list);
    });
    let gate = before(&server.entry());
    let mut tab = Screen::of(&gate);
    tab.open("policies/new").says("1–25 of 3,000").says(odd);
    assert!(
        !tab.html.contains("<img")
            && !tab.html.contains('\u{202e}')
            && !tab.html.contains(" style=")
    );
    tab.press("draft").press("page 1").says("26–50 of 3,000");
    assert!(tab.html.len() < 200_000, "{}", tab.html.len());
    tab.set("q", "get_2999")
        .press("update")
        .choose("get_2999", "", "Hide")
        .press("update");
    assert!(tab.field("text").contains("- get_2999\n"));
}

#[test]
fn rules_are_changed_while_the_server_lists_nothing() {
    let server = played(true, |asked| asked.error(-32603));
    let gate = before(&server.entry());
    put(&gate, &format!("{EMPTY}tools:\n  old: {{}}\n"));
    let mut tab = Screen::of(&gate);
    tab.open(EDIT)
        .says("did not list its tools")
        .press_in("old", "forget");
    tab.set("q", "pay")
        .press("update")
        .choose("pay", "", "Allow")
        .press("update");
    tab.choose("pay", ".argument", "to")
        .press("update")
        .choose("pay", ".r0.0.value", "ana")
        .press("save");
    let expected = "tools:\n  pay:\n    require:\n      - conditions:\n          - path: args.to\n            op: eq\n            value: ana\n";
    assert_eq!(stored(&gate).0, format!("{EMPTY}{expected}"));
}

#[test]
fn denying_every_other_tool_keeps_the_resources_and_prompts_of_a_saved_policy() {
    let upstream = upstream();
    let gate = before(&json!({ "url": upstream.url() }));
    let saved = "version: \"1\"\ndefault: allow\ntools:\n  echo: {}\n";
    put(&gate, saved);
    let mut tab = Screen::of(&gate);
    tab.open(EDIT).set("others", "deny").press("update");
    let policy = proto::policy::load(tab.field("text")).unwrap().policy;
    let defaults: Vec<_> = policy.parts().map(|part| part.unlisted).collect();
    assert_eq!(json!(defaults), json!(["deny", "allow", "allow", "allow"]));
    tab.set("others", "allow").press("update");
    assert_eq!(tab.field("text"), saved);
}

#[test]
fn status_names_an_entry_that_a_pattern_makes_ineffective() {
    let tools = json!({ "e*": { "approve": [{}] }, "echo": {} });
    let policy = json!({ "version": "1", "default": "allow", "tools": tools });
    let gate = Gate::start(&format!("policies:\n  filed: {{ inline: {policy} }}\n"));
    put(&gate, &policy.to_string());
    let status = done(&gate, &["status"]);
    for name in ["policy filed,", "policy p,"] {
        let warning = status.lines().find(|line| line.contains(name));
        let has_remedy = |line: &str| line.contains("add `instead_of: \"e*\"`");
        assert!(warning.is_some_and(has_remedy), "{status}");
    }
}
