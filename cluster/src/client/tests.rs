use super::*;
use crate::wire::{LogPosition, Operate};
use proto_ledger::{
    command::Role,
    limit::{
        CounterKey,
        ledger::{Definition, LeaseStatus},
    },
};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const AT: LogPosition = LogPosition { now_ms: 7, term: 3 };
const SESSION: NodeSession = NodeSession(9);
const NONCE: u64 = 5 << NONCE_SPARE_BITS;

fn at(ms: u64) -> Now {
    Now {
        unix_ms: 0,
        boot_ns: ms * MS,
    }
}

fn client(voters: &[NodeId]) -> Client {
    let settings = ClientSettings {
        nonce: NONCE,
        secret_check: 1,
        rules_max: 1,
        outstanding_max: 4,
        seed: 0x51f3,
    };
    Client::new(settings, voters.to_vec(), at(0))
}

fn drain(client: &mut Client, ms: u64) -> Vec<Action> {
    std::iter::from_fn(|| client.poll(at(ms))).collect()
}

/// The only request to be sent: its target, id and content.
fn sent(client: &mut Client, ms: u64) -> (NodeId, u64, Request) {
    match drain(client, ms).as_slice() {
        [Action::Send { to, id, request }] => (*to, *id, request.clone()),
        other => panic!("not one message: {other:?}"),
    }
}

fn greeted(voters: &[NodeId]) -> Client {
    let mut client = client(voters);
    let (to, id, _) = sent(&mut client, 0);
    let session = Response::Session {
        session: SESSION,
        at: AT,
    };
    client.receive(to, id, session, at(0));
    assert_eq!(drain(&mut client, 0), [Action::Session(SESSION)]);
    client
}

fn define(session: NodeSession) -> Request {
    Request::Define {
        session,
        revision: 1,
        definitions: Vec::<Definition>::new(),
        last: true,
    }
}

fn write() -> Request {
    Request::Operate(Operate::Token {
        hash: [0; 32],
        role: Role::Client,
        ttl_ms: 1,
    })
}

const fn not_leader(leader: Option<NodeId>) -> Response {
    Response::NotLeader { leader }
}

fn response(ticket: u64, response: Option<Response>) -> Action {
    Action::Finished { ticket, response }
}

#[test]
fn it_says_hello_at_its_start_and_tells_its_session() {
    let mut client = client(&[A]);
    let (to, _, request) = sent(&mut client, 0);
    assert_eq!(to, A);
    assert!(matches!(request, Request::Hello { nonce: NONCE, .. }));
    assert_eq!(greeted(&[A]).session(), Some(SESSION));
}

#[test]
fn a_hint_is_followed_at_once_and_a_wrong_hint_is_not() {
    let mut client = greeted(&[A, B, C]);
    let ticket = client.send_request(Request::Status, 10_000 * MS, at(1));
    let (first, id, _) = sent(&mut client, 1);
    assert_eq!(id, ticket);
    let leader = if first == C { A } else { C };
    client.receive(first, id, not_leader(Some(leader)), at(2));
    assert_eq!(sent(&mut client, 2).0, leader);
    client.receive(leader, id, not_leader(Some(NodeId(77))), at(3));
    assert_eq!(client.poll(at(3)), Some(Action::UnknownLeader(NodeId(77))));
    let next = sent(&mut client, 3).0;
    assert!(next != leader && next != NodeId(77));
}

#[test]
fn a_voter_that_points_at_a_dead_one_does_not_keep_the_third_from_being_asked() {
    let voters = [A, B, C];
    let mut client = client(&voters);
    let mut targets = Vec::new();
    for ms in (0..1_000).step_by(10) {
        for action in drain(&mut client, ms) {
            let Action::Send { to, id, .. } = action else {
                continue;
            };
            targets.push(to);
            let dead = targets[0];
            let at_dead = voters.iter().position(|v| *v == dead).unwrap();
            if to == voters[(at_dead + 1) % 3] {
                // The voter was removed without knowing it, and still remembers this leader.
                client.receive(to, id, not_leader(Some(dead)), at(ms));
            } else {
                client.connection_lost(to, at(ms));
            }
        }
    }
    assert!(voters.iter().all(|v| targets.contains(v)), "{targets:?}");
}

