//! A grant's budget: one or two limits to which the prices of its calls are charged, at all of its
//! servers (docs/src/budgets.md).
//!
//! A person has one counter in a grant. The ledger has one `max` for all counters of a limit, so an
//! exception charges that counter under [a variant](proto_ledger::limit::Identity::variant) of the limit.

use super::{
    decision::{Charges, Code, Denial},
    evaluate::narrowness,
    text,
};
use proto_ledger::{
    limit::{
        Charge, CounterKey, HashKey, Identity, Kind, Limit, OnUnreachable, RefundOn, Scale, Scope,
        Variant, Window,
        identity::{IdentityParts, counter_key},
    },
    time::rfc3339,
};
use std::{fmt, sync::Arc};

/// Stands for the rule in a budget's denials, and for the server in the labels of its limits.
pub const BUDGET_RULE: &str = "(budget)";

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
    /// Takes the place of `per_person`, and has its counters.
    raised: Option<Arc<Limit>>,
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
            raised: None,
            generation: generation.unwrap_or(0),
            window: terms.window,
            secret: secret.clone(),
        };
        let limit = |counter, scope, max| Arc::new(empty.limit(counter, scope, max));
        Self {
            whole: terms.max.map(|max| limit("max", Scope::All, max)),
            per_person: terms
                .per_person
                .map(|max| limit("per_person", Scope::Caller, max)),
            ..empty
        }
    }

    /// The budget of the person with this subject, to whom an exception gives `amount` in all. That
    /// never lowers the grant's own `per_person`.
    pub fn with_exception(mut self, subject: &str, amount: u64) -> Self {
        // Data of earlier releases has a second counter for the person, under one of these names.
        let (share, second) = match &self.per_person {
            Some(share) => (share.max, format!("extra of {subject}")),
            None => (0, format!("per_person of {subject}")),
        };
        let takes_over = self.identity(&second, Scope::Caller);
        let ordinary = self.limit("per_person", Scope::Caller, share);
        self.raised = Some(Arc::new(Limit {
            identity: ordinary.identity.variant(takes_over),
            max: amount.max(share),
            // A node must not keep quota of the higher amount beyond the exception's end.
            is_read: true,
            variant: Some(Variant { takes_over }),
            ..ordinary.clone()
        }));
        self.per_person = Some(ordinary.into());
        self
    }

    fn identity(&self, counter: &str, scope: Scope) -> Identity {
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
        parts.hash(&self.secret)
    }

    fn limit(&self, counter: &str, scope: Scope, max: u64) -> Limit {
        Limit {
            identity: self.identity(counter, scope),
            label: format!("{BUDGET_RULE}/{}/{counter}", self.grant).into(),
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
            // This rules out allowances, with which a counter could not change to a variant.
            is_read: scope == Scope::Caller && self.window.is_short(),
            wait_ms: 0,
            variant: None,
        }
    }

    /// The limits that a call is charged to.
    pub fn bounds(&self) -> impl Iterator<Item = &Arc<Limit>> {
        let personal = self.raised.as_ref().or(self.per_person.as_ref());
        personal.into_iter().chain(&self.whole)
    }

    /// The limits that the ledger must know.
    pub fn limits(&self) -> impl Iterator<Item = &Arc<Limit>> {
        let personal = self.per_person.iter().chain(&self.raised);
        personal.chain(&self.whole)
    }

    /// The grant whose budget has a limit with this label.
    pub fn grant_of(label: &str) -> Option<&str> {
        label.strip_prefix(BUDGET_RULE)?.split('/').nth(1)
    }

    /// The counter of one of its limits for a caller, who is named as in the keys of other counters.
    pub fn key(&self, limit: &Limit, caller: &str) -> CounterKey {
        let (identity, owner) = match &self.per_person {
            Some(share) if limit.scope == Scope::Caller => (share.identity, caller),
            Some(_) | None => (limit.identity, &*self.grant),
        };
        counter_key(&self.secret, identity, owner, None)
    }

    /// What one of its limits charges to a caller.
    pub fn charge<'a>(&'a self, limit: &'a Arc<Limit>, caller: &'a str, amount: u64) -> Charge<'a> {
        let scope_value = if limit.scope == Scope::All {
            &self.grant
        } else {
            caller
        };
        Charge {
            limit,
            key: self.key(limit, caller),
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
        if let Some(limit) = self.bounds().find(|limit| cost > limit.max) {
            let message = format!("This call costs more than all of {}", name(limit));
            return Err(Denial::new(Code::Limit, BUDGET_RULE, message));
        }
        charges.extend(self.bounds().map(|limit| self.charge(limit, caller, cost)));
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
