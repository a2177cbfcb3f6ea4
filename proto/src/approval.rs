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

use crate::{digest::Digest, faulty::planted};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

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
/// Most approvals in one [`Page`].
pub const PAGE_MAX: usize = 100;
/// Most webhooks whose delivery is remembered.
pub const WEBHOOKS_MAX: usize = 16;
/// How long an approval is shown after its end.
const KEPT_MS: u64 = 86_400_000;

/// Crockford's digits: none can be mistaken for another.
const DIGITS: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
const ID_DIGITS: u32 = 6;

/// Names an approval for people, as in `apr_7k2m4q`. It is no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ApprovalId(u32);

impl ApprovalId {
    pub fn new(random: u32) -> Self {
        Self(random % (1 << (5 * ID_DIGITS)))
    }
}

impl fmt::Display for ApprovalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |place: u32| char::from(DIGITS[(self.0 >> (5 * place)) as usize % 32]);
        let digits: String = (0..ID_DIGITS).rev().map(digit).collect();
        write!(f, "apr_{digits}")
    }
}

impl FromStr for ApprovalId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let digits = text.strip_prefix("apr_").unwrap_or(&text);
        let value = |sum: u32, digit: u8| {
            Some(sum << 5 | DIGITS.iter().position(|known| *known == digit)? as u32)
        };
        let id = digits.bytes().try_fold(0, value);
        id.filter(|_| digits.len() == ID_DIGITS as usize)
            .map(Self)
            .ok_or("an approval's id looks like apr_7k2m4q")
    }
}

/// A keyed hash of all that a yes covers: server, grant, tool, the rule's meaning and the arguments.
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
}

/// Why a change did nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("there is no such approval")]
    Unknown,
    #[error("it is {}", .0.as_str())]
    Is(State),
    #[error("the rule names other people")]
    NotNamed,
    #[error("this person has answered already: it needs the yes of another")]
    Answered,
    #[error("too many calls wait for approval")]
    Full,
    #[error("too many calls of this grant wait for approval")]
    GrantFull,
    #[error("a text is too long")]
    TooLarge,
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
            } => return self.ask(*id, *fingerprint, question, *life_ms, now_ms),
            Change::Answer { id, .. }
            | Change::Use { id, .. }
            | Change::Release { id, .. }
            | Change::Notified { id, .. } => id,
        };
        let (use_twice, any_release) = (
            planted!(self, YesUsedTwice),
            planted!(self, ReleaseByAnyAttempt),
        );
        let approval = self.entries.get_mut(id).ok_or(Refusal::Unknown)?;
        let state = approval.state_at(now_ms);
        let user = approval.used_by.map(|(attempt, _)| attempt);
        match change {
            Change::Answer { answer, .. } => approval.answer(answer, now_ms)?,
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
            Change::Ask { .. } => {}
        }
        Ok(approval.at(now_ms))
    }

    fn ask(
        &mut self,
        mut id: ApprovalId,
        fingerprint: Fingerprint,
        question: &Arc<Question>,
        life_ms: u64,
        now_ms: u64,
    ) -> Result<Approval, Refusal> {
        if !question.fits() {
            return Err(Refusal::TooLarge);
        }
        let same = self.entries.values().filter(|known| {
            // The second case is a late copy of the command that opened it.
            known.fingerprint == fingerprint && (known.holds_at(now_ms) || known.id == id)
        });
        // After a `Release` there may be two: the yes comes first.
        if let Some(known) = same.min_by_key(|known| known.state_at(now_ms) != State::Approved) {
            return Ok(known.at(now_ms));
        }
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
        all.filter(|known| matches!(known.state_at(now_ms), State::Open | State::Approved))
            .map(|known| known.until_ms)
            .min()
    }

    /// Equal for equal tables; 0 for an empty one.
    pub fn hash(&self) -> u64 {
        let digests = self.entries.values().map(Approval::digest);
        digests.fold(0, u64::wrapping_add)
    }

    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Approval> {
        self.entries.values()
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

impl Approval {
    /// The answer that refused it.
    pub fn refusal(&self) -> Option<&Answer> {
        let mut answers = self.answers.iter().map(|(_, answer)| answer);
        answers.find(|answer| !answer.yes)
    }

    fn state_at(&self, now_ms: u64) -> State {
        match self.state {
            State::Open | State::Approved if now_ms >= self.until_ms => State::Expired,
            state => state,
        }
    }

    /// Whether it answers a call with its fingerprint.
    fn holds_at(&self, now_ms: u64) -> bool {
        self.state != State::Used && now_ms < self.until_ms
    }

    fn at(&self, now_ms: u64) -> Self {
        Self {
            state: self.state_at(now_ms),
            ..self.clone()
        }
    }

    /// A no also takes back a yes that is not spent yet.
    fn answer(&mut self, answer: &Answer, now_ms: u64) -> Result<(), Refusal> {
        let earlier = || self.answers.iter().map(|(_, earlier)| earlier);
        if earlier().any(|earlier| earlier == answer) {
            return Ok(());
        }
        if answer.by.len().max(answer.note.len()) > TEXT_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        match (self.state_at(now_ms), answer.yes) {
            (State::Open, _) | (State::Approved, false) => {}
            (state, _) => return Err(Refusal::Is(state)),
        }
        if !self.question.by.is_empty() && !self.question.by.contains(&answer.by) {
            return Err(Refusal::NotNamed);
        }
        if answer.yes && earlier().any(|earlier| earlier.by == answer.by) {
            return Err(Refusal::Answered);
        }
        self.answers.push((now_ms, answer.clone()));
        if !answer.yes {
            (self.state, self.until_ms) = (State::Refused, now_ms.saturating_add(REFUSAL_MS));
        } else if self.answers.len() >= usize::from(self.question.needs) {
            self.state = State::Approved;
        }
        Ok(())
    }

    /// The question never changes, so its fingerprint stands for it.
    fn digest(&self) -> u64 {
        let (attempt, request) = self.used_by.unwrap_or_default();
        let digest = Digest::new("approval")
            .word(self.id.0.into())
            .bytes(&self.fingerprint.0)
            .bytes(self.state.as_str().as_bytes())
            .word(self.asked_ms)
            .word(self.until_ms)
            .word(attempt)
            .wide(request)
            .word(self.released.unwrap_or_default())
            .word(self.notified.len() as u64);
        let answers = self.answers.iter();
        let digest = answers.fold(digest, |digest, (at_ms, answer)| {
            digest.word(*at_ms).word(answer.nonce)
        });
        digest.finish()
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
