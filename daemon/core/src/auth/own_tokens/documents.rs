//! The metadata documents that `auth.clients` lists. No other URL is ever fetched.

use daemon_base::{clock, lock, net::fetch::Fetcher, view::Issuer};
use proto::oauth::Client;
use std::{
    collections::HashMap,
    sync::Mutex,
    time::{Duration, Instant},
};

const RENEWAL: Duration = Duration::from_secs(3_600);
/// Strangers can ask for a listed client, so its site is asked at most this often.
const PAUSE: Duration = Duration::from_secs(10);

/// What was last read, and when the site may be asked again.
type Reading = (Result<Client, String>, Instant);

/// The documents by their URL.
#[derive(Default)]
pub(super) struct Documents(Mutex<HashMap<String, Reading>>);

impl Documents {
    /// A document that cannot be renewed stays in use. Errors: a sentence for the operator.
    pub async fn client(&self, issuer: &Issuer, url: &str) -> Result<Client, String> {
        let now = clock::instant();
        let known = {
            let mut all = lock(&self.0);
            let unread = || (Err("its document is being read".to_owned()), now);
            let (known, due) = all.entry(url.to_owned()).or_insert_with(unread);
            if now < *due {
                return known.clone();
            }
            *due = now + PAUSE;
            known.clone()
        };
        let fetched = fetch(issuer, url).await;
        let pause = if fetched.is_ok() { RENEWAL } else { PAUSE };
        let client = fetched.or_else(|why| known.map_err(|_| why));
        lock(&self.0).insert(url.to_owned(), (client.clone(), clock::instant() + pause));
        client
    }
}

async fn fetch(issuer: &Issuer, url: &str) -> Result<Client, String> {
    let reply = Fetcher::of_issuer(issuer)?.get(url).await?;
    if !reply.status.is_success() {
        return Err(format!("{url}: the reply is {}", reply.status));
    }
    let why = || format!("{url} is no metadata document with that URL as its `client_id`");
    Client::of_document(url, &reply.body).ok_or_else(why)
}
