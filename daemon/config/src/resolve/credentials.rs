//! As whom a server is called: `oauth`, the headers that depend on the caller, and the key that seals what is stored.

use super::{
    PEM_BYTES, Resolver,
    servers::{OAUTH_KEYS, OWN_HEADERS},
};
use crate::{raw, units::Text};
use daemon_base::{
    net::tls::jws::SigningKey,
    view::{
        Auth, CallerHeader, Hidden, NO_VAULT_KEY, OAuth, OAuthEndpoints, OAuthMode, OAuthParams,
        ServerAuth,
    },
};
use http::{HeaderName, HeaderValue, header::AUTHORIZATION};
use proto::doc::{Entries, Pos, Spanned};
use std::sync::Arc;
use url::Url;

/// Most headers that are forwarded, and most scopes.
const NAMES_MAX: usize = 32;
/// Most personal keys of a server. They share one record with its tokens.
const PERSONAL_MAX: usize = 4;
const VAULT_KEYS_MAX: usize = 8;
const VAULT_KEY_BYTES_LEAST: usize = 32;

/// Headers that carry the client's credentials or its way, or that the gateway passes on or sets by itself.
const NEVER_FORWARDED: &[&str] = &[
    "accept-encoding",
    "authorization",
    "cookie",
    "cookie2",
    "dpop",
    "forwarded",
    "http2-settings",
    "origin",
    "traceparent",
    "tracestate",
    "user-agent",
    "via",
    "x-real-ip",
];
const NEVER_FORWARDED_PREFIXES: &[&str] = &["mcp-", "proxy-", "tollgate-", "x-forwarded-"];

