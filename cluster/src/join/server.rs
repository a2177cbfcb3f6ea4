//! The voter that admits a joining node.

use super::{
    Admission, CaKey, Candidate, JoinHandler, JoinMessage, JoinRefusal, JoinReply, NewNode, Token,
    empty_statement, proof::ChannelBinding, token::HASH_BYTES,
};
use crate::{
    codec::{self, Class},
    identity::NAME_BYTES_MAX,
    lock::lock,
    settings::JoinSecrets,
    tls::{ANY_CA, PeerIdentity, PublicKey, sha256, sha256_u64},
    transport::{Close, Reader, Transport, close, read_class},
};
use bytes::BytesMut;
use cluster_platform::clock;
use proto_ledger::command::{MemberRefusal, NodeId, Role};
use quinn::{Connection, ConnectionError, StoppedError};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// How long a joining node may take to send its request, and to read the reply.
const PATIENCE: Duration = Duration::from_secs(5);
/// Requests accepted in a burst, and the interval after which one more is.
const BURST: u32 = 16;
const ONE_EVERY: Duration = Duration::from_millis(250);
/// How long a node whose reply was lost may repeat its request.
const USED_FOR: Duration = Duration::from_secs(600);
/// Most used tokens that are remembered.
const USED_MAX: usize = 64;
/// Longest `host:port`.
const ADDRESS_BYTES_MAX: usize = 261;

/// Limits the rate of requests that are checked.
#[derive(Debug, Default)]
struct JoinThrottle(Mutex<Option<Instant>>);

impl JoinThrottle {
    /// Whether another request may be checked now.
    fn try_acquire(&self, now: Instant) -> bool {
        // The time up to which the rate is used up, at most one burst ahead.
        let mut used = lock(&self.0);
        let next = used.unwrap_or(now).max(now) + ONE_EVERY;
        if next > now + ONE_EVERY * BURST {
            return false;
        }
        *used = Some(next);
        true
    }
}

/// Handles requests to join that arrive on this transport.
pub fn serve_joins(transport: &Transport, handler: JoinHandler) {
    let server = Arc::new(JoinServer {
        node: transport.node(),
        handler,
        throttle: JoinThrottle::default(),
        used: Mutex::default(),
    });
    transport.set_join_server(Arc::new(move |connection| {
        let server = server.clone();
        Box::pin(async move {
            let handled = timeout(PATIENCE * 4, server.handle_request(&connection)).await;
            if let Err(why) = handled.unwrap_or(Err("it took too long")) {
                let from = connection.remote_address();
                tracing::info!(%from, why, "a request to join was not completed");
            }
            close(&connection, Close::Done);
        })
    }));
}

struct JoinServer {
    node: NodeId,
    handler: JoinHandler,
    throttle: JoinThrottle,
    /// Hashes of tokens that were proved here, the newest last. The ledger deletes a token when it is used, but a node
    /// that missed the reply repeats its request.
    used: Mutex<Vec<(Instant, [u8; HASH_BYTES])>>,
}

