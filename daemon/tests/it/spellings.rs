//! A stored grant is written in a drawn mixture of the spellings that the reader accepts, and then
//! edited by commands, forms and the admin API in turn. After each edit the gateway must serve
//! what a model of the edits says. `TOLLGATE_SPELLING_SEED` selects other mixtures.

use daemon_tests_support::{
    dashboard::{Tab, between},
    operator::{Operator, admin, admin_with},
    *,
};
use loadtest_server::Rng;
use proto::admin::{
    GetGrant,
    control::{Amend, Put, Revoke},
};
use proto_ledger::control::Kind;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const GRANTS: usize = 12;
const EDITS: usize = 5;
const ENDS: [&str; 2] = ["2090-01-01T00:00:00.000Z", "2091-01-01T00:00:00.000Z"];

/// Writes keys in any case, and numbers and `true` with or without quotes.
fn misspelled(value: &Value, rng: &mut Rng) -> Value {
    match value {
        Value::Object(keys) => {
            let entries = keys.iter().map(|(key, inner)| {
                let spellings = [
                    key.clone(),
                    key.to_uppercase(),
                    key[..1].to_uppercase() + &key[1..],
                ];
                // These have names and claims as their keys.
                let inner = match key.as_str() {
                    "servers" => inner.clone(),
                    _ => misspelled(inner, rng),
                };
                (pick(&spellings, rng), inner)
            });
            Value::Object(entries.collect::<Map<_, _>>())
        }
        Value::Array(items) if items.len() == 1 => pick(&[value.clone(), items[0].clone()], rng),
        Value::Bool(_) | Value::Number(_) => {
            let text = value.to_string();
            pick(
                &[value.clone(), json!(text.to_uppercase()), json!(text)],
                rng,
            )
        }
        _ => value.clone(),
    }
}

fn pick<T: Clone>(all: &[T], rng: &mut Rng) -> T {
    all[rng.below(all.len() as u64) as usize].clone()
}

/// What a grant should give.
#[derive(Clone, Debug, PartialEq)]
struct Terms {
    servers: BTreeSet<&'static str>,
    has_set: bool,
    label: String,
    expires: Option<&'static str>,
    budget: Option<u64>,
}

impl Terms {
    fn drawn(rng: &mut Rng) -> Self {
        let servers = pick(&[&["a"][..], &["b"], &["a", "b"]], rng);
        Self {
            servers: servers.iter().copied().collect(),
            has_set: rng.below(2) == 0,
            label: format!("robot-{}", rng.below(3)),
            expires: pick(&[None, Some(ENDS[0]), Some(ENDS[1])], rng),
            budget: pick(&[None, Some(5), Some(7)], rng),
        }
    }

    fn document(&self) -> Value {
        let servers = self.servers.iter().map(|server| (*server, "p"));
        let mut document = json!({
            "servers": servers.collect::<Value>(), "label": self.label, "revoked": false,
        });
        if self.has_set {
            document["access"] = json!(["billing"]);
        }
        if let Some(end) = self.expires {
            document["expires"] = end.into();
        }
        if let Some(max) = self.budget {
            document["budget"] = json!({ "max": max, "window": "day" });
        }
        document
    }

    /// The change to the next terms. The window of a budget that stays is left to the document.
    fn amend(&self, id: &str, next: &Self) -> Amend {
        let added = next.servers.difference(&self.servers);
        let removed = self.servers.difference(&next.servers);
        let mut amend = Amend {
            name: id.to_owned(),
            servers: added
                .map(|name| (name.to_string(), Some("p".into())))
                .collect(),
            without: removed.map(ToString::to_string).collect(),
            access: Some(
                next.has_set
                    .then(|| "billing".to_owned())
                    .into_iter()
                    .collect(),
            ),
            label: Some(next.label.clone()),
            expires: Some(next.expires.unwrap_or("never").to_owned()),
            ..Amend::default()
        };
        amend.budget.max = Some(next.budget.map_or("none".into(), |max| max.to_string()));
        amend.budget.window =
            (self.budget.is_none() && next.budget.is_some()).then(|| "day".into());
        amend
    }
}

