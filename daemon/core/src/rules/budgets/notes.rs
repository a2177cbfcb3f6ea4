//! The notes in the ledger about each budget's window. A note has no content, and is deleted when
//! its window has ended:
//!
//! ```text
//! #budget/<the window's end>/<the limit's identity>/<max>/<a fact>
//!
//! denied                        the budget has denied a call
//! <event>/<webhook>             that webhook was told
//! grant/<counter>/<grant's id>  a node's file has this budget, which the leader's may lack
//! reset/<time>                  an operator has reset it, so its warnings have new ids
//! ```

use crate::state::storage::for_each_record;
use cluster::handle::{Error, Handle};
use daemon_base::clock;
use proto::policy::Budget;
use proto_ledger::{
    limit::{CounterKey, Identity, Kind, Limit},
    vault::Change,
};
use std::{collections::BTreeSet, sync::Arc};

const PREFIX: &str = "#budget/";
/// The version of the notes, which is all that one holds.
const VERSION: u8 = 1;
pub(super) const DENIED: &str = "denied";
const GRANT: &str = "grant/";
const RESET: &str = "reset/";

/// One window of a budget. A higher `max` has other notes, so its warnings are sent anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BudgetWindow {
    pub end_ms: u64,
    pub identity: Identity,
    pub max: u64,
}

impl BudgetWindow {
    pub fn of(limit: &Limit, now_ms: u64) -> Self {
        let end_ms = match limit.kind {
            Kind::Rate(window) => window.bounds_ms(window.id(now_ms)).1,
            Kind::InFlight => now_ms,
        };
        Self {
            end_ms,
            identity: limit.identity,
            max: limit.max,
        }
    }

    pub fn key(&self, fact: &str) -> String {
        let Self {
            end_ms,
            identity,
            max,
        } = self;
        format!("{PREFIX}{end_ms}/{:032x}/{max}/{fact}", identity.0)
    }

    /// The window and the fact of a note's key.
    fn read(key: &str) -> Option<(Self, &str)> {
        let mut parts = key.strip_prefix(PREFIX)?.splitn(4, '/');
        let window = Self {
            end_ms: parts.next()?.parse().ok()?,
            identity: Identity(u128::from_str_radix(parts.next()?, 16).ok()?),
            max: parts.next()?.parse().ok()?,
        };
        Some((window, parts.next()?))
    }
}

/// The budget of a whole grant, as far as a voter needs it to read its counter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchedBudget {
    pub window: BudgetWindow,
    pub counter: CounterKey,
    pub grant: Arc<str>,
}

impl WatchedBudget {
    pub fn of(budget: &Budget, now_ms: u64) -> Option<Self> {
        let limit = budget.whole.as_ref()?;
        Some(Self {
            window: BudgetWindow::of(limit, now_ms),
            counter: budget.charge(limit, "", 0).key,
            grant: budget.grant.clone(),
        })
    }

    /// The key of the note that makes it known to the leader.
    pub fn key(&self) -> String {
        (self.window).key(&format!("{GRANT}{:032x}/{}", self.counter.0, self.grant))
    }

    fn read(key: &str) -> Option<Self> {
        let (window, fact) = BudgetWindow::read(key)?;
        let (counter, grant) = fact.strip_prefix(GRANT)?.split_once('/')?;
        Some(Self {
            window,
            counter: CounterKey(u128::from_str_radix(counter, 16).ok()?),
            grant: grant.into(),
        })
    }
}

/// The notes as they were read, with the changes made here since.
pub(super) struct Notes<'a> {
    cluster: &'a Handle,
    keys: BTreeSet<Arc<str>>,
}

impl<'a> Notes<'a> {
    pub async fn read(cluster: &'a Handle) -> Result<Self, Error> {
        let mut keys = BTreeSet::new();
        for_each_record(cluster, PREFIX, |record| keys.extend([record.key])).await?;
        Ok(Self { cluster, keys })
    }

    pub fn has(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    /// The budgets of all nodes' files.
    pub fn budgets(&self) -> impl Iterator<Item = WatchedBudget> {
        self.keys.iter().filter_map(|key| WatchedBudget::read(key))
    }

    /// When a window was last reset.
    pub fn reset_of(&self, window: &BudgetWindow) -> Option<&str> {
        let prefix = window.key(RESET);
        let mut later = self.keys.range(Arc::from(&*prefix)..);
        later.next()?.strip_prefix(&prefix)
    }

    pub async fn add(&mut self, key: &str) -> Result<(), Error> {
        if self.keys.insert(key.into()) {
            self.write(key, Some([VERSION].into())).await?;
        }
        Ok(())
    }

    pub async fn remove(&mut self, key: &str) -> Result<(), Error> {
        self.keys.remove(key);
        self.write(key, None).await
    }

    /// Deletes the notes that `is_chosen` picks by their windows and facts, and returns those
    /// windows.
    pub async fn remove_all(
        &mut self,
        is_chosen: impl Fn(&BudgetWindow, &str) -> bool,
    ) -> Result<BTreeSet<BudgetWindow>, Error> {
        let mut windows = BTreeSet::new();
        for key in self.keys.clone() {
            let note = BudgetWindow::read(&key).filter(|(window, fact)| is_chosen(window, fact));
            if let Some((window, _)) = note {
                self.remove(&key).await?;
                windows.insert(window);
            }
        }
        Ok(windows)
    }

    async fn write(&self, key: &str, value: Option<Arc<[u8]>>) -> Result<(), Error> {
        let change = Change {
            key: key.into(),
            expect: None,
            value,
        };
        self.cluster.change_vault(change).await.map(drop)
    }
}

/// Has the budgets among these limits, or all budgets, warn again in their present windows.
pub async fn warn_anew(cluster: &Handle, limits: Option<&[Identity]>) -> Result<(), Error> {
    let mut notes = Notes::read(cluster).await?;
    let is_outdated = |window: &BudgetWindow, fact: &str| {
        !fact.starts_with(GRANT) && limits.is_none_or(|limits| limits.contains(&window.identity))
    };
    let reset = format!("{RESET}{}", cluster.ledger_ms(clock::now()));
    for window in notes.remove_all(is_outdated).await? {
        notes.add(&window.key(&reset)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_read_from_its_note_and_from_no_other() {
        let window = BudgetWindow {
            end_ms: 1_000,
            identity: Identity(7),
            max: 10,
        };
        let budget = WatchedBudget {
            window,
            counter: CounterKey(u128::MAX),
            grant: "team.a/b".into(),
        };
        assert_eq!(WatchedBudget::read(&budget.key()), Some(budget));
        assert_eq!(WatchedBudget::read(&window.key("denied/1f")), None);
    }
}
