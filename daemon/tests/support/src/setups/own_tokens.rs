//! A gateway that issues its own tokens, a client that signs in there, and its person's browser.

use super::sign_in::{field, json_of};
use crate::{
    Reply,
    dashboard::{between, encoded, request},
    issuer::{self, Issuer, changed},
};
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::{Value, json};
use std::{collections::BTreeMap, net::SocketAddr, path::Path};

/// The gateway's public URL. Requests for it go to one of its nodes.
pub const URL: &str = "https://gate.example.com";
pub const REDIRECT: &str = "http://127.0.0.1:4711/callback";
pub const VERIFIER: &str = "a-verifier-of-forty-three-characters-or-more";

/// The section `auth`, whose new vault key is written to `dir`.
pub fn auth(issuer: &Issuer, dir: &Path) -> Value {
    let key = dir.join("vault.key");
    std::fs::write(&key, issuer::encoded(daemon_base::clock::random::<32>())).unwrap();
    json!({
        "issuer": issuer.url, "url": URL, "client_id": "gate", "own_tokens": true,
        "vault_key": { "file": key },
    })
}

/// Has the provider answer with an ID token that has these claims, and with a refresh token.
pub fn vouch(issuer: &Issuer, claims: &Value) {
    let token = issuer.token(claims.clone());
    let answer = json!({
        "id_token": token, "access_token": "for-userinfo", "refresh_token": "of-provider", "expires_in": 300,
    });
    issuer.change(|state| state.answer = answer);
}

pub fn register(node: SocketAddr, metadata: &Value) -> Reply {
    request(node, "POST /register", &[], &metadata.to_string())
}

/// Encodes the members of a JSON object as a form.
pub fn form(fields: &Value) -> String {
    let pairs = fields.as_object().unwrap().iter();
    let pairs = pairs.map(|(name, value)| (name.as_str(), value.as_str().unwrap()));
    encoded(&pairs.collect::<Vec<_>>())
}

pub struct Browser {
    pub node: SocketAddr,
    pub cookies: BTreeMap<String, String>,
}

impl Browser {
    pub fn at(node: SocketAddr) -> Self {
        let cookies = BTreeMap::new();
        Self { node, cookies }
    }

    pub fn send(&mut self, line: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        let cookies = self
            .cookies
            .iter()
            .map(|(name, own)| format!("{name}={own}"));
        let cookies = cookies.collect::<Vec<_>>().join("; ");
        let headers = [&[("Cookie", cookies.as_str())], headers].concat();
        let reply = request(
            self.node,
            &line.replace(&format!(" {URL}"), " "),
            &headers,
            body,
        );
        for (_, value) in reply
            .headers
            .iter()
            .filter(|(name, _)| name == "set-cookie")
        {
            let (name, value) = value.split(';').next().unwrap().split_once('=').unwrap();
            self.cookies.insert(name.into(), value.into());
        }
        reply
    }

    pub fn get(&mut self, url: &str) -> Reply {
        self.send(&format!("GET {url}"), &[], "")
    }

    /// Opens the page that asks for consent, and presses one of its buttons.
    pub fn answer(&mut self, query: &str, answer: &str) -> Reply {
        let page = self.get(&format!("/authorize?{query}")).text();
        let csrf = between(&page, r#"name="csrf" value=""#, "\"");
        let fields = [("request", query), ("csrf", csrf), ("answer", answer)];
        self.send("POST /oauth/consent", &[], &encoded(&fields))
    }

    /// Follows a redirect to the provider, and comes back as the person with these claims.
    pub fn visit_provider(&mut self, departure: &Reply, issuer: &Issuer, claims: &Value) -> Reply {
        let location = location(departure);
        assert!(location.starts_with(&issuer.url), "{location}");
        let nonce = json!({ "nonce": field(location, "nonce") });
        vouch(issuer, &changed(nonce, claims));
        let state = field(location, "state").unwrap();
        let back = self.get(&format!("/oauth/sign-in?code=c&state={state}"));
        vouch(issuer, claims);
        back
    }
}

#[track_caller]
pub fn location(reply: &Reply) -> &str {
    let location = reply.header("location");
    location.unwrap_or_else(|| panic!("{}: {}", reply.status, reply.text()))
}

/// An MCP client that has registered.
#[derive(Clone)]
pub struct App {
    pub node: SocketAddr,
    pub id: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Tokens {
    pub access: String,
    pub refresh: String,
}

impl Tokens {
    #[track_caller]
    pub fn of(reply: &Reply) -> Self {
        assert_eq!(reply.status, 200, "{}", reply.text());
        let body = json_of(reply);
        let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
        Self {
            access: text("access_token"),
            refresh: text("refresh_token"),
        }
    }
}

impl App {
    pub fn new(node: SocketAddr) -> Self {
        let registered = register(node, &json!({ "redirect_uris": [REDIRECT] }));
        let id = json_of(&registered)["client_id"]
            .as_str()
            .unwrap()
            .to_owned();
        Self { node, id }
    }

    pub fn at(&self, node: SocketAddr) -> Self {
        let id = self.id.clone();
        Self { node, id }
    }

    /// The query of a request for a code, with these changes.
    pub fn query(&self, changes: &Value) -> String {
        let usual = json!({
            "client_id": self.id, "redirect_uri": REDIRECT, "response_type": "code", "state": "mine",
            "code_challenge": issuer::encoded(digest(&SHA256, VERIFIER.as_bytes())),
            "code_challenge_method": "S256", "resource": format!("{URL}/mcp/s"),
        });
        form(&changed(usual, changes))
    }

    /// What the gateway answers a person who has consented and is back from the provider.
    pub fn arrive(&self, issuer: &Issuer, claims: &Value) -> Reply {
        let mut browser = Browser::at(self.node);
        let departure = browser.answer(&self.query(&json!({})), "allow");
        browser.visit_provider(&departure, issuer, claims)
    }

    pub fn code(&self, issuer: &Issuer, claims: &Value) -> String {
        field(location(&self.arrive(issuer, claims)), "code").unwrap()
    }

    pub fn redeem(&self, code: &str, changes: &Value) -> Reply {
        let usual = json!({
            "grant_type": "authorization_code", "client_id": self.id, "code": code,
            "code_verifier": VERIFIER, "redirect_uri": REDIRECT,
        });
        request(
            self.node,
            "POST /token",
            &[],
            &form(&changed(usual, changes)),
        )
    }

    pub fn sign_in(&self, issuer: &Issuer, claims: &Value) -> Tokens {
        Tokens::of(&self.redeem(&self.code(issuer, claims), &json!({})))
    }

    pub fn refresh(&self, token: &str) -> Reply {
        let fields =
            json!({ "grant_type": "refresh_token", "client_id": self.id, "refresh_token": token });
        request(self.node, "POST /token", &[], &form(&fields))
    }
}

/// The `error` of an answer of the token endpoint.
#[track_caller]
pub fn error(reply: &Reply) -> String {
    json_of(reply)["error"]
        .as_str()
        .unwrap_or("none")
        .to_owned()
}
