//! The replicated table of calls that wait for a person's yes.
//!
//! ```text
//!  Ask ─► Open ── Answer: enough say yes ─► Approved ── Use ─► Used
//!           │                                 ▲  │              │
//!           └── Answer: no ─► Refused ◄───────│──┘              │
//!                                             └──── Release ────┘   only if nothing was sent
//! ```
//!
//! Every change may be applied twice, or late, because a node repeats what got no reply. Still one yes lets at most one
//! attempt forward the call.
//!
//! Version 6 of the rules adds the changes from [`Change::AskWith`] on, and the [`Details`] that they keep. The earlier changes
//! mean what they always did, because logs that have them are applied again.

mod details;
mod entry;
mod id;
#[cfg(test)]
mod tests;

pub use details::{Account, Approver, Details, Repeat, Terms, WholeArguments};
pub use id::ApprovalId;

use crate::{faulty::planted, id::NodeId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Most approvals that are open or approved.
pub const PENDING_MAX: usize = 1_000;
/// The same for one grant.
pub const PENDING_GRANT_MAX: usize = 20;
/// Most approvals in all. Beyond them, the one that ended first makes room.
pub const APPROVALS_MAX: usize = 2_000;
/// Longest arguments as a person sees them, bytes.
pub const ARGUMENTS_BYTES_MAX: usize = 16 << 10;
/// Longest other text of an approval or an answer, bytes.
pub const TEXT_BYTES_MAX: usize = 1 << 10;
/// Most people that a rule names, and most that it needs.
pub const PEOPLE_MAX: usize = 32;
/// Longest time that an approval stays open.
pub const LIFE_MS_MAX: u64 = 7 * 86_400_000;
/// How long a no answers the same call.
pub const REFUSAL_MS: u64 = 600_000;
/// For how long after a call was executed the approval of an equal call warns of that.
pub const REPEAT_MS: u64 = 600_000;
/// Most approvals in one [`Page`].
pub const PAGE_MAX: usize = 100;
/// Most webhooks whose delivery is remembered.
pub const WEBHOOKS_MAX: usize = 16;
/// How long an approval is shown after its end.
const KEPT_MS: u64 = 86_400_000;

/// A keyed hash of all that a yes covers: server, grant, tool, the rule's meaning, the arguments,
/// and the headers and further parameters that go with them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

/// What a person is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub grant: String,
    pub label: Option<String>,
    /// Who signed in, if the caller is a person.
    pub person: Option<String>,
    pub server: String,
    pub tool: String,
    pub policy: String,
    /// The rule's place in its policy.
    pub rule: String,
    pub message: String,
    /// JSON, with what the rule hides masked.
    pub arguments: String,
    /// The people who may answer; empty: every approver.
    pub by: Vec<String>,
    /// How many different people must say yes.
    pub needs: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub by: String,
    pub yes: bool,
    pub note: String,
    /// Random: it tells a repeated command from a person who answers twice.
    pub nonce: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Joins the approval that answers this fingerprint now, or opens one.
    Ask {
        /// Random.
        id: ApprovalId,
        fingerprint: Fingerprint,
        question: Arc<Question>,
        life_ms: u64,
    },
    Answer {
        id: ApprovalId,
        answer: Answer,
    },
    /// Spends a yes.
    Use {
        id: ApprovalId,
        fingerprint: Fingerprint,
        /// Random, and new after each [`Change::Release`]: a late copy of that must not free a yes that is spent again.
        attempt: u64,
        /// The request, as the audit trail names it.
        request: u128,
    },
    /// Gives a yes back. The attempt has sent nothing, and never will.
    Release {
        id: ApprovalId,
        attempt: u64,
    },
    /// A webhook has accepted the news of it.
    Notified {
        id: ApprovalId,
        webhook: u64,
    },
    /// Like [`Change::Ask`], but it joins only an approval for the same grant and target.
    AskWith {
        id: ApprovalId,
        fingerprint: Fingerprint,
        question: Arc<Question>,
        life_ms: u64,
        terms: Box<Terms>,
    },
    /// Like [`Change::Answer`], but it counts accounts, and a no is kept also while the yes is spent.
    AnswerAs {
        id: ApprovalId,
        answer: Answer,
        approver: Approver,
    },
    /// Takes back the unspent yes with this nonce, because whoever gave it may no longer.
    Retract {
        id: ApprovalId,
        nonce: u64,
    },
    /// Lets an approval expire now, because no yes could let its call pass any more.
    Withdraw {
        id: ApprovalId,
    },
}

