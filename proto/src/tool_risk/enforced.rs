//! Carries what a gateway enforces to those who show it. A [`Tool`] of the admin API has the whole
//! [`Guess`], with pins and settled doubts applied, so its readers need not guess again.

use super::{Assessment, Guess, ToolClass, ToolDefinition, dispatch_of_call};
use crate::{
    admin::servers::{CallRating, RatedArgument, RatedValue, Tool, ToolRatings},
    policy::{Choice, Dispatch, KnownTools, Rating, ToolRisk},
};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

/// Most different reasons that are kept. A gateway has far fewer.
const REASONS_MAX: usize = 50_000;

impl Guess {
    /// Like [`Self::enforced`], but a doubt that rests on a blanket hint alone does not count.
    /// `is_hint_blanket` is asked only if a form has such a doubt.
    pub fn enforced_with_hints(
        &self,
        others: &[Self],
        is_settled: impl Fn(&str) -> bool,
        is_hint_blanket: impl FnOnce() -> bool,
    ) -> Self {
        let mut forms = others.iter().chain([self]);
        if !(forms.any(|form| form.is_doubted_by_hint_alone) && is_hint_blanket()) {
            return self.enforced(others, is_settled);
        }
        let without_hint = |form: &Self| Self {
            doubt: form.doubt.filter(|_| !form.is_doubted_by_hint_alone),
            ..form.clone()
        };
        let others: Vec<_> = others.iter().map(without_hint).collect();
        without_hint(self).enforced(&others, is_settled)
    }

    /// Adds to the reason for a tool's risk what a gateway has said about it.
    pub fn with_remarks(&self, mut reason: String) -> String {
        if self.is_settled() {
            reason += "; a doubt about it is settled";
        }
        if self.is_withheld {
            reason += "; it is withheld until its definition is accepted";
        }
        reason
    }

    /// Describes a tool by this guess.
    pub fn shown(&self, tool: ToolDefinition) -> Tool {
        let assessed = self.assessment();
        let reason = self.with_remarks(assessed.reason.to_owned());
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
                withheld: self.is_withheld,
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
            is_doubted_by_hint_alone: false,
            digest: tool.digest.as_deref().map(Into::into),
            dispatch: ratings.dispatch.clone(),
            calls: ToolDefinition::from(tool.clone()).dispatch(),
            is_withheld: ratings.withheld,
        }
    }
}

/// A server's tools, each with its guess, for trials and drafts.
#[derive(Clone, Debug)]
pub struct GuessedTools(pub Vec<(ToolDefinition, Guess)>);

impl GuessedTools {
    /// Reads what a gateway says of its server's tools.
    pub fn of_shown(tools: &[Tool]) -> Self {
        Self(
            tools
                .iter()
                .map(|tool| (tool.clone().into(), Guess::of_shown(tool)))
                .collect(),
        )
    }

    fn guess(&self, name: &str) -> Option<&Guess> {
        let found = self.0.iter().find(|(tool, _)| tool.name == name);
        found.map(|(_, guess)| guess)
    }
}

impl KnownTools for GuessedTools {
    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Rating {
        self.guess(tool)
            .map_or(ToolRisk::unlisted().least, |guess| {
                guess.of_call(arguments).rating()
            })
    }

    fn dispatch(&self, tool: &str, arguments: Option<&[u8]>) -> Dispatch {
        let listed = self.guess(tool).and_then(|guess| guess.calls.clone());
        listed.unwrap_or_else(|| dispatch_of_call(tool, arguments))
    }

    fn is_listed(&self, tool: &str) -> bool {
        self.guess(tool).is_some()
    }

    fn schema(&self, tool: &str) -> Option<String> {
        let (definition, _) = self.0.iter().find(|(listed, _)| listed.name == tool)?;
        let schema = &definition.input_schema;
        schema.is_object().then(|| schema.to_string())
    }

    fn is_withheld(&self, tool: &str) -> bool {
        self.guess(tool).is_some_and(|guess| guess.is_withheld)
    }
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
    let mut reasons = REASONS.lock().unwrap_or_else(PoisonError::into_inner);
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

impl From<ToolDefinition> for Tool {
    fn from(tool: ToolDefinition) -> Self {
        Guess::of(&tool).shown(tool)
    }
}

impl From<Tool> for ToolDefinition {
    fn from(tool: Tool) -> Self {
        Self {
            name: tool.name,
            description: Some(tool.description).filter(|text| !text.is_empty()),
            input_schema: tool.input_schema,
            annotations: tool.annotations,
            meta: serde_json::json!({ "ui": { "resourceUri": tool.page } }),
            fault: (tool.class == Assessment::UNKNOWN).then_some(tool.reason),
        }
    }
}
