//! Reads JSON strictly (RFC 8259). All keys of an object must differ.
//!
//! It is not recursive but has a stack of its own, so that no configured depth can overflow the thread's stack.

use super::{
    Bounds, KnownList,
    duplicates::Key,
    keys::Keys,
    plain::{self, CHUNK, Kernel, StringEnd, between, window},
    position::Position,
    reason::{Fault, Reason},
    routing::is_proto,
    text,
    value::Type,
};
use std::{borrow::Cow, marker::PhantomData};

/// A string or key as written in the body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text<'a> {
    /// The bytes between its quotes.
    pub raw: &'a [u8],
    /// Whether it is written with escapes.
    pub escaped: bool,
    /// Where its opening quote is.
    pub at: usize,
}

impl<'a> Text<'a> {
    /// The unescaped bytes; they may not have been validated as UTF-8 yet.
    #[inline(always)]
    pub(super) fn meaning(&self) -> Cow<'a, [u8]> {
        if self.escaped {
            text::unescape_bytes(self.raw).unwrap_or_default()
        } else {
            Cow::Borrowed(self.raw)
        }
    }

    pub(super) fn decoded(&self) -> Result<Cow<'a, str>, Fault> {
        let raw = std::str::from_utf8(self.raw);
        let raw = raw.map_err(|e| Fault::new(Reason::Encoding, self.at + 1 + e.valid_up_to()))?;
        if !self.escaped {
            return Ok(Cow::Borrowed(raw));
        }
        text::unescape(raw).ok_or(Fault::new(Reason::Syntax, self.at))
    }
}

/// The position of a string.
#[derive(Clone, Copy, Debug)]
struct StringSpan {
    at: usize,
    end: StringEnd,
}

impl StringSpan {
    #[inline(always)]
    fn of(self, bytes: &[u8]) -> Text<'_> {
        Text {
            raw: between(bytes, self.at + 1, self.end.at()),
            escaped: self.end.escaped(),
            at: self.at,
        }
    }
}

/// A cursor over one body.
#[derive(Debug)]
pub(super) struct Reader<'a, K> {
    here: Position<'a>,
    depth: usize,
    depth_max: usize,
    keys: Keys,
    /// The range from the first to the last string that is not ASCII: it is validated as UTF-8 at the end.
    wide: Option<(usize, usize)>,
    kernel: PhantomData<K>,
}

impl<'a, K: Kernel> Reader<'a, K> {
    #[inline(always)]
    pub(super) fn new(body: &'a [u8], bounds: &Bounds) -> Result<Self, Fault> {
        if body.starts_with(b"\xef\xbb\xbf") {
            return Err(Fault::new(Reason::Bom, 0));
        }
        let reader = Self {
            here: Position {
                bytes: body,
                at: K::space(body, 0),
            },
            depth: 0,
            depth_max: bounds.depth_max,
            keys: Keys::new(bounds.keys_object_max, bounds.keys_body_max),
            wide: None,
            kernel: PhantomData,
        };
        if reader.peek().is_none() {
            return Err(Fault::new(Reason::Empty, 0));
        }
        Ok(reader)
    }

    pub(super) fn at(&self) -> usize {
        self.here.at
    }

