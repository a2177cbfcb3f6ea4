//! Pins the bytes of version 1. If this test fails, the encoding has changed. Either undo the change, or raise
//! [`VERSION`](super::VERSION), keep decoding the old version where logs and peers still use it, and update the file
//! with `BLESS=1 cargo test -p tollgate-cluster golden`.

use super::*;
use crate::wire::{Counters, Holding, LogPosition, MemberAddress, Operate, Row, UsedUp};
use ::raft::eraftpb::{
    ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType, MessageType,
};
use proto_ledger::{
    approval::{self, Answer, ApprovalId, Approvals, Fingerprint, Question},
    command::{Command, Member, MemberRefusal, NodeId, Role},
    control::{Change, Kind, Page, Position, Resource},
    limit::{
        CounterKey, Identity, Window,
        lease::{LeaseRequest, LeaseReturn, SpentReport},
        ledger::{
            Balance, Bounds, Breakdown, Definition, Group, LeaseBatch, LeaseBatchReply, LeaseOrder,
            LeaseOutcome, LeaseStatus, Ledger, LimitWindow, Loss, NodeSession, Record, Refusal,
        },
    },
    location::{Locate, LocationKey},
    marks,
    vault::{self, Vault},
};
use protobuf::Message as _;
use std::fmt::Write as _;

const BYTES: &str = include_str!("golden.txt");

