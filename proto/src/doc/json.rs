//! Reads JSON (RFC 8259) without duplicate keys into [`Node`]s. Comments and trailing commas are allowed.

use super::{
    Document, Node, Pos, Problem, ProblemKind, Value,
    doubt::{Doubter, Style, is_invisible},
    tree::Tree,
};

/// Why a text is not JSON.
pub(super) struct JsonFailure {
    pub problems: Vec<Problem>,
    /// The text contains something that is usual in YAML (a bare word, single quotes): it may be YAML.
    pub maybe_yaml: bool,
}

/// Whether the first thing after comments is `{` or `[`.
pub(super) fn begins(text: &str) -> bool {
    let mut reader = Reader::new(text, Doubter::default());
    reader.margin();
    matches!(reader.peek(), Some('{' | '['))
}

pub(super) fn parse(text: &str) -> Result<Document, JsonFailure> {
    let mut reader = Reader::new(text, Doubter::new(text, false));
    let read = reader.document();
    match reader.tree.finish(read) {
        Ok(root) => Ok(Document {
            root,
            doubts: reader.doubter.doubts,
        }),
        Err(problems) => Err(JsonFailure {
            problems,
            maybe_yaml: reader.maybe_yaml && !reader.commented,
        }),
    }
}

struct Reader<'a> {
    rest: &'a str,
    at: Pos,
    tree: Tree,
    doubter: Doubter,
    maybe_yaml: bool,
    /// It had a comment that YAML does not know.
    commented: bool,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, doubter: Doubter) -> Self {
        Self {
            rest: text,
            at: Pos { line: 1, column: 1 },
            tree: Tree::default(),
            doubter,
            maybe_yaml: false,
            commented: false,
        }
    }
}

