//! Calls that need a person's yes, and nodes that renew one credential. Both race from every node through every disturbance.

use super::{clock::SECOND, scenes::Scene, world::World};
use cluster::wire::{Request, Response};
use proto_ledger::{
    approval::{
        Account, Answer, Approval, ApprovalId, Approver, Change, Fingerprint, Question, State,
        Terms,
    },
    vault,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub const ONE_EXECUTION: &str = "one yes is at most one execution";
pub const REFUSAL_IS_FINAL: &str = "a refusal is final";
pub const ONE_ACCOUNT: &str = "an account counts once";
pub const ONE_RENEWAL: &str = "a credential is renewed by one node";

/// What the nodes have acted on.
#[derive(Default)]
pub struct Tables {
    /// Makes ids, attempts and values that differ.
    numbers: u64,
    /// The attempt that forwarded the call of each approval.
    executed: BTreeMap<ApprovalId, u64>,
    /// The value that replaced each version of the credential.
    renewed: BTreeMap<u64, Arc<[u8]>>,
}

impl World {
    pub fn call_of_tables(&mut self, host: usize) {
        let request = match self.rng.below(24) {
            0 => Request::Vault(vault::Query::One("key".into())),
            1 | 2 => Request::Approval(self.question(host)),
            _ => return,
        };
        self.ask_tables(host, request);
    }

    /// Nodes of the release before ask without terms.
    fn question(&mut self, host: usize) -> Change {
        let id = ApprovalId::new(self.number() as u32);
        let kind = self.rng.below(4) as u8;
        // A refusal answers its call for minutes, so the calls change.
        let period = (self.true_ns / (4 * SECOND)) as u8;
        let fingerprint = Fingerprint([period.wrapping_mul(4) | kind; 32]);
        let question = Arc::new(Question {
            needs: if kind == 3 { 2 } else { 1 },
            ..Question::default()
        });
        let life_ms = 3_000;
        if kind == 0 {
            return Change::Ask {
                id,
                fingerprint,
                question,
                life_ms,
            };
        }
        let terms = Box::new(Terms {
            node: self.hosts[host].id,
            grant_key: [0; 32],
            target: 0,
            whole_arguments: None,
            excluded_account: None,
            counts_accounts: false,
        });
        Change::AskWith {
            id,
            fingerprint,
            question,
            life_ms,
            terms,
        }
    }

    /// Either of two accounts answers under either of two names. A lease client's answer is refused.
    fn answer(&mut self, host: usize, approval: &Approval, yes: bool) -> Change {
        let answer = Answer {
            by: format!("approver {}", self.rng.below(2)),
            yes,
            note: String::new(),
            nonce: self.number(),
        };
        let id = approval.id;
        if approval.fingerprint.0[0].is_multiple_of(4) {
            return Change::Answer { id, answer };
        }
        let key = self.rng.below(2).to_string();
        let approver = Approver {
            node: self.hosts[host].id,
            proof: String::new(),
            account: Some(Account {
                subject: key.clone(),
                key,
            }),
        };
        Change::AnswerAs {
            id,
            answer,
            approver,
        }
    }

    fn number(&mut self) -> u64 {
        self.tables.numbers += 1;
        self.tables.numbers
    }

    fn ask_tables(&mut self, host: usize, request: Request) {
        let now = self.now(host);
        if let Some(gateway) = self.gateway(host) {
            gateway.ask_tables(request, 2 * SECOND, now);
        }
    }

    pub fn tables_answered(&mut self, host: usize, request: Request, response: Option<Response>) {
        match (request, response) {
            (Request::Approval(change), response) => {
                let approval = match response {
                    Some(Response::Approval(result)) => result.ok(),
                    Some(Response::DetailedApproval(detailed)) => {
                        let (mut approval, details) = *detailed;
                        approval.details = details;
                        self.check_answers(&approval);
                        Some(approval)
                    }
                    _ => None,
                };
                self.approval_changed(host, &change, approval);
            }
            (Request::Vault(_), Some(Response::Vault(page))) => {
                let change = vault::Change {
                    key: "key".into(),
                    expect: Some(page.records.first().map_or(0, |record| record.version)),
                    value: Some(self.number().to_le_bytes().into()),
                };
                self.ask_tables(host, Request::Store(change));
            }
            (Request::Store(change), Some(Response::Stored(Ok(Some(record))))) => {
                self.note(Scene::CredentialRenewed);
                let replaced = change.expect.unwrap_or_default();
                if let Some(other) = self.tables.renewed.insert(replaced, record.value) {
                    self.fail(ONE_RENEWAL, format!("{other:?} replaced {replaced} too"));
                }
            }
            _ => {}
        }
    }

    fn approval_changed(&mut self, host: usize, change: &Change, approval: Option<Approval>) {
        let next = match (change, approval) {
            (
                Change::Ask { .. } | Change::AskWith { .. } | Change::AnswerAs { .. },
                Some(approval),
            ) if approval.state == State::Open && self.rng.below(3) > 0 => {
                match (self.rng.below(12), approval.answers.first()) {
                    (0, _) => Change::Withdraw { id: approval.id },
                    (1 | 2, Some((_, answer))) => Change::Retract {
                        id: approval.id,
                        nonce: answer.nonce,
                    },
                    _ => self.answer(host, &approval, true),
                }
            }
            // Whatever its state was a moment ago, only the reply to `Use` counts.
            (
                Change::Ask { .. }
                | Change::AskWith { .. }
                | Change::Answer { .. }
                | Change::AnswerAs { .. },
                Some(approval),
            ) => Change::Use {
                id: approval.id,
                fingerprint: approval.fingerprint,
                attempt: self.number(),
                request: 0,
            },
            (&Change::Use { attempt, .. }, Some(approval)) if self.rng.below(3) > 0 => {
                return self.forward(&approval, attempt);
            }
            (&Change::Use { id, attempt, .. }, spent) => {
                self.scenes
                    .note_many(Scene::YesReleased, spent.is_some().into());
                if let Some(spent) = spent.filter(|_| self.rng.below(3) == 0) {
                    let refusal = self.answer(host, &spent, false);
                    self.ask_tables(host, Request::Approval(refusal));
                }
                Change::Release { id, attempt }
            }
            _ => return,
        };
        self.ask_tables(host, Request::Approval(next));
    }

    fn check_answers(&mut self, approval: &Approval) {
        if approval.state == State::Refused && approval.answers.len() > 1 {
            self.note(Scene::RefusedLate);
        }
        if approval.state != State::Approved {
            return;
        }
        if approval.refusal().is_some() {
            self.fail(REFUSAL_IS_FINAL, format!("{approval:?}"));
        }
        let answers = approval.answers.iter();
        let accounts = answers.filter_map(|(_, answer)| approval.details.account_of(answer));
        let accounts: BTreeSet<_> = accounts.map(|account| &account.key).collect();
        if approval.question.needs > 1 {
            self.note(Scene::ApprovedByTwo);
            if accounts.len() < approval.question.needs.into() {
                self.fail(ONE_ACCOUNT, format!("{approval:?}"));
            }
        }
    }

    fn forward(&mut self, approval: &Approval, attempt: u64) {
        self.note(Scene::YesSpent);
        let id = approval.id;
        if approval.answers.is_empty() {
            self.fail(ONE_EXECUTION, format!("{id} was executed without a yes"));
        }
        if let Some(first) = self.tables.executed.insert(id, attempt) {
            self.fail(ONE_EXECUTION, format!("{id}: attempts {first}, {attempt}"));
        }
    }
}
