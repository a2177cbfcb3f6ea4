use super::*;

const CALL: Fingerprint = Fingerprint([1; 32]);

fn terms() -> Terms {
    Terms {
        node: NodeId(1),
        grant_key: [0; 32],
        target: 1,
        whole_arguments: None,
        excluded_account: None,
        counts_accounts: false,
    }
}

/// A table, with a number that makes ids and nonces differ.
#[derive(Default)]
struct Table(Approvals, u64);

impl Table {
    fn ask(&mut self, needs: u8, terms: Terms) -> Approval {
        self.1 += 1;
        let question = Question {
            needs,
            ..Question::default()
        }
        .into();
        let ask = Change::AskWith {
            id: ApprovalId::new(self.1 as u32),
            fingerprint: CALL,
            question,
            life_ms: 1_000,
            terms: terms.into(),
        };
        self.0.apply(&ask, 1).unwrap()
    }

    fn answering(&mut self, id: ApprovalId, yes: bool, by: &str, account: Option<&str>) -> Change {
        self.1 += 1;
        let account = account.map(|key| Account {
            key: key.into(),
            subject: key.into(),
        });
        Change::AnswerAs {
            id,
            answer: Answer {
                by: by.into(),
                yes,
                note: String::new(),
                nonce: self.1,
            },
            approver: Approver {
                node: NodeId(2),
                proof: String::new(),
                account,
            },
        }
    }

    fn answer(
        &mut self,
        id: ApprovalId,
        yes: bool,
        by: &str,
        account: Option<&str>,
    ) -> Result<State, Refusal> {
        let change = self.answering(id, yes, by, account);
        self.state_after(&change)
    }

    fn state_after(&mut self, change: &Change) -> Result<State, Refusal> {
        self.0.apply(change, 1).map(|approval| approval.state)
    }

    fn spend(&mut self, id: ApprovalId, attempt: u64) -> Result<State, Refusal> {
        self.state_after(&Change::Use {
            id,
            fingerprint: CALL,
            attempt,
            request: 0,
        })
    }
}

#[test]
fn an_account_never_counts_twice_and_an_entry_only_if_the_rule_counts_accounts() {
    for (counts_accounts, second, outcome) in [
        (false, ("board", Some("ann")), Err(Refusal::Answered)),
        (true, ("board", Some("ann")), Err(Refusal::Answered)),
        (false, ("leads", Some("bob")), Err(Refusal::Answered)),
        (true, ("leads", Some("bob")), Ok(State::Approved)),
        (true, ("leads", None), Err(Refusal::Answered)),
        (false, ("board", None), Ok(State::Approved)),
    ] {
        let mut table = Table::default();
        let id = table
            .ask(
                2,
                Terms {
                    counts_accounts,
                    ..terms()
                },
            )
            .id;
        assert_eq!(
            table.answer(id, true, "leads", Some("ann")),
            Ok(State::Open)
        );
        assert_eq!(
            table.answer(id, true, second.0, second.1),
            outcome,
            "{counts_accounts} {second:?}"
        );
    }
}

#[test]
fn an_excluded_account_may_refuse_its_call_but_not_approve_it() {
    let mut table = Table::default();
    let id = table
        .ask(
            1,
            Terms {
                excluded_account: Some("ann".into()),
                ..terms()
            },
        )
        .id;
    assert_eq!(
        table.answer(id, true, "leads", Some("ann")),
        Err(Refusal::OwnCall)
    );
    assert_eq!(
        table.answer(id, false, "leads", Some("ann")),
        Ok(State::Refused)
    );
}

#[test]
fn a_refusal_holds_when_the_spent_yes_comes_back_whichever_equal_call_it_was_given_to() {
    for refuses_the_repeat in [false, true] {
        let mut table = Table::default();
        let id = table.ask(1, terms()).id;
        table.answer(id, true, "ana", None).unwrap();
        table.spend(id, 1).unwrap();
        let refused = if refuses_the_repeat {
            table.ask(1, terms()).id
        } else {
            id
        };
        table.answer(refused, false, "ben", None).unwrap();
        assert_eq!(
            table.state_after(&Change::Release { id, attempt: 1 }),
            Ok(State::Refused)
        );
        assert_eq!(table.spend(id, 2), Err(Refusal::Is(State::Refused)));
        assert_eq!(table.ask(1, terms()).refusal().unwrap().by, "ben");
    }
}

#[test]
fn another_target_or_token_is_asked_about_anew_and_a_repeat_is_marked() {
    let mut table = Table::default();
    let id = table.ask(1, terms()).id;
    table.answer(id, true, "ana", None).unwrap();
    for other in [
        Terms {
            target: 2,
            ..terms()
        },
        Terms {
            grant_key: [2; 32],
            ..terms()
        },
    ] {
        assert_eq!(table.ask(1, other).state, State::Open);
    }
    table.spend(id, 1).unwrap();
    assert_eq!(
        table.ask(1, terms()).details.repeats,
        Some(Repeat { id, used_ms: 1 })
    );
}

#[test]
fn a_retracted_yes_stays_gone_when_its_command_comes_again() {
    let mut table = Table::default();
    let id = table.ask(1, terms()).id;
    let yes = table.answering(id, true, "ana", None);
    table.state_after(&yes).unwrap();
    let pending = |table: &Table| {
        [1, 2, 3].map(|node| {
            table
                .0
                .read(
                    Query::PendingOf {
                        node: NodeId(node),
                        skip: 0,
                    },
                    1,
                )
                .total
        })
    };
    assert_eq!(pending(&table), [1, 1, 0]);
    assert_eq!(
        table.state_after(&Change::Retract { id, nonce: table.1 }),
        Ok(State::Open)
    );
    assert_eq!(table.state_after(&yes), Ok(State::Open));
    assert_eq!(
        table.state_after(&Change::Withdraw { id }),
        Ok(State::Expired)
    );
    assert_eq!(pending(&table), [0; 3]);
}
