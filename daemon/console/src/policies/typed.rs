//! The difference between a row as a person has typed it, and as the policy's text has it.

use daemon_config::policy_form::{Row, Rule};

/// The row without what is left over from typing, or from another operator.
pub(super) fn tidied(mut row: Row) -> Row {
    for rule in &mut row.rules {
        rule.message = rule.message.trim().to_owned();
        rule.after = rule.after.trim().to_owned();
        for condition in &mut rule.conditions {
            if condition.op == "exists" && condition.value != "false" {
                "true".clone_into(&mut condition.value);
            }
        }
    }
    row
}

/// A row of the text with the spelling of the typed one, so that a field does not change under the person's fingers.
pub(super) fn as_typed(mut written: Row, typed: &Row) -> Row {
    if written.limits.len() == typed.limits.len() {
        for (limit, own) in written.limits.iter_mut().zip(&typed.limits) {
            limit.max.clone_from(&own.max);
        }
    }
    for (key, value) in &mut written.settings {
        if let Some(own) = typed.settings.get(key) {
            value.clone_from(own);
        }
    }
    let tests = |rule: &Rule| {
        let conditions = rule.conditions.iter();
        (
            rule.effect,
            conditions
                .map(|c| (c.path.clone(), c.op.clone()))
                .collect::<Vec<_>>(),
        )
    };
    let mut typed: Vec<&Rule> = typed.rules.iter().collect();
    // The text has the rules that have stayed in their list first.
    typed.sort_by_key(|rule| rule.source.is_none_or(|(list, _)| list != rule.effect));
    for rule in &mut written.rules {
        let Some(at) = typed.iter().position(|own| tests(own) == tests(rule)) else {
            continue;
        };
        let own = typed.remove(at);
        rule.message.clone_from(&own.message);
        rule.after.clone_from(&own.after);
        let pairs = rule.conditions.iter_mut().zip(&own.conditions);
        for (condition, own) in pairs.filter(|(condition, _)| condition.op != "exists") {
            condition.value.clone_from(&own.value);
        }
    }
    written
}
