//! The whole guess about one definition, from which every other answer follows.

use super::{Signs, ToolClass, ToolDefinition, risk::not_sure, table::WeightTable};
use crate::policy::{Dispatch, Rating, Risk, ToolRisk};
use std::sync::Arc;

const UNREADABLE: Rating = Rating {
    risk: Risk::High,
    only_reads: false,
    reason: "its definition cannot be read",
};

/// What is guessed about all calls of one definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guess {
    /// `None`: the definition cannot be read.
    pub class: Option<ToolClass>,
    /// The tool's own risk once a person has settled the doubt, or if there is none.
    pub settled: ToolRisk,
    /// A high rating for the calls that `settled` lets pass, if the guess is not sure of them.
    pub doubt: Option<Rating>,
    /// Without its `destructiveHint`, there would be no doubt.
    pub is_doubted_by_hint_alone: bool,
    /// The digest by which the doubt is settled, if the whole definition was at hand.
    pub digest: Option<Arc<str>>,
    /// The top-level argument that names another tool of the same server, which this one calls.
    pub dispatch: Option<String>,
    /// How it calls others, also where its name does not say so. `None`: only a call can show that.
    pub calls: Option<Dispatch>,
    /// A gateway has said that `pin: enforce` denies the tool's calls.
    pub is_withheld: bool,
}

/// What is guessed about one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallGuess {
    Sure(Rating),
    /// `rating` is high, and holds until a person has settled the definition.
    NotSure {
        rating: Rating,
        settled: Rating,
    },
}

/// The guess about a tool's most harmful call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Assessment {
    /// `None`: its definition cannot be read.
    pub class: Option<ToolClass>,
    pub risk: Risk,
    pub reason: &'static str,
}

impl Guess {
    /// For a call that names a tool whose definition is not at hand.
    pub const UNKNOWN_TARGET: Rating = Rating {
        reason: "it can call any other tool (guessed from `tool`)",
        ..UNREADABLE
    };

    pub fn of(tool: &ToolDefinition) -> Self {
        Self::by_table(tool, WeightTable::BUILT_IN)
    }

    /// What postures enforce for this definition, given the other forms of its tool that pins keep.
    /// A sure harm of any form counts. A doubt counts until its own form or this one is settled.
    pub fn enforced(&self, others: &[Self], is_settled: impl Fn(&str) -> bool) -> Self {
        let is_answered = |form: &Self| form.digest.as_deref().is_some_and(&is_settled);
        let mut all = self.clone();
        all.doubt.take_if(|_| is_answered(self));
        for other in others {
            all.settled.least = all.settled.least.worse(other.settled.least);
            for choice in &other.settled.choices {
                if !all.settled.choices.contains(choice) {
                    all.settled.choices.push(choice.clone());
                }
            }
            // Only the tool that this definition's argument names is looked up.
            if other.dispatch.is_some() && other.dispatch != self.dispatch {
                all.settled.least = all.settled.least.worse(Self::UNKNOWN_TARGET);
            }
            if self.doubt.or(all.doubt).is_none() && other.doubt.is_some() {
                all.doubt = other.doubt.filter(|_| !is_answered(other));
                all.digest.clone_from(&other.digest);
            }
        }
        all
    }

    /// Whether it has the shape of a tool that calls others.
    pub fn calls_others(&self) -> bool {
        !matches!(self.calls, None | Some(Dispatch::None))
    }

    /// Whether nothing but a doubt makes calls of the tool wait.
    pub fn is_not_sure(&self) -> bool {
        self.dispatch.is_none() && matches!(self.of_call(None), CallGuess::NotSure { .. })
    }

    /// Whether [`Self::enforced`] has found an answer to its doubt.
    pub fn is_settled(&self) -> bool {
        self.digest.is_some() && self.doubt.is_none()
    }

