//! What a tool probably does, guessed from its definition. Drafts and postures rest on this.
//!
//! Its name, its `arguments` and its description each give a class or none by plain verbs, and the
//! most dangerous counts. The server's hints come last, because they are the easiest to get wrong.
//! `risk` then rates the class by what it acts on, and `choices` each value of an argument that
//! selects the action. `learned` asks a table of word weights about what those leave open, and a
//! [`Guess`] holds the result.

mod arguments;
mod choices;
mod definition;
mod dispatch;
mod enforced;
mod features;
mod guess;
mod learned;
mod name_only;
mod reason;
mod risk;
mod table;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod training;
mod words;
mod writing;

pub use definition::ToolDefinition;
pub use dispatch::{dispatch_of_call, may_name_tool};
pub use enforced::GuessedTools;
pub use guess::{Assessment, CallGuess, Guess, risk_of};
pub use name_only::NAME_ONLY;

use ToolClass::*;
use arguments::{Argument, Nesting};
use serde_json::Value;
use table::WeightTable;
use words::{Vocabulary, Words, beginning, is_in, is_verb};

/// English words that say nothing about a tool.
pub const STOP_WORDS: &str = include_str!("tool_risk/stop-words.txt");
/// Words that show that a text is a program.
const PROGRAM: &str = "javascript js typescript python shell bash script snippet";
/// Words before the verb of a description.
const FILLERS: &str = "this tool will use it to can permanently recursively purpose";
const PROGRAM_RUNNERS: &str = "shell bash terminal powershell";
/// With these, the description of a tool with many operations admits that some change things.
const MANAGES: &str = "manage managing create creating update updating delete deleting send sending \
                       deploy deploying provision provisioning execute executing";
const RUNS: &str = "run execute executed evaluate evaluated eval";
/// Words that mean a loss of data in any sentence. One also removes a highlight, or clears a selection.
const DELETES: &str = "delete destroy erase wipe purge prune truncate drop";

/// Words of an action that more often name what is read.
const SUBJECTS: &str = "payment transfer subscription invoice order trade transaction script \
                        command post type commit";

/// From the most harmless to the most dangerous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ToolClass {
    Read,
    Write,
    Execute,
    Destructive,
    Financial,
}

impl ToolDefinition {
    /// Whether it is guessed to run a text of its caller's choice, such as a command or a
    /// statement.
    pub fn runs_any_code(&self) -> bool {
        Signs::of(self).is_none_or(|signs| {
            let mut classes = signs.arguments.iter().map(|own| own.class_of_text);
            classes.any(|class| matches!(class, Some(Execute | Destructive)))
                || signs.arguments.is_empty() && signs.by_name() == Some(Execute)
        })
    }
}

impl ToolClass {
    /// A tool whose definition cannot be read counts as destructive, so that no draft allows it.
    pub fn of(tool: &ToolDefinition) -> Self {
        Guess::of(tool).class.unwrap_or(Destructive)
    }

    /// The class of the calls that choose no harmful value.
    pub fn of_mildest_call(tool: &ToolDefinition) -> Self {
        Signs::of(tool).map_or(Destructive, |signs| {
            let (mut signs, choices) = signs.split();
            signs.consult(WeightTable::BUILT_IN, &choices);
            signs.class()
        })
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Read => "read",
            Write => "write",
            Execute => "execute",
            Destructive => "destructive",
            Financial => "financial",
        }
    }
}

/// What a tool says of itself.
struct Signs<'a> {
    hints: &'a Value,
    name: Words,
    description: &'a str,
    first_sentence: Words,
    first_verb: Option<String>,
    /// The words of the name and of the description.
    about: Words,
    arguments: Vec<Argument>,
    vocabulary: Vocabulary,
    /// The verbs with which clauses of the description say that the tool writes.
    writing_verbs: Vec<&'static str>,
    /// The classes of the actions that an argument selects among. Those are rated apart, although
    /// the description names them too.
    selectable: Vec<ToolClass>,
    /// `Read` if the table of weights recognises a read, and `Write` if it disbelieves one.
    learned: Option<ToolClass>,
    is_name_only: bool,
}

