//! Stands in for vector instructions on processors that have no module of their own.

use crate::scan::plain::{Chunk, Kernel, Plain, StringEnd};

pub(super) fn name() -> &'static str {
    "portable"
}

pub(super) fn ascii_run(chunk: &Chunk) -> usize {
    Plain::ascii_run(chunk)
}

pub(super) fn space_run(chunk: &Chunk) -> usize {
    Plain::space(chunk, 0)
}

pub(super) fn string(bytes: &[u8], from: usize) -> Result<StringEnd, usize> {
    Plain::string(bytes, from).ok_or(from)
}
