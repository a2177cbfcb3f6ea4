//! Where the parts of a document begin and end. The reader knows only their beginnings.

use proto::doc::Pos;

/// A document's text, with `\n` for line ends.
pub(super) struct Source<'a> {
    pub text: &'a str,
    lines: Vec<usize>,
}

impl<'a> Source<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let first = text.len() - text.trim_start_matches('\u{feff}').len();
        let others = text.match_indices('\n').map(|(at, _)| at + 1);
        let lines = [first].into_iter().chain(others).collect();
        Self { text, lines }
    }

    pub(super) fn offset(&self, at: Pos) -> Option<usize> {
        let line = *self.lines.get((at.line as usize).checked_sub(1)?)?;
        let column = (at.column as usize).checked_sub(1)?;
        Some(line + self.rest(line).char_indices().nth(column)?.0)
    }

    pub(super) fn rest(&self, at: usize) -> &'a str {
        self.text.get(at..).unwrap_or_default()
    }

    pub(super) fn line_start(&self, at: usize) -> usize {
        let lines = self.lines.partition_point(|start| *start <= at);
        self.lines[lines.saturating_sub(1)].min(at)
    }

    /// Where the line's `\n` is, or the text ends.
    pub(super) fn line_end(&self, at: usize) -> usize {
        self.rest(at).find('\n').map_or(self.text.len(), |n| at + n)
    }

    pub(super) fn next_line(&self, at: usize) -> usize {
        (self.line_end(at) + 1).min(self.text.len())
    }

    /// What its line has before a place.
    pub(super) fn before(&self, at: usize) -> &'a str {
        self.text.get(self.line_start(at)..at).unwrap_or_default()
    }

    /// What its line has from a place on.
    pub(super) fn behind(&self, at: usize) -> &'a str {
        self.text.get(at..self.line_end(at)).unwrap_or_default()
    }

    pub(super) fn begins_line(&self, at: usize) -> bool {
        self.before(at).trim().is_empty()
    }

    /// Whether the line has at most a comment from here on.
    pub(super) fn ends_line(&self, at: usize) -> bool {
        let rest = self.behind(at).trim_start();
        rest.is_empty() || rest.starts_with('#') || rest.starts_with("//")
    }

    pub(super) fn indentation(&self, at: usize) -> &'a str {
        let line = self.behind(self.line_start(at));
        &line[..line.len() - line.trim_start().len()]
    }

    /// The next place that is neither white space nor a comment.
    pub(super) fn skip(&self, mut at: usize) -> usize {
        loop {
            let rest = self.rest(at).trim_start();
            at = self.text.len() - rest.len();
            at = match rest.as_bytes() {
                [b'#', ..] | [b'/', b'/', ..] => self.line_end(at),
                [b'/', b'*', ..] => rest.find("*/").map_or(self.text.len(), |n| at + n + 2),
                _ => return at,
            };
        }
    }

    /// Where the key that begins here has ended with its colon.
    pub(super) fn colon_end(&self, key: usize) -> Option<usize> {
        let end = self.skip(self.value_end(key, true)?);
        self.rest(end).starts_with(':').then_some(end + 1)
    }

    /// The end of a flow collection, a text in quotes, or the first line of a plain value.
    pub(super) fn value_end(&self, start: usize, in_flow: bool) -> Option<usize> {
        match self.rest(start).as_bytes().first()? {
            b'{' | b'[' => self.collection_end(start),
            quote @ (b'"' | b'\'') => self.quoted_end(start, *quote),
            _ => Some(self.plain_end(start, in_flow)),
        }
    }

    fn collection_end(&self, mut at: usize) -> Option<usize> {
        let mut depth = 0_usize;
        loop {
            at = self.skip(at);
            let first = self.rest(at).chars().next()?;
            match first {
                '{' | '[' => depth += 1,
                '}' | ']' => depth = depth.checked_sub(1)?,
                ',' | ':' => {}
                _ => {
                    at = self.value_end(at, true)?.max(at + first.len_utf8());
                    continue;
                }
            }
            at += 1;
            if depth == 0 {
                return Some(at);
            }
        }
    }

    fn quoted_end(&self, start: usize, quote: u8) -> Option<usize> {
        let (bytes, mut at) = (self.text.as_bytes(), start + 1);
        loop {
            at += match (*bytes.get(at)?, quote) {
                (b'\\', b'"') => 2,
                (b'\'', b'\'') if bytes.get(at + 1) == Some(&b'\'') => 2,
                (byte, _) if byte == quote => return Some(at + 1),
                _ => 1,
            };
        }
    }

    fn plain_end(&self, start: usize, in_flow: bool) -> usize {
        let line = self.behind(start);
        let ends = |at: &usize| match &line.as_bytes()[*at..] {
            [b' ' | b'\t', b'#', ..] | [b':'] | [b':', b' ' | b'\t', ..] => true,
            [b',' | b']' | b'}', ..] | [b' ' | b'\t', b'/', b'/' | b'*', ..] => in_flow,
            _ => false,
        };
        let end = (0..line.len()).find(ends).unwrap_or(line.len());
        start + line[..end].trim_end().len()
    }

    /// The end of the last line of a block's member whose key or dash is here. Comments behind it are the next one's.
    pub(super) fn block_end(&self, start: usize) -> usize {
        let column = self.before(start).chars().count();
        let is_dash = |text: &str| text == "-" || text.starts_with("- ");
        let has_key = !is_dash(self.behind(start));
        let (mut end, mut at) = (self.line_end(start), self.next_line(start));
        // Lines that are indented further than this belong to a block scalar, even after a `#`.
        let mut scalar = Scalar::begun_by(self.behind(start), column);
        while at < self.text.len() {
            let (line, depth) = (self.behind(at).trim(), self.indentation(at).chars().count());
            scalar = scalar.filter(|scalar| line.is_empty() || depth > scalar.outer);
            if line.is_empty() && scalar.is_some_and(|scalar| scalar.keeps_empty_lines) {
                end = self.line_end(at);
            }
            let continues = line.starts_with(['}', ']']) || (has_key && is_dash(line));
            if !line.is_empty() && (scalar.is_some() || !line.starts_with('#')) {
                if depth < column || (depth == column && !continues) {
                    break;
                }
                end = self.line_end(at);
                scalar = scalar.or(Scalar::begun_by(line, depth));
            }
            at = self.next_line(at);
        }
        end
    }

    /// The end of the comment lines that directly follow a member's end and are indented further
    /// than its start, such as a key that is commented out. Without any, this is the member's end.
    pub(super) fn inner_comments_end(&self, start: usize, mut end: usize) -> usize {
        let column = self.before(start).chars().count();
        while self.next_line(end) < self.text.len() {
            let next = self.next_line(end);
            let is_comment = self.behind(next).trim_start().starts_with('#');
            if !is_comment || self.indentation(next).chars().count() <= column {
                break;
            }
            end = self.line_end(next);
        }
        end
    }

    /// The start of the comment lines directly above a line that are indented like it; else that of the line.
    pub(super) fn comments_start(&self, at: usize) -> usize {
        let (mut start, indent) = (self.line_start(at), self.indentation(at));
        while start > self.lines[0] {
            let above = self.line_start(start - 1);
            let line = self.behind(above).strip_prefix(indent);
            if !line.is_some_and(|line| line.starts_with('#')) {
                break;
            }
            start = above;
        }
        start
    }
}

/// A block scalar, which a header such as `|` or `>-` begins.
#[derive(Clone, Copy)]
struct Scalar {
    /// The indentation of the header's line.
    outer: usize,
    /// The header has a `+`, so empty lines at the end belong to the value.
    keeps_empty_lines: bool,
}

impl Scalar {
    fn begun_by(line: &str, outer: usize) -> Option<Self> {
        let content = line.split(" #").next().unwrap_or_default().trim_end();
        let header = content.trim_end_matches(|c: char| c.is_ascii_digit() || c == '+' || c == '-');
        (header.ends_with(" |") || header.ends_with(" >")).then(|| Self {
            outer,
            keeps_empty_lines: content[header.len()..].contains('+'),
        })
    }
}
