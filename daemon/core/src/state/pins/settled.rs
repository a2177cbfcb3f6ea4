//! The answers that settle doubts about tools (docs/src/postures.md). They are stored in the
//! document of a server's pins, so they reach every node as those do.

use super::document::{PinDocument, digest_of};
use proto::{admin::pins::Settlement, scan::Object};

/// Most settled definitions of one server. Beyond them the oldest is in doubt again.
const SETTLED_MAX: usize = 2_000;

/// The digest by which a doubt is settled. It leaves out `execution`, which only one era shows, so
/// that one answer holds for the clients of both.
pub fn digest_in_any_era(json: &[u8]) -> String {
    digest_of(&Object::edited_valid(json, |tool| tool.remove("execution")))
}

impl PinDocument {
    pub fn settled(&self) -> &[Settlement] {
        &self.settled
    }

    pub fn is_settled(&self, tool: &str, digest: &str) -> bool {
        self.settled
            .iter()
            .any(|own| own.digest == digest && own.tool == tool)
    }

    /// Whether it has the definition that an answer is about.
    pub fn has_form(&self, answer: &Settlement) -> bool {
        self.forms_of(&answer.tool)
            .any(|form| digest_in_any_era(form.as_bytes()) == answer.digest)
    }

    pub(super) fn settle(&mut self, answer: &Settlement) {
        if self.is_settled(&answer.tool, &answer.digest) {
            return;
        }
        if self.settled.len() >= SETTLED_MAX {
            self.settled.remove(0);
        }
        self.settled.push(answer.clone());
    }

    pub(super) fn unsettle(&mut self, tool: &str) -> bool {
        self.settled.extract_if(.., |own| own.tool == tool).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn answers_are_left_out_while_there_are_none_and_the_oldest_makes_room() {
        let mut document = PinDocument::new("s");
        assert!(json!(document).get("settled").is_none());
        let digest = |number: usize| format!("{number:032x}");
        for number in 0..=SETTLED_MAX {
            document.settle(&Settlement::new("a", &digest(number), 0).unwrap());
        }
        assert!(!document.is_settled("a", &digest(0)) && document.is_settled("a", &digest(1)));
    }
}
