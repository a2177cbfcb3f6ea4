//! A client posts a form to an authorization server, and proves who it is (RFC 6749 §2.3.1, RFC 7523 §2.2).

use super::{Parameters, random_text};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use daemon_base::{
    clock,
    net::{
        fetch::{self, Fetcher},
        http_io::Response,
        tls::jws::SigningKey,
    },
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value, json};
use url::form_urlencoded::byte_serialize;

const ASSERTION_LIFE_S: u64 = 300;
const FORM: &str = "application/x-www-form-urlencoded";

pub struct ClientCredentials<'a> {
    pub id: &'a str,
    pub proof: ClientProof<'a>,
}

#[derive(Clone, Copy)]
pub enum ClientProof<'a> {
    /// A public client has none.
    None,
    /// A secret in `Authorization`.
    Basic(&'a str),
    /// A secret in the form.
    Post(&'a str),
    /// A JWT that is signed with the private key in `pem`, which may have the key's certificate too.
    Assertion {
        pem: &'a str,
        key_id: Option<&'a str>,
        audience: &'a str,
    },
}

impl<'a> ClientProof<'a> {
    pub fn of_secret(secret: Option<&'a str>, is_basic: bool) -> Self {
        secret.map_or(Self::None, if is_basic { Self::Basic } else { Self::Post })
    }
}

impl ClientCredentials<'_> {
    /// An error in the reply has none of the secrets that were sent, although some authorization servers quote them.
    pub async fn post(
        &self,
        fetcher: &Fetcher,
        url: &str,
        form: Parameters,
    ) -> Result<Response<Bytes>, String> {
        let id = ("client_id", self.id);
        let mut secrets = Vec::new();
        let mut authorization = None;
        let mut form = match self.proof {
            ClientProof::None => form.with([id]),
            ClientProof::Post(secret) => form.with([id, ("client_secret", secret)]),
            ClientProof::Basic(secret) => {
                let pair = STANDARD.encode(format!("{}:{}", encoded(self.id), encoded(secret)));
                authorization = Some(format!("Basic {pair}"));
                secrets.extend([pair, secret.to_owned()]);
                form
            }
            ClientProof::Assertion {
                pem,
                key_id,
                audience,
            } => form.with([
                id,
                (
                    "client_assertion_type",
                    "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                ),
                ("client_assertion", &self.assertion(pem, key_id, audience)?),
            ]),
        };
        let authorization = authorization.as_deref();
        let mut reply = fetcher
            .post(url, FORM, authorization, form.encoded().into())
            .await?;
        // The Python SDK 1.x wants the id in the form beside the header, and Okta takes it for a second credential. Both say
        // so before they look at the grant, so nothing is spent.
        let said = fetch::json(&reply)["error_description"]
            .as_str()
            .unwrap_or_default()
            .to_lowercase();
        let corrected = match self.proof {
            ClientProof::Basic(_) if said.contains("missing client_id") => Some(id),
            ClientProof::Assertion { .. } if said.contains("multiple client credentials") => {
                Some(("client_id", ""))
            }
            _ => None,
        };
        if corrected.is_some() && reply.status.is_client_error() {
            form = form.with(corrected);
            reply = fetcher
                .post(url, FORM, authorization, form.encoded().into())
                .await?;
        }
        // The official SDKs leave out the percent-encoding of RFC 6749 §2.3.1, so a server that lacks it works with them.
        if let ClientProof::Basic(secret) = self.proof
            && (reply.status == 401 || fetch::json(&reply)["error"] == "invalid_client")
            && let pair = STANDARD.encode(format!("{}:{secret}", self.id))
            && !secrets.contains(&pair)
        {
            let authorization = format!("Basic {pair}");
            secrets.push(pair);
            reply = fetcher
                .post(url, FORM, Some(&authorization), form.encoded().into())
                .await?;
        }
        let is_secret = |name: &str| {
            ["token", "code", "verifier", "assertion", "secret"]
                .iter()
                .any(|ending| name.ends_with(ending))
        };
        secrets.extend(
            form.0
                .into_iter()
                .filter(|(name, _)| is_secret(name))
                .map(|(_, value)| value),
        );
        let mut body = fetch::json(&reply);
        for key in ["error", "error_description"] {
            if let Some(Value::String(said)) = body.get_mut(key)
                && (key != "error" || said.contains(|c: char| !c.is_ascii_lowercase() && c != '_'))
            {
                *said = masked(said, &secrets);
                reply.body = body.to_string().into();
            }
        }
        Ok(reply)
    }

    fn assertion(&self, pem: &str, key_id: Option<&str>, audience: &str) -> Result<String, String> {
        let key = SigningKey::read(pem.as_bytes())?;
        let now_s = clock::now().unix_ms / 1_000;
        let mut header = json!({ "alg": key.algorithm(), "typ": "JWT" });
        let mut claims = json!({
            "iss": self.id, "sub": self.id, "aud": audience, "jti": random_text(), "iat": now_s, "exp": now_s + ASSERTION_LIFE_S,
        });
        if let Some(key_id) = key_id {
            header["kid"] = key_id.into();
        }
        // Entra finds the key by its certificate's thumbprint, and documents `nbf` for such an assertion.
        if let Ok(certificate) = CertificateDer::from_pem_slice(pem.as_bytes()) {
            header["x5t"] = URL_SAFE_NO_PAD
                .encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &certificate))
                .into();
            claims["nbf"] = now_s.into();
        }
        let signed = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes())?);
        Ok(format!("{signed}.{signature}"))
    }
}

fn encoded(text: &str) -> String {
    byte_serialize(text.as_bytes()).collect()
}

/// The text without these secrets, as they are and as a form has them.
fn masked(text: &str, secrets: &[String]) -> String {
    let secrets = secrets.iter().filter(|secret| !secret.is_empty());
    let spellings = secrets.flat_map(|secret| [encoded(secret), secret.clone()]);
    spellings.fold(text.to_owned(), |text, secret| text.replace(&secret, "…"))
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
