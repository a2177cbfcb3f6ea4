//! Values that are well-formed and probably not what their author sees. Only the parsers know how a value was written;
//! only the reader of a policy or a configuration knows whether that matters.

use super::{Pos, Problem, Severity};
use std::collections::{BTreeMap, BTreeSet};

/// What is odd about the way a key or a value is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A quotation mark that became a part of the text.
    Quote(char),
    Invisible(char),
    /// The same in straight quotes, where it has a use: a no-break space between words, or a mark in a text that is not ASCII.
    InvisibleInQuotes(char),
    /// `//` or `/*` where the document is YAML.
    Comment,
    /// A backslash before this letter, in what looks like JSON.
    Escape(char),
    /// `1.000`
    Point,
    /// `1_000` or `1,000` without quotes: text in YAML 1.2.
    Grouped,
    /// `- a, b`
    Comma,
    /// Text without quotes that goes on in the next line.
    Folded,
    /// An accent that is a character of its own, as macOS stores the names of files.
    Accent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    pub cause: Cause,
    /// Hardly anybody writes this on purpose.
    pub strong: bool,
}

impl Doubt {
    /// The cause and the remedy. The value is not repeated: it could be a secret.
    pub fn message(self) -> String {
        match self.cause {
            Cause::Quote('"') => "a `\"` without its partner is a part of this text".to_owned(),
            Cause::Quote(c) => format!(
                "the typographic quote {c} is a part of this text: use straight quotes (\"), around it too if it is meant"
            ),
            Cause::Invisible(c) | Cause::InvisibleInQuotes(c) => format!(
                "this text contains {}: remove it, or write it as an escape in double quotes if it is meant",
                character_name(c)
            ),
            Cause::Comment => "a comment is a part of this text, because the document is not JSON: comments of YAML \
                               begin with #; put the text in quotes if it is meant"
                .to_owned(),
            Cause::Escape(c) => format!("JSON has no escape `\\{c}`: write `\\\\{c}` for a backslash"),
            Cause::Folded => "this text goes on in the next line, which is indented too far or follows no comma; put \
                              it in quotes if it is meant"
                .to_owned(),
            Cause::Accent => "an accent is a character of its own in this text, so the usual spelling of its letter \
                              does not match: type the letter anew, or list both spellings"
                .to_owned(),
            Cause::Point => "a point before three digits is a decimal point here, so `1.000` is 1: write thousands \
                             without a separator, and a fraction with fewer or more digits"
                .to_owned(),
            Cause::Grouped => "digits with separators are text here, not a number: write them without, or in quotes \
                               if text is meant"
                .to_owned(),
            Cause::Comma => "this is one item with a comma in it: give each value a line of its own, or put it in \
                             quotes if one is meant"
                .to_owned(),
        }
    }
}

/// The doubts of a document, by the position of their key or value.
#[derive(Clone, Debug, Default)]
pub struct Doubts {
    pub(super) found: BTreeMap<Pos, Doubt>,
    /// The document begins like JSON and was read as YAML.
    pub(super) reread: bool,
}

impl Doubts {
    pub fn at(&self, at: Pos) -> Option<Doubt> {
        self.found.get(&at).copied()
    }

    /// Warnings about the strong doubts. What gives a text that looks like JSON another meaning is an error.
    pub fn problems(&self) -> impl Iterator<Item = Problem> {
        let strong = self.found.iter().filter(|(_, doubt)| doubt.strong);
        strong.map(|(at, doubt)| Problem {
            severity: match self.reread && matches!(doubt.cause, Cause::Comment | Cause::Escape(_))
            {
                true => Severity::Error,
                false => Severity::Warning,
            },
            kind: super::ProblemKind::Doubt,
            ..Problem::error(*at, "", doubt.message())
        })
    }
}

/// How a key or a value is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Quoted,
    Plain,
    /// Plain, and an item of a list.
    Item,
}

