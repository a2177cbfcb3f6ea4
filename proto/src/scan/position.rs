//! Reads the tokens that need no memory: white space, numbers, `true`, `false` and `null`.

use super::{
    plain::{Kernel, window},
    reason::{Fault, Reason},
};

/// A position in the body, small enough to stay in registers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position<'a> {
    pub bytes: &'a [u8],
    pub at: usize,
}

impl<'a> Position<'a> {
    /// The next byte.
    #[inline(always)]
    pub(super) fn peek(self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    // The refusals are inlined, so that the compiler sees that they never return `Ok`.
    #[inline(always)]
    pub(super) fn refuse<T>(self, reason: Reason) -> Result<T, Fault> {
        std::hint::cold_path();
        Err(Fault::new(reason, self.at))
    }

    #[inline(always)]
    pub(super) fn unexpected<T>(self) -> Result<T, Fault> {
        Err(self.fault())
    }

    #[cold]
    #[inline(never)]
    fn fault(self) -> Fault {
        match self.peek() {
            None => Fault::new(Reason::Truncated, self.at),
            Some(_) => Fault::new(Reason::Syntax, self.at),
        }
    }

    /// The next byte; at the end 0, which begins no token.
    #[inline(always)]
    pub(super) fn byte(self) -> u8 {
        self.peek().unwrap_or(0)
    }

    /// Skips white space, and returns the [`Self::byte`] behind it.
    #[inline(always)]
    pub(super) fn token<K: Kernel>(&mut self) -> u8 {
        let mut byte = self.byte();
        if byte > b' ' {
            return byte;
        }
        // Printers write one space, or a line break and an indent.
        if byte == b' ' {
            self.at += 1;
        } else if byte == b'\n' {
            self.at += 1;
            self.indent();
        }
        byte = self.byte();
        if byte > b' ' {
            return byte;
        }
        std::hint::cold_path();
        self.at = K::space(self.bytes, self.at);
        self.byte()
    }

    /// Skips white space; returns whether this byte follows.
    #[inline(always)]
    pub(super) fn finds<K: Kernel>(&mut self, byte: u8) -> bool {
        self.peek() == Some(byte) || self.token::<K>() == byte
    }

    #[inline(always)]
    fn indent(&mut self) {
        while window(self.bytes, self.at) == Some(b"  ") {
            self.at += 2;
        }
    }

    #[inline(always)]
    pub(super) fn word<const N: usize>(&mut self, word: &[u8; N]) -> Result<(), Fault> {
        if window(self.bytes, self.at) == Some(word) {
            self.at += N;
            return Ok(());
        }
        Err(self.misspelt(word))
    }

    #[cold]
    #[inline(never)]
    fn misspelt(mut self, word: &[u8]) -> Fault {
        for &byte in word {
            if self.peek() != Some(byte) {
                break;
            }
            self.at += 1;
        }
        self.fault()
    }

    #[inline(always)]
    fn digits(&mut self) -> Result<(), Fault> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        if self.at == start {
            return self.unexpected();
        }
        Ok(())
    }

    /// Reads a number; returns whether it is written as an integer.
    #[inline(always)]
    pub(super) fn number(&mut self) -> Result<bool, Fault> {
        if self.peek() == Some(b'-') {
            self.at += 1;
        }
        match self.byte() {
            first @ b'0'..=b'9' => self.unsigned(first),
            _ => self.unexpected(),
        }
    }

    /// Like [`Self::number`], at the digit `first`.
    #[inline(always)]
    pub(super) fn unsigned(&mut self, first: u8) -> Result<bool, Fault> {
        self.at += 1;
        let mut next = self.byte();
        if next.is_ascii_digit() && first != b'0' {
            while next.is_ascii_digit() {
                self.at += 1;
                next = self.byte();
            }
        }
        // Most numbers end at a comma, which comes before these three in ASCII.
        if next > b',' && matches!(next, b'.' | b'e' | b'E') {
            self.at = self.fraction()?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns the position behind the fraction and the exponent.
    #[inline(never)]
    fn fraction(mut self) -> Result<usize, Fault> {
        if self.peek() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.peek() {
            self.at += 1;
            if let Some(b'+' | b'-') = self.peek() {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(self.at)
    }
}
