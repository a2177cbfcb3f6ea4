//! What a tool probably does, guessed from its definition. For people and drafts: no call is decided by it.
//!
//! Its name, its arguments and its description each give a class or none, and the most dangerous counts. The server's
//! hints come last, because they are the easiest to get wrong.

mod risk;
mod words;

pub use risk::Assessment;

use super::ToolDefinition;
use ToolClass::*;
use serde_json::Value;
use words::{Vocabulary, Words, is_in, is_verb};

/// How deep arguments inside arguments are looked for.
const DEPTH_MAX: usize = 6;
/// Words that show that a text is a program.
const PROGRAM: &str = "javascript js typescript python shell bash script snippet";
const RUNS: &str = "run execute executed evaluate evaluated eval";
/// Words that mean a loss of data in any sentence. One also removes a highlight, or clears a selection.
const DELETES: &str = "delete destroy erase wipe purge prune truncate drop";

/// From the most harmless to the most dangerous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ToolClass {
    Read,
    Write,
    Execute,
    Destructive,
    Financial,
}

impl ToolClass {
    pub fn of(tool: &ToolDefinition) -> Self {
        Signs::of(tool).class(tool)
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
    name: Words,
    description: &'a str,
    /// The words of the name and of the description.
    about: Words,
    arguments: Vec<(Words, &'a Value)>,
    vocabulary: Vocabulary,
}

impl<'a> Signs<'a> {
    fn of(tool: &'a ToolDefinition) -> Self {
        let description = tool.description.as_deref().unwrap_or_default();
        let mut arguments = Vec::new();
        collect_arguments(&tool.input_schema, DEPTH_MAX, &mut arguments);
        let about = prose(description, &tool.name);
        let names = arguments.iter().flat_map(|(name, _)| &name.0);
        let context = Words(about.0.iter().chain(names).cloned().collect());
        Self {
            name: Words::of(&tool.name),
            description,
            about,
            arguments,
            vocabulary: Vocabulary::new(&context),
        }
    }

    fn class(&self, tool: &ToolDefinition) -> ToolClass {
        let name = self.by_name();
        let found = [name, self.by_arguments(name), self.by_description(name)];
        let (read_only, destructive) = (
            tool.annotations["readOnlyHint"].as_bool(),
            tool.annotations["destructiveHint"] == true,
        );
        let class = match found.into_iter().flatten().max() {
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
        let actions = self.name.0.split(|word| is_in(word, "and or then"));
        let each = actions.enumerate();
        // `search_and_frobnicate` does more than search.
        each.filter_map(|(at, action)| self.of_action(action).or((at > 0).then_some(Write)))
            .max()
    }

    /// `github_list_payments` reads. As the last of several words, a reading word may be a noun: `shuffle_list`.
    fn of_action(&self, words: &[String]) -> Option<ToolClass> {
        let class = |word: &String| self.vocabulary.class(word);
        let reading = words.iter().position(|word| class(word) == Some(Read));
        let reading = reading.filter(|at| *at == 0 || at + 1 < words.len());
        let (before, behind) = words.split_at(reading.unwrap_or(words.len()));
        let verbs = behind.iter().filter(|word| is_verb(word));
        let classes = before.iter().chain(verbs).filter_map(class);
        let strictest = classes.filter(|class| *class != Read).max();
        strictest.or(reading.map(|_| Read))
    }

    fn by_arguments(&self, name: Option<ToolClass>) -> Option<ToolClass> {
        let has = |list| self.arguments.iter().any(|(name, _)| name.has(list));
        let pays = name != Some(Read) && has("amount") && has("currency");
        let each = self.arguments.iter();
        let each = each.filter_map(|(argument, schema)| self.of_argument(argument, schema));
        each.chain(pays.then_some(Financial)).max()
    }

    fn of_argument(&self, name: &Words, schema: &Value) -> Option<ToolClass> {
        let last = name.0.last()?;
        if let Some(choices) = schema["enum"].as_array() {
            let is_action = is_in(last, "action operation op method command");
            let choices = choices.iter().filter_map(Value::as_str);
            let choices = choices.filter_map(|choice| self.of_action(&Words::of(choice).0));
            return choices.max().filter(|class| is_action && *class != Read);
        }
        match schema["type"].as_str() {
            Some("boolean") => {
                return name
                    .has("delete destroy purge prune wipe")
                    .then_some(Destructive);
            }
            Some("integer" | "number" | "object") => return None,
            _ => {}
        }
        let own = prose(schema["description"].as_str().unwrap_or_default(), "");
        let says = |list| own.has(list) || self.about.has(list);
        if name.has("sql") && is_in(last, "sql query statement")
            || is_in(last, "query queries statement")
                && (own.has("sql cypher") || self.runs("sql sqlite cypher"))
        {
            // Any statement can delete, unless the tool says which kind it takes.
            let is_narrow =
                !says("delete drop") && (says("select readonly") || self.name.has("create"));
            let only_reads = is_narrow && !says("insert update create");
            return match (only_reads && self.by_name() == Some(Read), is_narrow) {
                (true, _) => None,
                (false, true) => Some(Execute),
                (false, false) => Some(Destructive),
            };
        }
        // There are also postal codes, regular expressions and the names of functions.
        let is_program = is_in(last, "command cmd script javascript js")
            || is_in(last, "code expression function source") && (own.has(PROGRAM) || says(RUNS))
            || own.has("code expression script") && own.has("evaluated executed");
        is_program.then_some(Execute)
    }

    /// Whether the tool says that it runs one of these.
    fn runs(&self, what: &str) -> bool {
        self.about.has(RUNS) && self.about.has(what)
    }

    fn by_description(&self, name: Option<ToolClass>) -> Option<ToolClass> {
        // Later sentences tend to speak of other tools. Generated descriptions begin with `Product |`.
        let line = self.description.trim().lines().next().unwrap_or_default();
        let sentence = line.split(". ").next().unwrap_or_default();
        let sentence = prose(
            sentence.split_once('|').map_or(sentence, |parts| parts.1),
            "",
        );
        let fillers = "this tool will use it to can permanently recursively";
        let clauses = sentence.0.split(|word| is_in(word, "and or then"));
        let mut verbs = clauses.map(|clause| clause.iter().find(|word| !is_in(word, fillers)));
        let first = verbs.next().flatten().and_then(|verb| {
            Some(match self.vocabulary.class(verb)? {
                // One also runs a search.
                Execute if !sentence.has(PROGRAM) && !sentence.has("code command") => {
                    name.unwrap_or(Execute)
                }
                Destructive if name.is_some_and(|class| class != Read) && !is_in(verb, DELETES) => {
                    Write
                }
                class => class,
            })
        });
        let deletes = |verb: &String| {
            is_in(verb, DELETES) && self.vocabulary.class(verb) == Some(Destructive)
        };
        let for_good = |pair: &[String]| {
            is_in(&pair[0], "permanently irreversibly")
                && self.vocabulary.class(&pair[1]) == Some(Destructive)
        };
        let deletes = verbs.flatten().any(deletes) || self.about.0.windows(2).any(for_good);
        first.max(deletes.then_some(Destructive))
    }
}

/// The words of a text, after those of a name. In a text, capital letters begin no word: `JavaScript`.
fn prose(text: &str, name: &str) -> Words {
    let text = text.to_lowercase().replace("read-only", "readonly");
    Words([Words::of(name).0, Words::of(&text).0].concat())
}

/// The names and schemas of all arguments, those inside others too.
fn collect_arguments<'a>(schema: &'a Value, depth: usize, into: &mut Vec<(Words, &'a Value)>) {
    let Some(depth) = depth.checked_sub(1) else {
        return;
    };
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        into.push((Words::of(name), property));
        collect_arguments(property, depth, into);
    }
    let choices = ["anyOf", "oneOf", "allOf"].into_iter();
    let choices = choices.filter_map(|key| schema[key].as_array()).flatten();
    let defined = schema["$defs"].as_object().into_iter().flatten();
    for inner in choices
        .chain(schema.get("items"))
        .chain(defined.map(|row| row.1))
    {
        collect_arguments(inner, depth, into);
    }
}