struct Company {
    gate: Gate,
    operator: Operator,
    tab: Tab,
}

impl Company {
    fn create(&self, id: &str, terms: &Terms, rng: &mut Rng) -> Token {
        let mut document = terms.document();
        if rng.below(2) == 0 {
            let token = new_token();
            document["token_sha256"] = json!([token.sha256]);
            let put = Put {
                kind: Kind::Grant,
                name: id.to_owned(),
                if_version: Some(0),
                allow_shadow: false,
            };
            admin_with(&self.gate, &put, misspelled(&document, rng).to_string()).unwrap();
            return token;
        }
        document["id"] = id.into();
        let folder = self.gate.path(&format!("folder-{id}"));
        std::fs::create_dir_all(folder.join("grants")).unwrap();
        for is_repeated in [false, true] {
            let text = misspelled(&document, rng).to_string();
            std::fs::write(folder.join(format!("grants/{id}.yaml")), &text).unwrap();
            let (code, out, errors) = self.operator.run(&format!("apply {}", folder.display()));
            assert_eq!(code, 0, "{is_repeated} {text}: {out}{errors}");
        }
        self.operator.token(&format!("grant rotate {id}"))
    }

    fn by_command(&self, amend: &Amend) {
        let mut line = format!("grant set {}", amend.name);
        let servers = amend.servers.keys();
        line.extend(servers.map(|server| format!(" --server {server}=p")));
        line.extend(
            amend
                .without
                .iter()
                .map(|name| format!(" --without {name}")),
        );
        line += " --access";
        line.extend(amend.access.iter().flatten().map(|set| format!("={set}")));
        for (flag, value) in [
            ("label", &amend.label),
            ("expires", &amend.expires),
            ("budget", &amend.budget.max),
            ("budget-window", &amend.budget.window),
        ] {
            line.extend(value.iter().map(|value| format!(" --{flag} {value}")));
        }
        self.operator.done(&line);
    }

    fn by_form(&self, id: &str, next: &Terms) {
        let page = self.tab.page(&format!("grants/change?name={id}"));
        let opened = between(&page, r#"name="opened" value=""#, "\"").replace("&quot;", "\"");
        let budget = next.budget.map(|max| max.to_string()).unwrap_or_default();
        let mut fields = vec![
            ("name", id),
            ("origin", "cluster"),
            ("opened", &opened),
            ("label", &next.label),
            ("expires", next.expires.unwrap_or_default()),
            ("access", if next.has_set { "billing" } else { "" }),
            ("budget", &budget),
            ("budget_window", next.budget.map_or("", |_| "day")),
        ];
        let rows = next.servers.iter();
        fields.extend(rows.flat_map(|server| [("server", *server), ("policy", "p")]));
        self.tab.submit("grants/save", &fields);
    }

    fn callable(&self, token: &Token) -> BTreeSet<&'static str> {
        let runs = |server: &&str| {
            let reply = self.gate.client(server, token).call("echo", json!({}));
            reply.status == 200 && reply.denial().is_none()
        };
        ["a", "b", "c"].into_iter().filter(runs).collect()
    }

    fn assert_serves(&self, id: &str, token: &Token, terms: &Terms, what: &str) {
        let mut servers = terms.servers.clone();
        servers.extend(terms.has_set.then_some("c"));
        assert_eq!(self.callable(token), servers, "{what}");
        let grant = admin(&self.gate, &GetGrant { id: id.to_owned() }).unwrap();
        assert_eq!(grant.label.as_ref(), Some(&terms.label), "{what}");
        assert_eq!(grant.expires.as_deref(), terms.expires, "{what}");
        let is_budget =
            |shown: &String, max: u64| shown.contains(&max.to_string()) && shown.contains("day");
        match (&grant.budget, terms.budget) {
            (None, None) => {}
            (Some(shown), Some(max)) if is_budget(shown, max) => {}
            (shown, _) => panic!("{what}: the budget is {shown:?}"),
        }
    }
}

