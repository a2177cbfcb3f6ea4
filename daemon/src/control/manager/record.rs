//! The audit line of a reload.

use super::{
    super::{
        builder::ViewBuilder,
        changes::{Configuration, Difference, compare_with_policies, sentences},
    },
    ViewManager,
};
use crate::{config::Loaded, tasks::spawn};
use proto::control::Control;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// Most changes that the line names.
const RECORDED_MAX: usize = 8;
/// The trail cuts a longer `detail`.
const TEXT_BYTES: usize = 256;

impl ViewManager {
    /// Writes an audit line if the node serves something else with its new files than with those
    /// `before`. `waiting` are the keys that now wait for a restart. Views do not wait for the line.
    pub(super) fn record_changes(&self, before: (ViewBuilder, Arc<Loaded>), waiting: &[String]) {
        let sides = [before, (self.builder.clone(), self.files.clone())];
        // To take back an edit that never came into force changes nothing either.
        let mut unserved = self.targets.reload_state.needs_restart();
        unserved.extend_from_slice(waiting);
        // Both sides get the same stored resources, whose changes have their own lines.
        let control = self.control();
        let compared = spawn_blocking(move || {
            let [old, new] = sides.map(|(mut builder, files)| {
                let view = builder.build(&files, &control, 0);
                Configuration::new(view.into(), &files, Control::clone(&control))
                    .without(unserved.iter().map(String::as_str))
            });
            summary(&compare_with_policies(&old, &new))
        });
        let audit = self.targets.audit.clone();
        let cause = self.cause;
        spawn(async move {
            let detail = compared.await.ok();
            if detail.as_ref().is_none_or(|detail| !detail.is_empty()) {
                audit.note(cause, "files.change", None, detail).await;
            }
        });
    }
}

/// As many whole sentences as the trail keeps, and the number of the others. If not even the first
/// one fits, it is shortened.
fn summary(differences: &[Difference]) -> String {
    let lists = (1..=RECORDED_MAX)
        .rev()
        .map(|count| sentences(differences, count));
    let mut texts = lists.map(|list| list.join("; "));
    texts
        .find(|text| text.len() <= TEXT_BYTES)
        .unwrap_or_else(|| {
            let mut list = sentences(differences, 1);
            let first = std::mem::replace(&mut list[0], "…".to_owned());
            let end = list.join("; ");
            let kept = first.floor_char_boundary(TEXT_BYTES - end.len());
            format!("{}{end}", &first[..kept])
        })
}
