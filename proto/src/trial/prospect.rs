//! Whether a tool can be called at all, before there is a call (docs/src/access.md).
//!
//! If the verdict depends on nothing that a call brings, one decision stands for all calls.

use super::{Attempt, Circumstances, Trial};
use crate::{
    admin::access::Access,
    identity::Claims,
    policy::{Dispatch, Policy, Requirements, Risk, ToolRisk, Verdict},
};

/// It holds for the callers who [have the claims](Requirements::are_claims_met).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prospect {
    pub access: Access,
    pub requirements: Requirements,
}

/// Returns `None` if every call of the tool is denied. Only the first of the budgets applies.
pub fn prospect(
    around: Circumstances<'_>,
    policy: &Policy,
    tool: &str,
    risk: Option<&ToolRisk>,
    unix_ms: u64,
) -> Option<Prospect> {
    let tools = around.tools;
    let is_unaccepted =
        tools.is_some_and(|tools| tools.is_withheld(tool) || !tools.is_listed(tool));
    if around.enforces_pins && is_unaccepted {
        return None;
    }
    let dispatch = tools.map_or(Dispatch::None, |tools| tools.dispatch(tool, None));
    if !policy.is_shadow() && policy.doubt_denial(tool, &dispatch).is_some() {
        return None;
    }
    let calls_others = dispatch != Dispatch::None;
    let mut requirements = policy.requirements(tool, risk.filter(|_| !calls_others))?;
    let conditions = &mut requirements.conditions;
    if calls_others && policy.follows_inner_calls() {
        conditions.push("the rules of the tool that it calls".to_owned());
    }
    let budget = around.budgets.first().copied().flatten();
    let price = around.prices.and_then(|prices| prices.of(tool));
    if budget.is_some() && price.is_some_and(|price| price.times.is_some()) {
        conditions.push("its cost, which depends on an argument, must fit the budget".to_owned());
    }
    if !conditions.is_empty() {
        return Some(Prospect {
            access: Access::UnderConditions,
            requirements,
        });
    }
    // No condition reads these claims, so any value does.
    let mut claims = Claims::default();
    for name in &requirements.claims {
        claims.set(name, "any");
    }
    let attempt = Attempt {
        around,
        policy,
        trial: &Trial {
            claims: Some(&claims),
            ..Trial::of_tool(tool, "{}", unix_ms)
        },
        budget,
        risk: Risk::Low,
    };
    let access = attempt.decided(None, |decision, _, _| match decision.verdict {
        Verdict::Admit { .. } => Some(Access::Yes),
        Verdict::Hold(_) => Some(Access::WithApproval),
        Verdict::Deny(_) => None,
    });
    Some(Prospect {
        access: access.ok()??,
        requirements,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{compile, load, report::NOWHERE};
    use Access::{UnderConditions, WithApproval, Yes};
    use serde_json::{Value, json};

    fn of(more: &Value) -> Option<Prospect> {
        let mut document = json!({ "version": "1", "default": "allow" });
        for (key, value) in more.as_object().unwrap() {
            document[key] = value.clone();
        }
        let loaded = load(&document.to_string()).unwrap();
        let policy = compile(&loaded.policy, NOWHERE).unwrap();
        prospect(Circumstances::default(), &policy, "pay", None, 0)
    }

    #[test]
    fn only_what_a_call_brings_is_a_condition() {
        let small = json!([{ "conditions": [{ "path": "args.n", "op": "lte", "value": 5 }] }]);
        let limit = json!([{ "counter": "c", "window": "day", "max": 5 }]);
        let entry = |entry: Value| json!({ "tools": { "pay": entry } });
        for (document, expected) in [
            (json!({}), Some(Yes)),
            (json!({ "default": "deny" }), None),
            (json!({ "hide": ["p*"] }), None),
            (json!({ "default": "deny", "mode": "shadow" }), Some(Yes)),
            (json!({ "posture": "read-only" }), Some(UnderConditions)),
            (entry(json!({ "limits": limit })), Some(Yes)),
            (entry(json!({ "approve": [{}] })), Some(WithApproval)),
            (entry(json!({ "approve": small })), Some(UnderConditions)),
            (entry(json!({ "require": small })), Some(UnderConditions)),
            (entry(json!({ "authorize": ["d"] })), Some(UnderConditions)),
        ] {
            let access = of(&document).map(|prospect| prospect.access);
            assert_eq!(access, expected, "{document}");
        }
    }

    #[test]
    fn a_claim_that_the_policy_sets_is_needed_and_is_no_condition() {
        let set = json!({ "args.owner": { "claim": "team" } });
        let prospect = of(&json!({ "tools": { "pay": { "set": set } } })).unwrap();
        assert_eq!(prospect.access, Yes);
        let mut claims = Claims::default();
        assert!(!prospect.requirements.are_claims_met(None));
        assert!(!prospect.requirements.are_claims_met(Some(&claims)));
        claims.set("team", "design");
        assert!(prospect.requirements.are_claims_met(Some(&claims)));
    }
}
