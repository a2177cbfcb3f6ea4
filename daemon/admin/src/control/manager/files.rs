//! Activates files that were read again: all or nothing.

use super::{super::builder::conflicts, ActivationError, ViewManager};
use daemon_base::{
    clock,
    settings::needs_restart,
    view::{DefinedIn, Grant},
};
use daemon_config::{Loaded, hidden_grants, kept_revocations};
use proto::{
    admin::control::{kind_command, kind_word},
    doc::Severity,
};
use proto_ledger::control::Kind;
use std::sync::Arc;

impl ViewManager {
    pub(super) async fn adopt(&mut self, files: Arc<Loaded>) -> Result<(), ActivationError> {
        if files.is_empty && !self.files.is_empty {
            let file = self.path.clone().unwrap_or_default();
            return Err(ActivationError::Rejected(format!(
                "{}:1:1: error: the file has become empty, as a command that fails leaves its output: write it again, or write `{{}}` if nothing is meant",
                file.display()
            )));
        }
        let tls: anyhow::Result<Vec<_>> = self.read_certificates(&files.settings).collect();
        let tls = tls.map_err(|error| ActivationError::Rejected(format!("{error:#}")))?;
        self.no_new_conflicts(&files)?;
        self.builder
            .check_edits(&self.files, &files)
            .map_err(ActivationError::Rejected)?;
        let former = self.builder.clone();
        self.builder.files_changed();
        let view = self.build(files.clone()).await?;
        if let Err(failed) = self.define(&view).await {
            self.builder = former;
            if matches!(failed, ActivationError::Unreachable) {
                self.activate_reduced(&view);
                self.waiting = Some(files);
                self.late = Some(clock::instant());
            }
            return Err(failed);
        }
        let warnings = files.remarks.iter().filter(|remark| {
            remark.problem.severity == Severity::Warning && !self.files.remarks.contains(remark)
        });
        for warning in warnings {
            tracing::warn!("{}", warning);
        }
        // Only a running gateway has both the grants of its files and the stored ones.
        let is_in_file = |own: &Grant| own.origin == DefinedIn::File;
        let hidden = hidden_grants::notes(&view, is_in_file, |id| self.builder.rank(id));
        let hidden: Arc<Vec<String>> = Arc::new(hidden.into_iter().map(|(_, note)| note).collect());
        let known = self.targets.reload_state.hidden_grants.swap(hidden.clone());
        for note in hidden.iter().filter(|note| !known.contains(note)) {
            tracing::warn!("{note}");
        }
        self.targets.reload_state.files.store(Some(files.clone()));
        let before = std::mem::replace(&mut self.files, files);
        (self.waiting, self.late) = (None, None);
        self.activate(view);
        self.watch_cluster().await;
        self.serve_certificates(tls);
        self.keep_revocations();
        let waiting = self.waiting_for_restart();
        self.record_changes((former, before), &waiting);
        for setting in &waiting {
            tracing::warn!(setting, "changed in the file, takes effect with a restart");
        }
        self.targets
            .reload_state
            .needs_restart
            .store(waiting.into());
        Ok(())
    }

    /// Returns the revision of the adopted files. A server's missing file still counts as a failed
    /// reload, because the gateway would not start without it.
    pub(super) fn note_adopted(&self) -> Result<u64, String> {
        let outdated = Vec::from_iter(self.files.server_files.outdated.iter().cloned());
        if outdated.is_empty() {
            self.reloaded(None);
            return Ok(self.revision);
        }
        let files = outdated.join("; ");
        let why = format!(
            "{}: {}",
            proto::admin::sentences::PARTIAL_RELOAD,
            proto::printable::line(&files)
        );
        tracing::error!("{why}");
        self.reloaded(Some(&why));
        Err(why)
    }

    /// The keys whose values in the files are not in force.
    fn waiting_for_restart(&self) -> Vec<String> {
        let mut keys = needs_restart(&self.settings, &self.files.settings);
        keys.extend(self.files.view.bounds.needs_restart(&self.first_bounds));
        let active = self
            .targets
            .views
            .load()
            .and_then(|view| view.admin_access.clone());
        if active != self.files.view.admin_access && !self.targets.views.limits_certificates() {
            keys.push("admin.tcp.tls.client_ca_role".into());
        }
        keys
    }

    /// The files may not take a name that the cluster has.
    fn no_new_conflicts(&self, files: &Loaded) -> Result<(), ActivationError> {
        let found = conflicts(files, &self.control());
        let void = self.builder.deleted_entries(files);
        let new = found.into_iter().filter(|(kind, name)| {
            let is_void = *kind == Kind::Grant && void.contains(&**name);
            // One that was there before is shown to operators, and does not prevent other changes.
            !self.files.has(*kind, name) && !is_void
        });
        let errors: Vec<_> = new
            .map(|(kind, name)| {
                let (kind, command) = (kind_word(kind), kind_command(kind));
                format!(
                    "error: the {kind} `{name}` is stored in the gateway too: give it another name here, or run \
                     `tollgate {command} delete {name}` first"
                )
            })
            .collect();
        match errors.is_empty() {
            true => Ok(()),
            false => Err(ActivationError::Rejected(errors.join("\n"))),
        }
    }

    pub(super) fn keep_revocations(&self) {
        let data_dir = &self.settings.cluster.data_dir;
        if let Err(error) = kept_revocations::save(data_dir, &self.files.revocations) {
            tracing::warn!(%error, "a file of grants that becomes empty may lose its revocations");
        }
    }
}
