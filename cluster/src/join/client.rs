//! The joining node.

use super::{
    Admission, JoinError, JoinMessage, JoinRefusal, JoinReply, JoinRequest, Joined, KeyHolder,
    NewNode, Token, empty_statement, proof::ChannelBinding,
};
use crate::{
    codec::{self, Class},
    tls::{Credentials, PeerIdentity, is_pinned},
    transport::{
        Close, Reader, client_endpoint, close, join_config, peer_certificates, preamble, resolve,
    },
};
use bytes::BytesMut;
use cluster_platform::clock;
use proto_ledger::{command::MemberRefusal, limit::HashKey};
use quinn::{ConnectionError, Endpoint, TransportErrorCode};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::{
    AlertDescription,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
};
use std::{collections::VecDeque, io, time::Duration};
use tokio::time::{sleep, timeout};

/// Timeout for one address; longer than that of the ledger behind it.
const ATTEMPT: Duration = Duration::from_secs(15);
/// How long all addresses are tried again, and the pause between two rounds.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_secs(1);
/// How long a node with a join secret tries: its cluster may still wait for machines and disks.
const SECRET_PATIENCE: Duration = Duration::from_secs(15 * 60);
/// Most addresses in one round, including those of redirects.
const ADDRESSES_MAX: usize = 32;
/// Longest encoded [`NewNode`].
const NEW_NODE_BYTES_MAX: usize = 4 << 10;
/// TLS needs a name. Any voter's certificate is accepted.
const ANY_NODE: &str = "any.tollgate.internal";

/// Joins a cluster: tries each address in turn, follows redirects to the node that has the CA's key, and repeats this
/// for half a minute while it may help. Each new obstacle is logged.
pub async fn join(
    addresses: &[String],
    token: &Token,
    wanted: &JoinRequest,
) -> Result<Joined, JoinError> {
    let joined = join_or_found(addresses, token, wanted, false).await?;
    joined.ok_or(JoinError::NoCluster)
}

/// Like [`join`]. With `may_found` it returns `None` once each of the addresses has proved, in one round, that its node
/// belongs to no cluster. Silence proves nothing: the voter behind it may have the ledger.
pub async fn join_or_found(
    addresses: &[String],
    token: &Token,
    wanted: &JoinRequest,
    may_found: bool,
) -> Result<Option<Joined>, JoinError> {
    let mut attempt = Attempt::new(token, wanted)?;
    attempt.founder = may_found.then(|| wanted.address.clone());
    let until = clock::tokio_instant()
        + match token.is_secret() {
            true => SECRET_PATIENCE,
            false => PATIENCE,
        };
    let mut logged = String::new();
    loop {
        let error = match attempt.send_to_each(addresses).await {
            Ok(joined) => return Ok(Some(joined)),
            Err(JoinError::NoCluster) if may_found => return Ok(None),
            Err(error) if !error.may_pass() || clock::tokio_instant() + PAUSE > until => {
                return Err(error);
            }
            Err(error) => error.to_string(),
        };
        if logged != error {
            tracing::warn!(error, "this node cannot join yet and tries again");
            logged = error;
        }
        sleep(PAUSE).await;
    }
}

impl JoinError {
    /// Whether it may help to try again.
    fn may_pass(&self) -> bool {
        match self {
            JoinError::Unreachable { .. }
            | JoinError::KeyHolderAway(_)
            | JoinError::NoAuthority(_)
            | JoinError::NoCluster
            | JoinError::Refused(JoinRefusal::Unreachable) => true,
            JoinError::Refused(JoinRefusal::Member(_))
            | JoinError::NoAddress
            | JoinError::Malformed
            | JoinError::InvalidReply(_)
            | JoinError::Local(_) => false,
        }
    }
}

/// The protocol for joining has its version in its name, so a voter of another release ends the handshake.
fn handshake_error(error: ConnectionError) -> io::Error {
    let no_protocol = TransportErrorCode::crypto(AlertDescription::NoApplicationProtocol.into());
    match &error {
        ConnectionError::ConnectionClosed(closed) if closed.error_code == no_protocol => {
            io::Error::other(
                "it does not speak this node's protocol for joining, so it probably runs another version of \
                 Tollgate: join with the version that the voters run, or upgrade them first",
            )
        }
        _ => error.into(),
    }
}

