//! The header fields of a message, kept as the lines that are sent. Names are recognised once, and values are borrowed.

use super::Malformed;
use std::{fmt, ops::Range};

macro_rules! field_names {
    ($($variant:ident = $text:literal,)*) => {
        /// The fields that the gateway reads or writes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FieldName {
            $($variant,)*
        }

        impl FieldName {
            #[inline]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// What a line with this name begins with.
            #[inline]
            const fn before_value(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!($text, ": "),)*
                }
            }

            /// The name that is before the line's colon, in any case. It is put into lower case, and its length returned.
            #[inline]
            fn of_line(line: &mut [u8]) -> Option<(Self, usize)> {
                let first = line.first()? | 0x20;
                $(if first == $text.as_bytes()[0] && lower_name(line, $text.as_bytes()) {
                    return Some((Self::$variant, $text.len()));
                })*
                None
            }

            fn of(lower_case: &[u8]) -> Option<Self> {
                $(if lower_case == $text.as_bytes() {
                    return Some(Self::$variant);
                })*
                None
            }
        }

        #[cfg(test)]
        pub(super) const ALL_NAMES: &[FieldName] = &[$(FieldName::$variant),*];

        const _: () = assert!([$($text),*].len() <= u32::BITS as usize, "each name has a bit");
    };
}

field_names! {
    Accept = "accept",
    Allow = "allow",
    Authorization = "authorization",
    CacheControl = "cache-control",
    Connection = "connection",
    ContentEncoding = "content-encoding",
    ContentLength = "content-length",
    ContentType = "content-type",
    Date = "date",
    Expect = "expect",
    Host = "host",
    LastEventId = "last-event-id",
    Location = "location",
    McpMethod = "mcp-method",
    McpName = "mcp-name",
    McpProtocolVersion = "mcp-protocol-version",
    McpSessionId = "mcp-session-id",
    Origin = "origin",
    RetryAfter = "retry-after",
    Traceparent = "traceparent",
    Tracestate = "tracestate",
    TransferEncoding = "transfer-encoding",
    UserAgent = "user-agent",
    WwwAuthenticate = "www-authenticate",
    XAccelBuffering = "x-accel-buffering",
    XContentTypeOptions = "x-content-type-options",
}

impl FieldName {
    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// Room for the fields of most messages, and for their bytes.
const USUAL: (usize, usize) = (12, 384);

/// Names are in lower case, and no value has a control character other than the tab: no line can be injected. Bytes that are
/// not UTF-8 are replaced.
#[derive(Clone, Default)]
pub struct Fields {
    lines: String,
    spans: Vec<Span>,
    /// A bit for each known name that occurs, and for each that occurs again.
    present: u32,
    repeated: u32,
}

/// Where a line and its parts are.
#[derive(Clone)]
struct Span {
    known: Option<FieldName>,
    start: usize,
    colon: usize,
    value: Range<usize>,
}

/// One line of [`Fields`].
#[derive(Clone, Copy)]
pub struct Field<'a> {
    lines: &'a str,
    span: &'a Span,
}

impl<'a> Field<'a> {
    #[inline]
    pub fn known(self) -> Option<FieldName> {
        self.span.known
    }
    #[inline]
    pub fn name(self) -> &'a str {
        &self.lines[self.span.start..self.span.colon]
    }
    #[inline]
    pub fn value(self) -> &'a str {
        &self.lines[self.span.value.clone()]
    }
}

impl Fields {
    /// Reads at most `fields_max` lines, each with its CRLF.
    pub(super) fn parse(bytes: &[u8], fields_max: usize) -> Result<Self, Malformed> {
        let (mut lines, mut start) = (bytes.to_vec(), 0);
        let mut fields = Self {
            spans: Vec::with_capacity(USUAL.0),
            ..Self::default()
        };
        while let Some(line) = lines.get_mut(start..).filter(|rest| !rest.is_empty()) {
            if fields.spans.len() >= fields_max {
                return Err(Malformed::TooLarge);
            }
            let (known, name_bytes) = match FieldName::of_line(line) {
                Some((name, bytes)) => (Some(name), bytes),
                None => (None, lower_token(line)),
            };
            let ([_, ..], [b':', rest @ ..]) = line.split_at(name_bytes) else {
                return Err(Malformed::Line);
            };
            let value_bytes = match known {
                Some(FieldName::Authorization) => long_text_bytes(rest),
                _ => text_bytes(rest),
            };
            let (padded, [b'\r', b'\n', ..]) = rest.split_at(value_bytes) else {
                return Err(Malformed::Line);
            };
            let (colon, value) = (start + name_bytes, padded.trim_ascii_start());
            let end = colon + 1 + padded.len();
            let value = end - value.len()..end - value.len() + value.trim_ascii_end().len();
            fields.note(Span {
                known,
                start,
                colon,
                value,
            });
            start = end + 2;
        }
        match String::from_utf8(lines) {
            Ok(lines) => Ok(Self { lines, ..fields }),
            Err(_) => Self::parse(String::from_utf8_lossy(bytes).as_bytes(), fields_max),
        }
    }

