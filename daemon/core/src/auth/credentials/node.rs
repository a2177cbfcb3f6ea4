//! What operators and people do with a gateway's credentials: connect, and enter keys. A sign-in that one node begins,
//! any other can finish.

use super::{
    Credentials, Problem,
    authorize::{self, Callback, parameter},
    discovery,
    record::{self, Record},
    registration, vault,
};
use crate::auth::oauth::is_same;
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    net::fetch::Fetcher,
    view::{Hidden, HttpTarget, OAuthMode, View},
};
use proto::{
    admin::connections::{ConnectLink, ConnectionState},
    identity::Claims,
};
use std::sync::Arc;

const LOG: &str = "daemon::credentials::node";

pub const CALLBACK: &str = "/oauth/callback";
pub(super) const CLIENT_DOCUMENT: &str = "/oauth/client.json";
/// Longest personal key, bytes.
pub(super) const KEY_BYTES_MAX: usize = 3 << 10;

/// The holder that stands for a person, by the hash of issuer and subject.
pub fn person_holder(key: &str) -> String {
    format!("person/{key}")
}

/// The holder that stands for a grant with a token.
pub fn grant_holder(id: &str) -> String {
    format!("grant/{id}")
}

/// Who connects.
#[derive(Clone)]
pub struct Holder {
    pub key: String,
    /// What operators see.
    pub name: String,
}

/// What a person is shown before they connect.
#[derive(Default)]
pub(super) struct Outlook {
    pub is_connected: bool,
    /// Something is stored that disconnecting would delete.
    pub is_stored: bool,
    /// Why the connection has ended, or why it will.
    pub remark: Option<String>,
    /// The authorization server; `None`: only keys are asked for.
    pub issuer: Option<String>,
    pub scopes: Vec<String>,
}

/// A cookie of the browser that has come back from an authorization server.
pub(super) struct BrowserNonce {
    pub nonce: String,
    /// Its person's sign-in at the gateway still holds.
    pub is_current: bool,
}

/// A sign-in that has ended well.
pub(super) struct NewConnection {
    pub server: String,
    pub holder: String,
    pub warning: Option<String>,
}

/// Names a person at a server, and only the gateway can make it. It is no secret: it opens nothing without that person.
fn tag(vault_key: &Hidden, server: &str, person: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, vault_key.0.as_bytes());
    let tag = hmac::sign(&key, format!("link {server} {person}").as_bytes());
    hex::encode(&tag.as_ref()[..10])
}

impl Credentials {
    /// Where the person with this key connects a server. `base` is the gateway's URL.
    pub fn link(&self, base: &str, server: &str, person: &str) -> String {
        let query = self
            .store
            .keys()
            .map(|keys| format!("?for={}", tag(&keys[0], server, person)));
        format!("{base}/connect/{server}{}", query.unwrap_or_default())
    }

    /// Whether a link with this tag was made for this person.
    pub(super) fn is_for(&self, theirs: &str, server: &str, person: &str) -> bool {
        let keys = self.store.keys().unwrap_or_default();
        keys.iter()
            .any(|key| is_same(&tag(key, server, person), theirs))
    }

    /// Whether the person with this key has connected a server, and entered all its keys.
    pub(in crate::auth) async fn is_connected(
        self: &Arc<Self>,
        target: &HttpTarget,
        person: &str,
    ) -> Result<bool, Problem> {
        let holder = person_holder(person);
        self.run(target, async move |this, target| {
            let (record, _) = this.place(&target, &holder).read().await?;
            let row = vault::row(&holder, record, target.oauth(), this.store.now_ms());
            let mut headers = target.auth.iter().flat_map(|auth| &auth.personal);
            Ok(matches!(
                row.state,
                ConnectionState::Connected | ConnectionState::NeedsScopes
            ) && headers.all(|header| row.keys.iter().any(|key| *key == header.name.as_str())))
        })
        .await
    }

    pub(super) async fn outlook(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: String,
    ) -> Result<Outlook, Problem> {
        self.run(target, async move |this, target| {
            let (record, _) = this.place(&target, &holder).read().await?;
            let row = vault::row(&holder, record.clone(), target.oauth(), this.store.now_ms());
            let mut outlook = Outlook {
                is_connected: matches!(
                    row.state,
                    ConnectionState::Connected | ConnectionState::NeedsScopes
                ),
                is_stored: row.since.is_some() || row.reason.is_some(),
                remark: row.remark(),
                ..Outlook::default()
            };
            if let Some(oauth) = target
                .oauth()
                .filter(|oauth| oauth.mode == OAuthMode::Person)
            {
                let fetcher = Fetcher::of_authorization_server(&target).await?;
                let provider = discovery::required(&target, &fetcher, oauth, None).await?;
                outlook.scopes = record.scopes_at(&provider, oauth);
                outlook.issuer = Some(provider.issuer);
            }
            Ok(outlook)
        })
        .await
    }

    /// Goes through the steps of a sign-in that need no browser, without registering or storing anything.
    pub async fn rehearse(self: &Arc<Self>, target: &HttpTarget) -> Result<(), Problem> {
        self.run(target, async move |_, target| {
            let Some(oauth) = target
                .oauth()
                .filter(|oauth| matches!(oauth.mode, OAuthMode::Shared | OAuthMode::Person))
            else {
                return Ok(());
            };
            let fetcher = Fetcher::of_authorization_server(&target).await?;
            let provider = discovery::required(&target, &fetcher, oauth, None).await?;
            provider.authorization_endpoint(&fetcher, oauth)?;
            if oauth.client_id.is_none() && !provider.metadata.client_id_metadata_document_supported
            {
                registration::endpoint(&provider)
                    .map_err(|why| registration::advice(&why, &format!("<url>{CALLBACK}")))?;
            }
            Ok(())
        })
        .await
    }