/// One request with one key. It can be sent repeatedly and always yields the same node.
pub(super) struct Attempt {
    /// The address of this node, if it is to begin the cluster.
    founder: Option<String>,
    endpoint: Endpoint,
    key: KeyPair,
    token: Token,
    new_node: Vec<u8>,
    wanted: JoinRequest,
}

impl Attempt {
    pub(super) fn new(token: &Token, wanted: &JoinRequest) -> Result<Self, JoinError> {
        let local = |error: &dyn std::fmt::Display| JoinError::Local(error.to_string());
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|e| local(&e))?;
        let new_node = NewNode {
            key: key.der_bytes().to_vec(),
            name: wanted.name.clone(),
            address: wanted.address.clone(),
            role: wanted.role,
        };
        let new_node = codec::encode(&new_node, NEW_NODE_BYTES_MAX);
        let new_node = new_node.map_err(|_| JoinError::Malformed)?;
        let mut endpoint = client_endpoint().map_err(|e| local(&e))?;
        endpoint.set_default_client_config(join_config(token.ca_sha256).map_err(|e| local(&e))?);
        Ok(Self {
            founder: None,
            endpoint,
            key,
            token: token.clone(),
            new_node,
            wanted: wanted.clone(),
        })
    }

    /// One round over these addresses and those of redirects. It ends with [`JoinError::NoCluster`] only if every one
    /// of them is empty.
    pub(super) async fn send_to_each(&self, addresses: &[String]) -> Result<Joined, JoinError> {
        let mut left: VecDeque<_> = addresses.iter().cloned().collect();
        let mut tried: Vec<String> = Vec::new();
        let mut silent: Vec<String> = Vec::new();
        let (mut holder, mut refusals, mut redirects) = (None, 0, 0);
        let mut last = JoinError::NoAddress;
        while let Some(address) = left.pop_front() {
            if tried.contains(&address) || tried.len() == ADDRESSES_MAX {
                continue;
            }
            tried.push(address.clone());
            let sent = timeout(ATTEMPT, self.send(&address)).await;
            last = match sent.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Err(error) => {
                    silent.push(address.clone());
                    JoinError::Unreachable {
                        address,
                        problem: error.to_string(),
                    }
                }
                Ok((JoinReply::Empty { address: own, .. }, _)) if own != address => {
                    JoinError::Unreachable {
                        address,
                        problem: format!("the node there advertises {own}"),
                    }
                }
                Ok((JoinReply::Empty { founder, .. }, _))
                    if self.founder.as_ref().is_some_and(|own| *own != founder) =>
                {
                    JoinError::Unreachable {
                        address,
                        problem: format!(
                            "its `peers` begin with {founder:.100}: give all voters the same list"
                        ),
                    }
                }
                Ok((JoinReply::Empty { .. }, _)) => match last {
                    JoinError::NoAddress => JoinError::NoCluster,
                    other => other,
                },
                Ok((JoinReply::Redirect(next), _)) => {
                    left.extend(next.as_ref().map(|next| next.address.clone()));
                    holder = next.or(holder);
                    redirects += 1;
                    JoinError::NoAuthority(address)
                }
                Ok((JoinReply::Busy | JoinReply::Unreachable, _)) => {
                    JoinError::Refused(JoinRefusal::Unreachable)
                }
                // A secret names no authority, so this may be a stranger, or a voter that does not have the new secret yet.
                Ok((JoinReply::Member(MemberRefusal::Token), _)) if self.token.is_secret() => {
                    refusals += 1;
                    JoinError::Unreachable {
                        address,
                        problem: "it does not accept this join secret".into(),
                    }
                }
                Ok((JoinReply::Member(refusal), _)) => {
                    return Err(JoinError::Refused(refusal.into()));
                }
                Ok((JoinReply::Malformed, _)) => return Err(JoinError::Malformed),
                Ok((JoinReply::Joined { admission, .. }, ca)) => {
                    // Lets the end of the connection reach the other side before the program exits.
                    let _ = timeout(PAUSE, self.endpoint.wait_idle()).await;
                    return self.joined(&admission, ca);
                }
            };
        }
        Err(match holder {
            _ if refusals > 0 && refusals + redirects == tried.len() => {
                JoinError::Refused(MemberRefusal::Token.into())
            }
            Some(KeyHolder { address, name }) if silent.contains(&address) => {
                JoinError::KeyHolderAway(match name.is_empty() {
                    true => address,
                    false => format!("{name} ({address})"),
                })
            }
            _ => last,
        })
    }

    /// Returns the reply and the CA's certificate from the handshake. Only a member that knows the token's hash can
    /// reply with [`JoinReply::Joined`].
    async fn send(&self, address: &str) -> io::Result<(JoinReply, CertificateDer<'static>)> {
        let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what);
        let to = resolve(address, self.endpoint.local_addr()?).await?[0];
        let connecting = self.endpoint.connect(to, ANY_NODE);
        let connection = connecting.map_err(io::Error::other)?.await;
        let connection = connection.map_err(handshake_error)?;
        let binding = ChannelBinding::new(&connection)?;
        let message = JoinMessage {
            new_node: self.new_node.clone(),
            proof: binding.prove_token(&self.token, &self.new_node),
        };
        let mut request = BytesMut::from(&preamble(Class::Join)[..]);
        codec::put(&mut request, Class::Join, &message).map_err(io::Error::other)?;
        let (mut send, receive) = connection.open_bi().await?;
        send.write_all(&request).await?;
        let _ = send.finish();
        let mut reader = Reader::new(receive, Class::Join, None);
        let Ok(Some((frame, _))) = reader.next().await else {
            return Err(match connection.close_reason() {
                Some(why) => why.into(),
                None => invalid("no reply"),
            });
        };
        let mut reply = codec::decode(&frame).map_err(io::Error::other)?;
        if let JoinReply::Redirect(Some(holder)) = &mut reply
            && let Ok(Some((name, _))) = reader.next().await
        {
            holder.name = codec::decode(&name).unwrap_or_default();
        }
        let is_proved = match &reply {
            JoinReply::Joined { admission, proof } => {
                binding.verify_reply(&self.token, admission, proof)
            }
            JoinReply::Empty {
                address,
                founder,
                proof,
            } => binding.verify_reply(&self.token, &empty_statement(address, founder), proof),
            _ => true,
        };
        if !is_proved {
            return Err(invalid("the node does not know the join token"));
        }
        let mut chain = peer_certificates(&connection).into_iter().skip(1);
        let ca = chain.find(|cert| is_pinned(cert, self.token.ca_sha256));
        close(&connection, Close::Done);
        Ok((
            reply,
            ca.ok_or_else(|| invalid("the CA's certificate is missing in the handshake"))?,
        ))
    }

    fn joined(&self, admission: &[u8], ca: CertificateDer<'static>) -> Result<Joined, JoinError> {
        let decoded = match self.token.is_secret() {
            true => codec::decode(admission),
            false => codec::decode(admission).map(|admission: Admission| (admission, None)),
        };
        let (admission, ca_key) =
            decoded.map_err(|error| JoinError::InvalidReply(error.to_string()))?;
        let Admission {
            cert,
            secret,
            voters,
            authority,
        } = admission;
        let cert = CertificateDer::from(cert);
        let key = PrivatePkcs8KeyDer::from(self.key.serialize_der());
        let who = PeerIdentity::from_certificate(&cert)
            .map_err(|error| JoinError::InvalidReply(error.to_string()))?;
        if who.role != self.wanted.role {
            return Err(JoinError::InvalidReply(
                "the certificate is for another role".into(),
            ));
        }
        let credentials = Credentials {
            identity: who,
            ca,
            cert,
            key,
        };
        (credentials.check()).map_err(|error| JoinError::InvalidReply(error.to_string()))?;
        Ok(Joined {
            credentials,
            secret: HashKey(secret),
            voters: voters.into_iter().collect(),
            authority,
            ca_key,
        })
    }
}