    /// All lines, each with its CRLF.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.lines
    }

    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Field<'_>> {
        self.spans.iter().map(|span| Field {
            lines: &self.lines,
            span,
        })
    }

    #[inline]
    pub fn contains(&self, name: FieldName) -> bool {
        self.present & name.bit() != 0
    }

    #[inline]
    pub fn is_repeated(&self, name: FieldName) -> bool {
        self.repeated & name.bit() != 0
    }

    /// The first value with this name.
    #[inline]
    pub fn get(&self, name: FieldName) -> Option<&str> {
        self.contains(name).then(|| self.all(name).next())?
    }

    #[inline]
    pub fn all(&self, name: FieldName) -> impl Iterator<Item = &str> {
        self.iter()
            .filter(move |field| field.known() == Some(name))
            .map(Field::value)
    }

    /// The first value with any name, in any case.
    pub fn named(&self, name: &str) -> Option<&str> {
        self.iter()
            .find(|field| field.name().eq_ignore_ascii_case(name))
            .map(Field::value)
    }

    /// Whether a field that is a list has this element, in any case.
    #[inline]
    pub fn lists(&self, name: FieldName, element: &str) -> bool {
        let is_element = |part: &[u8]| part.trim_ascii().eq_ignore_ascii_case(element.as_bytes());
        self.contains(name)
            && self
                .all(name)
                .any(|list| list.as_bytes().split(|&byte| byte == b',').any(is_element))
    }

    /// Replaces all values with this name. A value that no field can have is left out.
    // Inlining lets the compiler check the values that are constants, which most are.
    #[inline(always)]
    pub fn insert(&mut self, name: FieldName, value: &str) {
        self.remove(name);
        if text_bytes(value.as_bytes()) == value.len() {
            let start = self.begin_line();
            self.lines.push_str(name.before_value());
            self.lines.push_str(value);
            self.end_line(Some(name), start, name.as_str().len());
        }
    }

    /// Like [`Self::insert`], but without moving a line if the value is the end of the present one.
    pub fn shorten(&mut self, name: FieldName, value: &str) {
        const BLANKS: &str = "                                ";
        let is_once = !self.is_repeated(name);
        if let Some(span) = self.spans.iter_mut().find(|span| span.known == Some(name))
            && let Some(gone) = self.lines[span.value.clone()].strip_suffix(value)
            && let Some(blanks) = BLANKS.get(..gone.len()).filter(|_| is_once)
        {
            let start = span.value.start;
            span.value.start += blanks.len();
            return self.lines.replace_range(start..span.value.start, blanks);
        }
        self.insert(name, value);
    }

    /// The same for any name, in any case.
    pub fn insert_named(&mut self, name: &str, value: &str) {
        if self.named(name).is_some() {
            self.retain(|field| !field.name().eq_ignore_ascii_case(name));
        }
        self.append_named(name, value);
    }

    /// Adds a line, unless no field can have this name or this value.
    pub fn append_named(&mut self, name: &str, value: &str) {
        if !name.is_empty()
            && name.bytes().all(is_token)
            && text_bytes(value.as_bytes()) == value.len()
        {
            let name = name.to_ascii_lowercase();
            self.push(FieldName::of(name.as_bytes()), &name, value);
        }
    }

    /// Adds a line of another message.
    #[inline]
    pub fn append(&mut self, field: Field<'_>) {
        let Span {
            known,
            start,
            colon,
            ref value,
        } = *field.span;
        if value.start != colon + 2 || field.lines.as_bytes().get(colon + 1) != Some(&b' ') {
            return self.push(known, field.name(), field.value());
        }
        let own_start = self.begin_line();
        self.lines.push_str(&field.lines[start..value.end]);
        self.end_line(known, own_start, colon - start);
    }

    #[inline]
    pub fn remove(&mut self, name: FieldName) {
        if self.contains(name) {
            self.retain(|field| field.known() != Some(name));
        }
    }

    #[inline(never)]
    pub fn retain(&mut self, keeps: impl Fn(&Field<'_>) -> bool) {
        *self = self.iter().filter(keeps).collect();
    }

    fn push(&mut self, known: Option<FieldName>, name: &str, value: &str) {
        let start = self.begin_line();
        self.lines.extend([name, ": ", value]);
        self.end_line(known, start, name.len());
    }

    #[inline]
    fn begin_line(&mut self) -> usize {
        if self.spans.capacity() == 0 {
            self.make_room();
        }
        self.lines.len()
    }

    #[inline(never)]
    fn make_room(&mut self) {
        (self.spans, self.lines) = (Vec::with_capacity(USUAL.0), String::with_capacity(USUAL.1));
    }

    /// After the name, a colon, one blank and the value were written from `start` on.
    #[inline(always)]
    fn end_line(&mut self, known: Option<FieldName>, start: usize, name_bytes: usize) {
        let (colon, end) = (start + name_bytes, self.lines.len());
        self.lines.push_str("\r\n");
        self.note(Span {
            known,
            start,
            colon,
            value: colon + 2..end,
        });
    }

    #[inline]
    fn note(&mut self, span: Span) {
        let bit = span.known.map_or(0, FieldName::bit);
        self.repeated |= self.present & bit;
        self.present |= bit;
        self.spans.push(span);
    }
}

