//! What a compiled policy has anew on each server: its limits, and the baseline's exceptions.

use super::{LABEL_BYTES_MAX, Members, Policy, Postures, Rules, list_revision, revision};
use crate::policy::{baseline::Baseline, ir, uses::Uses};
use proto_ledger::limit::{
    Kind, Scope,
    identity::{IdentityParts, counter_key},
};
use std::sync::Arc;

/// What tells a limit from the others of its policy.
#[derive(Debug)]
pub(super) struct LimitName {
    pub tool: String,
    pub counter: String,
}

impl Policy {
    /// The same policy on another server, which shares the memory of its rules. `source` and
    /// `baseline` must be what this one was compiled from. Combined policies stay on their server.
    pub fn for_server(&self, server: &str, source: &ir::Policy, baseline: &Baseline) -> Self {
        let mut policy = self.clone();
        policy.move_to(server);
        let is_concerned =
            |excepted: &str| excepted == server || self.rules().any(|own| *own.server == *excepted);
        if let Members::One(rules) = &mut policy.members
            && baseline.excepted_servers().any(is_concerned)
        {
            let folded = baseline.over(source, server);
            policy.revision = revision(&*folded);
            policy.list_revision = list_revision(&folded);
            policy.uses = Uses::of(&folded);
            rules.all_guards.masks.clone_from(&folded.guards.masks);
            policy.item_guards.masks.clone_from(&folded.guards.masks);
            if let (Some(postures), Some(own)) = (&mut rules.postures, Postures::of(&folded)) {
                postures.except = own.except;
            }
        }
        policy
    }

    /// Gives its limits, and those of its sections, the counters of this server.
    pub(super) fn move_to(&mut self, server: &str) {
        let Members::One(rules) = &mut self.members else {
            return;
        };
        rules.move_to(server, &self.name);
        self.limits = rules.limits.to_vec();
        for section in self
            .resources
            .iter_mut()
            .chain(&mut self.prompts)
            .chain(&mut self.events)
        {
            section.move_to(server);
            self.limits.extend_from_slice(&section.limits);
        }
    }
}

impl Rules {
    fn move_to(&mut self, server: &str, policy: &str) {
        self.server = server.into();
        self.fixed_keys.clear();
        for (limit, LimitName { tool, counter }) in self.limits.iter_mut().zip(&*self.limit_names) {
            let limit = Arc::make_mut(limit);
            limit.label = label(&[server, policy, tool, counter]);
            // These scopes have the same counter on every server.
            let server = if matches!(limit.scope, Scope::All | Scope::Caller) {
                "*"
            } else {
                server
            };
            let parts = IdentityParts {
                server,
                policy,
                tool,
                counter,
                scope: limit.scope,
                window: match limit.kind {
                    Kind::Rate(window) => Some(window),
                    Kind::InFlight => None,
                },
                scale: limit.scale,
                shadow: self.shadow,
            };
            limit.identity = parts.hash(&self.secret);
            let is_fixed = matches!(limit.scope, Scope::Server | Scope::All) && !limit.has_key;
            let key = is_fixed.then(|| counter_key(&self.secret, limit.identity, server, None));
            self.fixed_keys.push(key);
        }
    }
}

pub(in crate::policy) fn label(parts: &[&str]) -> Arc<str> {
    let mut label = parts.join("/");
    if label.len() > LABEL_BYTES_MAX {
        label.truncate(label.floor_char_boundary(LABEL_BYTES_MAX));
    }
    label.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{Exception, Posture, compile, compile::Site, load};
    use proto_ledger::limit::HashKey;

    const POLICY: &str = "version: '1'
default: deny
tools:
  a: { limits: [{ counter: own, window: hour, max: 9, scope: session }] }
  b: { limits: [{ counter: here, window: hour, max: 9, scope: server }] }
all_tools: { limits: [{ counter: all, window: day, max: 9, scope: all }] }
prompts: { default: deny, names: { c: { limits: [{ counter: own, window: hour, max: 9 }] } } }
";

    #[test]
    fn on_another_server_a_policy_shares_its_rules_and_is_as_if_compiled_there() {
        let source = load(POLICY).unwrap().policy;
        let baseline = Baseline {
            posture: Posture::Ask,
            except: vec![Exception {
                server: "excepted".into(),
                tool: "a".into(),
            }],
            ..Baseline::default()
        };
        let compiled = |server| {
            let site = Site {
                server,
                policy: "p",
                secret: &HashKey([1; 16]),
                sessions_per_grant: 2,
            };
            compile(&baseline.over(&source, server), site).unwrap()
        };
        let own_parts = |policy: &Policy| {
            let parts = [policy, policy.prompts.as_deref().unwrap()];
            let parts = parts.map(|own| {
                let rules = own.rules().next().unwrap();
                (
                    &rules.server,
                    &own.revision,
                    &own.limits,
                    &rules.fixed_keys,
                    &rules.postures,
                )
            });
            format!("{parts:?}")
        };
        for (from, to) in [("one", "other"), ("one", "excepted"), ("excepted", "one")] {
            let first = compiled(from);
            let second = first.for_server(to, &source, &baseline);
            assert_eq!(own_parts(&second), own_parts(&compiled(to)));
            assert_eq!(second.limits.len(), 5);
            let [first, second] = [&first, &second].map(|own| own.rules().next().unwrap());
            assert!(Arc::ptr_eq(&first.tools, &second.tools));
            assert!(Arc::ptr_eq(&first.entry_guards, &second.entry_guards));
        }
    }
}
