//! A grant's budget: one or two limits to which the prices of its calls are charged, at all of its
//! servers (docs/src/budgets.md).
//!
//! The ledger has one `max` for all counters of a limit. An exception that gives one person more
//! than `per_person` therefore adds a limit for the difference, its *extra*. A call is charged to
//! the person's ordinary share first, and [`Budget::spill`] moves to the extra what does not fit.

use super::{
    decision::{Charges, Code, Denial},
    evaluate::narrowness,
    text,
};
use crate::{
    limit::{
        Charge, HashKey, Kind, Limit, OnUnreachable, RefundOn, Scale, Scope, Window,
        identity::{IdentityParts, counter_key},
    },
    time::rfc3339,
};
use std::{fmt, sync::Arc};

/// Stands for the rule in a budget's denials, and for the server in the labels of its limits.
pub const BUDGET_RULE: &str = "(budget)";

/// The name of the counter that has what an exception adds to a person's share.
const EXTRA: &str = "extra";

/// A budget as it is written, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetTerms {
    pub max: Option<u64>,
    pub per_person: Option<u64>,
    pub window: Window,
}

#[derive(Debug)]
pub struct Budget {
    pub grant: Arc<str>,
    /// All callers of the grant share this limit's one counter, whose scope's value is `grant`.
    pub whole: Option<Arc<Limit>>,
    pub per_person: Option<Arc<Limit>>,
    /// An exception's extra. If its amount is less than `per_person`, or the grant has none, this
    /// is instead a further limit that each call is charged to.
    pub of_exception: Option<Arc<Limit>>,
    generation: u64,
    window: Window,
    secret: HashKey,
}

impl Budget {
    /// A `generation` tells the grant from deleted ones with its id. Neither the grant's servers
    /// nor the amounts are part of the limits' identities, so changing them keeps the count.
    pub fn new(grant: &str, generation: Option<u64>, terms: BudgetTerms, secret: &HashKey) -> Self {
        let empty = Self {
            grant: grant.into(),
            whole: None,
            per_person: None,
            of_exception: None,
            generation: generation.unwrap_or(0),
            window: terms.window,
            secret: secret.clone(),
        };
        let limit = |counter, scope, max| empty.limit(counter, [grant, counter], scope, max);
        Self {
            whole: terms.max.map(|max| limit("max", Scope::All, max)),
            per_person: terms
                .per_person
                .map(|max| limit("per_person", Scope::Caller, max)),
            ..empty
        }
    }

    /// The budget of the person with this subject, to whom an exception gives `amount` in all. The
    /// exception's id is only in the label, so that a later exception goes on with the count.
    pub fn with_exception(mut self, id: &str, subject: &str, amount: u64) -> Self {
        let share = self.per_person.as_ref().map(|limit| limit.max);
        let (name, max) = match share.and_then(|share| amount.checked_sub(share)) {
            Some(0) => return self,
            Some(difference) => (EXTRA, difference),
            None => ("per_person", amount),
        };
        let counter = format!("{name} of {subject}");
        self.of_exception = Some(self.limit(&counter, [id, name], Scope::Caller, max));
        self
    }

    fn limit(&self, counter: &str, [owner, name]: [&str; 2], scope: Scope, max: u64) -> Arc<Limit> {
        let parts = IdentityParts {
            server: BUDGET_RULE,
            policy: &self.grant,
            tool: &self.generation.to_string(),
            counter,
            scope,
            window: Some(self.window),
            scale: Scale::Micro,
            shadow: false,
        };
        Arc::new(Limit {
            identity: parts.hash(&self.secret),
            label: format!("{BUDGET_RULE}/{owner}/{name}").into(),
            rule: BUDGET_RULE.into(),
            kind: Kind::Rate(self.window),
            scope,
            scale: Scale::Micro,
            max,
            on_deny: None,
            on_unreachable: OnUnreachable::Deny,
            refund_on: RefundOn::default(),
            // An agent that retries at a throttled server must not spend the budget.
            refund_max: u64::MAX,
            counts_only: false,
            has_key: false,
            counts_equal_calls: false,
            is_read: false,
            wait_ms: 0,
        })
    }

