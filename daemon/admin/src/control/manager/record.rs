//! The audit line of a reload.

use super::{
    super::{
        builder::ViewBuilder,
        changes::{Configuration, compare_with_policies, summary},
    },
    ViewManager,
};
use daemon_base::tasks::spawn;
use daemon_config::Loaded;
use proto_ledger::control::Control;
use std::sync::Arc;
use tokio::task::spawn_blocking;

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
