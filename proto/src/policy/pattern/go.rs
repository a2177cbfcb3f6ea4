//! Translates the syntax of Go's `regexp` (<https://pkg.go.dev/regexp/syntax>), which Intercept uses, into Rust's.
//!
//! The two look alike and differ in meaning. In Go `\w`, `\d`, `\s` and `\b` are ASCII; `[`, `&&`, `--` and `~~` in a
//! class, `\<`, `\>` and a `{` that begins no count are themselves; `\Q…\E` and octal escapes exist. Counts above Go's
//! 1,000 are allowed here.

use std::fmt::Write as _;

/// The names in `[[:name:]]`, the same in both.
const NAMED: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// The pattern in Rust's syntax, or why Go does not accept it.
pub(super) fn translate(pattern: &str) -> Result<String, String> {
    let mut translator = Translator {
        rest: pattern,
        out: String::new(),
        flags: Flags::default(),
        outer: Vec::new(),
        written: Flags::default(),
    };
    while let Some(c) = translator.next() {
        translator.part(c)?;
    }
    Ok(translator.out)
}

/// Those that change what matches.
#[derive(Clone, Copy, Default, PartialEq)]
struct Flags {
    fold: bool,
    lines: bool,
    dot: bool,
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
    flags: Flags,
    /// The flags that the output has set. They follow before the next part, since Go lets a count skip `(?i)`.
    written: Flags,
    /// Both flags outside each open group.
    outer: Vec<(Flags, Flags)>,
}

