//! The gateway as the authorization server of MCP clients (docs/src/own-tokens.md). It has no users
//! of its own: the identity provider says who a person is, at the sign-in and at each refresh.
//!
//! ```text
//! /register ─► a client's id, and nothing is stored
//! /authorize ─► consent ─► trips to the provider ─► arrival: a sign-in in the ledger, and its code
//! /token ─► exchange: the code or a refresh token ─► an access token, and the next refresh token
//!        ─► programs: client credentials ─► the provider's token
//!        ─► assertions: an ID-JAG ─► a sign-in in the ledger, and an access token
//! /revoke ─► revocation ─► ending, which also serves operators and the page for people
//! ```
//!
//! `proto::oauth` reads the requests, `sign_ins` keeps the records, and `identity` checks the
//! access tokens. `subjects` gives `credentials` the provider's tokens of a sign-in, and
//! `challenges` has a client sign in again if the provider wants to see its person.

mod arrival;
mod assertions;
mod challenges;
mod consent;
mod documents;
mod ending;
mod exchange;
mod programs;
mod revocation;
mod shared_token;
mod sign_ins;
mod subjects;
mod trips;

pub use ending::{Ending, LiveSignIn};

pub(super) use arrival::Granted;
pub(super) use consent::CONSENT;
pub(super) use subjects::{NoSubject, SubjectToken};
pub(super) use trips::CARRIED;

use crate::auth::{
    identity::{
        ConnectionChange, Identities, REVOKE, Strangers, Visit, is_authorization_server_path,
        page::{json, only},
    },
    oauth::JWT_BEARER,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cluster::handle::Handle;
use daemon_base::{
    attempts::Attempts,
    clock,
    net::http_io::Response,
    permit::Permits,
    view::{Issuer, View},
};
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use proto::{
    http1::FieldName,
    oauth::{ClientList, Form, OAuthError},
};
use serde_json::json;
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

const LOG: &str = "daemon::identity::own_tokens";

const CLIENT_CREDENTIALS: &str = "client_credentials";
/// Those of a client that registers.
const GRANT_TYPES: [&str; 2] = ["authorization_code", "refresh_token"];
/// Most log lines in a minute about failures of one kind.
const LOGGED_MINUTE_MAX: usize = 10;

type Reply = Response<Bytes>;

/// What a node needs to issue tokens.
pub struct OwnTokens {
    pub(super) identities: Arc<Identities>,
    cluster: Handle,
    documents: documents::Documents,
    /// The requests for tokens that are open, and those among them whose address is suspect.
    open: Permits,
    open_of_suspects: Permits,
    of_programs: Permits,
    of_assertions: Permits,
    revoking: Permits,
    /// Counts the programs that were refused.
    strangers: Strangers,
    /// Counts the same by a hash of their credentials.
    wrong_credentials: Attempts<[u8; 32]>,
    unknown_tickets: Attempts<IpAddr>,
    logged: Attempts<&'static str>,
}

/// One request to the authorization server.
#[derive(Clone, Copy)]
pub(super) struct Endpoint<'a> {
    node: &'a Arc<OwnTokens>,
    view: &'a Arc<View>,
    issuer: &'a Arc<Issuer>,
    clients: &'a ClientList,
    visit: &'a Visit,
}

impl OwnTokens {
    pub fn new(identities: Arc<Identities>, cluster: Handle) -> Arc<Self> {
        Arc::new(Self {
            identities,
            cluster,
            documents: documents::Documents::default(),
            open: Permits::default(),
            open_of_suspects: Permits::default(),
            of_programs: Permits::default(),
            of_assertions: Permits::default(),
            revoking: Permits::default(),
            strangers: Strangers::default(),
            wrong_credentials: Attempts::default(),
            unknown_tickets: Attempts::default(),
            logged: Attempts::default(),
        })
    }

    /// `None`: no issuer has `own_tokens`.
    pub(super) fn endpoint<'a>(
        self: &'a Arc<Self>,
        view: &'a Arc<View>,
        visit: &'a Visit,
    ) -> Option<Endpoint<'a>> {
        let issuer = view.auth.with_own_tokens()?;
        Some(Endpoint {
            node: self,
            view,
            issuer,
            clients: issuer.own_tokens.as_ref()?,
            visit,
        })
    }

    /// Tells the operator of a failure, a few times a minute for each kind.
    pub(super) fn log(&self, what: &'static str, why: &str) {
        if self.logged.count(&what, clock::now()) <= LOGGED_MINUTE_MAX {
            tracing::warn!(target: LOG, "{what}: {}", proto::printable::line(why));
        }
    }

    fn now_ms(&self) -> u64 {
        self.cluster.ledger_ms(clock::now())
    }
}