impl<'a> FromIterator<Field<'a>> for Fields {
    fn from_iter<I: IntoIterator<Item = Field<'a>>>(lines: I) -> Self {
        let mut fields = Self::default();
        lines.into_iter().for_each(|field| fields.append(field));
        fields
    }
}

impl<'a, V: AsRef<str>> FromIterator<(&'a str, V)> for Fields {
    fn from_iter<I: IntoIterator<Item = (&'a str, V)>>(pairs: I) -> Self {
        let mut fields = Self::default();
        pairs
            .into_iter()
            .for_each(|(name, value)| fields.append_named(name, value.as_ref()));
        fields
    }
}

/// Names only: values may be secrets.
impl fmt::Debug for Fields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.iter().map(Field::name))
            .finish()
    }
}

/// RFC 9110 §5.6.2
pub(super) const fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric()
        || matches!(byte, b'!' | b'#'..=b'\'' | b'*' | b'+' | b'-' | b'.' | b'^'..=b'`' | b'|' | b'~')
}

/// What a value may consist of (RFC 9110 §5.5).
#[inline]
pub(super) fn is_text(byte: u8) -> bool {
    !byte.is_ascii_control() || byte == b'\t'
}

/// Whether the line begins with this name and a colon; the name is then in lower case. `name` has four bytes or more, each a
/// lower-case letter or a hyphen.
#[inline(always)]
fn lower_name(line: &mut [u8], name: &[u8]) -> bool {
    let Some((own, [b':', ..])) = line.split_at_mut_checked(name.len()) else {
        return false;
    };
    // Only letters have bit 6, and their cases differ in bit 5.
    let is_same = |own: &[u8; 4], name: &[u8; 4]| {
        let name = u32::from_ne_bytes(*name);
        u32::from_ne_bytes(*own) | (name & 0x4040_4040) >> 1 == name
    };
    let words = own.as_chunks().0.iter().zip(name.as_chunks().0);
    let last = own.last_chunk().zip(name.last_chunk());
    let mut is_it = last.is_some_and(|(own, name)| is_same(own, name));
    for (own, name) in words {
        is_it &= is_same(own, name);
    }
    if is_it {
        own.copy_from_slice(name);
    }
    is_it
}

/// Puts the token at the beginning into lower case, and returns its length.
fn lower_token(bytes: &mut [u8]) -> usize {
    static LOWER: [u8; 256] = {
        let (mut table, mut byte) = ([0; 256], 0_u8);
        while byte.is_ascii() {
            if is_token(byte) {
                table[byte as usize] = byte.to_ascii_lowercase();
            }
            byte += 1;
        }
        table
    };
    for (at, byte) in bytes.iter_mut().enumerate() {
        match LOWER[usize::from(*byte)] {
            0 => return at,
            lower => *byte = lower,
        }
    }
    bytes.len()
}

/// [`text_bytes`] for a value that often has a thousand bytes: a provider's token.
fn long_text_bytes(bytes: &[u8]) -> usize {
    // Without a branch for each byte, so that the compiler uses vectors. Adding one makes 0x7f and what follows it negative.
    let is_plain = |block: &&[u8; 64]| {
        let each = block
            .iter()
            .map(|byte| byte.wrapping_add(1).cast_signed() > 0x20);
        each.fold(true, |all, one| all & one)
    };
    let skipped = bytes.as_chunks().0.iter().take_while(is_plain).count() * 64;
    skipped + text_bytes(&bytes[skipped..])
}

/// How many bytes at the beginning are text.
#[inline(always)]
pub(super) fn text_bytes(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let mut skipped = 0;
    for word in bytes.as_chunks().0 {
        // Eight at a time. Subtracting from a byte below 0x20, or adding to 0x7f, sets its high bit. A carry, or a byte beyond
        // ASCII, may end this loop too early, but never too late.
        let word = u64::from_le_bytes(*word);
        let unusual =
            (word | word.wrapping_sub(ONES * 0x20) | word.wrapping_add(ONES)) & (ONES * 0x80);
        if unusual != 0 {
            skipped += unusual.trailing_zeros() as usize / 8;
            break;
        }
        skipped += 8;
    }
    skipped
        + bytes[skipped..]
            .iter()
            .take_while(|&&byte| is_text(byte))
            .count()
}