impl Translator<'_> {
    fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        Some(c)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn part(&mut self, c: char) -> Result<(), String> {
        match c {
            '(' => self.group()?,
            ')' => {
                (self.flags, self.written) = self.outer.pop().ok_or("a `)` without its `(`")?;
                self.out.push(c);
            }
            '|' => self.out.push(c),
            '*' | '+' | '?' => self.repeat(&c.to_string())?,
            '{' if count(self.rest).is_some() => {
                let (count, rest) = count(self.rest).unwrap_or_default();
                self.rest = rest;
                self.repeat(&format!("{{{count}}}"))?;
            }
            '\\' if self.eat("Q") => {
                let (text, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                for c in text.chars() {
                    self.set_flags();
                    self.literal(c);
                }
            }
            _ => {
                self.set_flags();
                match c {
                    '^' | '$' | '.' => self.out.push(c),
                    '[' => self.class()?,
                    '\\' => self.escape()?,
                    _ => self.literal(c),
                }
            }
        }
        Ok(())
    }

    fn repeat(&mut self, operator: &str) -> Result<(), String> {
        self.eat("?");
        let again = self.rest.strip_prefix('{').and_then(count).is_some();
        if again || self.rest.starts_with(['*', '+', '?']) {
            return Err("a repetition is repeated".to_owned());
        }
        self.out.push_str(operator);
        Ok(())
    }

    fn set_flags(&mut self) {
        let (now, was) = (self.flags, self.written);
        for (letter, now, was) in [
            ('i', now.fold, was.fold),
            ('m', now.lines, was.lines),
            ('s', now.dot, was.dot),
        ] {
            if now != was {
                let sign = if now { "" } else { "-" };
                let _ = write!(self.out, "(?{sign}{letter})");
            }
        }
        self.written = now;
    }

    fn group(&mut self) -> Result<(), String> {
        let outside = self.flags;
        let mut opening = "(";
        if self.eat("?P<") || self.eat("?<") {
            let (name, rest) = self.rest.split_once('>').unwrap_or_default();
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                return Err("the name of a group is made of A-Z a-z 0-9 _".to_owned());
            }
            self.rest = rest;
        } else if self.eat("?") {
            let mut on = true;
            loop {
                match self.next() {
                    Some('i') => self.flags.fold = on,
                    Some('m') => self.flags.lines = on,
                    Some('s') => self.flags.dot = on,
                    Some('U') => {}
                    Some('-') if on && !self.rest.starts_with([':', ')']) => on = false,
                    Some(')') => return Ok(()),
                    Some(':') => break,
                    _ => return Err("its flags are i, m, s and U".to_owned()),
                }
            }
            opening = "(?:";
        }
        self.outer.push((outside, self.written));
        self.out.push_str(opening);
        Ok(())
    }

    /// Behind a backslash outside a class.
    fn escape(&mut self) -> Result<(), String> {
        for (letter, same) in [
            ("A", r"\A"),
            ("z", r"\z"),
            ("b", r"(?-u:\b)"),
            ("B", r"(?-u:\B)"),
        ] {
            if self.eat(letter) {
                self.out.push_str(same);
                return Ok(());
            }
        }
        if !self.named_class()? {
            let c = self.escaped()?;
            self.literal(c);
        }
        Ok(())
    }

    /// Behind a backslash: `\d` and its like, or `\p{…}`.
    fn named_class(&mut self) -> Result<bool, String> {
        for (letter, capital, members) in [
            ("d", "D", "0-9"),
            ("s", "S", r"\t\n\f\r "),
            ("w", "W", "0-9A-Za-z_"),
        ] {
            let negated = self.eat(capital);
            if negated || self.eat(letter) {
                let _ = write!(self.out, "[{}{members}]", if negated { "^" } else { "" });
                return Ok(true);
            }
        }
        let mut negated = self.eat("P");
        if !negated && !self.eat("p") {
            return Ok(false);
        }
        let name = match self.eat("{") {
            true => {
                negated ^= self.eat("^");
                let (name, rest) = self.rest.split_once('}').unwrap_or_default();
                self.rest = rest;
                name.to_owned()
            }
            false => self.next().map(String::from).unwrap_or_default(),
        };
        if name.is_empty() || name.contains(['=', ':']) {
            return Err("`\\p` takes the name of a category or a script".to_owned());
        }
        let _ = write!(self.out, "\\{}{{{name}}}", if negated { 'P' } else { 'p' });
        Ok(true)
    }

    /// Behind a backslash: one character.
    fn escaped(&mut self) -> Result<char, String> {
        let octal = self.rest.bytes().take(3);
        let octal = octal.take_while(|b| matches!(b, b'0'..=b'7')).count();
        let (digits, rest, radix) = if octal > 1 || self.rest.starts_with('0') {
            let (digits, rest) = self.rest.split_at(octal);
            (digits, rest, 8)
        } else if self.eat("x") {
            let split = match self.eat("{") {
                true => self.rest.split_once('}'),
                false => self.rest.split_at_checked(2),
            };
            let (digits, rest) = split.unwrap_or_default();
            (digits, rest, 16)
        } else {
            return match self.next() {
                Some('a') => Ok('\u{7}'),
                Some('f') => Ok('\u{c}'),
                Some('n') => Ok('\n'),
                Some('r') => Ok('\r'),
                Some('t') => Ok('\t'),
                Some('v') => Ok('\u{b}'),
                Some(c) if c.is_ascii() && !c.is_ascii_alphanumeric() => Ok(c),
                other => Err(format!("it has no escape `\\{}`", other.unwrap_or(' '))),
            };
        };
        self.rest = rest;
        let code = u32::from_str_radix(digits, radix).ok();
        let code = code.filter(|_| !digits.starts_with('+'));
        code.and_then(char::from_u32)
            .ok_or_else(|| "`\\x` takes the number of a character".to_owned())
    }

    /// Behind `[`.
    fn class(&mut self) -> Result<(), String> {
        let opening = if self.eat("^") { "[^" } else { "[" };
        self.out.push_str(opening);
        loop {
            self.member()?;
            if self.eat("]") {
                self.out.push(']');
                return Ok(());
            }
        }
    }

    fn member(&mut self) -> Result<(), String> {
        let named = self.rest.strip_prefix("[:");
        if let Some((name, rest)) = named.and_then(|rest| rest.split_once(":]")) {
            if !NAMED.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err("a class in `[:…:]` is unknown".to_owned());
            }
            self.rest = rest;
            let _ = write!(self.out, "[:{name}:]");
            return Ok(());
        }
        let start = self.rest;
        if self.eat("\\") && self.named_class()? {
            return Ok(());
        }
        self.rest = start;
        let first = self.character()?;
        self.literal(first);
        if !self.rest.starts_with("-]") && self.eat("-") {
            let last = self.character()?;
            self.out.push('-');
            self.literal(last);
        }
        Ok(())
    }

    fn character(&mut self) -> Result<char, String> {
        match self.next() {
            Some('\\') => self.escaped(),
            Some(c) => Ok(c),
            None => Err("a `[` without its `]`".to_owned()),
        }
    }

    fn literal(&mut self, c: char) {
        if regex_syntax::is_meta_character(c) || c == ':' {
            self.out.push('\\');
        }
        self.out.push(c);
    }
}

/// Behind `{`: `n`, `n,` or `n,m`, and what follows the `}`.
fn count(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != ',')?;
    let (count, rest) = text.split_at(end);
    let is_number = |n: &str| n == "0" || !(n.is_empty() || n.starts_with('0') || n.contains(','));
    let (least, most) = count.split_once(',').unwrap_or((count, ""));
    let fits = is_number(least) && (most.is_empty() || is_number(most));
    Some((count, rest.strip_prefix('}').filter(|_| fits)?))
}
