//! A server's prices, and a grant's budget.

use super::Resolver;
use crate::raw;
use proto::{
    doc::{Entries, Spanned},
    policy::{BudgetTerms, Price, Prices, path::Path},
};
use proto_ledger::limit::Window;

const PRICES_MAX: usize = 1_000;

impl Resolver<'_> {
    pub(super) fn prices(&mut self, written: &Entries<Spanned<raw::Price>>) -> Prices {
        if let Some((beyond, _)) = written.0.get(PRICES_MAX) {
            self.error(
                beyond.at,
                format!("a server has at most {PRICES_MAX} prices: use patterns"),
            );
        }
        let mut prices = Vec::new();
        for (tool, price) in written.iter() {
            if tool.is_empty() || tool.trim() != tool.value || tool.contains(',') {
                self.error(
                    tool.at,
                    "a price is for one tool or one pattern, without commas or blanks around it",
                );
            }
            let (units, times, default) = match &price.value {
                raw::Price::Fixed(money) => (money.0, None, None),
                raw::Price::Counted(counted) => {
                    (counted.price.0, counted.times.as_deref(), counted.default)
                }
            };
            let times = times.and_then(|text| {
                let path = Path::parse(text).ok().filter(|path| !path.has_each());
                if path.is_none() {
                    self.error(
                        price.at,
                        "`times` names one argument: write a path such as `args.count`",
                    );
                }
                path
            });
            let price = match times {
                Some(path) => Price::counted(units, path, default),
                None => Price { units, times: None },
            };
            prices.push((tool.value.clone(), price));
        }
        Prices::new(prices)
    }

    pub(super) fn budget(&mut self, grant: &raw::Grant) -> Option<BudgetTerms> {
        let budget = grant.budget.as_ref()?;
        if budget.max.is_none() && budget.per_person.is_none() {
            self.error(budget.at, "a budget needs `max`, `per_person` or both");
        }
        if let Some(each) = budget.per_person.as_ref().filter(|_| grant.who.is_none()) {
            self.error(
                each.at,
                "only a grant with `who` has people: write `max` in place of `per_person`",
            );
        }
        let window = budget.window.as_ref().and_then(|text| {
            Window::parse(text)
                .map_err(|why| self.error(text.at, why))
                .ok()
        });
        Some(BudgetTerms {
            max: budget.max.as_ref().map(|own| own.0),
            per_person: budget.per_person.as_ref().map(|own| own.0),
            window: window.unwrap_or(Window::Month),
        })
    }
}
