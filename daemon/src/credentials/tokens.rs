//! The gateway as a client of an authorization server: it registers, asks for tokens and gives them back.

use super::{
    discovery::{Metadata, lists},
    fetch::{Fetcher, is_loopback},
};
use crate::{
    clock,
    view::{Hidden, OAuth},
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::{Method, StatusCode};
use proto::http1::{FieldName, Fields};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::{
    Url,
    form_urlencoded::{Serializer, byte_serialize},
};

/// Longest token, client id or client secret, bytes.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// A token is renewed this long before it expires, or after half of a shorter life.
const EARLY_MS: u64 = 60_000;
const ASSERTION_LIFE_S: u64 = 300;

/// Who the gateway is at an authorization server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Client {
    pub id: String,
    pub secret: Option<Hidden>,
    /// The secret goes into the form, and not into `Authorization`.
    pub posts_secret: bool,
    /// The gateway has registered it itself.
    pub is_registered: bool,
}

/// What an authorization server has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tokens {
    pub access: Hidden,
    pub refresh: Option<Hidden>,
    /// Milliseconds since 1970; `None`: when the server refuses it.
    pub renew_ms: Option<u64>,
    pub expires_ms: Option<u64>,
}

impl Tokens {
    pub fn is_due(&self) -> bool {
        self.renew_ms.is_some_and(|at| at <= clock::now().unix_ms)
    }

    pub fn has_expired(&self) -> bool {
        self.expires_ms.is_some_and(|at| at <= clock::now().unix_ms)
    }
}

/// Why there is no token.
pub(super) struct NoToken {
    /// The authorization server's word, such as `invalid_grant`; empty if it has not refused.
    pub error: String,
    pub why: String,
}

impl From<String> for NoToken {
    fn from(why: String) -> Self {
        let error = String::new();
        Self { error, why }
    }
}

/// A token endpoint, and who asks there.
pub(super) struct Endpoint<'a> {
    pub fetcher: &'a Fetcher<'a>,
    pub issuer: &'a str,
    pub url: &'a str,
    pub client: &'a Client,
    /// Its secret and key count for its client, whatever was stored.
    pub oauth: &'a OAuth,
}

impl Client {
    pub fn new(id: &str, secret: Option<Hidden>, metadata: &Metadata) -> Self {
        let methods = &metadata.token_endpoint_auth_methods_supported;
        Self {
            id: id.to_owned(),
            secret,
            posts_secret: lists(methods, "client_secret_post")
                && !lists(methods, "client_secret_basic"),
            is_registered: false,
        }
    }

    /// What the gateway says about itself, in a registration and in its metadata document.
    pub fn description(redirect_uri: &str, auth_method: &str) -> Value {
        let is_native = Url::parse(redirect_uri).is_ok_and(|url| is_loopback(&url));
        json!({
            "client_name": "Tollgate",
            "redirect_uris": [redirect_uri],
            "grant_types": ["authorization_code", "refresh_token"],
            "response_types": ["code"],
            "application_type": if is_native { "native" } else { "web" },
            "token_endpoint_auth_method": auth_method,
        })
    }

    /// Registers a client (RFC 7591). Also returns when its secret expires, in milliseconds since 1970.
    pub async fn register(
        fetcher: &Fetcher<'_>,
        metadata: &Metadata,
        redirect_uri: &str,
    ) -> Result<(Self, Option<u64>), String> {
        let advice = format!(
            "register a client there with the redirect URI {redirect_uri}, and give it as `client_id` (--client-id)"
        );
        let issuer = &metadata.issuer;
        let url = (metadata.registration_endpoint.as_ref())
            .ok_or_else(|| format!("{issuer:.200} lets no client register itself: {advice}"))?;
        let wanted = ["none", "client_secret_basic", "client_secret_post"]
            .into_iter()
            .find(|method| lists(&metadata.token_endpoint_auth_methods_supported, method))
            .unwrap_or("client_secret_basic");
        let mut headers = Fields::default();
        headers.insert(FieldName::ContentType, "application/json");
        let body = Self::description(redirect_uri, wanted).to_string();
        let (status, reply) = fetcher
            .json(Method::POST, url, headers, body.into())
            .await?;
        let Some(id) = text(&reply, "client_id").filter(|_| status.is_success()) else {
            let said = refusal(status, &reply);
            return Err(format!(
                "{issuer:.200} refused the registration ({said}): {advice}"
            ));
        };
        let method = reply["token_endpoint_auth_method"].as_str();
        let method = method.unwrap_or(wanted);
        let client = Self {
            id: id.0,
            secret: text(&reply, "client_secret").filter(|_| method != "none"),
            posts_secret: method == "client_secret_post",
            is_registered: true,
        };
        let expires_s = reply["client_secret_expires_at"].as_u64();
        let expires_s = expires_s.filter(|at| *at > 0 && client.secret.is_some());
        Ok((client, expires_s.map(|at| at.saturating_mul(1_000))))
    }
}

