//! A company whose people reach `s` by token exchange and `t` by ID-JAG, and a client that comes
//! with an assertion.

use super::{
    company::Company,
    own_tokens::{App, Browser, Tokens, URL, form, location},
    sign_in::{client, field},
};
use crate::{
    Gate, Reply,
    dashboard::request,
    issuer::{Issuer, Key, changed, now_s},
    upstream,
};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::net::SocketAddr;

pub const EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
pub const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
pub const ID_JAG: &str = "urn:ietf:params:oauth:token-type:id-jag";
pub const CLAUDE: &str = "https://claude.ai/oauth/mcp-oauth-client-metadata";

pub struct Federation {
    pub company: Company,
    /// The server `t`, and its authorization server, whose tokens last a minute.
    pub vendor: Running,
    pub vendors_issuer: Issuer,
    pub servers: Value,
}

/// The provider rotates its tokens at each refresh, and takes only the latest of each kind.
fn provider() -> impl FnMut(&Value, &Value) -> Value {
    let key = Key::new("ES256", "of-assertions");
    let mut generation = 0;
    move |form, usual| {
        let is_latest = |token: &Value, kind: &str| *token == format!("{kind}-{generation}");
        let subject = form.get("subject_token").unwrap_or(&form["assertion"]);
        match form["grant_type"].as_str().unwrap() {
            EXCHANGE if form["requested_token_type"] == ID_JAG => {
                let claims =
                    json!({ "aud": form["audience"], "exp": now_s() + 300, "jti": now_s() });
                json!({ "access_token": key.sign(&json!({ "typ": "oauth-id-jag+jwt" }), &claims) })
            }
            EXCHANGE | JWT_BEARER if is_latest(subject, "access") => {
                json!({ "access_token": "meant-for-s", "expires_in": 60 })
            }
            grant
                if grant == "authorization_code"
                    || is_latest(&form["refresh_token"], "refresh") =>
            {
                generation += 1;
                let [access, refresh] =
                    ["access", "refresh"].map(|kind| format!("{kind}-{generation}"));
                changed(
                    usual.clone(),
                    &json!({ "access_token": access, "refresh_token": refresh }),
                )
            }
            _ => json!({ "error": "invalid_grant" }),
        }
    }
}

impl Default for Federation {
    fn default() -> Self {
        let mut company = Company::default();
        company.grants[0]["servers"]["t"] = "open".into();
        company
            .issuer
            .change(|state| state.grants = Some(Box::new(provider())));
        let vendor = upstream();
        let vendors_issuer = Issuer::start();
        let answer = json!({ "access_token": "meant-for-t", "expires_in": 60 });
        vendors_issuer.change(|state| state.answer = answer);
        let servers = json!({
            "s": { "url": company.server.url(), "oauth": "exchange" },
            "t": {
                "url": vendor.url(), "oauth": "id_jag", "issuer": vendors_issuer.url, "scopes": "read",
                "client_id": "at-vendor", "client_secret": "known to the vendor",
            },
        });
        Self {
            company,
            vendor,
            vendors_issuer,
            servers,
        }
    }
}

impl Federation {
    pub fn config(&self) -> String {
        let usual = self.company.config();
        let (_, after_servers) = usual.split_once('\n').unwrap();
        format!("servers: {}\n{after_servers}", self.servers)
    }

    /// Signs in for the whole gateway.
    pub fn sign_in(&self, app: &App, person: &Value) -> Tokens {
        let id_token = self.company.is_at_provider(person);
        let mut browser = Browser::at(app.node);
        let departure = browser.answer(&app.query(&json!({ "resource": URL })), "allow");
        let arrived = browser.visit_provider(&departure, &self.company.issuer, &id_token);
        Tokens::of(&app.redeem(&field(location(&arrived), "code").unwrap(), &json!({})))
    }
}

pub fn call(gate: &Gate, server: &str, token: &str) -> Reply {
    client(gate, &format!("/mcp/{server}"), token).call("echo", json!({}))
}

/// An assertion that lets Claude act for ana, with these changes.
pub fn assertion(issuer: &Issuer, changes: &Value) -> String {
    let usual = issuer.claims(&json!({ "sub": "ana", "aud": URL, "client_id": CLAUDE }));
    let header = json!({ "typ": "oauth-id-jag+jwt" });
    issuer.key.sign(&header, &changed(usual, changes))
}

/// Presents an assertion as Claude, with these changes of the form.
pub fn present(node: SocketAddr, assertion: &str, changes: &Value) -> Reply {
    let usual = json!({ "grant_type": JWT_BEARER, "assertion": assertion, "client_id": CLAUDE });
    request(node, "POST /token", &[], &form(&changed(usual, changes)))
}
