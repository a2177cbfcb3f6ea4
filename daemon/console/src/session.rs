//! Who is signed in. A session is a sealed cookie, so every node of a cluster can open it.

use super::ui::Tone;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_api::{
    Api,
    account::{Account, RenewedAccount},
    browser::Browser,
    caller::Caller,
};
use daemon_base::{
    clock,
    hash::{hash_token, sha256},
    lock,
    seal::Sealer,
    view::DASHBOARD_SESSION_S as LIFE_S,
};
use http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use std::{collections::VecDeque, sync::Mutex};

/// Sessions whose end or whose notice is remembered; beyond it the oldest is forgotten.
const REMEMBERED_MAX: usize = 4_096;
/// Longest token that fits into a cookie.
const TOKEN_BYTES: usize = 200;
/// Characters of [`secret`].
pub(super) const SECRET_CHARS: usize = 22;

/// 128 random bits that can stand in a URL.
pub(super) fn secret() -> String {
    URL_SAFE_NO_PAD.encode(clock::random::<16>())
}

/// Compares hashes, which takes the same time wherever the texts differ.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    sha256(one.as_bytes()) == sha256(other.as_bytes())
}

/// What somebody has signed in with. It is looked up again for each request.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Credential {
    /// The name of whoever asked for a link.
    Name(String),
    /// The token and not its holder's name, so that a session ends when the token is replaced. Empty beside a certificate.
    Token(String),
    Account(Account),
}

impl Credential {
    pub fn caller(&self, api: &Api, browser: Option<&Browser>) -> Option<Caller> {
        match self {
            Self::Name(name) => Caller::local_named(name),
            Self::Account(account) => api.gateway()?.caller_of(account),
            Self::Token(token) if token.len() > TOKEN_BYTES => None,
            Self::Token(token) => api.gateway()?.caller_at(browser?, token),
        }
    }
}

/// The names are short because every request carries the cookie.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Session {
    /// Without TLS also the first part of every path: cookies ignore ports, and other programs listen on loopback too.
    #[serde(rename = "i")]
    pub id: String,
    #[serde(rename = "f")]
    pub form_token: String,
    #[serde(rename = "u")]
    pub until_ms: u64,
    #[serde(rename = "c")]
    pub credential: Credential,
    /// Who has signed in. The same proofs may mean somebody else later, and the session ends then.
    #[serde(rename = "n")]
    name: String,
}

/// What a session carries through the provider when it gets its claims anew. It keeps its paths and
/// its form token, so a form that is open in another tab can still be sent.
#[derive(Serialize, Deserialize)]
pub(super) struct Renewal {
    pub id: String,
    pub form_token: String,
    pub until_ms: u64,
    pub account: RenewedAccount,
    /// The page that was asked for.
    pub next: String,
}

impl Session {
    /// `Some`: the claims of its account are too old for any request.
    pub fn renewal(&self, next: &str) -> Option<Renewal> {
        let Credential::Account(account) = &self.credential else {
            return None;
        };
        Some(Renewal {
            account: account.renewal()?,
            id: self.id.clone(),
            form_token: self.form_token.clone(),
            until_ms: self.until_ms,
            next: next.to_owned(),
        })
    }

    pub fn new(credential: Credential, caller: &Caller) -> Self {
        Self {
            id: secret(),
            form_token: secret(),
            until_ms: clock::now().unix_ms + LIFE_S * 1_000,
            credential,
            name: caller.name.to_string(),
        }
    }

    /// Whoever has signed in, with the role of this moment.
    pub fn caller(&self, api: &Api, browser: Option<&Browser>) -> Option<Caller> {
        self.credential
            .caller(api, browser)
            .filter(|caller| *caller.name == self.name && !self.was_withdrawn(api, caller))
    }

