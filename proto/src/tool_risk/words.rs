//! What single words say about a tool.

use super::ToolClass::{self, *};

/// How much of one text is read. A call may be waiting for the guess.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Words that name an action wherever they stand: `search_delete_index` deletes.
#[rustfmt::skip]
const VERBS: [(ToolClass, &str); 5] = [
    (Read, "get list read search find fetch retrieve show describe view lookup check count status screenshot extract \
            inspect returns scan download preview provide"),
    (Write, "add append create edit insert modify rename replace save send submit update upsert write"),
    (Execute, "execute exec eval evaluate invoke spawn"),
    (Destructive, "delete del remove rm rmdir destroy drop purge prune truncate wipe erase clear reset revoke terminate \
                   uninstall unlink cancel kill discard forget expire"),
    (Financial, "pay buy sell withdraw"),
];

/// Words that may also name what is read: `list_payments` pays nothing.
#[rustfmt::skip]
const VERBS_OR_NOUNS: [(ToolClass, &str); 4] = [
    (Write, "approve archive assign click close commit copy disconnect drag fill hide import mark merge move navigate patch post press \
             publish push put reply restore set type upload"),
    (Execute, "run trigger deploy shell bash powershell terminal ssh script command launch install start stop restart"),
    (Destructive, "empty flush trash"),
    (Financial, "payment charge refund transfer purchase checkout payout subscribe subscription invoice order trade \
                 transaction"),
];

/// Words with a second meaning, and what shows that it is meant: `git_checkout` only writes.
#[rustfmt::skip]
const SECOND_MEANINGS: [(&str, &str); 7] = [
    ("checkout", "git svn branch repo repository revision commit"),
    ("drop", "drag dragged mouse"),
    ("reset", "unstage zoom viewport"),
    ("order", "sort sorting reorder"),
    ("transfer", "file issue repository ticket"),
    ("subscribe subscription", "event topic channel notification webhook feed resource"),
    ("start stop", "trace tracing recording screencast video timer search"),
];

/// Words that rule out a second meaning.
const GRAVE: &str =
    "hard mode delete discard table database money amount currency payment fund cart price billing";

/// Whole words in lower case.
#[derive(Debug, Default)]
pub(super) struct Words(pub Vec<String>);

impl Words {
    /// A capital letter begins a word too, as in `batchDelete` and `SQLDelete`.
    pub(super) fn of(text: &str) -> Self {
        let (mut spaced, mut before) = (String::new(), ' ');
        let mut chars = beginning(text).chars().peekable();
        while let Some(c) = chars.next() {
            let goes_on = chars.peek().is_some_and(|next| next.is_lowercase());
            if c.is_uppercase() && (before.is_lowercase() || goes_on) {
                spaced.push(' ');
            }
            spaced.push(if c.is_alphabetic() { c } else { ' ' });
            before = c;
        }
        let words = spaced.split_whitespace();
        Self(words.map(str::to_lowercase).collect())
    }

    /// Whether one of them is in this list.
    pub(super) fn has(&self, list: &str) -> bool {
        list.split(' ')
            .any(|known| self.0.iter().any(|word| is_form_of(word, known)))
    }
}

pub(super) fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Whether a word, or what it is without the ending of a plural or of a verb, is in a list.
pub(super) fn is_in(word: &str, list: &str) -> bool {
    entry(word, list).is_some()
}

/// The first of these words that is in a list, as the list spells it.
pub(super) fn find(words: &[String], list: &'static str) -> Option<&'static str> {
    words.iter().find_map(|word| entry(word, list))
}

pub(super) fn entry<'l>(word: &str, list: &'l str) -> Option<&'l str> {
    // Most words are in no list, which one search shows faster than a comparison with each entry.
    if !list.contains(word.trim_end_matches(['e', 's'])) {
        return None;
    }
    list.split(' ').find(|known| is_form_of(word, known))
}

fn is_form_of(word: &str, known: &str) -> bool {
    match word.strip_prefix(known) {
        Some("" | "s") => true,
        Some("es") => known.ends_with(['h', 's', 'x']),
        _ => false,
    }
}

/// What the words of one tool mean.
pub(super) struct Vocabulary {
    /// The words that have their second meaning here.
    mild: Vec<&'static str>,
}

impl Vocabulary {
    /// `context` is all that the tool says of itself. What its name shows needs no more.
    pub(super) fn new(name: &Words, context: &Words) -> Self {
        let shows = |words: &Words, signs: &str| words.has(signs) && !words.has(GRAVE);
        let meant = SECOND_MEANINGS.iter();
        let meant = meant.filter(|(_, signs)| shows(name, signs) || shows(context, signs));
        Self {
            mild: meant.map(|(words, _)| *words).collect(),
        }
    }

    pub(super) fn class(&self, word: &str) -> Option<ToolClass> {
        self.meaning(word).map(|(class, _)| class)
    }

    /// The first of these words that has this class, as the lists spell it.
    pub(super) fn find(&self, words: &[String], class: ToolClass) -> Option<&'static str> {
        let mut meanings = words.iter().filter_map(|word| self.meaning(word));
        meanings.find_map(|(own, word)| (own == class).then_some(word))
    }

    fn meaning(&self, word: &str) -> Option<(ToolClass, &'static str)> {
        let mild = self.mild.iter().map(|words| (Write, *words));
        let mut rows = mild.chain(VERBS).chain(VERBS_OR_NOUNS);
        rows.find_map(|(class, words)| Some((class, entry(word, words)?)))
    }
}

/// Whether a word of a name cannot be what is read. With an ending it can: `list_updates`.
pub(super) fn is_verb(word: &str) -> bool {
    let mut known = VERBS.iter().flat_map(|(_, words)| words.split(' '));
    known.any(|known| known == word)
}
