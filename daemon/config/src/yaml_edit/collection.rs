//! Works out which parts of a text to replace so that a list or mapping gains, loses or changes a
//! member, in the style in which the document is written.

use super::{
    Obstacle, Splices, Step, Text, index, member,
    span::Source,
    value::{Style, joined, members},
};
use proto::doc::{Node, Pos, Value};

/// A list or mapping as it is written.
pub(super) struct Collection<'a> {
    source: Source<'a>,
    style: Style<'a>,
    node: &'a Node,
    /// Where its key begins; none for an item and for the document.
    key: Option<usize>,
    /// Where its bracket is; none in block style.
    pub open: Option<usize>,
    /// Whether the collection around it has brackets.
    in_flow: bool,
}

impl<'a> Collection<'a> {
    pub(super) fn at(text: &'a Text, path: &[Step<'_>]) -> Result<Self, Obstacle> {
        let source = Source::new(&text.text);
        let bracket = |node: &Node| {
            // A list without indentation has the position of its first item, which may have brackets.
            let at = source
                .offset(node.at)
                .filter(|_| member_pos(node, 0) != Some(node.at));
            at.filter(|at| source.rest(*at).starts_with(['{', '[']))
        };
        let (mut node, mut key, mut in_flow) = (&text.root, None, false);
        let mut last = Pos::default();
        for step in path {
            let at = index(node, *step).ok_or(Obstacle::Layout)?;
            let (pos, inner) =
                (member_pos(node, at).zip(member(node, at))).ok_or(Obstacle::Layout)?;
            // An anchor comes before its aliases.
            let earlier = at.checked_sub(1).and_then(|at| member_pos(node, at));
            if pos < last.max(earlier.unwrap_or_default()) || inner.at < pos {
                return Err(Obstacle::Shared);
            }
            in_flow = bracket(node).is_some();
            key = super::key(*step).and_then(|_| source.offset(pos));
            (node, last) = (inner, pos);
        }
        Ok(Self {
            style: style(&source, &text.root),
            open: bracket(node),
            source,
            node,
            key,
            in_flow,
        })
    }

    fn count(&self) -> usize {
        members(self.node).len()
    }

    /// Whether its key has a word such as `null` or `~` in the place of members.
    pub(super) fn is_written_null(&self) -> bool {
        let colon = self.key.and_then(|key| self.source.colon_end(key));
        self.node.value == Value::Null && colon.is_some_and(|end| !self.source.ends_line(end))
    }

    fn is_list(&self) -> bool {
        matches!(self.node.value, Value::List(_))
    }

    /// Where a member begins: at its key, its dash, or the item itself.
    fn start(&self, at: usize) -> Option<usize> {
        let start = self.source.offset(member_pos(self.node, at)?)?;
        if !self.is_list() || self.open.is_some() {
            return Some(start);
        }
        let before = self.source.text.get(..start)?.trim_end();
        before.strip_suffix('-').map(str::len)
    }

    fn value_start(&self, at: usize) -> Option<usize> {
        match self.is_list() {
            true => self.source.offset(member_pos(self.node, at)?),
            false => Some(self.source.skip(self.source.colon_end(self.start(at)?)?)),
        }
    }

    fn end(&self, at: usize) -> Option<usize> {
        match self.open {
            Some(_) => self.source.value_end(self.value_start(at)?, true),
            None => Some(self.source.block_end(self.start(at)?)),
        }
    }

    pub(super) fn replace(&self, at: usize, new: &Node) -> Option<Splices> {
        let (start, value) = (self.start(at)?, self.value_start(at)?);
        let (end, in_flow) = (self.end(at)?, self.open.is_some());
        let line = self.style.line(None, new);
        let is_block = !members(member(self.node, at)?).is_empty() || value > end;
        let own_end = match self.source.rest(value).starts_with(['{', '[']) || !is_block {
            true => self.source.value_end(value, in_flow),
            false => None,
        };
        match own_end.filter(|own| value < end && (in_flow || self.source.line_end(*own) == end)) {
            Some(own_end) => Some(vec![(value..own_end, line)]),
            None => {
                let colon = self.source.colon_end(start)?;
                Some(vec![(colon..end, format!(" {line}"))])
            }
        }
    }

    /// Writes a member of a block mapping anew, on as many lines as it has values.
    pub(super) fn replace_by_block(&self, at: usize, new: &Node) -> Option<Splices> {
        let start = self
            .start(at)
            .filter(|start| self.source.begins_line(*start))?;
        let key = &self.node.entries().get(at)?.key;
        let block = self.style.block(Some(key), new, self.source.before(start));
        Some(vec![(self.source.line_start(start)..self.end(at)?, block)])
    }

    /// Puts a comment in the place of a block's member. The comments within the member stay.
    pub(super) fn replace_by_comment(&self, at: usize, comment: &str) -> Option<Splices> {
        let (start, end) = (self.start(at)?, self.end(at)?);
        let below = self.source.text.get(start..end)?.lines().skip(1);
        let kept = below.filter(|line| line.trim_start().starts_with('#'));
        let lines: Vec<&str> = [comment].into_iter().chain(kept).collect();
        Some(vec![(start..end, lines.join("\n"))])
    }

    pub(super) fn add(&self, more: &Node, comments: &[String]) -> Option<Splices> {
        let source = &self.source;
        let block = |indent: &str| {
            let comments = comments.iter().map(|line| format!("\n{indent}{line}"));
            let lines = joined(more, "\n", |key, new| self.style.block(key, new, indent));
            format!("{}\n{lines}", comments.collect::<String>())
        };
        let spaces = |at: usize| " ".repeat(source.before(at).chars().count());
        match (self.open, self.count().checked_sub(1)) {
            // A key or a document without a value gets its first members.
            (None, None) => {
                let (end, indent) = match self.key {
                    Some(key) => (source.line_end(key), spaces(key) + self.style.step),
                    None => (source.text.trim_end().len(), String::new()),
                };
                Some(vec![(end..end, block(&indent))])
            }
            (None, Some(last)) => {
                let start = self.start(last)?;
                let end = source.inner_comments_end(start, self.end(last)?);
                Some(vec![(end..end, block(&spaces(start)))])
            }
            (Some(_), Some(last)) => self.add_to_flow(last, more),
            (Some(open), None) => {
                let close = source.value_end(open, true)?;
                if !source.text.get(open + 1..close - 1)?.trim().is_empty() {
                    let line = joined(more, ", ", |key, new| self.style.line(key, new));
                    return Some(vec![(open + 1..open + 1, line)]);
                }
                Some(match self.key {
                    Some(key) if !self.in_flow => {
                        let from = source.text.get(..open)?.trim_end().len();
                        let (end, indent) = (source.line_end(close), spaces(key) + self.style.step);
                        vec![(from..close, String::new()), (end..end, block(&indent))]
                    }
                    Some(key) if source.begins_line(key) => {
                        vec![(
                            open..close,
                            self.style.flow(None, more, source.indentation(key)),
                        )]
                    }
                    _ => vec![(open..close, self.style.line(None, more))],
                })
            }
        }
    }

    fn add_to_flow(&self, last: usize, more: &Node) -> Option<Splices> {
        let source = &self.source;
        let (start, end) = (self.start(last)?, self.end(last)?);
        if !source.begins_line(start) {
            let line = joined(more, ", ", |key, new| self.style.line(key, new));
            return Some(vec![(end..end, format!(", {line}"))]);
        }
        let comma = self.comma_end(end);
        let (indent, behind) = (source.indentation(start), comma.unwrap_or(end));
        let place = match source.ends_line(behind) {
            true => source.line_end(behind),
            false => behind,
        };
        let lines = joined(more, ",", |key, new| {
            format!("\n{indent}{}", self.style.flow(key, new, indent))
        });
        Some(match comma {
            Some(_) => vec![(place..place, lines + ",")],
            None => vec![(end..end, ",".to_owned()), (place..place, lines)],
        })
    }

    /// The end of the comma that follows a member's end, if one does.
    fn comma_end(&self, end: usize) -> Option<usize> {
        let next = self.source.skip(end);
        self.source.rest(next).starts_with(',').then_some(next + 1)
    }

    pub(super) fn remove_from_flow(&self, open: usize, at: usize) -> Option<Splices> {
        let source = &self.source;
        let (start, end) = (self.start(at)?, self.end(at)?);
        let comma = self.comma_end(end);
        let (behind, close) = (comma.unwrap_or(end), source.value_end(open, true)? - 1);
        let is_blank = |range| {
            source
                .text
                .get(range)
                .is_some_and(|s: &str| s.trim().is_empty())
        };
        if is_blank(open + 1..start) && is_blank(behind..close) {
            return Some(vec![(open + 1..close, String::new())]);
        }
        let range = match (source.begins_line(start) && source.ends_line(behind), comma) {
            (true, _) => source.line_start(start)..source.next_line(behind),
            (false, Some(comma)) => {
                let spaces = source.behind(comma).bytes().take_while(|b| *b == b' ');
                start..comma + spaces.count()
            }
            (false, None) => source.line_start(start) + source.before(start).trim_end().len()..end,
        };
        let mut splices = vec![(range, String::new())];
        if comma.is_none() && at > 0 {
            let comma = self.comma_end(self.end(at - 1)?)?;
            splices.push((comma - 1..comma, String::new()));
        }
        Some(splices)
    }

    pub(super) fn remove_from_block(
        &self,
        at: usize,
        comments: Option<&mut Vec<String>>,
    ) -> Option<Splices> {
        let source = &self.source;
        let (start, end, next) = (self.start(at)?, self.end(at)?, self.start(at + 1));
        if !source.begins_line(start) {
            // It shares its line with the dash of an item.
            return Some(vec![(start..next?, String::new())]);
        }
        let mut from = source.line_start(start);
        if let Some(comments) = comments {
            // Above members of which the next has no comment of its own, a comment is the heading of them all.
            if next.is_none_or(|next| source.comments_start(next) < source.line_start(next)) {
                from = source.comments_start(start);
            }
            let above = source.text.get(from..start)?.lines();
            let behind = source.behind(source.value_end(self.value_start(at)?, false)?);
            let lines = above.chain([behind]).map(str::trim);
            comments.extend(lines.filter(|line| line.starts_with('#')).map(String::from));
        }
        let mut splices = vec![(from..source.next_line(end), String::new())];
        if self.count() == 1 {
            let colon = source.colon_end(self.key?)?;
            let empty = if self.is_list() { " []" } else { " {}" };
            splices.push((colon..colon, empty.to_owned()));
        }
        Some(splices)
    }
}

/// The style of a document, by its first key and its first indented line.
fn style<'a>(source: &Source<'a>, root: &Node) -> Style<'a> {
    let begins = |pos: Option<Pos>, with: char| {
        let at = pos.and_then(|pos| source.offset(pos));
        at.is_some_and(|at| source.rest(at).starts_with(with))
    };
    let json = begins(Some(root.at), '{') && begins(member_pos(root, 0), '"');
    let mut steps = source.text.lines().filter_map(|line| {
        let content = line.trim_start_matches([' ', '\t']);
        let step = &line[..line.len() - content.len()];
        let counts = content.starts_with(|c: char| c.is_alphanumeric() || c == '"');
        (counts && !step.is_empty()).then_some(step)
    });
    let step = steps.next().unwrap_or(Style::YAML.step);
    Style { json, step }
}

/// Where a member's key is written, or the item itself. An alias has the position of its anchor.
fn member_pos(node: &Node, at: usize) -> Option<Pos> {
    let key = node.entries().get(at).map(|entry| entry.key_at);
    key.or_else(|| Some(member(node, at)?.at))
}
