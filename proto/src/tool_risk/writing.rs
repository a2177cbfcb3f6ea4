//! Finds where a tool admits that it writes, although its first verb may read.

use super::{
    DELETES, FILLERS, Signs,
    ToolClass::*,
    arguments::Argument,
    prose,
    words::{Vocabulary, entry, find, is_in, is_verb},
};

const ADVERBS: &str = "also optionally automatically afterwards";
const NEGATIONS: &str = "not never cannot doesn";
/// Verbs that write in a sentence, although they say little in a name.
const WRITES: &str = "set overwrite enable disable toggle upload publish restart persist";
/// Verbs that write, and are often nouns.
const MAY_WRITE: &str = "store change apply fix";
/// Before one of these a word is a verb: "marks them".
const OBJECTS: &str = "a an the it them their all any each every one new";
/// Before one of these a word is a noun: "updates of a day", "update time".
const AFTER_NOUNS: &str = "of for from in on about by with time date history status operation";
const FILES: &str = "path file filename filepath dir directory folder";
const MEDIA: &str = "image picture photo video audio music speech";
const OUTPUTS: &str = "output out save dest destination export download write";

impl Signs<'_> {
    /// The verb of a clause, or the word of an argument, which says that the tool writes.
    pub(super) fn writing_word(&self) -> Option<&'static str> {
        let verb = self.writing_verbs.first().copied();
        // Where an argument selects a writing action, the verb is taken to describe that one.
        let verb = verb.filter(|_| self.selectable.iter().all(|class| *class == Read));
        verb.or_else(|| self.arguments.iter().find_map(Argument::written_file))
            .or_else(|| self.generates_media().then_some("generate"))
    }

    /// "Generate" may also stand before a report that is only read, but an image is made and billed.
    fn generates_media(&self) -> bool {
        let name = &self.name;
        let is_named_so = name.0.iter().any(|word| word == "generate");
        let takes_prompt = self.arguments.iter().any(|own| own.name.has("prompt"));
        let is_described_so = self
            .first_verb
            .as_ref()
            .is_some_and(|verb| is_in(verb, "generate"));
        is_named_so && name.has(MEDIA)
            || takes_prompt && (is_named_so || is_described_so) && self.about.has(MEDIA)
    }
}

/// The writing verbs of all clauses of a description.
pub(super) fn verbs(description: &str, vocabulary: &Vocabulary) -> Vec<&'static str> {
    let mut verbs = Vec::new();
    let sentences = description.trim().lines().flat_map(|line| line.split(". "));
    for (at, sentence) in sentences.enumerate() {
        // The name of another tool stays one word, and so is no verb.
        let text = sentence
            .replace('_', "")
            .replace([',', ';', '/', '&', '('], " and ");
        let words = prose(&text, "").0;
        let parts = words.split(|word| is_in(word, "but then"));
        let affirmed = parts.filter_map(|part| part.split(|word| is_in(word, NEGATIONS)).next());
        let clauses = affirmed.flat_map(|part| part.split(|word| is_in(word, "and or")));
        verbs.extend(clauses.filter_map(|clause| verb(clause, at == 0, vocabulary)));
    }
    verbs
}

fn verb(
    clause: &[String],
    in_first_sentence: bool,
    vocabulary: &Vocabulary,
) -> Option<&'static str> {
    let at = clause
        .iter()
        .position(|word| !is_in(word, FILLERS) && !is_in(word, ADVERBS))?;
    let word = &clause[at..=at];
    let mut classes = [Write, Destructive].into_iter();
    let verb = classes.find_map(|class| vocabulary.find(word, class));
    let verb = verb.or(find(word, WRITES)).or(find(word, MAY_WRITE))?;
    let is_plain = is_verb(verb) || is_in(verb, WRITES);
    let has_ending = clause[at] != verb;
    let is_action = match clause.get(at + 1) {
        Some(next) => is_in(next, OBJECTS) || is_plain && !is_in(next, AFTER_NOUNS),
        None => is_plain && !has_ending || is_in(verb, DELETES),
    };
    // A later imperative tells the caller what to do: "Set the limit to get fewer."
    let is_own = in_first_sentence || has_ending || find(&clause[..at], "can will also").is_some();
    (is_action && is_own).then_some(verb)
}

impl Argument {
    /// The word which says that it names a file to write.
    fn written_file(&self) -> Option<&'static str> {
        if !self.takes_any_text {
            return None;
        }
        let name = &self.name;
        let own = prose(&self.description, "");
        let is_file = name.has(FILES)
            && name
                .0
                .last()
                .is_some_and(|last| is_in(last, FILES) || last == "name");
        let named = match &name.0[..] {
            _ if is_file => find(&name.0, OUTPUTS),
            [verb, last] if is_in(last, "to as") => entry(verb, "save write export download"),
            [only] => entry(only, OUTPUTS)
                .filter(|_| own.has(FILES))
                .or(entry(only, "outfile outdir")),
            _ => None,
        };
        let described = |pair: &[String]| {
            entry(&pair[0], "to is be are").and(entry(&pair[1], "save saved write written"))
        };
        named.or_else(|| own.0.windows(2).filter(|_| is_file).find_map(described))
    }
}
