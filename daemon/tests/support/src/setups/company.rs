//! A company whose provider names people and their groups only in its userinfo, and the ways in
//! which they sign in.

use super::{
    own_tokens::{App, Browser, Tokens, auth, location, vouch},
    sign_in::{config, field},
};
use crate::{
    Reply,
    dashboard::{Tab, between},
    free_port,
    issuer::{Issuer, changed},
    upstream,
};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{net::SocketAddr, path::Path};
use tempfile::TempDir;

pub struct Company {
    pub issuer: Issuer,
    pub server: Running,
    pub auth: Value,
    pub grants: Value,
    _keys: TempDir,
}

/// The claims of the person with this subject.
pub fn person(subject: &str, groups: &[&str]) -> Value {
    json!({ "sub": subject, "name": subject.to_uppercase(), "email": format!("{subject}@example.com"), "groups": groups })
}

/// The section `admin` of a node with this socket, and the address of its dashboard. The group
/// `admins` may sign in there.
pub fn admin_section(socket: &Path) -> (String, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let admin = json!({
        "socket": socket, "tcp": { "address": address },
        "people": [{ "name": "admins", "role": "admin", "who": { "groups": "admins" } }],
    });
    (format!("admin: {admin}\n"), address)
}

impl Default for Company {
    /// Everybody has `s`, contractors cannot call `echo` there, and the group `gone` is revoked.
    fn default() -> Self {
        let issuer = Issuer::start();
        let keys = TempDir::new().unwrap();
        let metadata = json!({
            "userinfo_endpoint": format!("{}/userinfo", issuer.url),
            "revocation_endpoint": format!("{}/revoke", issuer.url),
        });
        issuer.change(|state| {
            state.metadata = metadata;
            state.replies.insert("/revoke", ("200 OK", String::new()));
        });
        Self {
            auth: auth(&issuer, keys.path()),
            grants: json!([
                { "id": "staff", "who": "everyone", "servers": { "s": "open" } },
                { "id": "contractors", "who": { "groups": "contractors" }, "restricts": true, "servers": { "s": "quiet" } },
                { "id": "gone", "who": { "groups": "gone" }, "revoked": true },
            ]),
            server: upstream(),
            issuer,
            _keys: keys,
        }
    }
}

impl Company {
    pub fn config(&self) -> String {
        config(&self.server, &self.auth, &self.grants)
    }

    pub fn reply_at(&self, path: &'static str, status: &'static str, body: impl ToString) {
        self.issuer
            .change(|state| drop(state.replies.insert(path, (status, body.to_string()))));
    }

    /// Has the provider vouch for this person from now on. Returns the claims of their ID tokens.
    pub fn is_at_provider(&self, person: &Value) -> Value {
        let bare = json!({ "sub": person["sub"] });
        self.issuer
            .change(|state| drop(state.replies.remove("/token")));
        self.reply_at("/userinfo", "200 OK", person);
        vouch(&self.issuer, &bare);
        bare
    }

    pub fn sign_in(&self, app: &App, person: &Value) -> Tokens {
        app.sign_in(&self.issuer, &self.is_at_provider(person))
    }

    /// The last reply on the way to `/connect`, which is that page if the sign-in works.
    pub fn open_connect(&self, browser: &mut Browser, id_token: &Value) -> Reply {
        let departure = browser.get("/connect");
        let arrived = browser.visit_provider(&departure, &self.issuer, id_token);
        if arrived.status == 303 {
            browser.get("/connect")
        } else {
            arrived
        }
    }

    /// Signs in to a dashboard. An error is the reply that refuses.
    pub fn open_dashboard(&self, address: SocketAddr, id_token: &Value) -> Result<Tab, Reply> {
        let mut browser = Browser::at(address);
        let departure = browser.get("/sign-in/account");
        self.return_to_dashboard(&mut browser, location(&departure), id_token)
    }

    /// Comes back from the provider's page at `url`.
    pub fn return_to_dashboard(
        &self,
        browser: &mut Browser,
        url: &str,
        id_token: &Value,
    ) -> Result<Tab, Reply> {
        vouch(
            &self.issuer,
            &changed(json!({ "nonce": field(url, "nonce") }), id_token),
        );
        let arrived = browser.get(&format!(
            "/sign-in/callback?code=c&state={}",
            field(url, "state").unwrap()
        ));
        let Some(next) = arrived.header("refresh") else {
            return Err(arrived);
        };
        let mut tab = Tab {
            address: browser.node,
            base: format!("/{}/", between(next, "url=/", "/")),
            cookie: format!("tollgate={}", browser.cookies["tollgate"]),
            form_token: String::new(),
        };
        tab.form_token =
            between(&tab.page("grants"), r#"name="form_token" value=""#, "\"").to_owned();
        Ok(tab)
    }
}
