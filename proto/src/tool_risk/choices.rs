//! Rates each value of an argument that selects what a tool does, such as `method: delete`.

use super::{
    Signs,
    ToolClass::*,
    arguments::{Argument, Nesting, VALUES_MAX},
    risk::{ONLY_READS, any_request},
    words::{Words, is_in},
};
use crate::policy::{Choice, Rating, ToolRisk};
use serde_json::Value;

/// Most words of the name that are rated again with each value.
const NAME_WORDS_MAX: usize = 16;
const HTTP_METHODS: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];

impl Argument {
    /// Whether it selects what a tool does. An `auth_method` does not.
    pub(super) fn is_selector(&self) -> bool {
        match &self.name.0[..] {
            [.., kind, last] if last == "method" => is_in(kind, "http request"),
            [.., last] => is_in(last, "action operation op method command"),
            [] => false,
        }
    }

    /// The actions that it selects among.
    pub(super) fn actions(&self) -> &[String] {
        if self.is_selector() {
            &self.values
        } else {
            &[]
        }
    }
}

impl Signs<'_> {
    /// The signs without the arguments that select the action, and those arguments.
    pub(super) fn split(mut self) -> (Self, Vec<Choice>) {
        let choices = Vec::from_iter(self.arguments.iter().map(|argument| self.choice(argument)));
        let mut chosen = choices.iter().map(Option::is_some);
        let selectors = Vec::from_iter(
            self.arguments
                .extract_if(.., |_| chosen.next() == Some(true)),
        );
        let actions = selectors.iter().flat_map(Argument::actions);
        self.selectable = actions
            .filter_map(|value| self.of_action(&Words::of(value).0))
            .collect();
        self.selectable.sort();
        self.selectable.dedup();
        (self, choices.into_iter().flatten().collect())
    }

    /// Rates the two parts that `split` has returned.
    pub(super) fn risk(&self, choices: Vec<Choice>) -> ToolRisk {
        // The other selectors lie inside a value, so the worst of each counts for every call.
        let inner = self.arguments.iter();
        let inner = inner.flat_map(|argument| argument.actions().iter().enumerate());
        let inner = inner.map(|(at, value)| {
            if at < VALUES_MAX {
                self.rating_of_value(value)
            } else {
                any_request(None)
            }
        });
        let least = inner.fold(self.rating(self.class()), Rating::worse);
        let has_effect = |choice: &Choice| {
            choice
                .values
                .iter()
                .any(|(_, own)| least.worse(*own) != least)
        };
        ToolRisk {
            least,
            choices: choices.into_iter().filter(has_effect).collect(),
        }
    }

    fn choice(&self, argument: &Argument) -> Option<Choice> {
        if argument.nesting != Nesting::Top || argument.class_of_text.is_some() {
            return None;
        }
        let values = if (1..=VALUES_MAX).contains(&argument.actions().len()) {
            let rated = |value: &String| (Value::from(&**value), self.rating_of_value(value));
            argument.actions().iter().map(rated).collect()
        } else if argument.is_flag && self.of_argument(argument).is_some() {
            let on = self.rating_of_action(&argument.name.0, Destructive, None);
            vec![(false.into(), ONLY_READS), (true.into(), on)]
        } else {
            return None;
        };
        Some(Choice {
            argument: argument.key.clone(),
            values,
        })
    }

    /// `delete` as the `method` of `label_write` is rated like a tool `delete_label`.
    fn rating_of_value(&self, value: &str) -> Rating {
        if let Some(method) = HTTP_METHODS.into_iter().find(|method| *method == value) {
            return any_request(Some(method));
        }
        let mut words = Words::of(value).0;
        let class = self.of_action(&words);
        // A value such as `latest` says nothing, and leaves the rating to the rest of the tool.
        let Some(class) = class.or_else(|| self.acts(&words).then_some(Write)) else {
            return ONLY_READS;
        };
        let nouns = self
            .name
            .0
            .iter()
            .take(NAME_WORDS_MAX)
            .filter(|word| self.vocabulary.class(word).is_none());
        words.extend(nouns.cloned());
        self.rating_of_action(&words, class, None)
    }
}
