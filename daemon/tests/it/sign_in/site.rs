//! A gateway between a mock provider and its servers, and ana's client, which behaves like those of
//! the official SDKs.

use super::products::{Product, Provider, SERVERS, Server};
use daemon_tests_support::{
    Gate, Reply, ask,
    issuer::{Issuer, changed},
    setups::{
        own_tokens::{App, Browser, REDIRECT, Tokens, URL, auth, location},
        sign_in::{field, start},
        single_sign_on::call,
    },
    told,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// More visits at the provider than these in one sign-in would be a loop.
const VISITS_MAX: usize = 3;

pub struct Site {
    pub provider: Provider,
    /// Those of [`SERVERS`].
    pub servers: [Server; 2],
    pub gate: Gate,
    _vendor: Issuer,
    _keys: TempDir,
}

impl Site {
    /// `keys` are added to `auth`. `entries` has the servers by name, without their addresses.
    pub fn start(product: Product, keys: &Value, entries: &Value) -> Self {
        let provider = Provider::start(product);
        let vendor = provider.vendor();
        let servers = SERVERS.map(|name| provider.server(name));
        let folder = TempDir::new().unwrap();
        let mut entries = entries.clone();
        let mut policies = json!({});
        for (name, server) in SERVERS.into_iter().zip(&servers) {
            let Some(entry) = entries.get_mut(name) else {
                continue;
            };
            entry["url"] = json!(server.url);
            if entry["oauth"] == "id_jag" {
                entry["issuer"] = json!(vendor.url);
            }
            policies[name] = json!("all");
        }
        let config = json!({
            "auth": changed(auth(&provider.issuer, folder.path()), keys),
            "servers": entries,
            "policies": { "all": { "inline": { "version": "1", "default": "allow" } } },
            "grants": [{ "id": "support", "who": { "groups": "support" }, "servers": policies }],
        });
        let sections = config.as_object().unwrap().iter();
        let text: String = sections
            .map(|(key, section)| format!("{key}: {section}\n"))
            .collect();
        Self {
            gate: start(&text),
            provider,
            _vendor: vendor,
            servers,
            _keys: folder,
        }
    }

    pub fn agent(&self) -> Agent<'_> {
        let app = App::new(self.gate.address);
        Agent {
            tokens: self.sign_in(&app),
            site: self,
            app,
            sign_ins: 1,
        }
    }

    fn sign_in(&self, app: &App) -> Tokens {
        let mut browser = Browser::at(app.node);
        let mut reply = browser.answer(&app.query(&json!({ "resource": URL })), "allow");
        for _ in 0..VISITS_MAX {
            reply = browser.get(&self.provider.visit(location(&reply)));
            if location(&reply).starts_with(REDIRECT) {
                let code = field(location(&reply), "code").unwrap();
                return Tokens::of(&app.redeem(&code, &json!({})));
            }
        }
        panic!("the browser is sent to the provider again and again");
    }

    /// What `tollgate status` says about the provider's problems, which the alert follows too.
    pub fn problem(&self) -> Option<String> {
        let output = ask(&self.gate, &["status", "--json"]);
        let status: Value =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", told(&output)));
        status["issuers"][0]["problem"].as_str().map(str::to_owned)
    }
}

pub struct Agent<'a> {
    site: &'a Site,
    app: App,
    pub tokens: Tokens,
    /// How often ana has had to sign in with her browser.
    pub sign_ins: usize,
}

impl Agent<'_> {
    /// Returns the status of the refresh.
    pub fn refresh(&mut self) -> u16 {
        let reply = self.app.refresh(&self.tokens.refresh);
        if reply.status == 200 {
            self.tokens = Tokens::of(&reply);
        }
        reply.status
    }

    /// After a 401 it refreshes, or else signs in. It does that twice at most, since a call with an
    /// expired token does not get as far as the provider's challenge.
    pub fn call(&mut self, server: &str) -> Reply {
        for _ in 0..2 {
            let reply = call(&self.site.gate, server, &self.tokens.access);
            if reply.status != 401 {
                return reply;
            }
            assert!(
                reply
                    .header("www-authenticate")
                    .unwrap()
                    .contains("resource_metadata")
            );
            match self.refresh() {
                200 => {}
                400 => {
                    self.tokens = self.site.sign_in(&self.app);
                    self.sign_ins += 1;
                }
                _ => return reply,
            }
        }
        call(&self.site.gate, server, &self.tokens.access)
    }

    #[track_caller]
    pub fn assert_reaches(&mut self, server: &str, trial: &str) {
        let reply = self.call(server);
        let text = reply.text();
        assert!(
            text.contains(&format!("{server} has run")),
            "{trial}: {} {text}",
            reply.status
        );
    }
}