    /// The tool's own part of a call's risk, without that of a tool which `dispatch` names.
    /// `arguments` have passed the scanner. Without them, the most harmful call is rated.
    #[inline]
    pub fn of_call(&self, arguments: Option<&[u8]>) -> CallGuess {
        let settled = self.settled.of_call(arguments);
        match self.doubt {
            Some(rating) if settled.risk < Risk::High => CallGuess::NotSure { rating, settled },
            _ => CallGuess::Sure(settled),
        }
    }

    /// The risk while no doubt is settled and no named tool is looked up.
    pub fn risk(&self) -> ToolRisk {
        let target = self.dispatch.as_ref().map(|_| Self::UNKNOWN_TARGET);
        let raises = target.into_iter().chain(self.doubt);
        ToolRisk {
            least: raises.fold(self.settled.least, Rating::worse),
            choices: self.settled.choices.clone(),
        }
    }

    pub fn assessment(&self) -> Assessment {
        // A known harm is a better reason than a doubt of the same risk.
        let Rating { risk, reason, .. } = self.settled.worst().worse(self.risk().least);
        Assessment {
            class: self.class,
            risk,
            reason,
        }
    }

    pub fn unreadable() -> Self {
        Self {
            class: None,
            settled: UNREADABLE.into(),
            doubt: None,
            is_doubted_by_hint_alone: false,
            digest: None,
            dispatch: None,
            calls: None,
            is_withheld: false,
        }
    }

    pub(super) fn by_table(tool: &ToolDefinition, table: WeightTable) -> Self {
        let Some(signs) = Signs::of(tool) else {
            return Self::unreadable();
        };
        let class_of_all_values = signs.class_by_words();
        let recognised = signs.dispatch(&tool.name);
        let calls = signs.calls(&tool.name);
        let (mut signs, choices) = signs.split();
        let doubt = signs.consult(table, &choices);
        let class = class_of_all_values
            .filter(|_| !choices.is_empty())
            .max(Some(signs.class()));
        let mut settled = signs.risk(choices);
        let dispatch = match recognised {
            Dispatch::By {
                name_key,
                is_sure: true,
                ..
            } => Some(name_key),
            // It may only seem to call others, so a policy's `risk` can correct this guess.
            Dispatch::By { .. } | Dispatch::Untraceable { .. } => {
                settled.least = settled.least.worse(Self::UNKNOWN_TARGET);
                None
            }
            Dispatch::None => None,
        };
        // MCP calls it destructive to overwrite a file, which postures take for an ordinary edit.
        let edits_file = signs.by_name() == Some(ToolClass::Write) && signs.name.has("file");
        let is_hint_explained = edits_file || settled.worst().risk >= Risk::High;
        // Servers set this hint for a click too, so it is no more than a doubt.
        let is_hinted = signs.hints["destructiveHint"] == true && !is_hint_explained;
        // The harm of a tool that calls others is theirs, and is judged by their definitions.
        let doubt = doubt.filter(|_| settled.least.risk < Risk::High && dispatch.is_none());
        let is_doubted_by_hint_alone = is_hinted && doubt.is_none();
        let doubt = is_hinted
            .then(|| not_sure(Some("destructiveHint")))
            .or(doubt);
        Self {
            class,
            settled,
            doubt,
            is_doubted_by_hint_alone,
            digest: None,
            dispatch,
            calls: calls.filter(|_| !tool.is_name_only()),
            is_withheld: false,
        }
    }
}

impl CallGuess {
    /// The rating while no doubt is settled.
    pub fn rating(self) -> Rating {
        match self {
            Self::Sure(rating) | Self::NotSure { rating, .. } => rating,
        }
    }
}

impl Assessment {
    /// The word for a tool without a class.
    pub const UNKNOWN: &str = "unknown";

    pub fn of(tool: &ToolDefinition) -> Self {
        Guess::of(tool).assessment()
    }

    pub fn class_word(&self) -> &'static str {
        self.class.map_or(Self::UNKNOWN, ToolClass::as_str)
    }
}

/// The [`Guess::risk`] of a tool.
pub fn risk_of(tool: &ToolDefinition) -> ToolRisk {
    Guess::of(tool).risk()
}
