//! `auth` and `who`: whose tokens are accepted, and whom a grant is for. No provider is asked for any of it.

use super::{Resolver, servers::is_loopback};
use crate::{raw, units::Text};
use daemon_base::view::{Auth, ClientTls, Issuer, KeySource, OAuthClient, PoolKey};
use proto::{
    doc::{Pos, Spanned},
    identity::Who,
};
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use url::Url;

const ISSUERS_MAX: usize = 16;
/// Most audiences, and most scopes, of an issuer.
const NAMES_MAX: usize = 16;
/// Largest file with a key set, bytes.
const KEYS_BYTES_MAX: u64 = 256 << 10;
const SIGN_IN_DEFAULT: Duration = Duration::from_hours(30 * 24);
/// Claims that people can often choose themselves.
const CHANGEABLE: [&str; 3] = ["email", "preferred_username", "upn"];

/// Why a grant with this `who` can match nobody, or more people than it means. A revocation holds for all issuers.
pub fn who_problem(who: &Who, is_revoked: bool, auth: &Auth) -> Option<String> {
    let named = who.values("iss");
    match (auth.issuers.len(), unknown_issuer(who, auth)) {
        _ if is_revoked => None,
        (0, _) => Some(
            "`who` needs an issuer: add `auth: { issuer: https://… }` to the configuration".into(),
        ),
        (_, Some(name)) => Some(format!(
            "`iss` in `who` is `{name}`, which is no issuer of `auth`"
        )),
        (2.., None) if named.is_empty() => Some(format!(
            "with several issuers `who` must name one, as in `iss: {}`: their claims may mean different things",
            auth.issuers[0].name
        )),
        _ => None,
    }
}

/// A value of `iss` that no token of a configured issuer has.
pub fn unknown_issuer<'w>(who: &'w Who, auth: &Auth) -> Option<&'w String> {
    let is_known = |name: &String| {
        auth.issuers
            .iter()
            .any(|issuer| Who::is_issuer(name, &issuer.name))
    };
    who.values("iss").iter().find(|name| !is_known(name))
}

/// Whether two issuers differ only in their scheme, in dots, or in further segments of one's path.
pub(super) fn resembles(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|url| {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        rest.trim_end_matches('/').to_lowercase().replace('.', "") + "/"
    });
    one.starts_with(&other) || other.starts_with(&one)
}