impl JoinServer {
    async fn handle_request(&self, connection: &Connection) -> Result<(), &'static str> {
        let received = async {
            let (send, mut receive) = connection.accept_bi().await.ok()?;
            read_class(&mut receive, &[Class::Join]).await.ok()?;
            let mut reader = Reader::new(receive, Class::Join, None);
            let (frame, _) = reader.next().await.ok()??;
            Some((send, JoinMessage::parse(&frame)?))
        };
        let received = timeout(PATIENCE, received).await.ok().flatten();
        let (mut send, message) = received.ok_or("no valid request arrived in time")?;
        let reply = self.reply(connection, &message).await;
        let reply = reply.unwrap_or_else(|refusal| {
            tracing::info!(from = %connection.remote_address(), %refusal, "a request to join was rejected");
            match refusal {
                JoinRefusal::Member(refusal) => JoinReply::Member(refusal),
                JoinRefusal::Unreachable => JoinReply::Unreachable,
            }
        });
        let mut buffer = BytesMut::new();
        codec::put(&mut buffer, Class::Join, &reply).map_err(|_| "the reply is too large")?;
        if let JoinReply::Redirect(Some(holder)) = &reply {
            codec::put(&mut buffer, Class::Join, &holder.name).map_err(|_| "a name is too long")?;
        }
        let sent = async {
            send.write_all(&buffer).await.ok()?;
            send.finish().ok()?;
            match send.stopped().await {
                // A node that has read its reply closes the connection.
                Ok(_)
                | Err(StoppedError::ConnectionLost(ConnectionError::ApplicationClosed(_))) => {
                    Some(())
                }
                Err(_) => None,
            }
        };
        let sent = timeout(PATIENCE, sent).await.ok().flatten();
        sent.ok_or("the reply was not read in time")
    }

    async fn reply(
        &self,
        connection: &Connection,
        message: &JoinMessage,
    ) -> Result<JoinReply, JoinRefusal> {
        let binding = ChannelBinding::new(connection).map_err(|_| JoinRefusal::Unreachable)?;
        let proves_secret = |token: &Token| {
            binding.find_token(&[token.hash()], ANY_CA, &message.new_node, message.proof)
        };
        let (authority, tokens, secrets, admit, unix_ms) = match &self.handler {
            // Not throttled: the requests of many waiting lease clients would crowd out that of the first voter.
            JoinHandler::Empty {
                token,
                address,
                founder,
            } => {
                let Some(hash) = proves_secret(token) else {
                    return Ok(JoinReply::Unreachable);
                };
                return Ok(JoinReply::Empty {
                    address: address.clone(),
                    founder: founder.clone(),
                    proof: binding.sign_reply(&hash, &empty_statement(address, founder)),
                });
            }
            _ if !self.throttle.try_acquire(clock::tokio_instant()) => return Ok(JoinReply::Busy),
            JoinHandler::Redirect(find) => return Ok(JoinReply::Redirect(find().await)),
            JoinHandler::Authority {
                authority,
                tokens,
                secrets,
                admit,
                unix_ms,
            } => (authority, tokens, secrets, admit, unix_ms),
        };
        let mut known = secret_tokens(secrets).await.into_iter();
        let secret = known.find_map(|(role, token)| Some((role, proves_secret(&token)?)));
        let ca_sha256 = sha256(authority.cert());
        let proved = |hashes: &[[u8; HASH_BYTES]]| {
            binding.find_token(hashes, ca_sha256, &message.new_node, message.proof)
        };
        let used: Vec<_> = {
            let mut used = lock(&self.used);
            used.retain(|(since, _)| clock::since(*since) < USED_FOR);
            used.iter().map(|(_, hash)| *hash).collect()
        };
        let used = proved(&used);
        let token = match used.or(secret.map(|(_, hash)| hash)) {
            Some(token) => token,
            None => proved(&tokens().await?).ok_or(MemberRefusal::Token)?,
        };
        let Some((mut candidate, key)) = candidate(token, &message.new_node) else {
            return Ok(JoinReply::Malformed);
        };
        match secret {
            Some((role, _)) if role != candidate.role => return Err(MemberRefusal::Token.into()),
            Some(_) => {
                // The ledger and its backups get a hash that belongs to no token, and not that of the secret.
                let node = candidate.node.0.to_le_bytes();
                candidate.token = sha256(&[b"tollgate admitted".as_slice(), &node].concat());
                candidate.has_secret = true;
            }
            None if used.is_none() => self.remember(token),
            None => {}
        }
        let (name, role) = (candidate.name.clone(), candidate.role);
        let who = PeerIdentity {
            cluster: authority.cluster(),
            node: candidate.node,
            role,
        };
        let admitted = admit(candidate).await?;
        tracing::info!(name, ?role, from = %connection.remote_address(), "a node joins");
        let cert = authority.certify(who, &key, unix_ms()).map_err(|error| {
            tracing::error!(%error, "a certificate cannot be signed");
            JoinRefusal::Unreachable
        })?;
        let admission = Admission {
            cert: cert.to_vec(),
            secret: admitted.secret.0,
            voters: admitted.voters.into_iter().collect(),
            authority: self.node,
        };
        let bytes_max = Class::Join.bytes_max();
        let admission = match secret {
            Some(_) => {
                let ca_key = (role == Role::Voter).then(|| CaKey(authority.key_pem()));
                codec::encode(&(admission, ca_key), bytes_max)
            }
            None => codec::encode(&admission, bytes_max),
        };
        let admission = admission.map_err(|_| JoinRefusal::Unreachable)?;
        Ok(JoinReply::Joined {
            proof: binding.sign_reply(&token, &admission),
            admission,
        })
    }

    fn remember(&self, token: [u8; HASH_BYTES]) {
        let mut used = lock(&self.used);
        if used.len() >= USED_MAX {
            used.remove(0);
        }
        used.push((clock::tokio_instant(), token));
    }
}

/// The tokens that this voter's join secrets stand for now.
async fn secret_tokens(secrets: &JoinSecrets) -> Vec<(Role, Token)> {
    let secrets = secrets.clone();
    let read = spawn_blocking(move || {
        let token = |role| Some((role, Token::from_secret(&secrets(role)?, role)));
        let roles = [Role::Voter, Role::Client].into_iter();
        roles.filter_map(token).collect()
    });
    read.await.unwrap_or_default()
}

/// The node that sent the request, if the request is valid.
fn candidate(token: [u8; HASH_BYTES], new_node: &[u8]) -> Option<(Candidate, PublicKey)> {
    let new_node: NewNode = codec::decode(new_node).ok()?;
    let key = PublicKey::new(&new_node.key)?;
    let name = new_node.name.len() <= NAME_BYTES_MAX && !new_node.name.is_empty();
    let address = match new_node.role {
        Role::Voter => {
            let port = new_node.address.rsplit_once(':').map(|(_, port)| port);
            new_node.address.len() <= ADDRESS_BYTES_MAX
                && port.is_some_and(|port| port.parse::<u16>().is_ok())
        }
        Role::Client => new_node.address.is_empty(),
    };
    let candidate = Candidate {
        token,
        has_secret: false,
        node: node_id(&token, key.bytes()),
        name: new_node.name,
        address: new_node.address,
        role: new_node.role,
    };
    (name && address).then_some((candidate, key))
}

/// Repeated requests yield the same id, so that a lost reply can be repeated. Nobody else can produce this id.
fn node_id(token: &[u8; HASH_BYTES], key: &[u8]) -> NodeId {
    let hash = sha256_u64(&[b"tollgate node".as_slice(), token, key].concat());
    NodeId(hash.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_pass_in_a_burst_and_then_one_by_one() {
        let throttle = JoinThrottle::default();
        let start = clock::tokio_instant();
        let passed = (0..100).filter(|_| throttle.try_acquire(start)).count();
        assert_eq!(passed, BURST as usize);
        assert!(!throttle.try_acquire(start + ONE_EVERY / 2));
        assert!(throttle.try_acquire(start + ONE_EVERY));
        assert!(!throttle.try_acquire(start + ONE_EVERY));
        let later = start + Duration::from_secs(3_600);
        assert_eq!(
            (0..100).filter(|_| throttle.try_acquire(later)).count(),
            BURST as usize
        );
    }
}