    /// The bytes from `start` to the cursor.
    pub(super) fn since(&self, start: usize) -> &'a [u8] {
        between(self.here.bytes, start, self.here.at)
    }

    /// Checks that only white space is left, and that everything read was UTF-8. Outside strings all bytes are ASCII.
    #[inline(always)]
    pub(super) fn finish(&mut self) -> Result<(), Fault> {
        self.space();
        if self.peek().is_some() {
            return self.refuse(Reason::Trailing);
        }
        let Some((start, end)) = self.wide else {
            return Ok(());
        };
        let wide = self.here.bytes.get(start..end).unwrap_or_default();
        match simdutf8::basic::from_utf8(wide) {
            Ok(_) => Ok(()),
            Err(_) => self.refuse(Reason::Encoding),
        }
    }

    /// The type of the value at the cursor.
    #[inline(always)]
    pub(super) fn kind(&self) -> Result<Type, Fault> {
        Ok(match self.peek() {
            Some(b'{') => Type::Object,
            Some(b'[') => Type::Array,
            Some(b'"') => Type::String,
            Some(b't' | b'f') => Type::Bool,
            Some(b'n') => Type::Null,
            Some(b'-' | b'0'..=b'9') => Type::Number,
            _ => return self.unexpected(),
        })
    }

    #[inline(always)]
    fn peek(&self) -> Option<u8> {
        self.here.peek()
    }

    #[inline(always)]
    fn refuse<T>(&self, reason: Reason) -> Result<T, Fault> {
        self.here.refuse(reason)
    }

    #[inline(always)]
    fn unexpected<T>(&self) -> Result<T, Fault> {
        self.here.unexpected()
    }

    #[inline(always)]
    fn space(&mut self) {
        self.here.token::<K>();
    }

    /// Reads a number; returns whether it is written as an integer.
    #[inline(always)]
    pub(super) fn number(&mut self) -> Result<bool, Fault> {
        self.here.number()
    }

    /// Reads the string at the cursor.
    #[inline(always)]
    pub(super) fn string(&mut self) -> Result<Text<'a>, Fault> {
        let Position { bytes, at } = self.here;
        if self.peek() != Some(b'"') {
            return self.unexpected();
        }
        let end = match K::short_string(bytes, at + 1) {
            Some(end) => StringEnd::new(end, false, false),
            None => self.long_string(at + 1)?,
        };
        self.here.at = end.at() + 1;
        Ok(StringSpan { at, end }.of(bytes))
    }

    /// The end of any string whose contents begin at `start`.
    #[inline(always)]
    fn long_string(&mut self, start: usize) -> Result<StringEnd, Fault> {
        let Some(end) = K::long_string(self.here.bytes, start) else {
            return Err(not_a_string(self.here.bytes, start));
        };
        if end.wide() {
            let first = self.wide.map_or(start, |(first, _)| first);
            self.wide = Some((first, end.at()));
        }
        Ok(end)
    }

    /// Reads a key and its colon, with the white space before each.
    #[inline(always)]
    fn key(&mut self, here: &mut Position<'a>) -> Result<Text<'a>, Fault> {
        if !here.finds::<K>(b'"') {
            return here.unexpected();
        }
        let at = here.at;
        if let Some((raw, key)) = short_key::<K>(here.bytes, at) {
            if !self.keys.push(key) {
                return here.refuse(Reason::TooManyKeys);
            }
            here.at += raw.len() + 3;
            let escaped = false;
            return Ok(Text { raw, escaped, at });
        }
        let end = self.any_key(at)?;
        here.at = self.here.at;
        Ok(StringSpan { at, end }.of(here.bytes))
    }

    /// Reads the key whose opening quote is `at`, however it is written, and moves the cursor behind its colon.
    #[inline(never)]
    fn any_key(&mut self, at: usize) -> Result<StringEnd, Fault> {
        let end = self.long_string(at + 1)?;
        if self.keys.is_full() {
            return Err(Fault::new(Reason::TooManyKeys, at));
        }
        let meaning = StringSpan { at, end }.of(self.here.bytes).meaning();
        // Only an escape can produce this character: an unescaped one is a control character.
        if end.escaped() && meaning.contains(&0) {
            return Err(Fault::new(Reason::NulKey, at));
        }
        self.keys.push(Key::new(at, &meaning));
        self.here.at = end.at() + 1;
        if !self.here.finds::<K>(b':') {
            return self.unexpected();
        }
        self.here.at += 1;
        Ok(end)
    }

    /// Enters an array or object; returns the first byte inside it.
    #[inline(always)]
    fn enter_here(&mut self) -> Result<u8, Fault> {
        if self.depth >= self.depth_max {
            return self.refuse(Reason::TooDeep);
        }
        self.depth += 1;
        self.here.at += 1;
        Ok(self.here.token::<K>())
    }

    fn leave_here(&mut self) {
        self.depth -= 1;
        self.here.at += 1;
    }

    /// After a member or element: returns whether another one follows.
    #[inline(always)]
    fn another(&mut self, close: u8) -> Result<bool, Fault> {
        match self.here.token::<K>() {
            b',' => {
                self.here.at += 1;
                self.space();
                Ok(true)
            }
            byte if byte == close => Ok(false),
            _ => self.unexpected(),
        }
    }

    /// Reads an object. `member` is called before every value and must read exactly that value. It may be called twice
    /// for one key: duplicates are refused when the object ends.
    #[inline(always)]
    pub(super) fn object(
        &mut self,
        member: impl FnMut(&mut Self, Text<'a>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.members(member)
            .map_err(|fault| self.keys.first_fault(self.here.bytes, fault))
    }

    #[inline(always)]
    fn members(
        &mut self,
        mut member: impl FnMut(&mut Self, Text<'a>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut more = self.enter_here()? != b'}';
        self.keys.enter(self.depth);
        while more {
            let mut here = self.here;
            let key = self.key(&mut here)?;
            here.token::<K>();
            self.here.at = here.at;
            member(self, key)?;
            more = self.another(b'}')?;
        }
        self.leave_here();
        self.keys.leave(self.here.bytes)
    }

    /// Reads an array. `element` must read exactly one element. Returns their number.
    pub(super) fn array(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<usize, Fault> {
        let mut count = 0;
        let mut more = self.enter_here()? != b']';
        while more {
            count += 1;
            element(self)?;
            more = self.another(b']')?;
        }
        self.leave_here();
        Ok(count)
    }

    /// Skips any value. Unless `free`, the key `__proto__` is refused at every depth.
    #[inline(always)]
    pub(super) fn value(&mut self, free: bool) -> Result<&'a [u8], Fault> {
        let start = self.here.at;
        self.here.at = match self.peek() {
            Some(b'{' | b'[') => self
                .pass_nested(self.here.bytes, free)
                .map_err(|fault| self.keys.first_fault(self.here.bytes, fault))?,
            _ => self.pass_scalar()?,
        };
        Ok(self.since(start))
    }

    /// Skips the `tools` of a server's result, by one comparison if they were accepted before.
    #[inline(never)]
    pub(super) fn tools(&mut self) -> Result<&'a [u8], Fault> {
        if !K::KEEPS_LISTS || self.peek() != Some(b'[') {
            return self.value(true);
        }
        let start = self.here.at;
        let room = (self.depth_max - self.depth, self.keys.object_max());
        let keys_left = self.keys.left();
        let known = self
            .here
            .bytes
            .get(start..)
            .and_then(KnownList::at_start_of);
        match known {
            Some(list) if list.room == room && list.keys <= keys_left => {
                self.keys.pass(list.keys);
                self.here.at += list.bytes.len();
                Ok(self.since(start))
            }
            Some(_) => self.value(true),
            None => {
                let array = self.value(true)?;
                KnownList::remember(array, room, keys_left - self.keys.left());
                Ok(array)
            }
        }
    }

    /// Returns the position behind the string, number or word at the cursor.
    #[inline(never)]
    fn pass_scalar(&mut self) -> Result<usize, Fault> {
        let mut here = self.here;
        self.scalar(here.byte(), &mut here)?;
        Ok(here.at)
    }

    #[inline(always)]
    fn scalar(&mut self, first: u8, here: &mut Position<'a>) -> Result<(), Fault> {
        match first {
            b'"' => {
                let start = here.at + 1;
                here.at = 1 + match K::short_string(here.bytes, start) {
                    Some(end) => end,
                    None => self.long_string(start)?.at(),
                };
                Ok(())
            }
            b'0'..=b'9' => here.unsigned(first).map(drop),
            b'-' => here.number().map(drop),
            b'n' => here.word(b"null"),
            b't' => here.word(b"true"),
            b'f' => here.word(b"false"),
            _ => here.unexpected(),
        }
    }

    /// Returns the position behind the array or object at the cursor. The body is an argument so that it stays in
    /// registers.
    #[inline(never)]
    fn pass_nested(&mut self, bytes: &'a [u8], free: bool) -> Result<usize, Fault> {
        let mut here = Position { bytes, ..self.here };
        let mut depth = self.depth;
        let mut in_object = false;
        loop {
            if in_object {
                let key = self.key(&mut here)?;
                if !free && is_proto(&key) {
                    return Err(Fault::new(Reason::ProtoKey, key.at));
                }
            }
            match here.token::<K>() {
                // `scalar` reads numbers too, but it comes to them after four more comparisons.
                first if first.is_ascii_digit() => drop(here.unsigned(first)?),
                open @ (b'{' | b'[') => {
                    if depth >= self.depth_max {
                        return here.refuse(Reason::TooDeep);
                    }
                    here.at += 1;
                    // In ASCII, both closing brackets come two places after their opening ones.
                    if here.token::<K>() != open + 2 {
                        depth += 1;
                        in_object = open == b'{';
                        if in_object {
                            self.keys.enter(depth);
                        }
                        continue;
                    }
                    here.at += 1;
                    if depth == self.depth {
                        return Ok(here.at);
                    }
                }
                first => self.scalar(first, &mut here)?,
            }
            // The compiler may load all that the next loop needs before its first test. Most values
            // end no object, so they are spared that.
            if here.finds::<K>(b',') {
                here.at += 1;
                continue;
            }
            // The array or object around the value has ended, and perhaps also those around that.
            loop {
                match here.peek() {
                    Some(b'}') if in_object => self.keys.leave(bytes)?,
                    Some(b']') if !in_object => {}
                    _ => return here.unexpected(),
                }
                here.at += 1;
                depth -= 1;
                if depth == self.depth {
                    return Ok(here.at);
                }
                in_object = self.keys.depth() == depth;
                if here.finds::<K>(b',') {
                    break;
                }
            }
            here.at += 1;
        }
    }
}

/// The key whose opening quote is `at`, if it is a [`Kernel::short_string`] with a colon directly behind it.
#[inline(always)]
fn short_key<K: Kernel>(bytes: &[u8], at: usize) -> Option<(&[u8], Key)> {
    let window: &[u8; CHUNK + 2] = window(bytes, at + 1)?;
    let chunk = window.first_chunk()?;
    let (raw, rest) = window.split_at_checked(K::ascii_run(chunk))?;
    (rest.first_chunk() == Some(b"\":")).then(|| (raw, Key::short(at, chunk, raw.len())))
}

#[cold]
#[inline(never)]
fn not_a_string(bytes: &[u8], start: usize) -> Fault {
    let (reason, at) = plain::fault(bytes, start);
    Fault::new(reason, at)
}
