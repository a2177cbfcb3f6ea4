//! The step that prices a call, and charges that to its grant's budget (docs/src/budgets.md).

use super::{Fact, Facts, Judge, Unknown, inner::Reach};
use crate::policy::{BUDGET_RULE, Code, Denial, UnknownCost};

impl<'a, F: Facts> Judge<'_, 'a, F> {
    #[inline(never)]
    pub(super) fn budget(&mut self) -> Result<(), F::Missing> {
        let charged = match self.learn_defaults() {
            Err(Unknown::Missing(fact)) => return Err(fact),
            Err(Unknown::ListFailed(why)) if self.request.budget.is_some() => {
                let message = format!(
                    "The cost of this call is not known, because its server's list of tools has failed: {why}"
                );
                Err(Denial::for_now(Code::Unreachable, BUDGET_RULE, message))
            }
            Ok(()) | Err(Unknown::ListFailed(_) | Unknown::PinsUnread) => self.charged(),
        };
        match charged {
            Ok(cost) => self.decision.cost = cost,
            Err(denial) => {
                self.decision.held_for = self.decision.posture_reason().map(Box::from);
                self.deny(denial);
            }
        }
        Ok(())
    }

    /// Fails if the call leaves out an argument that multiplies a price, and the schema with that
    /// argument's default is not at hand.
    fn learn_defaults(&self) -> Fact<(), F::Missing> {
        let request = self.request;
        let Some((prices, tool)) = request.prices.zip(request.subject.tool()) else {
            return Ok(());
        };
        if prices.needs_schema(tool, request.message.arguments) {
            self.facts.is_schema_withheld(tool)?;
        }
        if let Reach::Tool(inner) = &self.reach
            && prices.needs_schema(inner.name, inner.arguments)
        {
            self.facts.is_schema_withheld(inner.name)?;
        }
        Ok(())
    }

    /// The cost of a call, if it has a price. Under a budget, the verdict gets the charges for it.
    fn charged(&mut self) -> Result<Option<u64>, Denial<'a>> {
        let request = self.request;
        let Some((prices, tool)) = request.prices.zip(request.subject.tool()) else {
            return Ok(None);
        };
        let arguments = request.message.arguments;
        // The request has the types only if its policy reads arguments.
        let types = if prices.needs_schema(tool, arguments) {
            self.facts.inner_types(tool)
        } else {
            request.caller.types
        };
        let own = prices.cost(tool, arguments, types);
        let unknown = |least, why: &str| {
            let why = why.to_owned();
            Some(Err(UnknownCost {
                least,
                why,
                lacks_default: false,
            }))
        };
        let of_named = match &self.reach {
            Reach::Nothing | Reach::Unnamed => None,
            Reach::Untraceable(_) if own.is_some() => None,
            Reach::Untraceable(_) | Reach::Unclear { .. } => {
                unknown(0, "it is not clear which tool it is for")
            }
            Reach::Tool(inner) => match prices.of(inner.name) {
                Some(price) if price.times.is_some() && inner.arguments.is_none() => unknown(
                    price.units,
                    "it depends on the named tool's arguments, so give those as one object",
                ),
                Some(_) | None => prices.cost(inner.name, inner.arguments, inner.types),
            },
        };
        let parts = own.into_iter().chain(of_named);
        let Some((budget, charges)) = request.budget.zip(self.decision.verdict.charges()) else {
            let least = parts.map(|cost| cost.unwrap_or_else(|unknown| unknown.least));
            return Ok(least.reduce(|own, named| own + named));
        };
        match parts.reduce(|own, named| Ok(own? + named?)).transpose() {
            Ok(Some(cost @ 1..)) => {
                (budget.add_charges(request.caller.grant, cost, charges)).map(|()| Some(cost))
            }
            Ok(free) => Ok(free),
            Err(UnknownCost {
                why, lacks_default, ..
            }) => {
                let message =
                    format!("The cost of this call is not known, and a budget applies: {why}");
                let remedy = if lacks_default {
                    Some("To allow it, add a `default` to the price, beside its `times`".into())
                } else {
                    matches!(self.reach, Reach::Untraceable(_)).then(|| {
                        format!("To allow it, give `{tool}` a price among its server's `prices`")
                            .into()
                    })
                };
                Err(Denial {
                    remedy,
                    ..Denial::new(Code::Rule, BUDGET_RULE, message)
                })
            }
        }
    }
}
