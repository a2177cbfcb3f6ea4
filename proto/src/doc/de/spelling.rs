//! Remembers where the reader has taken a key or a value for another spelling of it.

use super::address;
use crate::doc::{Entry, Node, Value};
use std::{cell::RefCell, collections::HashMap};

/// The usual spellings of what was written otherwise, by the address of the value's node.
#[derive(Default)]
pub(super) struct Spellings {
    keys: RefCell<HashMap<usize, String>>,
    values: RefCell<HashMap<usize, Value>>,
}

impl Spellings {
    pub(super) fn note_key(&self, entry: &Entry, usual: &str) {
        if entry.key != usual {
            let mut keys = self.keys.borrow_mut();
            keys.insert(address(&entry.value), usual.to_owned());
        }
    }

    pub(super) fn note_value(&self, node: &Node, usual: Value) {
        if node.value != usual {
            self.values.borrow_mut().insert(address(node), usual);
        }
    }

    /// A copy of the node that was read, in the usual spelling.
    pub(super) fn applied_to(&self, node: &Node) -> Node {
        let value = match &node.value {
            Value::List(items) => {
                Value::List(items.iter().map(|item| self.applied_to(item)).collect())
            }
            Value::Map(entries) => {
                let respelled = entries.iter().map(|entry| Entry {
                    key: self.key_of(entry, entries),
                    key_at: entry.key_at,
                    value: self.applied_to(&entry.value),
                });
                Value::Map(respelled.collect())
            }
            scalar => {
                let values = self.values.borrow();
                values.get(&address(node)).unwrap_or(scalar).clone()
            }
        };
        Node { at: node.at, value }
    }

    /// A key that is given in two spellings is an error, which one spelling would hide.
    fn key_of(&self, entry: &Entry, siblings: &[Entry]) -> String {
        let is_twin = |other: &&Entry| other.key.eq_ignore_ascii_case(&entry.key);
        match self.keys.borrow().get(&address(&entry.value)) {
            Some(usual) if siblings.iter().filter(is_twin).count() == 1 => usual.clone(),
            Some(_) | None => entry.key.clone(),
        }
    }
}