#[test]
fn while_nobody_leads_the_pauses_grow_and_stay_bounded() {
    let mut client = greeted(&[A, B, C]);
    client.send_request(Request::Status, u64::MAX, at(0));
    let (mut ms, mut sends) = (0, Vec::new());
    while ms < 5_000 {
        for action in drain(&mut client, ms) {
            if let Action::Send { to, id, .. } = action {
                sends.push((ms, to));
                client.receive(to, id, not_leader(None), at(ms));
            }
        }
        ms += 1;
    }
    assert!((15..40).contains(&sends.len()), "{sends:?}");
    let gap = |pair: &[(u64, NodeId)]| pair[1].0 - pair[0].0;
    assert!(sends.windows(2).map(gap).all(|ms| ms <= 401), "{sends:?}");
    for voter in [A, B, C] {
        assert!(sends[..4].iter().any(|(_, to)| *to == voter), "{sends:?}");
    }
}

#[test]
fn a_silent_target_is_given_up_and_its_late_answer_is_good() {
    let mut client = greeted(&[A, B, C]);
    let ticket = client.send_request(Request::Status, 10_000 * MS, at(0));
    let (first, id, _) = sent(&mut client, 0);
    assert!(drain(&mut client, 499).is_empty());
    let (second, _, _) = sent(&mut client, 500);
    assert_ne!(first, second);
    let done = Response::Done { at: AT };
    client.receive(first, id, done.clone(), at(510));
    assert_eq!(
        drain(&mut client, 510),
        [response(ticket, Some(done.clone()))]
    );
    client.receive(second, id, done, at(511));
    assert!(drain(&mut client, 9_000).is_empty());
}

#[test]
fn an_only_voter_that_was_silent_is_asked_again_and_again() {
    let mut client = client(&[A]);
    client.send_request(Request::Status, u64::MAX, at(0));
    client.send_request(Request::Status, u64::MAX, at(0));
    let mut sends = Vec::new();
    for ms in 0..10_000 {
        let sent = drain(&mut client, ms);
        sends.extend(sent.iter().map(|_| ms));
    }
    assert!((30..70).contains(&sends.len()), "{sends:?}");
    assert!(sends.iter().any(|ms| *ms > 9_000), "{sends:?}");
}

#[test]
fn a_lost_connection_moves_on_at_once() {
    let mut client = greeted(&[A, B]);
    client.send_request(Request::Status, 10_000 * MS, at(0));
    let (first, _, _) = sent(&mut client, 0);
    client.connection_lost(first, at(5));
    assert_ne!(sent(&mut client, 5).0, first);
}

#[test]
fn a_deadline_is_an_answer_and_too_much_is_refused_at_once() {
    let mut client = greeted(&[A]);
    let tickets: Vec<u64> = (0..5)
        .map(|_| client.send_request(Request::Status, 100 * MS, at(0)))
        .collect();
    let first = drain(&mut client, 0);
    assert_eq!(first[0], response(tickets[4], None));
    assert_eq!(first.len(), 5);
    assert_eq!(client.deadline_ns(), Some(100 * MS));
    assert_eq!(
        drain(&mut client, 100),
        tickets[..4]
            .iter()
            .map(|t| response(*t, None))
            .collect::<Vec<_>>()
    );
    assert_eq!(client.outstanding(), 0);
}

#[test]
fn a_void_session_refuses_what_was_asked_in_it_and_begins_another_nonce() {
    for refusal in [Refusal::UnknownSession, Refusal::Quarantined] {
        let mut client = greeted(&[A]);
        let first = client.send_request(define(SESSION), 10_000 * MS, at(0));
        let second = client.send_request(define(SESSION), 10_000 * MS, at(0));
        drain(&mut client, 0);
        client.receive(A, first, Response::Refused(refusal), at(1));
        let void = Some(Response::Refused(Refusal::UnknownSession));
        let actions = drain(&mut client, 1);
        assert_eq!(
            actions[0],
            response(first, Some(Response::Refused(refusal)))
        );
        assert_eq!(actions[1], response(second, void.clone()));
        let [
            Action::Send {
                id,
                request: Request::Hello { nonce, .. },
                ..
            },
        ] = actions[2..]
        else {
            panic!("{actions:?}");
        };
        assert_eq!(nonce, NONCE + 1);
        // The old session is never resumed, even if a voter offers it.
        let offer = |session| Response::Session { session, at: AT };
        client.receive(A, id, offer(SESSION), at(1));
        let (_, id, request) = sent(&mut client, 1_000);
        assert!(matches!(request, Request::Hello { nonce, .. } if nonce == NONCE + 2));
        client.receive(A, id, offer(NodeSession(10)), at(1_000));
        assert_eq!(
            drain(&mut client, 1_000),
            [Action::Session(NodeSession(10))]
        );
        let stale = client.send_request(define(SESSION), 10_000 * MS, at(1_000));
        assert_eq!(drain(&mut client, 1_000), [response(stale, void)]);
    }
}

