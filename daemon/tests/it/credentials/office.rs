//! A gateway before hosted servers, with a person who signs in at a scripted identity provider.

use daemon_tests_support::{
    Client, Gate, Reply, eventually,
    issuer::Issuer,
    setups::{
        credentials::{Browser, VAULT_KEY, client_with, csrf, link_in, operate, text},
        sign_in::field,
    },
};
use serde_json::{Value, json};

pub struct Office {
    pub gate: Gate,
    issuer: Issuer,
}

fn config(issuer: &Issuer, servers: &Value, vault_keys: &[&str]) -> String {
    let auth = json!({ "issuer": issuer.url, "audience": "gate", "client_id": "gate", "vault_key": vault_keys });
    let covered: Value = servers
        .as_object()
        .unwrap()
        .keys()
        .map(|name| (name, "all"))
        .collect();
    let policies = json!({ "all": { "inline": { "version": "1", "default": "allow" } } });
    format!(
        "auth: {auth}\nservers: {servers}\npolicies: {policies}\ngrants: [{{ id: staff, who: everyone, servers: {covered} }}]\n"
    )
}

impl Office {
    pub fn start(servers: &Value) -> Self {
        let issuer = Issuer::start();
        let gate = Gate::start(&config(&issuer, servers, &[VAULT_KEY]));
        eventually("it has keys", || {
            gate.log().contains("keys were fetched") && gate.path("admin/admin.sock").exists()
        });
        Self { gate, issuer }
    }

    pub fn change(&self, servers: &Value, vault_keys: &[&str]) {
        self.gate
            .rewrite(&config(&self.issuer, servers, vault_keys));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let socket = self.gate.path("admin/admin.sock");
        runtime
            .block_on(daemon_api::client::call(&socket, &proto::admin::Reload {}))
            .unwrap();
    }

    pub fn run(&self, line: &str) -> Result<String, String> {
        operate(&self.gate, line, "")
    }

    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).unwrap()).unwrap()
    }

    /// The first row of `server connections`.
    pub fn connection(&self, server: &str) -> Value {
        self.json(&format!("server connections {server}"))["connections"][0].take()
    }

    pub fn client(&self, server: &str) -> Client {
        client_with(
            &self.gate,
            &format!("/mcp/{server}"),
            &self
                .issuer
                .token(json!({ "roles": Vec::from_iter((0..200).map(|n| format!("role{n}"))) })),
        )
    }

    pub fn call(&self, server: &str) -> Reply {
        self.client(server).call("read_note", json!({}))
    }

    #[track_caller]
    pub fn assert_works(&self, server: &str) {
        let reply = self.call(server).message();
        assert_eq!(text(&reply), "a note", "{server}: {reply}");
    }

    pub fn link(&self, server: &str) -> String {
        self.run(&format!("server connect {server}")).unwrap()
    }

    #[track_caller]
    pub fn connect_shared(&self, server: &str) {
        Browser::of("").connect(&self.link(server));
    }

    /// Opens the link that the person's agent gets, signs in and presses the button. Returns where that leads, or the page that
    /// has refused. The person knows the gateway as `localhost`.
    pub(super) fn persons_link(
        &self,
        browser: &mut Browser,
        server: &str,
    ) -> Result<String, String> {
        let link = link_in(text(&self.call(server).message())).replace("127.0.0.1", "localhost");
        let (asked, _) = browser.go_until(&link, "/authorize");
        let [nonce, state, back] =
            ["nonce", "state", "redirect_uri"].map(|name| field(&asked, name).unwrap());
        let token = self
            .issuer
            .token(json!({ "nonce": nonce, "email": "alice@example.com", "groups": ["sales"], "teams": ["t".repeat(800)] }));
        self.issuer
            .change(|state| state.answer = json!({ "id_token": token }));
        let mut page = browser.go(&format!("{back}?code=c&state={state}"));
        if page.status == 200 {
            page = browser.request(&link, Some(&format!("csrf={}", csrf(&page))), "");
        }
        page.header("location")
            .map(str::to_owned)
            .ok_or_else(|| page.text())
    }

    #[track_caller]
    pub fn connect_person(&self, server: &str) {
        let mut browser = Browser::of("");
        let link = self.persons_link(&mut browser, server).unwrap();
        browser.connect(&link);
    }
}
