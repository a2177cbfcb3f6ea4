//! An issuer that signs whatever a test wants, and fails when it is told to.

use crate::{
    hang, pause,
    scripted::{Scripted, reply},
    unix_ms,
};
use aws_lc_rs::{
    hmac,
    rand::SystemRandom,
    rsa::KeySize,
    signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::Write,
    sync::{Arc, Mutex},
};

pub fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn now_s() -> u64 {
    unix_ms() / 1_000
}

pub enum Pair {
    Rsa(RsaKeyPair),
    Ec(EcdsaKeyPair),
    Ed(Ed25519KeyPair),
}

pub struct Key {
    pair: Pair,
    pub algorithm: &'static str,
    pub id: String,
}

impl Key {
    pub fn new(algorithm: &'static str, id: &str) -> Self {
        let curve = |curve| Pair::Ec(EcdsaKeyPair::generate(curve).unwrap());
        let pair = match algorithm {
            "ES256" => curve(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            "ES384" => curve(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            "EdDSA" => Pair::Ed(Ed25519KeyPair::generate().unwrap()),
            _ => Pair::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).unwrap()),
        };
        let id = id.into();
        Self {
            pair,
            algorithm,
            id,
        }
    }

    pub fn public(&self) -> &[u8] {
        match &self.pair {
            Pair::Rsa(pair) => pair.public_key().as_ref(),
            Pair::Ec(pair) => pair.public_key().as_ref(),
            Pair::Ed(pair) => pair.public_key().as_ref(),
        }
    }

    pub fn jwk(&self) -> Value {
        let (public, kid) = (self.public(), &self.id);
        match &self.pair {
            // In the DER of a key of 2,048 bits, the modulus follows nine bytes.
            Pair::Rsa(_) => {
                json!({ "kid": kid, "kty": "RSA", "n": encoded(&public[9..265]), "e": "AQAB" })
            }
            Pair::Ec(_) => {
                let (x, y) = public[1..].split_at(public.len() / 2);
                let curve = format!("P-{}", x.len() * 8);
                json!({ "kid": kid, "kty": "EC", "crv": curve, "x": encoded(x), "y": encoded(y) })
            }
            Pair::Ed(_) => {
                json!({ "kid": kid, "kty": "OKP", "crv": "Ed25519", "x": encoded(public) })
            }
        }
    }

    /// Signs these texts as the header's `alg` says, as far as this key can.
    pub fn sign_texts(&self, header: &str, claims: &str) -> String {
        let signed = format!("{}.{}", encoded(header), encoded(claims));
        let (bytes, random) = (signed.as_bytes(), SystemRandom::new());
        let header: Value = serde_json::from_str(header).unwrap_or_default();
        let signature = match (header["alg"].as_str().unwrap_or_default(), &self.pair) {
            ("none", _) => String::new(),
            ("HS256", _) => encoded(hmac::sign(
                &hmac::Key::new(hmac::HMAC_SHA256, self.public()),
                bytes,
            )),
            (_, Pair::Ec(pair)) => encoded(pair.sign(&random, bytes).unwrap()),
            (_, Pair::Ed(pair)) => encoded(pair.sign(bytes)),
            (algorithm, Pair::Rsa(pair)) => {
                let padding: &'static dyn signature::RsaEncoding = match algorithm {
                    "RS384" => &signature::RSA_PKCS1_SHA384,
                    "RS512" => &signature::RSA_PKCS1_SHA512,
                    "PS256" => &signature::RSA_PSS_SHA256,
                    "PS384" => &signature::RSA_PSS_SHA384,
                    "PS512" => &signature::RSA_PSS_SHA512,
                    _ => &signature::RSA_PKCS1_SHA256,
                };
                let mut made = [0; 256];
                pair.sign(padding, &random, bytes, &mut made).unwrap();
                encoded(made)
            }
        };
        format!("{signed}.{signature}")
    }

    /// `header` changes the usual one.
    pub fn sign(&self, header: &Value, claims: &Value) -> String {
        let header = changed(json!({ "alg": self.algorithm, "kid": self.id }), header);
        self.sign_texts(&header.to_string(), &claims.to_string())
    }
}

/// An object with these members set, and without those that are null there.
pub fn changed(mut object: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().into_iter().flatten() {
        object[name] = value.clone();
    }
    object
        .as_object_mut()
        .unwrap()
        .retain(|_, value| !value.is_null());
    object
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Fault {
    #[default]
    None,
    /// It closes every connection.
    Down,
    /// It answers nothing until the gateway gives up.
    Hangs,
    /// It answers after half a second.
    Slow,
    HtmlKeys,
    EndlessKeys,
}

/// Gets a form and the usual answer, and returns another answer. One with `error` has the status 400.
pub type Grants = Box<dyn FnMut(&Value, &Value) -> Value + Send>;

#[derive(Default)]
pub struct State {
    pub keys: Vec<Value>,
    pub fault: Fault,
    /// Whether its replies may be cached for five minutes only.
    pub is_short_lived: bool,
    /// Changes its metadata.
    pub metadata: Value,
    /// What its token and introspection endpoints answer.
    pub answer: Value,
    /// By path: the status and the body that it answers instead. An empty status closes the
    /// connection.
    pub replies: BTreeMap<&'static str, (&'static str, String)>,
    /// The path of each request.
    pub asked: Vec<String>,
    /// The form of each request for a token, with its header `Authorization` under that name.
    pub forms: Vec<Value>,
    pub grants: Option<Grants>,
}

