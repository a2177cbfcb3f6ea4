//! A hosted server with its authorization server at one port, which departs from the specifications as real services do.

use crate::{listen, pause};
use Habit::*;
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use daemon_core::auth::oauth::random_text;
use serde_json::{Value, json};
use std::{
    collections::{HashMap, HashSet},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Habit {
    /// A sign-in gets only the scopes that its client was registered for.
    BindsScopes,
    RefusesScopeInRegistration,
    /// It takes secrets only in a header, and wants `client_id` in the form too.
    WantsIdBesideBasic,
    RefusesIdBesideBasic,
    MovesMetadata,
    /// Its metadata redirect to this port.
    MovesMetadataTo(u16),
    HasNoMetadata,
    FailsAtResourceMetadata,
    NamesNoAuthorizationServer,
    /// Its secrets have characters that a client should percent-encode, and it decodes none.
    DecodesNoBasic,
    ListsNoPkce,
    ListsPlainPkce,
    /// It is named as `/organizations/v2.0`, and calls itself `/{tenantid}/v2.0`.
    HasTenants,
    /// It is named as `/named`, and calls itself by its origin.
    HasAlias,
    NeedsAccessType,
    RefusesResource,
    RefusesConsent,
    WantsLocalhost,
    /// It grants `read` alone, and refuses a refresh that does not ask for just that.
    NeedsScopeInRefresh,
    RefusesScopeInRefresh,
}

/// The parameters of a request, with `path`, and the secret of a header as `client_secret`.
pub type Form = HashMap<String, String>;
/// A status, further lines of the head, and a body.
pub type Answer = (u16, String, Value);

#[derive(Default)]
pub struct State {
    pub habits: Vec<Habit>,
    pub origin: String,
    /// Another authorization server than its own.
    pub issuer: Option<String>,
    /// The scopes of each registered client. The client `fixed` is always known.
    pub clients: HashMap<String, String>,
    codes: HashMap<String, Form>,
    pub access: HashSet<String>,
    pub refresh: HashSet<String>,
    /// The answer to every refresh token.
    pub refusal: Option<Answer>,
    /// The token endpoint does its work, and keeps the answer back while this is set.
    pub holds_answers: bool,
    pub requests: Vec<Form>,
}

pub struct Hosted {
    pub origin: String,
    pub port: u16,
    pub state: Arc<Mutex<State>>,
}

impl Hosted {
    pub fn start(habits: &[Habit]) -> Self {
        let state = Arc::new(Mutex::new(State {
            habits: habits.to_vec(),
            ..State::default()
        }));
        let shared = state.clone();
        let port = listen(move |stream| {
            serve(&stream, &shared);
        })
        .port();
        let origin = format!("http://127.0.0.1:{port}");
        state.lock().unwrap().origin.clone_from(&origin);
        Self {
            origin,
            port,
            state,
        }
    }

    pub fn url(&self) -> String {
        format!("{}/mcp", self.origin)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Its entry in a configuration, with further keys in which ORIGIN stands for its origin.
    pub fn entry(&self, mode: &str, keys: &Value) -> Value {
        let mut entry: Value =
            serde_json::from_str(&keys.to_string().replace("ORIGIN", &self.origin)).unwrap();
        entry["url"] = self.url().into();
        entry["oauth"] = mode.into();
        entry
    }

    /// How many requests had this value.
    pub fn count(&self, name: &str, value: &str) -> usize {
        self.state()
            .requests
            .iter()
            .filter(|form| get(form, name) == value)
            .count()
    }

    pub fn renewals(&self) -> usize {
        self.count("grant_type", "refresh_token")
    }

    pub fn expire(&self) {
        self.state().access.clear();
    }
}

fn get<'a>(form: &'a Form, name: &str) -> &'a str {
    form.get(name).map_or("", String::as_str)
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let header = |name: &str| {
        let mut fields = head.iter().filter_map(|line| line.split_once(": "));
        fields
            .find(|(own, _)| own.eq_ignore_ascii_case(name))
            .unwrap_or_default()
            .1
    };
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let target = head.first()?.split(' ').nth(1)?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut form: Form = [query.as_bytes(), &body]
        .into_iter()
        .flat_map(|text| url::form_urlencoded::parse(text).into_owned())
        .collect();
    form.insert("path".into(), path.into());
    match header("authorization").split_once(' ') {
        Some(("Basic", pair)) => {
            let pair = String::from_utf8(STANDARD.decode(pair).ok()?).ok()?;
            let (id, secret) = pair.split_once(':')?;
            form.extend([
                ("basic".into(), id.into()),
                ("client_secret".into(), secret.into()),
            ]);
        }
        Some((_, token)) => drop(form.insert("bearer".into(), token.into())),
        None => {}
    }
    if header("mcp-method") == "subscriptions/listen" {
        return announce_changes(stream);
    }
    let (status, more, body) = state
        .lock()
        .unwrap()
        .answer(&form, &serde_json::from_slice(&body).unwrap_or_default());
    while path == "/token" && state.lock().unwrap().holds_answers {
        pause(Duration::from_millis(10));
    }
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let reply = format!(
        "HTTP/1.1 {status} X\r\n{more}content-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(reply.as_bytes()).ok()
}

/// A stream that stays open whatever becomes of the token that has opened it.
fn announce_changes(mut stream: &TcpStream) -> Option<()> {
    let changed = json!({ "jsonrpc": "2.0", "method": "notifications/tools/list_changed" });
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n"
    )
    .ok()?;
    loop {
        write!(stream, "data: {changed}\n\n").ok()?;
        pause(Duration::from_millis(100));
    }
}

