//! Reads YAML 1.2 into [`Node`]s. Anchors, aliases and merge keys are expanded within bounds.

use super::{
    Document, Node, Pos, Problem, ProblemKind, Value,
    doubt::{Doubter, Style},
    scalar,
    tree::Tree,
};
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};
use std::collections::HashSet;

/// `reread`: the text begins like JSON and is none.
pub(super) fn parse(text: &str, reread: bool) -> Result<Document, Vec<Problem>> {
    let mut reader = Reader {
        doubter: Doubter::new(text, reread),
        ..Reader::default()
    };
    let read = Parser::new_from_str(text).try_for_each(|event| {
        let (event, span) = event.map_err(|error| scan_error(&error))?;
        reader.event(event, span)
    });
    Ok(Document {
        root: reader.tree.finish(read)?,
        doubts: reader.doubter.doubts,
    })
}

/// The lines that continue a text in quotes or belong to a block of text; none if this is not YAML.
pub(super) fn continued_lines(text: &str) -> HashSet<u32> {
    let mut lines = HashSet::new();
    for event in Parser::new_from_str(text) {
        let Ok((event, span)) = event else {
            return HashSet::new();
        };
        let (start, end) = (pos(span.start).line, pos(span.end).line);
        match event {
            Event::Scalar(_, ScalarStyle::SingleQuoted | ScalarStyle::DoubleQuoted, ..) => {
                lines.extend(start + 1..=end);
            }
            // Its span ends in the line after it.
            Event::Scalar(text, ScalarStyle::Literal | ScalarStyle::Folded, ..)
                if !text.trim_ascii().is_empty() =>
            {
                lines.extend(start..end.max(start + 1));
            }
            _ => {}
        }
    }
    lines
}

fn pos(at: saphyr_parser::Marker) -> Pos {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    Pos {
        line: count(at.line()),
        column: count(at.col().saturating_add(1)),
    }
}

fn scan_error(error: &ScanError) -> Problem {
    let mut message = format!("not valid YAML: {}", error.info());
    if message.contains("expected hexadecimal number") {
        message += r"; a path such as 'C:\Users' needs single quotes";
    }
    Problem::error(pos(*error.marker()), "", message).with_kind(ProblemKind::InvalidYaml)
}

#[derive(Default)]
struct Reader {
    tree: Tree,
    doubter: Doubter,
    /// Where the document begins whose first value is still to come.
    starting: Option<Pos>,
    has_document: bool,
}

impl Reader {
    fn event(&mut self, event: Event<'_>, span: Span) -> Result<(), Problem> {
        let at = pos(span.start);
        if let Some(start) = self.starting.take() {
            // A `---` with nothing behind it begins no document that anybody wrote.
            if matches!(&event, Event::Scalar(text, ScalarStyle::Plain, 0, None) if text.is_empty())
            {
                return Ok(());
            }
            if std::mem::replace(&mut self.has_document, true) {
                let message = "a second document; put it into a file of its own";
                return Err(self.tree.error(start, message));
            }
        }
        match event {
            Event::DocumentStart(_) => self.starting = Some(at),
            Event::SequenceStart(anchor, tag) => {
                self.check_tag(tag.as_deref(), &["seq"], at)?;
                self.tree.open_list(at, anchor)?;
            }
            Event::MappingStart(anchor, tag) => {
                self.check_tag(tag.as_deref(), &["map"], at)?;
                self.tree.open_map(at, anchor)?;
            }
            Event::SequenceEnd | Event::MappingEnd => self.tree.close()?,
            Event::Scalar(text, style, anchor, tag) => {
                let written = match style {
                    ScalarStyle::Plain if self.tree.awaits_item() => Style::Item,
                    ScalarStyle::Plain => Style::Plain,
                    _ => Style::Quoted,
                };
                self.doubter.scalar(&text, written, at, pos(span.end).line);
                if self.tree.awaits_key() {
                    if anchor > 0 {
                        let value = Value::String(text.to_string());
                        self.tree.remember(anchor, &Node { at, value })?;
                    }
                    let merge = style == ScalarStyle::Plain && text == "<<";
                    return self.tree.key(text.into_owned(), at, merge);
                }
                let value = self.scalar(&text, style, tag.as_deref(), at)?;
                self.tree.add(anchor, Node { at, value })?;
            }
            Event::Alias(anchor) => {
                let node = self.tree.alias(anchor, at)?;
                if !self.tree.awaits_key() {
                    return self.tree.add(0, node);
                }
                match node.value {
                    Value::String(text) | Value::Number(text) => self.tree.key(text, at, false)?,
                    _ => return Err(self.tree.error(at, "a key must be text")),
                }
            }
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
        }
        Ok(())
    }

    fn scalar(
        &mut self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&Tag>,
        at: Pos,
    ) -> Result<Value, Problem> {
        self.tree.count(0, text.len(), at)?;
        let plain = style == ScalarStyle::Plain;
        let is_text = tag.map_or(!plain, |tag| is_non_specific(tag) || is_core(tag, "str"));
        if is_text {
            return Ok(Value::String(text.to_owned()));
        }
        self.check_tag(tag, &["int", "float", "bool", "null"], at)?;
        let value = match scalar::resolve(text) {
            Ok(value) => value,
            Err(why) => {
                self.tree.report(at, why)?;
                Value::Null
            }
        };
        let fits = match (tag.map(|t| t.suffix.as_str()), &value) {
            (Some("int"), Value::Number(n)) => !n.contains(['.', 'e']),
            (Some("float"), v) => matches!(v, Value::Number(_)),
            (Some("bool"), v) => matches!(v, Value::Bool(_)),
            (Some("null"), v) => matches!(v, Value::Null),
            (Some("int"), _) => false,
            _ => true,
        };
        if !fits {
            self.tree.report(at, "the value does not fit its tag")?;
        }
        Ok(value)
    }

    fn check_tag(&mut self, tag: Option<&Tag>, known: &[&str], at: Pos) -> Result<(), Problem> {
        let is_known =
            |tag: &Tag| is_non_specific(tag) || known.iter().any(|known| is_core(tag, known));
        match tag.filter(|tag| !is_known(tag)) {
            Some(tag) if super::may_be_secret(&tag.to_string()) => self
                .tree
                .report(at, "a value that begins with `!` needs quotes".to_owned()),
            Some(tag) => {
                let message = format!("the tag `{tag}` is not supported here");
                self.tree.report(at, message)
            }
            None => Ok(()),
        }
    }
}

fn is_core(tag: &Tag, suffix: &str) -> bool {
    tag.is_yaml_core_schema() && tag.suffix == suffix
}

/// The tag `!`: the text is not resolved to another type.
fn is_non_specific(tag: &Tag) -> bool {
    tag.handle.is_empty() && tag.suffix == "!"
}
