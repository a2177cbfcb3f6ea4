//! Edits a list under a top-level key of any document, and leaves its other bytes as they are.

use super::{
    Refusal,
    text::{Obstacle, Step, Text},
    value, with_line_feeds,
};
use proto::doc::{self, Node};

pub struct TopList {
    document: Text,
    key: Step<'static>,
}

impl TopList {
    pub fn read(text: &str, key: &'static str) -> Result<Self, Refusal> {
        let text = with_line_feeds(text.trim_start_matches('\u{feff}'));
        let root = doc::read(&text).map_err(|_| Obstacle::Layout)?.root;
        Ok(Self {
            document: Text { text, root },
            key: Step::Field(key),
        })
    }

    pub fn items(&self) -> &[Node] {
        value::items(self.document.get(&[self.key]))
    }

    /// Returns the text with these further items.
    pub fn with(mut self, more: &[Node]) -> Result<String, Refusal> {
        // Whoever has deleted the last item by hand has left a key without a list.
        if self.items().is_empty() {
            self.document.remove(&[self.key])?;
        }
        self.document
            .extend(&[self.key], value::list(more.iter().cloned()), &[])?;
        Ok(self.document.text)
    }

    /// Returns the text without the items at some indexes. The key goes with the last item.
    pub fn without(mut self, goes: impl Fn(usize) -> bool) -> Result<String, Refusal> {
        let all = 0..self.items().len();
        if all.clone().all(&goes) {
            self.document.remove(&[self.key])?;
        } else {
            for at in all.rev().filter(|&at| goes(at)) {
                self.document.remove(&[self.key, Step::Item(at)])?;
            }
        }
        Ok(self.document.text)
    }
}