#[test]
fn a_quarantine_is_seen_in_a_leases_verdict_too_but_exhaustion_is_none() {
    let standing = LeaseStatus {
        window: 1,
        end_ms: 1,
        granted_total: 0,
        returned_total: 0,
        used: 0,
        remaining: 0,
        ttl_ms: 0,
        generation: 0,
    };
    for (refusal, is_void) in [
        (Refusal::Exhausted(standing), false),
        (Refusal::Quarantined, true),
    ] {
        let mut client = greeted(&[A]);
        let ticket = client.send_request(define(SESSION), 10_000 * MS, at(0));
        drain(&mut client, 0);
        let verdict = Err(refusal);
        client.receive(A, ticket, Response::Lease { verdict, at: AT }, at(1));
        assert_eq!(client.session().is_none(), is_void);
    }
}

#[test]
fn a_hello_that_is_refused_is_said_again_with_growing_pauses() {
    let mut client = client(&[A]);
    let (mut ms, mut nonces) = (0, Vec::new());
    while ms < 20_000 {
        for action in drain(&mut client, ms) {
            if let Action::Send {
                to,
                id,
                request: Request::Hello { nonce, .. },
            } = action
            {
                nonces.push(nonce);
                let refused = Response::Refused(Refusal::UnknownSession);
                client.receive(to, id, refused, at(ms));
            }
        }
        ms += 1;
    }
    assert!((5..12).contains(&nonces.len()), "{nonces:?}");
    assert!(nonces.windows(2).all(|pair| pair[0] < pair[1]));
    assert_eq!(client.refusal(), Some(Refusal::UnknownSession));
}

#[test]
fn a_write_is_repeated_only_where_it_was_not_done() {
    let mut client = greeted(&[A, B]);
    let ticket = client.send_request(write(), 10_000 * MS, at(0));
    let (first, id, _) = sent(&mut client, 0);
    client.receive(first, id, not_leader(None), at(1));
    let (second, _, _) = sent(&mut client, 1);
    assert_ne!(first, second);
    assert!(drain(&mut client, 9_000).is_empty(), "silence is no reason");
    client.connection_lost(second, at(9_001));
    let unknown = response(ticket, Some(Response::Unknown));
    assert_eq!(drain(&mut client, 9_001), [unknown]);
}

#[test]
fn a_write_that_was_never_sent_is_unreachable_and_one_that_was_is_unknown() {
    for (voters, expected) in [(&[][..], None), (&[A][..], Some(Response::Unknown))] {
        let mut client = client(voters);
        let ticket = client.send_request(write(), 100 * MS, at(0));
        drain(&mut client, 0);
        let answers = drain(&mut client, 100);
        assert!(answers.contains(&response(ticket, expected)), "{answers:?}");
    }
}

#[test]
fn a_busy_leader_is_asked_again_after_a_pause() {
    let mut client = greeted(&[A, B]);
    client.send_request(Request::Status, 10_000 * MS, at(0));
    let (to, id, _) = sent(&mut client, 0);
    client.receive(to, id, Response::Unknown, at(1));
    assert!(drain(&mut client, 1).is_empty());
    assert_eq!(sent(&mut client, 30).0, to);
}

#[test]
fn a_removal_is_repeated_where_another_write_is_not() {
    let remove = Request::Operate(Operate::Remove { nodes: vec![A] });
    let reset = Request::Operate(Operate::Reset { key: CounterKey(1) });
    for (request, is_repeated) in [(remove, true), (reset, false)] {
        let mut client = greeted(&[A, B]);
        let ticket = client.send_request(request, 10_000 * MS, at(0));
        let (leader, id, _) = sent(&mut client, 0);
        client.receive(leader, id, Response::Unknown, at(1));
        let unknown = Action::Finished {
            ticket,
            response: Some(Response::Unknown),
        };
        if !is_repeated {
            assert_eq!(drain(&mut client, 30), [unknown]);
            continue;
        }
        let (leader, id, _) = sent(&mut client, 30);
        // The leader that was to be removed has gone.
        client.connection_lost(leader, at(40));
        let (next, again, _) = sent(&mut client, 40);
        assert!(next != leader && again == id);
    }
}