pub fn plain(status: u16, body: Value) -> Answer {
    (status, String::new(), body)
}

pub fn error(status: u16, word: &str) -> Answer {
    plain(status, json!({ "error": word }))
}

fn redirect(status: u16, to: &str) -> Answer {
    (status, format!("location: {to}\r\n"), Value::Null)
}

impl State {
    fn has(&self, habit: Habit) -> bool {
        self.habits.contains(&habit)
    }

    pub fn answer(&mut self, form: &Form, body: &Value) -> Answer {
        self.requests.push(form.clone());
        match get(form, "path") {
            "/mcp" => self.mcp(form, body),
            "/register" if self.has(RefusesScopeInRegistration) && body["scope"].is_string() => {
                error(400, "invalid_client_metadata")
            }
            "/register" => {
                let id = random_text();
                self.clients.insert(
                    id.clone(),
                    body["scope"].as_str().unwrap_or_default().into(),
                );
                plain(
                    201,
                    json!({ "client_id": id, "client_secret": random_text() + "+/=" }),
                )
            }
            "/authorize" => self.authorize(form),
            "/token" => self.token(form),
            "/revoke" => plain(200, self.refresh.remove(get(form, "token")).into()),
            path => self.metadata(path),
        }
    }

    pub fn metadata(&self, path: &str) -> Answer {
        let origin = &self.origin;
        let (named, own) = match () {
            () if self.has(HasTenants) => ("/organizations/v2.0", "/{tenantid}/v2.0"),
            () if self.has(HasAlias) => ("/named", ""),
            () => ("", ""),
        };
        match self.habits[..] {
            [HasNoMetadata] => return plain(404, Value::Null),
            [FailsAtResourceMetadata] if path.contains("protected-resource") => {
                return plain(500, Value::Null);
            }
            [NamesNoAuthorizationServer] if path.contains("protected-resource") => {
                return plain(200, json!({ "resource": format!("{origin}/mcp") }));
            }
            [MovesMetadata] if !path.starts_with("/moved") => {
                return redirect(307, &format!("/moved{path}"));
            }
            _ if path.contains("protected-resource") => {
                let issuer = self.issuer.clone().unwrap_or(format!("{origin}{named}"));
                return plain(
                    200,
                    json!({ "resource": format!("{origin}/mcp"), "authorization_servers": [issuer], "scopes_supported": ["notes"] }),
                );
            }
            [MovesMetadataTo(port)] => {
                return redirect(307, &format!("http://127.0.0.1:{port}{path}"));
            }
            _ => {}
        }
        let takes_basic = self.has(DecodesNoBasic)
            || self.has(WantsIdBesideBasic)
            || self.has(RefusesIdBesideBasic);
        let pkce = if self.has(ListsPlainPkce) {
            "plain"
        } else {
            "S256"
        };
        plain(
            200,
            json!({
                "issuer": format!("{origin}{own}"),
                "authorization_endpoint": format!("{origin}/authorize"),
                "token_endpoint": format!("{origin}/token"),
                "registration_endpoint": format!("{origin}/register"),
                "revocation_endpoint": format!("{origin}/revoke"),
                "token_endpoint_auth_methods_supported": [if takes_basic { "client_secret_basic" } else { "none" }],
                "scopes_supported": self.has(RefusesConsent).then_some(["offline_access"]),
                "code_challenge_methods_supported": (!self.has(ListsNoPkce)).then_some([pkce]),
            }),
        )
    }

