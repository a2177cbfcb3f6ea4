//! How much of each grant's budget is gone.

use super::{Metrics, table::BUDGET_SPENT};
use crate::lock;
use metrics::Label;
use proto_ledger::{limit::Scale, time::rfc3339};
use std::{fmt, sync::Arc};

/// The budget of a whole grant in its present window, in millionths.
#[derive(Clone, Debug)]
pub struct BudgetUse {
    pub grant: Arc<str>,
    /// With what was lost with nodes that have crashed.
    pub spent: u64,
    pub max: u64,
    pub end_ms: u64,
}

impl BudgetUse {
    /// Whether four fifths are gone.
    pub fn is_nearly_spent(&self) -> bool {
        self.spent > 0 && self.spent * 5 >= self.max * 4
    }
}

impl fmt::Display for BudgetUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [spent, max] = [self.spent, self.max].map(|units| Scale::Micro.show(units));
        let end = rfc3339(self.end_ms);
        write!(
            f,
            "the grant {} has spent {spent} of {max}, and starts over at {end}",
            self.grant
        )
    }
}

impl Metrics {
    pub fn set_budgets(&self, all: Vec<BudgetUse>) {
        let gauge = |grant: &str| {
            self.registry
                .gauge(BUDGET_SPENT, vec![Label::new("grant", grant.to_owned())])
        };
        let mut known = lock(&self.budgets);
        // The exporter cannot forget the series of a budget that is gone.
        let present: std::collections::HashSet<_> = all.iter().map(|own| &own.grant).collect();
        for gone in known.iter().filter(|own| !present.contains(&own.grant)) {
            gauge(&gone.grant).set(0.0);
        }
        for used in &all {
            gauge(&used.grant).set(used.spent as f64 / used.max.max(1) as f64);
        }
        *known = all;
    }

    pub fn nearly_spent_budgets(&self) -> Vec<BudgetUse> {
        let known = lock(&self.budgets);
        let mut all: Vec<_> = known
            .iter()
            .filter(|own| own.is_nearly_spent())
            .cloned()
            .collect();
        all.sort_by(|one, other| one.grant.cmp(&other.grant));
        all
    }
}