#[test]
fn each_edit_has_the_same_effect_in_every_spelling_and_by_every_way() {
    let seed = std::env::var("TOLLGATE_SPELLING_SEED").map_or(1, |text| text.parse().unwrap());
    let rng = &mut Rng::new(seed);
    let server = upstream();
    let url = json!({ "url": server.url() });
    let gate = Gate::start(&format!(
        "servers: {{ a: {url}, b: {url}, c: {url} }}
policies: {{ p: {{ inline: {{ version: '1', default: allow }} }} }}
access: {{ billing: {{ servers: {{ c: p }} }} }}
"
    ));
    let company = Company {
        operator: Operator::today(gate.path("admin/admin.sock")),
        tab: Tab::open(&gate),
        gate,
    };
    for number in 0..GRANTS {
        let id = &format!("g{number}");
        let mut terms = Terms::drawn(rng);
        let token = company.create(id, &terms, rng);
        company.assert_serves(id, &token, &terms, &format!("seed {seed}, new {id}"));
        for _ in 0..EDITS {
            let next = Terms::drawn(rng);
            let way = pick(&["command", "form", "API"], rng);
            match way {
                "command" => company.by_command(&terms.amend(id, &next)),
                "form" => company.by_form(id, &next),
                _ => drop(admin(&company.gate, &terms.amend(id, &next)).unwrap()),
            }
            let what = format!("seed {seed}, {id} by {way} from {terms:?} to {next:?}");
            company.assert_serves(id, &token, &next, &what);
            terms = next;
        }
        let renewed = company.operator.token(&format!("grant rotate {id}"));
        assert_eq!(company.callable(&token), BTreeSet::new(), "{id}");
        company.assert_serves(id, &renewed, &terms, &format!("seed {seed}, rotated {id}"));
        let revoke = Revoke {
            name: id.clone(),
            skip_confirmation: false,
        };
        admin(&company.gate, &revoke).unwrap();
        assert_eq!(company.callable(&renewed), BTreeSet::new(), "{id}");
    }
}

#[test]
fn a_servers_form_finds_secrets_and_prices_in_any_spelling() {
    let gate = Gate::start("");
    let tab = Tab::open(&gate);
    let document = json!({ "servers": { "s": {
        "URL": "http://127.0.0.1:9/mcp",
        "Headers": { "X-Api-Key": "hunter2-hunter2-hunter2" },
        "Prices": { "old": "0.5" },
    } } });
    let text = document.to_string();
    tab.submit("servers/save", &[("kind", "document"), ("document", &text)]);
    tab.submit(
        "servers/price",
        &[("name", "s"), ("tool", "new"), ("price", "2")],
    );
    let shown = Operator::today(gate.path("admin/admin.sock")).json("server show s");
    let stored: Value = serde_json::from_str(shown["document"].as_str().unwrap()).unwrap();
    assert!(
        stored["headers"]["X-Api-Key"]["sealed"].is_string(),
        "{stored}"
    );
    assert_eq!(stored["prices"], json!({ "old": "0.5", "new": 2 }));
}

#[test]
fn a_blank_bound_is_an_error_in_any_spelling() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tollgate.yaml");
    for (text, key) in [
        ("Grants: [{ id: g, who: everyone, Expires: }]", "Expires"),
        ("servers: { s: { url: 'http://127.0.0.1:9', PIN: } }", "PIN"),
        ("auth: { issuer: 'https://a.example', subject: }", "subject"),
        (
            "auth: [{ issuer: 'https://a.example', sign_in_max: }]",
            "sign_in_max",
        ),
    ] {
        std::fs::write(&file, text).unwrap();
        let said = told(&tollgate(&["check", file.to_str().unwrap()]));
        assert!(
            said.contains(&format!("error: `{key}` has no value")),
            "{said}"
        );
    }
}