/// Escapes that only YAML has and that stand in patterns and paths, with the characters that YAML makes of them.
const ESCAPES: [(char, char); 5] = [
    ('_', '\u{a0}'),
    ('a', '\u{7}'),
    ('N', '\u{85}'),
    ('L', '\u{2028}'),
    ('P', '\u{2029}'),
];

/// Collects the doubts of one document.
#[derive(Default)]
pub(super) struct Doubter {
    /// Invisible characters that are in the source itself, with their lines: one that is escaped is meant. Also
    /// the letters of [`ESCAPES`] behind a backslash.
    raw: BTreeSet<(char, u32)>,
    pub doubts: Doubts,
}

impl Doubter {
    pub(super) fn new(source: &str, reread: bool) -> Self {
        let mut doubter = Self::default();
        doubter.doubts.reread = reread;
        for (number, line) in (1..).zip(source.lines()) {
            let invisible = line.chars().filter(|c| is_invisible(*c));
            doubter.raw.extend(invisible.map(|c| (c, number)));
            for behind in line.split('\\').skip(1).filter(|_| reread) {
                let escape = ESCAPES.iter().find(|escape| behind.starts_with(escape.0));
                doubter.raw.extend(escape.map(|escape| (escape.0, number)));
            }
        }
        doubter
    }

    /// Looks at a key or a value that begins at `at` and ends in `last_line`.
    pub(super) fn scalar(&mut self, text: &str, style: Style, at: Pos, last_line: u32) {
        let is_raw = |c| {
            let lines = (c, at.line)..=(c, last_line.max(at.line));
            self.raw.range(lines).next().is_some()
        };
        let mut escapes = ESCAPES.iter().filter(|_| self.doubts.reread);
        let escape = escapes.find(|(letter, c)| is_raw(*letter) && text.contains(*c));
        let found = [
            escape.map(|(letter, _)| Doubt {
                cause: Cause::Escape(*letter),
                strong: true,
            }),
            comment(text, style),
            quote(text, style, self.doubts.reread),
            invisible(text, style, is_raw),
            number(text, style),
            text.contains(|c| matches!(c, '\u{300}'..='\u{36f}'))
                .then_some(weak(Cause::Accent)),
            (style == Style::Item && text.contains([',', '，'])).then_some(weak(Cause::Comma)),
            (style != Style::Quoted && last_line > at.line && text.contains(' ')).then(|| Doubt {
                cause: Cause::Folded,
                strong: style == Style::Item && text.contains(" - "),
            }),
        ];
        let strongest = found.into_iter().flatten().min_by_key(|d| !d.strong);
        self.doubts.found.extend(strongest.map(|doubt| (at, doubt)));
    }
}

fn weak(cause: Cause) -> Doubt {
    Doubt {
        cause,
        strong: false,
    }
}

/// `//`, `/*` and `rm -rf /*` are ordinary values; a comment has words in it.
fn comment(text: &str, style: Style) -> Option<Doubt> {
    let begins = text.starts_with("//") && text.contains([' ', '"']);
    let block = text
        .split_once("/*")
        .is_some_and(|(before, after)| match before.is_empty() {
            true => after.contains([' ', '"']),
            false => before.ends_with(' ') && after.ends_with("*/"),
        });
    (style != Style::Quoted && (begins || block || text.contains(" //"))).then_some(Doubt {
        cause: Cause::Comment,
        strong: true,
    })
}

fn quote(text: &str, style: Style, reread: bool) -> Option<Doubt> {
    let mut chars = text.chars();
    let (first, last) = (chars.next()?, chars.next_back()?);
    let plain = style != Style::Quoted;
    if plain && reread && text.matches('"').count() % 2 == 1 {
        return Some(Doubt {
            cause: Cause::Quote('"'),
            strong: true,
        });
    }
    let mark = [first, last].into_iter().find(|c| is_quote(*c))?;
    // A mark at one end only may close a quotation inside the text, or be an apostrophe.
    let around = is_quote(first) && (is_quote(last) || matches!(last, '"' | '\''));
    let alone = text.chars().filter(|c| is_quote(*c)).count() == 1 && mark != '’';
    (around || (plain && alone)).then_some(Doubt {
        cause: Cause::Quote(mark),
        strong: plain,
    })
}