impl Change {
    /// Whether it needs version 6 of the rules, and its reply has [`Details`].
    pub fn has_details(&self) -> bool {
        matches!(
            self,
            Self::AskWith { .. }
                | Self::AnswerAs { .. }
                | Self::Retract { .. }
                | Self::Withdraw { .. }
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Open,
    Approved,
    Refused,
    /// The call was forwarded, or its node died just before.
    Used,
    Expired,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Approved => "approved",
            Self::Refused => "refused",
            Self::Used => "used",
            Self::Expired => "expired",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub id: ApprovalId,
    pub fingerprint: Fingerprint,
    pub question: Arc<Question>,
    pub state: State,
    pub asked_ms: u64,
    /// When it expires, or its refusal ends, or it was used.
    pub until_ms: u64,
    /// Each with its time.
    pub answers: Vec<(u64, Answer)>,
    /// The attempt and the request that spent the yes.
    pub used_by: Option<(u64, u128)>,
    /// When the yes would have expired.
    expires_ms: u64,
    /// The last attempt that gave the yes back.
    released: Option<u64>,
    pub notified: Vec<u64>,
    /// Earlier releases read the other fields by their position, so these are stored and sent beside the approval.
    #[serde(skip)]
    pub details: Details,
}

/// Why a change did nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("there is no such approval")]
    Unknown,
    #[error("it no longer waits for an answer, because it is {}", .0.as_str())]
    Is(State),
    #[error("the rule names other people")]
    NotNamed,
    #[error("this person has answered already, and another person must approve the call too")]
    Answered,
    #[error("too many calls wait for approval")]
    Full,
    #[error("too many calls of this grant wait for approval")]
    GrantFull,
    #[error("a text is too long")]
    TooLarge,
    #[error("this is your own call, and the rule needs the approval of somebody else")]
    OwnCall,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    One(ApprovalId),
    /// The open ones, oldest first, or else all others, newest first.
    List {
        open: bool,
        skip: u32,
        most: u32,
    },
    /// The open and the approved ones that this node has asked for, or has taken an answer to. Since version 6 of the rules.
    PendingOf {
        node: NodeId,
        skip: u32,
    },
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub approvals: Vec<Approval>,
    /// How many match in all.
    pub total: u32,
    /// All that are open, whatever was asked.
    pub open: Vec<ApprovalId>,
}

#[derive(Clone, Debug, Default)]
pub struct Approvals {
    entries: BTreeMap<ApprovalId, Approval>,
    #[cfg(feature = "faults")]
    pub faults: crate::faults::Faults,
}

impl Approvals {
    /// Returns the approval as it is afterwards.
    pub fn apply(&mut self, change: &Change, now_ms: u64) -> Result<Approval, Refusal> {
        let id = match change {
            Change::Ask {
                id,
                fingerprint,
                question,
                life_ms,
            } => return self.ask(*id, *fingerprint, question, None, *life_ms, now_ms),
            Change::AskWith {
                id,
                fingerprint,
                question,
                life_ms,
                terms,
            } => return self.ask(*id, *fingerprint, question, Some(terms), *life_ms, now_ms),
            Change::Answer { id, .. }
            | Change::AnswerAs { id, .. }
            | Change::Use { id, .. }
            | Change::Release { id, .. }
            | Change::Notified { id, .. }
            | Change::Retract { id, .. }
            | Change::Withdraw { id } => id,
        };
        let counts_twice = planted!(self, AccountCountedTwice);
        let (use_twice, any_release) = (
            planted!(self, YesUsedTwice),
            planted!(self, ReleaseByAnyAttempt),
        );
        let approval = self.entries.get_mut(id).ok_or(Refusal::Unknown)?;
        let state = approval.state_at(now_ms);
        let user = approval.used_by.map(|(attempt, _)| attempt);
        match change {
            Change::Answer { answer, .. } => approval.answer(answer, None, now_ms)?,
            Change::AnswerAs {
                answer, approver, ..
            } if counts_twice => {
                approval.answer(
                    answer,
                    Some(&Approver {
                        account: None,
                        ..approver.clone()
                    }),
                    now_ms,
                )?;
                approval
                    .details
                    .approvers
                    .entry(answer.nonce)
                    .and_modify(|known| known.clone_from(approver));
            }
            Change::AnswerAs {
                answer, approver, ..
            } => approval.answer(answer, Some(approver), now_ms)?,
            Change::Retract { nonce, .. } => approval.retract(*nonce, now_ms),
            Change::Withdraw { .. } if approval.is_pending(now_ms) => {
                (approval.until_ms, approval.expires_ms) = (now_ms, now_ms)
            }
            Change::Use { fingerprint, .. } if *fingerprint != approval.fingerprint => {
                return Err(Refusal::Unknown);
            }
            Change::Use { attempt, .. } if user == Some(*attempt) => {}
            Change::Use { .. } if use_twice && state == State::Used => {}
            Change::Use {
                attempt, request, ..
            } => {
                if state != State::Approved || approval.released == Some(*attempt) {
                    return Err(Refusal::Is(state));
                }
                (approval.state, approval.until_ms) = (State::Used, now_ms);
                approval.used_by = Some((*attempt, *request));
            }
            Change::Release { attempt, .. } => {
                // Its `Use` may still be on its way.
                approval.released = Some(*attempt);
                if user == Some(*attempt) || any_release && user.is_some() {
                    (approval.state, approval.until_ms) = (State::Approved, approval.expires_ms);
                    approval.used_by = None;
                }
            }
            Change::Notified { webhook, .. } => {
                if !approval.notified.contains(webhook) && approval.notified.len() < WEBHOOKS_MAX {
                    approval.notified.push(*webhook);
                }
            }
            Change::Ask { .. } | Change::AskWith { .. } | Change::Withdraw { .. } => {}
        }
        if !planted!(self, RefusalForgotten) {
            self.keep_refusals(*id, now_ms);
        }
        Ok(self.entries.get(id).ok_or(Refusal::Unknown)?.at(now_ms))
    }