impl Resolver<'_> {
    pub(super) fn auth(&mut self, config: &raw::Config) -> Auth {
        let mut auth = Auth::default();
        for raw in &config.auth.0 {
            if auth.issuers.len() > ISSUERS_MAX {
                break;
            }
            if let Some(typed) = &raw.url
                && let Some(url) = self.own_url(typed)
                && *auth.url.get_or_insert_with(|| url.clone()) != url
            {
                self.error(
                    typed.at,
                    "`url` is the gateway's, and the same for all issuers",
                );
            }
            let Some(name) = &raw.issuer else {
                self.without_issuer(raw);
                continue;
            };
            let (issuer, at) = (self.issuer(name, raw), name.at);
            let earlier = || auth.issuers.iter();
            let problem = if auth.issuer(&issuer.name).is_some() {
                Some("this issuer is listed twice")
            } else if auth.issuers.len() == ISSUERS_MAX {
                Some("at most 16 issuers")
            } else if issuer.lent.is_some() && earlier().any(|other| other.lent.is_some()) {
                Some("only one issuer can have `lend`")
            } else if issuer.is_behind_gateway() && earlier().any(|other| other.is_behind_gateway())
            {
                Some("only one issuer can have `own_tokens` or `lend`")
            } else if issuer.introspects && earlier().any(|other| other.introspects) {
                Some(
                    "only one issuer can have `introspect`: it would be sent the tokens of the other",
                )
            } else {
                None
            };
            if let Some(message) = problem {
                self.error(at, message);
            }
            auth.issuers.push(Arc::new(issuer));
        }
        self.vault(config, &mut auth);
        auth
    }

    /// `hosts`, and the host of `auth.url`.
    pub(super) fn hosts_with(&mut self, config: &raw::Config, auth: &Auth) -> Vec<String> {
        let url = auth.url.as_deref().and_then(|url| Url::parse(url).ok());
        let own = url.as_ref().and_then(Url::host_str);
        let mut hosts = self.hosts(config);
        hosts.extend(own.map(|host| host.trim_matches(['[', ']']).to_owned()));
        hosts
    }

    pub(super) fn who(&mut self, written: &raw::Who, is_revoked: bool) -> Option<Who> {
        let read = Who::read(&written.0.value);
        let who = read.map_err(|why| self.error(written.0.at, why)).ok()?;
        if let Some(key) = who.misplaced_key() {
            let message = format!(
                "`{key}` stands below `who`, where it is the name of a claim: indent it as far as `who` itself"
            );
            // A grant that matches nobody gives nothing, but a revocation that matches nobody fails open.
            match is_revoked || ["revoked", "restricts", "extends"].contains(&&*key.to_lowercase())
            {
                true => self.error(written.0.at, message),
                false => self.warning(written.0.at, message),
            }
        }
        for doubt in who.doubts(is_revoked) {
            self.warning(written.0.at, doubt);
        }
        Some(who)
    }

    /// What is doubtful about the people of a grant that is not revoked.
    pub(super) fn doubt_who(&mut self, who: &Who, at: Pos) {
        if who.is_everyone() {
            let message = "this grant is for everyone with a token of the issuer. If people or programs can register \
                           there, each new identity has limits of its own: name a group, or add a limit with `scope: server`";
            self.warning(at, message);
        }
        let mut claims = CHANGEABLE.into_iter().chain(["name"]);
        if let Some(claim) = claims.find(|claim| !who.values(claim).is_empty()) {
            let message =
                format!("people can often change their `{claim}`: match `sub`, or a group");
            self.warning(at, message);
        }
    }

    fn without_issuer(&mut self, raw: &raw::Issuer) {
        let texts = [
            &raw.subject,
            &raw.client_id,
            &raw.jwks,
            &raw.ca_file,
            &raw.proxy,
        ];
        let texts = texts
            .into_iter()
            .flatten()
            .chain(&raw.audience.0)
            .chain(&raw.scopes.0);
        let mut places = texts
            .map(|text| text.at)
            .chain(raw.lend.as_ref().map(|lend| lend.at))
            .chain(raw.clients.as_ref().map(|clients| clients.at))
            .chain(raw.programs.as_ref().map(|programs| programs.at))
            .chain(raw.provider.as_ref().map(|provider| provider.at))
            .chain(raw.oauth_params.as_ref().map(|params| params.at));
        if let Some(at) = places
            .next()
            .or(raw.own_tokens.then_some(Pos { line: 1, column: 1 }))
        {
            self.error(
                at,
                "`issuer` is missing: the provider's URL, as its tokens have it in `iss`",
            );
        }
    }

    fn issuer(&mut self, typed: &Spanned<String>, raw: &raw::Issuer) -> Issuer {
        let (name, at) = (self.with_variables(typed).value, typed.at);
        let keys = match &raw.jwks {
            Some(jwks) => self.key_source(jwks),
            None => KeySource::Metadata,
        };
        let asked = match &keys {
            KeySource::Metadata => self.issuer_url(&name, at),
            KeySource::Url(url) => Url::parse(url).ok(),
            KeySource::Json(_) => None,
        };
        let mut to = PoolKey::default();
        if let Some(url) = asked {
            to.tls = url.scheme() == "https";
            to.host = url.host_str().unwrap_or_default().to_owned();
            to.port = url.port_or_known_default().unwrap_or_default();
            self.proxy(raw.proxy.as_ref(), &mut to);
        }
        let ca_file = raw.ca_file.as_ref().map(|file| {
            self.authorities(file);
            self.machine_path(file)
        });
        let client = raw.client_id.as_ref();
        let client = client.map(|id| self.client(id, id.at, raw.client_secret.as_ref()));
        let lent = raw.lend.as_ref().map(|lend| {
            let lent = &lend.value.0;
            self.client(&lent.client_id, lend.at, lent.client_secret.as_ref())
        });
        self.at_most(&raw.audience.0, NAMES_MAX, "audiences");
        for typed in raw
            .audience
            .0
            .iter()
            .chain(&raw.scopes.0)
            .filter(|typed| typed.contains(','))
        {
            self.warning(
                typed.at,
                "the comma is a part of this value: write several as a list, as in `[a, b]`",
            );
        }
        let audiences = raw.audience.0.iter();
        let audiences = audiences.map(|audience| self.with_variables(audience).to_string());
        let issuer = Issuer {
            name: name.into(),
            audiences: audiences.collect(),
            scopes: self.scopes(&raw.scopes.0),
            subject: raw
                .subject
                .as_ref()
                .map_or("sub", |claim| claim.as_str())
                .to_owned(),
            keys,
            client,
            lent,
            own_tokens: self.own_tokens(raw, at),
            takes_programs: raw.programs.as_ref().map(|takes| takes.value),
            introspects: raw.introspect,
            tls: ClientTls {
                ca_file,
                identity: None,
            },
            proxy: to.proxy,
            proxy_variables: to.proxy_variables,
            provider: raw.provider.as_ref().map(|provider| provider.value),
            params: self.oauth_params(raw.oauth_params.as_deref()),
            accepts_id_tokens: raw.accept_id_tokens,
            shows_names: raw.names.unwrap_or(true),
            asks_userinfo: raw.userinfo,
            sign_in_max: self
                .duration("sign_in_max", &raw.sign_in_max, Duration::from_secs(1))
                .unwrap_or(SIGN_IN_DEFAULT),
        };
        self.check_issuer(&issuer, raw, at);
        issuer
    }

    /// Keys that need or exclude each other.
    fn check_issuer(&mut self, issuer: &Issuer, raw: &raw::Issuer, at: Pos) {
        if issuer.name.is_empty()
            || issuer.subject.is_empty()
            || issuer.audiences.contains(&String::new())
        {
            self.error(at, "`issuer`, `audience` and `subject` cannot be empty");
        }
        if let Some(claim) = raw
            .subject
            .as_ref()
            .filter(|claim| CHANGEABLE.contains(&claim.as_str()))
        {
            let message = format!(
                "people can often change their `{}`, and whoever takes one over gets its grants and stored credentials: \
     use a claim that the provider assigns",
                claim.value
            );
            self.warning(claim.at, message);
        }
        if let (None, Some(secret)) = (&raw.client_id, &raw.client_secret) {
            self.error(secret.at, "`client_secret` needs a `client_id`");
        }
        if raw.accept_id_tokens && issuer.audiences.is_empty() {
            self.error(at, "`accept_id_tokens` needs `audience`: the id of a client that is used for this gateway alone");
        }
        if let Some(params) = raw
            .oauth_params
            .as_ref()
            .filter(|_| raw.client_id.is_none() && raw.lend.is_none())
        {
            self.warning(params.at, "`oauth_params` has no effect without `lend` or `client_id`: clients ask the provider directly");
        }
        if raw.introspect && raw.client_id.is_none() {
            let message =
                "`introspect` needs `client_id` and `client_secret`, with which the gateway asks";
            self.error(at, message);
        }
        if let Some(jwks) = &raw.jwks
            && (raw.client_id.is_some() || raw.lend.is_some())
        {
            let message = "`client_id` and `lend` need the issuer's metadata, which also names its keys: remove `jwks`";
            self.error(jwks.at, message);
        }
        let clients = || issuer.client.iter().chain(&issuer.lent);
        for (audience, typed) in issuer.audiences.iter().zip(&raw.audience.0) {
            let may_be_client =
                clients().any(|client| client.id == *audience) || looks_random(audience);
            if may_be_client && !issuer.accepts_id_tokens && issuer.scopes.is_empty() {
                let message = "if this is a client's id, its ID tokens may pass for access tokens: set `scopes`, which \
                               ID tokens lack";
                self.warning(typed.at, message);
            }
        }
    }

    fn client(&mut self, id: &str, at: Pos, secret: Option<&Spanned<Text>>) -> OAuthClient {
        let id = self.filled(id, at, &[]);
        if id.as_ref().is_some_and(String::is_empty) {
            self.error(at, "a client's id cannot be empty");
        }
        if let Some(secret) = secret.filter(|secret| secret.is_in_clear()) {
            let message = "keep `client_secret` out of this file: write `${NAME}` or `{file: …}`";
            self.warning(secret.at, message);
        }
        let secret = secret.and_then(|secret| self.value(secret, &[]));
        OAuthClient {
            id: id.unwrap_or_default(),
            secret: secret.map(Into::into),
        }
    }

    /// Providers write scopes with spaces between them, and so may the configuration.
    fn scopes(&mut self, written: &[Spanned<String>]) -> Vec<String> {
        let mut scopes = Vec::new();
        for typed in written {
            for scope in self.with_variables(typed).split_ascii_whitespace() {
                let problem = match scope {
                    "offline_access" => {
                        "`offline_access` is for clients to ask for, and not in access tokens: remove it"
                    }
                    _ if !Who::is_scope_token(scope) => {
                        "a scope is visible ASCII without `\"` and `\\`"
                    }
                    _ if scopes.len() == NAMES_MAX => "at most 16 scopes",
                    _ => {
                        scopes.push(scope.to_owned());
                        continue;
                    }
                };
                self.error(typed.at, problem);
            }
        }
        scopes
    }

    fn key_source(&mut self, jwks: &Spanned<String>) -> KeySource {
        if jwks.contains("://") {
            let url = self.with_variables(jwks).to_string();
            self.secure_url(&url, jwks.at, "jwks");
            return KeySource::Url(url);
        }
        let Some(bytes) = self.file(jwks, KEYS_BYTES_MAX) else {
            return KeySource::Json(Value::Null);
        };
        let text = self.in_file(self.label(jwks), |resolver| resolver.decode(&bytes));
        let set: Value = text
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();
        if set["keys"].as_array().is_none_or(Vec::is_empty) {
            let message = format!(
                "{}: expected a JSON key set, {{\"keys\": […]}}, as `kubectl get --raw /openid/v1/jwks` prints one",
                jwks.value
            );
            self.error(jwks.at, message);
        }
        KeySource::Json(set)
    }

    fn issuer_url(&mut self, name: &str, at: Pos) -> Option<Url> {
        let url = self.secure_url(name, at, "issuer")?;
        if let Some((issuer, _)) = name.split_once("/.well-known/") {
            self.error(
                at,
                format!("this is the URL of the metadata: the issuer is `{issuer}`"),
            );
        } else if url.query().is_some() {
            self.error(at, "`issuer` has no query (`?…`)");
        } else if url.host_str() == Some("login.microsoftonline.com")
            && ["/common", "/organizations"]
                .iter()
                .any(|path| url.path().starts_with(path))
        {
            let message = "no token has this issuer: write https://login.microsoftonline.com/<tenant id>/v2.0";
            self.error(at, message);
        }
        Some(url)
    }

    fn own_url(&mut self, typed: &Spanned<String>) -> Option<Arc<str>> {
        let text = self.with_variables(typed).to_string();
        let url = self.secure_url(&text, typed.at, "url")?;
        let base = url.as_str().trim_end_matches('/');
        if url.query().is_some() || base.ends_with("/mcp") && url.path() != "/" {
            self.error(
                typed.at,
                "`url` is what comes before `/mcp`, such as https://gate.example.com",
            );
        }
        let path = url.path().trim_end_matches('/');
        if !path.is_empty() {
            let message = format!(
                "clients look for the gateway's metadata outside this path, so the proxy must also \
                 forward /.well-known/oauth-authorization-server{path} and \
                 /.well-known/oauth-protected-resource{path}, with all that follows"
            );
            self.note(typed.at, message);
        }
        Some(base.into())
    }

    fn secure_url(&mut self, text: &str, at: Pos, key: &str) -> Option<Url> {
        let url = Url::parse(text).ok().filter(|url| {
            let is_local = url.scheme() == "http" && url.host_str().is_some_and(is_loopback);
            let is_plain =
                url.username().is_empty() && url.password().is_none() && url.fragment().is_none();
            (url.scheme() == "https" || is_local) && is_plain && text.trim() == text
        });
        if url.is_none() {
            let message = format!(
                "`{key}` is a URL that starts with https:// (http:// only on loopback), without user or fragment"
            );
            self.error(at, message);
        }
        url
    }
}

/// Whether an audience is like the ids that providers make up for clients, and unlike a name or a URL.
fn looks_random(audience: &str) -> bool {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '-';
    audience.len() >= 20
        && audience.chars().all(is_part)
        && audience.contains(|c: char| c.is_ascii_digit())
}
