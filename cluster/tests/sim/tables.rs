//! Calls that need a person's yes, and nodes that renew one credential. Both race from every node through every disturbance.

use super::{clock::SECOND, scenes::Scene, world::World};
use cluster::wire::{Request, Response};
use proto::{
    approval::{Answer, Approval, ApprovalId, Change, Fingerprint, Question, State},
    vault,
};
use std::{collections::BTreeMap, sync::Arc};

pub const ONE_EXECUTION: &str = "one yes is at most one execution";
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
            1 | 2 => Request::Approval(Change::Ask {
                id: ApprovalId::new(self.number() as u32),
                fingerprint: Fingerprint([self.rng.below(2) as u8; 32]),
                question: Arc::new(Question {
                    needs: 1,
                    ..Question::default()
                }),
                life_ms: 3_000,
            }),
            _ => return,
        };
        self.ask_tables(host, request);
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
            (Change::Ask { .. }, Some(Approval { id, state, .. }))
                if state == State::Open && self.rng.below(3) > 0 =>
            {
                // A lease client's answer is refused.
                let answer = Answer {
                    by: "approver".into(),
                    yes: true,
                    note: String::new(),
                    nonce: self.number(),
                };
                Change::Answer { id, answer }
            }
            // Whatever its state was a moment ago, only the reply to `Use` counts.
            (Change::Ask { .. } | Change::Answer { .. }, Some(approval)) => Change::Use {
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
                Change::Release { id, attempt }
            }
            _ => return,
        };
        self.ask_tables(host, Request::Approval(next));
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
