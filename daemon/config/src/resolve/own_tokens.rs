//! `auth.own_tokens` and `auth.clients`, and what cannot work with them.

use super::Resolver;
use crate::raw;
use daemon_base::view::Auth;
use proto::{doc::Pos, oauth::ClientList};

const CLIENTS_MAX: usize = 64;
/// Providers at which anybody in the world can have an account.
const PUBLIC_PROVIDERS: [&str; 4] = [
    "https://accounts.google.com",
    "https://appleid.apple.com",
    "https://gitlab.com",
    // The tenant of personal Microsoft accounts.
    "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad",
];

/// Why a grant for `everyone` may be for far more people than its author means.
pub fn public_provider(auth: &Auth) -> Option<String> {
    let issuer = &auth.with_own_tokens()?.name;
    let is_public = PUBLIC_PROVIDERS.iter().any(|own| issuer.starts_with(own));
    is_public.then(|| {
        format!(
            "anybody in the world can have an account at {issuer}, so `everyone` means anybody: name a claim that only your people have, such as Google's `hd`"
        )
    })
}

impl Resolver<'_> {
    /// The clients of an issuer with `own_tokens`. `at` is the place of its name.
    pub(super) fn own_tokens(&mut self, raw: &raw::Issuer, at: Pos) -> Option<ClientList> {
        if !raw.own_tokens {
            if let Some(clients) = &raw.clients {
                self.error(clients.at, "`clients` needs `own_tokens: true`");
            }
            if let Some(life) = &raw.sign_in_max {
                self.error(life.at, "`sign_in_max` needs `own_tokens: true`: the provider decides how long its own tokens last");
            }
            return None;
        }
        if raw.client_id.is_none() {
            self.error(at, "`own_tokens` needs `client_id`: register one client at the provider, with the redirect URI <url>/oauth/sign-in");
        }
        if let Some(lend) = &raw.lend {
            self.error(
                lend.at,
                "`own_tokens` takes the place of `lend`: remove `lend`",
            );
        }
        let Some(written) = &raw.clients else {
            return Some(ClientList::default());
        };
        self.at_most(&written.0, CLIENTS_MAX, "clients");
        if written.0.is_empty() {
            self.error(
                written.at,
                "with an empty `clients` nobody could sign in: name one, or remove the key",
            );
        }
        let mut list = ClientList::empty();
        for entry in &written.0 {
            if let Err(why) = list.add(self.with_variables(entry).trim()) {
                self.error(entry.at, why);
            }
        }
        Some(list)
    }

    /// Checks what `own_tokens` needs of the rest of the configuration.
    pub(super) fn check_own_tokens(&mut self, config: &raw::Config, is_alone: bool) {
        let has_own_tokens = config.auth.0.iter().any(|entry| entry.own_tokens);
        let programs = config.auth.0.iter().flat_map(|entry| &entry.programs);
        for (place, takes) in programs.filter(|takes| takes.value).enumerate() {
            if !has_own_tokens {
                self.error(takes.at, "`programs` needs an issuer with `own_tokens: true`: without one, programs ask their provider themselves, so remove the key");
            } else if place > 0 {
                self.error(
                    takes.at,
                    "only one issuer can have `programs`: remove it here",
                );
            }
        }
        let mut entries = config.auth.0.iter();
        let Some(issuer) = entries.find_map(|own| own.issuer.as_ref().filter(|_| own.own_tokens))
        else {
            return;
        };
        if !is_alone
            && config
                .auth
                .0
                .iter()
                .all(|own| own.vault_key.iter().all(|keys| keys.0.is_empty()))
        {
            self.error(issuer.at, "in a cluster, `own_tokens` needs the same `auth.vault_key` on all nodes: make one with `openssl rand -base64 32`");
        }
    }
}
