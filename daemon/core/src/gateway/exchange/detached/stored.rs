//! What the ledger keeps of a detached call, so that another process can cancel it.
//!
//! A record is sealed JSON under `#call1/<node>/<hash>` in the vault, which unlike the table of
//! locations can be listed. A later format takes another prefix. No caller's token is stored.

use super::{
    LOG, permits,
    watch::{DetachedCall, ServerHandle},
};
use crate::{
    gateway::request::{
        access::Caller,
        account,
        state::{SharedState, Worker},
    },
    servers::upstream::{Connection, Context, client::Client},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    clock,
    hash::fingerprint,
    view::{Credential, DefinedIn, Grant, HttpTarget, Identity, Person, PersonalGrant, View},
};
use proto::{
    audit::journal::{self, SLOT_BYTES, Unfinished},
    grant::TokenHash,
    http1::Fields,
    mcp,
};
use proto_ledger::{
    id::{GrantId, NodeId},
    vault,
};
use serde::{Deserialize, Serialize};
use std::{net::SocketAddr, rc::Rc, sync::Arc, time::Instant};

pub(super) const PREFIX: &str = "#call1/";
/// A node stores no further call while it follows so many, since credentials need the room.
const STORED_MAX: usize = 4_096;
const RECORD_BYTES_MAX: usize = 16 << 10;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredCall {
    pub grant: String,
    pub server: String,
    pub claim: String,
    pub until_ms: u64,
    owner: StoredOwner,
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    /// Its grant is in the node's files, which those of other nodes need not equal.
    is_of_file: bool,
    is_responsible: bool,
    tool: Option<String>,
    handle: ServerHandle,
    /// A hash of the server's URL. No other URL may get the session.
    url: String,
    version: String,
    session: Option<Arc<str>>,
    address: Option<SocketAddr>,
    /// Its audit record as an entry of the journal, in Base64.
    record: String,
}

#[derive(Serialize, Deserialize)]
enum StoredOwner {
    TokenHash(String),
    Person {
        issuer: Arc<str>,
        subject: Arc<str>,
        key: Arc<str>,
        expires_ms: u64,
        claims_json: Box<str>,
    },
}

/// Why a call was not stored.
#[derive(Debug, thiserror::Error)]
enum StoreError {
    #[error("its record cannot be written as JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("its record has more than {RECORD_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the ledger has not answered: {0}")]
    Unreachable(String),
    #[error("the ledger has refused it: {0}")]
    Refused(#[from] vault::Refusal),
}

pub(super) fn prefix_of(node: NodeId) -> String {
    format!("{PREFIX}{:016x}/", node.0)
}

pub(super) fn node_of(key: &str) -> Option<NodeId> {
    let (node, _) = key.strip_prefix(PREFIX)?.split_once('/')?;
    u64::from_str_radix(node, 16).ok().map(NodeId)
}

fn url_hash(target: &HttpTarget) -> String {
    fingerprint(&target.url.to_string())
}

/// Watches a call, and keeps it in the ledger meanwhile.
pub(super) async fn follow(mut call: DetachedCall, until: Instant) {
    call.find_tool().await;
    let shared = call.worker.shared.clone();
    let is_responsible = call.is_responsible;
    let request = call.record.request;
    let stored = StoredCall::of(&call, until);
    let warn = |why: &StoreError| {
        tracing::warn!(target: LOG, %request, %why, "a call that runs on was not stored, so a cut after a restart of this node will not cancel it");
    };
    let writing = Box::pin(async {
        let written = async { stored?.write(&shared).await.inspect_err(warn).ok()? }.await;
        if written.is_none() && is_responsible {
            shared.sessions.note_following();
        }
        written.as_ref().map(deletion)
    });
    // A cut must not wait for the ledger.
    if let (Some(deletion), true) = tokio::join!(writing, call.run(until)) {
        delete(&shared, deletion).await;
    }
}

/// The change that deletes a record, unless a later call with the same name has replaced it.
pub(super) fn deletion(record: &vault::Record) -> vault::Change {
    vault::Change {
        key: record.key.clone(),
        expect: Some(record.version),
        value: None,
    }
}

/// If this fails, the process that finds the record after this one deletes it.
pub(super) async fn delete(shared: &SharedState, deletion: vault::Change) {
    let _ = Box::pin(shared.peers.handle().change_vault(deletion)).await;
}

impl StoredCall {
    /// `None`: only this process can reach the call, or too many are stored.
    fn of(call: &DetachedCall, until: Instant) -> Option<Self> {
        let shared = &call.worker.shared;
        let Connection::Http(target, session) = &call.client.connection else {
            return None;
        };
        let needs_request =
            (target.auth.iter()).any(|auth| auth.exchanges() || !auth.forward.is_empty());
        let is_full = shared.in_flight.detached.in_use() > STORED_MAX;
        if needs_request || is_full || shared.sole_client.is_some() {
            return None;
        }
        let mut entry = [0; SLOT_BYTES];
        journal::note_call(&mut entry, &call.record);
        let last = entry.iter().rposition(|byte| *byte != 0)?;
        let left = until.saturating_duration_since(clock::instant());
        Some(Self {
            grant: call.caller.grant.id.to_string(),
            server: call.caller.server.to_string(),
            claim: String::from_utf8(call.claim.clone()).ok()?,
            until_ms: clock::now().unix_ms + left.as_millis() as u64,
            owner: StoredOwner::of(&call.caller.credential),
            generation: call.caller.grant.generation,
            is_of_file: call.caller.grant.origin == DefinedIn::File,
            is_responsible: call.is_responsible,
            tool: call.record.tool.clone(),
            handle: call.handle.clone(),
            url: url_hash(target),
            version: call.client.version.to_owned(),
            session: session.get().cloned(),
            address: target.pin.as_ref().map(|pin| pin.address),
            record: URL_SAFE_NO_PAD.encode(&entry[..=last]),
        })
    }

