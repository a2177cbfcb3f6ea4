//! The keys of the objects that are open, and their bounds.
//!
//! Reading a key only notes where it is. An object is searched for duplicates when it ends: the number of its keys is
//! then known, and the search is one short loop. A body is refused for the first thing that is wrong with it, so any
//! other refusal must go through [`Keys::first_fault`].

use super::{
    duplicates::{self, Key},
    reason::{Fault, Reason},
};
use std::{cell::RefCell, mem};

/// Each thread keeps memory for this many keys for its next body, 256 KiB, and for this many nested objects.
const KEYS_KEPT: usize = 16_384;
const OUTER_KEPT: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
struct OpenObject {
    /// The index of its first key on the stack.
    first: usize,
    depth: usize,
}

thread_local! {
    static KEPT: RefCell<(Vec<Key>, Vec<OpenObject>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}

#[derive(Debug)]
pub(super) struct Keys {
    /// The keys of all open objects, innermost last.
    stack: Vec<Key>,
    open: OpenObject,
    /// The objects around the innermost one.
    outer: Vec<OpenObject>,
    object_max: usize,
    /// The most keys of a body, less those of the objects that have ended.
    stack_max: usize,
    /// The smaller of the two: while the stack is shorter, no bound is reached.
    unchecked_max: usize,
}

impl Drop for Keys {
    fn drop(&mut self) {
        if self.stack.capacity() <= KEYS_KEPT && self.outer.capacity() <= OUTER_KEPT {
            self.stack.clear();
            self.outer.clear();
            self.swap_with_kept();
        }
    }
}

impl Keys {
    #[inline(always)]
    pub(super) fn new(object_max: usize, body_max: usize) -> Self {
        let mut keys = Self {
            stack: Vec::new(),
            open: OpenObject::default(),
            outer: Vec::new(),
            object_max,
            stack_max: body_max,
            unchecked_max: object_max.min(body_max),
        };
        keys.swap_with_kept();
        keys
    }

    #[inline(always)]
    fn swap_with_kept(&mut self) {
        // This fails only while the thread ends.
        let _ = KEPT.try_with(|kept| {
            let (stack, outer) = &mut *kept.borrow_mut();
            mem::swap(stack, &mut self.stack);
            mem::swap(outer, &mut self.outer);
        });
    }

    /// An object begins at this depth.
    #[inline(always)]
    pub(super) fn enter(&mut self, depth: usize) {
        self.outer.push(self.open);
        let first = self.stack.len();
        self.open = OpenObject { first, depth };
    }

    /// How deep the innermost open object is nested; 0 when none is open.
    #[inline(always)]
    pub(super) fn depth(&self) -> usize {
        self.open.depth
    }

    /// Adds the next key of the innermost object; `false` if it would be one too many.
    #[inline(always)]
    pub(super) fn push(&mut self, key: Key) -> bool {
        let held = self.stack.len();
        if held >= self.unchecked_max {
            std::hint::cold_path();
            if self.is_full() {
                return false;
            }
        }
        self.stack.push(key);
        true
    }

    /// Whether the innermost object or the body has as many keys as it may.
    #[inline(always)]
    pub(super) fn is_full(&self) -> bool {
        let held = self.stack.len();
        held >= self.stack_max || held - self.open.first >= self.object_max
    }

    pub(super) fn object_max(&self) -> usize {
        self.object_max
    }

    /// How many more keys the body may have.
    pub(super) fn left(&self) -> usize {
        self.stack_max.saturating_sub(self.stack.len())
    }

    /// Counts the keys of objects that are not read. At least so many must be left.
    pub(super) fn pass(&mut self, count: usize) {
        self.stack_max -= count;
        self.unchecked_max = self.object_max.min(self.stack_max);
    }

    /// The innermost object ends. It is refused if it has a key twice.
    #[inline(always)]
    pub(super) fn leave(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        let keys = &self.stack[self.open.first..];
        let duplicate = duplicates::first(bytes, keys).map(|key| key.at);
        self.stack_max -= keys.len();
        self.unchecked_max = self.object_max.min(self.stack_max);
        self.stack.truncate(self.open.first);
        self.open = self.outer.pop().unwrap_or_default();
        match duplicate {
            None => Ok(()),
            Some(at) => Err(Fault::new(Reason::DuplicateKey, at)),
        }
    }

    /// Ends all objects after a fault. Their keys were read before it, so the first duplicate among them takes its place.
    #[cold]
    pub(super) fn first_fault(&mut self, bytes: &[u8], mut fault: Fault) -> Fault {
        while !self.outer.is_empty() {
            fault = self.leave(bytes).err().unwrap_or(fault);
        }
        fault
    }
}
