//! What the table of weights may change of the plain verbs' verdict.
//!
//! It may recognise a read, disbelieve one, and doubt that a tool is harmless. It never outweighs
//! a verb that is known to act.

use super::{Signs, ToolClass::*, risk::not_sure, table::WeightTable};
use crate::policy::{Choice, Posture, Rating};

impl Signs<'_> {
    /// Sets `learned` for what `split` has returned, and returns the table's doubt if it has one.
    pub(super) fn consult(&mut self, table: WeightTable, choices: &[Choice]) -> Option<Rating> {
        let mut features = self.features(choices);
        // The table has learned from remote services that a tool which admits to writing is often
        // dangerous. An edit of local files is judged by its words, like a tool without hints.
        if self.declares_local_edit() {
            features.remove("readOnlyHint=false");
        }
        let estimate = table.estimate(&features);
        // An unknown word may be the verb, however harmless the rest is: `nuke_data`.
        let is_understood = self
            .first_verb
            .as_ref()
            .is_some_and(|verb| table.knows(verb))
            || !self.name.0.is_empty() && self.name.0.iter().all(|word| table.knows(word));
        // The table takes `list` for a verb, which it is not in `shuffle_list`.
        let is_misled = self.name.has("list") && !estimate.has_reading_verb();
        let is_recognised_read =
            estimate.reads() && is_understood && !is_misled && !self.sends_or_operates();
        let passes_as_read = !Posture::ReadOnly.restricts(self.rating(self.class()));
        let is_unknown = !is_understood && !passes_as_read && self.class_by_words().is_none();

        // Where the value of an argument says whether a call reads, the table has nothing to add.
        let mut values = choices.iter().flat_map(|choice| &choice.values);
        if values.all(|(_, rating)| rating.only_reads) {
            if is_recognised_read {
                self.learned = Some(Read);
            } else if passes_as_read && estimate.acts() {
                self.learned = Some(Write);
            }
        }
        if estimate.may_harm() {
            Some(not_sure(estimate.word))
        } else {
            let is_unrecognised = self.is_name_only && !self.only_reads_by_names(&estimate);
            (is_unknown && !estimate.reads() || is_unrecognised).then(|| not_sure(None))
        }
    }

    /// Hosted services set these two hints as well, so the tool must also take a path.
    fn declares_local_edit(&self) -> bool {
        self.hints["destructiveHint"] == false
            && self.hints["openWorldHint"] == false
            && self.arguments.iter().any(|own| own.name.has("path"))
    }
}
