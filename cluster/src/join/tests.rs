//! Attacks by nodes with certificates of the cluster.

use super::{proof::ChannelBinding, *};
use crate::{
    codec::{self, Class},
    tls::{PeerIdentity, PublicKey},
    transport::{
        Reader, Transport, TransportBounds, TransportSettings, client_endpoint, join_config,
        read_class,
    },
};
use bytes::BytesMut;
use std::{net::UdpSocket, sync::Mutex, time::Duration};
use tempfile::TempDir;
use tokio::time::timeout;

const MADE_MS: u64 = 1_785_230_400_000;
/// Less than [`join`] takes until it gives up.
const PATIENCE: Duration = Duration::from_secs(3);

struct Node {
    transport: Transport,
    address: String,
    _dir: TempDir,
}

fn start(authority: &Authority, node: u64, role: Role) -> Node {
    let dir = tempfile::tempdir().unwrap();
    let (transport, _) = Transport::start(TransportSettings {
        credentials: authority.issue(NodeId(node), role, MADE_MS).unwrap(),
        socket: Some(UdpSocket::bind("127.0.0.1:0").unwrap()),
        snapshots: dir.path().to_owned(),
        bounds: TransportBounds::default(),
    })
    .unwrap();
    Node {
        address: transport.local_addr().unwrap().to_string(),
        transport,
        _dir: dir,
    }
}

/// A voter that admits every node with this token.
fn start_voter(authority: &Arc<Authority>, token: &Token) -> Node {
    let voter = start(authority, 1, Role::Voter);
    let hash = token.hash();
    let handler = JoinHandler::Authority {
        secrets: Arc::new(|_| None),
        authority: authority.clone(),
        tokens: Arc::new(move || Box::pin(async move { Ok(vec![hash]) })),
        admit: Arc::new(move |candidate| {
            assert_eq!(candidate.token, hash);
            Box::pin(async {
                Ok(Admitted {
                    secret: HashKey([9; 16]),
                    voters: BTreeMap::new(),
                })
            })
        }),
        unix_ms: Arc::new(|| MADE_MS),
    };
    serve_joins(&voter.transport, handler);
    voter
}

/// Relays requests to join, and returns all bytes that pass.
fn relay(from: &Node, to: &Node, ca_sha256: [u8; 32]) -> Arc<Mutex<Vec<u8>>> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (recorded, to) = (seen.clone(), to.address.parse().unwrap());
    from.transport.set_join_server(Arc::new(move |connection| {
        let recorded = recorded.clone();
        Box::pin(async move {
            let mut endpoint = client_endpoint().unwrap();
            endpoint.set_default_client_config(join_config(ca_sha256).unwrap());
            let onward = endpoint.connect(to, "any.tollgate.internal").unwrap();
            let onward = onward.await.unwrap();
            let (mut reply, mut request) = connection.accept_bi().await.unwrap();
            let request = request.read_to_end(1 << 16).await.unwrap();
            recorded.lock().unwrap().extend(&request);
            let (mut send, receive) = onward.open_bi().await.unwrap();
            send.write_all(&request).await.unwrap();
            send.finish().unwrap();
            let mut reader = Reader::new(receive, Class::Join, None);
            if let Ok(Some((frame, _))) = reader.next().await {
                recorded.lock().unwrap().extend(&frame);
                let length = u32::try_from(frame.len()).unwrap().to_le_bytes();
                reply
                    .write_all(&[&length, &frame[..]].concat())
                    .await
                    .unwrap();
                reply.finish().unwrap();
            }
            connection.closed().await;
        })
    }));
    seen
}

async fn join_through(node: &Node, token: &Token) -> Option<Joined> {
    let wanted = JoinRequest {
        name: "new".to_owned(),
        address: "new:1".to_owned(),
        role: Role::Voter,
    };
    let addresses = [node.address.clone()];
    let joined = timeout(PATIENCE, join(&addresses, token, &wanted)).await;
    joined.ok().and_then(Result::ok)
}

#[test]
fn a_voter_in_the_middle_learns_no_token_and_cannot_relay_it() {
    daemon_tests_support::simulation::block_on(async {
        let authority = Arc::new(Authority::new(7, MADE_MS).unwrap());
        let token = Token::new(authority.cert());
        let voter = start_voter(&authority, &token);
        let middle = start(&authority, 2, Role::Voter);
        let seen = relay(&middle, &voter, token.ca_sha256);
        let joined = join_through(&middle, &token).await;
        let seen = seen.lock().unwrap().clone();
        assert!(!seen.is_empty(), "the request went through the middle");
        for secret in [&token.secret[..], &token.hash()[..]] {
            assert!(!seen.windows(secret.len()).any(|bytes| bytes == secret));
        }
        assert!(joined.is_none());
        assert!(join_through(&voter, &token).await.is_some());
    });
}