pub struct Issuer {
    pub url: String,
    pub key: Key,
    pub state: Arc<Mutex<State>>,
}

impl Issuer {
    pub fn start() -> Self {
        Self::at("", Key::new("ES256", "k1"))
    }

    /// With a path, behind which alone its metadata lies.
    pub fn at(path: &'static str, key: Key) -> Self {
        let keys = vec![key.jwk()];
        let state = Arc::new(Mutex::new(State {
            keys,
            ..State::default()
        }));
        let shared = state.clone();
        let server = Scripted::start(move |head, form, stream| {
            let asked = head.split(' ').nth(1).unwrap();
            let origin = format!("http://{}", stream.local_addr().unwrap());
            let mut state = shared.lock().unwrap();
            state.asked.push(asked.into());
            let discovery = format!(
                "{}/.well-known/openid-configuration",
                path.trim_end_matches('/')
            );
            let cache_control = if state.is_short_lived {
                "\r\nCache-Control: max-age=300"
            } else {
                ""
            };
            let document = match asked {
                "/keys" => Some(json!({ "keys": state.keys })),
                "/token" | "/introspect" => Some(state.answer.clone()),
                _ if asked == discovery => {
                    let usual = json!({
                        "issuer": format!("{origin}{path}"),
                        "jwks_uri": format!("{origin}/keys"),
                        "authorization_endpoint": format!("{origin}/authorize"),
                        "token_endpoint": format!("{origin}/token"),
                        "introspection_endpoint": format!("{origin}/introspect"),
                    });
                    Some(changed(usual, &state.metadata))
                }
                _ => None,
            };
            let fault = state.fault;
            let mut instead = state.replies.get(asked).cloned();
            if asked == "/token" && form.is_object() {
                let mut fields = head.lines().filter_map(|line| line.split_once(": "));
                let header = fields.find(|(name, _)| name.eq_ignore_ascii_case("authorization"));
                let header = json!({ "Authorization": header.map(|(_, value)| value) });
                state.forms.push(changed(form.clone(), &header));
                let usual = state.answer.clone();
                if let Some(grants) = state.grants.as_mut().filter(|_| instead.is_none()) {
                    let answer = grants(form, &usual);
                    let status = answer.get("error").map_or("200 OK", |_| "400 Bad Request");
                    instead = Some((status, answer.to_string()));
                }
            }
            drop(state);
            if let Fault::Slow = fault {
                pause(std::time::Duration::from_millis(500));
            }
            match instead {
                Some(("", _)) => return,
                Some((status, body)) => return reply(stream, status, "application/json", body),
                None => {}
            }
            match (fault, asked, document) {
                (Fault::Down, ..) => {}
                (Fault::Hangs, ..) => hang(),
                (Fault::HtmlKeys, "/keys", _) => {
                    reply(stream, "200 OK", "text/html", "<h1>Sign in</h1>")
                }
                (Fault::EndlessKeys, "/keys", _) => {
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n{\"keys\":[");
                    let _ = (0..4_096).try_for_each(|_| stream.write_all(&[b' '; 4_096]));
                }
                (_, _, Some(document)) => {
                    let kind = format!("application/json{cache_control}");
                    reply(stream, "200 OK", &kind, document.to_string())
                }
                (_, _, None) => reply(stream, "404 Not Found", "text/plain", ""),
            }
        });
        let url = format!("http://{}{path}", server.address);
        Self { url, key, state }
    }

    pub fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock().unwrap());
    }

    /// How many requests had a path that begins so.
    pub fn asked(&self, start: &str) -> usize {
        let state = self.state.lock().unwrap();
        state
            .asked
            .iter()
            .filter(|path| path.starts_with(start))
            .count()
    }

    /// The requests for a token that have this value in some field.
    pub fn forms(&self, value: &str) -> Vec<Value> {
        let mut forms = self.state.lock().unwrap().forms.clone();
        forms.retain(|form| {
            form.as_object()
                .unwrap()
                .values()
                .any(|field| field == value)
        });
        forms
    }

    /// Those of a new token of alice for the audience `gate`, with these changes.
    pub fn claims(&self, changes: &Value) -> Value {
        let (now, id) = (now_s(), encoded(daemon_base::clock::random::<8>()));
        let usual = json!({ "iss": self.url, "sub": "alice", "aud": "gate", "iat": now, "exp": now + 600, "jti": id });
        changed(usual, changes)
    }

    pub fn token(&self, changes: Value) -> String {
        self.key.sign(&Value::Null, &self.claims(&changes))
    }

    /// `auth` for [`Issuer::token`].
    pub fn auth(&self) -> Value {
        json!({ "issuer": self.url, "audience": "gate" })
    }
}