fn invisible(text: &str, style: Style, is_raw: impl Fn(char) -> bool) -> Option<Doubt> {
    let visible = |c: &char| !is_invisible(*c);
    let mut found = None;
    let (mut before, mut rest) = (None::<char>, text);
    while let Some(c) = rest.chars().next() {
        if visible(&c) {
            (before, rest) = (Some(c), rest.get(c.len_utf8()..)?);
            continue;
        }
        let behind = rest.trim_start_matches(is_invisible);
        let run = rest.get(..rest.len() - behind.len())?;
        let after = behind.chars().next();
        rest = behind;
        let Some(c) = run.chars().find(|c| is_raw(*c)) else {
            continue;
        };
        // Emoji and several scripts are spelt with these.
        let foreign = |c: Option<char>| c.is_some_and(|c| !c.is_ascii());
        let selects = matches!(c, '\u{fe00}'..='\u{fe0f}' | '\u{e0020}'..='\u{e01ef}');
        if foreign(before) && (foreign(after) || selects) {
            continue;
        }
        let in_word = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        let strong = before.is_some() != after.is_some() || in_word(before) || in_word(after);
        let is_between_words =
            matches!(c, '\u{a0}' | '\u{202f}') && before.is_some() && after.is_some();
        let has_use = is_between_words || foreign(before) || foreign(after);
        let cause = if style == Style::Quoted && has_use {
            Cause::InvisibleInQuotes(c)
        } else {
            Cause::Invisible(c)
        };
        found = Some(Doubt { cause, strong });
        if strong {
            break;
        }
    }
    found
}

fn number(text: &str, style: Style) -> Option<Doubt> {
    if style == Style::Quoted {
        return None;
    }
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    match digits.split_once('.') {
        Some((_, fraction)) if fraction.len() == 3 && is_grouped(digits, '.') => Some(Doubt {
            cause: Cause::Point,
            strong: fraction == "000",
        }),
        _ => (is_grouped(digits, '_') || is_grouped(digits, ',')).then_some(weak(Cause::Grouped)),
    }
}

/// Whether these are digits in groups of three with this separator between them.
pub fn is_grouped(text: &str, separator: char) -> bool {
    let digits = |group: &str| group.bytes().all(|b| b.is_ascii_digit());
    text.split_once(separator).is_some_and(|(first, rest)| {
        (1..=3).contains(&first.len())
            && digits(first)
            && !first.starts_with('0')
            && (rest.split(separator)).all(|group| group.len() == 3 && digits(group))
    })
}

/// Quotation marks that word processors and chat programs put in the place of straight ones.
pub fn is_quote(c: char) -> bool {
    matches!(
        c,
        '‘'..='‟' | '«' | '»' | '‹' | '›' | '′' | '″' | '´' | '＂' | '＇'
    )
}

/// Characters that show as nothing or as a space, other than the space, the tab and line ends.
pub fn is_invisible(c: char) -> bool {
    match c {
        ' '..='~' | '\t' | '\n' | '\r' => false,
        '\u{ad}'
        | '\u{34f}'
        | '\u{61c}'
        | '\u{115f}'
        | '\u{1160}'
        | '\u{180e}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{2800}'
        | '\u{3164}'
        | '\u{fe00}'..='\u{fe0f}'
        | '\u{feff}'
        | '\u{ffa0}'
        | '\u{e0000}'..='\u{e0fff}' => true,
        _ => c.is_control() || c.is_whitespace(),
    }
}

/// An invisible character as messages name it.
pub fn character_name(c: char) -> String {
    let name = match c {
        '\u{a0}' | '\u{202f}' => "a no-break space",
        '\u{ad}' => "a soft hyphen",
        '\u{200b}' => "a zero-width space",
        '\u{feff}' => "a byte order mark",
        _ => "an invisible character",
    };
    format!("{name} (U+{:04X})", u32::from(c))
}
