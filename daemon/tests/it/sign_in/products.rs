//! A mock identity provider with the habits of real products, and the servers that take its tokens.
//!
//! Unlike [`Issuer`], which answers what a test tells it to, this mock keeps the books of a
//! provider: its codes work once, its tokens expire, and its refresh tokens rotate.

use daemon_tests_support::{
    issuer::{Issuer, Key, changed, encoded, now_s},
    scripted::{Scripted, reply},
    setups::{
        own_tokens::URL,
        single_sign_on::{EXCHANGE, ID_JAG, JWT_BEARER},
    },
};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
};
use url::Url;

/// How long the tokens of a sign-in last, and those for servers. A node uses the latter for five
/// minutes before it asks for the next.
pub const SIGN_IN_TOKEN_S: u64 = 120;
pub const SERVER_TOKEN_S: u64 = 420;
const ASSERTION_S: u64 = 60;
/// What Entra returns in `claims` while a sign-in does not meet a policy of Conditional Access.
pub const CHALLENGE: &str = r#"{"access_token":{"polids":{"essential":true,"values":["9ab0"]}}}"#;
pub const SERVERS: [&str; 2] = ["tickets", "wiki"];
const OPENID_SCOPES: [&str; 4] = ["openid", "profile", "email", "offline_access"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Product {
    /// It follows the specifications.
    Standard,
    /// It refuses a refresh without `scope` if an application has asked for its own API as
    /// `api://` (Softeria/ms-365-mcp-server#502). Its answers name only the scopes of that API, and
    /// it issues the other tokens only for their scopes (`v2-oauth2-auth-code-flow.md`).
    Entra,
    /// It ignores `resource`, and without `audience` it leaves all audiences in an exchanged token
    /// (`docs/guides/securing-apps/token-exchange.adoc`).
    Keycloak,
    /// It shows an error page for `offline_access`, as Google and GitLab do
    /// (akuity/kargo#3005, lukaszraczylo/traefikoidc#61).
    FailsAtOffline,
    /// It sends the browser back with the error for `offline_access` in the description, as
    /// Cognito does (manfredsteyer/angular-oauth2-oidc#1253).
    RefusesOffline,
    /// It does not list `offline_access`, and looks at the account only in the refreshes of a
    /// sign-in that has asked for that scope, as LemonLDAP::NG does.
    HidesOffline,
    /// It refuses a refresh with `scope`, as Salesforce does (danny-avila/LibreChat#13412).
    RefusesScopeInRefresh,
}

/// What a person has agreed to in their browser.
#[derive(Clone)]
struct Authorization {
    client: String,
    scope: String,
    nonce: Option<String>,
    has_met_challenge: bool,
}

struct Issued {
    audiences: Value,
    expires_s: u64,
    authorization: Authorization,
}

pub struct Books {
    product: Product,
    url: String,
    key: Key,
    /// The codes and refresh tokens that have not been used.
    unspent: HashMap<String, Authorization>,
    issued: HashMap<String, Issued>,
    /// Exchanges need a sign-in that has carried [`CHALLENGE`].
    pub demands_challenge: bool,
    /// Ana has no second factor, so her browser comes back from a challenge with an error.
    pub fails_challenge: bool,
    pub is_person_disabled: bool,
    /// The audiences that Keycloak leaves in a token.
    pub clients_with_roles: Value,
    /// The answers for servers' tokens have no `expires_in`.
    pub omits_life: bool,
}

/// The provider of ana, who is in `support`.
pub struct Provider {
    pub issuer: Issuer,
    books: Arc<Mutex<Books>>,
}

fn refusal(error: &str, description: &str) -> Value {
    json!({ "error": error, "error_description": description })
}

fn has_word(text: &str, word: &str) -> bool {
    text.split(' ').any(|part| part == word)
}

impl Books {
    fn sign(&mut self, kind: &str, life_s: u64, claims: Value, by: &Authorization) -> String {
        let expires_s = now_s() + life_s;
        let usual = json!({
            "iss": self.url, "sub": "ana", "oid": "ana", "uid": "ana", "iat": now_s(), "exp": expires_s,
            "jti": encoded(daemon_base::clock::random::<8>()), "groups": ["support"], "roles": ["Support"],
        });
        let issued = Issued {
            audiences: claims["aud"].clone(),
            expires_s,
            authorization: by.clone(),
        };
        let token = self
            .key
            .sign(&json!({ "typ": kind }), &changed(usual, &claims));
        self.issued.insert(token.clone(), issued);
        token
    }

    fn keep(&mut self, authorization: Authorization) -> String {
        let secret = encoded(daemon_base::clock::random::<12>());
        self.unspent.insert(secret.clone(), authorization);
        secret
    }

    fn valid(&self, token: &Value) -> Option<&Issued> {
        let issued = self.issued.get(token.as_str()?)?;
        (now_s() < issued.expires_s).then_some(issued)
    }

    /// Voids the access tokens and ID tokens of all sign-ins, as a withdrawn key does.
    pub fn withdraw_tokens(&mut self) {
        self.issued
            .retain(|_, issued| issued.audiences != issued.authorization.client);
    }

    pub fn expire_tokens_for(&mut self, audience: &str) {
        self.issued.retain(|_, issued| issued.audiences != audience);
    }

    /// A token for the gateway that a client has got from the provider itself. It lasts an hour.
    pub fn lasting_token(&mut self) -> String {
        let authorization = Authorization {
            client: "editor".into(),
            scope: String::new(),
            nonce: None,
            has_met_challenge: false,
        };
        self.sign("at+jwt", 3_600, json!({ "aud": URL }), &authorization)
    }

    fn answer(&mut self, form: &Value) -> Value {
        let text = |name: &str| form[name].as_str().unwrap_or_default();
        match text("grant_type") {
            "authorization_code" => match self.unspent.remove(text("code")) {
                Some(authorization) => self.tokens(&authorization, &authorization.scope),
                None => refusal("invalid_grant", "unknown code"),
            },
            "refresh_token" => self.refresh(text("refresh_token"), form["scope"].as_str()),
            EXCHANGE => self.exchange(&form["subject_token"], form),
            JWT_BEARER => self.exchange(&form["assertion"], form),
            _ => refusal("unsupported_grant_type", ""),
        }
    }

    fn tokens(&mut self, authorization: &Authorization, scope: &str) -> Value {
        let is_entra = self.product == Product::Entra;
        let client = &authorization.client;
        let of_api = scope.split(' ').filter(|word| word.contains('/'));
        let granted = match of_api.collect::<Vec<_>>().join(" ") {
            of_api if is_entra && !of_api.is_empty() => of_api,
            _ => scope.to_owned(),
        };
        let claims = json!({ "aud": client, "scope": granted });
        let access = self.sign("at+jwt", SIGN_IN_TOKEN_S, claims, authorization);
        let mut tokens =
            json!({ "access_token": access, "expires_in": SIGN_IN_TOKEN_S, "scope": granted });
        if has_word(scope, "openid") {
            let claims = json!({ "aud": client, "nonce": authorization.nonce });
            tokens["id_token"] = self
                .sign("JWT", SIGN_IN_TOKEN_S, claims, authorization)
                .into();
        }
        if has_word(scope, "offline_access") || !self.product.lists_offline() {
            let renewed = Authorization {
                nonce: None,
                ..authorization.clone()
            };
            tokens["refresh_token"] = self.keep(renewed).into();
        }
        tokens
    }

    fn refresh(&mut self, token: &str, scope: Option<&str>) -> Value {
        let Some(authorization) = self.unspent.get(token).cloned() else {
            return refusal("invalid_grant", "unknown refresh token");
        };
        let granted = &authorization.scope;
        let is_for_itself = granted.contains(&format!("api://{}/", authorization.client));
        match (self.product, scope) {
            (Product::Entra, None) if is_for_itself => {
                return refusal("invalid_request", "AADSTS90009: a token for itself");
            }
            (Product::RefusesScopeInRefresh, Some(_)) => {
                return refusal("invalid_request", "scope parameter not supported");
            }
            (_, Some(scope)) if !scope.split(' ').all(|word| has_word(granted, word)) => {
                return refusal("invalid_scope", "more than was granted");
            }
            _ => {}
        }
        let reads_account =
            self.product != Product::HidesOffline || has_word(granted, "offline_access");
        if self.is_person_disabled && reads_account {
            return refusal("invalid_grant", "the account is disabled");
        }
        self.unspent.remove(token);
        self.tokens(&authorization, scope.unwrap_or(granted))
    }

    fn exchange(&mut self, subject: &Value, form: &Value) -> Value {
        let Some(by) = self.valid(subject).map(|held| held.authorization.clone()) else {
            return refusal("invalid_grant", "the token is not valid");
        };
        if self.demands_challenge && !by.has_met_challenge {
            let wish = refusal("interaction_required", "AADSTS50076: a second factor");
            return changed(wish, &json!({ "claims": CHALLENGE }));
        }
        if form["requested_token_type"] == ID_JAG {
            let claims = json!({ "aud": form["audience"], "resource": form["resource"] });
            return json!({ "access_token": self.sign("oauth-id-jag+jwt", ASSERTION_S, claims, &by) });
        }
        let audience = match (self.product, form.get("audience")) {
            (_, Some(audience)) => audience.clone(),
            (Product::Keycloak, None) => self.clients_with_roles.clone(),
            (Product::Entra, None) => {
                let scope = form["scope"].as_str().unwrap();
                json!(scope.trim_start_matches("api://").split('/').next())
            }
            (_, None) => form["resource"].clone(),
        };
        self.token_for_server(audience, &by)
    }

    fn token_for_server(&mut self, audience: Value, by: &Authorization) -> Value {
        let token = self.sign("at+jwt", SERVER_TOKEN_S, json!({ "aud": audience }), by);
        let life_s = (!self.omits_life).then_some(SERVER_TOKEN_S);
        json!({ "access_token": token, "expires_in": life_s })
    }
}

impl Product {
    fn lists_offline(self) -> bool {
        !matches!(
            self,
            Self::FailsAtOffline | Self::RefusesOffline | Self::HidesOffline
        )
    }
}

impl Provider {
    pub fn start(product: Product) -> Self {
        let issuer = Issuer::start();
        let key = Key::new("ES256", "of-books");
        let published = key.jwk();
        let books = Arc::new(Mutex::new(Books {
            product,
            url: issuer.url.clone(),
            key,
            unspent: HashMap::new(),
            issued: HashMap::new(),
            demands_challenge: false,
            fails_challenge: false,
            is_person_disabled: false,
            clients_with_roles: json!(SERVERS),
            omits_life: false,
        }));
        let shared = books.clone();
        let listed = &OPENID_SCOPES[..3 + usize::from(product.lists_offline())];
        issuer.change(|state| {
            state.keys = vec![published];
            state.metadata = json!({ "scopes_supported": listed });
            state.grants = Some(Box::new(move |form, _| shared.lock().unwrap().answer(form)));
        });
        Self { issuer, books }
    }

    pub fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }

    /// Lets ana's browser follow a link to the provider, and returns where it is sent next.
    pub fn visit(&self, link: &str) -> String {
        let query: HashMap<_, _> = Url::parse(link)
            .unwrap()
            .query_pairs()
            .into_owned()
            .collect();
        let mut back = Url::parse(&query["redirect_uri"]).unwrap();
        let mut books = self.books();
        let answer = match (books.product, has_word(&query["scope"], "offline_access")) {
            (Product::FailsAtOffline, true) => panic!("the provider shows an error for {link}"),
            (Product::RefusesOffline, true) => vec![
                ("error", "invalid_request".to_owned()),
                ("error_description", "invalid_scope".to_owned()),
            ],
            _ if books.fails_challenge && query.contains_key("claims") => {
                vec![("error", "access_denied".to_owned())]
            }
            _ => {
                let authorization = Authorization {
                    client: query["client_id"].clone(),
                    scope: query["scope"].clone(),
                    nonce: query.get("nonce").cloned(),
                    has_met_challenge: query.get("claims").is_some_and(|sent| sent == CHALLENGE),
                };
                vec![("code", books.keep(authorization))]
            }
        };
        back.query_pairs_mut()
            .extend_pairs(answer)
            .append_pair("state", &query["state"]);
        back.into()
    }

    /// The authorization server of a vendor, which takes each of this provider's assertions once.
    pub fn vendor(&self) -> Issuer {
        let vendor = Issuer::start();
        let books = self.books.clone();
        let redeem = move |form: &Value, _: &Value| {
            let mut books = books.lock().unwrap();
            let assertion = &form["assertion"];
            let Some(by) = books
                .valid(assertion)
                .map(|held| held.authorization.clone())
            else {
                return refusal("invalid_grant", "the assertion is not valid");
            };
            books.issued.remove(assertion.as_str().unwrap());
            books.token_for_server(form["resource"].clone(), &by)
        };
        vendor.change(|state| state.grants = Some(Box::new(redeem)));
        vendor
    }

    /// A server that takes valid tokens whose audiences have its name or its URL.
    pub fn server(&self, name: &'static str) -> Server {
        let books = self.books.clone();
        let taken = Arc::<Mutex<Vec<TakenToken>>>::default();
        let noted = taken.clone();
        let scripted = Scripted::start(move |head, message, stream| {
            let url = format!("http://{}/mcp", stream.local_addr().unwrap());
            if !head.starts_with("POST /mcp ") {
                return reply(stream, "404 Not Found", "text/plain", "");
            }
            let token = head.lines().find_map(|line| line.split_once(": Bearer "));
            let books = books.lock().unwrap();
            let issued = books.valid(&json!(token.map(|(_, token)| token.trim())));
            let Some(issued) = issued.filter(|issued| {
                let listed = issued.audiences.as_array().into_iter().flatten();
                let mut audiences = listed.chain([&issued.audiences]);
                audiences.any(|audience| *audience == name || *audience == url)
            }) else {
                return reply(stream, "401 Unauthorized", "text/plain", "");
            };
            noted.lock().unwrap().push(TakenToken {
                audiences: issued.audiences.clone(),
                expires_s: issued.expires_s,
            });
            let result = match message["method"].as_str() {
                Some("server/discover") => {
                    json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
                }
                Some("tools/list") => daemon_tests_support::played::tools(["echo"]),
                _ => json!({ "content": [{ "type": "text", "text": format!("{name} has run") }] }),
            };
            let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
            reply(stream, "200 OK", "application/json", response.to_string());
        });
        let url = format!("http://{}/mcp", scripted.address);
        Server { url, taken }
    }
}

#[derive(Clone, Debug)]
pub struct TakenToken {
    pub audiences: Value,
    pub expires_s: u64,
}

pub struct Server {
    pub url: String,
    taken: Arc<Mutex<Vec<TakenToken>>>,
}

impl Server {
    /// The token of each request that it has served.
    pub fn taken(&self) -> Vec<TakenToken> {
        self.taken.lock().unwrap().clone()
    }
}