    async fn write(&self, shared: &SharedState) -> Result<Option<vault::Record>, StoreError> {
        let name = [&self.grant, &self.server, &self.claim].map(|part| part.as_bytes());
        let hash = URL_SAFE_NO_PAD.encode(shared.sealer.keyed_hash(&name));
        let key = prefix_of(shared.peers.own()) + &hash;
        let json = serde_json::to_vec(self)?;
        let sealed = (shared.sealer).seal(&json, &[key.as_bytes()], clock::now().unix_ms);
        if sealed.len() > RECORD_BYTES_MAX {
            return Err(StoreError::TooLarge);
        }
        let change = vault::Change {
            key: key.into(),
            expect: None,
            value: Some(sealed.as_bytes().into()),
        };
        let reply = shared.peers.handle().change_vault(change).await;
        Ok(reply.map_err(|error| StoreError::Unreachable(error.to_string()))??)
    }

    /// `None`: the record cannot be read, or its time is over.
    pub(super) fn open(shared: &SharedState, record: &vault::Record) -> Option<Self> {
        let now_ms = clock::now().unix_ms;
        let json =
            (shared.sealer).open_any_length(&record.value, &[record.key.as_bytes()], now_ms)?;
        let stored: Self = serde_json::from_slice(&json).ok()?;
        (now_ms < stored.until_ms).then_some(stored)
    }

    /// `None`: this node cannot reach the call, or cannot tell whether its grant is revoked.
    /// `is_own`: an earlier process of this node has stored it.
    pub(super) fn resume(
        self,
        worker: &Rc<Worker>,
        view: &View,
        is_own: bool,
    ) -> Option<DetachedCall> {
        let shared = &worker.shared;
        let mut entry = URL_SAFE_NO_PAD.decode(&self.record).ok()?;
        entry.resize(SLOT_BYTES, 0);
        let Unfinished::Call(mut record) = journal::read(entry.first_chunk()?, 0)? else {
            return None;
        };
        if !is_own && self.is_of_file && view.grants.named(&record.grant).next().is_none() {
            return None;
        }
        let caller = self.caller(shared, view)?;
        let (server, _) = caller.upstream.as_ref()?;
        let connection = Connection::direct(server, self.session)?.at(self.address);
        let modern = mcp::MODERN
            .iter()
            .copied()
            .find(|version| **version == *self.version);
        let version = modern.unwrap_or_else(|| mcp::session_version(Some(&self.version)));
        let claims = shared.sessions.claims(&caller.grant.id, &caller.server);
        let claim = self.claim.into_bytes();
        record.tool.clone_from(&self.tool);
        Some(DetachedCall {
            _permits: permits(shared, &caller)?,
            worker: worker.clone(),
            is_responsible: is_own && self.is_responsible,
            is_refused: false,
            polled: None,
            client: Client::new(connection, version, server),
            context: Context {
                upstreams: worker.upstreams.clone(),
                bounds: shared.bounds(),
                share: Some(caller.bytes.clone()),
            },
            handle: self.handle,
            registration: shared
                .sessions
                .detached
                .register(&claims, &claim, self.tool),
            record: *record,
            caller: Rc::new(caller),
            claims,
            claim,
        })
    }

