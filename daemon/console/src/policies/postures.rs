//! Says in the editor's rows what the policy's posture and the baseline add to their rules.

use super::work::Work;
use daemon_config::policy_form::{Action, PolicySection};
use proto::{
    policy::{Glob, Posture, Rating, Risk, ir::Policy},
    tool_risk::Guess,
};
use std::cmp::Reverse;

/// The `risk` of the tool's own entry, or else of the longest pattern that has one.
fn declared(policy: &Policy, tool: &str) -> Option<Risk> {
    let matching = policy
        .risks
        .iter()
        .filter(|own| Glob::new(&own.name).matches(tool));
    let nearest = matching.min_by_key(|own| (own.name != tool, Reverse(own.name.len())));
    nearest.map(|own| own.risk)
}

/// `except` has the tools to which the baseline's posture does not apply.
pub(super) fn annotate(work: &mut Work, baseline: Posture, except: &[String]) {
    work.baseline = baseline;
    let (Ok(form), Some(tools)) = (&work.form, &work.tools) else {
        return;
    };
    let policy = &form.loaded().policy;
    let own = if policy.shadow {
        Posture::Open
    } else {
        policy.posture
    };
    if own.is_open() && baseline.is_open() {
        return;
    }
    for tool in tools {
        let guess = Guess::of_shown(tool);
        let risk = guess.risk();
        let of_every_call = guess
            .doubt
            .into_iter()
            .fold(guess.settled.least, Rating::worse);
        let declared = declared(policy, &tool.name)
            .filter(|_| !policy.shadow)
            .map(Rating::declared);
        let is_excepted = except
            .iter()
            .any(|name| Glob::new(name).matches(&tool.name));
        let restriction = |guess: Rating| {
            let postures = [
                (
                    if is_excepted { Posture::Open } else { baseline },
                    "baseline",
                    declared.map_or(guess, |raised| guess.worse(raised)),
                ),
                (own, "posture", declared.unwrap_or(guess)),
            ];
            let restricting = postures
                .into_iter()
                .filter(|(posture, _, rating)| posture.restricts(*rating));
            restricting.max_by_key(|(posture, ..)| *posture)
        };
        let is_stopped = matches!(form.row(&tool.name).action, Action::Deny | Action::Hide);
        // Neither a `risk` nor an exception covers the tools that this one calls by name.
        let of_named = guess.dispatch.as_ref().map(|_| {
            let (posture, source) = (baseline, "baseline").max((own, "posture"));
            (posture, source, Guess::UNKNOWN_TARGET)
        });
        let Some((posture, source, rating)) = restriction(risk.worst())
            .or(of_named)
            .filter(|_| !is_stopped)
        else {
            continue;
        };
        work.restricted += 1;
        let calls = if restriction(of_every_call).is_some() {
            "its calls"
        } else {
            "some of its calls"
        };
        let effect = if posture == Posture::Ask {
            format!("holds {calls} for a person")
        } else {
            format!("denies {calls}")
        };
        let mut rows = work.rows.iter_mut();
        if let Some(row) =
            rows.find(|row| row.section == PolicySection::Tools && row.tool == tool.name)
        {
            row.standing
                .notes
                .push(format!("The {source} {effect}, because {}.", rating.reason));
        }
    }
}