impl Endpoint<'_> {
    /// The reply, and the sign-in that has ended. `None`: the path is none of the authorization
    /// server's.
    pub(super) async fn serve(self) -> Option<(Reply, Option<ConnectionChange>)> {
        let path = self.visit.path.as_str();
        let reply = match (path, &self.visit.method) {
            ("/register", &Method::POST) => self.register(),
            ("/token", &Method::POST) => return Some(self.token().await),
            (REVOKE, &Method::POST) => return Some(self.revoke().await),
            (CONSENT, &Method::POST) => self.take_consent().await,
            ("/register" | "/token" | REVOKE | CONSENT, _) => only("POST"),
            ("/authorize", &Method::GET) => self.ask_consent().await,
            _ if !is_authorization_server_path(path) => return None,
            (_, &Method::GET) => self.metadata(),
            _ => only("GET"),
        };
        Some((reply, None))
    }

    async fn token(self) -> (Reply, Option<ConnectionChange>) {
        let form = Form::read(&self.visit.body);
        match form.get("grant_type") {
            Some(CLIENT_CREDENTIALS) => (self.admit_program(&form).await, None),
            Some(JWT_BEARER) => self.admit_assertion(&form).await,
            _ => self.exchange(&form).await,
        }
    }

    /// The id and the secret of a client in `Authorization` (RFC 6749 §2.3.1). The official SDKs
    /// encode neither, so a `+` stays, and an id that is a URL may have its colons.
    fn client_in_header(self) -> Option<(String, String)> {
        let header = self.visit.headers.get(FieldName::Authorization)?;
        let pair = String::from_utf8(STANDARD.decode(header.strip_prefix("Basic ")?).ok()?).ok()?;
        let (id, secret) = if pair.contains("://") {
            pair.rsplit_once(':')?
        } else {
            pair.split_once(':')?
        };
        let decoded = |text| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
        decoded(id).zip(decoded(secret))
    }

    /// RFC 8414 §2
    fn metadata(self) -> Reply {
        let base = &*self.visit.base;
        let grant_types = [&GRANT_TYPES[..], &[CLIENT_CREDENTIALS, JWT_BEARER]].concat();
        let mut document = json!({
            "issuer": base,
            "authorization_endpoint": format!("{base}/authorize"),
            "token_endpoint": format!("{base}/token"),
            "registration_endpoint": format!("{base}/register"),
            "revocation_endpoint": format!("{base}{REVOKE}"),
            "revocation_endpoint_auth_methods_supported": ["none"],
            "response_types_supported": ["code"],
            "grant_types_supported": grant_types,
            "authorization_grant_profiles_supported": ["urn:ietf:params:oauth:grant-profile:id-jag"],
            "code_challenge_methods_supported": ["S256"],
            "token_endpoint_auth_methods_supported": ["none", "client_secret_basic", "client_secret_post"],
            "client_id_metadata_document_supported": true,
            "authorization_response_iss_parameter_supported": true,
        });
        if !self.issuer.scopes.is_empty() {
            document["scopes_supported"] = json!(self.issuer.scopes);
        }
        json(StatusCode::OK, document.to_string())
    }

    /// RFC 7591 §3.2.1
    fn register(self) -> Reply {
        let registration = match self.clients.register(&self.visit.body) {
            Ok(registration) => registration,
            Err(error) => {
                let body = proto::identity::quoted(&String::from_utf8_lossy(&self.visit.body));
                let why = format!("{}. It has sent {body}", error.error_description);
                self.node.log("a client cannot register", &why);
                return refusal(error);
            }
        };
        let mut document = json!(registration);
        document["client_id"] = registration.client_id().into();
        document["token_endpoint_auth_method"] = "none".into();
        document["grant_types"] = json!(GRANT_TYPES);
        document["response_types"] = json!(["code"]);
        json(StatusCode::CREATED, document.to_string())
    }

    /// The scopes that the provider is asked for: those that every token needs, and those of the
    /// client's that a grant asks for. A client cannot have the gateway ask for any others.
    fn scopes<'s>(&'s self, asked: &'s str) -> Vec<&'s str> {
        let all_who = self.view.with_who().flat_map(|grant| &grant.who);
        let known = all_who.flat_map(|who| who.values("scope").iter().chain(who.values("scp")));
        let known: BTreeSet<&str> = known.map(String::as_str).collect();
        let asked = asked.split(' ').filter(|scope| known.contains(scope));
        let needed = self.issuer.scopes.iter().map(String::as_str);
        needed
            .chain(asked)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect()
    }
}

fn refusal(error: OAuthError) -> Reply {
    json(StatusCode::BAD_REQUEST, json!(error).to_string())
}