    /// Begins a sign-in at the server's authorization server, and returns the link to it. `base` is the gateway's URL.
    /// With `browser`, only a browser that has this cookie can finish it.
    pub async fn begin(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: Holder,
        base: &str,
        browser: Option<Hidden>,
    ) -> Result<String, Problem> {
        Ok(self
            .begin_at(target, holder, base, browser, false)
            .await?
            .link)
    }

    /// As [`Self::begin`]. `has_default_host`: `base` is only the listener's address, which the provider's habits may respell.
    pub async fn begin_at(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: Holder,
        base: &str,
        browser: Option<Hidden>,
        has_default_host: bool,
    ) -> Result<ConnectLink, Problem> {
        let named = format!("{} {}", target.server, holder.key);
        let callback = Callback {
            redirect_uri: format!("{base}{CALLBACK}"),
            state: self.seal("state", &named)?,
            document: Some(format!("{base}{CLIENT_DOCUMENT}")),
            has_default_host,
            browser,
        };
        self.run(target, async move |this, target| {
            let place = this.place(&target, &holder.key);
            let oauth = target.oauth().cloned().unwrap_or_default();
            let (link, pending) =
                authorize::begin(&place, &holder.name, &oauth, None, callback).await?;
            Ok(ConnectLink {
                link,
                redirect_uri: pending.redirect_uri,
            })
        })
        .await
    }

    /// Finishes a sign-in with the query of its callback and the nonces in its browser's cookies.
    pub(super) async fn finish(
        self: &Arc<Self>,
        view: &View,
        query: String,
        nonces: Vec<BrowserNonce>,
    ) -> Result<NewConnection, Problem> {
        let unknown = || {
            Problem::NotConnected(
                "This link was used already, or a newer one has replaced it.".into(),
            )
        };
        let state = parameter(&query, "state").ok_or_else(unknown)?;
        let named = self.unseal("state", &state).ok_or_else(unknown)?;
        let (server, holder) = named.split_once(' ').ok_or_else(unknown)?;
        let target = view.servers.get(server).and_then(|server| server.http());
        let holder = holder.to_owned();
        self.run(target.ok_or_else(unknown)?, async move |this, target| {
            let place = this.place(&target, &holder);
            let pending = authorize::take_pending(&place, &state)
                .await?
                .ok_or_else(unknown)?;
            if let Some(ours) = &pending.browser {
                check_browser(ours, &nonces).map_err(|why| Problem::NotConnected(why.into()))?;
            }
            let oauth = target.oauth().cloned().unwrap_or_default();
            let warning = authorize::finish(&place, &oauth, pending, &query).await?;
            this.changed(&target, &holder);
            tracing::info!(target: LOG, server = %target.server, holder, warning, "connected");
            Ok(NewConnection {
                server: target.server.to_string(),
                holder,
                warning,
            })
        })
        .await
    }

    /// Stores personal keys, by the names of their headers.
    pub async fn enter_keys(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: Holder,
        keys: Vec<(String, Hidden)>,
    ) -> Result<(), Problem> {
        self.run(target, async move |this, target| {
            let enter = |record: &mut Record| {
                record.keys.extend(keys.iter().cloned());
                (record.name, record.since_ms) = (holder.name.clone(), this.store.now_ms());
                record.first_since_ms = None;
            };
            this.place(&target, &holder.key).update(enter).await?;
            this.changed(&target, &holder.key);
            Ok(())
        })
        .await
    }

    /// Adds a person's [`Claims::summary`] to their record, if there is one.
    pub(super) async fn note_names(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: String,
        names: Option<Claims>,
    ) -> Result<(), Problem> {
        self.run(target, async move |this, target| {
            let note = |record: &mut Record| {
                if *record != Record::default() {
                    record.names.clone_from(&names);
                }
            };
            this.place(&target, &holder).update(note).await.map(drop)
        })
        .await
    }

    /// A text for a browser to keep, which every node can open for the same purpose.
    pub(super) fn seal(&self, purpose: &str, text: &str) -> Result<String, Problem> {
        let sealed = record::seal(&self.store.keys()?[0], &[purpose], text.into());
        Ok(URL_SAFE_NO_PAD.encode(sealed))
    }

    pub(super) fn unseal(&self, purpose: &str, sealed: &str) -> Option<String> {
        let sealed = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (text, _) = record::open(&self.store.keys().ok()?, &[purpose], &sealed)?;
        String::from_utf8(text).ok()
    }
}

/// A key as it was pasted, if a header can carry it.
pub fn checked_key(text: &str) -> Result<Hidden, String> {
    let key = text.trim_matches(|c: char| c.is_whitespace() || proto::doc::is_invisible(c));
    match key {
        "" => Err("the key is empty".into()),
        _ if key.len() > KEY_BYTES_MAX => Err(format!("the key has over {KEY_BYTES_MAX} bytes")),
        _ if !key.bytes().all(|byte| (b' '..=b'~').contains(&byte)) => {
            Err("the key has several lines, or characters that are not ASCII".into())
        }
        _ => Ok(Hidden(key.to_owned())),
    }
}

fn check_browser(ours: &Hidden, nonces: &[BrowserNonce]) -> Result<(), &'static str> {
    match nonces.iter().find(|theirs| is_same(&ours.0, &theirs.nonce)) {
        Some(theirs) if theirs.is_current => Ok(()),
        Some(_) => Err(
            "Your sign-in at the gateway has ended meanwhile. Open your agent's link, and sign in again.",
        ),
        None => Err(
            "This sign-in was begun in another browser, so nothing was connected. If somebody sent you the link, they \
             may have wanted your account.",
        ),
    }
}
