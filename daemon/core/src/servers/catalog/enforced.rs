//! Carries what a gateway enforces to those who show it. A [`Tool`] of the admin API has the whole
//! [`Guess`], with pins and settled doubts applied, so its readers need not guess again.

use super::{Guess, ToolClass, ToolDefinition};
use crate::{lock, state::pins::PinDocument};
use proto::{
    admin::servers::{CallRating, RatedArgument, RatedValue, Tool, ToolRatings},
    policy::{Choice, Rating, Risk, ToolRisk},
};
use serde_json::Value;
use std::{collections::BTreeSet, sync::Mutex};

/// Most different reasons that are kept. A gateway has far fewer.
const REASONS_MAX: usize = 50_000;

impl Guess {
    /// Describes a tool by this guess.
    pub(super) fn shown(&self, tool: ToolDefinition) -> Tool {
        let assessed = self.assessment();
        let mut reason = assessed.reason.to_owned();
        if self.is_settled() {
            reason += "; a doubt about it is settled";
        }
        let value = |(value, rating): &(Value, Rating)| RatedValue {
            value: value.clone(),
            rating: sent(*rating),
        };
        let choices = self.settled.choices.iter().map(|choice| RatedArgument {
            argument: choice.argument.clone(),
            values: choice.values.iter().map(value).collect(),
        });
        Tool {
            page: tool.page().map(str::to_owned),
            class: assessed.class_word().to_owned(),
            risk: assessed.risk,
            reason: tool.fault.unwrap_or(reason),
            name: tool.name,
            description: tool.description.unwrap_or_default(),
            input_schema: tool.input_schema,
            annotations: tool.annotations,
            not_sure: self.is_not_sure(),
            settled: self.is_settled(),
            digest: self.digest.as_deref().map(str::to_owned),
            ratings: Some(ToolRatings {
                least: sent(self.settled.least),
                choices: choices.collect(),
                doubt: self.doubt.map(sent),
                dispatch: self.dispatch.clone(),
            }),
        }
    }

    /// Reads what a gateway says of a tool. Only for an earlier release is the risk guessed here.
    pub fn of_shown(tool: &Tool) -> Self {
        use ToolClass::*;
        let Some(ratings) = &tool.ratings else {
            return Self::of(&tool.clone().into());
        };
        let value = |own: &RatedValue| (own.value.clone(), received(&own.rating));
        let choices = ratings.choices.iter().map(|choice| Choice {
            argument: choice.argument.clone(),
            values: choice.values.iter().map(value).collect(),
        });
        Self {
            class: [Read, Write, Execute, Destructive, Financial]
                .into_iter()
                .find(|class| class.as_str() == tool.class),
            settled: ToolRisk {
                least: received(&ratings.least),
                choices: choices.collect(),
            },
            doubt: ratings.doubt.as_ref().map(received),
            digest: tool.digest.as_deref().map(Into::into),
            dispatch: ratings.dispatch.clone(),
        }
    }
}

/// The tools of a server that is known only by its pins. The newest form stands for the listed one.
pub fn pinned_tools(pins: &PinDocument) -> Vec<Tool> {
    let tools = pins.tools().filter_map(|forms| {
        let forms = Vec::from_iter(forms.map(str::as_bytes));
        let tool = forms
            .iter()
            .rev()
            .find_map(|json| ToolDefinition::read(json).ok())?;
        let guesses = Vec::from_iter(forms.into_iter().map(Guess::of_definition));
        let (listed, others) = guesses.split_last()?;
        Some(
            listed
                .enforced(others, |digest| pins.is_settled(&tool.name, digest))
                .shown(tool),
        )
    });
    tools.collect()
}

/// The risk by which a call is tried without a gateway, with that of a tool which it calls by name.
/// `declared` gives the rating that the policy has for such a tool.
pub fn risk_in_trial(
    listed: &[(&str, Guess)],
    tool: &str,
    arguments: &str,
    declared: impl Fn(&str) -> Option<Rating>,
) -> ToolRisk {
    let Some((_, guess)) = listed.iter().find(|(name, _)| *name == tool) else {
        return ToolRisk::unlisted();
    };
    let mut risk = guess.settled.clone();
    if let Some(key) = &guess.dispatch {
        let arguments: Value = serde_json::from_str(arguments).unwrap_or_default();
        let callable = listed.iter().filter(|(_, named)| named.dispatch.is_none());
        let rated = callable.map(|(name, named)| {
            let own = named.of_call(None).rating();
            (
                Value::from(*name),
                declared(name).map_or(own, |other| own.worse(other)),
            )
        });
        // The policy's `set` may still change the name. An unknown name gets the worst of these
        // ratings, so harmful tools that the call does not name must not lend it their reason.
        let rated =
            rated.filter(|(name, rating)| rating.risk < Risk::High || arguments[key] == *name);
        let unknown = (Value::Null, Guess::UNKNOWN_TARGET);
        risk.choices.push(Choice {
            argument: key.clone(),
            values: [unknown].into_iter().chain(rated).collect(),
        });
    }
    // A doubt comes last, because a known harm of the same risk is the better reason.
    risk.choices.extend(guess.doubt.map(|doubt| Choice {
        argument: String::new(),
        values: vec![(Value::Null, doubt)],
    }));
    risk
}

fn sent(rating: Rating) -> CallRating {
    CallRating {
        risk: rating.risk,
        only_reads: rating.only_reads,
        reason: rating.reason.to_owned(),
    }
}

/// A [`Rating`] borrows its reason for ever, so each different one is kept.
fn received(rating: &CallRating) -> Rating {
    static REASONS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut reasons = lock(&REASONS);
    if reasons.len() < REASONS_MAX && !reasons.contains(&*rating.reason) {
        reasons.insert(rating.reason.clone().leak());
    }
    Rating {
        risk: rating.risk,
        only_reads: rating.only_reads,
        reason: reasons
            .get(&*rating.reason)
            .copied()
            .unwrap_or("the gateway rates it so"),
    }
}