#[test]
fn goodbye_is_the_end_of_the_session() {
    let mut client = greeted(&[A]);
    let bye = Request::Return {
        session: SESSION,
        returns: Vec::new(),
        close_session: true,
    };
    let ticket = client.send_request(bye, 10_000 * MS, at(0));
    drain(&mut client, 0);
    client.receive(A, ticket, Response::Refused(Refusal::UnknownSession), at(1));
    assert_eq!(client.session(), None);
    assert_eq!(drain(&mut client, 9_000).len(), 1, "the answer alone");
}

#[test]
fn a_recall_of_another_session_is_not_passed_on() {
    let mut client = greeted(&[A]);
    let recall = |session| Push::RecallOf {
        session,
        identity: Identity(1),
        key: CounterKey(1),
        window: 1,
        granted_total: 5,
    };
    client.receive_push(A, recall(NodeSession(8)), at(1));
    assert!(drain(&mut client, 1).is_empty());
    client.receive_push(A, recall(SESSION), at(1));
    assert_eq!(drain(&mut client, 1), [Action::Push(recall(SESSION))]);
}

#[test]
fn a_lowered_limit_is_passed_on_once_in_each_round() {
    let mut client = greeted(&[A]);
    let passed = [(1, 7), (2, 7), (1, 7), (1, 8)].map(|(limit, round)| {
        let identity = Identity(limit);
        client.receive_push(A, Push::Lowered { identity, round }, at(1));
        drain(&mut client, 1).len()
    });
    assert_eq!(passed, [1, 1, 0, 1]);
}

#[test]
fn voters_that_left_are_asked_no_more() {
    let mut client = greeted(&[A]);
    client.set_voters(vec![B, C], at(1));
    client.send_request(Request::Status, 10_000 * MS, at(1));
    assert_ne!(sent(&mut client, 1).0, A);
}

#[test]
fn the_round_trip_is_that_of_requests_that_were_sent_once() {
    let mut client = greeted(&[A]);
    client.send_request(Request::Status, 60_000 * MS, at(0));
    let (_, id, _) = sent(&mut client, 0);
    client.receive(A, id, Response::Done { at: AT }, at(80));
    drain(&mut client, 80);
    assert_eq!(client.round_trip().ns(), 80 * MS, "the Hello took no time");
    client.send_request(Request::Status, 60_000 * MS, at(1_000));
    let (_, id, _) = sent(&mut client, 1_000);
    sent(&mut client, 1_500);
    client.receive(A, id, Response::Done { at: AT }, at(1_501));
    assert_eq!(client.round_trip().ns(), 80 * MS);
}

fn lease() -> Request {
    let request = proto_ledger::limit::lease::LeaseRequest {
        identity: proto_ledger::limit::Identity(1),
        key: CounterKey(1),
        window_hint: 0,
        want: 1,
        min: 1,
        seen_granted: 0,
        returned_total: 0,
        group: None,
        waiting: true,
    };
    Request::Lease {
        session: SESSION,
        request,
    }
}

#[test]
fn a_slow_commit_is_measured_while_the_leader_is_alive_and_forgotten_once_it_is_lost() {
    let mut client = greeted(&[A]);
    client.send_request(lease(), 2_000 * MS, at(0));
    let (_, id, _) = sent(&mut client, 0);
    client.receive_push(A, Push::Control { version: 0 }, at(300));
    assert_eq!(client.slow_commit_ns(at(300)), Some(300 * MS));
    // It is sent again, and its time still counts from the first.
    drain(&mut client, 500);
    client.receive(A, id, Response::Done { at: AT }, at(700));
    assert_eq!(client.slow_commit_ns(at(700)), Some(700 * MS));
    assert_eq!(client.slow_commit_ns(at(60_000)), None);
    client.connection_lost(A, at(800));
    assert_eq!(client.slow_commit_ns(at(800)), None);
}

#[test]
fn a_request_goes_to_a_new_leader_as_soon_as_the_own_voter_knows_it() {
    let mut client = greeted(&[A]);
    client.set_voters(vec![A, B, C], at(0));
    client.follow(Some(A), at(0));
    client.send_request(lease(), 2_000 * MS, at(0));
    assert_eq!(sent(&mut client, 0).0, A);
    client.follow(Some(C), at(100));
    assert_eq!(sent(&mut client, 100).0, C);
}
