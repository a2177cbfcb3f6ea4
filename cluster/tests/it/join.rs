//! Nodes join over QUIC on loopback.

use crate::{
    harness::run,
    transport::{CLUSTER, MADE_MS, Node, PATIENCE, socket},
};
use cluster::{
    join::{
        Admit, Admitted, Candidate, FindKeyHolder, JoinError, JoinHandler, JoinRefusal,
        JoinRequest, KeyHolder, ReadTokens, Token, join, serve_joins,
    },
    tls::Authority,
    transport::{Event, Members, Peer, Transport, TransportBounds, TransportSettings},
};
use proto_ledger::{
    command::{MemberRefusal, NodeId, Role},
    limit::HashKey,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::timeout;

const FOUNDER: NodeId = NodeId(1);

fn voter(authority: &Authority, node: NodeId) -> Node {
    Node::start(authority, node.0, Role::Voter, socket())
}

/// A ledger with one token. It admits the same candidate again.
#[derive(Default)]
struct Ledger {
    token: Mutex<Option<[u8; 32]>>,
    admitted: Mutex<Vec<Candidate>>,
    /// Number of replies that are still to be lost.
    lost: Mutex<u32>,
    voters: Mutex<BTreeMap<NodeId, String>>,
}

impl Ledger {
    fn admit(self: &Arc<Self>) -> Admit {
        let ledger = self.clone();
        Arc::new(move |candidate| {
            let ledger = ledger.clone();
            Box::pin(async move { ledger.decide(candidate) })
        })
    }

    fn tokens(self: &Arc<Self>) -> ReadTokens {
        let ledger = self.clone();
        Arc::new(move || {
            let tokens = ledger.token.lock().unwrap().iter().copied().collect();
            Box::pin(async { Ok(tokens) })
        })
    }

    fn decide(&self, candidate: Candidate) -> Result<Admitted, JoinRefusal> {
        let mut admitted = self.admitted.lock().unwrap();
        if !admitted.contains(&candidate) {
            let token = self.token.lock().unwrap().take();
            if token != Some(candidate.token) {
                return Err(MemberRefusal::Token.into());
            }
            admitted.push(candidate);
        }
        let mut lost = self.lost.lock().unwrap();
        if *lost > 0 {
            *lost -= 1;
            return Err(JoinRefusal::Unreachable);
        }
        Ok(Admitted {
            secret: HashKey([9; 16]),
            voters: self.voters.lock().unwrap().clone(),
        })
    }
}

struct Cluster {
    authority: Arc<Authority>,
    founder: Node,
    ledger: Arc<Ledger>,
    token: Token,
}

fn cluster() -> Cluster {
    let authority = Arc::new(Authority::new(CLUSTER, MADE_MS).unwrap());
    let founder = voter(&authority, FOUNDER);
    let ledger = Arc::new(Ledger::default());
    let token = Token::new(authority.cert());
    *ledger.token.lock().unwrap() = Some(token.hash());
    ledger
        .voters
        .lock()
        .unwrap()
        .insert(FOUNDER, founder.address.clone());
    let handler = JoinHandler::Authority {
        secrets: Arc::new(|_| None),
        authority: authority.clone(),
        tokens: ledger.tokens(),
        admit: ledger.admit(),
        unix_ms: Arc::new(|| MADE_MS),
    };
    serve_joins(&founder.transport, handler);
    Cluster {
        authority,
        founder,
        ledger,
        token,
    }
}

/// This voter does not have the CA's key and names the node at this address.
fn redirect(voter: &Node, address: &str) {
    let holder = KeyHolder {
        name: "founder".to_owned(),
        address: address.to_owned(),
    };
    let find: FindKeyHolder = Arc::new(move || {
        let holder = holder.clone();
        Box::pin(async move { Some(holder) })
    });
    serve_joins(&voter.transport, JoinHandler::Redirect(find));
}

fn wanted(role: Role) -> JoinRequest {
    JoinRequest {
        name: "new".to_owned(),
        address: match role {
            Role::Voter => "127.0.0.1:7000".to_owned(),
            Role::Client => String::new(),
        },
        role,
    }
}

#[test]
fn a_node_with_a_token_is_let_in_and_can_ask() {
    run(async {
        let mut cluster = cluster();
        let addresses = [cluster.founder.address.clone()];
        // Operators copy the token as text.
        let token = Token::parse(&cluster.token.reveal()).unwrap();
        let joined = join(&addresses, &token, &wanted(Role::Client))
            .await
            .unwrap();
        let who = joined.credentials.identity;
        assert_eq!((who.cluster, who.role), (CLUSTER, Role::Client));
        assert_eq!((joined.secret.0, joined.authority), ([9; 16], FOUNDER));
        assert_eq!(joined.credentials.ca, *cluster.authority.cert());
        assert_eq!(cluster.ledger.admitted.lock().unwrap()[0].node, who.node);

        let dir = tempfile::tempdir().unwrap();
        let (transport, mut incoming) = Transport::start(TransportSettings {
            credentials: joined.credentials,
            socket: None,
            snapshots: dir.path().to_owned(),
            bounds: TransportBounds::default(),
        })
        .unwrap();
        let peer = |(node, address)| {
            let peer = Peer {
                name: String::new(),
                address,
                role: Role::Voter,
            };
            (node, peer)
        };
        transport.set_members(Members {
            nodes: joined.voters.into_iter().map(peer).collect(),
            ..Members::default()
        });
        let connected = timeout(PATIENCE, incoming.next()).await.unwrap();
        assert!(matches!(connected, Some(Event::Connected(FOUNDER))));
        let request = cluster::wire::Request::Status;
        transport.send_request(FOUNDER, 1, &request).unwrap();
        let heard = timeout(PATIENCE, cluster.founder.incoming.next())
            .await
            .unwrap();
        assert!(matches!(heard, Some(Event::Request { from, .. }) if from == who.node));
    });
}

#[test]
fn a_node_without_the_key_says_who_has_it() {
    run(async {
        let cluster = cluster();
        let other = voter(&cluster.authority, NodeId(2));
        redirect(&other, &cluster.founder.address);
        let joined = join(&[other.address], &cluster.token, &wanted(Role::Voter)).await;
        let joined = joined.unwrap();
        assert_eq!(joined.authority, FOUNDER);
        assert_eq!(
            cluster.ledger.admitted.lock().unwrap()[0].address,
            "127.0.0.1:7000"
        );
    });
}

#[test]
fn an_answer_that_was_lost_is_given_again_to_the_same_node() {
    run(async {
        let cluster = cluster();
        *cluster.ledger.lost.lock().unwrap() = 2;
        let addresses = [cluster.founder.address.clone()];
        let joined = join(&addresses, &cluster.token, &wanted(Role::Client))
            .await
            .unwrap();
        let admitted = cluster.ledger.admitted.lock().unwrap();
        assert_eq!(admitted.len(), 1, "it is one node, however often it asked");
        assert_eq!(admitted[0].node, joined.credentials.identity.node);
    });
}

#[test]
fn a_token_is_good_once_and_only_for_its_cluster() {
    run(async {
        let cluster = cluster();
        let addresses = [cluster.founder.address.clone()];
        join(&addresses, &cluster.token, &wanted(Role::Client))
            .await
            .unwrap();
        for token in [cluster.token.clone(), Token::new(cluster.authority.cert())] {
            let again = join(&addresses, &token, &wanted(Role::Client)).await;
            let refused = JoinRefusal::Member(MemberRefusal::Token);
            assert!(matches!(again, Err(JoinError::Refused(why)) if why == refused));
        }
        // A token for another cluster, whose CA this voter does not have.
        let stranger = Token::new(Authority::new(CLUSTER, MADE_MS).unwrap().cert());
        let wanted = wanted(Role::Client);
        let misled = timeout(Duration::from_secs(2), join(&addresses, &stranger, &wanted));
        assert!(!matches!(misled.await, Ok(Ok(_))));
        assert_eq!(cluster.ledger.admitted.lock().unwrap().len(), 1);
    });
}

#[test]
fn wishes_that_make_no_sense_do_not_reach_the_ledger() {
    run(async {
        let cluster = cluster();
        let addresses = [cluster.founder.address.clone()];
        let good = wanted(Role::Voter);
        for (name, address) in [
            ("", "a:1"),
            (&*"n".repeat(65), "a:1"),
            ("n", ""),
            ("n", "host"),
            ("n", "a:x"),
        ] {
            let wanted = JoinRequest {
                name: name.to_owned(),
                address: address.to_owned(),
                ..good.clone()
            };
            let answer = join(&addresses, &cluster.token, &wanted).await;
            assert!(
                matches!(answer, Err(JoinError::Malformed)),
                "{name} {address}"
            );
        }
        assert!(cluster.ledger.admitted.lock().unwrap().is_empty());
    });
}