impl<'a> Signs<'a> {
    /// `None`: the definition cannot be read.
    fn of(tool: &'a ToolDefinition) -> Option<Self> {
        let description = tool.description.as_deref().unwrap_or_default();
        let description = beginning(description);
        let arguments = arguments::read(&tool.input_schema).filter(|_| tool.fault.is_none())?;
        let about = prose(description, &tool.name);
        let names = arguments.iter().flat_map(|argument| &argument.name.0);
        let context = Words(about.0.iter().chain(names).cloned().collect());
        let name = Words::of(&tool.name);
        let vocabulary = Vocabulary::new(&name, &context);
        let sentence = first_sentence(description);
        let mut signs = Self {
            first_verb: sentence
                .0
                .iter()
                .find(|word| !is_in(word, FILLERS))
                .cloned(),
            first_sentence: sentence,
            writing_verbs: writing::verbs(description, &vocabulary),
            vocabulary,
            name,
            hints: &tool.annotations,
            selectable: Vec::new(),
            learned: None,
            is_name_only: tool.is_name_only(),
            description,
            about,
            arguments,
        };
        let name_reads = signs.by_name() == Some(Read);
        let is_dispatcher = signs.is_dispatcher();
        for at in 0..signs.arguments.len() {
            signs.arguments[at].class_of_text =
                signs.of_text(&signs.arguments[at], name_reads, is_dispatcher);
        }
        Some(signs)
    }

    fn class_by_words(&self) -> Option<ToolClass> {
        let name = self.by_name();
        let described = self.by_description(name);
        let described = described.map(|class| {
            if self.selectable.contains(&class) {
                class.min(Write)
            } else {
                class
            }
        });
        let written = self.writing_word().map(|_| Write);
        let found = [name, self.by_arguments(name), described, written];
        found.into_iter().flatten().max()
    }

    fn class(&self) -> ToolClass {
        let read_only = self.hints["readOnlyHint"].as_bool();
        let destructive = self.hints["destructiveHint"] == true;
        let class = match self.class_by_words().max(self.learned) {
            Some(class) => class,
            None if read_only == Some(true) => Read,
            None => Write,
        };
        // No higher than that: servers set these hints for a click, and for whatever overwrites a file.
        match destructive || read_only == Some(false) {
            true => class.max(Write),
            false => class,
        }
    }

    fn by_name(&self) -> Option<ToolClass> {
        // A tool that tells how to install something installs nothing.
        if self.hints["readOnlyHint"] == true
            && !self.name.0.iter().any(|word| is_verb(word))
            && self.is_described_as_reading()
        {
            return Some(Read);
        }
        let actions = self.name.0.split(|word| is_in(word, "and or then"));
        let each = actions.enumerate();
        // `search_and_frobnicate` does more than search.
        each.filter_map(|(at, action)| self.of_action(action).or((at > 0).then_some(Write)))
            .max()
    }

    /// `github_list_payments` reads. As the last of several words, a reading word may be a noun: `shuffle_list`.
    fn of_action(&self, words: &[String]) -> Option<ToolClass> {
        // `insider_transactions` pays nothing, if the table recognises that it reads.
        let is_subject = |word: &String| {
            self.learned == Some(Read) && words.first() != Some(word) && is_in(word, SUBJECTS)
        };
        let class = |word: &String| self.vocabulary.class(word).filter(|_| !is_subject(word));
        let reading = words.iter().position(|word| class(word) == Some(Read));
        let reading =
            reading.filter(|at| *at == 0 || at + 1 < words.len() || self.is_described_as_reading());
        // In `subscription_list`, only the verb says what is done.
        let is_last = reading.is_some_and(|at| at > 0 && at + 1 == words.len());
        let (before, behind) = words.split_at(reading.unwrap_or(words.len()));
        let verbs = behind.iter().filter(|word| is_verb(word));
        let before = before.iter().filter(|word| !is_last || is_verb(word));
        let classes = before.chain(verbs).filter_map(class);
        let strictest = classes.filter(|class| *class != Read).max();
        strictest.or(reading.map(|_| Read))
    }

    fn by_arguments(&self, name: Option<ToolClass>) -> Option<ToolClass> {
        let has = |list| {
            self.arguments
                .iter()
                .any(|argument| argument.name.has(list))
        };
        let pays = name != Some(Read) && has("amount") && has("currency");
        let each = self.arguments.iter();
        let each = each.filter_map(|argument| self.of_argument(argument));
        each.chain(pays.then_some(Financial)).max()
    }