    /// A refusal is final. It ends a yes that is given back after it, and the unspent yes of an equal call.
    fn keep_refusals(&mut self, changed: ApprovalId, now_ms: u64) {
        let Some(changed) = self
            .entries
            .get(&changed)
            .filter(|changed| changed.details != Details::default())
            .cloned()
        else {
            return;
        };
        let is_refusing = |known: &Approval| known.refusal().is_some() && known.holds_at(now_ms);
        let refusal = self
            .entries
            .values()
            .find(|known| known.is_same_call(&changed) && is_refusing(known));
        let Some(refusal) = refusal
            .and_then(|known| known.answers.iter().find(|(_, answer)| !answer.yes))
            .cloned()
        else {
            return;
        };
        let approved = self.entries.values_mut().filter(|known| {
            known.is_same_call(&changed) && known.state_at(now_ms) == State::Approved
        });
        for approval in approved {
            if approval.refusal().is_none() {
                approval.answers.push(refusal.clone());
            }
            (approval.state, approval.until_ms) =
                (State::Refused, now_ms.saturating_add(REFUSAL_MS));
        }
    }

    fn ask(
        &mut self,
        mut id: ApprovalId,
        fingerprint: Fingerprint,
        question: &Arc<Question>,
        terms: Option<&Terms>,
        life_ms: u64,
        now_ms: u64,
    ) -> Result<Approval, Refusal> {
        if !question.fits() || terms.is_some_and(|terms| !terms.fits()) {
            return Err(Refusal::TooLarge);
        }
        let is_equal = |known: &&Approval| {
            known.fingerprint == fingerprint && terms.is_none_or(|terms| known.covers(terms))
        };
        // The second case is a late copy of the command that opened it.
        let same = self
            .entries
            .values()
            .filter(is_equal)
            .filter(|known| known.holds_at(now_ms) || known.id == id);
        // After a `Release` there may be two: the yes comes first.
        let joined = same
            .min_by_key(|known| known.state_at(now_ms) != State::Approved)
            .map(|known| known.id);
        if let Some(known) = joined.and_then(|joined| self.entries.get_mut(&joined)) {
            if terms.is_some() {
                known.details.last_ask = Some(id);
            }
            return Ok(known.at(now_ms));
        }
        let is_recent = |known: &&Approval| {
            known.state == State::Used && now_ms < known.until_ms.saturating_add(REPEAT_MS)
        };
        let executed = self
            .entries
            .values()
            .filter(is_equal)
            .filter(is_recent)
            .max_by_key(|known| known.until_ms);
        let details = terms.map(|terms| Details {
            terms: Some(terms.clone()),
            last_ask: Some(id),
            repeats: executed.map(|known| Repeat {
                id: known.id,
                used_ms: known.until_ms,
            }),
            ..Details::default()
        });
        let pending = || {
            let all = self.entries.values();
            all.filter(|known| known.holds_at(now_ms) && known.state != State::Refused)
        };
        let own = pending().filter(|known| known.question.grant == question.grant);
        if own.count() >= PENDING_GRANT_MAX {
            return Err(Refusal::GrantFull);
        }
        if pending().count() >= PENDING_MAX {
            return Err(Refusal::Full);
        }
        self.make_room(now_ms);
        while self.entries.contains_key(&id) {
            id = ApprovalId::new(id.0.wrapping_add(1));
        }
        let expires_ms = now_ms.saturating_add(life_ms.min(LIFE_MS_MAX));
        let approval = Approval {
            id,
            fingerprint,
            question: question.clone(),
            state: State::Open,
            asked_ms: now_ms,
            until_ms: expires_ms,
            answers: Vec::new(),
            used_by: None,
            expires_ms,
            released: None,
            notified: Vec::new(),
            details: details.unwrap_or_default(),
        };
        self.entries.insert(id, approval.clone());
        Ok(approval)
    }