    /// The limits that a call's whole cost must fit, each with the extra that adds to it.
    pub fn bounds(&self) -> impl Iterator<Item = (&Arc<Limit>, Option<&Arc<Limit>>)> {
        let (extra, further) = match &self.of_exception {
            Some(limit) if Self::is_extra(&limit.label) => (Some(limit), None),
            other => (None, other.as_ref()),
        };
        let share = self.per_person.iter().map(move |share| (share, extra));
        let others = further.into_iter().chain(&self.whole);
        share.chain(others.map(|limit| (limit, None)))
    }

    pub fn limits(&self) -> impl Iterator<Item = &Arc<Limit>> {
        let personal = self.per_person.iter().chain(&self.of_exception);
        personal.chain(&self.whole)
    }

    /// Whether a limit with this label is what an exception adds to a person's share.
    pub fn is_extra(label: &str) -> bool {
        Self::grant_of(label).is_some() && label.rsplit('/').next() == Some(EXTRA)
    }

    /// Moves to a person's extra what their share, which has only `remaining`, has no room for.
    /// Returns `false` if the charge at `index` is no share with an extra.
    #[cold]
    pub fn spill(charges: &mut [Charge<'_>], index: usize, remaining: u64) -> bool {
        let Some([share, extra, ..]) = charges.get_mut(index..) else {
            return false;
        };
        let spills = Self::is_extra(&extra.limit.label) && remaining < share.amount;
        if spills {
            extra.amount += share.amount - remaining;
            share.amount = remaining;
        }
        spills
    }

    /// The grant whose budget has a limit with this label.
    pub fn grant_of(label: &str) -> Option<&str> {
        label.strip_prefix(BUDGET_RULE)?.split('/').nth(1)
    }

    /// What one of its limits charges to a caller, who is named as in the keys of other counters.
    pub fn charge<'a>(&'a self, limit: &'a Arc<Limit>, caller: &'a str, amount: u64) -> Charge<'a> {
        let scope_value = if limit.scope == Scope::All {
            &self.grant
        } else {
            caller
        };
        Charge {
            limit,
            key: counter_key(&self.secret, limit.identity, scope_value, None),
            amount,
            scope_value,
            grant: caller,
            key_text: None,
            keys_max: None,
        }
    }

    /// Adds a call's cost to its other charges, unless that can never fit.
    pub fn add_charges<'a>(
        &'a self,
        caller: &'a str,
        cost: u64,
        charges: &mut Charges<'a>,
    ) -> Result<(), Denial<'a>> {
        for (limit, extra) in self.bounds() {
            if cost > limit.max + extra.map_or(0, |extra| extra.max) {
                let message = format!("This call costs more than all of {}", name(limit));
                return Err(Denial::new(Code::Limit, BUDGET_RULE, message));
            }
        }
        for (limit, extra) in self.bounds() {
            let fitting = cost.min(limit.max);
            charges.push(self.charge(limit, caller, fitting));
            charges.extend(extra.map(|extra| self.charge(extra, caller, cost - fitting)));
        }
        // The order is stable, so an extra stays directly behind its share.
        charges.sort_by_key(narrowness);
        Ok(())
    }

    /// The message for one of a budget's limits that has too little left. `None`: it is no such limit.
    pub fn spent(limit: &Limit, unix_ms: u64) -> Option<String> {
        let Kind::Rate(window) = limit.kind else {
            return None;
        };
        Self::grant_of(&limit.label)?;
        let end = rfc3339(window.bounds_ms(window.id(unix_ms)).1);
        let end = match end.split_once("T00:00:00") {
            Some((date, _)) => format!("on {date} (UTC)"),
            None => format!("at {end}"),
        };
        Some(format!(
            "Too little is left of {} for this call. The budget is renewed {end}.",
            name(limit)
        ))
    }
}

fn name(limit: &Limit) -> String {
    let grant = Budget::grant_of(&limit.label).unwrap_or_default();
    if limit.scope == Scope::All {
        format!("the budget of `{grant}`")
    } else {
        format!("your own budget in `{grant}`")
    }
}

/// `500 per month, and 50 for each person`
impl fmt::Display for BudgetTerms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per = text::per(&self.window.name());
        let show = |units: Option<u64>| units.map(|units| Scale::Micro.show(units));
        match (show(self.max), show(self.per_person)) {
            (Some(max), Some(each)) => write!(f, "{max} {per}, and {each} for each person"),
            (Some(max), None) => write!(f, "{max} {per}"),
            (None, each) => write!(f, "{} {per} for each person", each.unwrap_or_default()),
        }
    }
}