#[test]
fn a_voter_that_does_not_know_the_token_cannot_admit() {
    daemon_tests_support::simulation::block_on(async {
        let authority = Arc::new(Authority::new(7, MADE_MS).unwrap());
        let (token, other) = (Token::new(authority.cert()), Token::new(authority.cert()));
        for (known, joins) in [(token.hash(), true), (other.hash(), false)] {
            let voter = start(&authority, 2, Role::Voter);
            let authority = authority.clone();
            voter.transport.set_join_server(Arc::new(move |connection| {
                let authority = authority.clone();
                Box::pin(async move {
                    let binding = ChannelBinding::new(&connection).unwrap();
                    let (mut send, mut receive) = connection.accept_bi().await.unwrap();
                    read_class(&mut receive, &[Class::Join]).await.unwrap();
                    let mut reader = Reader::new(receive, Class::Join, None);
                    let (frame, _) = reader.next().await.unwrap().unwrap();
                    let message = JoinMessage::parse(&frame).unwrap();
                    let new_node: NewNode = codec::decode(&message.new_node).unwrap();
                    let who = PeerIdentity {
                        cluster: 7,
                        node: NodeId(3),
                        role: Role::Voter,
                    };
                    let key = PublicKey::new(&new_node.key).unwrap();
                    let admission = Admission {
                        cert: authority.certify(who, &key, MADE_MS).unwrap().to_vec(),
                        secret: [9; 16],
                        voters: Vec::new(),
                        authority: NodeId(2),
                    };
                    let admission = codec::encode(&admission, usize::MAX).unwrap();
                    let reply = JoinReply::Joined {
                        proof: binding.sign_reply(&known, &admission),
                        admission,
                    };
                    let mut buffer = BytesMut::new();
                    codec::put(&mut buffer, Class::Join, &reply).unwrap();
                    send.write_all(&buffer).await.unwrap();
                    connection.closed().await;
                })
            }));
            assert_eq!(join_through(&voter, &token).await.is_some(), joins);
        }
    });
}

#[test]
fn a_request_is_read_as_it_was_encoded_and_in_no_other_length() {
    for length in [0, 1, 250, 251, 252, 4 << 10] {
        let sent = JoinMessage {
            new_node: vec![251; length],
            proof: [7; SECRET_BYTES],
        };
        let mut frame = codec::encode(&sent, usize::MAX).unwrap();
        let read = JoinMessage::parse(&frame).unwrap();
        assert_eq!((read.new_node, read.proof), (sent.new_node, sent.proof));
        assert!((0..frame.len()).all(|end| JoinMessage::parse(&frame[..end]).is_none()));
        frame.push(0);
        assert!(JoinMessage::parse(&frame).is_none());
    }
}

#[test]
fn earlier_versions_read_a_redirect_as_an_address() {
    #[derive(Serialize, Deserialize)]
    enum Earlier {
        Joined,
        Redirect(Option<String>),
    }
    let holder = KeyHolder {
        address: "n1:7421".to_owned(),
        name: "n1".to_owned(),
    };
    let bytes = codec::encode(&JoinReply::Redirect(Some(holder)), 100).unwrap();
    let Ok(Earlier::Redirect(Some(address))) = codec::decode(&bytes) else {
        panic!("{bytes:?}");
    };
    assert_eq!(address, "n1:7421");
}

#[test]
fn a_lease_client_cannot_pose_as_a_voter() {
    daemon_tests_support::simulation::block_on(async {
        let authority = Arc::new(Authority::new(7, MADE_MS).unwrap());
        let token = Token::new(authority.cert());
        let client = start(&authority, 2, Role::Client);
        let voter = start_voter(&authority, &token);
        let seen = relay(&client, &voter, token.ca_sha256);
        assert!(join_through(&client, &token).await.is_none());
        assert!(seen.lock().unwrap().is_empty(), "it received a request");
    });
}

#[test]
fn a_voter_of_another_release_is_named_as_such() {
    daemon_tests_support::simulation::block_on(async {
        let authority = Authority::new(7, MADE_MS).unwrap();
        let own = authority.issue(NodeId(1), Role::Voter, MADE_MS).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert, own.ca], own.key.into())
            .unwrap();
        tls.alpn_protocols = vec![b"tollgate/1".to_vec(), b"tollgate-join/1".to_vec()];
        let tls = quinn::crypto::rustls::QuicServerConfig::try_from(tls).unwrap();
        let config = quinn::ServerConfig::with_crypto(Arc::new(tls));
        let voter = quinn::Endpoint::server(config, "127.0.0.1:0".parse().unwrap()).unwrap();
        let addresses = [voter.local_addr().unwrap().to_string()];
        tokio::spawn(async move {
            while let Some(incoming) = voter.accept().await {
                assert!(incoming.await.is_err());
            }
        });
        let wanted = JoinRequest {
            name: "new".to_owned(),
            address: String::new(),
            role: Role::Client,
        };
        let attempt = client::Attempt::new(&Token::new(authority.cert()), &wanted).unwrap();
        let error = attempt.send_to_each(&addresses).await.unwrap_err();
        assert!(
            error.to_string().contains("another version of Tollgate"),
            "{error}"
        );
    });
}
