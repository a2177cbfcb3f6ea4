//! The gateway's own access tokens. Each has its person's claims, sealed with the vault key, so any
//! node checks it without asking anybody.
//!
//! ```text
//! tga_ base64url( the vault's seal of { "expires_ms": …, "claims": …, "sign_in": … } )
//! ```

use super::{Identities, TokenError};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    hash::fingerprint,
    lock,
    seal::{secret::SecretKeys, vault},
    view::{Auth, Hidden, Identity, Issuer, SignInTag},
};
use proto::{
    identity::{Accepted, Claims, Refusal},
    oauth::ACCESS_PREFIX,
};
use proto_ledger::time::rfc3339;
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// A later format takes another context.
const CONTEXT: [&str; 1] = ["access token 1"];

/// A token with short lists in place of its groups asks for its person's record again after this.
const RECORD_PAUSE_MS: u64 = 30_000;
/// A token that has taken claims from the record reads them again after this.
const COMPLETED_MS: u64 = 3_600_000;

/// What an access token says.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AccessToken {
    pub expires_ms: u64,
    /// With `iss`, `sub`, `aud`, `scope` and `client_id`.
    pub claims: Claims,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<SignInTag>,
}

impl AccessToken {
    pub fn seal(&self, key: &Hidden) -> String {
        let json = serde_json::json!(self).to_string().into_bytes();
        let sealed = URL_SAFE_NO_PAD.encode(vault::seal(key, &CONTEXT, json));
        format!("{ACCESS_PREFIX}{sealed}")
    }

    pub fn identity(&self, issuer: &Issuer, is_withdrawn: Arc<AtomicBool>) -> Identity {
        let accepted = Accepted {
            subject: self.claims.text("sub").unwrap_or_default().to_owned(),
            expires_ms: self.expires_ms,
        };
        Identity {
            sign_in: self.sign_in.clone().unwrap_or_default(),
            ..super::identity(issuer, self.claims.clone(), &accepted, is_withdrawn)
        }
    }
}

#[derive(Default)]
pub(super) struct TokenKeys {
    data_dir: Option<PathBuf>,
    /// The key that a single gateway without a vault key has made for itself.
    own: OnceLock<Arc<[Hidden]>>,
    /// By a key's fingerprint: the flag that ends the tokens which it has opened.
    withdrawals: Mutex<HashMap<String, Arc<AtomicBool>>>,
}

impl TokenKeys {
    pub fn new(data_dir: Option<PathBuf>) -> Self {
        Self {
            data_dir,
            ..Self::default()
        }
    }

    fn of(&self, auth: &Auth) -> Result<Arc<[Hidden]>, String> {
        if !auth.vault_keys.is_empty() {
            return Ok(auth.vault_keys.clone());
        }
        if let Some(own) = self.own.get() {
            return Ok(own.clone());
        }
        let data_dir = self
            .data_dir
            .as_ref()
            .ok_or(daemon_base::view::NO_VAULT_KEY)?;
        let key = SecretKeys::new(&auth.vault_keys, data_dir).first();
        let key = key.map_err(|error| {
            format!("secrets.key in the data directory cannot be used: {error}")
        })?;
        Ok(self.own.get_or_init(|| [key].into()).clone())
    }

    /// Ends the tokens of the keys that this configuration no longer has.
    pub fn follow(&self, auth: &Auth) {
        lock(&self.withdrawals).retain(|known, is_withdrawn| {
            let keys = auth.with_own_tokens().and_then(|_| self.of(auth).ok());
            let is_kept = keys
                .iter()
                .flat_map(|keys| keys.iter())
                .any(|key| fingerprint(&key.0) == *known);
            is_withdrawn.store(!is_kept, Relaxed);
            is_kept
        });
    }
}

impl Identities {
    /// The first seals tokens and sign-ins, and all open them. Errors: a sentence for the operator.
    pub(in crate::auth) fn token_keys(&self, auth: &Auth) -> Result<Arc<[Hidden]>, String> {
        self.token_keys.of(auth)
    }

    /// Checks what follows the prefix of an access token, all but its audience.
    pub(super) async fn open_own<'a>(
        &self,
        auth: &'a Auth,
        sealed: &str,
        at_ms: u64,
    ) -> Result<(&'a Arc<Issuer>, Identity), TokenError> {
        let why = "the token looks like one of a gateway's own, and `auth.own_tokens` is not set";
        let issuer = auth
            .with_own_tokens()
            .ok_or_else(|| Refusal::new("form", why))?;
        let keys = self.token_keys(auth).map_err(TokenError::Unavailable)?;
        let opened = URL_SAFE_NO_PAD.decode(sealed).ok().and_then(|sealed| {
            let (json, place) = vault::open(&keys, &CONTEXT, &sealed)?;
            Some((
                serde_json::from_slice::<AccessToken>(&json).ok()?,
                &keys[place],
            ))
        });
        let why = "no key of `auth.vault_key` opens the token: it was cut or changed, its key was removed, or the nodes have different keys";
        let (mut token, key) = opened.ok_or_else(|| Refusal::new("signature", why))?;
        if token.claims.text("iss") != Some(&*issuer.name) {
            let why = "the token's person is of another issuer than the one with `own_tokens`";
            return Err(Refusal::new("issuer", why).into());
        }
        if at_ms >= token.expires_ms {
            let why = format!("the token expired at {}", rfc3339(token.expires_ms));
            return Err(Refusal::new("expired", why).into());
        }
        let withdrawals = &self.token_keys.withdrawals;
        let is_withdrawn = lock(withdrawals)
            .entry(fingerprint(&key.0))
            .or_default()
            .clone();
        let mut checked_until_ms = token.expires_ms;
        if token.claims.is_shortened() || token.claims.needs_record() {
            let person = super::key_of(&token.claims).unwrap_or_default();
            let restoring = self.directory.restore(auth, &person, &mut token.claims);
            if let Some(until_ms) = Box::pin(restoring).await {
                checked_until_ms = checked_until_ms.min(until_ms).min(at_ms + COMPLETED_MS);
            }
            // The record gets a hidden claim at the first sign-in after a revocation needs it.
            let has_hidden = token.claims.hidden().next().is_some();
            if token.claims.is_shortened() || token.claims.needs_record() || has_hidden {
                checked_until_ms = checked_until_ms.min(at_ms + RECORD_PAUSE_MS);
            }
        }
        let identity = Identity {
            checked_until_ms,
            ..token.identity(issuer, is_withdrawn)
        };
        Ok((issuer, identity))
    }
}