const KEY: CounterKey = CounterKey(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
const IDENTITY: Identity = Identity(7);
const SESSION: NodeSession = NodeSession(42);
const AT: LogPosition = LogPosition {
    now_ms: 1_785_230_400_000,
    term: 3,
};
const STANDING: LeaseStatus = LeaseStatus {
    window: 29_753_840,
    end_ms: 1_785_230_460_000,
    granted_total: 100,
    returned_total: 4,
    used: 96,
    remaining: 904,
    ttl_ms: 5_000,
    generation: 2,
};

fn lease_request() -> LeaseRequest {
    LeaseRequest {
        identity: IDENTITY,
        key: KEY,
        window_hint: 29_753_840,
        want: 40,
        min: 1,
        seen_granted: 60,
        returned_total: 4,
        group: Some(Group {
            key: KEY,
            keys_max: 1_000,
        }),
        waiting: true,
    }
}

fn back() -> LeaseReturn {
    LeaseReturn {
        key: KEY,
        window: 29_753_840,
        returned_total: 4,
    }
}

fn report() -> SpentReport {
    SpentReport {
        key: KEY,
        window: 29_753_840,
        spent_total: 50,
    }
}

fn change() -> Change {
    Change {
        kind: Kind::Policy,
        name: "images".to_owned(),
        body: Some(b"version: 1".as_slice().into()),
        expect: Some(0),
        by: "ops".to_owned(),
    }
}

fn definition() -> Definition {
    Definition {
        identity: IDENTITY,
        window: Window::Duration(60_000),
        max: 1_000,
    }
}

fn append() -> Message {
    let mut normal = Entry {
        term: 3,
        index: 1_000,
        data: Bytes::from_static(b"batch"),
        ..Entry::default()
    };
    normal.set_entry_type(EntryType::EntryNormal);
    let mut single = ConfChangeSingle {
        node_id: 9,
        ..ConfChangeSingle::default()
    };
    single.set_change_type(ConfChangeType::AddLearnerNode);
    let mut changes = ConfChangeV2::default();
    changes.mut_changes().push(single);
    let mut joint = Entry {
        term: 3,
        index: 1_001,
        data: changes.write_to_bytes().expect("written").into(),
        ..Entry::default()
    };
    joint.set_entry_type(EntryType::EntryConfChangeV2);
    let mut message = Message {
        to: 2,
        from: 1,
        term: 3,
        log_term: 2,
        index: 999,
        entries: vec![normal, joint].into(),
        commit: 998,
        ..Message::default()
    };
    message.set_msg_type(MessageType::MsgAppend);
    message
}

fn requests() -> Vec<Request> {
    let session = SESSION;
    vec![
        Request::Hello {
            nonce: 1,
            secret_check: 2,
            rules_max: 1,
        },
        Request::Define {
            session,
            revision: 5,
            definitions: vec![definition()],
            last: true,
        },
        Request::Lease {
            session,
            request: lease_request(),
        },
        Request::Return {
            session,
            returns: vec![back()],
            close_session: true,
        },
        Request::Fresh {
            have: Position { upto: 12, since: 3 },
        },
        Request::Counters(Counters {
            key: Some(KEY),
            identity: None,
            fullest: true,
            most: 10,
        }),
        Request::Status,
        Request::Members,
        Request::Operate(Operate::Credit { key: KEY }),
        Request::Operate(Operate::AcceptClock),
        Request::Operate(Operate::Control(change())),
        Request::Operate(Operate::Token {
            hash: [6; 32],
            role: Role::Client,
            ttl_ms: 600_000,
        }),
        Request::Operate(Operate::Address {
            address: "127.0.0.1:7001".to_owned(),
        }),
        Request::Operate(Operate::Remove {
            nodes: vec![NodeId(9)],
        }),
        Request::ReportSpent {
            session,
            reports: vec![report()],
        },
        Request::UsedUp,
        Request::Operate(Operate::OpenWindows {
            limits: Some(vec![IDENTITY]),
        }),
    ]
}

fn responses() -> Vec<Response> {
    vec![
        Response::NotLeader {
            leader: Some(NodeId(3)),
        },
        Response::Unknown,
        Response::Session {
            session: SESSION,
            at: AT,
        },
        Response::Done { at: AT },
        Response::Lease {
            verdict: Ok(STANDING),
            at: AT,
        },
        Response::Lease {
            verdict: Err(Refusal::Exhausted(STANDING)),
            at: AT,
        },
        Response::Fresh {
            at: AT,
            page: Page {
                after: Position { upto: 12, since: 3 },
                resources: vec![Resource {
                    kind: Kind::Grant,
                    name: "ci".to_owned(),
                    version: 13,
                    changed_ms: 1_785_230_400_000,
                    by: "ops".to_owned(),
                    body: None,
                }],
                upto: 13,
                newest: 13,
            },
            members_version: 4,
        },
        Response::Members {
            members: vec![MemberAddress {
                node: NodeId(8),
                role: Role::Voter,
                address: "127.0.0.1:7000".to_owned(),
            }],
            members_version: 4,
            leader: None,
        },
        Response::Counters {
            rows: vec![Row {
                key: KEY,
                identity: IDENTITY,
                window: 29_753_840,
                end_ms: 1_785_230_460_000,
                max: 1_000,
                used: 96,
                lost: 1,
                holders: vec![Holding {
                    node: NodeId(8),
                    leased: 100,
                    spent: 4,
                    lost: 1,
                }],
            }],
            total: 1,
            at: AT,
        },
        Response::Credited(5),
        Response::Version(13),
        Response::Refused(Refusal::Undefined),
        Response::Member(MemberRefusal::Token),
        Response::Forbidden,
        Response::Removed,
        Response::UsedUp(Some(UsedUp {
            until_ms: AT.now_ms,
            limits: 2,
            end_ms: 1_785_230_460_000,
        })),
    ]
}

fn commands() -> Vec<Command> {
    let session = SESSION;
    vec![
        Command::OpenSession {
            node: NodeId(8),
            nonce: 1,
            secret_check: 2,
            rules_max: 1,
        },
        Command::Define {
            session,
            revision: 5,
            definitions: vec![definition()],
            last: false,
        },
        Command::Lease {
            session,
            request: lease_request(),
        },
        Command::Return {
            session,
            lease_return: back(),
        },
        Command::CloseSession { session },
        Command::ExpireSession { session },
        Command::Credit { key: KEY },
        Command::Reset { key: KEY },
        Command::SetClock { now_ms: 1 },
        Command::SetRules { version: 1 },
        Command::Control(change()),
        Command::Member(Member::Join {
            token: Some([5; 32]),
            node: NodeId(u64::MAX),
            name: "b".to_owned(),
            address: "127.0.0.1:7000".to_owned(),
            role: Role::Voter,
        }),
    ]
}

/// Commands that came with version 3 of the rules.
fn commands_of_rules_3() -> Vec<Command> {
    vec![
        Command::ReportSpent {
            session: SESSION,
            reports: vec![report()],
        },
        Command::OpenWindows {
            limits: Some(vec![IDENTITY]),
        },
    ]
}

fn locate() -> Locate {
    Locate {
        key: LocationKey { owner: 1, id: 2 },
        expected: Some([3].into()),
        new: [4, 5].into(),
        life_ms: 6,
    }
}

/// The life of an approval.
fn approval_changes() -> [approval::Change; 5] {
    let (id, fingerprint, attempt) = (ApprovalId::new(9), Fingerprint([3; 32]), 4);
    let question = Question {
        grant: "g".into(),
        label: Some("l".into()),
        person: Some("p".into()),
        server: "s".into(),
        tool: "t".into(),
        policy: "y".into(),
        rule: "r".into(),
        message: "m".into(),
        arguments: "{}".into(),
        by: vec!["ops".into()],
        needs: 1,
    };
    let answer = Answer {
        by: "ops".into(),
        yes: true,
        note: "n".into(),
        nonce: 5,
    };
    [
        approval::Change::Ask {
            id,
            fingerprint,
            question: question.into(),
            life_ms: 6,
        },
        approval::Change::Answer { id, answer },
        approval::Change::Release { id, attempt: 3 },
        approval::Change::Use {
            id,
            fingerprint,
            attempt,
            request: 7,
        },
        approval::Change::Notified { id, webhook: 8 },
    ]
}

fn store() -> vault::Change {
    vault::Change {
        key: "k".into(),
        expect: Some(0),
        value: Some([1, 2].into()),
    }
}

fn commands_of_rules_5() -> Vec<Command> {
    let kinds = [Kind::Access, Kind::Stop];
    let resources = kinds.map(|kind| Command::Control(Change { kind, ..change() }));
    let approvals = approval_changes().map(Command::Approval).into_iter();
    approvals
        .chain([Command::Store(store())])
        .chain(resources)
        .collect()
}

/// The responses have approvals and records as snapshots do.
fn exchanges_of_rules_5() -> Vec<(Request, Response)> {
    let (mut approvals, mut vault) = (Approvals::default(), Vault::default());
    let mut all: Vec<_> = approval_changes()
        .into_iter()
        .map(|change| {
            let result = approvals.apply(&change, AT.now_ms).into();
            (Request::Approval(change), Response::Approval(result))
        })
        .collect();
    let query = approval::Query::List {
        open: false,
        skip: 0,
        most: 1,
    };
    let (name, key) = ("images".to_owned(), vault::Query::One("k".into()));
    all.extend([
        (
            Request::Approvals(query),
            Response::Approvals(approvals.read(query, AT.now_ms)),
        ),
        (
            Request::Store(store()),
            Response::Stored(vault.apply(&store(), 2, AT.now_ms)),
        ),
        (
            Request::Vault(key.clone()),
            Response::Vault(vault.read(&key)),
        ),
        (
            Request::History { name, before: 3 },
            Response::History(Vec::new()),
        ),
    ]);
    all
}

fn approval_changes_of_rules_6() -> Vec<approval::Change> {
    let [
        approval::Change::Ask {
            id,
            fingerprint,
            question,
            life_ms,
        },
        approval::Change::Answer { answer, .. },
        ..,
    ] = approval_changes()
    else {
        unreachable!("the samples begin with a question and its answer");
    };
    let terms = Box::new(approval::Terms {
        node: NodeId(2),
        grant_key: [4; 32],
        target: 5,
        whole_arguments: Some(approval::WholeArguments {
            sha256: [6; 32],
            bytes: 70_000,
        }),
        excluded_account: Some("x".into()),
        counts_accounts: true,
    });
    let approver = approval::Approver {
        node: NodeId(3),
        proof: "p".into(),
        account: Some(approval::Account {
            key: "k".into(),
            subject: "s".into(),
        }),
    };
    let nonce = answer.nonce;
    vec![
        approval::Change::AskWith {
            id,
            fingerprint,
            question,
            life_ms,
            terms,
        },
        approval::Change::AnswerAs {
            id,
            answer,
            approver,
        },
        approval::Change::Retract { id, nonce },
        approval::Change::Withdraw { id },
    ]
}

fn commands_of_rules_6() -> Vec<Command> {
    let node = NodeId(2);
    let others = [
        Command::ControlAll(vec![change()]),
        Command::Depart {
            node,
            is_heard: true,
        },
        Command::ForgetNode { node },
    ];
    approval_changes_of_rules_6()
        .into_iter()
        .map(Command::Approval)
        .chain(others)
        .chain(changes_of_marks().map(Command::Mark))
        .collect()
}

fn exchanges_of_rules_6() -> Vec<(Request, Response)> {
    let (mut approvals, node) = (Approvals::default(), NodeId(2));
    let mut all = Vec::new();
    for change in approval_changes_of_rules_6() {
        let approval = approvals.apply(&change, AT.now_ms).expect("it is accepted");
        let details = approval.details.clone();
        all.push((
            Request::Approval(change),
            Response::DetailedApproval((approval, details).into()),
        ));
    }
    let query = approval::Query::PendingOf { node, skip: 0 };
    let page = approvals.read(query, AT.now_ms - 1);
    let details = page.details();
    let departure = crate::wire::Departure {
        node,
        name: "n".into(),
        removed_ms: AT.now_ms,
        may_serve: true,
    };
    all.extend([
        (
            Request::DetailedApprovals(query),
            Response::DetailedApprovals(page, details),
        ),
        (Request::Departures, Response::Departures(vec![departure])),
        (
            Request::Operate(Operate::ControlAll(vec![change()])),
            Response::Version(1),
        ),
        (
            Request::Operate(Operate::ForgetNodes { nodes: vec![node] }),
            Response::Forbidden,
        ),
    ]);
    let mut table = marks::Marks::default();
    for change in changes_of_marks() {
        let applied = table.apply(&change, AT.now_ms);
        all.push((Request::Mark(change), Response::Marked(applied)));
    }
    table.note_restore(AT.now_ms);
    for query in [
        marks::Query::Of("g".into()),
        marks::Query::After("h".into()),
    ] {
        let page = table.read(&query, AT.now_ms);
        all.push((Request::Marks(query), Response::Marks(page)));
    }
    all
}

fn lease_batch() -> LeaseBatch {
    let balance = Balance {
        identity: IDENTITY,
        key: KEY,
        window: 29_753_840,
        returned_total: 4,
        spent_total: 50,
    };
    let order = LeaseOrder {
        request: lease_request(),
        spent_total: 50,
    };
    LeaseBatch {
        balances: vec![balance],
        orders: vec![order],
    }
}

const WINDOW: LimitWindow = LimitWindow {
    identity: IDENTITY,
    window: 29_753_841,
};

fn commands_of_rules_7() -> Vec<Command> {
    let session = SESSION;
    vec![
        Command::LeaseBatch {
            session,
            batch: lease_batch(),
        },
        Command::Allow {
            session,
            windows: vec![WINDOW],
        },
        Command::Release {
            session,
            windows: vec![WINDOW],
        },
    ]
}

fn exchanges_of_rules_7() -> Vec<(Request, Response)> {
    let session = SESSION;
    let outcome = LeaseOutcome {
        verdict: Ok(STANDING),
        breakdown: Some(Breakdown {
            spent_total: 50,
            max: 100,
            held: 7,
            silent: 3,
            lost: 5,
        }),
    };
    let reply = LeaseBatchReply {
        recorded: vec![true],
        leases: vec![outcome],
    };
    let loss = Loss {
        node: NodeId(2),
        is_final: true,
        counters: 3,
        limits: 1,
        end_ms: STANDING.end_ms,
    };
    vec![
        (
            Request::LeaseBatch {
                session,
                batch: lease_batch(),
            },
            Response::LeaseBatch { reply, at: AT },
        ),
        (
            Request::Allow {
                session,
                windows: vec![WINDOW],
            },
            Response::Allowed {
                units: vec![5],
                at: AT,
            },
        ),
        (
            Request::Release {
                session,
                windows: vec![WINDOW],
            },
            Response::Done { at: AT },
        ),
        (Request::Losses, Response::Losses(vec![loss])),
        (Request::Recall(KEY), Response::Done { at: AT }),
        (
            Request::FailingDisks,
            Response::FailingDisks(vec![NodeId(2)]),
        ),
    ]
}

fn refunds() -> Vec<proto_ledger::limit::ledger::Refund> {
    vec![proto_ledger::limit::ledger::Refund {
        balance: lease_batch().balances[0],
        charged_ms: AT.now_ms,
    }]
}

fn commands_of_rules_9() -> Vec<Command> {
    vec![Command::Refund {
        session: SESSION,
        refunds: refunds(),
    }]
}

fn commands_of_rules_11() -> Vec<Command> {
    let nodes = vec![NodeId(9)];
    vec![Command::Member(Member::CancelRemoval { nodes })]
}

fn exchanges_of_rules_9() -> Vec<(Request, Response)> {
    let request = Request::Refund {
        session: SESSION,
        refunds: refunds(),
        batch: lease_batch(),
    };
    vec![(request, Response::Done { at: AT })]
}

fn changes_of_marks() -> [marks::Change; 3] {
    let call = marks::MarkingCall {
        who: "w".into(),
        server: "s".into(),
        target: "t".into(),
        request: "r".into(),
    };
    [
        marks::Change::Set {
            caller: "g".into(),
            names: vec!["m".into()],
            call,
            last_ms: 1_000,
        },
        marks::Change::Report {
            caller: "g".into(),
            since_ms: AT.now_ms,
        },
        marks::Change::Clear {
            caller: Some("g".into()),
            write: 0,
        },
    ]
}

/// Encoded samples by name, starting with the version.
/// The records of a snapshot whose rolling counter has a date.
fn records_of_rules_8() -> Vec<Record> {
    let mut ledger = Ledger::new(Bounds::default());
    ledger.advance(AT.now_ms);
    let session = ledger.open_session(NodeId(1), 1, 0, 8).expect("room");
    let limit = Definition {
        identity: IDENTITY,
        window: Window::Rolling(60_000),
        max: 900,
    };
    ledger.define(session, 1, &[limit], true).expect("room");
    let mut batch = lease_batch();
    batch.orders[0].request = LeaseRequest {
        window_hint: u64::MAX,
        min: 60,
        ..lease_request()
    };
    ledger.lease_batch(session, &batch).expect("a lease");
    batch.orders.clear();
    ledger.lease_batch(session, &batch).expect("a report");
    ledger.freeze().records().collect()
}

/// The same snapshot with an allowance of the next window, which is unheard.
fn records_of_rules_11() -> Vec<Record> {
    let mut ledger = Ledger::load(Bounds::default(), records_of_rules_8()).expect("a state");
    let window = Window::Rolling(60_000);
    let next = proto_ledger::limit::ledger::LimitWindow {
        identity: IDENTITY,
        window: window.id(AT.now_ms) + 1,
    };
    ledger.advance(window.bounds_ms(next.window).0 - 1);
    let session = ledger.session_of(NodeId(1)).expect("it is live");
    assert_eq!(ledger.allow(session, &[next]), Ok(vec![112]));
    ledger.freeze().records().collect()
}

pub(super) fn samples() -> Vec<(String, Vec<u8>)> {
    let mut all = Vec::new();
    let mut add = |name: String, put: &dyn Fn(&mut BytesMut) -> Result<(), CodecError>| {
        let mut buffer = BytesMut::new();
        put(&mut buffer).expect("it is small");
        all.push((name, buffer.split_off(4).to_vec()));
    };
    add("raft append".to_owned(), &|b| put_raft(b, &append()));
    let clock = Extra::ClockResponse {
        sent_ns: 1_000,
        unix_ms: AT.now_ms,
    };
    add("extra clock".to_owned(), &|b| put_extra(b, &clock));
    for (name, extra) in [
        ("failing", Extra::DiskFailing),
        ("can write", Extra::CanWrite),
    ] {
        add(format!("extra {name} of rules 7"), &|b| {
            put_extra(b, &extra)
        });
    }
    for (number, request) in requests().iter().enumerate() {
        add(format!("request {number}"), &|b| {
            put_request(b, 300, request)
        });
    }
    for (number, response) in responses().iter().enumerate() {
        add(format!("answer {number}"), &|b| {
            put_response(b, &ToRequester::Response(300, response))
        });
    }
    let recall = Push::RecallOf {
        session: SESSION,
        identity: IDENTITY,
        key: KEY,
        window: 29_753_840,
        granted_total: 100,
    };
    let lowered = Push::Lowered {
        identity: IDENTITY,
        round: 9,
    };
    for (name, push) in [("recall", recall), ("lowered", lowered)] {
        add(format!("answer push {name} of rules 7"), &|b| {
            put_response(b, &ToRequester::Push(&push))
        });
    }
    let reset = Push::Reset {
        key: KEY,
        window: 29_753_840,
        generation: 2,
    };
    add("answer push reset of rules 8".to_owned(), &|b| {
        put_response(b, &ToRequester::Push(&reset))
    });
    for (name, request) in [
        ("location", Request::Location(locate().key)),
        ("locate", Request::Locate(locate())),
    ] {
        add(format!("request {name}"), &|b| {
            put_request(b, 300, &request)
        });
    }
    let nodes = vec![NodeId(9)];
    let cancel = Request::Operate(Operate::CancelRemoval { nodes });
    add("request cancel removal of rules 11".to_owned(), &|b| {
        put_request(b, 300, &cancel)
    });
    for (name, refusal) in [
        ("no majority", MemberRefusal::NoMajority),
        ("too late", MemberRefusal::TooLate),
        ("cancelled", MemberRefusal::Cancelled),
    ] {
        add(format!("answer {name} of rules 11"), &|b| {
            put_response(b, &ToRequester::Response(300, &Response::Member(refusal)))
        });
    }
    add("answer location".to_owned(), &|b| {
        put_response(
            b,
            &ToRequester::Response(300, &Response::Location(locate().expected)),
        )
    });
    for (rules, exchanges) in [
        (5, exchanges_of_rules_5()),
        (6, exchanges_of_rules_6()),
        (7, exchanges_of_rules_7()),
        (9, exchanges_of_rules_9()),
    ] {
        for (number, (request, response)) in exchanges.iter().enumerate() {
            add(format!("request {number} of rules {rules}"), &|b| {
                put_request(b, 300, request)
            });
            add(format!("answer {number} of rules {rules}"), &|b| {
                put_response(b, &ToRequester::Response(300, response))
            });
        }
    }
    for (name, rules_version, commands) in [
        ("batch", 1, commands()),
        ("batch of rules 3", 3, commands_of_rules_3()),
        ("batch of rules 4", 4, vec![Command::Locate(locate())]),
        ("batch of rules 5", 5, commands_of_rules_5()),
        ("batch of rules 6", 6, commands_of_rules_6()),
        ("batch of rules 7", 7, commands_of_rules_7()),
        ("batch of rules 9", 9, commands_of_rules_9()),
        ("batch of rules 11", 11, commands_of_rules_11()),
    ] {
        let batch = Batch {
            now_ms: AT.now_ms,
            rules_version,
            commands,
        };
        let bytes = encode_batch(&batch).expect("it is small");
        all.push((name.to_owned(), bytes));
    }
    let records = bincode::serde::encode_to_vec(records_of_rules_8(), CONFIG);
    all.push(("records of rules 8".to_owned(), records.expect("encoded")));
    let records = bincode::serde::encode_to_vec(records_of_rules_11(), CONFIG);
    all.push(("records of rules 11".to_owned(), records.expect("encoded")));
    all
}

#[test]
fn what_is_written_is_what_version_1_wrote() {
    let mut now = String::new();
    for (name, bytes) in samples() {
        let _ = write!(now, "{name}:");
        for (at, byte) in bytes.iter().enumerate() {
            let gap = if at % 32 == 0 { "\n  " } else { "" };
            let _ = write!(now, "{gap}{byte:02x}");
        }
        now.push('\n');
    }
    if std::env::var_os("BLESS").is_some() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/src/codec/golden.txt");
        std::fs::write(file, &now).expect("written");
    } else if let Some((was, is)) = BYTES.lines().zip(now.lines()).find(|(was, is)| was != is) {
        panic!("the encoding has changed: `{was}` is now `{is}`");
    } else {
        assert_eq!(BYTES.len(), now.len(), "samples came or went");
    }
}

#[test]
fn what_version_1_wrote_is_read() {
    for (name, bytes) in samples() {
        let frame = Bytes::from(bytes);
        let read = match name.split(' ').next() {
            Some("raft" | "extra") => take_peer(&frame).is_ok(),
            Some("request") => take_request(&frame).is_ok(),
            Some("records") => bincode::serde::borrow_decode_from_slice(&frame, CONFIG).is_ok_and(
                |(records, _): (Vec<Record>, _)| {
                    Ledger::load(Bounds::default(), records).is_ok_and(|own| own.used(KEY) > 0)
                },
            ),
            Some("answer") => take_response(&frame).is_ok(),
            _ => decode_batch(&frame).is_ok_and(|batch| match batch.rules_version {
                1 => batch.commands == commands(),
                3 => batch.commands == commands_of_rules_3(),
                4 => batch.commands == [Command::Locate(locate())],
                5 => batch.commands == commands_of_rules_5(),
                6 => batch.commands == commands_of_rules_6(),
                7 => batch.commands == commands_of_rules_7(),
                9 => batch.commands == commands_of_rules_9(),
                _ => batch.commands == commands_of_rules_11(),
            }),
        };
        assert!(read, "{name}");
    }
}
