//! The buttons of a row. Each changes the row's fields, which are then written like typed ones.

use super::settings;
use daemon_config::policy_form::{Argument, Condition, Effect, Kind, Limit, Row, Rule, SettingKey};
use proto::mask::DataKind;

/// Does to a row what one of its buttons says.
pub(super) fn press(row: &mut Row, button: &str, known: &[Argument]) -> Option<()> {
    let (verb, rest) = button.split_once(' ').unwrap_or((button, ""));
    let numbered = || {
        let (at, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        Some((at.parse::<usize>().ok()?, rest))
    };
    match verb {
        "limit" if row.limits.is_empty() => row.limits.push(Limit::new(30, "rolling minute")),
        "limit" => row.limits.push(Limit::new(1_000, "day")),
        "unlimit" => {
            let (at, _) = numbered().filter(|(at, _)| *at < row.limits.len())?;
            row.limits.remove(at);
        }
        "set" => {
            let key = SettingKey::named(rest)?;
            row.settings
                .entry(key)
                .or_insert_with(|| settings::initial(key).to_owned());
        }
        "unset" => drop(row.settings.remove(&SettingKey::named(rest)?)),
        "mask" | "unmask" => {
            let kind = DataKind::ALL.into_iter().find(|kind| kind.name() == rest)?;
            row.set_masked(kind, verb == "mask");
        }
        "unrule" => {
            let (at, _) = numbered().filter(|(at, _)| *at < row.rules.len())?;
            row.rules.remove(at);
        }
        "add" => {
            let always = |rule: &Rule| rule.effect == Effect::Approve && rule.conditions.is_empty();
            let at = row.rules.iter().position(always).unwrap_or(row.rules.len());
            if at == row.rules.len() {
                row.rules.push(Rule::new(Effect::Require, Vec::new()));
            }
            add_condition(&mut row.rules[at], rest, known);
        }
        "and" => {
            let (at, path) = numbered()?;
            add_condition(row.rules.get_mut(at)?, path, known);
        }
        "drop" => {
            let (at, condition) = numbered()?;
            let asking = row
                .rules
                .iter()
                .filter(|rule| rule.effect == Effect::Approve)
                .count();
            let rule = row.rules.get_mut(at)?;
            let condition = condition
                .parse()
                .ok()
                .filter(|at: &usize| *at < rule.conditions.len())?;
            rule.conditions.remove(condition);
            // The last rule that asks goes on asking, about every call.
            // A rule with marks goes on applying to every call of a marked caller.
            let has_marks = rule.effect != Effect::Require && !rule.after.trim().is_empty();
            if rule.conditions.is_empty()
                && !has_marks
                && (rule.effect != Effect::Approve || asking > 1)
            {
                row.rules.remove(at);
            }
        }
        _ => {}
    }
    Some(())
}

fn add_condition(rule: &mut Rule, path: &str, known: &[Argument]) {
    let kind = Kind::at(known, path);
    let value = match (kind, rule.effect) {
        (Kind::Boolean, Effect::Require) => "false",
        (Kind::Boolean | Kind::Object, _) => "true",
        _ => "",
    };
    let op = kind.operators(rule.effect)[0];
    rule.conditions.push(Condition::new(path, op, value));
}