    fn of_argument(&self, argument: &Argument) -> Option<ToolClass> {
        let selected = argument
            .actions()
            .iter()
            .filter_map(|value| self.of_action(&Words::of(value).0));
        let selected = selected.max().filter(|class| *class != Read);
        // A flag in a list of changes clears a part of what is edited.
        let deletes = argument.is_flag
            && argument.nesting != Nesting::InList
            && argument.name.has("delete destroy purge prune wipe drop");
        selected
            .max(deletes.then_some(Destructive))
            .max(argument.class_of_text)
    }

    /// The class of an argument that takes any text.
    fn of_text(
        &self,
        argument: &Argument,
        name_reads: bool,
        is_dispatcher: bool,
    ) -> Option<ToolClass> {
        let name = &argument.name;
        let last = name.0.last().filter(|_| argument.takes_any_text)?;
        let own = prose(&argument.description, "");
        let says = |list| own.has(list) || self.about.has(list);
        if name.has("sql") && is_in(last, "sql query statement")
            || is_in(last, "query queries statement")
                && (own.has("sql cypher") || self.runs("sql sqlite cypher"))
        {
            // Any statement can delete, unless the tool says which kind it takes.
            let is_narrow =
                !says("delete drop") && (says("select readonly") || self.name.has("create"));
            let only_reads = is_narrow && !says("insert update create");
            return match (only_reads && name_reads, is_narrow) {
                (true, _) => None,
                (false, true) => Some(Execute),
                (false, false) => Some(Destructive),
            };
        }
        if is_in(last, "command") && is_dispatcher {
            let manages = self.about.has(MANAGES) && !name_reads;
            return Some(if manages { Execute } else { Write });
        }
        let offers_deletion = || own.has(DELETES) || self.about.has(DELETES) && !name_reads;
        if argument.is_selector() && offers_deletion() {
            return Some(Destructive);
        }
        // There are also postal codes, regular expressions and the names of functions.
        let is_program = is_in(last, "command cmd script javascript js")
            || is_in(last, "code expression function source") && (own.has(PROGRAM) || says(RUNS))
            || own.has("code expression script") && own.has("evaluated executed");
        is_program.then_some(Execute)
    }

    /// Whether `command` names one of the tool's own operations, and no line for a shell.
    fn is_dispatcher(&self) -> bool {
        let mut objects = self.arguments.iter().filter(|argument| argument.is_object);
        objects.any(|argument| argument.name.has("parameter param"))
            && self.about.has("router dispatcher subcommand")
            && !self.about.has(PROGRAM_RUNNERS)
    }

    /// Whether the tool says that it runs one of these.
    fn runs(&self, what: &str) -> bool {
        self.about.has(RUNS) && self.about.has(what)
    }

    fn is_described_as_reading(&self) -> bool {
        self.first_verb
            .as_ref()
            .and_then(|verb| self.vocabulary.class(verb))
            == Some(Read)
    }

    fn by_description(&self, name: Option<ToolClass>) -> Option<ToolClass> {
        let sentence = &self.first_sentence;
        let first = self.first_verb.as_ref().and_then(|verb| {
            Some(match self.vocabulary.class(verb)? {
                // One also runs a search.
                Execute if !sentence.has(PROGRAM) && !sentence.has("code command") => {
                    let only_reads = self.hints["readOnlyHint"] == true;
                    name.unwrap_or(if only_reads { Read } else { Execute })
                }
                Destructive if name.is_some_and(|class| class != Read) && !is_in(verb, DELETES) => {
                    Write
                }
                class => class,
            })
        });
        let deletes =
            |verb| is_in(verb, DELETES) && self.vocabulary.class(verb) == Some(Destructive);
        let for_good = |pair: &[String]| {
            is_in(&pair[0], "permanently irreversibly")
                && self.vocabulary.class(&pair[1]) == Some(Destructive)
        };
        let deletes = self.writing_verbs.iter().copied().any(deletes)
            || self.about.0.windows(2).any(for_good);
        first.max(deletes.then_some(Destructive))
    }
}

/// Later sentences tend to speak of other tools. Generated descriptions begin with `Product |`.
fn first_sentence(description: &str) -> Words {
    let line = description.trim().lines().next().unwrap_or_default();
    let sentence = line.split(". ").next().unwrap_or_default();
    prose(
        sentence.split_once('|').map_or(sentence, |parts| parts.1),
        "",
    )
}

/// The words of a text, after those of a name. In a text, capital letters begin no word: `JavaScript`.
fn prose(text: &str, name: &str) -> Words {
    let text = beginning(text)
        .to_lowercase()
        .replace("read-only", "readonly");
    Words([Words::of(name).0, Words::of(&text).0].concat())
}
