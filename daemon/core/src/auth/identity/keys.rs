//! An issuer's public keys (RFC 7517).

use jsonwebtoken::{Algorithm, DecodingKey, crypto};
use proto::identity::Jwt;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

/// Most keys of one issuer.
pub(super) const KEYS_MAX: usize = 64;

/// The public parts of a key that signatures are checked with.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

struct Key {
    jwk: Jwk,
    decoded: DecodingKey,
    /// Shared with the tokens that it has verified.
    is_withdrawn: Arc<AtomicBool>,
}

#[derive(Default)]
pub(super) struct KeySet(Vec<Key>);

pub(super) enum Signature {
    /// With the flag that is set when its key is withdrawn.
    Good(Arc<AtomicBool>),
    Bad,
    /// A newer set may have its key.
    UnknownKey,
}

impl KeySet {
    /// Reads key by key, so that an odd one does not lose the rest. Keys of `before` keep their tokens.
    pub(super) fn read(set: &Value, before: Option<&Self>) -> Self {
        let listed = set["keys"].as_array().into_iter().flatten();
        let keys = listed.filter_map(|listed| {
            let verifies = |uses: &Vec<Value>| uses.iter().any(|used| used == "verify");
            let signs = listed.get("use").is_none_or(|used| used == "sig")
                && listed["key_ops"].as_array().is_none_or(verifies);
            let jwk = Jwk::deserialize(listed).ok().filter(|_| signs)?;
            let same = before.and_then(|before| before.0.iter().find(|key| key.jwk == jwk));
            Some(Key {
                decoded: decode(&jwk)?,
                is_withdrawn: same.map(|key| key.is_withdrawn.clone()).unwrap_or_default(),
                jwk,
            })
        });
        Self(keys.take(KEYS_MAX).collect())
    }

    /// As [`KeySet::read`] takes it.
    pub(super) fn to_value(&self) -> Value {
        let keys: Vec<_> = self.0.iter().map(|key| &key.jwk).collect();
        serde_json::json!({ "keys": keys })
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter_map(|key| key.jwk.kid.as_ref())
    }

    /// Ends the tokens of the keys that `next` does not have.
    pub(super) fn withdraw_for(&self, next: Option<&Self>) {
        for key in &self.0 {
            let mut kept = next.into_iter().flat_map(|next| &next.0);
            if !kept.any(|kept| Arc::ptr_eq(&kept.is_withdrawn, &key.is_withdrawn)) {
                key.is_withdrawn.store(true, Relaxed);
            }
        }
    }

    pub(super) fn check(&self, jwt: &Jwt<'_>) -> Signature {
        let is_named = |key: &&Key| jwt.key_id.is_none() || key.jwk.kid == jwt.key_id;
        let has_signed = |key: &&Key| {
            let Jwk { kty, crv, alg, .. } = &key.jwk;
            let (signed, decoded) = (jwt.signed.as_bytes(), &key.decoded);
            jwt.fits(kty, crv.as_deref(), alg.as_deref())
                && jwt.algorithm.parse::<Algorithm>().is_ok_and(|algorithm| {
                    crypto::verify(jwt.signature, signed, decoded, algorithm).unwrap_or(false)
                })
        };
        match self.0.iter().filter(is_named).find(has_signed) {
            Some(key) => Signature::Good(key.is_withdrawn.clone()),
            None if jwt.key_id.is_some() && self.0.iter().any(|key| is_named(&key)) => {
                Signature::Bad
            }
            None => Signature::UnknownKey,
        }
    }
}

fn decode(jwk: &Jwk) -> Option<DecodingKey> {
    // Some providers pad what RFC 7518 wants without padding.
    let part = |part: &Option<String>| Some(part.as_deref()?.trim_end_matches('=').to_owned());
    let decoded = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
        ("RSA", None) => DecodingKey::from_rsa_components(&part(&jwk.n)?, &part(&jwk.e)?),
        ("EC", Some("P-256" | "P-384")) => {
            DecodingKey::from_ec_components(&part(&jwk.x)?, &part(&jwk.y)?)
        }
        ("OKP", Some("Ed25519")) => {
            DecodingKey::from_ed_components(&part(&jwk.x).filter(|x| x.len() == 43)?)
        }
        _ => return None,
    };
    decoded.ok()
}
