//! The replicated table of approvals.

use proto_ledger::approval::*;
use std::sync::Arc;

const CALL: Fingerprint = Fingerprint([1; 32]);
const LIFE_MS: u64 = 60_000;

fn ask(random: u32, fingerprint: Fingerprint, question: Question) -> Change {
    Change::Ask {
        id: ApprovalId::new(random),
        fingerprint,
        question: Arc::new(question),
        life_ms: LIFE_MS,
    }
}

fn asked(by: &[&str], needs: u8) -> (Approvals, ApprovalId) {
    let mut table = Approvals::default();
    let question = Question {
        by: by.iter().map(ToString::to_string).collect(),
        needs,
        ..Question::default()
    };
    let id = table
        .apply(&ask(1, CALL, question), 0)
        .expect("there is room")
        .id;
    (table, id)
}

fn answer(id: ApprovalId, by: &str, yes: bool, nonce: u64) -> Change {
    let (by, note) = (by.to_owned(), String::new());
    let answer = Answer {
        by,
        yes,
        note,
        nonce,
    };
    Change::Answer { id, answer }
}

fn spend(id: ApprovalId, attempt: u64) -> Change {
    Change::Use {
        id,
        fingerprint: CALL,
        attempt,
        request: 7,
    }
}

fn state(table: &mut Approvals, change: Change, now_ms: u64) -> Result<State, Refusal> {
    table.apply(&change, now_ms).map(|approval| approval.state)
}

#[test]
fn needs_counts_different_people_of_those_named() {
    let (mut table, id) = asked(&["ana", "ben"], 2);
    for (change, expected) in [
        (answer(id, "cy", true, 1), Err(Refusal::NotNamed)),
        (answer(id, "ana", true, 2), Ok(State::Open)),
        (answer(id, "ana", true, 2), Ok(State::Open)),
        (answer(id, "ana", true, 3), Err(Refusal::Answered)),
        (spend(id, 1), Err(Refusal::Is(State::Open))),
        (answer(id, "ben", true, 4), Ok(State::Approved)),
    ] {
        assert_eq!(state(&mut table, change.clone(), 1), expected, "{change:?}");
    }
}

#[test]
fn a_yes_admits_one_attempt_however_changes_are_repeated() {
    let (mut table, id) = asked(&[], 1);
    let release = |attempt| Change::Release { id, attempt };
    for (change, expected) in [
        (answer(id, "ana", true, 1), Ok(State::Approved)),
        (spend(id, 1), Ok(State::Used)),
        (spend(id, 1), Ok(State::Used)),
        (spend(id, 2), Err(Refusal::Is(State::Used))),
        (release(2), Ok(State::Used)),
        (release(1), Ok(State::Approved)),
        (spend(id, 1), Err(Refusal::Is(State::Approved))),
        (spend(id, 3), Ok(State::Used)),
        (release(1), Ok(State::Used)),
        (ask(1, CALL, Question::default()), Ok(State::Used)),
        (ask(2, CALL, Question::default()), Ok(State::Open)),
    ] {
        assert_eq!(state(&mut table, change.clone(), 1), expected, "{change:?}");
    }
}

#[test]
fn a_yes_covers_one_fingerprint_until_it_expires() {
    let (mut table, id) = asked(&[], 1);
    let late = state(&mut table.clone(), answer(id, "ana", true, 1), LIFE_MS);
    assert_eq!(late, Err(Refusal::Is(State::Expired)));
    table.apply(&answer(id, "ana", true, 1), 1).unwrap();
    let other = Change::Use {
        id,
        fingerprint: Fingerprint([2; 32]),
        attempt: 1,
        request: 7,
    };
    assert_eq!(state(&mut table, other, 1), Err(Refusal::Unknown));
    let late = state(&mut table, spend(id, 1), LIFE_MS);
    assert_eq!(late, Err(Refusal::Is(State::Expired)));
}

#[test]
fn a_no_takes_back_an_unspent_yes_and_holds_for_ten_minutes() {
    let (mut table, id) = asked(&[], 1);
    table.apply(&answer(id, "ana", true, 1), 0).unwrap();
    table.apply(&answer(id, "ana", false, 2), 0).unwrap();
    let again = || ask(2, CALL, Question::default());
    let spent = state(&mut table, spend(id, 1), 1);
    assert_eq!(spent, Err(Refusal::Is(State::Refused)));
    assert_eq!(
        state(&mut table, again(), REFUSAL_MS - 1),
        Ok(State::Refused)
    );
    assert_eq!(state(&mut table, again(), REFUSAL_MS), Ok(State::Open));
}

#[test]
fn a_grant_cannot_fill_the_table_and_ended_approvals_make_room() {
    let mut table = Approvals::default();
    let mut open = |n: u32, grant: u32, now_ms| {
        let mut fingerprint = Fingerprint([0; 32]);
        fingerprint.0[..4].copy_from_slice(&n.to_le_bytes());
        let question = Question {
            grant: grant.to_string(),
            ..Question::default()
        };
        // Every id collides.
        let opened = table.apply(&ask(n / 2, fingerprint, question), now_ms);
        (opened.map(drop), table.entries().len())
    };
    for n in 0..20 {
        assert_eq!(open(n, 0, 0).0, Ok(()));
    }
    assert_eq!(open(20, 0, 0).0, Err(Refusal::GrantFull));
    for n in 20..1_000 {
        assert_eq!(open(n, n, 0).0, Ok(()));
    }
    assert_eq!(open(1_000, 1_000, 0), (Err(Refusal::Full), PENDING_MAX));
    for n in 1_000..2_000 {
        assert_eq!(open(n, n, LIFE_MS).0, Ok(()));
    }
    assert_eq!(open(2_000, 0, 2 * LIFE_MS), (Ok(()), APPROVALS_MAX));
}

#[test]
fn an_id_is_read_as_people_type_it() {
    let id = ApprovalId::new(u32::MAX - 77);
    let text = id.to_string();
    for typed in [
        text.clone(),
        text.to_uppercase(),
        format!(" {} ", &text[4..]),
    ] {
        assert_eq!(typed.parse(), Ok(id));
    }
    for wrong in [
        "",
        "apr_",
        "apr_1234567",
        "apr_12345u",
        "é23456",
        &"z".repeat(99),
    ] {
        assert!(wrong.parse::<ApprovalId>().is_err(), "{wrong}");
    }
}