impl Endpoint<'_> {
    /// Asks for tokens. Fields with an empty value are left out.
    pub async fn request(&self, fields: &[(&str, &str)]) -> Result<Tokens, NoToken> {
        let began_ms = clock::now().unix_ms;
        let (status, reply) = self.post(fields).await?;
        let Some(access) = text(&reply, "access_token").filter(|_| status.is_success()) else {
            let error = reply["error"].as_str();
            let error = error.filter(|_| !status.is_server_error());
            let said = refusal(status, &reply);
            return Err(NoToken {
                error: error.unwrap_or_default().to_owned(),
                why: format!("{:.200} gave no token ({said:.300})", self.issuer),
            });
        };
        let kind = reply["token_type"].as_str().unwrap_or_default();
        if kind.eq_ignore_ascii_case("dpop") {
            let why = "issues only DPoP tokens, which Tollgate cannot use";
            return Err(format!("{:.200} {why}", self.issuer).into());
        }
        let life = &reply["expires_in"];
        let life_s = life.as_f64().or_else(|| life.as_str()?.parse().ok());
        let life_ms = life_s.filter(|s| *s > 0.0).map(|s| (s * 1e3) as u64);
        let after = |ms| began_ms.saturating_add(ms);
        Ok(Tokens {
            access,
            refresh: text(&reply, "refresh_token"),
            renew_ms: life_ms.map(|ms| after(ms - EARLY_MS.min(ms / 2))),
            expires_ms: life_ms.map(after),
        })
    }

    /// Sends a form with the client's credentials.
    pub async fn post(&self, fields: &[(&str, &str)]) -> Result<(StatusCode, Value), String> {
        let (client, mut headers) = (self.client, Fields::default());
        let configured =
            Some(self.oauth).filter(|oauth| oauth.client_id.as_ref() == Some(&client.id));
        let key = configured.and_then(|oauth| oauth.client_key.as_ref());
        let secret = configured.and_then(|oauth| oauth.client_secret.as_ref());
        let mut sent = Vec::from_iter(
            secret
                .or(client.secret.as_ref())
                .map(|secret| secret.0.clone()),
        );
        let mut form = Serializer::new(String::new());
        form.extend_pairs(fields.iter().filter(|(_, value)| !value.is_empty()));
        match (key, secret.or(client.secret.as_ref())) {
            (Some(key), _) => {
                let kind = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
                form.append_pair("client_id", &client.id);
                form.append_pair("client_assertion_type", kind);
                let assertion = self.assertion(key)?;
                form.append_pair("client_assertion", &assertion);
                sent.push(assertion);
            }
            (None, Some(secret)) if !client.posts_secret => {
                let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
                let pair = format!("{}:{}", encoded(&client.id), encoded(&secret.0));
                let value = format!("Basic {}", STANDARD.encode(&pair));
                sent.push(STANDARD.encode(pair));
                headers.insert(FieldName::Authorization, &value);
            }
            (None, secret) => {
                form.append_pair("client_id", &client.id);
                form.extend_pairs(secret.map(|secret| ("client_secret", &secret.0)));
            }
        }
        headers.insert(FieldName::ContentType, "application/x-www-form-urlencoded");
        let body = form.finish().into();
        let (status, mut reply) = self
            .fetcher
            .json(Method::POST, self.url, headers, body)
            .await?;
        // Some authorization servers quote what they refuse.
        let is_secret = |name: &str| {
            name.ends_with("token") || ["code", "code_verifier", "assertion"].contains(&name)
        };
        sent.extend(
            fields
                .iter()
                .filter(|(name, _)| is_secret(name))
                .map(|(_, value)| (*value).to_owned()),
        );
        for key in ["error", "error_description"] {
            if let Some(Value::String(said)) = reply.get_mut(key)
                && (key != "error" || said.contains(|c: char| !c.is_ascii_lowercase() && c != '_'))
            {
                *said = masked(said, &sent);
            }
        }
        Ok((status, reply))
    }

    /// A JWT with which the client proves who it is (RFC 7523 §2.2).
    fn assertion(&self, key: &Hidden) -> Result<String, String> {
        let key = crate::tls::jws::SigningKey::read(key.0.as_bytes())?;
        let (id, now_s) = (&self.client.id, clock::now().unix_ms / 1_000);
        let claims = json!({
            "iss": id, "sub": id, "aud": self.issuer, "jti": random_text(), "iat": now_s, "exp": now_s + ASSERTION_LIFE_S,
        });
        let part = |value: Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let header = json!({ "alg": key.algorithm(), "typ": "JWT" });
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?);
        Ok(format!("{signed}.{signature}"))
    }
}

/// The text without these secrets, as they are and as a form has them.
fn masked(text: &str, secrets: &[String]) -> String {
    let secrets = secrets.iter().filter(|secret| !secret.is_empty());
    let spellings =
        secrets.flat_map(|secret| [byte_serialize(secret.as_bytes()).collect(), secret.clone()]);
    spellings.fold(text.to_owned(), |text, secret| text.replace(&secret, "…"))
}

/// 256 random bits.
pub(super) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(clock::random::<32>())
}

/// A value that can stand in a header.
fn text(reply: &Value, key: &str) -> Option<Hidden> {
    let text = reply[key].as_str()?;
    let fits = (1..=TOKEN_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    fits.then(|| Hidden(text.to_owned()))
}

fn refusal(status: StatusCode, reply: &Value) -> String {
    match (reply["error"].as_str(), reply["error_description"].as_str()) {
        (Some(error), Some(description)) => format!("{error:.64}: {description}"),
        (Some(error), None) => format!("{error:.64}"),
        (None, _) => status.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_secret_is_masked_as_it_is_and_as_a_form_has_it() {
        let said = super::masked(
            "bad secret a b/c in a+b%2Fc",
            &["a b/c".into(), String::new()],
        );
        assert_eq!(said, "bad secret … in …");
    }
}