    fn knows(&self, client: &str) -> bool {
        client == "fixed" || self.clients.contains_key(client)
    }

    fn authorize(&mut self, form: &Form) -> Answer {
        let [client, back] = ["client_id", "redirect_uri"].map(|name| get(form, name));
        if !self.knows(client) || self.has(WantsLocalhost) && !back.contains("//localhost:") {
            return error(400, "unknown client or redirect URI");
        }
        let code = random_text();
        self.codes.insert(code.clone(), form.clone());
        let outcome = match () {
            () if self.has(BindsScopes) && self.clients[client] != get(form, "scope") => {
                "error=invalid_scope".into()
            }
            () if self.has(RefusesResource) && form.contains_key("resource") => {
                "error=invalid_target".into()
            }
            () if self.has(RefusesConsent) && get(form, "prompt") == "consent" => {
                "error=consent_required".into()
            }
            () if self.has(HasTenants) => format!("code={code}&iss={}/1234/v2.0", self.origin),
            () => format!("code={code}&iss={}", self.origin),
        };
        redirect(
            302,
            &format!("{back}?{outcome}&state={}", get(form, "state")),
        )
    }

    pub fn token(&mut self, form: &Form) -> Answer {
        let has_id = form.contains_key("client_id");
        if self.has(WantsIdBesideBasic) && !has_id {
            return plain(
                401,
                json!({ "error": "unauthorized_client", "error_description": "Missing client_id" }),
            );
        }
        if self.has(RefusesIdBesideBasic) && has_id
            || self.has(RefusesResource) && form.contains_key("resource")
        {
            return error(400, "invalid_request");
        }
        if !self.knows(get(form, if has_id { "client_id" } else { "basic" }))
            || get(form, "client_secret") == "mistyped"
            || self.has(DecodesNoBasic) && get(form, "client_secret").contains('%')
        {
            return error(401, "unauthorized_client");
        }
        if get(form, "grant_type") == "refresh_token"
            && (self.has(NeedsScopeInRefresh) && get(form, "scope") != "read"
                || self.has(RefusesScopeInRefresh) && form.contains_key("scope"))
        {
            return error(400, "invalid_request");
        }
        let challenge = URL_SAFE_NO_PAD.encode(daemon_base::hash::sha256(
            get(form, "code_verifier").as_bytes(),
        ));
        let is_offline = match (
            get(form, "grant_type"),
            self.codes.remove(get(form, "code")),
            &self.refusal,
        ) {
            ("authorization_code", Some(asked), _)
                if get(&asked, "code_challenge") == challenge =>
            {
                !self.has(NeedsAccessType) || get(&asked, "access_type") == "offline"
            }
            ("refresh_token", _, Some(refusal)) => return refusal.clone(),
            ("refresh_token", ..) if self.refresh.remove(get(form, "refresh_token")) => true,
            ("client_credentials", ..) => false,
            _ => return error(400, "invalid_grant"),
        };
        let access = random_text();
        let refresh = is_offline.then(random_text);
        self.access.insert(access.clone());
        self.refresh.extend(refresh.clone());
        let scope =
            (self.has(NeedsScopeInRefresh) || self.has(RefusesScopeInRefresh)).then_some("read");
        plain(
            200,
            json!({ "access_token": access, "refresh_token": refresh, "token_type": "Bearer", "expires_in": 3_600, "scope": scope }),
        )
    }

    fn mcp(&self, form: &Form, message: &Value) -> Answer {
        if !self.access.contains(get(form, "bearer")) {
            return (401, "www-authenticate: Bearer\r\n".into(), Value::Null);
        }
        let result = match message["method"].as_str() {
            Some("server/discover") => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
            }
            Some("tools/list") => {
                json!({ "tools": [{ "name": "read_note", "inputSchema": { "type": "object" } }] })
            }
            Some("tools/call") => json!({ "content": [{ "type": "text", "text": "a note" }] }),
            _ => return plain(405, Value::Null),
        };
        plain(
            200,
            json!({ "jsonrpc": "2.0", "id": message["id"], "result": result }),
        )
    }
}