impl Reader<'_> {
    fn document(&mut self) -> Result<(), Problem> {
        self.margin();
        self.value()?;
        self.margin();
        match self.peek() {
            None => Ok(()),
            Some(_) => Err(self.unexpected("the end of the document")),
        }
    }

    fn value(&mut self) -> Result<(), Problem> {
        let at = self.at;
        let value = match self.peek() {
            Some('{') => return self.object(),
            Some('[') => return self.array(),
            Some('"') => Value::String(self.string()?),
            Some('-' | '0'..='9') => Value::Number(self.number()?),
            Some(c) if c.is_ascii_alphabetic() => self.word()?,
            _ => return Err(self.unexpected("a value")),
        };
        self.tree.add(0, Node { at, value })
    }

    fn object(&mut self) -> Result<(), Problem> {
        self.tree.open_map(self.at, 0)?;
        self.bump();
        let mut more = !self.closes('}');
        while more {
            self.space();
            let key_at = self.at;
            if self.peek() != Some('"') {
                return Err(self.unexpected("a key in double quotes"));
            }
            let key = self.string()?;
            self.space();
            if self.peek() != Some(':') {
                return Err(self.unexpected("`:`"));
            }
            self.bump();
            self.tree.key(key, key_at, false)?;
            self.space();
            self.value()?;
            more = self.continues('}')?;
        }
        self.tree.close()
    }

    fn array(&mut self) -> Result<(), Problem> {
        self.tree.open_list(self.at, 0)?;
        self.bump();
        let mut more = !self.closes(']');
        while more {
            self.space();
            self.value()?;
            more = self.continues(']')?;
        }
        self.tree.close()
    }

    fn closes(&mut self, with: char) -> bool {
        self.space();
        let closes = self.peek() == Some(with);
        if closes {
            self.bump();
        }
        closes
    }

    /// Reads a comma, or the end of a list or mapping.
    fn continues(&mut self, end: char) -> Result<bool, Problem> {
        if self.closes(end) {
            return Ok(false);
        }
        if self.peek() != Some(',') {
            return Err(self.unexpected(&format!("`,` or `{end}`")));
        }
        self.bump();
        Ok(!self.closes(end))
    }

    fn word(&mut self) -> Result<Value, Problem> {
        for (word, value) in [
            ("null", Value::Null),
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
        ] {
            if let Some(rest) = self.rest.strip_prefix(word)
                && !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_')
            {
                word.chars().for_each(|_| self.bump());
                return Ok(value);
            }
        }
        Err(self.unexpected("a value"))
    }

    fn number(&mut self) -> Result<String, Problem> {
        let (start, at) = (self.rest, self.at);
        if self.peek() == Some('-') {
            self.bump();
        }
        if self.peek() == Some('0') {
            self.bump();
        } else {
            self.digits()?;
        }
        if self.peek() == Some('.') {
            self.bump();
            self.digits()?;
        }
        if let Some('e' | 'E') = self.peek() {
            self.bump();
            if let Some('+' | '-') = self.peek() {
                self.bump();
            }
            self.digits()?;
        }
        let len = start.len() - self.rest.len();
        let number = start.get(..len).unwrap_or_default();
        self.doubter.scalar(number, Style::Plain, at, at.line);
        Ok(number.to_owned())
    }

    fn digits(&mut self) -> Result<(), Problem> {
        if !self.peek().is_some_and(|c| c.is_ascii_digit()) {
            return Err(self.unexpected("a digit"));
        }
        while self.peek().is_some_and(|c| c.is_ascii_digit()) {
            self.bump();
        }
        Ok(())
    }

    fn string(&mut self) -> Result<String, Problem> {
        let at = self.at;
        self.bump();
        let mut text = String::new();
        loop {
            match self.peek() {
                Some('"') => {
                    self.bump();
                    self.doubter.scalar(&text, Style::Quoted, at, at.line);
                    return Ok(text);
                }
                Some('\\') => text.push(self.escape()?),
                Some(c) if c >= ' ' => {
                    text.push(c);
                    self.bump();
                }
                Some(_) => {
                    self.maybe_yaml = true;
                    return Err(self.error("a control character inside text; escape it".into()));
                }
                None => return Err(self.error("text without its closing `\"`".into())),
            }
        }
    }

    fn escape(&mut self) -> Result<char, Problem> {
        let at = self.at;
        let failed = |reader: &Self| {
            let message = "an escape that JSON does not have, or half of a surrogate pair";
            Err(reader.tree.error(at, message))
        };
        self.bump();
        let plain = match self.peek() {
            Some(c @ ('"' | '\\' | '/')) => c,
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('u') => {
                self.bump();
                let Some(high) = self.hex4() else {
                    return failed(self);
                };
                let mut code = u32::from(high);
                if (0xd800..0xdc00).contains(&high) {
                    let Some(rest) = self.rest.strip_prefix("\\u") else {
                        return failed(self);
                    };
                    self.rest = rest;
                    self.at.column += 2;
                    match self.hex4() {
                        Some(low @ 0xdc00..=0xdfff) => {
                            code = 0x1_0000
                                + ((u32::from(high) - 0xd800) << 10)
                                + (u32::from(low) - 0xdc00);
                        }
                        _ => return failed(self),
                    }
                }
                return char::from_u32(code).map_or_else(|| failed(self), Ok);
            }
            _ => {
                self.maybe_yaml = true;
                return failed(self);
            }
        };
        self.bump();
        Ok(plain)
    }

    fn hex4(&mut self) -> Option<u16> {
        let digits = self.rest.get(..4)?;
        if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        let code = u16::from_str_radix(digits, 16).ok()?;
        (0..4).for_each(|_| self.bump());
        Some(code)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn bump(&mut self) {
        let mut chars = self.rest.chars();
        if let Some(c) = chars.next() {
            self.rest = chars.as_str();
            if c == '\n' {
                self.at.line += 1;
                self.at.column = 1;
            } else {
                self.at.column += 1;
            }
        }
    }

    /// Passes over white space of every kind, and comments.
    fn space(&mut self) {
        while let Some(c) = self.peek() {
            let line = || self.rest.find('\n').unwrap_or(self.rest.len());
            let len = match (c, self.rest.as_bytes().get(1)) {
                ('#', _) | ('/', Some(b'/')) => line(),
                ('/', Some(b'*')) => match self.rest.split_at(2).1.find("*/") {
                    Some(inside) => inside + 4,
                    None => return,
                },
                _ if c.is_whitespace() || (is_invisible(c) && !c.is_control()) => c.len_utf8(),
                _ => return,
            };
            self.commented |= c == '/';
            self.skip(len);
        }
    }

    /// Passes over what may stand around the document: also YAML's marks for its start and its end.
    fn margin(&mut self) {
        self.space();
        while self.at.column == 1 && (self.rest.starts_with("---") || self.rest.starts_with("..."))
        {
            self.skip(3);
            self.space();
        }
    }

    fn skip(&mut self, bytes: usize) {
        let left = self.rest.len().saturating_sub(bytes);
        while self.rest.len() > left {
            self.bump();
        }
    }

    fn unexpected(&mut self, expected: &str) -> Problem {
        let found = match self.peek() {
            None => "the end of the text".to_owned(),
            Some('/') if self.rest.starts_with("/*") => "a comment without its `*/`".to_owned(),
            Some(c) => {
                self.maybe_yaml |= c.is_alphanumeric() || "'#&*!|>~?.+_}],".contains(c);
                match c.is_control() {
                    true => format!("`{}`", c.escape_unicode()),
                    false => format!("`{c}`"),
                }
            }
        };
        self.error(format!(
            "not valid JSON: expected {expected}, found {found}"
        ))
        .with_kind(ProblemKind::InvalidJson)
    }

    fn error(&self, message: String) -> Problem {
        self.tree.error(self.at, message)
    }
}
