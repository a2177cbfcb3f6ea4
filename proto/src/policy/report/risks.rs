//! What changes in the declared risks between two policies, and between two baselines.

use super::{
    compare::{self, Change},
    guards,
};
use crate::{
    names::{Glob, Names, PAIRS_MAX},
    policy::{
        baseline::Baseline,
        ir::{Dialect, Policy, Unlisted},
        risk::Risk,
    },
};
use std::collections::BTreeSet;

/// A risk that takes the place of a guess may be the lower one, unless every posture restricts it.
pub(super) fn changes(old: &Policy, new: &Policy) -> Vec<Change> {
    let both = [old, new];
    let [before, after] =
        both.map(|policy| Names::new(policy.risks.iter().map(|own| (&*own.name, own.risk))));
    let all = both.iter().flat_map(|policy| &policy.risks);
    let names = BTreeSet::from_iter(all.map(|own| own.name.clone()));
    // A tool that matches two patterns may go from the one to the other.
    let globs = Vec::from_iter(
        names
            .iter()
            .filter(|name| Glob::is_glob(name))
            .map(|name| Glob::new(name)),
    );
    let pairs = globs.iter().enumerate();
    let pairs = pairs.flat_map(|(at, one)| globs[..at].iter().map(move |other| (one, other)));
    let shared = pairs.take(PAIRS_MAX).filter_map(|(one, other)| {
        let label = format!("{} and {}", other.as_str(), one.as_str());
        Some((label, one.common_name(other)?))
    });
    let named = names.iter().map(|name| (name.clone(), name.clone()));
    let change = |(tool, name): (String, String)| {
        let [was, is] = [&before, &after].map(|risks| risks.find(&name).copied());
        let word = |risk: Option<Risk>| risk.map_or("guessed", Risk::as_str);
        let allows_more = match (was, is) {
            (Some(was), Some(is)) => is < was,
            (None, Some(is)) => is < Risk::High,
            (Some(was), None) => was > Risk::Low,
            (None, None) => false,
        };
        (was != is).then(|| Change::Tool {
            tool,
            what: format!("risk {} → {}", word(was), word(is)),
            allows_more,
        })
    };
    named.chain(shared).filter_map(change).collect()
}

/// A sentence for each change.
pub fn compare_baselines(old: &Baseline, new: &Baseline) -> Vec<String> {
    let [before, after] = [old, new].map(|baseline| Policy {
        posture: baseline.posture,
        guards: baseline.guards.clone(),
        ..Policy::new(Dialect::Native, Unlisted::Allow)
    });
    let changes = compare::of_policies(&before, &after).into_iter();
    let mut sentences =
        Vec::from_iter(changes.map(|change| change.to_string().replace("tool *: ", "")));
    let [had, has] = [old, new].map(|baseline| BTreeSet::from_iter(&baseline.except));
    sentences.extend(has.difference(&had).map(|new| {
        format!(
            "allows more: excepts {} at the server {}",
            new.tool, new.server
        )
    }));
    sentences.extend(had.difference(&has).map(|old| {
        format!(
            "no longer excepts {} at the server {}",
            old.tool, old.server
        )
    }));
    sentences
}

/// What a baseline does, as the ends of sentences.
pub fn baseline_effects(baseline: &Baseline) -> Vec<String> {
    let posture = Some(baseline.posture).filter(|posture| !posture.is_open());
    let of_guards = guards::sentences("", &baseline.guards).into_iter();
    let except = (baseline.except.iter())
        .map(|own| format!("excepts {} at the server {}", own.tool, own.server));
    let posture = posture
        .map(|posture| posture.effect().to_owned())
        .into_iter();
    posture
        .chain(except)
        .chain(of_guards.map(|(_, sentence)| sentence))
        .collect()
}