    /// A session stays ended when what it rested on is put back: its cookie may be the reason for the withdrawal.
    fn was_withdrawn(&self, api: &Api, caller: &Caller) -> bool {
        let began_ms = self.until_ms.saturating_sub(LIFE_S * 1_000);
        if api.was_revoked(caller, began_ms) {
            return true;
        }
        let was_withdrawn = |proof: &str| api.was_withdrawn(proof, began_ms);
        match &self.credential {
            Credential::Name(_) => false,
            Credential::Token(token) => {
                let hash = hash_token(token.as_bytes()).to_string();
                was_withdrawn(&hash) || was_withdrawn(&format!("{hash} {}", self.name))
            }
            Credential::Account(account) => {
                let [entry, _] = account.proofs();
                was_withdrawn(entry)
            }
        }
    }

    /// What the paths of its pages begin with, up to a slash.
    pub fn base(&self, is_tls: bool) -> String {
        match is_tls {
            true => "/".to_owned(),
            false => format!("/{}/", self.id),
        }
    }

    /// The value of `Set-Cookie`. An empty `sealed` removes the cookie.
    pub fn cookie(&self, sealed: &str, is_tls: bool) -> String {
        let life_s = if sealed.is_empty() { 0 } else { LIFE_S };
        let secure = if is_tls { "; Secure" } else { "" };
        let (name, path) = (cookie_name(is_tls), self.base(is_tls));
        format!("{name}={sealed}; Path={path}; Max-Age={life_s}; HttpOnly; SameSite=Strict{secure}")
    }
}

fn cookie_name(is_tls: bool) -> &'static str {
    if is_tls {
        "__Host-tollgate"
    } else {
        "tollgate"
    }
}

pub(super) struct Sessions {
    sealer: Sealer,
    /// The ids that this node knows to be signed out, also while its cluster does not answer.
    ended: Mutex<VecDeque<String>>,
    /// What the next page of a session says about the last form.
    notices: Mutex<VecDeque<(String, Tone, String)>>,
}

impl Sessions {
    pub fn new(sealer: Sealer) -> Self {
        Self {
            sealer,
            ended: Mutex::default(),
            notices: Mutex::default(),
        }
    }

    /// It opens only on the listener of this name.
    pub fn seal(&self, session: &Session, listener: &str) -> String {
        let plain = serde_json::to_vec(session).unwrap_or_default();
        let context = [b"dashboard", listener.as_bytes()];
        self.sealer.seal(&plain, &context, clock::now().unix_ms)
    }

    /// The sessions in a request's cookies. Another program on this host can add cookies of the same name.
    pub fn open(&self, headers: &HeaderMap, listener: &str, is_tls: bool) -> Vec<Session> {
        let now_ms = clock::now().unix_ms;
        let context = [b"dashboard", listener.as_bytes()];
        let lines = headers.get_all(header::COOKIE).iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let name = cookie_name(is_tls).as_bytes();
        cookies
            .filter_map(|cookie| cookie.trim_ascii().strip_prefix(name)?.strip_prefix(b"="))
            .filter_map(|sealed| self.sealer.open_any_length(sealed, &context, now_ms))
            .filter_map(|plain| serde_json::from_slice::<Session>(&plain).ok())
            .filter(|session| now_ms < session.until_ms && !lock(&self.ended).contains(&session.id))
            .collect()
    }

    pub fn end(&self, session: &Session) {
        remember(&self.ended, session.id.clone());
    }

    pub fn leave_notice(&self, session: &Session, tone: Tone, text: String) {
        self.take_notice(session);
        remember(&self.notices, (session.id.clone(), tone, text));
    }

    pub fn take_notice(&self, session: &Session) -> Option<(Tone, String)> {
        let mut notices = lock(&self.notices);
        let at = notices.iter().position(|(id, ..)| *id == session.id)?;
        notices.remove(at).map(|(_, tone, text)| (tone, text))
    }
}

fn remember<T>(queue: &Mutex<VecDeque<T>>, item: T) {
    let mut queue = lock(queue);
    if queue.len() >= REMEMBERED_MAX {
        queue.pop_front();
    }
    queue.push_back(item);
}