    /// Its grant may be gone, so the caller gets one that has only the id and opens nothing.
    fn caller(&self, shared: &SharedState, view: &View) -> Option<Caller> {
        let server = view.servers.get(&*self.server)?;
        server
            .http()
            .filter(|target| url_hash(target) == self.url)?;
        let grant = Arc::new(Grant {
            id: GrantId::new(&self.grant),
            who: None,
            copy_of: None,
            terms: Default::default(),
            label: None,
            client: None,
            expires_ms: None,
            revoked: false,
            origin: DefinedIn::Cluster,
            former: false,
            barred: true,
            generation: self.generation,
            unresolved: Vec::new(),
            servers: Default::default(),
            keys: Default::default(),
        });
        let credential = self.owner.credential(&grant)?;
        let caller = Caller {
            person: match &credential {
                Credential::Token(_) => None,
                Credential::Person(own) => Some(own.person.clone()),
            },
            endpoint: server.name.clone(),
            server: server.name.clone(),
            upstream: Some((server.clone(), shared.sessions.profile(server))),
            is_member: false,
            calls: shared.counters(&grant.id, &server.name),
            bytes: shared.bytes.share(&grant.id),
            metrics: shared.metrics.server(&server.name),
            recent: Default::default(),
            credential,
            grant,
        };
        Some(account::with_copy(&caller, &Fields::default()).unwrap_or(caller))
    }
}

/// The claims of a person in 1,000 groups would not fit into a stored call.
const CLAIMS_BYTES_MAX: usize = 10 << 10;

impl StoredOwner {
    fn of(credential: &Credential) -> Self {
        match credential {
            Credential::Token(hash) => Self::TokenHash(hash.to_string()),
            Credential::Person(own) => Self::Person {
                issuer: own.person.issuer.clone(),
                subject: own.person.subject.clone(),
                key: own.person.key.clone(),
                expires_ms: own.person.expires_ms,
                claims_json: {
                    let claims = own
                        .person
                        .claims()
                        .within(CLAIMS_BYTES_MAX, &["iss", "sub"]);
                    claims.unwrap_or_default().to_json().into()
                },
            },
        }
    }

    fn credential(&self, grant: &Arc<Grant>) -> Option<Credential> {
        let identity = match self {
            Self::TokenHash(hash) => return TokenHash::parse(hash).ok().map(Credential::Token),
            Self::Person {
                issuer,
                subject,
                key,
                expires_ms,
                claims_json,
            } => Identity {
                issuer: issuer.clone(),
                subject: subject.clone(),
                key: key.clone(),
                expires_ms: *expires_ms,
                checked_until_ms: *expires_ms,
                names: Arc::default(),
                audiences: Box::default(),
                claims_json: claims_json.clone(),
                is_withdrawn: Arc::default(),
                sign_in: daemon_base::view::SignInTag::NONE,
                standing: Default::default(),
                challenge: Default::default(),
            },
        };
        let person = Arc::new(Person::new(Arc::new(identity), "", "".into()));
        let own = PersonalGrant::unchecked(person, grant.clone());
        Some(Credential::Person(Arc::new(own)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read() {
        assert_eq!(node_of("#call1/000000000000002a/x"), Some(NodeId(42)));
        let person = r#"{"Person":{"issuer":"i","subject":"ann","key":"k","expires_ms":3,"claims_json":"{}"}}"#;
        for (owner, handle) in [
            (r#"{"TokenHash":"sha256:01"}"#, r#"{"Task":"t"}"#),
            (person, r#"{"Request":[49]}"#),
        ] {
            let text = format!(
                r#"{{"grant":"g","server":"s","claim":"task 0 t","until_ms":9,"owner":{owner},
                "is_of_file":true,"is_responsible":true,"tool":"export","handle":{handle},"url":"ab",
                "version":"2025-11-25","session":"id","address":"127.0.0.1:1","record":"AQ"}}"#
            );
            let stored: StoredCall = serde_json::from_str(&text).unwrap();
            let expected: serde_json::Value = text.parse().unwrap();
            assert_eq!(serde_json::json!(stored), expected);
        }
    }
}