impl Resolver<'_> {
    /// `None`: every request to the server has the same headers.
    pub(super) fn server_auth(&mut self, raw: &raw::Server) -> Option<Arc<ServerAuth>> {
        let mut auth = ServerAuth {
            oauth: self.oauth(raw),
            ..ServerAuth::default()
        };
        let mut taken = Vec::new();
        for (name, value) in raw.headers.iter().flat_map(|headers| headers.iter()) {
            let Ok(header) = HeaderName::from_bytes(name.as_bytes()) else {
                continue;
            };
            if header == AUTHORIZATION && auth.oauth.is_some() {
                self.error(
                    name.at,
                    "`oauth` sets `Authorization`: remove one of the two",
                );
            }
            taken.push(header.clone());
            let raw::Header::Caller(caller) = &value.value else {
                continue;
            };
            let prefix = caller.prefix.clone().unwrap_or_default();
            self.check_value_prefix(&prefix, value.at);
            let (list, source) = match (&caller.claim, &caller.personal) {
                (Some(claim), _) => (&mut auth.claims, claim),
                (None, Some(label)) => (&mut auth.personal, label),
                (None, None) => continue,
            };
            if source.trim().is_empty() || HeaderValue::try_from(&prefix).is_err() {
                self.error(
                    value.at,
                    "`claim` and `personal` need a text, and `prefix` one that a header may have",
                );
            }
            list.push(CallerHeader {
                name: header,
                source: source.clone(),
                prefix,
            });
            if auth.personal.len() == PERSONAL_MAX + 1 {
                self.error(
                    name.at,
                    format!("at most {PERSONAL_MAX} headers are personal"),
                );
            }
        }
        let forward = raw
            .forward_headers
            .as_ref()
            .map_or(&[][..], |names| &names.value);
        self.at_most(forward, NAMES_MAX, "forwarded headers");
        for name in forward {
            match forwardable(name, &taken) {
                Ok(header) if auth.forward.contains(&header) => {}
                Ok(header) => auth.forward.push(header),
                Err(why) => self.error(name.at, format!("`{}` {why}", name.value)),
            }
        }
        (auth != ServerAuth::default()).then(|| auth.into())
    }

    fn oauth(&mut self, raw: &raw::Server) -> Option<OAuth> {
        let Some(mode) = &raw.oauth else {
            for (key, at) in OAUTH_KEYS
                .iter()
                .filter_map(|(key, place)| Some((key, place(raw)?)))
            {
                self.error(at, format!("`{key}` is for a server with `oauth`: `client`, `shared`, `person`, `exchange` or `id_jag`"));
            }
            return None;
        };
        let mut filled = |text: &Option<Spanned<String>>| {
            text.as_ref()
                .and_then(|text| self.filled(text, text.at, &[]))
        };
        let mut oauth = OAuth {
            mode: mode.value,
            client_id: filled(&raw.client_id),
            issuer: filled(&raw.issuer),
            audience: filled(&raw.audience),
            client_key_id: filled(&raw.client_key_id),
            endpoints: OAuthEndpoints {
                authorization: self.oauth_endpoint(raw.authorization_endpoint.as_ref()),
                token: self.oauth_endpoint(raw.token_endpoint.as_ref()),
                registration: self.oauth_endpoint(raw.registration_endpoint.as_ref()),
                revocation: self.oauth_endpoint(raw.revocation_endpoint.as_ref()),
            },
            params: self.oauth_params(raw.oauth_params.as_deref()),
            provider: raw.provider.as_deref().copied(),
            secret_method: raw.client_auth.as_deref().copied(),
            assertion_audience: raw.client_assertion_audience.as_deref().copied(),
            ..OAuth::default()
        };
        if let Some(secret) = &raw.client_secret {
            oauth.client_secret = self.hidden("client_secret", secret);
        }
        if let Some(file) = &raw.client_key_file
            && let Some(pem) = self.file(file, PEM_BYTES)
        {
            self.warn_if_public(file);
            if let Err(why) = SigningKey::read(&pem) {
                self.error(file.at, why);
            }
            oauth.client_key = Some(Hidden(String::from_utf8_lossy(&pem).into_owned()));
        }
        let scopes = raw
            .scopes
            .as_ref()
            .map_or(&[][..], |scopes| &scopes.value.0);
        self.at_most(scopes, NAMES_MAX, "scopes");
        oauth.scopes = scopes
            .iter()
            .flat_map(|text| text.split_whitespace())
            .map(str::to_owned)
            .collect();
        if let (Some(typed), Some(issuer)) = (&raw.issuer, &oauth.issuer)
            && !Url::parse(issuer).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
        {
            self.error(
                typed.at,
                "`issuer` is the URL of an authorization server, such as https://login.example.com",
            );
        }
        self.check_oauth(raw, &oauth, mode.at);
        Some(oauth)
    }

    fn oauth_endpoint(&mut self, typed: Option<&Spanned<String>>) -> Option<String> {
        let typed = typed?;
        let text = self.filled(typed, typed.at, &[])?;
        if !Url::parse(&text).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
            self.error(
                typed.at,
                "an endpoint is a whole URL, such as https://login.example.com/token",
            );
        }
        Some(text)
    }

    pub(super) fn oauth_params(&mut self, typed: Option<&Entries<Option<String>>>) -> OAuthParams {
        let mut params = OAuthParams::default();
        for (name, value) in typed.into_iter().flat_map(Entries::iter) {
            let value = value
                .as_ref()
                .and_then(|value| self.filled(value, name.at, &[]));
            if let Err(why) = params.add(name, &value.unwrap_or_default()) {
                self.error(name.at, why);
            }
        }
        params
    }

    fn check_oauth(&mut self, raw: &raw::Server, oauth: &OAuth, at: Pos) {
        let (has_secret, has_key) = (raw.client_secret.is_some(), raw.client_key_file.is_some());
        if oauth.mode == OAuthMode::Exchange && oauth.audience.is_none() && oauth.scopes.is_empty()
        {
            let message = "without `audience`, some providers issue a token that opens other \
                           services too: set it to the provider's name for this server";
            self.note(at, message);
        }
        let problem = match oauth.mode {
            _ if has_secret && has_key => {
                "a client has `client_secret` or `client_key_file`, not both"
            }
            _ if raw.client_id.is_none() && (has_secret || has_key) => {
                "a client's secret or key needs its `client_id`"
            }
            OAuthMode::Client if !has_secret && !has_key => {
                "`oauth: client` needs `client_id`, and `client_secret` or `client_key_file`"
            }
            // Otherwise a server could have an assertion made for any authorization server.
            OAuthMode::IdJag if raw.issuer.is_none() || raw.client_id.is_none() => {
                "`oauth: id_jag` needs `issuer`, the URL of the server's authorization server, and `client_id`, the gateway's client there"
            }
            OAuthMode::OnBehalfOf if oauth.scopes.is_empty() => {
                "`oauth: on_behalf_of` needs `scopes`, such as `api://tickets/.default`"
            }
            OAuthMode::Exchange | OAuthMode::OnBehalfOf if raw.issuer.is_some() => {
                "a token is exchanged only at its own issuer: remove `issuer`"
            }
            OAuthMode::Exchange | OAuthMode::OnBehalfOf if oauth.named_urls().next().is_some() => {
                "a token is exchanged only at its own issuer: remove the endpoints"
            }
            _ if !has_key
                && (raw.client_key_id.is_some() || raw.client_assertion_audience.is_some()) =>
            {
                "`client_key_id` and `client_assertion_audience` need `client_key_file`"
            }
            _ if !has_secret && raw.client_auth.is_some() => "`client_auth` needs `client_secret`",
            _ => match oauth.problem() {
                Some(problem) => problem,
                None => return,
            },
        };
        self.error(at, problem);
    }

    fn hidden(&mut self, key: &str, text: &Spanned<Text>) -> Option<Hidden> {
        if text.value.is_in_clear() {
            self.secret_in_clear(key, text.at);
        }
        self.named_value(key, text, &[]).map(Hidden)
    }

    /// Reads `auth.vault_key`, and checks that `auth` has what the file's servers need.
    pub(super) fn vault(&mut self, config: &raw::Config, auth: &mut Auth) {
        let written = config.auth.0.iter().flat_map(|entry| &entry.vault_key);
        let (written, mut keys) = (Vec::from_iter(written.flat_map(|list| &list.0)), Vec::new());
        for key in &written {
            if matches!(&key.value, crate::units::Text::Literal(text) if ["/", "./", "../", "~/"].iter().any(|start| text.starts_with(start)))
            {
                self.warning(
                    key.at,
                    "this text is the key itself: if it is a path, write `{ file: … }`",
                );
            }
        }
        for (_, server) in config.servers.iter() {
            let mode = server.oauth.iter().map(|mode| {
                (
                    mode.at,
                    matches!(
                        mode.value,
                        OAuthMode::Shared | OAuthMode::Person | OAuthMode::IdJag
                    ),
                    matches!(
                        mode.value,
                        OAuthMode::Exchange | OAuthMode::OnBehalfOf | OAuthMode::IdJag
                    ),
                )
            });
            let headers = server.headers.iter().flat_map(|headers| headers.iter());
            let headers = headers.filter_map(|(_, header)| match &header.value {
                raw::Header::Caller(value) => {
                    Some((header.at, value.personal.is_some(), value.claim.is_some()))
                }
                raw::Header::Fixed(_) => None,
            });
            for (at, is_stored, needs_token) in mode.chain(headers) {
                if is_stored && written.is_empty() {
                    self.error(at, NO_VAULT_KEY);
                }
                let is_shared = server
                    .oauth
                    .iter()
                    .any(|mode| mode.at == at && mode.value == OAuthMode::Shared);
                if is_stored
                    && !is_shared
                    && !needs_token
                    && auth.is_configured()
                    && auth.for_browsers().is_none()
                {
                    let message = "people connect at a page that signs them in: set `auth.client_id`, to a client with the \
                                   redirect URI <url>/oauth/sign-in";
                    self.warning(at, message);
                }
                if needs_token && !auth.is_configured() {
                    self.error(
                        at,
                        "this takes a person's token, so the configuration needs `auth.issuer`",
                    );
                }
            }
        }
        for text in written {
            let Some(key) = self.hidden("vault_key", text) else {
                continue;
            };
            let key = Hidden(key.0.trim().to_owned());
            if key.0.len() < VAULT_KEY_BYTES_LEAST {
                let message = format!(
                    "a vault key has at least {VAULT_KEY_BYTES_LEAST} characters: make one with `openssl rand -base64 32`"
                );
                self.error(text.at, message);
            }
            if keys.len() == VAULT_KEYS_MAX {
                self.error(text.at, format!("at most {VAULT_KEYS_MAX} vault keys"));
            }
            keys.push(key);
        }
        auth.vault_keys = keys.into();
    }
}

fn forwardable(name: &str, taken: &[HeaderName]) -> Result<HeaderName, &'static str> {
    let header =
        HeaderName::from_bytes(name.as_bytes()).map_err(|_| "is not the name of a header")?;
    // Many servers read `_` as `-`.
    let dashed = |header: &HeaderName| header.as_str().replace('_', "-");
    let name = dashed(&header);
    if taken.iter().any(|own| dashed(own) == name) {
        return Err("is in `headers`, and a client must not replace it");
    }
    let is_kept = OWN_HEADERS
        .iter()
        .chain(NEVER_FORWARDED)
        .any(|kept| *kept == name)
        || NEVER_FORWARDED_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix));
    match is_kept {
        true => Err(
            "is never forwarded: it belongs to the client's credentials, its connection, or the gateway",
        ),
        false => Ok(header),
    }
}