    fn make_room(&mut self, now_ms: u64) {
        self.entries
            .retain(|_, known| known.until_ms.saturating_add(KEPT_MS) > now_ms);
        let ended = self.entries.values();
        let ended = ended.filter(|known| !known.holds_at(now_ms) || known.state == State::Refused);
        if self.entries.len() >= APPROVALS_MAX
            && let Some(first) = ended.min_by_key(|known| known.until_ms)
        {
            let id = first.id;
            self.entries.remove(&id);
        }
    }

    pub fn read(&self, query: Query, now_ms: u64) -> Page {
        let is_open = |known: &Approval| known.state_at(now_ms) == State::Open;
        let all = self.entries.values();
        let open = all.clone().filter(|known| is_open(known));
        let (found, skip, most): (Vec<&Approval>, _, _) = match query {
            Query::One(id) => (self.entries.get(&id).into_iter().collect(), 0, 1),
            Query::PendingOf { node, skip } => {
                let found =
                    all.filter(|known| known.is_pending(now_ms) && known.details.concerns(node));
                (found.collect(), skip as usize, PAGE_MAX)
            }
            Query::List { open, skip, most } => {
                let mut found: Vec<_> = all.filter(|known| is_open(known) == open).collect();
                found.sort_by_key(|known| known.asked_ms);
                if !open {
                    found.reverse();
                }
                (found, skip as usize, (most as usize).min(PAGE_MAX))
            }
        };
        let page = found.iter().skip(skip).take(most);
        Page {
            approvals: page.map(|known| known.at(now_ms)).collect(),
            total: found.len() as u32,
            open: open.map(|known| known.id).collect(),
        }
    }

    /// When the next approval expires that is open, or approved and not used.
    pub fn next_end_ms(&self, now_ms: u64) -> Option<u64> {
        let all = self.entries.values();
        all.filter(|known| known.is_pending(now_ms))
            .map(|known| known.until_ms)
            .min()
    }

    /// Equal for equal tables; 0 for an empty one.
    pub fn hash(&self) -> u64 {
        let digests = self.entries.values().map(Approval::digest);
        digests.fold(0, u64::wrapping_add)
    }

    /// The details that are stored beside the entries.
    pub fn details(&self) -> impl Iterator<Item = (ApprovalId, Details)> {
        let detailed = self
            .entries
            .values()
            .filter(|known| known.details != Details::default());
        detailed.map(|known| (known.id, known.details.clone()))
    }

    pub fn with_details(
        mut self,
        details: impl IntoIterator<Item = (ApprovalId, Details)>,
    ) -> Self {
        for (id, details) in details {
            self.entries
                .entry(id)
                .and_modify(|known| known.details = details);
        }
        self
    }

    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Approval> {
        self.entries.values()
    }
}

impl Page {
    /// The details of its approvals, in their order.
    pub fn details(&self) -> Vec<Details> {
        self.approvals
            .iter()
            .map(|approval| approval.details.clone())
            .collect()
    }

    pub fn with_details(mut self, details: Vec<Details>) -> Self {
        self.approvals
            .iter_mut()
            .zip(details)
            .for_each(|(approval, details)| approval.details = details);
        self
    }
}

impl FromIterator<Approval> for Approvals {
    fn from_iter<I: IntoIterator<Item = Approval>>(entries: I) -> Self {
        let mut table = Self::default();
        let entries = entries.into_iter().take(APPROVALS_MAX);
        table.entries.extend(entries.map(|entry| (entry.id, entry)));
        table
    }
}

impl Question {
    fn fits(&self) -> bool {
        let texts = [
            &self.grant,
            &self.server,
            &self.tool,
            &self.policy,
            &self.rule,
            &self.message,
        ];
        let mut texts = texts.into_iter().chain(&self.label).chain(&self.person);
        let names: usize = self.by.iter().map(String::len).sum();
        texts.all(|text| text.len() <= TEXT_BYTES_MAX)
            && self.arguments.len() <= ARGUMENTS_BYTES_MAX
            && self.by.len().max(self.needs.into()) <= PEOPLE_MAX
            && names <= 8 * TEXT_BYTES_MAX
    }
}
